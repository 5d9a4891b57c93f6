//! `hearth guest create`: a guest that was in no package.

use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_proto::guest_from_manifest::{
    default_device_spec, device_spec_of, guest_spec, guest_volume, replica_rules,
};
use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::manifest::{Guest, Image, ImageNumber, Nic, addresses_of};
use cluster_proto::placement::free_mib;
use cluster_proto::state::types::{
    self, GuestSpec, Operation, Phase, Protection, ReplicaRules, Volume, Wanted,
};
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_common::source::Source;
use hearth_pack::{
    self as pack, AddressMap, Claim, FoundImage, FullClusterState, GuestFiles, is_member_name,
    print_notes,
};
use lab_clock::Instant;
use serde::Serialize;

use super::agreed::show;
use super::apply::successor_name;
use super::orders::{rehearse, submit};
use super::reach::Target;
use super::release::require_services;
use super::session::{ClusterView, Session};
use super::upload::upload;
use super::volumes::from_images;
use super::volumes::provision::{Configured, Growth, Provision, Scope, refusal, survey};
use super::why::{self, GuestExplanation};

/// How long it may take until the cluster knows who has an image.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it may take until the cluster has chosen a board.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two looks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What of a guest's configuration boards of earlier releases do not know.
pub const GUEST_KEYS: &str = "guests' addresses and `prefer_apart`";

const ABOUT: &str = "\
FILE has a [[guest]] table as in cluster.toml (`hearth pack --help`); or the options say it. Images are given to one board, from which a second one fetches a copy, and others when they are to start the guest. A guest that is made so
lives as long as the cluster's memory: put it into cluster.toml, too, if it is to be there after all boards were off at once.
While a board of an older release is in the cluster, it has one network card at most, a source of random numbers and no virtio console, and its disks can be written.";

/// Make a guest while the cluster runs.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// A file with the guest's table.
    #[arg(required_unless_present = "name", conflicts_with_all = ["name", "kernel", "memory"])]
    file: Option<PathBuf>,
    /// Its name.
    #[arg(long, requires_all = ["kernel", "memory"])]
    name: Option<String>,
    /// Its kernel: an arm64 Image, which may be compressed, an ELF file or a flat binary.
    #[arg(long, value_name = "FILE")]
    kernel: Option<String>,
    /// Its initrd.
    #[arg(long, value_name = "FILE")]
    initrd: Option<String>,
    /// Its memory.
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
    /// Its vCPUs.
    #[arg(long, value_name = "N", default_value_t = 1)]
    vcpus: u8,
    /// Its kernel's command line.
    #[arg(long, value_name = "TEXT", default_value = "")]
    command_line: String,
    /// Who goes first when not every guest fits: the greater.
    #[arg(long, value_name = "0..255", default_value_t = 100)]
    priority: u8,
    /// A disk over an image, fresh at every start; may be given several times.
    #[arg(long = "disk", value_name = "FILE")]
    disks: Vec<String>,
    /// A network card, with an address made from the cluster's and the guest's name.
    #[arg(long)]
    nic: bool,
    /// A NIC whose DHCP requests the board answers with this address, and with the cluster's gateway and dns.
    #[arg(long, value_name = "ADDRESS/PREFIX", conflicts_with = "file")]
    address: Option<String>,
    /// What is left of its memory when its board is lost (`hearth protect --help`).
    #[arg(long, value_name = "KIND", conflicts_with = "file", num_args = 0..=1, default_missing_value = "memory")]
    #[arg(value_parser = pack::protect::KINDS.map(pack::protect::name))]
    protect: Option<String>,
    /// Do not start it yet.
    #[arg(long)]
    stopped: bool,
    #[command(flatten)]
    reach: Target,
}

impl Arguments {
    /// The guest's table.
    fn source(&self) -> Result<Source, Failure> {
        if let Some(path) = &self.file {
            return Source::read(path);
        }
        // A text in JSON is one in TOML.
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let mut text = String::from("[[guest]]\n");
        let mut line = |key: &str, value: String| {
            let _ = writeln!(text, "{key} = {value}"); // A string takes everything.
        };
        line("name", quoted(self.name.as_deref().unwrap_or_default()));
        line("kernel", quoted(self.kernel.as_deref().unwrap_or_default()));
        line("memory", self.memory.unwrap_or(0).to_string());
        line("vcpus", self.vcpus.to_string());
        line("priority", self.priority.to_string());
        line("command_line", quoted(&self.command_line));
        if let Some(initrd) = &self.initrd {
            line("initrd", quoted(initrd));
        }
        if let Some(kind) = &self.protect {
            line("protect", quoted(kind));
        }
        if let Some(address) = &self.address {
            line("nic", format!("[{{ address = {} }}]", quoted(address)));
        } else if self.nic {
            line("nic", "[{}]".into());
        }
        let disks = self
            .disks
            .iter()
            .map(|disk| format!("{{ image = {} }}", quoted(disk)));
        line(
            "disk",
            format!("[{}]", disks.collect::<Vec<_>>().join(", ")),
        );
        let path = PathBuf::from("the command line");
        Ok(Source { path, text })
    }
}

/// What a guest is created for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To start at once.
    Running,
    /// To be started later.
    Stopped,
    /// To take the place of this guest.
    Successor(GuestId),
    /// To become a group's template.
    Template,
}

/// A guest that was made.
#[derive(Debug, Serialize)]
struct Created {
    /// In words.
    done: String,
    /// Its place in the cluster state.
    number: u16,
    /// Where it is, and why; nothing if nobody tells.
    #[serde(flatten)]
    explained: Option<GuestExplanation>,
}

impl fmt::Display for Created {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)?;
        self.explained.iter().try_for_each(|why| why.fmt(f))
    }
}

/// Makes the guest.
///
/// # Errors
/// What is wrong with its description, that a board does not take its images, or that the cluster refuses.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments.reach.order(|client| create(client, arguments))
}

fn create(client: &mut Session, arguments: &Arguments) -> Result<Answer, Failure> {
    let source = arguments.source()?;
    let folder = match &arguments.file {
        Some(file) => file.parent().unwrap_or(Path::new("")).to_path_buf(),
        None => PathBuf::new(),
    };
    let files = match pack::one_guest(&source, &folder, &client.outline) {
        Ok(files) => files,
        Err(problems) => return Err(Failure::Mistakes(source, problems)),
    };
    let name = &files.guest.name;
    let view = client.view()?;
    check_name(&view.state, name.as_str()).map_err(refusal)?;
    let same = |it: &GuestSpec| it.name == name.as_str();
    if view.state.guests().any(|it| same(&it.2.spec)) {
        return Err(Failure::Trouble(format!(
            "there is a guest {name} already: `hearth guest delete {name}` removes it"
        )));
    }
    if files.guest.prefer_apart != 0 || !addresses_of(&files.guest.nics).is_empty() {
        require_services(&view, GUEST_KEYS)?;
    }
    let taken = AddressMap::of(&client.outline.boards, &view.state);
    check_addresses(&taken, &files.guest).map_err(refusal)?;
    let starts = files.guest.starts && !arguments.stopped;
    let volumes = volumes_for(client, &view, &files)?;
    show(
        &volumes
            .effects
            .iter()
            .map(|it| &it.text)
            .collect::<Vec<_>>(),
    );
    print_notes(volumes.notes);
    print_notes(volumes.small.iter().map(Growth::advice));
    // The volumes come first, so that an interrupted command leaves no guest and can be repeated.
    from_images::make(client, volumes.new)?;
    let purpose = if starts {
        Purpose::Running
    } else {
        Purpose::Stopped
    };
    let guest = upload_and_create(client, &view, &files, purpose)?;
    Ok(Created {
        done: format!("guest {name} is made (number {guest})"),
        number: guest.0,
        explained: wait_placed(client, guest, starts),
    }
    .into())
}

/// Creates the guest in a copy of the cluster state, which says where its volumes would be, and checks them there.
fn volumes_for(
    client: &mut Session,
    view: &ClusterView,
    files: &GuestFiles,
) -> Result<Provision, Failure> {
    if files.new_volumes.is_empty() {
        return Ok(Provision::default());
    }
    let mut goal = view.state.clone();
    upload_target(view, &spec_of(files)?, &files.all())?;
    let slot = rehearse_guest(&mut goal, files, Purpose::Stopped)?;
    let configured = Configured::of((&goal, slot), None, &files.guest, &files.new_volumes);
    survey(client, view, &configured, Scope::Listed)
}

/// Checks that nobody else has the addresses of a guest's NICs.
///
/// # Errors
/// Who has one.
pub fn check_addresses(taken: &AddressMap, guest: &Guest) -> Result<(), String> {
    let claim = |nic: &Nic| {
        Some(Claim::guest(
            guest.name.as_str(),
            nic.address.as_ref()?,
            nic.rules.vlan,
        ))
    };
    guest
        .nics
        .iter()
        .filter_map(claim)
        .try_for_each(|it| taken.check(&it))
}

/// Checks that a new guest's name is not one that a group gives its members.
///
/// # Errors
/// Which group does.
pub fn check_name(state: &FullClusterState, name: &str) -> Result<(), String> {
    match state
        .groups()
        .find(|it| is_member_name(&it.1.spec.name, name))
    {
        Some((_, group)) => Err(format!(
            "the name {name} belongs to group {}: choose another",
            group.spec.name
        )),
        None => Ok(()),
    }
}

/// Creates a guest in a private copy of the cluster state.
///
/// # Errors
/// Why the cluster would refuse it.
pub fn rehearse_guest(
    goal: &mut FullClusterState,
    files: &GuestFiles,
    purpose: Purpose,
) -> Result<GuestId, Failure> {
    // The images are not uploaded yet.
    for found in files.all() {
        let (digest, size) = (found.image.digest.0, found.image.length.into());
        let held = BoardSet(0);
        if !goal.images.iter().any(|it| it.digest == digest) {
            // If there is no room, the rehearsal says so.
            let _ = goal.images.push(types::Image { digest, size, held });
        }
    }
    submit_guest(&mut |it| rehearse(goal, it), files, purpose)
}

fn spec_of(files: &GuestFiles) -> Result<GuestSpec, Failure> {
    let spec = guest_spec(&files.guest, &|number| digest_of(files, number));
    spec.ok_or_else(|| Failure::Trouble("an image of the guest is missing".into()))
}

fn digest_of(files: &GuestFiles, number: ImageNumber) -> Option<[u8; 32]> {
    files.image(number).map(|image| image.digest.0)
}

/// Where a new guest is and why, as soon as a board was chosen if it is to start. The guest is made, even if nobody
/// tells.
fn wait_placed(client: &mut Session, guest: GuestId, starts: bool) -> Option<GuestExplanation> {
    let started = Instant::now();
    loop {
        let view = client.view().ok()?;
        let waits = starts && view.state.guest(guest)?.phase == Phase::Unowned;
        if !waits || started.elapsed() > PLACEMENT_TIMEOUT {
            return why::explain(&view, guest);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Brings a guest's images to a board, and has the guest made.
///
/// # Errors
/// A board does not take its images, or the cluster refuses.
pub fn upload_and_create(
    client: &mut Session,
    view: &ClusterView,
    files: &GuestFiles,
    purpose: Purpose,
) -> Result<GuestId, Failure> {
    upload_images(client, view, files, &files.all())?;
    submit_guest(&mut |it| submit(client, it), files, purpose)
}

/// Uploads images of a guest to a board that may run it, and waits until the cluster state records them.
///
/// # Errors
/// No board takes them.
pub fn upload_images(
    client: &mut Session,
    view: &ClusterView,
    files: &GuestFiles,
    images: &[&FoundImage],
) -> Result<(), Failure> {
    let board = upload_target(view, &spec_of(files)?, images)?;
    for found in images {
        // A board that has it says so, and keeps it from then on for the guest that is to come.
        upload(client, board, found)?;
        wait_recorded(client, &found.image, board)?;
    }
    Ok(())
}

/// The board that is given the images: of those that may run the guest and answer, the one with the most memory left
/// behind them.
fn upload_target(
    view: &ClusterView,
    spec: &GuestSpec,
    images: &[&FoundImage],
) -> Result<BoardId, Failure> {
    let answers = |board: BoardId| view.report(board).is_some();
    let allowed = |board| spec.allowed.is_empty() || spec.allowed.has(board);
    // What it has by now is in what it has left, or in its package.
    let needs = |board: BoardId| {
        let missing = images.iter().map(|found| {
            let (digest, size) = (found.image.digest.0, found.image.length.into());
            let mut known = view.state.images.iter();
            let has = known.any(|it| it.digest == digest && it.held.has(board));
            let held = BoardSet(0);
            let image = types::Image { digest, size, held };
            if has { 0 } else { image.memory_mib(board) }
        });
        missing.sum::<u32>()
    };
    let boards = view.state.boards();
    let boards = boards.filter(|(id, board)| {
        !board.witness && board.tenure.0 != 0 && answers(*id) && allowed(*id)
    });
    let candidates = boards.map(|(id, _)| (id, free_mib(&view.state, id), needs(id)));
    let best = candidates.max_by_key(|(_, left, needs)| i64::from(*left) - i64::from(*needs));
    let Some((board, left, needs)) = best else {
        return Err(Failure::Trouble(
            "no board that may run the guest is in the cluster and answers: `hearth status`".into(),
        ));
    };
    if needs > left {
        return Err(Failure::Trouble(format!(
            "no board has room for the images of guest {}: they take {needs} MiB, and {} has the most left, {left} MiB. Stop a guest that is not needed (`hearth guest list`), or make the images smaller",
            spec.name,
            view.board_name(board)
        )));
    }
    Ok(board)
}

/// Waits until the cluster knows that `board` has `image`.
fn wait_recorded(client: &mut Session, image: &Image, board: BoardId) -> Result<(), Failure> {
    let started = Instant::now();
    while started.elapsed() < RECORD_TIMEOUT {
        let view = client.view()?;
        let mut images = view.state.images.iter();
        if images.any(|it| it.digest == image.digest.0 && it.held.has(board)) {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::Trouble(format!(
        "{} has the image, and the cluster has not taken note of it: `hearth status` says whether there is a leader",
        client.board_name(board)
    )))
}

/// Has guest and volumes agreed; a guest that comes only half into being is removed.
fn submit_guest(
    order: &mut dyn FnMut(Operation) -> Result<u16, Failure>,
    files: &GuestFiles,
    purpose: Purpose,
) -> Result<GuestId, Failure> {
    let mut spec = spec_of(files)?;
    if matches!(purpose, Purpose::Successor(_) | Purpose::Template) {
        spec.name = successor_name(&spec.name)
            .as_str()
            .try_into()
            .unwrap_or_default();
    }
    // Volumes are given to a guest that has no owner yet.
    spec.wanted = Wanted::Stopped;
    // A successor inherits protection and `prefer_apart`, and may have the same addresses.
    let replaces = match purpose {
        Purpose::Successor(of) => Some(of),
        _ => None,
    };
    let stays = files.guest.stay.then(|| spec.clone());
    let guest = GuestId(order(Operation::CreateGuest { spec })?);
    let digest = |number| digest_of(files, number);
    let disks = files.guest.disks.iter();
    let volumes = disks.map(|disk| guest_volume(&files.guest, disk, guest, &digest));
    let volumes: Option<Vec<Volume>> = volumes.collect();
    let device_spec = device_spec_of(&files.guest);
    let mut made = volumes
        .ok_or_else(|| Failure::Trouble("an image of a disk is missing".into()))
        .and_then(|volumes| {
            let special = device_spec != default_device_spec(&volumes);
            volumes
                .into_iter()
                .try_for_each(|volume| order(Operation::CreateVolume { volume }).map(|_| ()))?;
            // Boards of an older release know no order for that, nor for the next, and need none for other guests.
            if special {
                order(Operation::Equip {
                    guest,
                    gear: device_spec,
                })?;
            }
            if let Some(rules) =
                replica_rules(&files.guest).filter(|it| *it != ReplicaRules::DEFAULT)
            {
                order(Operation::SetRules { guest, rules })?;
            }
            let wanted = files.guest.protect;
            if wanted != Protection::None && replaces.is_none() {
                order(Operation::Protect { guest, wanted })?;
            }
            let (addresses, set) = (addresses_of(&files.guest.nics), files.guest.prefer_apart);
            if !addresses.is_empty() {
                order(Operation::SetAddresses {
                    guest,
                    addresses,
                    replaces,
                })?;
            }
            if set != 0 && replaces.is_none() {
                order(Operation::PreferApart { guest, set })?;
            }
            match stays {
                Some(spec) => order(Operation::revise(guest, spec, true)).map(|_| ()),
                None => Ok(()),
            }
        });
    if made.is_ok() && purpose == Purpose::Running {
        let wanted = Wanted::Running;
        made = order(Operation::Want { guest, wanted }).map(|_| ());
    }
    if let Err(failure) = made {
        // What stopped it may stop this, too.
        let _ = order(Operation::DeleteGuest { guest });
        return Err(failure);
    }
    Ok(guest)
}
