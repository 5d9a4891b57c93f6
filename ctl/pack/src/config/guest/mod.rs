//! A guest of `cluster.toml`.

pub(crate) mod boards;
pub mod cloud;
pub mod container;
pub(crate) mod disks;
pub(crate) mod machine;
pub(crate) mod nic;
pub(crate) mod nic_address;
pub mod pci;
pub mod policy;
pub mod protect;
pub(crate) mod role;
pub(crate) mod start;

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use cluster_proto::ids::GuestSet;
use cluster_proto::manifest::{
    Backing, BoardNumber, DEFAULT_PRIORITY, Guest, Image, MachineOptions, MemoryMib, Name,
    Priority, Protection, VcpuCount,
};
use cluster_proto::state::types::GuestPolicy;
use el2_hyp::image::{KernelKind, MAX_MEMORY};
use hearth_common::source::Problem;
use toml::de::DeTable;

use crate::config::address_map::AddressMap;
use crate::config::boards::ReadBoard;
use crate::config::disk_pins::{DiskPin, PinnedDisks};
use crate::config::guest::boards::{read_allowed, read_board, replica_boards, usable_boards};
use crate::config::guest::cloud::read_seed;
use crate::config::guest::container::Container;
use crate::config::guest::disks::copies::{Copies, default_copies};
use crate::config::guest::disks::firmware::{self, Extras};
use crate::config::guest::disks::list::{disk_tables, read_disks};
use crate::config::guest::disks::new_volume::NewVolume;
use crate::config::guest::disks::{Owner, PlannedDisk, Volumes};
use crate::config::guest::machine::{
    DEFAULT_FIRMWARE_MEMORY_MIB, read_options, read_uuid, starts_by_firmware,
};
use crate::config::guest::nic_address::DhcpOptions;
use crate::config::guest::policy::CheckContext;
use crate::config::guest::role::{Role, template_name};
use crate::config::guest::start::{read_command_line, read_firmware, read_kernel};
use crate::config::images::Images;
use crate::config::lock::Lock;
use crate::config::network::{Macs, Seed, nic_tables, read_nics};
use crate::config::pins::{FirmwareStore, Pin, PinnedSeeds};
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::config::syntax::values::{read_memory, read_name};
use crate::config::uuid::Uuid;
use crate::formats::container_runtime::has_older_init;

const EXAMPLE_MEMORY: &str = "memory = \"256M\"";
const EXAMPLE_VCPUS: &str = "vcpus = 2";

/// A guest and where its images came from.
#[derive(Debug)]
pub struct PlannedGuest {
    /// As the board will know it.
    pub guest: Guest,
    /// What it was called before.
    pub former: Option<Name>,
    /// The guests that it starts after, by their positions in the file.
    pub after: GuestSet,
    /// Its failover delay and check.
    pub policy: GuestPolicy,
    /// What kind of kernel it starts.
    pub kind: KernelKind,
    /// The kernel's or firmware's file.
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
    pub name: Checked<Name>,
    /// How many of it there are at least.
    pub copies: u64,
    /// The guest, if all of it is sound.
    pub planned: Checked<PlannedGuest>,
    /// Its memory.
    pub memory: Option<Located<MemoryMib>>,
    /// The board, by its place, that it cannot leave or shall start on.
    pub board: Option<usize>,
}

impl ReadGuest {
    /// The memory that it takes of a board, MiB, its flash and its disks' overlays included.
    pub fn needs_mib(&self) -> Option<u64> {
        let overlay = |backing: &Backing| match backing {
            Backing::Ephemeral { overlay, .. } => overlay.map_or(0, |overlay| overlay.get()),
            Backing::Local { .. } | Backing::Replicated { .. } => 0,
        };
        let disks = self.planned.iter().flat_map(|planned| &planned.guest.disks);
        let overlays: u64 = disks.map(|disk| u64::from(overlay(&disk.backing))).sum();
        let memory = self.memory.as_ref()?.value.get();
        let flash = self
            .planned
            .as_ref()
            .map_or(0, |it| it.guest.machine.flash_mib());
        Some(u64::from(memory + flash) + overlays)
    }
}

/// What all guests have in common while they are read.
pub struct Shared<'s> {
    folder: &'s Path,
    pub cluster: Checked<&'s Name>,
    boards: &'s [ReadBoard],
    /// True if the only board runs its guests without a cluster.
    pub is_standalone: bool,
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
    uuids: HashSet<Uuid>,
    /// Where pinned firmware is. Without it the lock's pins are ignored, as they must be for a new guest.
    pub firmware: Option<FirmwareStore>,
    /// The images that they need.
    pub images: Images,
}

impl<'s> Shared<'s> {
    /// What the guests of `cluster` share: `boards`, and the addresses that these have taken.
    pub fn new(
        folder: &'s Path,
        (cluster, lock): (Checked<&'s Name>, &'s Lock),
        boards: &'s [ReadBoard],
        macs: Macs,
        images: Images,
    ) -> Self {
        Self {
            folder,
            cluster,
            boards,
            is_standalone: false,
            lock,
            names: HashMap::new(),
            dhcp: DhcpOptions::default(),
            addresses: AddressMap::default(),
            macs,
            volumes: Volumes::new(),
            uuids: HashSet::new(),
            firmware: None,
            images,
        }
    }

    /// The pin of a guest, which may have had a `former` name.
    fn pin(&self, name: Option<&Name>, former: Option<&Name>) -> Option<&'s Pin> {
        self.firmware.as_ref()?;
        self.lock
            .pin_names(name, former)
            .find_map(|it| self.lock.machines.get(it.as_str()))
    }

    /// What a guest has of its disks already.
    fn pinned_disks(&self, name: Option<&Name>, former: Option<&Name>) -> PinnedDisks {
        match self.firmware {
            Some(_) => self.lock.pinned_disks(name, former),
            None => PinnedDisks::Recorded(DiskPin::default()),
        }
    }

    /// The file of a pin's firmware. Notes it if that is lost.
    fn pinned_firmware(&mut self, pin: &Pin) -> Option<PathBuf> {
        let store = self.firmware.as_ref()?;
        let path = store.path(&pin.firmware);
        if store.has(&pin.firmware) {
            return Some(path);
        }
        self.images.note(&format!(
            "{} is missing or damaged, so this machine's firmware is used instead. While a board has it, `hearth \
             apply --dry-run` fetches it again",
            path.display()
        ));
        None
    }

    /// Reserves a guest's `uuid`, or else its `default`.
    fn claim_uuid(&mut self, keys: &mut Keys<'_, '_, '_>, default: Option<Uuid>) -> Option<Uuid> {
        let default = default.map(|value| Located::new(value, keys.span.clone()));
        let Located { value, span } = read_uuid(keys).or(default)?;
        if !self.uuids.insert(value) {
            keys.problem(
                span,
                format!("another guest has the UUID {value}"),
                "give the newer one a `uuid` from `uuidgen`",
            );
        }
        Some(value)
    }
}

/// Reads a `[[guest]]`.
pub fn read_guest(
    table: &Located<&DeTable<'_>>,
    shared: &mut Shared<'_>,
    problems: &mut Vec<Problem>,
) -> ReadGuest {
    let mut keys = Keys::of(table, "[[guest]]", problems);
    let name = read_name(&mut keys, "name = \"web\"", &mut shared.names, "guest");
    keys.skip("backup");
    keys.skip("after");
    read_machine(keys, name.map(|name| name.value), Role::Guest, shared)
}

/// Reads the keys that a `[[guest]]` and a `[[group]]` have in common, and finishes the table.
pub fn read_machine(
    mut keys: Keys<'_, '_, '_>,
    name: Checked<Name>,
    role: Role,
    shared: &mut Shared<'_>,
) -> ReadGuest {
    let own_name = match role {
        Role::Guest => name.clone(),
        // A group's name that is too long for this has been reported.
        Role::Template { .. } => name
            .clone()
            .map(|group| template_name(&group).unwrap_or(group)),
    };
    let former = read_former(&mut keys);
    let board = read_board(&mut keys, shared.boards);
    let allowed = read_allowed(&mut keys, shared.boards, board.ok().flatten());
    let [apart, prefer_apart] = ["apart", "prefer_apart"].map(|key| {
        let set = keys.number(key, 0..=255, &format!("{key} = 1"));
        set.map_or(0, |set| set.value)
    });
    let starts = read_wanted(&mut keys);
    let vcpus = read_vcpus(&mut keys);
    let container = Container::find(&mut keys, own_name.as_ref().ok(), former.as_ref(), shared);
    let has_firmware = starts_by_firmware(&mut keys);
    let default_mib = match &container {
        Some(container) => Some(container.defaults_mib().0),
        None => has_firmware.then_some(DEFAULT_FIRMWARE_MEMORY_MIB),
    };
    let memory = read_guest_memory(&mut keys, default_mib);
    let priority = keys.number("priority", 0..=255, "priority = 100");
    let command_line = match &container {
        Some(container) => container.read_command_line(&mut keys),
        None => read_command_line(&mut keys, ""),
    };
    let seed = Seed::of(
        shared.lock,
        shared.cluster,
        own_name.as_ref().map_err(|it| *it),
        former.as_ref(),
    );
    let pin = shared.pin(own_name.as_ref().ok(), former.as_ref());
    let pinned_seeds = match pin {
        Some(_) => shared
            .lock
            .pinned_seeds(own_name.as_ref().ok(), former.as_ref()),
        None => PinnedSeeds::Recorded(Vec::new()),
    };
    let (start, defaults) = if has_firmware {
        let pinned = pin
            .filter(|_| !keys.has("firmware"))
            .and_then(|it| shared.pinned_firmware(it));
        let start = read_firmware(&mut keys, shared, memory.as_ref().ok(), pinned.as_deref());
        let uuid = shared.claim_uuid(&mut keys, pin.map(|it| it.uuid).or(seed.uuid()));
        (start, MachineOptions::uefi(uuid.map_or([0; 16], |it| it.0)))
    } else if let Some(container) = &container {
        let start = container.read_kernel(&mut keys, shared, memory.as_ref().ok());
        (
            start,
            MachineOptions {
                has_agent_port: true,
                ..MachineOptions::KERNEL
            },
        )
    } else {
        let start = read_kernel(&mut keys, shared, memory.as_ref().ok());
        (start, MachineOptions::KERNEL)
    };
    let mut machine = read_options(&mut keys, defaults);
    let variables = (has_firmware && role == Role::Guest)
        .then(|| firmware::read_variables(&mut keys))
        .flatten();
    let cloud = keys.table("cloud", role.cloud_heading());
    let virtio_console = keys.is_true("virtio_console", false);
    let entropy = keys.is_true("entropy", true);
    let stay = keys.is_true("stay", false);
    let protection = protect::read(&mut keys);
    let default_nic = DeTable::new();
    let (disk_tables, mut nic_tables) = (disk_tables(&mut keys, role), nic_tables(&mut keys, role));
    if container.is_some() && !keys.has("nic") {
        nic_tables.push(Located::new(&default_nic, keys.span.clone()));
    }
    let context = CheckContext {
        role,
        has_nic: !nic_tables.is_empty(),
        is_container: container.is_some(),
        has_agent_port: machine.has_agent_port,
        is_standalone: shared.is_standalone,
    };
    let policy = policy::read(&mut keys, &context);
    let span = keys.span.clone();
    let problems = keys.finish();
    if role == Role::Guest {
        machine.bus = pci::read_bus(machine.bus, &nic_tables, &disk_tables, problems);
    }

    let shown = name.as_ref().map_or("", Name::as_str);
    let nics = read_nics(&nic_tables, shown, role, &seed, shared, problems);
    let nobody = Name::new("guest").expect("it is a valid name");
    let pinned = shared.pinned_disks(own_name.as_ref().ok(), former.as_ref());
    let usable = usable_boards(shared.boards, allowed.unwrap_or(0), shared.lock);
    let copies = match container {
        Some(_) => Copies::pinned_or(&pinned, default_copies(usable)),
        None => Copies::of_disks(&disk_tables, &pinned, usable),
    };
    // Without a `board`, a group's volumes and replicated disks begin on the first board that may run their guest.
    let may_be_first = |number: &u8| {
        role == Role::Guest && (container.is_some() || copies.count == 1)
            || allowed
                .ok()
                .is_none_or(|it| it == 0 || it >> number & 1 != 0)
    };
    let first = shared
        .boards
        .iter()
        .map(|board| board.number)
        .filter(may_be_first)
        .min();
    let first = BoardNumber(first.unwrap_or(0));
    let disks = {
        let board = board.ok().flatten().unwrap_or(first);
        let owner = Owner {
            guest: name.as_ref().unwrap_or(&nobody),
            former: former.as_ref(),
            pinned: &pinned,
            copies,
            role,
            has_firmware,
            board,
            replicas: &replica_boards(shared.boards, board, allowed.unwrap_or(0)),
            folder: shared.folder,
        };
        // Members' volumes get names of their own, which clash with no other guest's.
        let volumes = if role == Role::Guest {
            &mut shared.volumes
        } else {
            &mut Volumes::new()
        };
        let extras = Extras {
            seed: cloud.and_then(|it| {
                let files = (shared.folder, &shared.images);
                read_seed(&it, role, files, &pinned_seeds, problems)
            }),
            variables,
            pinned_variables: pin.and_then(|it| it.variables.as_deref()),
            span,
        };
        let taken = (&mut shared.images, &mut *volumes);
        let mut disks = match &container {
            Some(container) => container.read_disks(&owner, taken, problems),
            None => read_disks(&disk_tables, &owner, taken, problems),
        };
        if has_firmware && let Ok(disks) = &mut disks {
            problems
                .extend(firmware::append(disks, extras, &owner, &mut shared.images, volumes).err());
        }
        disks
    };

    let amount = memory.clone().map(|memory| memory.value);
    let planned = || {
        let (start, mut disks) = (start?, disks?);
        if container.is_some()
            && command_line
                .as_ref()
                .is_ok_and(|it| !has_older_init(it.as_str()))
        {
            disks.extend(container::modules_disk(&start, &shared.images));
        }
        let new_volumes = disks.iter().filter_map(|disk| disk.new_volume.clone());
        let new_volumes = new_volumes.collect();
        let split = |disk: PlannedDisk| (disk.disk, disk.path);
        let (disks, disk_paths): (Vec<_>, _) = disks.into_iter().map(split).unzip();
        let guest = Guest {
            name: own_name?,
            vcpus: vcpus?,
            memory: amount?,
            priority: priority.map_or(DEFAULT_PRIORITY, |it| Priority(it.value)),
            kernel: start.kernel,
            initrd: start.initrd,
            command_line: command_line?,
            // The first board is meant where none is named; that need not be number 0.
            board: board?.or((first.0 > 0).then_some(first)),
            allowed: allowed?,
            apart,
            prefer_apart,
            machine,
            starts: starts? && role == Role::Guest,
            disks: disks.into_iter().collect(),
            nics: nics?.into_iter().collect(),
            virtio_console,
            entropy,
            stay,
            protect: protection.as_ref().map_or(Protection::None, |it| it.value),
        };
        Ok(PlannedGuest {
            guest,
            former,
            after: GuestSet::EMPTY,
            policy,
            kind: start.kind,
            kernel_path: start.kernel_path,
            initrd_path: start.initrd_path,
            disk_paths,
            new_volumes,
        })
    };
    let planned = planned();
    if let (Some(key), Ok(planned)) = (protection, &planned) {
        problems.extend(protect::check(key, &planned.guest, shared.boards.len()));
    }
    let is_local = |backing: &Backing| matches!(backing, Backing::Local { .. });
    let bound = planned.as_ref().ok().map(|it| &it.guest).filter(|guest| {
        let has_local = guest.disks.iter().any(|disk| is_local(&disk.backing));
        role == Role::Guest && (guest.board.is_some() || has_local)
    });
    ReadGuest {
        name,
        copies: 1,
        memory: memory.ok(),
        board: bound.map(|guest| guest.first_board().0.into()),
        planned,
    }
}

/// A guest's `memory`, which is required unless it has a default.
fn read_guest_memory(
    keys: &mut Keys<'_, '_, '_>,
    default_mib: Option<u32>,
) -> Checked<Located<MemoryMib>> {
    let span = keys.span.clone();
    let default = default_mib
        .and_then(|it| MemoryMib::new(it).ok())
        .filter(|_| !keys.has("memory"));
    let memory = read_memory(keys, "memory", EXAMPLE_MEMORY)
        .or(default.map(|value| Located { value, span }));
    let memory = keys.required("memory", EXAMPLE_MEMORY, memory)?;
    if memory.value.bytes() > MAX_MEMORY {
        let message = format!("a guest cannot use {} MiB of memory", memory.value.get());
        let help = format!(
            "give it {} MiB (63 GiB) at most: what is above lies beyond the 36 bits of its addresses",
            MAX_MEMORY >> 20
        );
        return Err(keys.problem(memory.span, message, help));
    }
    Ok(memory)
}

fn read_vcpus(keys: &mut Keys<'_, '_, '_>) -> Checked<VcpuCount> {
    let count = keys.number("vcpus", 1..=VcpuCount::MAX, EXAMPLE_VCPUS);
    let count = count.map_or(1, |it| it.value);
    keys.required("vcpus", EXAMPLE_VCPUS, VcpuCount::new(count).ok())
}

/// What a guest was called before, if it says so.
fn read_former(keys: &mut Keys<'_, '_, '_>) -> Option<Name> {
    let text = keys.text("was", "was = \"web\"")?;
    let message = format!("\"{}\" was no name", text.value);
    let name = keys.accept(text.span, Name::new(text.value), message);
    Some(name.ok()?.value)
}

/// Whether a guest is started in the beginning.
fn read_wanted(keys: &mut Keys<'_, '_, '_>) -> Checked<bool> {
    let Some(text) = keys.optional_text("wanted", "wanted = \"stopped\"")? else {
        return Ok(true);
    };
    match text.value {
        "running" => Ok(true),
        "stopped" => Ok(false),
        other => {
            let help =
                "write \"running\", or \"stopped\" for a guest that `hearth guest start` starts";
            Err(keys.problem(
                text.span,
                format!("a guest cannot be wanted \"{other}\""),
                help,
            ))
        }
    }
}
