//! `hearth volume`. Most of its commands work either on a running cluster, through the client library, or on the disk
//! of a board that is off, through [`crate::volume`].

mod convert;
mod diff;
mod operands;
mod replicas;
mod transfer;

use std::path::PathBuf;

use cluster_proto::limits::REPLICAS;
use hearth_client::volumes::{
    AdoptRequest, CheckRequest, CreateVolumeRequest, GrowRequest, RemoveRequest, SnapshotRequest,
    plan_adopt, plan_check, plan_remove, volume_name,
};
use hearth_client::{Planned, Result, Wait};
use hearth_common::report::EXIT_CODES;
use hearth_pack::Size;
use hearth_pack::{ImageSource, disk::VolumeRegion};
use storage::VolumeName;

use super::confirm::{Prompt, confirmed};
use super::execute::{confirm_and_run, declined, run_plan};
use super::image_options::ImageOptions;
use super::{Output, Target, WaitOptions};
use crate::volume as offline;
use operands::{OnBoards, existing_disk, named, needs_cluster, usage_error};

const ABOUT: &str = "\
A guest of cluster.toml gets a volume as a disk by
  [[guest.disk]]
  volume = \"web-data\"
It is kept on two boards where the cluster has as many, or on as many as `copies` says. Each of them needs a volume of \
that name and size.

Without a DISK the commands work on the boards of a running cluster. With one they work on that disk alone, while \
its board is off, and always wait.

DISK is a raw image file or a block device. If it has partitions, the volumes are in the first one of type da \
(Non-FS data), and the others stay as they are. Sizes are in bytes, or end in K, M, G or T (1024 bytes, and so on). \
A volume's size is rounded up to whole MiB.";

/// Manage the volumes on boards' disks, and their replicas.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    Init(Init),
    Convert(convert::Convert),
    Create(Create),
    /// List the volumes.
    List {
        /// The disk, if its board is off.
        disk: Option<PathBuf>,
        /// Wait for exact figures of used space. After many writes to an SD card that can take minutes.
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        target: Target,
    },
    #[command(visible_alias = "delete")]
    Remove(Remove),
    Adopt(Adopt),
    Import(transfer::Import),
    Export(transfer::Export),
    Snapshot(Snapshot),
    Diff(diff::Diff),
    Check(Check),
    Grow(Grow),
    /// Rewrite the damaged copies of a pool's label and tables, while its board is off.
    ///
    /// A board does this by itself when it boots.
    RepairTable {
        /// The disk.
        disk: PathBuf,
    },
    Copies(replicas::Copies),
    Move(replicas::Move),
    Force(replicas::Force),
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    match &arguments.command {
        Command::List {
            disk: None,
            wait,
            target,
        } => target.change(|client| {
            Ok(Output::of(&match wait {
                true => hearth_client::volumes::list_exact(client)?,
                false => hearth_client::volumes::list(client)?,
            }))
        }),
        Command::List {
            disk: Some(disk), ..
        } => offline::list(existing_disk(disk)?).map(Output::displayed),
        Command::RepairTable { disk } => {
            offline::repair_table(existing_disk(disk)?).map(Output::displayed)
        }
        Command::Init(it) => it.run(),
        Command::Convert(it) => it.run(),
        Command::Create(it) => it.run(),
        Command::Remove(it) => it.run(),
        Command::Adopt(it) => it.run(),
        Command::Import(it) => it.run(),
        Command::Export(it) => it.run(),
        Command::Snapshot(it) => it.run(),
        Command::Diff(it) => it.run(),
        Command::Check(it) => it.run(),
        Command::Grow(it) => it.run(),
        Command::Copies(it) => it.run(),
        Command::Move(it) => it.run(),
        Command::Force(it) => it.run(),
    }
}

/// Create a pool on a disk of at least 64 MiB: a new image file, or an existing file or block device.
#[derive(clap::Args)]
struct Init {
    /// The disk.
    disk: PathBuf,
    /// Create a sparse image file of this size.
    #[arg(long, value_parser = Size::parse)]
    size: Option<u64>,
    /// How the disk keeps its volumes. There is only one format.
    #[arg(id = "format", long = "format", value_name = "FORMAT", value_parser = ["pool"])]
    _format: Option<String>,
    /// Continue even though the disk is not empty. Its volumes, or whatever begins there, are lost; so are all
    /// partitions, if none of them is for volumes.
    #[arg(long)]
    force: bool,
    /// Take the whole disk even though it has a partition for volumes. All partitions are lost.
    #[arg(long, conflicts_with = "size")]
    whole: bool,
}

impl Init {
    fn run(&self) -> Result<Output> {
        let region = match (self.whole, self.force) {
            (true, _) => VolumeRegion::Whole,
            (false, true) => VolumeRegion::Forced,
            (false, false) => VolumeRegion::Found,
        };
        offline::init(&self.disk, self.size, region, self.force).map(Output::displayed)
    }
}

/// Create a volume. It holds zeros, or an image or template followed by zeros.
#[derive(clap::Args)]
struct Create {
    /// The disk, if its board is off; or else the volume's name.
    #[arg(value_name = "DISK|NAME")]
    first: PathBuf,
    /// The volume's name on that disk: up to 63 lower-case letters, digits and hyphens.
    #[arg(value_parser = volume_name)]
    name: Option<VolumeName>,
    /// Its size; otherwise that of the image or template.
    #[arg(long, value_parser = Size::parse, required_unless_present_any = ["from", "template"])]
    size: Option<u64>,
    /// A disk image's file or URL to fill it with. This is always waited for.
    #[arg(long, value_name = "IMAGE", conflicts_with_all = ["no_wait", "timeout"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    image_options: ImageOptions,
    /// A template (`hearth image list`) that it is a thin clone of. This copies nothing.
    #[arg(long, value_name = "NAME", value_parser = volume_name, conflicts_with_all = ["from", "name"])]
    template: Option<VolumeName>,
    /// Reserve no space for it: it takes only what is written, and its guest waits if the pool runs full.
    #[arg(long)]
    thin: bool,
    /// Guests may only read it.
    #[arg(long)]
    read_only: bool,
    /// Create it on this many boards: those of its guest, or else those with the most free space.
    #[arg(long, conflicts_with = "boards", value_parser = clap::value_parser!(u8).range(1..=REPLICAS as i64))]
    copies: Option<u8>,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    on: OnBoards,
}

impl Create {
    fn run(&self) -> Result<Output> {
        let (disk, name) = named(&self.first, self.name.as_ref());
        if disk.is_some() && self.copies.is_some() {
            needs_cluster("--copies");
        }
        let image = self.image_options.fetch_any(self.from.as_deref())?;
        if let Some(disk) = self.on.offline(disk) {
            let new = offline::NewVolume {
                name: &name,
                size: self.size,
                image: image.map(|it| ImageSource::file(&it, self.image_options.raw)),
                is_read_only: self.read_only,
                is_thin: self.thin,
            };
            return offline::create(existing_disk(disk)?, &new).map(Output::displayed);
        }
        if self.read_only {
            usage_error(
                "--read-only works only on a disk whose board is off: `hearth volume create \
                 DISK NAME --read-only …`",
            );
        }
        let wait = self.wait.resolve(Wait::Unlimited);
        let request = CreateVolumeRequest {
            raw: self.image_options.raw,
            name: name.to_string(),
            bytes: self.size,
            image,
            template: self.template.as_ref().map(VolumeName::to_string),
            thin: self.thin,
            boards: self.on.boards.clone(),
            copies: self.copies,
            wait,
        };
        self.on.target.change(|client| {
            let created = run_plan(client, Planned::lossless(request))?;
            Ok(Output::of(&created).failed_if(created.pending && wait.waits()))
        })
    }
}

/// Remove a volume and its snapshots. Its bytes stay on the disk until the space is used again.
#[derive(clap::Args)]
struct Remove {
    /// The disk, if its board is off; or else the volume.
    #[arg(value_name = "DISK|NAME")]
    first: PathBuf,
    /// The volume on that disk.
    #[arg(value_parser = volume_name)]
    name: Option<VolumeName>,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    on: OnBoards,
}

impl Remove {
    fn run(&self) -> Result<Output> {
        let (disk, name) = named(&self.first, self.name.as_ref());
        if let Some(disk) = self.on.offline(disk) {
            let prompt = Prompt {
                question: "Remove it?",
                unattended: "--yes removes it",
            };
            let removed = offline::remove(existing_disk(disk)?, &name, |losses| {
                confirmed(losses, prompt, self.yes)
            })?;
            return Ok(removed.map_or_else(declined, Output::displayed));
        }
        let request = RemoveRequest {
            name: name.to_string(),
            boards: self.on.boards.clone(),
        };
        self.on.target.change(|client| {
            let plan = plan_remove(client, &request)?;
            confirm_and_run(client, plan, "Remove it?", self.yes, Output::of)
        })
    }
}

/// Enter a foreign volume into the cluster: one that is on a board's disk, and that the cluster does not know.
///
/// It goes to the guest that lacks a volume of that name on that board. Otherwise it is kept, like a volume that you
/// have created.
#[derive(clap::Args)]
struct Adopt {
    /// The volume.
    #[arg(value_parser = volume_name)]
    name: VolumeName,
    #[command(flatten)]
    on: OnBoards,
}

impl Adopt {
    fn run(&self) -> Result<Output> {
        let request = AdoptRequest {
            name: self.name.to_string(),
            boards: self.on.boards.clone(),
        };
        self.on.target.change(|client| {
            let plan = plan_adopt(client, &request)?;
            confirm_and_run(client, plan, "Adopt it?", false, Output::of)
        })
    }
}

/// Copy a volume as it is now to a new volume on the same disk, while its guest keeps writing.
#[derive(clap::Args)]
struct Snapshot {
    /// The volume.
    #[arg(value_parser = volume_name)]
    name: VolumeName,
    /// The snapshot's name.
    #[arg(value_parser = volume_name)]
    new: VolumeName,
    /// Do not have qemu-guest-agent freeze the guest's file systems for the snapshot.
    #[arg(long)]
    no_freeze: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    on: OnBoards,
}

impl Snapshot {
    fn run(&self) -> Result<Output> {
        let wait = self.wait.resolve(Wait::Unlimited);
        let request = SnapshotRequest {
            name: self.name.to_string(),
            snapshot: self.new.to_string(),
            no_freeze: self.no_freeze,
            boards: self.on.boards.clone(),
            wait,
        };
        self.on.target.change(|client| {
            let created = run_plan(client, Planned::lossless(request))?;
            Ok(Output::of(&created).failed_if(created.pending && wait.waits()))
        })
    }
}

/// Verify a volume against its checksums, and repair bad blocks from other copies. Exit code 1: there was damage.
///
/// Each board scrubs its copy and its snapshots. While a guest runs, its copies are also compared with
/// each other.
#[derive(clap::Args)]
struct Check {
    /// The volume. Its guest's other replicated volumes are compared too. Or a disk whose board is off, which is only
    /// read; its path must contain a dot or a slash.
    #[arg(value_name = "NAME|DISK")]
    name: PathBuf,
    /// Also overwrite differing blocks of which no checksum shows the right one, with those on the guest's board.
    #[arg(long)]
    repair: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

impl Check {
    fn run(&self) -> Result<Output> {
        if self.name.to_string_lossy().contains(['.', '/']) {
            if self.repair {
                needs_cluster("--repair");
            }
            let done = offline::check(&self.name)?;
            let has_failed = done.found_damage();
            return Ok(Output::displayed(done).failed_if(has_failed));
        }
        let wait = self.wait.resolve(Wait::Unlimited);
        let request = CheckRequest {
            name: named(&self.name, None).1.to_string(),
            repair: self.repair,
            wait,
        };
        self.target.change(|client| {
            let plan = plan_check(client, &request)?;
            let report = run_plan(client, plan)?;
            Ok(Output::of(&report)
                .failed_if(report.found_damage() || report.pending && wait.waits()))
        })
    }
}

/// Make a volume larger. The new part holds zeros.
///
/// Its guest may run, and sees the new size at once.
#[derive(clap::Args)]
struct Grow {
    /// The volume.
    #[arg(value_parser = volume_name)]
    name: VolumeName,
    /// Its new size.
    #[arg(long, value_parser = Size::parse)]
    size: u64,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    on: OnBoards,
}

impl Grow {
    fn run(&self) -> Result<Output> {
        let wait = self.wait.resolve(Wait::Unlimited);
        let request = GrowRequest {
            name: self.name.to_string(),
            bytes: self.size,
            boards: self.on.boards.clone(),
            wait,
        };
        self.on.target.change(|client| {
            let grown = run_plan(client, Planned::lossless(request))?;
            Ok(Output::of(&grown).failed_if(grown.pending && wait.waits()))
        })
    }
}
