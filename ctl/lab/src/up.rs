//! `hearth lab up`: from files and options to a running lab.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::carried;
use cluster_proto::manifest::Ipv4Net;
use hearth_common::private;
use hearth_common::process;
use hearth_common::report::{Answer, Failure};
use hearth_common::source::resolve;
use hearth_common::state;
use hearth_common::terminal::EscapeKey;
use hearth_pack::{self as pack, Size};
use lab_clock::Pace;
use serde_json::Value;

use super::address::{network, parse_mac};
use super::configuration::{
    BoardTable, Cluster, ClusterBoard, FORMAT, LabTable, describe, read_cluster, tables,
};
use super::disks::{self, convert_extents, default_disk, follow_size};
use super::plan::{
    BoardKind, BoardPlan, Emulated, GuestPlan, Machine, Plan, Witness, mac, second_mac,
};
use super::profile::{Defaults, Profile};
use super::protocol::{Done, LabState, Request, check_name, name_taken};
use super::resume::{Repacked, Start, choose_packages};
use super::subnet;
use super::supervisor;
use super::switch::Line;
use super::switch::faults::{Faults, Mtu};
use super::usb::{DiskBus, make_ssd};

/// What a lab is called that nobody named.
const LAB: &str = "lab";

/// Start boards under QEMU, joined by an Ethernet that can be made to misbehave.
#[derive(clap::Args, Clone)]
#[command(after_long_help = FORMAT)]
pub struct Arguments {
    /// A cluster's configuration (cluster.toml, packed for each board) or a lab's (see below).
    #[arg(value_name = "FILE")]
    pub description: Option<PathBuf>,
    /// How many boards, if no configuration lists them; they are called board-1 and so on.
    #[arg(long, value_name = "N")]
    boards: Option<usize>,
    /// Stay in this terminal until Ctrl-C.
    #[arg(long)]
    foreground: bool,
    /// Start even if that drops guests, groups or services of the cluster on the boards' disks, or destroys data.
    #[arg(long, short)]
    pub yes: bool,
    /// True if the caller applies the file's changes to a resumed cluster.
    #[arg(skip)]
    pub(crate) is_applied_later: bool,
    /// The hardware that the lab imitates. Other options, and the other keys of [lab], win over it.
    #[arg(env = "HEARTH_PROFILE", long)]
    profile: Option<Profile>,
    /// The random seed for injected faults.
    #[arg(env = "HEARTH_SEED", long)]
    seed: Option<u64>,
    /// How fast the lab's time may go: 1, or a part of it such as 1/4. It goes slower while boards wait for a core;
    /// `real` is this machine's time, whoever waits.
    #[arg(env = "HEARTH_PACE", long)]
    pace: Option<Pace>,
    /// End the lab when this process ends.
    #[arg(env = "HEARTH_LAB_OWNER", long, value_name = "PROCESS")]
    owner: Option<u32>,
    /// Drop multicast and broadcast frames, except ARP, until `hearth lab heal`.
    #[arg(long)]
    no_multicast: bool,
    /// The longest IP packet that links carry, 576 to 65535 bytes.
    #[arg(long, value_name = "BYTES")]
    mtu: Option<Mtu>,
    /// The lab's own address on the network, from which `forward` reaches guests; otherwise host 254 of a guest's /24.
    #[arg(long, value_name = "A.B.C.D/N", value_parser = network)]
    address: Option<Ipv4Net>,
    /// The board's image; otherwise `hearth.img` beside this program, or the one inside of it.
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// An existing boot package; `{board}` in it is the board's name.
    #[arg(long, value_name = "FILE")]
    package: Option<String>,
    /// The board's disk, a file; `{board}` in it is the board's name.
    #[arg(long, value_name = "FILE")]
    disk: Option<String>,
    /// Create missing disks with this size, ready for volumes; without --disk they are `{board}.img` beside
    /// the configuration. Smaller disks with a pool are enlarged.
    #[arg(long, value_name = "SIZE", value_parser = Size::parse)]
    disk_size: Option<u64>,
    /// How the board's disk is attached.
    #[arg(long, value_name = "BUS")]
    disk_bus: Option<DiskBus>,
    /// QEMU's disk cache mode: writeback, writethrough, none, directsync or unsafe.
    #[arg(long)]
    cache: Option<String>,
    /// The version of the GIC, 2 or 3.
    #[arg(long, value_parser = clap::value_parser!(u8).range(2..=3))]
    gic: Option<u8>,
    /// The core: cortex-a72, cortex-a76, max.
    #[arg(long)]
    cpu: Option<String>,
    /// Cores of a board.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    smp: Option<u8>,
    /// Memory of a board, MiB.
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(64..))]
    memory: Option<u32>,
    /// One more argument for QEMU; may be given several times.
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    qemu_arg: Vec<String>,
    /// The emulator.
    #[arg(long, value_name = "PROGRAM", default_value = "qemu-system-aarch64")]
    pub qemu: PathBuf,
    /// Where logs and packages go; otherwise ~/.local/state/hearth/lab/LAB.
    #[arg(long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

/// Restart a board, whether it runs or not.
#[derive(clap::Args)]
pub struct Restart {
    /// Its name.
    board: String,
    /// Its image from now on; by default it keeps the present one.
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Its boot package from now on; by default it keeps the present one.
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Give it a disk of this size with the same contents, like a copy on a larger SD card. `hearth board grow` then
    /// adds the new space to its pool.
    #[arg(long, value_name = "SIZE", value_parser = Size::parse)]
    disk_size: Option<u64>,
}

impl Restart {
    /// Checks the new image, if there is one.
    ///
    /// # Errors
    /// It cannot be read, or is of another release.
    pub fn check_image(&self) -> Result<(), Failure> {
        self.image.as_deref().map_or(Ok(()), check_image)
    }

    /// What the lab is asked for first, if the board gets a larger disk.
    pub fn enlargement(&self) -> Option<Request> {
        self.disk_size.map(|bytes| Request::EnlargeDisk {
            board: self.board.clone(),
            bytes,
        })
    }

    /// What the lab is asked for.
    ///
    /// # Errors
    /// The image or package cannot be read.
    pub fn request(&self) -> Result<Request, String> {
        let whole = |file: &PathBuf| {
            // The lab lives in a folder of its own.
            file.canonicalize()
                .map_err(|error| format!("cannot read {}: {error}", file.display()))
        };
        Ok(Request::Restart {
            board: self.board.clone(),
            image: self.image.as_ref().map(whole).transpose()?,
            package: self.package.as_ref().map(whole).transpose()?,
        })
    }
}

/// Refuses an image whose boards could not talk with this tool.
fn check_image(path: &Path) -> Result<(), Failure> {
    let image = fs::read(path).map_err(|error| Failure::file("read", path, error))?;
    pack::check_protocol(&image, path.display())
}

/// Starts a lab.
///
/// # Errors
/// What is wrong with the configuration, or why the lab does not run.
pub fn run(name: Option<&str>, arguments: &Arguments) -> Result<Answer, Failure> {
    let plan = plan(name, arguments)?;
    let result = match arguments.foreground {
        true => foreground(plan).map(Answer::from),
        false => background(&plan).map(Answer::from),
    };
    result.map_err(Failure::Trouble)
}

/// Runs the lab in this process.
fn foreground(plan: Plan) -> Result<Done, String> {
    let name = plan.name.clone();
    supervisor::run(plan, |result| {
        if let Ok(begun) = result {
            eprintln!("{begun}\nCtrl-C ends it.");
        }
        true
    })?;
    Ok(Done::new(format!("lab {name} is down")))
}

/// Starts this program again as the lab's process, and waits until its boards run.
fn background(plan: &Plan) -> Result<LabState, String> {
    let trouble = |error: std::io::Error| format!("cannot start the lab's process: {error}");
    let log = plan.folder.join("lab.log");
    let told = process::spawn(&["lab", "supervise"], plan, &log).map_err(trouble)?;
    let answer: Value = serde_json::from_str(&told).map_err(|_| {
        format!(
            "the lab's process ended before its boards ran; {} may say why",
            log.display()
        )
    })?;
    match answer["trouble"].as_str() {
        Some(trouble) => Err(trouble.to_string()),
        None => serde_json::from_value(answer).map_err(|error| error.to_string()),
    }
}

/// The lab's process: takes its plan from standard input and tells on standard output how the beginning went.
///
/// # Errors
/// Why the lab could not run; whoever began it has been told.
pub fn supervise() -> Result<(), String> {
    supervisor::run(process::read_request()?, |result| {
        let answer = match result {
            Ok(state) => super::value(state),
            Err(trouble) => serde_json::json!({ "trouble": trouble }),
        };
        process::report_start(&answer.to_string())
    })
}

/// Makes the plan, and the packages that it needs.
fn plan(name: Option<&str>, arguments: &Arguments) -> Result<Plan, Failure> {
    let trouble = Failure::Trouble;
    let (configuration, cluster, base) = describe(arguments.description.as_deref())?;
    let lab = &configuration.lab;
    let named = match &cluster {
        Some(cluster) => read_cluster(cluster)?,
        None => Cluster::default(),
    };
    let name = first_given(
        [&name.map(String::from), &lab.name, &named.name],
        LAB.into(),
    );
    check_name(&name).map_err(trouble)?;
    check_free(&name).map_err(trouble)?;
    let folder = match &arguments.folder {
        Some(folder) => folder.clone(),
        None => default_folder(&name).map_err(trouble)?,
    };
    private::create_folder(&folder).map_err(|error| Failure::file("make", &folder, error))?;
    if arguments.folder.is_none() {
        // An earlier release has left its disks there for every user to read.
        private::restrict_folder(&folder)
            .map_err(|error| Failure::file("protect", &folder, error))?;
    }
    let folder = folder
        .canonicalize()
        .map_err(|error| Failure::file("find", &folder, error))?;
    let address = match (&arguments.address, &lab.address) {
        (Some(address), _) => Some(*address),
        (None, Some(text)) => Some(network(text).map_err(trouble)?),
        (None, None) => None,
    };

    let tables = tables(&configuration.board, &named.boards, arguments.boards).map_err(trouble)?;
    let staging = private::temporary_folder(&folder)
        .map_err(|error| Failure::file("write", &folder, error))?;
    let profile = arguments
        .profile
        .or(lab.profile)
        .unwrap_or_default()
        .defaults();
    let mut making = Making {
        profile: &profile,
        name: &name,
        arguments,
        lab,
        base: &base,
        cluster: cluster.as_deref(),
        cluster_boards: &named.boards,
        folder: &folder,
        staging: staging.path(),
        repacked: Vec::new(),
        guests: Vec::new(),
    };
    let mut boards = Vec::new();
    for (place, table) in tables.iter().enumerate() {
        boards.push(making.board(place, table)?);
    }
    pack::print_notes(match choose_packages(&folder, &making.repacked, arguments.yes)? {
        Start::FoundedAgain(note) => Some(note),
        Start::Outdated if !arguments.is_applied_later => Some(
            "the cluster resumes from its disks, but may differ from its file: run `hearth apply`".into(),
        ),
        Start::Outdated | Start::Current => None,
    });
    // This comes last, so that a lab which is refused has changed no disk's format.
    let disks = boards.iter().filter_map(|board| match &board.what {
        BoardKind::Emulated(Emulated { disk, .. }) => Some((board.name.as_str(), disk.as_deref()?)),
        BoardKind::Witness(_) => None,
    });
    convert_extents(disks)?;
    let subnet = address.unwrap_or(subnet::of_board(named.network));
    Ok(Plan {
        subnet: subnet::with_router(subnet, named.router.filter(|_| lab.gateway)),
        has_dhcp: lab.dhcp.unwrap_or(true),
        has_gateway: lab.gateway,
        configurations: arguments
            .description
            .iter()
            .chain(&cluster)
            .cloned()
            .collect(),
        cluster: cluster
            .as_deref()
            .map(crate::absolute)
            .transpose()
            .map_err(trouble)?,
        guests: making.guests,
        forwards: lab.forward.clone(),
        line: Line {
            rate: lab.link_rate.unwrap_or(profile.line.rate),
            up_time: lab.link_up_time.unwrap_or(profile.line.up_time),
        },
        faults: Faults {
            no_multicast: arguments.no_multicast,
            mtu: arguments.mtu.unwrap_or_default(),
            ..Faults::default()
        },
        name,
        folder,
        seed: arguments.seed.or(lab.seed).unwrap_or(1),
        pace: arguments.pace.unwrap_or_default(),
        owner: arguments.owner,
        address,
        time: named.time,
        escape: named.escape.unwrap_or(EscapeKey::BOARDS).byte(),
        qemu: arguments.qemu.clone(),
        boards,
    })
}

/// Checks that no lab has this name.
///
/// # Errors
/// One has, and what to do.
pub fn check_free(name: &str) -> Result<(), String> {
    let labs = super::client::labs().unwrap_or_default();
    match labs.iter().any(|lab| lab == name) {
        true => Err(name_taken(name)),
        false => Ok(()),
    }
}

/// What boards are made from.
struct Making<'a> {
    name: &'a str,
    arguments: &'a Arguments,
    lab: &'a LabTable,
    profile: &'a Defaults,
    base: &'a Path,
    cluster: Option<&'a Path>,
    cluster_boards: &'a [ClusterBoard],
    folder: &'a Path,
    /// Where new packages wait until it is clear that they replace the previous ones.
    staging: &'a Path,
    repacked: Vec<Repacked>,
    guests: Vec<GuestPlan>,
}

impl Making<'_> {
    fn board(&mut self, place: usize, table: &BoardTable) -> Result<BoardPlan, Failure> {
        let own_mac = table.mac.as_deref().map(parse_mac).transpose();
        let own_mac = own_mac.map_err(Failure::Trouble)?;
        let listed = self.cluster_boards.iter().find(|it| it.name == table.name);
        let next = self.repacked.len();
        let plan = BoardPlan {
            name: table.name.clone(),
            mac: own_mac.unwrap_or(mac(place)),
            link: listed.filter(|board| board.link).map(|_| second_mac(place)),
            what: match listed {
                Some(board) if board.witness => BoardKind::Witness(self.witness(board)?),
                _ => BoardKind::Emulated(self.emulated(table)?),
            },
        };
        if let (Some(repacked), BoardKind::Emulated(board)) =
            (self.repacked.get_mut(next), &plan.what)
        {
            (repacked.disk, repacked.mac) = (board.data_disk().cloned(), plan.mac);
        }
        Ok(plan)
    }

    /// A witness of the cluster.
    fn witness(&mut self, board: &ClusterBoard) -> Result<Witness, Failure> {
        let name = &board.name;
        let lacks = |what: &str| Failure::Trouble(format!("witness {name} has no {what}"));
        let address = board
            .address
            .ok_or_else(|| lacks("address, which a lab needs: add one to its [[witness]]"))?;
        let package = self.pack(name)?.ok_or_else(|| lacks("package"))?;
        let state = self.folder.join(format!("{name}.state"));
        // What another lab's witness knew is nothing to this one's.
        match fs::remove_dir_all(&state) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Failure::file("remove", &state, error));
            }
            _ => {}
        }
        let text = |path: &Path| path.display().to_string();
        Ok(Witness {
            address,
            arguments: vec![
                "witness".into(),
                name.clone(),
                "--package".into(),
                text(&package),
                "--folder".into(),
                text(&state),
                "--lab".into(),
                self.name.into(),
            ],
        })
    }

    /// A board under QEMU.
    fn emulated(&mut self, table: &BoardTable) -> Result<Emulated, Failure> {
        let name = &table.name;
        let given = |pattern: &Option<String>| {
            pattern
                .as_ref()
                .map(|text| PathBuf::from(text.replace("{board}", name)))
        };
        let (kernel, initrd) = match self.path(&table.kernel) {
            Some(kernel) => (kernel, self.path(&table.initrd)),
            None => {
                let image = self.checked_image()?;
                let package = match given(&self.arguments.package).or(self.path(&table.package)) {
                    Some(package) => Some(package),
                    None => self.pack(name)?,
                };
                (image, package)
            }
        };
        let own = self.path(&table.disk);
        let disk = self.disk(name, given(&self.arguments.disk).or(own))?;
        let files = [Some(&kernel), initrd.as_ref(), disk.as_ref()];
        for file in files.into_iter().flatten() {
            File::open(file).map_err(|error| Failure::file("read", file, error))?;
        }
        Ok(Emulated {
            machine: self.machine(table),
            kernel,
            initrd,
            append: table.append.clone(),
            ssd: self
                .lab
                .ssd_size
                .map(|it| make_ssd(self.base, name, it))
                .transpose()?,
            disk,
            extra: [&self.lab.qemu, &table.qemu, &self.arguments.qemu_arg]
                .into_iter()
                .flatten()
                .cloned()
                .collect(),
        })
    }

    /// A board's disk, which is made if it is to be.
    fn disk(&self, name: &str, named: Option<PathBuf>) -> Result<Option<PathBuf>, Failure> {
        let Some(size) = self.arguments.disk_size.or(self.lab.disk_size) else {
            return Ok(named);
        };
        let path = named.map_or_else(|| default_disk(self.base, name), Ok)?;
        if !path.exists() {
            pack::print_notes(disks::create(name, &path, size, self.cluster)?);
        }
        pack::print_notes(follow_size(name, &path, size)?);
        Ok(Some(path))
    }

    /// The image that the arguments or the configuration name in place of this program's.
    fn named_image(&self) -> Option<PathBuf> {
        self.arguments.image.clone().or(self.path(&self.lab.image))
    }

    /// The file that a path in the configuration means.
    fn path(&self, configured: &Option<PathBuf>) -> Option<PathBuf> {
        configured.as_ref().map(|path| resolve(self.base, path))
    }

    /// The boards' image, unless it could not talk with this tool.
    fn checked_image(&self) -> Result<PathBuf, Failure> {
        let path = self.image()?;
        check_image(&path).map(|()| path)
    }

    fn image(&self) -> Result<PathBuf, Failure> {
        if let Some(image) = self.named_image() {
            return Ok(image);
        }
        let beside = std::env::current_exe().map(|program| program.with_file_name("hearth.img"));
        match beside {
            Ok(image) if image.exists() => Ok(image),
            _ => {
                let bytes = carried::image().ok_or_else(|| Failure::Trouble(
                    "there is no hearth.img beside this program: `scripts/build` makes it, `--image` names another".into(),
                ))?;
                let image = self.folder.join("hearth.img");
                private::write(&image, bytes)
                    .map_err(|error| Failure::file("write", &image, error))?;
                Ok(image)
            }
        }
    }

    /// Packs for a board; nothing if there is no cluster.
    fn pack(&mut self, board: &str) -> Result<Option<PathBuf>, Failure> {
        let Some(cluster) = self.cluster else {
            return Ok(None);
        };
        let output = self.folder.join(format!("{board}.cpio"));
        let staged = match output.exists() {
            true => self.staging.join(board),
            false => output.clone(),
        };
        // A cluster that lists no boards has one package for all.
        let named = (!self.cluster_boards.is_empty()).then(|| board.to_string());
        let packed = pack::run(&pack::Arguments {
            cluster: cluster.to_path_buf(),
            output: staged.clone(),
            board: named,
            key: None,
        })?;
        // Every package describes all guests.
        if self.guests.is_empty() {
            pack::print_notes(packed.package_notes());
            self.guests = guests(&super::value(packed), board);
        }
        self.repacked.push(Repacked {
            package: output.clone(),
            staged,
            disk: None,
            mac: [0; 6],
        });
        Ok(Some(output))
    }

    fn machine(&self, table: &BoardTable) -> Machine {
        let (own, lab, default) = (self.arguments, self.lab, Machine::default());
        let disk_bus = first_given(
            [&own.disk_bus, &table.disk_bus, &lab.disk_bus],
            default.disk_bus,
        );
        Machine {
            gic: first_given([&own.gic, &table.gic, &lab.gic], self.profile.gic),
            cpu: first_given([&own.cpu, &table.cpu, &lab.cpu], default.cpu),
            smp: first_given([&own.smp, &table.smp, &lab.smp], default.smp),
            memory: first_given([&own.memory, &table.memory, &lab.memory], default.memory),
            cache: first_given([&own.cache, &table.cache, &lab.cache], default.cache),
            counter_hz: lab.counter_hz.or(self.profile.counter_hz),
            sd_card: lab
                .sd_card
                .unwrap_or(self.profile.sd_card.filter(|_| disk_bus == DiskBus::Virtio)),
            disk_bus,
        }
    }
}

/// The first of these settings that has a value.
fn first_given<T: Clone>(settings: [&Option<T>; 3], default: T) -> T {
    settings
        .into_iter()
        .find_map(Option::clone)
        .unwrap_or(default)
}

/// What the lab needs to know of the guests that were packed.
fn guests(packed: &Value, board: &str) -> Vec<GuestPlan> {
    let guest = |guest: &Value| {
        let nics = guest["nics"].as_array();
        let mac = |nic: &Value| parse_mac(nic.as_str()?).ok();
        Some(GuestPlan {
            name: guest["name"].as_str()?.to_string(),
            board: guest["board"].as_str().unwrap_or(board).to_string(),
            macs: nics.into_iter().flatten().filter_map(mac).collect(),
            address: guest["nic_addresses"][0]["address"]
                .as_str()
                .and_then(|it| it.parse().ok()),
        })
    };
    let guests = packed["guests"].as_array().into_iter().flatten();
    guests.filter_map(guest).collect()
}

fn default_folder(name: &str) -> Result<PathBuf, String> {
    let labs = state::folder("lab").ok_or("there is no HOME for the lab's logs: give --folder")?;
    Ok(labs.join(name))
}
