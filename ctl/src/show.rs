//! `hearth show`: what is in a boot package, and whether it is sound, as a board would find it.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;

use cluster_proto::ids::BoardId;
use cluster_proto::manifest::Protection;
use cluster_proto::manifest::{Board, ConsoleMode, Digest};
use cluster_proto::package::{GuestView, ImageView, Package};
use cluster_proto::timing::LEASE_MS_MIN;
use cluster_proto::wire::auth::cluster_tag;
use hearth_common::report::{EXIT_CODES, Failure};
use hearth_convert::manifest::open_package;
use hearth_pack::protect;
use hearth_pack::{Balancing, Devices, Size, crc32c, digest};
use serde::Serialize;

use crate::render::write_lines;

/// Inspect and verify a boot package.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// The package that `hearth pack` wrote.
    package: PathBuf,
}

/// What is in a package.
#[derive(Debug, Serialize)]
pub struct Contents {
    package: PathBuf,
    cluster: String,
    board: String,
    /// Whether it is for a witness, and carries no images.
    witness: bool,
    /// Whether it has the cluster's key.
    key: bool,
    /// What tells that key from others, and the former one, while it counts, too: the tag of frames under them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<String>,
    /// How long a board may be silent, milliseconds.
    patience: u16,
    boards: Vec<ShownBoard>,
    console: &'static str,
    guests: Vec<ShownGuest>,
    #[serde(flatten)]
    balancing: Balancing,
}

/// A board of the cluster.
#[derive(Debug, Serialize)]
struct ShownBoard {
    name: String,
    memory_mib: Option<u32>,
    address: Option<String>,
    gateway: Option<String>,
    mac: Option<String>,
    /// Whether it has a second NIC, on a link of the cluster's own.
    link: bool,
    witness: bool,
}

/// A guest in a package.
#[derive(Debug, Serialize)]
struct ShownGuest {
    name: String,
    vcpus: u8,
    memory_mib: u32,
    priority: u8,
    command_line: String,
    kernel: ShownImage,
    initrd: Option<ShownImage>,
    /// Where it starts.
    board: String,
    /// Whether the cluster leaves it on a board that is short of cores.
    stay: bool,
    /// What is left of its memory when its board is lost.
    protect: &'static str,
    /// Its soft anti-affinity set; 0: none.
    prefer_apart: u8,
    #[serde(flatten)]
    devices: Devices,
}

/// An image in a package.
#[derive(Debug, Serialize)]
struct ShownImage {
    entry: String,
    bytes: u32,
    crc32c: String,
}

/// Reads the package and checks every checksum and digest.
pub fn run(arguments: &Arguments) -> Result<Contents, Failure> {
    let path = &arguments.package;
    let archive = std::fs::read(path).map_err(|error| Failure::file("read", path, error))?;
    contents(path.clone(), &archive).map_err(|wrong| {
        let wrong = wrong.join("\n  ");
        Failure::Trouble(format!("{} is damaged:\n  {wrong}", path.display()))
    })
}

/// The contents, or everything that is wrong with them.
fn contents(path: PathBuf, archive: &[u8]) -> Result<Contents, Vec<String>> {
    let mut converted = Vec::new();
    let package = open_package(archive, &mut converted).map_err(|error| vec![error.to_string()])?;
    let mut wrong: Vec<_> = package.damage().iter().map(ToString::to_string).collect();
    let mut guests = Vec::new();
    let mut checked = Checked::default();
    // A witness runs no guests and is given no images.
    let witness = package.board().witness;
    for view in package.guests().filter(|_| !witness) {
        match view
            .map_err(|error| error.to_string())
            .and_then(|view| show(&view, &package, &mut checked))
        {
            Ok(guest) => guests.push(guest),
            Err(error) => wrong.push(error),
        }
    }
    if !wrong.is_empty() {
        return Err(wrong);
    }
    let manifest = package.manifest();
    Ok(Contents {
        package: path,
        cluster: package.cluster().to_string(),
        board: package.board().name.to_string(),
        witness,
        key: package.key().is_some(),
        keys: {
            let keys = [package.key(), package.settings().former_key];
            let tag = |key: [u8; 32]| cluster_tag(&key, package.cluster().as_str());
            let keys = keys.into_iter().flatten();
            keys.map(|key| format!("{:08x}", tag(key))).collect()
        },
        patience: package.settings().pace.milliseconds(),
        boards: {
            let links = package.settings().links;
            // A configuration has at most 16.
            let boards = (0..).map(BoardId).zip(manifest.boards());
            let used = boards.filter(|(_, board)| !board.is_unused());
            used.map(|(id, board)| show_board(board, links.has(id)))
                .collect()
        },
        console: match manifest.summary().console {
            ConsoleMode::Focus => "focus",
            ConsoleMode::All => "all",
        },
        guests,
        balancing: Balancing::of(manifest),
    })
}

fn show_board(board: Board, link: bool) -> ShownBoard {
    let gateway = board.address.and_then(|place| place.gateway());
    ShownBoard {
        name: board.name.to_string(),
        memory_mib: board.memory.map(|memory| memory.get()),
        address: board.address.map(|place| place.to_string()),
        gateway: gateway.map(|gateway| gateway.to_string()),
        mac: board.mac.map(|mac| mac.to_string()),
        link,
        witness: board.witness,
    }
}

/// What has been found of images: guests share them, and large ones take their time.
type Checked = HashMap<Digest, Result<(), String>>;

/// Checks an image's checksum, and its digest, too, which a board leaves alone.
fn check(image: &ImageView<'_>) -> Result<(), String> {
    image.check(crc32c).map_err(|fault| fault.to_string())?;
    match digest(image.bytes) == image.image.digest {
        true => Ok(()),
        false => Err("has another digest".into()),
    }
}

/// A guest whose images are sound.
fn show(
    view: &GuestView<'_>,
    package: &Package<'_>,
    checked: &mut Checked,
) -> Result<ShownGuest, String> {
    let guest = &view.guest;
    for image in view.images() {
        let entry = image.entry();
        let sound = checked
            .entry(image.image.digest)
            .or_insert_with(|| check(image));
        sound
            .clone()
            .map_err(|wrong| format!("guest {}: {entry}: {wrong}", guest.name))?;
    }
    let image = |image: &ImageView<'_>| ShownImage {
        entry: image.entry().to_string(),
        bytes: image.image.length,
        crc32c: format!("{:08x}", image.image.crc32c),
    };
    let disk_image = |place: usize| {
        let image = view.disks.get(place)?.as_ref()?;
        Some((image.entry().to_string(), image.image))
    };
    let number = usize::from(guest.first_board().0);
    let board = package.manifest().boards().nth(number);
    Ok(ShownGuest {
        name: guest.name.to_string(),
        vcpus: guest.vcpus.get(),
        memory_mib: guest.memory.get(),
        priority: guest.priority.0,
        command_line: guest.command_line.as_str().to_string(),
        kernel: image(&view.kernel),
        initrd: view.initrd.as_ref().map(image),
        board: board
            .map(|board| board.name.to_string())
            .unwrap_or_default(),
        stay: guest.stay,
        protect: protect::name(guest.protect),
        prefer_apart: guest.prefer_apart,
        devices: Devices::of(guest, disk_image),
    })
}

impl fmt::Display for ShownBoard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.witness { "witness" } else { "board" };
        write!(f, "{role} {}", self.name)?;
        if let Some(memory) = self.memory_mib {
            write!(f, ", {memory} MiB")?;
        }
        if let Some(address) = &self.address {
            write!(f, ", address {address}")?;
        }
        if let Some(gateway) = &self.gateway {
            write!(f, ", gateway {gateway}")?;
        }
        if let Some(mac) = &self.mac {
            write!(f, ", NIC {mac}")?;
        }
        if self.link {
            write!(f, ", on the cluster's own link")?;
        }
        Ok(())
    }
}

impl fmt::Display for ShownImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = Size(self.bytes.into());
        write!(f, "{} ({size}, CRC-32C {})", self.entry, self.crc32c)
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "cluster {}, for {} {}, console {}, {}",
            self.cluster,
            if self.witness { "witness" } else { "board" },
            self.board,
            self.console,
            if self.key {
                "with the cluster's key"
            } else {
                "without a key"
            }
        )?;
        match &self.keys[..] {
            [key] => writeln!(f, "key {key}")?,
            [key, former] => writeln!(f, "key {key}, and the former one, {former}")?,
            _ => {}
        }
        if self.patience != LEASE_MS_MIN {
            writeln!(f, "failover timeout {} ms", self.patience)?;
        }
        write_lines(f, "", &self.boards)?;
        for guest in &self.guests {
            let (name, vcpus) = (&guest.name, guest.vcpus);
            let (memory_mib, priority) = (guest.memory_mib, guest.priority);
            let (kind, starts) = match self.balancing.is_template(name) {
                true => ("template", String::new()),
                false => ("guest", format!(", starts on {}", guest.board)),
            };
            writeln!(
                f,
                "{kind} {name}: vCPUs {vcpus}, memory {memory_mib} MiB, priority {priority}{starts}{}",
                if guest.stay {
                    ", stays on its board"
                } else {
                    ""
                }
            )?;
            if guest.protect != protect::name(Protection::None) {
                writeln!(f, "  protect: {}", guest.protect)?;
            }
            if guest.prefer_apart != 0 {
                writeln!(f, "  prefer_apart: {}", guest.prefer_apart)?;
            }
            writeln!(f, "  command line: {}", guest.command_line)?;
            writeln!(f, "  {}: {}", guest.devices.boot(), guest.kernel)?;
            write_lines(f, "  initrd: ", &guest.initrd)?;
            write!(f, "{}", guest.devices)?;
        }
        self.balancing.fmt(f)
    }
}
