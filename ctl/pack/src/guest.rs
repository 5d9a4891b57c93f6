//! A guest of `cluster.toml`.

use std::collections::HashMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cluster_proto::limits::{BOARDS, REPLICAS};
use cluster_proto::manifest::{
    Backing, BoardNumber, CommandLine, DEFAULT_PRIORITY, Guest, Image, ImageNumber, MemoryMib,
    Name, Priority, Protection, VcpuCount,
};
use el2_hyp::image::{ImageError, Kernel, KernelKind, MAX_MEMORY, Pages};
use hearth_common::source::{Problem, resolve};
use toml::de::DeTable;

use super::address_map::AddressMap;
use super::boards::ReadBoard;
use super::content::Use;
use super::disks::{Owner, PlannedDisk, Volumes, disk_tables, read_disks};
use super::images::Images;
use super::keys::{Keys, Located};
use super::lock::Lock;
use super::network::{Macs, NicContext, Seed, nic_tables, read_nics};
use super::new_volume::NewVolume;
use super::nic_address::DhcpOptions;
use super::protect;
use super::role::{Role, template_name};
use super::values::{note_twice, read_memory, read_name};

const EXAMPLE_KERNEL: &str = "kernel = \"Image\"";
const EXAMPLE_INITRD: &str = "initrd = \"initramfs.cpio.gz\"";
const EXAMPLE_MEMORY: &str = "memory = \"256M\"";
const EXAMPLE_VCPUS: &str = "vcpus = 2";

/// A guest and where its images came from.
#[derive(Debug)]
pub struct PlannedGuest {
    /// As the board will know it.
    pub guest: Guest,
    /// What it was called before.
    pub former: Option<Name>,
    /// What kind of kernel it starts.
    pub kind: KernelKind,
    /// The kernel's file.
    pub kernel_path: PathBuf,
    /// The initrd's file.
    pub initrd_path: Option<PathBuf>,
    /// The files of its disks, in their order; none for a volume.
    pub disk_paths: Vec<Option<PathBuf>>,
    /// Its volumes, and what they are made of.
    pub new_volumes: Vec<NewVolume>,
}

impl PlannedGuest {
    /// What the disk of that place is over: its file's name, and what the manifest says of the image.
    pub fn disk_image(&self, place: usize, images: &Images) -> Option<(String, Image)> {
        let path = self.disk_paths.get(place)?.as_ref()?;
        match self.guest.disks.get(place)?.backing {
            Backing::Ephemeral { image, .. } => {
                Some((path.display().to_string(), *images.image(image)))
            }
            Backing::Local { .. } | Backing::Replicated { .. } => None,
        }
    }
}

/// A guest as far as it could be read.
pub struct ReadGuest {
    /// Its name, or its group's.
    pub name: Option<Name>,
    /// How many of it there are at least.
    pub copies: u64,
    /// The guest, if all of it is sound.
    pub planned: Option<PlannedGuest>,
    /// Its memory.
    pub memory: Option<Located<MemoryMib>>,
    /// The board, by its place, that it cannot leave or shall start on.
    pub board: Option<usize>,
}

impl ReadGuest {
    /// The memory that it takes of a board, MiB, its disks' overlays included.
    pub fn needs_mib(&self) -> Option<u64> {
        let overlay = |backing: &Backing| match backing {
            Backing::Ephemeral { overlay, .. } => overlay.map_or(0, |overlay| overlay.get()),
            Backing::Local { .. } | Backing::Replicated { .. } => 0,
        };
        let disks = self.planned.iter().flat_map(|planned| &planned.guest.disks);
        let overlays: u64 = disks.map(|disk| u64::from(overlay(&disk.backing))).sum();
        let memory = self.memory.as_ref()?.value.get();
        Some(u64::from(memory) + overlays)
    }
}

/// What all guests have in common while they are read.
pub struct Shared<'s> {
    folder: &'s Path,
    pub cluster: Option<&'s Name>,
    boards: &'s [ReadBoard],
    pub lock: &'s Lock,
    /// The guests' names, and where they stand.
    pub names: HashMap<Name, Range<usize>>,
    /// The cluster's defaults for NICs with an address.
    pub dhcp: DhcpOptions,
    /// The IPv4 addresses that are taken.
    pub addresses: AddressMap,
    /// The addresses that are taken.
    pub macs: Macs,
    volumes: Volumes,
    /// The images that they need.
    pub images: Images,
}

impl<'s> Shared<'s> {
    /// What the guests of `cluster` share: `boards`, and the addresses that these have taken.
    pub fn new(
        folder: &'s Path,
        (cluster, lock): (Option<&'s Name>, &'s Lock),
        boards: &'s [ReadBoard],
        macs: Macs,
        images: Images,
    ) -> Self {
        Self {
            folder,
            cluster,
            boards,
            lock,
            names: HashMap::new(),
            dhcp: DhcpOptions::default(),
            addresses: AddressMap::default(),
            macs,
            volumes: Volumes::new(),
            images,
        }
    }
}

/// Reads a `[[guest]]`.
pub fn read_guest(
    table: &Located<&DeTable<'_>>,
    shared: &mut Shared<'_>,
    problems: &mut Vec<Problem>,
) -> ReadGuest {
    let mut keys = Keys::new(table.value, table.span.clone(), "[[guest]]", problems);
    let name = read_name(&mut keys, "name = \"web\"");
    if let Some(name) = &name {
        note_twice(&mut keys, name, &mut shared.names, "guest");
    }
    read_machine(keys, name.map(|name| name.value), Role::Guest, shared)
}

/// Reads the keys that a `[[guest]]` and a `[[group]]` have in common, and finishes the table.
pub fn read_machine(
    mut keys: Keys<'_, '_, '_>,
    name: Option<Name>,
    role: Role,
    shared: &mut Shared<'_>,
) -> ReadGuest {
    let own_name = match role {
        Role::Guest => name.clone(),
        Role::Template { .. } => name.as_ref().and_then(template_name),
    };
    let former = read_former(&mut keys);
    let board = read_board(&mut keys, shared.boards);
    let allowed = read_allowed(&mut keys, shared.boards, board.flatten());
    let [apart, prefer_apart] = ["apart", "prefer_apart"].map(|key| {
        let set = keys.number(key, 0..=255, &format!("{key} = 1"));
        set.map_or(0, |set| u8::try_from(set.value).unwrap_or(0))
    });
    let starts = read_wanted(&mut keys);
    let most = u32::from(VcpuCount::MAX);
    let vcpus = keys.number("vcpus", 1..=most, EXAMPLE_VCPUS);
    let vcpus = vcpus.map_or(1, |vcpus| vcpus.value);
    keys.require("memory", EXAMPLE_MEMORY);
    let memory = read_memory(&mut keys, "memory", EXAMPLE_MEMORY);
    let memory = memory.filter(|memory| can_be_used(&mut keys, memory));
    let priority = match keys.number("priority", 0..=255, "priority = 100") {
        Some(priority) => u8::try_from(priority.value).ok().map(Priority),
        None => Some(DEFAULT_PRIORITY),
    };
    let command_line = read_command_line(&mut keys);
    let start = read_start(&mut keys, shared, memory.as_ref());
    let virtio_console = keys.truth("virtio_console", false);
    let entropy = keys.truth("entropy", true);
    let stay = keys.truth("stay", false);
    let protection = protect::read(&mut keys);
    let (disk_tables, nic_tables) = (disk_tables(&mut keys, role), nic_tables(&mut keys, role));
    let problems = keys.finish();

    let nics = read_nics(
        &nic_tables,
        name.as_ref().map_or("", Name::as_str),
        role,
        &Seed::of(
            shared.lock,
            shared.cluster,
            own_name.as_ref(),
            former.as_ref(),
        ),
        NicContext {
            macs: &mut shared.macs,
            addresses: &mut shared.addresses,
            dhcp: &shared.dhcp,
            images: &mut shared.images,
        },
        problems,
    );
    let nobody = Name::new("guest").ok();
    // A group has no `board`, so its volumes are checked as if they began on the first one that it may use.
    let may_be_first = |number: &u8| {
        role == Role::Guest || allowed.is_none_or(|it| it == 0 || it >> number & 1 != 0)
    };
    let first = shared
        .boards
        .iter()
        .map(|board| board.number)
        .filter(may_be_first)
        .min();
    let first = BoardNumber(first.unwrap_or(0));
    let disks = name.as_ref().or(nobody.as_ref()).and_then(|guest| {
        let board = board.flatten().unwrap_or(first);
        let owner = Owner {
            guest,
            role,
            board,
            replicas: &replica_boards(shared.boards, board, allowed.unwrap_or(0)),
            folder: shared.folder,
        };
        let both = (&mut shared.images, &mut shared.volumes);
        read_disks(&disk_tables, &owner, both, problems)
    });

    let amount = memory.as_ref().map(|memory| memory.value);
    let planned = || {
        let (start, disks) = (start?, disks?);
        let new_volumes = disks.iter().filter_map(|disk| disk.new_volume.clone());
        let new_volumes = new_volumes.collect();
        let split = |disk: PlannedDisk| (disk.disk, disk.path);
        let (disks, disk_paths): (Vec<_>, _) = disks.into_iter().map(split).unzip();
        let guest = Guest {
            name: own_name?,
            vcpus: VcpuCount::new(u8::try_from(vcpus).ok()?).ok()?,
            memory: amount?,
            priority: priority?,
            kernel: start.kernel,
            initrd: start.initrd,
            command_line: command_line?,
            // The first board is meant where none is named; that need not be number 0.
            board: board?.or((first.0 > 0).then_some(first)),
            allowed: allowed?,
            apart,
            prefer_apart,
            machine: Default::default(),
            starts: starts? && role == Role::Guest,
            disks: disks.into_iter().collect(),
            nics: nics?.into_iter().collect(),
            virtio_console: virtio_console?.value,
            entropy: entropy?.value,
            stay: stay?.value,
            protect: protection.as_ref().map_or(Protection::None, |it| it.value),
        };
        Some(PlannedGuest {
            guest,
            former,
            kind: start.kind,
            kernel_path: start.kernel_path,
            initrd_path: start.initrd_path,
            disk_paths,
            new_volumes,
        })
    };
    let planned = planned();
    if let (Some(key), Some(planned)) = (protection, &planned) {
        problems.extend(protect::check(key, &planned.guest, shared.boards.len()));
    }
    let bound = role == Role::Guest
        && planned.as_ref().is_some_and(|planned| {
            let local = |backing: &Backing| matches!(backing, Backing::Local { .. });
            let guest = &planned.guest;
            guest.board.is_some() || guest.disks.iter().any(|disk| local(&disk.backing))
        });
    let first = planned.as_ref().map(|planned| planned.guest.first_board());
    ReadGuest {
        name,
        copies: 1,
        memory,
        board: first.filter(|_| bound).map(|board| usize::from(board.0)),
        planned,
    }
}

/// Whether a guest can address all of its memory. Notes it if not.
fn can_be_used(keys: &mut Keys<'_, '_, '_>, memory: &Located<MemoryMib>) -> bool {
    let fits = memory.value.bytes() <= MAX_MEMORY;
    if !fits {
        let message = format!("a guest cannot use {} MiB of memory", memory.value.get());
        let help = format!(
            "give it {} MiB (63 GiB) at most: what is above lies beyond the 36 bits of its addresses",
            MAX_MEMORY >> 20
        );
        keys.problem(memory.span.clone(), message, help);
    }
    fits
}

/// What a guest was called before, if it says so.
fn read_former(keys: &mut Keys<'_, '_, '_>) -> Option<Name> {
    let text = keys.text("was", "was = \"web\"")?;
    let name = Name::new(text.value);
    name.map_err(|rule| {
        let message = format!("\"{}\" was no name", text.value);
        keys.problem(text.span, message, rule.to_string());
    })
    .ok()
}

/// The `board` of a guest: none outside if it is wrong, none inside if it is not there.
fn read_board(keys: &mut Keys<'_, '_, '_>, boards: &[ReadBoard]) -> Option<Option<BoardNumber>> {
    let Some(text) = keys.text("board", "board = \"alpha\"") else {
        return (!keys.has("board")).then_some(None);
    };
    Some(Some(find_board(keys, &text, boards)?))
}

/// The board called `text`; noted if there is none.
fn find_board(
    keys: &mut Keys<'_, '_, '_>,
    text: &Located<&str>,
    boards: &[ReadBoard],
) -> Option<BoardNumber> {
    let names = || {
        boards
            .iter()
            .map(|board| board.name.as_ref().map(Name::as_str))
    };
    let place = names().position(|name| name == Some(text.value));
    if place.is_none() {
        let known: Vec<_> = names().flatten().collect();
        let message = format!("there is no board called \"{}\"", text.value);
        let help = format!("name one of the boards: {}", known.join(", "));
        keys.problem(text.span.clone(), message, help);
    }
    Some(BoardNumber(boards.get(place?)?.number))
}

/// The boards that can have the replicated volumes of a guest: where it starts, and the next by number that may run it.
/// The cluster state chooses the same.
fn replica_boards(boards: &[ReadBoard], first: BoardNumber, allowed: u16) -> Vec<BoardNumber> {
    let behind =
        |board: &BoardNumber| (usize::from(board.0) + BOARDS - usize::from(first.0)) % BOARDS;
    let may = |board: &BoardNumber| allowed == 0 || allowed & bit(*board) != 0;
    let boards = boards.iter().map(|board| BoardNumber(board.number));
    let mut boards: Vec<_> = boards.filter(may).collect();
    boards.sort_by_key(behind);
    boards.truncate(REPLICAS);
    boards
}

/// What stands for a board in a set of them.
fn bit(board: BoardNumber) -> u16 {
    1u16.checked_shl(board.0.into()).unwrap_or(0)
}

/// The boards that a guest may run on, bit *n* for board *n*: none for all. The one that it starts on must be among
/// them.
fn read_allowed(
    keys: &mut Keys<'_, '_, '_>,
    boards: &[ReadBoard],
    first: Option<BoardNumber>,
) -> Option<u16> {
    let texts = keys.texts("allowed", "allowed = [\"alpha\", \"beta\"]")?;
    let found: Vec<_> = texts
        .iter()
        .map(|text| find_board(keys, text, boards))
        .collect();
    let found: Option<Vec<BoardNumber>> = found.into_iter().collect();
    let allowed = found?.into_iter().fold(0, |all, board| all | bit(board));
    if let (Some(text), Some(first)) = (texts.first(), first)
        && allowed & bit(first) == 0
    {
        let help = "add its `board` to `allowed`, or leave `board` out";
        keys.problem(
            text.span.clone(),
            "the guest starts on a board that it may not run on",
            help,
        );
    }
    Some(allowed)
}

/// Whether a guest is started in the beginning.
fn read_wanted(keys: &mut Keys<'_, '_, '_>) -> Option<bool> {
    let Some(text) = keys.text("wanted", "wanted = \"stopped\"") else {
        return (!keys.has("wanted")).then_some(true);
    };
    match text.value {
        "running" => Some(true),
        "stopped" => Some(false),
        other => {
            let help =
                "write \"running\", or \"stopped\" for a guest that `hearth guest start` starts";
            keys.problem(
                text.span,
                format!("a guest cannot be wanted \"{other}\""),
                help,
            );
            None
        }
    }
}

/// What a guest starts from.
struct Start {
    kernel: ImageNumber,
    kind: KernelKind,
    kernel_path: PathBuf,
    initrd: Option<ImageNumber>,
    initrd_path: Option<PathBuf>,
}

/// The kernel and initrd of a guest, which must fit its memory.
fn read_start(
    keys: &mut Keys<'_, '_, '_>,
    shared: &mut Shared<'_>,
    memory: Option<&Located<MemoryMib>>,
) -> Option<Start> {
    keys.require("kernel", EXAMPLE_KERNEL);
    let kernel_text = keys.text("kernel", EXAMPLE_KERNEL);
    let initrd_text = keys.text("initrd", EXAMPLE_INITRD);
    let mut add = |text: &Located<&str>, used| shared.images.add(keys, shared.folder, (text, used));
    let kernel = kernel_text.as_ref().and_then(|text| add(text, Use::Kernel));
    let initrd = initrd_text.as_ref().map(|text| add(text, Use::Initrd));

    let (kernel, kernel_text) = (kernel?, kernel_text?);
    let length = |number| u64::from(shared.images.image(number).length);
    let view = Kernel::new(shared.images.head(kernel), length(kernel))
        .map_err(|error| note_kernel(keys, &kernel_text, &error))
        .ok()?;
    let initrd = match initrd {
        Some(initrd) => Some(initrd?),
        None if keys.has("initrd") => return None,
        None => None,
    };
    if let Some(memory) = memory {
        let layout = view.layout(memory.value.bytes(), initrd.map(length));
        if let Err(error) = layout {
            let help = "give the guest more memory";
            keys.problem(memory.span.clone(), error.to_string(), help);
            return None;
        }
    }
    if view.pages() == Some(Pages::Kib16) {
        shared.images.note(&format!(
            "{} wants pages of 16 KiB: a board whose cores have none, such as the Raspberry Pi 4's Cortex-A72, does not start it",
            kernel_text.value
        ));
    }
    let path = |text: Located<&str>| resolve(shared.folder, text.value);
    Some(Start {
        kernel,
        kind: view.kind(),
        kernel_path: path(kernel_text),
        initrd,
        initrd_path: initrd_text.map(path),
    })
}

/// Notes why a file is no kernel.
fn note_kernel(keys: &mut Keys<'_, '_, '_>, path: &Located<&str>, error: &ImageError) {
    let help = match error {
        ImageError::Foreign(foreign) => foreign.advice(),
        _ => "give an arm64 Linux Image, or a flat binary for QEMU's virt machine",
    };
    let message = match error {
        ImageError::Foreign(foreign) => {
            format!("{} is {foreign}, not a kernel that can start", path.value)
        }
        other => format!("{}: {other}", path.value),
    };
    keys.problem(path.span.clone(), message, help);
}

fn read_command_line(keys: &mut Keys<'_, '_, '_>) -> Option<CommandLine> {
    let Some(text) = keys.text("command_line", "command_line = \"console=ttyAMA0\"") else {
        return (!keys.has("command_line")).then(CommandLine::default);
    };
    let line = CommandLine::new(text.value);
    line.map_err(|rule| keys.problem(text.span, "this cannot be a command line", rule.to_string()))
        .ok()
}
