//! New guests: from a disk image, from a kernel, or as a clone.

use std::path::PathBuf;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Manager, Operation};
use hearth_client::clone::{CloneRequest, Cloned, plan_clone};
use hearth_client::create::{
    self, CreateGuestRequest, Created, CreatedFromImage, ImageGuestRequest,
};
use hearth_client::policy::Policy;
use hearth_client::submit::submit;
use hearth_client::{Plan, Wait, volumes};
use hearth_pack::cloud::is_inline_key;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::SHORT_WAIT;
use super::edit::execute_saving;
use crate::access::Access::Cluster;
use crate::access::Role::{Admin, Operator};
use crate::error::{ApiError, ApiResult};
use crate::http::{Route, route};
use crate::images::ImageDigest;
use crate::tasks::Job;

/// Asks for a guest that boots a disk image, a template or an installer by UEFI.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewGuest {
    /// Its name.
    name: String,
    /// The disk to boot.
    image: Option<ImageDigest>,
    /// Instead of `image`: the template that its disk is a clone of.
    template: Option<String>,
    /// An installer, which starts while the disk has nothing to boot.
    iso: Option<ImageDigest>,
    /// Take the images byte for byte, even if they seem to be compressed or truncated.
    #[serde(default)]
    raw: bool,
    /// Its memory in MiB. The default is 1 GiB.
    memory_mib: Option<u32>,
    /// The size of its disk in MiB. The default is the image's, or 16 GiB without one.
    size_mib: Option<u32>,
    /// The number of its vCPUs; 1 by default.
    vcpus: Option<u8>,
    /// When not every guest fits, those with a higher priority run first; 100 by default.
    priority: Option<u8>,
    /// `memory` has it resume on a standby when its board is lost.
    protect: Option<String>,
    /// Its failover delay and check.
    #[serde(default)]
    policy: Policy,
    /// The address of its NIC, such as `10.7.0.11/24`. The default is to ask the network's DHCP server.
    address: Option<String>,
    /// The board for the first copy of its volumes. The default has the most free memory.
    board: Option<String>,
    /// The copies of its volumes. The default is two where the cluster can.
    copies: Option<u8>,
    /// Firmware other than Debian's EDK2.
    firmware: Option<ImageDigest>,
    /// The user that cloud-init creates; `hearth` by default.
    user: Option<String>,
    /// That user's public keys, as in `authorized_keys`.
    #[serde(default)]
    ssh_keys: Vec<String>,
    /// The packages that cloud-init installs.
    #[serde(default)]
    packages: Vec<String>,
    /// Instead of keys and packages: cloud-init's whole user data, uploaded like an image.
    user_data: Option<ImageDigest>,
    /// Also add it to the server's `cluster.toml`, which needs an admin.
    #[serde(default)]
    save: bool,
    /// Do not start it.
    #[serde(default)]
    stopped: bool,
    /// How long to wait until it runs.
    wait: Option<Wait>,
}

/// Asks for a guest that starts from a kernel. The keys are those of a `[[guest]]` in `cluster.toml`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewKernelGuest {
    /// Its name.
    name: String,
    /// An arm64 Image, an ELF file or a flat binary.
    kernel: ImageDigest,
    initrd: Option<ImageDigest>,
    /// Its kernel's command line.
    command_line: Option<String>,
    /// Its memory in MiB.
    memory_mib: u32,
    vcpus: Option<u8>,
    priority: Option<u8>,
    /// `memory` or `snapshot`.
    protect: Option<String>,
    /// Its failover delay and check.
    #[serde(default)]
    policy: Policy,
    /// Whether it has a port for qemu-guest-agent.
    agent: Option<bool>,
    /// The board that it prefers, and that has its local volumes.
    board: Option<String>,
    #[serde(default)]
    nics: Vec<Nic>,
    #[serde(default)]
    disks: Vec<Disk>,
    /// Do not start it.
    #[serde(default)]
    stopped: bool,
    /// How long to wait until it runs.
    wait: Option<Wait>,
}

/// A NIC, as in `[[guest.nic]]`.
#[derive(Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Nic {
    /// The address that its board serves by DHCP, such as `10.7.0.11/24`.
    address: Option<String>,
    /// Makes it an access port of this VLAN.
    vlan: Option<u16>,
    /// Puts it into all VLANs, which needs an admin.
    trunk: Option<bool>,
}

/// A disk, as in `[[guest.disk]]`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Disk {
    /// Its first contents. A writable disk also needs `volume` or `ephemeral`.
    image: Option<ImageDigest>,
    /// The volume that keeps it. One that exists already needs an admin.
    volume: Option<String>,
    /// Instead of `image`: the template that a new volume is a clone of.
    template: Option<String>,
    size_mib: Option<u32>,
    copies: Option<u8>,
    /// Instead of `volume`: the disk returns to its image at every start.
    ephemeral: Option<bool>,
    thin: Option<bool>,
    read_only: Option<bool>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("create_guest", "POST /guests")
            .task(Cluster(Operator), from_image)
            .summary("Create guest {name}")
            .waiting(SHORT_WAIT),
        route("create_kernel_guest", "POST /kernel-guests")
            .task(Cluster(Operator), from_kernel)
            .summary("Create guest {name} from a kernel")
            .waiting(SHORT_WAIT),
        route("clone_guest", "POST /guests/{guest}/clone")
            .task(Cluster(Operator), clone)
            .summary("Clone {guest} as {name}")
            .waiting(SHORT_WAIT),
    ]
}

fn from_image(job: &mut Job, new: NewGuest) -> ApiResult<CreatedFromImage> {
    if new.save {
        job.who.require(Admin, "changing cluster.toml")?;
    }
    // The client library would take anything else for the path of a file.
    if !new.ssh_keys.iter().all(|it| is_inline_key(it)) {
        return Err(ApiError::invalid(
            "an ssh key is the text of a .pub file, like \"ssh-ed25519 AAAA...\"",
        ));
    }
    let request = ImageGuestRequest {
        image: path_text(job.optional_image(new.image.as_ref())?),
        iso: path_text(job.optional_image(new.iso.as_ref())?),
        firmware: job.optional_image(new.firmware.as_ref())?,
        user_data: job.optional_image(new.user_data.as_ref())?,
        sha256: None,
        name: new.name,
        template: new.template,
        raw: new.raw,
        memory_mib: new.memory_mib,
        size_mib: new.size_mib,
        vcpus: new.vcpus,
        priority: new.priority,
        protect: new.protect,
        address: new.address,
        board: new.board,
        copies: new.copies,
        user: new.user,
        ssh_keys: new.ssh_keys,
        packages: new.packages,
        save: new.save,
        stopped: new.stopped,
        wait: new.wait,
        policy: new.policy,
    };
    let plan = create::plan_from_image(&mut job.client, &request)?;
    run_creation(job, plan, new.save)
}

/// Runs the plan for a new guest, which `save` also adds to the server's configuration.
pub fn run_creation(
    job: &mut Job,
    plan: impl Plan<Output = CreatedFromImage>,
    save: bool,
) -> ApiResult<CreatedFromImage> {
    job.approve(plan.preview())?;
    let mut answer = execute_saving(job, plan, save)?;
    if !save {
        mark_as_ours(job, &mut answer.created);
    }
    Ok(answer)
}

fn from_kernel(job: &mut Job, new: NewKernelGuest) -> ApiResult<Created> {
    if new.nics.iter().any(|it| it.trunk == Some(true)) {
        job.who.require(Admin, "a trunk")?;
    }
    let request = CreateGuestRequest {
        table: guest_table(job, &new)?,
        origin: "the request".into(),
        stopped: new.stopped,
        wait: new.wait,
    };
    require_new_volumes(job, &new.disks)?;
    let plan = create::plan_create(&mut job.client, &request)?;
    job.approve(plan.preview())?;
    // A volume of that name may have appeared while the plan awaited its confirmation.
    require_new_volumes(job, &new.disks)?;
    let mut created = plan.execute(&mut job.client)?;
    mark_as_ours(job, &mut created);
    Ok(created)
}

fn clone(job: &mut Job, request: CloneRequest) -> ApiResult<Cloned> {
    require_no_trunk(job, &request.guest)?;
    let plan = plan_clone(&mut job.client, &request)?;
    job.run(plan)
}

/// Refuses to copy a guest that has a trunk, unless an admin asks. An unknown name is left to the operation.
pub fn require_no_trunk(job: &mut Job, guest: &str) -> ApiResult<()> {
    let view = job.client.view()?;
    let nics = view
        .guest_named(guest)
        .map(|id| &view.state.definition(id).nics);
    match nics.is_ok_and(|it| it.iter().any(|nic| nic.rules.trunk)) {
        true => job.who.require(Admin, "copying a guest with a trunk"),
        false => Ok(()),
    }
}

/// Refuses disks on volumes that exist, or may exist on a board that does not answer, unless an admin asks.
fn require_new_volumes(job: &mut Job, disks: &[Disk]) -> ApiResult<()> {
    let wanted: Vec<_> = disks.iter().filter_map(|it| it.volume.as_deref()).collect();
    if wanted.is_empty() || job.who.is_admin() {
        return Ok(());
    }
    let (view, list) = (job.client.view()?, volumes::list(&mut job.client)?);
    let (state, who) = (&view.state, &job.who);
    let mut boards = state.boards();
    if boards.any(|(id, board)| !board.witness && view.report(id).is_none()) {
        return who.require(Admin, "naming a volume while a board does not answer");
    }
    let attached = state.all_volumes();
    let on_disks = list.boards.iter().flat_map(|it| &it.volumes);
    let mut existing = attached
        .map(|it| it.name.as_str())
        .chain(on_disks.map(|it| it.name.as_str()));
    match existing.find(|name| wanted.contains(name)) {
        Some(name) => who.require(Admin, &format!("attaching the existing volume {name}")),
        None => Ok(()),
    }
}

/// Writes the request as a `[[guest]]` table. Its only paths are those of stored images.
fn guest_table(job: &Job, new: &NewKernelGuest) -> ApiResult<String> {
    let mut disks = Vec::new();
    for disk in &new.disks {
        disks.push(without_nulls(json!({
            "image": job.optional_image(disk.image.as_ref())?,
            "volume": disk.volume,
            "template": disk.template,
            "size": disk.size_mib,
            "copies": disk.copies,
            "ephemeral": disk.ephemeral,
            "thin": disk.thin,
            "read_only": disk.read_only,
        })));
    }
    let nics = new.nics.iter().map(|it| without_nulls(json!(it)));
    let guest = without_nulls(json!({
        "name": new.name,
        "kernel": job.image_path(&new.kernel)?,
        "initrd": job.optional_image(new.initrd.as_ref())?,
        "command_line": new.command_line,
        "memory": new.memory_mib,
        "vcpus": new.vcpus,
        "priority": new.priority,
        "protect": new.protect,
        "agent": new.agent,
        "board": new.board,
        "nic": nics.collect::<Vec<_>>(),
        "disk": disks,
    }));
    let text = toml::to_string(&json!({ "guest": [guest] }))
        .map_err(|error| ApiError::invalid(format!("the guest cannot be described: {error}")))?;
    // The guest's own keys must come before the tables of its NICs and disks.
    let (heading, rest) = text.split_once('\n').unwrap_or_default();
    Ok(format!("{heading}\n{}{rest}", new.policy.to_toml()))
}

/// TOML has no null.
fn without_nulls(mut table: Value) -> Value {
    if let Some(keys) = table.as_object_mut() {
        keys.retain(|_, value| !value.is_null());
    }
    table
}

pub fn path_text(path: Option<PathBuf>) -> Option<String> {
    path.map(|it| it.display().to_string())
}

/// Has `hearth apply` leave a new guest alone. The guest exists either way, so a failure is only noted.
fn mark_as_ours(job: &mut Job, created: &mut Created) {
    let operation = Operation::SetManager {
        guest: GuestId(created.number),
        manager: Manager::Api,
    };
    if let Err(error) = submit(&mut job.client, operation) {
        job.client.note(format!(
            "`hearth apply` may offer to remove this guest: {error}"
        ));
    } else if let Some(explanation) = &mut created.explanation {
        explanation.manager = Manager::Api.into();
    }
}
