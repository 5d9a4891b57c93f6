//! `hearth pack`: from `cluster.toml` to a board's boot package.
//!
//! [`plan`] reads and checks the text with [`keys`]: [`boards`], each [`guest`] with its [`disks`] and [`network`]
//! cards and how to [`protect`] it, what its [`lock`] keeps, their [`images`] with the [`content`] of files, and
//! whether there is [`capacity`] for them, in memory and in the cluster's [`state`]. The cluster's key is [`secret`]'s.
//! [`archive`] writes it out, and reads it back the way a board does. What is then said of a guest's [`devices`] is
//! what `hearth show` says, too. [`disk`] is a board's disk on this machine.
//!
//! Each [`group`] and [`service`] is read after the guests; [`parse`] shares their values with the command line.
//! The [`address_map`] finds clashes between them, boards and each [`nic_address`]; [`balancing`] lists them.

mod address_map;
mod archive;
mod balancing;
mod boards;
mod capacity;
pub mod content;
mod deprecated;
mod devices;
pub mod disk;
mod disk_image;
mod disks;
mod group;
mod guest;
mod images;
mod keys;
mod lock;
mod network;
mod nic;
mod nic_address;
pub mod parse;
mod plan;
mod planned;
mod progress;
pub mod protect;
mod replica_rules;
mod role;
pub mod secret;
mod service;
mod state;
#[cfg(test)]
mod tests;
mod values;

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_proto::manifest::{ImageNumber, ManifestView};
use el2_hyp::image::KernelKind;
use hearth_common::report::{EXIT_CODES, Failure};
use hearth_common::source::{Source, resolve};
use serde::Serialize;

pub use address_map::{AddressMap, Claim};
pub use balancing::{Balancing, check_text};
pub use devices::{Devices, written};
pub use disk_image::DiskImage;
pub use group::{DEFAULT_BUSY_PERCENT, PlannedGroup, is_member_name};
pub use hearth_common::size::Size;
pub use images::{FoundImage, crc32c, digest};
pub use lock::Lock;
pub use nic_address::{DhcpOptions, address_text, options_text};
pub use plan::{Outline, one_guest, outline, print_notes};
pub use service::has_port;
pub use state::FullClusterState;

use content::Use;
use guest::PlannedGuest;
use images::Images;
pub use planned::{GuestFiles, NewVolume, Plan};

pub use crate::deprecated::in_root::*;

/// Make a board's boot package from a description of the cluster.
#[derive(clap::Args)]
#[command(after_long_help = concat_help())]
pub struct Arguments {
    /// The description of the cluster.
    pub cluster: PathBuf,
    /// Where to write the package; the board's loader gives it to the image as its initrd.
    #[arg(short, long, value_name = "FILE")]
    pub output: PathBuf,
    /// Which of the cluster's boards or witnesses the package is for; needed where there are several.
    #[arg(long, value_name = "NAME")]
    pub board: Option<String>,
    /// The cluster's key; otherwise what cluster.toml says, or cluster.key beside it. It is made if it is not there.
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
}

/// The long help's last part: the file's format by example.
fn concat_help() -> String {
    format!("{FORMAT}\n\n{EXIT_CODES}")
}

const FORMAT: &str = r#"The description, cluster.toml:
  [cluster]
  name = "home"              # a to z, digits, hyphens; up to 63
  console = "focus"          # or "all"; default "focus"
  key = "cluster.key"        # the cluster's key; default cluster.key beside this file
  ntp = "10.7.0.254"         # optional: the server that boards ask for the time of day
  escape = "^o"              # the escape key of boards' own consoles, Ctrl and a letter; default "^]"
  patience = 250             # ms that a board may be silent before its guests start elsewhere; 250 to 10000
  gateway = "10.7.0.254"     # optional: for guests' NICs with an `address` in its subnet
  dns = ["10.7.0.254"]       # optional: up to 3 name servers for guests' NICs with an `address`

  [[board]]                  # up to 16; none: one board of unknown size
  name = "alpha"
  memory = 2048              # MiB; if given, guests are checked against it
  address = "10.7.0.1/24"    # its own; optional for a single board; then also gateway = "10.7.0.254"
  mac = "02:00:5e:10:20:30"  # optional; otherwise its network card's own

  [[board.link]]             # optional: it has a second network card, on a link of the cluster's own; nothing to set

  [[witness]]                # optional: votes from any machine that runs `hearth witness`; two boards need one
  name = "desk"
  address = "10.7.0.9/24"    # optional

  [[guest]]                  # up to 64
  name = "web"
  was = "shop"               # optional: what it was called before, so that it stays the same guest
  vcpus = 2                  # 1 to 8; default 1
  memory = 256               # MiB, even
  kernel = "Image"           # arm64 Image (gzip, zstd, EFI zboot, too), ELF or flat binary; paths start from this file's folder
  initrd = "initramfs.gz"    # optional
  command_line = "console=ttyAMA0 quiet"   # optional, up to 1024 bytes
  priority = 100             # 0 to 255, the greater runs first; default 100
  board = "alpha"            # whose disk has its volumes; default the first board
  allowed = ["alpha", "beta"]  # where it may run; default everywhere
  apart = 1                  # 1 to 255: guests with the same number never share a board; default 0: no matter
  prefer_apart = 2           # the same, but they share a board if they have to
  wanted = "running"         # or "stopped"; default "running"
  stay = true                # the cluster leaves it on a board that is short of cores; default false
  protect = "memory"         # it goes on elsewhere when its board is lost; or "snapshot"; default "none"
  virtio_console = true      # besides its PL011; default false
  entropy = false            # a source of random numbers; default true

  [[guest.nic]]              # up to 4
  mac = "02:00:5e:10:20:31"  # optional; otherwise made from cluster, guest and place
  address = "10.7.0.11/24"   # optional: the board answers its DHCP; also gateway and dns, default the cluster's
  macs = "any"               # other addresses that it sends from, for containers or VRRP; or a list of up to 8
  multicast = 5000           # frames to groups and unknown stations that it may send a second; default 500
  xdp = true                 # its driver can attach XDP programs; default false
  vlan = 20                  # the VLAN that it is in, 1 to 4094; default none
  trunk = true               # or it is in all VLANs, and sees their tags; default false

  [[guest.disk]]             # up to 4
  image = "root.ext4"        # raw or qcow2, fresh at every start of the guest, or:
  volume = "web-data"        # a volume of the board's disk; with an image, too, it is made of that where there is none
  copies = 2                 # on how many boards the volume is kept: 1 to 3; default 1
  size = 1024                # MiB, with an image; default the image's size
  overlay = 256              # MiB that can be written over an image; default all of it
  read_only = true           # default false
  name = "root"              # default from the file or volume; makes the serial web-root

  [[group]]                  # up to 8: copies of one guest, called app-1, app-2 and so on
  name = "app"               # and a guest's other keys, [[group.nic]], and [[group.disk]] over images
  size = "2..5"              # it grows and shrinks with its load; or a fixed 3; up to 32
  busy = 70                  # the load at which it grows, percent of the members' vCPUs; default 70
  addresses = "10.7.0.21-10.7.0.29/24"   # optional: for the members' first NICs

  [[service]]                # up to 16: one address for many guests
  name = "www"
  address = "10.7.0.50"      # or with a port: "10.7.0.50:80"
  ports = [80, "443:8443", "53/udp"]     # up to 8: port[:guest's port][/tcp or /udp]
  to = "group:app"           # or guests: ["web", "shop"]
  vlan = 20                  # default none
  sticky = true              # a client's address always gets the same guest; default false
  http = "/health"           # the health check asks for this path; default it only connects
  check_port = 8080          # the guest's port that is checked; default that of the first TCP port

A bare number has the unit that is named above. In quotes, sizes and times take units: "2G", "512 MiB", "8GB" (all
powers of 1024); "250ms", "10s", "1h30m". In a path, ~/ is your home folder.

Every mistake is reported at once, with file, line and column, and nothing is written then."#;

/// What was packed.
#[derive(Debug, Serialize)]
pub struct Packed {
    package: PathBuf,
    bytes: u64,
    /// The cluster's name.
    pub cluster: String,
    /// Whose package it is.
    pub board: String,
    /// Whether that is a witness.
    pub witness: bool,
    /// The key's file.
    pub key: PathBuf,
    /// Whether the key was made just now.
    pub key_made: bool,
    /// Whether others than its owner can read the key's file.
    key_open: bool,
    /// Whether the loss of one of two boards stops both.
    lone_vote: bool,
    /// What the operator should know of the files.
    notes: Vec<String>,
    guests: Vec<PackedGuest>,
    #[serde(flatten)]
    balancing: Balancing,
}

/// Why two boards want a witness.
const LONE_VOTE: &str = "one of two boards has the only vote: when it is lost, the other one's guests stand still. \
A witness (`[[witness]]`, and `hearth witness` on any machine) or a third board changes that";

/// Why a missing lock matters.
const NO_LOCK: &str = "the cluster has a key but no cluster.lock. If that was lost, this package gives guests other \
Ethernet addresses: put it back, or have `hearth apply --dry-run` rebuild it from the running cluster, and pack again";

/// A guest that was packed.
#[derive(Debug, Serialize)]
struct PackedGuest {
    name: String,
    vcpus: u8,
    memory_mib: u32,
    priority: u8,
    command_line: String,
    kernel_kind: &'static str,
    kernel: PackedImage,
    initrd: Option<PackedImage>,
    #[serde(flatten)]
    devices: Devices,
    /// Where it starts.
    board: String,
}

/// An image that was packed.
#[derive(Debug, Serialize)]
struct PackedImage {
    path: PathBuf,
    /// What it was taken out of, if it does not stand in the file as it is.
    unpacked: Option<String>,
    bytes: u32,
    sha256: String,
    crc32c: String,
}

impl PackedImage {
    fn new(images: &Images, number: ImageNumber, path: &Path, used: Use) -> Self {
        let image = images.image(number);
        Self {
            path: path.to_path_buf(),
            unpacked: images.wrapping(path, used),
            bytes: image.length,
            sha256: image.digest.to_string(),
            crc32c: format!("{:08x}", image.crc32c),
        }
    }
}

impl Packed {
    /// What the operator should know of the files.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// All that the operator should know, a line each.
    pub fn remarks(&self) -> Vec<String> {
        let key = self.key.display();
        let made = self.key_made.then(|| {
            format!(
                "made the cluster's key, {key}: keep it, every board is packed with it, and who has it commands the cluster"
            )
        });
        let lone = self.lone_vote.then(|| format!("note: {LONE_VOTE}"));
        let open = self
            .key_open
            .then(|| format!("note: others than you can read {key}: `chmod 600 {key}`"));
        let notes = self.notes.iter().map(|note| format!("note: {note}"));
        [made, lone, open]
            .into_iter()
            .flatten()
            .chain(notes)
            .collect()
    }
}

impl fmt::Display for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            package,
            bytes,
            cluster,
            board,
            witness,
            guests,
            ..
        } = self;
        let (package, size) = (package.display(), Size(*bytes));
        let role = if *witness { "witness" } else { "board" };
        for remark in self.remarks() {
            writeln!(f, "{remark}")?;
        }
        writeln!(
            f,
            "packed {package} ({size}) for {role} {board} of cluster {cluster}:"
        )?;
        for guest in guests {
            let vcpus = if guest.vcpus == 1 { "vCPU" } else { "vCPUs" };
            let is_template = self.balancing.is_template(&guest.name);
            let kind = if is_template { "template" } else { "guest" };
            write!(
                f,
                "  {kind} {}: {} {vcpus}, {} MiB",
                guest.name, guest.vcpus, guest.memory_mib
            )?;
            let (path, size) = (guest.kernel.path.display(), Size(guest.kernel.bytes.into()));
            write!(f, ", kernel {path} ({}", guest.kernel_kind)?;
            if let Some(wrapping) = &guest.kernel.unpacked {
                write!(f, " out of {wrapping}")?;
            }
            write!(f, ", {size})")?;
            if let Some(initrd) = &guest.initrd {
                write!(
                    f,
                    ", initrd {} ({})",
                    initrd.path.display(),
                    Size(initrd.bytes.into())
                )?;
            }
            if guest.board != *board && !is_template {
                write!(f, ", starts on {}", guest.board)?;
            }
            writeln!(f)?;
            for line in guest.devices.to_string().lines() {
                writeln!(f, "  {line}")?;
            }
        }
        for line in self.balancing.to_string().lines() {
            writeln!(f, "  {line}")?;
        }
        if guests.is_empty() {
            writeln!(f, "  no guests")?;
        }
        Ok(())
    }
}

/// Packs.
pub fn run(arguments: &Arguments) -> Result<Packed, Failure> {
    let path = &arguments.cluster;
    let source = Source::read(path)?;
    let board = arguments.board.as_deref();
    let plan_with = |lock: &Lock| {
        let planned = plan::plan(&source, board, lock);
        planned.map_err(|problems| Failure::Mistakes(source.clone(), problems))
    };
    let kept = Lock::read(path)?;
    let named = plan::outline(&source).ok().and_then(|outline| outline.key);
    let key = key_path(path, arguments.key.as_deref(), named.as_deref());
    let is_new = kept.is_none() && !key.exists();
    let mut lock = match kept {
        None if is_new => Lock::new().map_err(Failure::Trouble)?,
        kept => kept.unwrap_or_default(),
    };
    let mut plan = plan_with(&lock)?;
    let has_nics = plan.machines().any(|it| !it.guest.nics.is_empty());
    if has_nics && lock == Lock::default() {
        plan.images.note(NO_LOCK);
    }
    let secret = secret::read_or_make(&key)?;
    if is_new {
        // Where it cannot be kept, or another was made meanwhile, the guests' addresses are others.
        let made = lock.clone().make(path).unwrap_or_default();
        if made.id != lock.id {
            plan = plan_with(&made)?;
        }
        lock = made;
    }
    plan.keep(&mut lock, path)?;
    plan.settings.former_key = secret::read_former(&key)?;
    // Not today's date, so that the same files give the same package.
    let files = plan.images.paths().chain([path.as_path(), key.as_path()]);
    plan.settings.date = hearth_common::source::newest(files);
    let bytes = archive::write_out(&arguments.output, &plan, &secret.key)?;
    summary(arguments, bytes, &plan, key, &secret).map_err(Failure::Trouble)
}

/// The manifest of the package for `board` of the cluster that `description` describes.
///
/// # Errors
/// All mistakes in the description.
pub fn manifest(configuration: &Path, board: &str) -> Result<Vec<u8>, Failure> {
    let source = Source::read(configuration)?;
    let lock = Lock::read(configuration)?.unwrap_or_default();
    match plan::plan(&source, Some(board), &lock) {
        Ok(plan) => plan.manifest(None).map_err(Failure::Trouble),
        Err(problems) => Err(Failure::Mistakes(source, problems)),
    }
}

/// All that `description` says, as it is packed for its first board, and what is kept beside it.
///
/// # Errors
/// All mistakes in the description.
pub fn whole(configuration: &Path) -> Result<(Plan, Lock), Failure> {
    let source = Source::read(configuration)?;
    let lock = Lock::read(configuration)?.unwrap_or_default();
    let mistakes = |problems| Failure::Mistakes(source.clone(), problems);
    let outline = plan::outline(&source).map_err(mistakes)?;
    let first = outline.used().next().map(|board| board.name.to_string());
    let plan = plan::plan(&source, first.as_deref(), &lock);
    let plan = plan.map_err(mistakes)?;
    print_notes(plan.images.notes());
    Ok((plan, lock))
}

/// Where the key of the cluster that `description` describes is: where the command line says, or else the description.
pub fn key_path(configuration: &Path, given: Option<&Path>, named: Option<&Path>) -> PathBuf {
    match given {
        Some(given) => given.to_path_buf(),
        None => resolve(
            &configuration.with_file_name(""),
            named.unwrap_or(Path::new(secret::KEY_FILE)),
        ),
    }
}

fn summary(
    arguments: &Arguments,
    bytes: u64,
    plan: &Plan,
    key: PathBuf,
    secret: &secret::Secret,
) -> Result<Packed, String> {
    let manifest = plan.manifest(None)?;
    let manifest = ManifestView::parse(&manifest).map_err(|error| error.to_string())?;
    let name = |number: usize| plan.boards.get(number).map(|board| board.name.to_string());
    let image = |number, path: &Path, used| PackedImage::new(&plan.images, number, path, used);
    let guest = |planned: &PlannedGuest| {
        let guest = &planned.guest;
        let initrd = guest.initrd.zip(planned.initrd_path.as_ref());
        PackedGuest {
            name: guest.name.to_string(),
            vcpus: guest.vcpus.get(),
            memory_mib: guest.memory.get(),
            priority: guest.priority.0,
            command_line: guest.command_line.as_str().to_string(),
            kernel_kind: match planned.kind {
                KernelKind::Image => "arm64 Image",
                KernelKind::Flat => "flat binary",
            },
            kernel: image(guest.kernel, &planned.kernel_path, Use::Kernel),
            initrd: initrd.map(|(number, path)| image(number, path, Use::Initrd)),
            devices: Devices::of(guest, |place| planned.disk_image(place, &plan.images)),
            board: name(guest.first_board().0.into()).unwrap_or_default(),
        }
    };
    Ok(Packed {
        package: arguments.output.clone(),
        bytes,
        cluster: plan.summary.cluster.to_string(),
        board: name(plan.summary.board.0.into()).unwrap_or_default(),
        witness: plan.is_for_witness(),
        key,
        key_made: secret.made,
        key_open: secret.open,
        lone_vote: {
            let used = || plan.boards.iter().filter(|board| !board.is_unused());
            used().count() == 2 && used().all(|board| !board.witness)
        },
        notes: plan.images.notes().to_vec(),
        guests: plan.machines().map(guest).collect(),
        balancing: Balancing::of(&manifest),
    })
}
