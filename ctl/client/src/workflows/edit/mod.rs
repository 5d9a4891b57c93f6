//! Changes a guest that exists, whoever has made it.
//!
//! `table` writes the guest as a `[[guest]]` table, and `editor` changes that as a `request` asks. The result takes the
//! way of any configuration: `hearth-pack` checks it, and [`apply`](crate::apply) compares it with the cluster. `file`
//! carries the same difference into `cluster.toml`, if that has the guest. `show` answers with the table.
//! `container` is the part of the table for a container, and `image` exchanges that one's image.
//! `backups` is how a rename reaches the guest's backups.

mod backups;
mod container;
mod editor;
mod file;
pub(crate) mod image;
mod request;
mod show;
mod table;

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{BackupRecord, Manager};
use hearth_pack::{DiskPins, Lock};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::wait::wait_until;
use crate::operations::containers;
use crate::operations::disk_pins;
use crate::operations::firmware::pins;
use crate::operations::load::{check_known, record_pins, with_only_guest, without_lines};
use crate::operations::lock;
use crate::plan::executor::{self, Effects, Executable, Request, impl_plan, refusal};
use crate::queries::status::leaderless::require_leader;
use crate::workflows::apply::{GuestChanges, PlannedChange};
use crate::workflows::clone::addresses::random_mac;
use crate::workflows::{backup_lock, kept_config};
use crate::{Client, ClusterView, Code, Planned, Result, Text, WithCode as _};
use backups::NoAccess;
use editor::Editor;
use file::FileEdit;
use table::GuestTable;

pub use backups::Backups;
pub use file::is_in_file;
pub(crate) use file::refuse_unfinished_rename;
pub use request::{ContainerChange, Edit, EditRequest, NO_ADDRESS, NewDisk, NewNic, Settings};
pub use show::{DiskSettings, GuestSettings, NicSettings, show};

/// How long a failed edit waits for a leader, before it judges whether the cluster has the change.
const ELECTION_WAIT: Duration = Duration::from_secs(30);

/// A guest that was changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Edited {
    /// What was done and what is left, in words.
    pub done: Text,
    /// The guest's name afterwards.
    pub guest: String,
    /// What has changed, or will at its next start.
    pub changes: Vec<PlannedChange>,
    /// True if the configuration file was changed too.
    pub saved: bool,
}

/// Plans a change. For a guest of the configuration file it brings `cluster.lock` up to date, as `apply` does.
///
/// # Errors
/// There is no such guest, Kubernetes or a group manages it, the result would be no valid guest or fit on no board, or
/// the file has the guest and has mistakes. A guest that has backups is renamed only by [`plan_edit_with`].
pub fn plan_edit(client: &mut Client, request: &EditRequest) -> Result<Planned<EditRequest>> {
    Ok(plan_edit_with(client, request, &NoAccess)?.map_request(|it| it.request))
}

/// Like [`plan_edit`], but a renamed guest's `backups` follow it.
///
/// # Errors
/// Those of [`plan_edit`], or the backups cannot be reached.
pub fn plan_edit_with(
    client: &mut Client,
    request: &EditRequest,
    backups: &'static dyn Backups,
) -> Result<Planned<EditWithBackups>> {
    let mut request = request.clone();
    // The execution has to give the NIC the address that the plan shows.
    if let Edit::AddNic(NewNic {
        mac: mac @ None, ..
    }) = &mut request.edit
    {
        *mac = Some(random_mac()?.to_string());
    }
    executor::plan(client, EditWithBackups { request, backups })
}

/// An edit, and its way to the guest's backups.
pub struct EditWithBackups {
    request: EditRequest,
    backups: &'static dyn Backups,
}

impl_plan!(Planned<EditWithBackups> => Edited);

impl Executable for EditRequest {
    type Output = Edited;

    fn execute(plan: Planned<Self>, client: &mut Client) -> Result<Edited> {
        executor::execute(client, plan.map_request(EditWithBackups::without_access))
    }
}

/// A request that has passed all checks.
pub(crate) struct Prepared {
    guest: GuestId,
    before: GuestTable,
    after: GuestTable,
    changes: GuestChanges,
    file: Option<FileEdit>,
    /// Says what the file could not be given.
    remark: Option<Text>,
    /// The guest's backup record, if it is renamed and has backups.
    backups: Option<BackupRecord>,
}

impl Request for EditWithBackups {
    type Found = Prepared;
    type Output = Edited;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared)> {
        refuse_unfinished_rename(client, &self.request.guest)?;
        self.prepare(client, None)
    }

    /// A backup in flight would end under the old name.
    fn before_execution(&self, client: &mut Client) -> Result<impl Sized + use<>> {
        let exclusive = self
            .is_rename()
            .then(|| backup_lock::exclude_others(client));
        exclusive.transpose()
    }

    fn run(&self, client: &mut Client, prepared: Prepared, _: &Effects) -> Result<Edited> {
        let Prepared {
            guest,
            before,
            after,
            changes,
            file,
            remark,
            backups,
        } = prepared;
        let (old, new) = (before.name.as_str(), after.name.as_str());
        let lines = changes.lines(&client.view()?);
        if file.is_some() {
            record_pins(client)?;
        }
        let lock = lock::read(&client.config().path)?.filter(|_| self.is_rename());
        // What lies outside the cluster comes first, since it can be put back.
        let change = |client: &mut Client| {
            if let Some(record) = backups {
                self.backups.rename(client, (old, new), record)?;
            }
            if let Some(mut lock) = lock.clone() {
                lock.rename_guest(old, new).code(Code::Failed)?;
                lock.write(&client.config().path)?;
            }
            file.as_ref().map_or(Ok(()), FileEdit::begin)?;
            changes.run_edit(client)
        };
        if let Err(error) = change(client) {
            let undone = client.uncancellable(|client| {
                let view = view_after_election(client)?;
                if self.is_rename() {
                    require_leader(&view)?;
                }
                if !is_unchanged(client, &view, guest, &before)? {
                    let renamed = file.as_ref().filter(|_| view.guest_name(guest) == new);
                    renamed.map_or(Ok(()), FileEdit::finish)?;
                    return Err(Code::Conflict.error("the cluster has some of the change"));
                }
                file.as_ref().map_or(Ok(()), FileEdit::undo)?;
                lock.as_ref()
                    .map_or(Ok(()), |it| it.write(&client.config().path))?;
                backups.map_or(Ok(()), |it| self.backups.rename(client, (new, old), it))
            });
            if let Err(why) = undone
                && (file.is_some() || backups.is_some())
            {
                client.note(text!(
                    "the configuration file and the backups may keep the change: {why}"
                ));
            }
            return Err(error);
        }
        file.as_ref().map_or(Ok(()), FileEdit::finish)?;

        let mut done = Vec::from_iter(lines.iter().map(line));
        if done.is_empty() {
            done.push(text!("guest {new} has these settings already"));
        }
        if let Some(file) = &file {
            done.push(text!("{} has the same change", file.name()));
        }
        done.extend(remark);
        let view = client.uncancellable(|client| self.follow_up(client, file.as_ref()))?;
        done.extend(advice(&view, guest, &before, &after));
        Ok(Edited {
            done: Text::join(done, "\n"),
            guest: after.name,
            changes: lines,
            saved: file.is_some(),
        })
    }
}

impl EditWithBackups {
    fn without_access(request: EditRequest) -> Self {
        Self {
            request,
            backups: &NoAccess,
        }
    }

    /// Checks the edit. With a `version`, a container also gets that image.
    fn prepare(
        &self,
        client: &mut Client,
        version: Option<&image::ImageVersion>,
    ) -> Result<(Effects, Prepared)> {
        let is_in_file = is_in_file(client, &self.request.guest)?;
        if is_in_file || self.is_rename() {
            lock::rebuild_if_missing(client)?;
        }
        let view = client.view()?;
        let guest = view.guest_named(&self.request.guest)?;
        if let Some(why) = obstacle(&view, guest) {
            return Err(refusal(Code::Conflict, why));
        }
        if self.is_rename() {
            require_leader(&view)?;
        }
        let newest = view.state.newest_definition(guest);
        let before = GuestTable::of(client, &view, guest, newest)?;
        let editor = Editor {
            table: before.clone(),
            client,
            view: &view,
            guest,
        };
        let mut after = editor.apply(&self.request.edit)?;
        if let Some((version, container)) = version.zip(after.container.as_mut()) {
            version.apply_to_guest(client, &mut container.known)?;
            after.follow_local_volumes(&view, guest);
        }
        let plan = plan_of(client, &view, &before, &after)?;
        let changes = GuestChanges::of_edit(client, &view, plan, guest, self.request.restart)?;
        let file = is_in_file.then(|| {
            // An update checks this before it begins. A later change on the page must not keep it from going back.
            if version.is_none() {
                kept_config::check_current(client, &view)?;
            }
            FileEdit::prepare(client, &view, &before, &after)
        });
        let is_revert = matches!(self.request.edit, Edit::Revert);
        let (file, remark) = match file.transpose() {
            // The mistake may be the very change that is to be dropped, such as a kernel that has been deleted.
            Err(error) if is_revert => (
                None,
                Some(text!("undo it in the configuration file too: {error}")),
            ),
            file => (file?.flatten(), None),
        };
        let remark = remark.or_else(|| file.as_ref()?.remark(&before, &after, is_revert));

        let mut steps = Vec::from_iter(changes.lines(&view).iter().map(line));
        let record = view.state.backup_record(guest);
        let backup_count = match self.is_rename() {
            true => self.backups.count(client, &before.name, record)?,
            false => 0,
        };
        if backup_count > 0 {
            steps.push(text!("its backups become those of {}", after.name));
        }
        steps.extend(
            file.as_ref()
                .map(|it| text!("{} gets the same change", it.name())),
        );
        let effects = Effects::steps(steps).losing_in(&view, changes.losses(&view));
        let prepared = Prepared {
            guest,
            before,
            after,
            changes,
            file,
            remark,
            backups: (backup_count > 0).then_some(record),
        };
        Ok((effects, prepared))
    }

    fn is_rename(&self) -> bool {
        matches!(self.request.edit, Edit::Rename(_))
    }

    /// Brings the client and the cluster's copy of the configuration up to date, and returns a new view.
    fn follow_up(&self, client: &mut Client, file: Option<&FileEdit>) -> Result<ClusterView> {
        let view = client.view()?;
        if let Some(file) = file {
            containers::pins::record(client, &view)?;
            pins::fetch_named(client, &view, file.text())?;
            // Otherwise a configuration that is pulled would undo the change.
            kept_config::keep(client);
        }
        if self.is_rename() {
            client.reload_outline()?;
        }
        Ok(view)
    }
}

/// Why a guest cannot be changed here, and what to do instead.
fn obstacle(view: &ClusterView, guest: GuestId) -> Option<Text> {
    let name = view.guest_name(guest);
    if let Some(group) = view.state.group_of(guest) {
        return Some(text!(
            "{name} is a copy of the template of group {}: change the [[group]] in cluster.toml, and \
             run `hearth apply`",
            view.group_name(group)
        ));
    }
    match view.state.manager(guest) {
        Manager::Kubernetes => Some(text!(
            "Kubernetes manages {name}: change its manifest, or take it over with `hearth guest release {name}`"
        )),
        Manager::Trial => Some(text!(
            "{name} is a trial restore, and is removed when that ends"
        )),
        _ => None,
    }
}

/// Checks the edited table as the only guest of the cluster's configuration.
fn plan_of(
    client: &mut Client,
    view: &ClusterView,
    before: &GuestTable,
    after: &GuestTable,
) -> Result<hearth_pack::Plan> {
    let mut table = after.to_table();
    // The guests that it starts after are not in this configuration.
    table.remove("after");
    if before.name != after.name {
        table["was"] = toml_edit::value(&before.name);
    }
    // The table and the cluster supply all that the lock could for a guest.
    let mut lock = Lock::read(&client.config().path)?.unwrap_or_default();
    lock.machines.clear();
    let source = with_only_guest(client, table)?;
    lock.set_disk_pins(&DiskPins::new());
    disk_pins::update(client, view, &source.text, &mut lock)?;
    let mut plan =
        check_known(client, &source, &lock, &view.state, after.known()).map_err(without_lines)?;
    // No key says this of an ISO or of UEFI variables.
    for volume in plan.guests.iter_mut().flat_map(|it| &mut it.new_volumes) {
        volume.thin |= after
            .thin_volumes
            .iter()
            .any(|it| it == volume.name.as_str());
    }
    Ok(plan)
}

/// A change whose answer was lost with the leader may still be committed by the next one.
fn view_after_election(client: &mut Client) -> Result<ClusterView> {
    wait_until(client, Some(ELECTION_WAIT), &mut |view| {
        let pending = (!view.is_current()).then(|| "waiting for a leader".into());
        Vec::from_iter(pending)
    })?;
    client.view()
}

/// True if the cluster still has the guest as `table` describes it.
fn is_unchanged(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    table: &GuestTable,
) -> Result<bool> {
    if view.guest_name(guest) != table.name {
        return Ok(false);
    }
    let now = GuestTable::of(client, view, guest, view.state.newest_definition(guest))?;
    Ok(now.to_toml() == table.to_toml() && now.container == table.container)
}

fn line(change: &PlannedChange) -> Text {
    match change.at_next_start {
        true => text!("{} (at its next start)", change.change),
        false => change.change.clone(),
    }
}

/// What is left to the operator.
fn advice(
    view: &ClusterView,
    guest: GuestId,
    before: &GuestTable,
    after: &GuestTable,
) -> Vec<Text> {
    let (name, is_pending) = (&after.name, view.state.pending(guest).is_some());
    let mut all = Vec::from_iter(
        after
            .container
            .as_ref()
            .and_then(|it| it.warning())
            .map(Text::from),
    );
    if is_pending {
        all.push(text!(
            "`hearth guest reboot {name}` starts it with its pending changes, and \
             `hearth guest revert {name}` drops them"
        ));
    }
    let kept = after.volumes();
    for volume in before.volumes().into_iter().filter(|it| !kept.contains(it)) {
        let is_attached = view.state.volumes_of(guest).any(|it| it.name == volume);
        let when = if is_attached {
            "after that start, "
        } else {
            ""
        };
        all.push(text!(
            "volume {volume} is kept: {when}`hearth volume remove {volume}` removes it"
        ));
    }
    all
}
