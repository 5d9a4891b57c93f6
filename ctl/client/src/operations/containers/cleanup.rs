//! Removes the volumes and templates of container images that guests have left.
//!
//! Only what a known guest has had is removed at once. Anything else may belong to a guest that is being created.

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::JobTask;
use hearth_pack::FullClusterState;
use hearth_pack::container::{
    EMPTY_TEMPLATE, data_volume_of, is_clone_of, is_container_template, is_image_volume,
    template_name,
};

use super::definition::settings_of;
use crate::operations::snapshots::copies::BACKUP_PREFIX;
use crate::operations::volumes::cleanup::remove_when_released;
use crate::operations::volumes::disks::{VolumeInfo, disks, volume_name};
use crate::operations::volumes::inventory::{Disk, TemplateInfo};
use crate::operations::volumes::task::{run_task, wire_name};
use crate::{Client, ClusterView, Code, Result};

/// The age from which an image's template without users counts as left over by an interrupted command.
const ABANDONED_AFTER_S: u64 = 24 * 3600;

/// Removes the images that the guests of `before` no longer use. An image stays as long as its guest has a snapshot
/// that was taken with it, so that going back needs no registry. A failure is reported as a note.
pub(crate) fn remove_unused(client: &mut Client, before: &FullClusterState) {
    if before.guests().any(|it| before.is_container(it.0)) {
        remove(client, Some(before), Abandoned::Stale);
    }
}

/// Like [`remove_unused`], but spares stale templates: an update deletes a snapshot just before it uses one.
pub(crate) fn remove_after_snapshot(client: &mut Client, before: &FullClusterState) {
    remove(client, Some(before), Abandoned::None);
}

/// Removes the template that a failed request has pulled, unless it has a user.
pub(crate) fn remove_pulled(client: &mut Client, digest: &str) {
    remove(client, None, Abandoned::Pulled(template_name(digest)));
}

/// The templates that are removed although no guest has had them.
enum Abandoned {
    None,
    /// An update that could not go back still needs the old image, so a failure removes only its own.
    Pulled(String),
    Stale,
}

fn remove(client: &mut Client, before: Option<&FullClusterState>, abandoned: Abandoned) {
    if let Err(why) = client.uncancellable(|client| try_remove(client, before, abandoned)) {
        client.note(text!(
            "an unused container image may be left (see `hearth volume list`): {why}"
        ));
    }
}

fn volume_names(state: &FullClusterState) -> Vec<&str> {
    state.all_volumes().map(|it| it.name.as_str()).collect()
}

/// The old templates that no guest needs for going back, during a part of which they have no user. The list is empty
/// if a guest's settings cannot be read.
fn stale_templates(
    client: &mut Client,
    view: &ClusterView,
    disks: &[(BoardId, Disk)],
) -> Vec<String> {
    let now_s = client.unix_ms() / 1000;
    let templates = disks.iter().flat_map(|it| &it.1.templates);
    let old = templates.filter(|it| {
        is_container_template(&it.name)
            && it.name != EMPTY_TEMPLATE
            && now_s.saturating_sub(it.time) > ABANDONED_AFTER_S
    });
    let mut stale = Vec::from_iter(old.map(|it| it.name.clone()));
    for (guest, ..) in view.state.guests() {
        if stale.is_empty() {
            break;
        }
        let Ok(settings) = settings_of(client, view, guest) else {
            return Vec::new();
        };
        if let Some(previous) = settings.and_then(|it| it.previous) {
            stale.retain(|it| *it != template_name(&previous.digest));
        }
    }
    stale
}

fn try_remove(
    client: &mut Client,
    before: Option<&FullClusterState>,
    abandoned: Abandoned,
) -> Result<()> {
    let view = client.view()?;
    // Without a leader, the state may lack guests that exist.
    if view.leader.is_none() {
        return Ok(());
    }
    let disks = disks(client, &view, &[])?;
    // Another guest's volume holds data, even if it is named like an image's.
    let former = before.into_iter().flat_map(|state| {
        let containers = state.all_definitions().filter(|it| it.1.is_container());
        containers.flat_map(|it| &it.1.volumes)
    });
    let former = Vec::from_iter(former.map(|it| it.name.as_str()));
    let attached = volume_names(&view.state);
    let volumes = || disks.iter().flat_map(|it| &it.1.volumes);
    let is_attached = |it: &VolumeInfo| attached.contains(&it.name.as_str());
    let snapshots = volumes()
        .filter(|it| is_attached(it))
        .flat_map(|it| &it.snapshots);
    let snapshots = Vec::from_iter(
        snapshots
            .filter(|it| !it.name.starts_with(BACKUP_PREFIX))
            .map(|it| it.id),
    );
    let is_unused = |volume: &VolumeInfo| {
        let was_guests = |data| former.contains(&data) || former.contains(&volume.name.as_str());
        data_volume_of(&volume.name).is_some_and(was_guests)
            && !is_attached(volume)
            && !volume.snapshots.iter().any(|it| snapshots.contains(&it.id))
    };
    let abandoned = match abandoned {
        Abandoned::None => Vec::new(),
        Abandoned::Pulled(name) => vec![name],
        Abandoned::Stale => stale_templates(client, &view, &disks),
    };
    let is_unused_template = |template: &TemplateInfo| {
        let name = template.name.as_str();
        let is_abandoned = abandoned.contains(&template.name);
        let clones =
            || volumes().filter(|it| is_image_volume(&it.name) && is_clone_of(&it.name, name));
        let is_used = |state: &FullClusterState| {
            !state.template_users(name).is_empty()
                || volume_names(state).iter().any(|it| is_clone_of(it, name))
        };
        is_container_template(name)
            && ((is_abandoned && template.ready)
                || before.is_some_and(is_used)
                || clones().next().is_some())
            && !is_used(&view.state)
            && clones().all(is_unused)
    };
    for (board, disk) in &disks {
        for volume in disk.volumes.iter().filter(|it| is_unused(it)) {
            match remove_when_released(client, &view, &volume_name(&volume.name)?, *board) {
                // The server guest's volumes are left to an admin.
                Err(error) if error.code == Code::Forbidden => {}
                removed => removed?,
            }
        }
        for template in disk.templates.iter().filter(|it| is_unused_template(it)) {
            let name = wire_name(&volume_name(&template.name)?);
            run_task(client, &view, &[*board], JobTask::DeleteTemplate { name })?;
        }
    }
    Ok(())
}
