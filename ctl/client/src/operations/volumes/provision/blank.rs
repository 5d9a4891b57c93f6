//! The volumes that the boards create by themselves, because they hold only zeros or a template.

use std::collections::BTreeSet;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::Volume;

use super::missing::Origin;
use super::planner::Planner;
use super::types::{Configured, Provision};
use crate::cluster::wait::{DISK_WAIT, Waited, wait_until};
use crate::operations::replicas::board_names;
use crate::{Client, ClusterView, Code, Result, Text};

impl Planner<'_> {
    /// Plans to give a blank volume's template to those of its `boards` that wait for it.
    pub(super) fn supply_template(&mut self, volume: &Configured, boards: BoardSet) {
        let Some(Origin::Template(template)) = volume.origin() else {
            return;
        };
        let waits = |board: &BoardId| {
            self.disk(*board).is_some_and(|it| {
                it.any_volume(&volume.name).is_none() && it.template(&template).is_none()
            })
        };
        let waiting: BoardSet = boards.iter().filter(waits).collect();
        if !waiting.is_empty() {
            self.plan.add_templates([(template.to_string(), waiting)]);
        }
    }
}

impl Provision {
    /// Waits as [`await_blanks`] does, for the guests that get new blank volumes.
    ///
    /// # Errors
    /// A board takes too long.
    pub fn await_blanks(&self, client: &mut Client) -> Result<()> {
        let guests = BTreeSet::from_iter(self.blank.keys().map(|it| it.0.as_str()));
        match guests.is_empty() {
            true => Ok(()),
            false => await_blanks(client, &Vec::from_iter(guests)),
        }
    }
}

/// Waits until the boards that answer have created these guests' blank volumes. They go on if the wait is cancelled.
///
/// # Errors
/// A board takes too long.
pub fn await_blanks(client: &mut Client, guests: &[&str]) -> Result<()> {
    let mut pending = |view: &ClusterView| {
        let guests = guests.iter().filter_map(|it| view.guest_named(it).ok());
        let volumes = guests.flat_map(|it| view.state.blank_volumes(it));
        Vec::from_iter(volumes.filter_map(|it| describe_creation(view, it)))
    };
    match wait_until(client, Some(DISK_WAIT), &mut pending)? {
        Waited::Complete | Waited::Cancelled(_) => Ok(()),
        Waited::TimedOut(left) => Err(Code::Timeout.error(text!(
            "{}. That needs a pool with free space, and the boards keep trying: see `hearth volume list`",
            Text::join(&left, "; ")
        ))),
    }
}

fn describe_creation(view: &ClusterView, volume: &Volume) -> Option<Text> {
    let boards = view.working(view.state.boards_creating(volume));
    (!boards.is_empty()).then(|| {
        let boards = board_names(view, boards);
        text!("volume {} is being created on {boards}", volume.name)
    })
}
