//! Works out what it takes to give guests their configured volumes.
//!
//! Guests on different boards may use one name for different volumes, so every decision is made for one guest and its
//! boards. [`types`] has the input and the result of
//! the [`mod@survey`], which changes nothing. [`attach`] is its part for volumes that a guest does not have yet,
//! [`placement`] chooses their boards, [`boot`] inspects their images, and [`missing`] uploads and grows volumes.
//! The boards create the [`blank`] ones.
//! [`space`] checks that they fit, [`other_disks`] looks for them on disks that their boards do not use, and
//! [`absent_boards`] does without a board. [`existing`] deals with kept and foreign volumes.

mod absent_boards;
mod attach;
mod blank;
mod boot;
mod existing;
mod missing;
mod other_disks;
mod placement;
mod space;
mod survey;
mod types;

use cluster_proto::state::types::VolumeKind;

use super::disks::disks;
use crate::cluster::key_guard::Use;
use crate::{Client, ClusterView, Result};
use survey::Survey;

pub use absent_boards::{provided_boards, record_provided};
pub use blank::await_blanks;
pub use missing::{Growth, Missing, create_missing, grow_to_size, replace_overwritten};
pub use other_disks::refuse_unused_pools;
pub(super) use types::volume_of;
pub use types::{
    Absent, ChosenBoards, Compared, Configured, Provision, Scope, UnboundGuests, VolumeChoices,
};

/// Works out what it takes to give the guests these volumes. The copies in `compared` are not read again.
///
/// Fails if a guest would get another guest's volume, if it is unclear which copy is meant, or if a disk is too full.
pub fn survey(
    client: &mut Client,
    view: &ClusterView,
    configured: &[Configured],
    scope: Scope,
    compared: &[Compared],
) -> Result<Provision> {
    let mut present = view.state.all_volumes();
    if configured.is_empty() && present.all(|it| it.kind == VolumeKind::Ephemeral) {
        return Ok(Provision::default());
    }
    let mut survey = Survey {
        disks: disks(client, view, &[])?,
        client,
        view,
        configured,
        scope,
        namesakes: Vec::new(),
        found: Provision {
            compared: compared.to_vec(),
            ..Provision::unchanged(&view.state)
        },
    };
    survey.set_aside_namesakes();
    for volume in configured {
        let present = (volume.id).and_then(|id| volume_of(&view.state, id, &volume.name));
        let boards = match present {
            Some(present) => match survey.place_founding(volume, present.guest)? {
                Some(boards) => boards,
                None => survey.keep(volume, present)?,
            },
            None => {
                survey
                    .client
                    .permit_volume(volume.name.as_str(), Use::Copy)?;
                survey.attach(volume)?
            }
        };
        let boards = survey.without_absent(volume, boards, present.is_some())?;
        survey.plan_adoption(volume, boards, present)?;
        survey.complete(volume, boards, present)?;
        survey.check_size(volume, boards, present)?;
    }
    configured
        .chunk_by(|a, b| a.guest == b.guest)
        .try_for_each(|volumes| survey.check_boot(volumes))?;
    // Only a new image is inspected, so its boot entry has to exist first if the run is interrupted.
    survey
        .found
        .new
        .sort_by_key(|it| !matches!(it.origin, missing::Origin::BootEntry(_)));
    survey.found.note_blanks()?;
    survey.check_total_space()?;
    survey.note_released();
    Ok(survey.found)
}
