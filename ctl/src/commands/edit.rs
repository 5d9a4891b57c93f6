//! `hearth guest show`, and the commands that change a guest: `set`, `disk`, `nic`, `eject`, `rename` and `revert`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use hearth_backup::plan_edit;
use hearth_client::edit::{Edit, EditRequest, NewDisk, NewNic, Settings, is_in_file};
use hearth_client::policy::{SetPolicyRequest, plan_set_policy};
use hearth_client::{Client, Code, Plan as _, Result};
use hearth_common::report::EXIT_CODES;
use hearth_pack::protect;

use super::container::options::ContainerEdits;
use super::create::mib;
use super::execute::confirm_and_run;
use super::policy::PolicyOptions;
use super::{Output, Target, applied};

const ABOUT: &str = "\
What can change while the guest runs does so at once. The rest is pending until its next start: `hearth guest show` \
lists it, and `hearth guest revert` drops it. The guest keeps its MAC addresses, UUID, disk serials, PCI addresses, \
snapshots and backups.

If cluster.toml has the guest, it gets the same change, and keeps its comments.";

const SET_ABOUT: &str = "\
What you leave out stays as it is. For a group, or one of its members, only the failover delay and the check can be \
set, and cluster.toml is not changed.

A container gets its new settings at its next start. An empty --user, --entrypoint or COMMAND ('') stands for the \
image's own. `hearth guest update` changes its image.";

/// The long help of a command that changes a guest.
pub fn long_help() -> String {
    format!("{ABOUT}\n\n{EXIT_CODES}")
}

/// The options of a change that may need a restart.
#[derive(Args)]
struct Common {
    /// Restart the guest now if the change needs that. It gets time to shut down.
    #[arg(long)]
    restart: bool,
    /// Do not ask before that restart.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

/// Change a guest's memory, vCPUs, address, placement, failover delay, check or container.
#[derive(Args)]
#[command(after_long_help = format!("{SET_ABOUT}\n\n{}", long_help()))]
pub struct Set {
    /// The guest.
    guest: String,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    machine: MachineOptions,
    #[command(flatten)]
    placement: PlacementOptions,
    #[command(flatten)]
    policy: PolicyOptions,
    #[command(flatten)]
    container: ContainerEdits,
}

#[derive(Args)]
#[command(next_help_heading = "At its next start")]
struct MachineOptions {
    /// Its memory, such as 2G; a bare number is MiB.
    #[arg(long, value_name = "SIZE", value_parser = mib)]
    memory: Option<u32>,
    /// Its vCPUs.
    #[arg(long, value_name = "N")]
    vcpus: Option<u8>,
    /// The address with which the board answers its first NIC's DHCP requests, or none.
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    address: Option<String>,
    /// Whether it has a port for qemu-guest-agent.
    #[arg(long, value_name = "BOOL")]
    agent: Option<bool>,
    /// Another kernel, for a guest that starts from one.
    #[arg(long, value_name = "FILE")]
    kernel: Option<PathBuf>,
    /// Another initrd.
    #[arg(long, value_name = "FILE")]
    initrd: Option<PathBuf>,
    /// Its kernel's command line.
    #[arg(long, value_name = "TEXT")]
    command_line: Option<String>,
}

#[derive(Args)]
#[command(next_help_heading = "At once")]
struct PlacementOptions {
    /// When not every guest fits, those with a higher priority run first.
    #[arg(long, value_name = "0..255")]
    priority: Option<u8>,
    /// The boards that may run it; without a value, all.
    #[arg(long, value_name = "BOARD,...", value_delimiter = ',', num_args = 0..=1)]
    allowed: Option<Vec<String>>,
    /// Guests with the same number never share a board; 0 for none.
    #[arg(long, value_name = "0..255")]
    apart: Option<u8>,
    /// Guests with the same number share a board only if they must; 0 for none.
    #[arg(long, value_name = "0..255")]
    prefer_apart: Option<u8>,
    /// Whether it is exempt from balancing.
    #[arg(long, value_name = "BOOL")]
    stay: Option<bool>,
    /// How its memory is protected against the loss of its board (`hearth protect --help`).
    #[arg(long, value_name = "KIND", value_parser = protect::KINDS.map(protect::name))]
    protect: Option<String>,
    /// What happens when it powers itself off.
    #[arg(long, value_name = "ACTION", value_parser = ["stop", "restart"])]
    on_poweroff: Option<String>,
}

/// Add or remove a guest's disk.
#[derive(Subcommand)]
pub enum Disk {
    /// Give a guest a further disk, which is a volume with as many copies as its others.
    #[command(after_long_help = long_help())]
    Add(Box<AddDisk>),
    /// Take a disk from a guest. Its volume stays until `hearth volume remove`.
    #[command(after_long_help = long_help())]
    Remove(RemoveDisk),
}

#[derive(Args)]
#[command(group = ArgGroup::new("contents").args(["image", "template", "iso"]))]
#[command(group = ArgGroup::new("disk").args(["size", "image", "template", "iso", "volume"]))]
#[command(mut_group("disk", |it| it.required(true).multiple(true)))]
pub struct AddDisk {
    /// The guest.
    guest: String,
    /// The disk's name, which makes its serial GUEST-NAME; by default disk2 or the like, or iso.
    name: Option<String>,
    /// Its size, such as 100G; by default that of its contents.
    #[arg(long, value_parser = mib, conflicts_with = "iso")]
    size: Option<u32>,
    /// A disk image with its contents.
    #[arg(long, value_name = "FILE|URL")]
    image: Option<String>,
    /// The template of `hearth image` that it is a clone of.
    #[arg(long, value_name = "NAME")]
    template: Option<String>,
    /// An ISO, which the guest can only read.
    #[arg(long, value_name = "FILE|URL")]
    iso: Option<String>,
    /// The SHA-256 of the file at the URL.
    #[arg(long, value_name = "DIGEST", requires = "contents")]
    sha256: Option<String>,
    /// Take the file byte for byte, even if it seems to be compressed.
    #[arg(long, requires = "contents")]
    raw: bool,
    /// Its volume, which the guest gets as it is if it exists; by default a new one, GUEST-NAME.
    #[arg(long, value_name = "NAME")]
    volume: Option<String>,
    /// On how many boards a guest's first volume is kept; by default two where the cluster can.
    #[arg(long, value_name = "1..3")]
    copies: Option<u8>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
pub struct RemoveDisk {
    /// The guest.
    guest: String,
    /// The disk's name, volume or serial, as in `hearth guest show`.
    disk: String,
    #[command(flatten)]
    common: Common,
}

/// Add or remove a guest's NIC.
#[derive(Subcommand)]
pub enum Nic {
    /// Give a guest a further NIC.
    #[command(after_long_help = long_help())]
    Add(AddNic),
    /// Take a NIC from a guest.
    #[command(after_long_help = long_help())]
    Remove(RemoveNic),
}

#[derive(Args)]
pub struct AddNic {
    /// The guest.
    guest: String,
    /// The address with which the board answers its DHCP requests; by default they go to the network.
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    address: Option<String>,
    /// Make it an access port of this VLAN.
    #[arg(long, value_name = "1..4094")]
    vlan: Option<u16>,
    /// Put it into all VLANs, with their tags.
    #[arg(long, conflicts_with = "vlan")]
    trunk: bool,
    /// Its MAC address; by default a random one.
    #[arg(long)]
    mac: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
pub struct RemoveNic {
    /// The guest.
    guest: String,
    /// The NIC's MAC address, or its position from 1.
    nic: String,
    #[command(flatten)]
    common: Common,
}

/// Take an ISO from a guest. Its volume stays until `hearth volume remove`.
#[derive(Args)]
#[command(after_long_help = long_help())]
pub struct Eject {
    /// The guest.
    guest: String,
    /// The disk's name, if the guest has several ISOs.
    disk: Option<String>,
    #[command(flatten)]
    common: Common,
}

/// Give a guest another name, without a restart. Its volumes keep theirs.
#[derive(Args)]
#[command(after_long_help = long_help())]
pub struct Rename {
    /// The guest.
    guest: String,
    /// Its new name.
    name: String,
    #[command(flatten)]
    target: Target,
}

impl Set {
    pub fn run(&self) -> Result<Output> {
        let (machine, placement) = (&self.machine, &self.placement);
        let mut settings = Settings {
            memory_mib: machine.memory,
            vcpus: machine.vcpus,
            address: machine.address.clone(),
            agent: machine.agent,
            command_line: machine.command_line.clone(),
            priority: placement.priority,
            allowed: placement.allowed.clone(),
            apart: placement.apart,
            prefer_apart: placement.prefer_apart,
            stay: placement.stay,
            protect: placement.protect.clone(),
            on_poweroff: placement.on_poweroff.clone(),
            container: self.container.change()?,
            ..Settings::default()
        };
        let env_file = self.container.shared.env_file.clone();
        let (kernel, initrd) = (machine.kernel.clone(), machine.initrd.clone());
        let is_only_policy = settings == Settings::default()
            && kernel.is_none()
            && initrd.is_none()
            && env_file.is_none();
        let policy = self.policy.given();
        if is_only_policy && policy == Default::default() {
            let why = "name what changes, such as --memory 2G: `hearth guest set --help` lists the options";
            return Err(Code::InvalidRequest.error(why));
        }
        self.common.target.change(|client| {
            if is_only_policy && is_group(client, &self.guest)? {
                let guest = self.guest.clone();
                let plan = plan_set_policy(client, &SetPolicyRequest { guest, policy })?;
                return Ok(Output::done(&plan.execute(client)?));
            }
            settings.policy = policy;
            self.container
                .merge_volumes(client, &self.guest, &mut settings.container)?;
            let edit = Edit::Set {
                settings,
                kernel,
                initrd,
                env_file,
            };
            carry_out(
                client,
                &self.common.request(&self.guest, edit),
                self.common.yes,
            )
        })
    }
}

/// True if `name` is that of a group or of one of its members.
fn is_group(client: &mut Client, name: &str) -> Result<bool> {
    let view = client.view()?;
    Ok(match view.guest_named(name) {
        Ok(guest) => view.state.group_of(guest).is_some(),
        Err(_) => view.group_named(name).is_ok(),
    })
}

impl Disk {
    pub fn run(&self) -> Result<Output> {
        match self {
            Self::Add(add) => {
                let disk = NewDisk {
                    name: add.name.clone(),
                    size_mib: add.size,
                    image: add.image.clone(),
                    template: add.template.clone(),
                    iso: add.iso.clone(),
                    sha256: add.sha256.clone(),
                    raw: add.raw,
                    volume: add.volume.clone(),
                    copies: add.copies,
                };
                add.common.run(&add.guest, Edit::AddDisk(disk))
            }
            Self::Remove(it) => it.common.run(&it.guest, Edit::RemoveDisk(it.disk.clone())),
        }
    }
}

impl Nic {
    pub fn run(&self) -> Result<Output> {
        match self {
            Self::Add(add) => {
                let nic = NewNic {
                    mac: add.mac.clone(),
                    address: add.address.clone(),
                    vlan: add.vlan,
                    trunk: add.trunk,
                };
                add.common.run(&add.guest, Edit::AddNic(nic))
            }
            Self::Remove(it) => it.common.run(&it.guest, Edit::RemoveNic(it.nic.clone())),
        }
    }
}

impl Eject {
    pub fn run(&self) -> Result<Output> {
        self.common.run(&self.guest, Edit::Eject(self.disk.clone()))
    }
}

impl Rename {
    pub fn run(&self) -> Result<Output> {
        without_restart(&self.target, &self.guest, Edit::Rename(self.name.clone()))
    }
}

/// Makes a change that never restarts the guest.
pub fn without_restart(target: &Target, guest: &str, edit: Edit) -> Result<Output> {
    let request = EditRequest {
        guest: guest.into(),
        edit,
        restart: false,
    };
    target.change(|client| carry_out(client, &request, false))
}

impl Common {
    fn request(&self, guest: &str, edit: Edit) -> EditRequest {
        EditRequest {
            guest: guest.into(),
            edit,
            restart: self.restart,
        }
    }

    fn run(&self, guest: &str, edit: Edit) -> Result<Output> {
        let request = self.request(guest, edit);
        self.target
            .change(|client| carry_out(client, &request, self.yes))
    }
}

fn carry_out(client: &mut Client, request: &EditRequest, yes: bool) -> Result<Output> {
    let plan = plan_edit(client, request)?;
    let run =
        |client: &mut Client| confirm_and_run(client, plan, "Restart the guest?", yes, Output::of);
    match is_in_file(client, &request.guest)? {
        true => applied::saving(client, run),
        false => run(client),
    }
}
