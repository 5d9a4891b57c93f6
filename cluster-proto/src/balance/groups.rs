//! Feeds each group's [`GroupScaler`] from the cluster state and the boards' loads.

use super::group_scaler::{GroupPolicy, GroupScaler, MemberSample};
use crate::checksum::fnv1a;
use crate::ids::{BoardId, GroupId, Micros};
use crate::limits::GROUPS;
use crate::service::load::BoardLoad;
use crate::state::ClusterState;
use crate::state::types::{Command, ServiceChange};

/// The load history of all groups.
#[derive(Clone, Debug)]
pub struct GroupScaling {
    scalers: [GroupScaler; GROUPS],
    /// A hash of the name of each scaler's group, since a slot can be reused between two samples.
    names: [Option<u64>; GROUPS],
}

impl GroupScaling {
    /// No history.
    pub const NEW: Self = Self {
        scalers: [GroupScaler::NEW; GROUPS],
        names: [None; GROUPS],
    };

    /// Takes one sample of every group, and returns the log entry that resizes the first one that needs it.
    ///
    /// Every board calls this once in a [`PERIOD`](crate::service::load::PERIOD). `load` gives a board's recent load.
    pub fn observe<'l, const B: usize, const G: usize, const D: usize>(
        &mut self,
        now: Micros,
        state: &ClusterState<B, G, D>,
        load: impl Fn(BoardId) -> Option<&'l BoardLoad>,
    ) -> Option<Command> {
        let mut resize = None;
        for id in GroupId::all() {
            let group = state.group(id).filter(|it| !it.deleting);
            let name = group.map(|it| fnv1a(it.spec.name.as_bytes()));
            if core::mem::replace(&mut self.names[id.at()], name) != name {
                self.scalers[id.at()] = GroupScaler::NEW;
            }
            let Some(group) = group else { continue };
            let vcpus = state.definition(group.template).vcpus;
            let policy = GroupPolicy {
                min: group.spec.min,
                max: group.spec.max,
                busy_percent: group.spec.busy_percent,
                vcpus: u8::try_from(vcpus).unwrap_or(u8::MAX),
            };
            let (ready, checked) = (state.ready_members(id), state.checked_guests());
            let live = group.active().filter(|guest| state.is_live(guest));
            let samples = live.iter().map(|guest| MemberSample {
                guest,
                healthy: checked.has(guest).then_some(ready.has(guest)),
                load: state
                    .guest(guest)
                    .and_then(|it| load(it.owner)?.guest(guest).cloned()),
            });
            let from = group.size;
            let wanted = self.scalers[id.at()].observe(now, policy, from, samples);
            // Members that drain during a roll carry load that is not sampled, so the group looks idler than it is.
            let wanted = wanted.filter(|to| *to > from || !group.is_rolling());
            resize = resize.or(wanted.map(|to| ServiceChange::Resize {
                group: id,
                from,
                to,
            }));
        }
        resize.map(|change| Command::Service { change })
    }
}
