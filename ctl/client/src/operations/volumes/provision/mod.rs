//! Works out what it takes to give guests their configured volumes.
//!
//! A volume is a name on one board's disk. The same name on another board may be a replica, another guest's volume or
//! an old snapshot, so every decision is made for one guest and its boards. [`types`] has the input and the result of
//! the [`mod@survey`], which changes nothing. [`attach`] is its part for volumes that a guest does not have yet,
//! [`placement`] chooses their boards, [`boot`] inspects their images, and [`missing`] creates and grows volumes.

mod attach;
mod boot;
mod missing;
mod placement;
mod survey;
mod types;

use cluster_proto::state::types::VolumeKind;

use super::disks::disks;
use crate::cluster::key_guard::Use;
use crate::operations::load::load_configuration;
use crate::operations::{containers, templates};
use crate::{Client, ClusterView, Result};
use survey::Survey;
use types::volume_of;

pub use missing::{Growth, Missing, create_missing, grow_to_size, place_replicas};
pub use types::{Absent, Compared, Configured, Provision, Scope};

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
    let mut present = view.state.volumes.iter().flatten();
    if configured.is_empty() && present.all(|it| it.kind == VolumeKind::Ephemeral) {
        return Ok(Provision::default());
    }
    let mut survey = Survey {
        disks: disks(client, view, &[])?,
        client,
        view,
        configured,
        scope,
        found: Provision {
            compared: compared.to_vec(),
            ..Provision::default()
        },
    };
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
    survey.check_total_space()?;
    survey.note_released();
    Ok(survey.found)
}

/// Creates the volumes that the guests of a newly started cluster have never had. The cluster state says which.
/// The configuration only supplies their images, since changing the guests is left to [`apply`](crate::apply).
/// Returns true if a guest has to wait for a template.
///
/// # Errors
/// The configuration cannot be read, it is unclear which copy of a volume is meant, or a board cannot create one.
pub fn create_initial(client: &mut Client) -> Result<bool> {
    let (plan, _) = load_configuration(client)?;
    client.notes(plan.images.notes());
    let view = client.view()?;
    let mut configured = Vec::new();
    for planned in &plan.guests {
        if let Ok(id) = view.guest_named(planned.guest.name.as_str()) {
            configured.extend(Configured::of(
                &view.state,
                id,
                Some(id),
                &planned.guest,
                &planned.new_volumes,
            ));
        }
    }
    let mut volumes = survey(client, &view, &configured, Scope::Listed, &[])?;
    let (path, containers) = (client.config().path.clone(), plan.containers());
    if !containers.is_empty() {
        volumes.templates = templates::lacking_for_groups(client, &view.state)?;
        containers::templates::provide(client, &path, &containers, &volumes)?;
    }
    client.notes(volumes.notes);
    client.notes(volumes.small.iter().map(Growth::advice));
    client.notes(volumes.founding.iter().map(|it| it.describe(&view)));
    place_replicas(client, &volumes.founding)?;
    create_missing(client, volumes.new).map(|()| volumes.awaits_template)
}
