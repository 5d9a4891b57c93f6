//! Makes a guest match its template, starts and stops it, and removes it.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Manager, Operation, PowerOffAction, Wanted};

use super::claim::managed_guest;
use super::report::VolumeCopies;
use super::table::configuration;
use super::template::GuestTemplate;
use crate::cluster::standalone::is_independent;
use crate::cluster::submit::submit;
use crate::operations::firmware::pins;
use crate::operations::guests::stopping::{Stop, plug_operation};
use crate::operations::load::{check_unstored, without_lines};
use crate::operations::snapshots::copies::BACKUP_PREFIX;
use crate::operations::volumes::cleanup::remove_when_released;
use crate::operations::volumes::disks::{disk, disks, expected_boards, no_disk, volume_name};
use crate::operations::volumes::{AdoptRequest, plan_adopt};
use crate::workflows::apply::GuestChanges;
use crate::{Client, ClusterView, Code, Plan as _, Result};

/// Has Kubernetes manage a guest that somebody else has made.
///
/// # Errors
/// There is no such guest, or it is a group's member or a trial restore.
pub fn adopt(client: &mut Client, name: &str) -> Result<()> {
    let view = client.view()?;
    let guest = view.guest_named(name)?;
    if !is_independent(&view.state, guest) || view.state.manager(guest) == Manager::Trial {
        let why = format!("{name} is a group's member or a trial, and cannot be adopted");
        return Err(Code::Conflict.error(why));
    }
    let manager = Manager::Kubernetes;
    submit(client, Operation::SetManager { guest, manager }).map(drop)
}

/// Fetches a template's images, and checks that [`apply_guest`] would accept it.
///
/// # Errors
/// Those of [`apply_guest`].
pub fn check_guest(client: &mut Client, name: &str, template: &GuestTemplate) -> Result<()> {
    with_changes(client, name, template, |_, _| Ok(()))
}

/// The same without its volumes, for a guest that will bring its own.
///
/// # Errors
/// The template has mistakes, or an image that it starts from cannot be fetched.
pub fn check_template(client: &mut Client, name: &str, template: &GuestTemplate) -> Result<()> {
    let view = client.view()?;
    with_plan(client, &view, (name, None), template, |_, _| Ok(()))
}

/// Creates a guest, which is then stopped, or changes it. One that runs is restarted if the change needs that.
///
/// `had_volumes` are those that the guest is known to have had here. They are never created again.
///
/// # Errors
/// The template has mistakes, an image cannot be fetched, the boards lack memory or space, the name belongs to somebody
/// else's guest, or the change would destroy data.
pub fn apply_guest(
    client: &mut Client,
    name: &str,
    template: &GuestTemplate,
    had_volumes: &[VolumeCopies],
) -> Result<()> {
    let wanted = template.volumes().map(|it| it.volume_name(name));
    let (kept, new): (Vec<_>, Vec<_>) =
        wanted.partition(|name| had_volumes.iter().any(|it| it.name == *name));
    require_volumes(client, name, &kept)?;
    adopt_for_new_guest(client, name, new)?;
    with_changes(client, name, template, |client, changes| {
        changes.run(client)
    })
}

/// Adopts the foreign volumes that a new guest names. Its first order is recorded only if the site has no such volume,
/// or the manifest takes that over. So any other is from an operator that ended before it could record its upload.
fn adopt_for_new_guest(client: &mut Client, guest: &str, volumes: Vec<String>) -> Result<()> {
    if volumes.is_empty() || client.view()?.guest_named(guest).is_ok() {
        return Ok(());
    }
    for name in volumes {
        let boards = Vec::new();
        // Usually there is none. The plan of the guest explains one that cannot be adopted.
        if let Ok(plan) = plan_adopt(client, &AdoptRequest { name, boards }) {
            plan.execute(client)?;
        }
    }
    Ok(())
}

/// Refuses to create a guest again without the volumes that it has had.
fn require_volumes(client: &mut Client, guest: &str, volumes: &[String]) -> Result<()> {
    if volumes.is_empty() {
        return Ok(());
    }
    let view = client.view()?;
    if view.guest_named(guest).is_ok() {
        return Ok(());
    }
    let disks = disks(client, &view, &[])?;
    for name in volumes {
        let label = volume_name(name)?;
        if disks.iter().all(|it| it.1.volume(&label).is_none()) {
            return Err(Code::NotFound.error(text!(
                "guest {guest} is gone from this site, and no board that answers has its volume {name}, so it is not \
                 created again. Restore it (`hearth backup restore {guest}`) and adopt it, or delete its manifest to \
                 start over"
            )));
        }
    }
    Ok(())
}

fn with_changes(
    client: &mut Client,
    name: &str,
    template: &GuestTemplate,
    action: impl FnOnce(&mut Client, GuestChanges) -> Result<()>,
) -> Result<()> {
    let view = client.view()?;
    let present = managed_guest(&view, name)?;
    let has_firmware = present.is_some_and(|it| view.state.machine_options(it).has_firmware());
    // A new guest must not get the seed that the lock has for a removed one.
    if has_firmware || template.cloud.is_some() {
        pins::record(client, &view)?;
    }
    with_plan(client, &view, (name, present), template, |client, plan| {
        GuestChanges::prepare(client, plan).and_then(|it| action(client, it))
    })
}

/// Checks a template as the configuration of `guest`, which is a name and its slot unless it is new.
fn with_plan(
    client: &mut Client,
    view: &ClusterView,
    guest: (&str, Option<GuestId>),
    template: &GuestTemplate,
    action: impl FnOnce(&mut Client, hearth_pack::Plan) -> Result<()>,
) -> Result<()> {
    let configuration = configuration(client, view, guest, template)?;
    let checked = check_unstored(client, view, &configuration.source).map_err(without_lines);
    let result = checked.and_then(|plan| action(client, plan));
    // A controller's client lives for months, and must not keep every image that it has unpacked.
    client.images = Default::default();
    result
}

/// Has a guest run, and does not wait for that.
///
/// # Errors
/// There is no such guest, Kubernetes does not manage it, or its newest order holds it.
pub fn start(client: &mut Client, name: &str) -> Result<()> {
    let (view, guest) = find(client, name)?;
    let wanted = Wanted::Running;
    let is_wanted = view.state.guest(guest).map(|it| it.wanted) == Some(wanted);
    if !is_wanted || view.state.shutdown(guest).is_some() {
        submit(client, Operation::Want { guest, wanted })?;
    }
    Ok(())
}

/// Presses a guest's power button, and has the cluster pull its plug after so many seconds. It does not wait.
///
/// # Errors
/// There is no such guest, or Kubernetes does not manage it.
pub fn shut_down(client: &mut Client, name: &str, timeout_s: Option<u16>) -> Result<()> {
    let (view, guest) = find(client, name)?;
    let then = PowerOffAction::Stop;
    match timeout_s {
        None => Stop::begin(client, guest, then).map(drop),
        Some(0) => submit(client, plug_operation(guest, then)).map(drop),
        Some(timeout_s) => Stop::within(client, &view, guest, then, timeout_s).map(drop),
    }
}

fn find(client: &mut Client, name: &str) -> Result<(ClusterView, GuestId)> {
    let view = client.view()?;
    let guest = managed_guest(&view, name)?.ok_or_else(|| view.no_guest(name))?;
    Ok((view, guest))
}

/// Deletes a stopped guest if there is one, and keeps its volumes.
///
/// # Errors
/// It runs, or Kubernetes does not manage it.
pub fn remove_guest(client: &mut Client, name: &str) -> Result<()> {
    if let Some(guest) = managed_guest(&client.view()?, name)? {
        submit(client, Operation::DeleteGuest { guest })?;
    }
    Ok(())
}

/// Removes exactly these copies of volumes, except those that a guest has by now. With `keeps_snapshots`, a copy also
/// stays if somebody has taken a snapshot of it. A note names each that stays.
///
/// # Errors
/// One of the boards does not answer, or fails to remove its copy.
pub fn remove_volumes(
    client: &mut Client,
    volumes: &[VolumeCopies],
    keeps_snapshots: bool,
) -> Result<()> {
    for VolumeCopies { name, boards } in volumes {
        let (view, label) = (client.view()?, volume_name(name)?);
        let holders = view.state.boards();
        for (id, board) in holders.filter(|it| boards.iter().any(|name| it.1.name == **name)) {
            let disk = disk(client, &view, id)?.ok_or_else(|| no_disk(&view, id))?;
            let mut snapshots = disk.volume(&label).into_iter().flat_map(|it| &it.snapshots);
            let board = &board.name;
            if expected_boards(&view.state, name).contains(&id) {
                client.note(format!("kept volume {name} on {board}: a guest has it"));
            } else if keeps_snapshots && snapshots.any(|it| !it.name.starts_with(BACKUP_PREFIX)) {
                client.note(text!(
                    "kept volume {name} on {board}, since no backup has its snapshots: `hearth volume remove {name}` \
                     removes it"
                ));
            } else {
                remove_when_released(client, &view, &label, id)?;
            }
        }
    }
    Ok(())
}
