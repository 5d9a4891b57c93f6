//! A guest's settings, disks, NICs and name.

use hearth_client::Plan;
use hearth_client::apply::configuration_digest;
use hearth_client::edit::{self, Edit, EditRequest, Edited, NewDisk, NewNic, Settings};
use schemars::JsonSchema;
use serde::Deserialize;

use super::create::path_text;
use crate::access::Access::{Cluster, Guest};
use crate::access::Role::{Admin, Operator};
use crate::error::ApiResult;
use crate::http::{Route, route};
use crate::images::ImageDigest;
use crate::tasks::Job;

const ABOUT: &str = "What needs a restart is pending until the guest next starts. A guest of the server's cluster.toml \
                     is changed there too, which needs an admin.";

/// Asks to change some of a guest's settings.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct ChangeSettings {
    guest: String,
    /// The values that change.
    #[serde(default)]
    settings: Settings,
    /// Another kernel.
    kernel: Option<ImageDigest>,
    /// Another initrd.
    initrd: Option<ImageDigest>,
    /// Restart the guest now if the change needs that.
    #[serde(default)]
    restart: bool,
}

/// Asks for a further disk, which is a volume. It has at most one of `image`, `template` and `iso`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AddDisk {
    guest: String,
    /// Its name, which makes its serial `GUEST-NAME`. The default is `disk2` or the like, or `iso`.
    name: Option<String>,
    /// Its size in MiB. The default is that of its contents.
    size_mib: Option<u32>,
    /// Its contents.
    image: Option<ImageDigest>,
    /// The template that it is a clone of.
    template: Option<String>,
    /// Its contents, which the guest can only read.
    iso: Option<ImageDigest>,
    /// Take the image byte for byte, whatever its format seems to be.
    #[serde(default)]
    raw: bool,
    /// Its volume, which may exist already. That needs an admin. The default is a new one, called `GUEST-NAME`.
    volume: Option<String>,
    /// The copies of a guest's first volume; two by default where the cluster can.
    copies: Option<u8>,
    /// Restart the guest now.
    #[serde(default)]
    restart: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RemoveDisk {
    guest: String,
    /// The disk's name, volume or serial.
    disk: String,
    /// Restart the guest now.
    #[serde(default)]
    restart: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Eject {
    guest: String,
    /// The disk's name, if the guest has several ISOs.
    disk: Option<String>,
    /// Restart the guest now.
    #[serde(default)]
    restart: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct AddNic {
    guest: String,
    /// The NIC. Its `mac` and `trunk` need an admin.
    #[serde(default)]
    nic: NewNic,
    /// Restart the guest now.
    #[serde(default)]
    restart: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RemoveNic {
    guest: String,
    /// The NIC's MAC address, or its position from 1.
    nic: String,
    /// Restart the guest now.
    #[serde(default)]
    restart: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rename {
    guest: String,
    /// Its new name.
    name: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Revert {
    guest: String,
}

/// Changes take memory, space, addresses and names that other guests could have, so they need the whole cluster.
pub fn routes() -> Vec<Route> {
    let changes = [
        route("change_settings", "POST /guests/{guest}/settings")
            .task(Cluster(Operator), set)
            .summary("Change the settings of {guest}")
            .with_secrets_at("/settings/container"),
        route("add_disk", "POST /guests/{guest}/disks")
            .task(Cluster(Operator), add_disk)
            .summary("Add a disk to {guest}"),
        route("remove_disk", "DELETE /guests/{guest}/disks/{disk}")
            .task(Cluster(Operator), |job, it: RemoveDisk| {
                change(job, it.guest, Edit::RemoveDisk(it.disk), it.restart)
            })
            .summary("Remove disk {disk} from {guest}"),
        route("eject_iso", "POST /guests/{guest}/eject")
            .task(Cluster(Operator), |job, it: Eject| {
                change(job, it.guest, Edit::Eject(it.disk), it.restart)
            })
            .summary("Eject the ISO of {guest}"),
        route("add_nic", "POST /guests/{guest}/nics")
            .task(Cluster(Operator), add_nic)
            .summary("Add a NIC to {guest}"),
        route("remove_nic", "DELETE /guests/{guest}/nics/{nic}")
            .task(Cluster(Operator), |job, it: RemoveNic| {
                change(job, it.guest, Edit::RemoveNic(it.nic), it.restart)
            })
            .summary("Remove NIC {nic} from {guest}"),
        route("rename_guest", "POST /guests/{guest}/rename")
            .task(Cluster(Operator), |job, it: Rename| {
                change(job, it.guest, Edit::Rename(it.name), false)
            })
            .summary("Rename {guest} to {name}"),
        route("revert_guest", "DELETE /guests/{guest}/pending")
            .task(Cluster(Operator), |job, it: Revert| {
                change(job, it.guest, Edit::Revert, false)
            })
            .summary("Drop the pending changes of {guest}"),
    ];
    // A command line may hold secrets.
    let show = route("get_guest_settings", "GET /guests/{guest}/settings")
        .asking(Guest(Operator), |call, client| {
            Ok(edit::show(client, call.name("guest"))?)
        })
        .summary("Get a guest's settings, its table and its pending changes");
    let changes = changes.map(|it| it.description(ABOUT));
    [show].into_iter().chain(changes).collect()
}

fn set(job: &mut Job, request: ChangeSettings) -> ApiResult<Edited> {
    let edit = Edit::Set {
        settings: request.settings,
        kernel: job.optional_image(request.kernel.as_ref())?,
        initrd: job.optional_image(request.initrd.as_ref())?,
        env_file: None,
    };
    change(job, request.guest, edit, request.restart)
}

fn add_disk(job: &mut Job, request: AddDisk) -> ApiResult<Edited> {
    if request.volume.is_some() {
        job.who.require(Admin, "naming a disk's volume")?;
    }
    let disk = NewDisk {
        image: path_text(job.optional_image(request.image.as_ref())?),
        iso: path_text(job.optional_image(request.iso.as_ref())?),
        name: request.name,
        size_mib: request.size_mib,
        template: request.template,
        raw: request.raw,
        volume: request.volume,
        copies: request.copies,
        sha256: None,
    };
    change(job, request.guest, Edit::AddDisk(disk), request.restart)
}

fn add_nic(job: &mut Job, request: AddNic) -> ApiResult<Edited> {
    if request.nic.trunk || request.nic.mac.is_some() {
        job.who.require(Admin, "a trunk or a chosen MAC address")?;
    }
    change(
        job,
        request.guest,
        Edit::AddNic(request.nic),
        request.restart,
    )
}

fn change(job: &mut Job, guest: String, edit: Edit, restart: bool) -> ApiResult<Edited> {
    let request = EditRequest {
        guest,
        edit,
        restart,
    };
    check_file_access(job, &request.guest)?;
    let plan = hearth_backup::plan_edit(&mut job.client, &request)?;
    let mut edited = run_on_guest(job, plan, &request.guest)?;
    let changes = edited.changes.iter_mut().map(|it| &mut it.change);
    for text in changes.chain([&mut edited.done]) {
        *text = job.app.images.without_paths(text);
    }
    Ok(edited)
}

/// Runs a plan that changes a guest, also in the server's configuration if that has the guest.
pub fn run_on_guest<P: Plan>(job: &mut Job, plan: P, guest: &str) -> ApiResult<P::Output> {
    job.approve(plan.preview())?;
    // The file may have got the guest while the plan awaited its confirmation.
    let is_in_file = check_file_access(job, guest)?;
    execute_saving(job, plan, is_in_file)
}

/// Executes an approved plan. If it `saves` its change in the configuration, a lab records that as applied.
pub fn execute_saving<P: Plan>(job: &mut Job, plan: P, saves: bool) -> ApiResult<P::Output> {
    let lab = job.app.host.lab().filter(|_| saves);
    let before = lab.map(|_| configuration_digest(&job.client)).transpose()?;
    let answer = plan.execute(&mut job.client)?;
    if let Some((lab, before)) = lab.zip(before) {
        lab.record_edit(&job.client, &before);
    }
    Ok(answer)
}

/// Returns whether the server's configuration has the guest, and refuses to change that unless an admin asks.
pub fn check_file_access(job: &Job, guest: &str) -> ApiResult<bool> {
    let is_in_file = edit::is_in_file(&job.client, guest)?;
    if is_in_file {
        job.who.require(Admin, "changing a guest of cluster.toml")?;
    }
    Ok(is_in_file)
}
