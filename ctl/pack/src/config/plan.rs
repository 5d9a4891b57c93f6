//! From the text of `cluster.toml` to what a package will hold, with every mistake found on the way.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_proto::ids::BoardId;
use cluster_proto::limits::{GROUPS, REJOIN_GRACE_MS, SERVICES};
use cluster_proto::manifest::{Board, MAX_BOARDS, MAX_GUESTS, Name, NicAddress, Summary};
use cluster_proto::package::Settings;
use cluster_proto::state::types::GuestPolicy;
use cluster_proto::timing::Timing;
use hearth_common::report::Failure;
use hearth_common::source::{Problem, Source};
use hearth_convert::configuration;
use toml::de::DeTable;

use crate::config::address_map::AddressMap;
use crate::config::backup::{self, BackupConfig};
use crate::config::boards::{
    ReadBoard, choose_board, in_order, limit_witnesses, number_boards, read_boards, read_links,
};
use crate::config::capacity::check_memory;
use crate::config::cluster_table::{CLUSTER_OF_ONE, read_cluster};
use crate::config::group::{ReadGroup, read_groups};
use crate::config::guest::container::KnownContainer;
use crate::config::guest::nic_address::DhcpOptions;
use crate::config::guest::{Shared, read_guest};
use crate::config::images::Images;
use crate::config::lock::Lock;
use crate::config::network::{Macs, check_listed};
use crate::config::notify::{self, NotifyConfig};
use crate::config::pins::FirmwareStore;
use crate::config::planned::{GuestFiles, Plan};
use crate::config::service::{read_services, service_mac};
use crate::config::start_order;
use crate::config::state::check_cluster_state;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::{Checked, conclude};
use crate::config::syntax::values::limit;
use crate::progress::{Observer, Progress};

const EXAMPLE_CLUSTER: &str = "[cluster]";
const EXAMPLE_BOARD: &str = "[[board]]";
const EXAMPLE_WITNESS: &str = "[[witness]]";
const EXAMPLE_GUEST: &str = "[[guest]]";
const EXAMPLE_BACKUP: &str = "[backup]";
const EXAMPLE_LAB: &str = "[lab]";
const SYNTAX_HELP: &str = "this is not TOML as toml.io describes it; look for a quote, bracket or = that is missing \
                           (a value with a unit needs quotes: \"2G\")";

/// Reads and checks `source`, for the board called `board` or the only one.
///
/// # Errors
/// All mistakes that could be found.
pub fn plan(
    source: &Source,
    board: Option<&str>,
    lock: &Lock,
    progress: Progress,
) -> Result<Plan, Vec<Problem>> {
    plan_with_images(source, board, lock, Images::new(progress))
}

/// Like [`plan`], and adds the files that it reads to `images`.
pub fn plan_with_images(
    source: &Source,
    board: Option<&str>,
    lock: &Lock,
    images: Images,
) -> Result<Plan, Vec<Problem>> {
    let document = parse(source)?;
    let mut problems = Vec::new();
    let plan = read(&document, &source.path, lock, board, images, &mut problems);
    problems.sort_by_key(|problem| problem.span.as_ref().map(|span| span.start));
    conclude(plan, problems)
}

/// What a configuration says of the cluster itself.
#[derive(Clone, Debug)]
pub struct Outline {
    /// Its name.
    pub cluster: Name,
    /// Its boards and witnesses, by number.
    pub boards: Vec<Board>,
    /// Where the configuration says that the key is, from the configuration's folder.
    pub key: Option<PathBuf>,
    /// How patient it is.
    pub pace: Timing,
    /// Whether streams are encrypted, as they are unless it says `encrypt = false`.
    pub encrypt: bool,
    /// What stays the same from one edition of the configuration to the next.
    pub lock: Lock,
    /// The defaults for NICs with an address.
    pub dhcp: DhcpOptions,
    /// How its guests are backed up.
    pub backup: BackupConfig,
    /// Who is told of trouble.
    pub notify: NotifyConfig,
}

impl Outline {
    /// The MAC address of this cluster's services on an address.
    pub fn service_mac(&self, address: Ipv4Addr, vlan: Option<u16>) -> [u8; 6] {
        service_mac(&self.lock, &self.cluster, address, vlan)
    }

    /// The settings of a NIC with this address, with the cluster's gateway and name servers.
    pub fn nic_address(&self, address: Ipv4Addr, prefix: u8) -> NicAddress {
        self.dhcp.for_address(address, prefix)
    }

    /// The boards and witnesses that there are.
    pub fn used(&self) -> impl Iterator<Item = &Board> {
        self.boards.iter().filter(|board| !board.is_unused())
    }

    /// The number of the board or witness called `name`.
    pub fn find(&self, name: &str) -> Option<BoardId> {
        let at = self.boards.iter().position(|it| it.name.as_str() == name);
        // A configuration has at most 16.
        at.map(|at| BoardId(at as u8))
    }

    /// That there is no board called `name`, and which there are.
    pub fn no_board(&self, name: &str) -> String {
        let names: Vec<_> = self.used().map(|it| it.name.as_str()).collect();
        format!(
            "cluster {} has no board {name}; it has: {}",
            self.cluster,
            names.join(", ")
        )
    }
}

/// What is kept beside the configuration; nothing if it has no such file.
fn lock_of(source: &Source, problems: &mut Vec<Problem>) -> Lock {
    let lock = Lock::read(&source.path);
    if let Err(Failure::Trouble(trouble)) = &lock {
        let help = "boards that run were given their numbers by it";
        problems.push(Problem::in_arguments(trouble, help));
    }
    lock.ok().flatten().unwrap_or_default()
}

/// Reads what `source` says of the cluster itself, and leaves its guests alone.
///
/// # Errors
/// All mistakes that were found.
pub fn outline(source: &Source) -> Result<Outline, Vec<Problem>> {
    read_outline(source, true)
}

/// Like [`outline`], but without backups and notifications, whose mistakes must not hold up a shutdown.
///
/// # Errors
/// The mistakes in what it takes to reach the boards.
pub fn essential_outline(source: &Source) -> Result<Outline, Vec<Problem>> {
    read_outline(source, false)
}

fn read_outline(source: &Source, is_whole: bool) -> Result<Outline, Vec<Problem>> {
    let document = parse(source)?;
    let mut problems = Vec::new();
    let mut keys = Keys::new(&document, 0..0, "the file", &mut problems);
    let cluster = cluster_table(&mut keys);
    let boards = keys.tables("board", EXAMPLE_BOARD);
    let witnesses = keys.tables("witness", EXAMPLE_WITNESS);
    limit_witnesses(&mut keys, &boards, &witnesses);
    let (backup, notify) = match is_whole {
        true => read_safeguards(&document, &source.path, &mut problems),
        false => Default::default(),
    };
    let cluster = cluster.map(|table| read_cluster(&table, &mut problems));
    let (mut boards, mut witnesses) =
        read_boards(&boards, &witnesses, &mut Macs::default(), &mut problems);
    let lock = lock_of(source, &mut problems);
    number_boards(&mut boards, &mut witnesses, &lock, &mut problems);
    let boards = in_order(boards.into_iter().chain(witnesses));
    let made = cluster.and_then(|cluster| {
        Ok(Outline {
            cluster: cluster.name?,
            boards: boards?,
            key: cluster.key,
            pace: cluster.pace,
            encrypt: cluster.encrypt,
            lock,
            dhcp: cluster.dhcp,
            backup,
            notify,
        })
    });
    conclude(made, problems)
}

/// Reads `[backup]`, the guests' own settings for that, and `[[notify]]`.
fn read_safeguards(
    document: &DeTable<'_>,
    path: &Path,
    problems: &mut Vec<Problem>,
) -> (BackupConfig, NotifyConfig) {
    let mut keys = Keys::new(document, 0..0, "the file", problems);
    let backup_table = keys.table("backup", EXAMPLE_BACKUP);
    let notify_tables = notify::tables(&mut keys);
    // Neither needs an `apply`, which would point out the slip.
    keys.refuse_misspellings();
    // Their mistakes are for those who read the guests.
    let guests = Keys::new(document, 0..0, "the file", &mut Vec::new()).tables("guest", "");
    let folder = path.parent().unwrap_or(Path::new(""));
    (
        backup::read(backup_table.as_ref(), &guests, folder, problems),
        notify::read(&notify_tables, folder, problems),
    )
}

/// Reads the only `[[guest]]` of `source`, which is to run in the cluster `outline`; paths in it start from `folder`.
///
/// # Errors
/// All mistakes that were found.
pub fn load_guest(
    source: &Source,
    folder: &Path,
    outline: &Outline,
    observer: &Arc<dyn Observer>,
) -> Result<GuestFiles, Vec<Problem>> {
    load_guest_with_policy(source, folder, outline, observer).map(|it| it.0)
}

/// Like [`load_guest`], and also returns the guest's failover delay and check.
///
/// # Errors
/// All mistakes that were found.
pub fn load_guest_with_policy(
    source: &Source,
    folder: &Path,
    outline: &Outline,
    observer: &Arc<dyn Observer>,
) -> Result<(GuestFiles, GuestPolicy), Vec<Problem>> {
    load_known_guest(source, folder, outline, None, observer)
}

/// Like [`load_guest_with_policy`], for a container guest whose digest and secrets may be `known` already.
///
/// # Errors
/// All mistakes that were found.
pub fn load_known_guest(
    source: &Source,
    folder: &Path,
    outline: &Outline,
    known: Option<&KnownContainer>,
    observer: &Arc<dyn Observer>,
) -> Result<(GuestFiles, GuestPolicy), Vec<Problem>> {
    let document = parse(source)?;
    let mut problems = Vec::new();
    let mut keys = Keys::new(&document, 0..0, "the file", &mut problems);
    let tables = keys.tables("guest", EXAMPLE_GUEST);
    limit(&mut keys, &tables, 1, ("this file", "guest"));
    let table = tables
        .first()
        .ok_or_else(|| keys.missing("guest", "[[guest]] and below it name, memory and kernel"));
    let for_backup =
        "[backup] in cluster.toml covers this guest; for other settings, move the guest there";
    let for_after = "only guests in cluster.toml have an order: move the guest there";
    for (key, help) in [("backup", for_backup), ("after", for_after)] {
        if let Some((found, _)) = tables.first().and_then(|it| it.value.get_key_value(key)) {
            let message = format!("`{key}` has no effect in this file");
            keys.problem(found.span(), message, help);
        }
    }
    keys.finish();
    let hosts = (0..).zip(&outline.boards).filter(|it| !it.1.witness);
    let hosts: Vec<_> = hosts
        .map(|(number, board)| ReadBoard::new(number, Ok(board.clone())))
        .collect();
    let mut images = Images::new(Progress::new(observer));
    images.known_container = known.cloned();
    let cluster = (Ok(&outline.cluster), &outline.lock);
    let mut shared = Shared::new(folder, cluster, &hosts, Macs::default(), images);
    shared.dhcp = outline.dhcp.clone();
    shared.addresses = AddressMap::of_boards(&outline.boards);
    let read = table.map(|table| read_guest(table, &mut shared, &mut problems));
    shared
        .images
        .notes()
        .iter()
        .for_each(|it| observer.note(it));
    let files = read.and_then(|read| read.planned).map(|planned| {
        let files = GuestFiles {
            guest: planned.guest,
            new_volumes: planned.new_volumes,
            images: shared.images.iter().cloned().collect(),
        };
        (files, planned.policy)
    });
    conclude(files, problems)
}

/// The text as TOML, with today's keys.
///
/// # Errors
/// Its slips, one for each line.
fn parse(source: &Source) -> Result<DeTable<'_>, Vec<Problem>> {
    let (document, syntax) = DeTable::parse_recoverable(&source.text);
    if !syntax.is_empty() {
        // What follows from half a text would only confuse.
        let problem = |error: toml::de::Error| {
            let span = error.span().unwrap_or(0..0);
            let word = source.text.get(span.clone()).unwrap_or_default();
            match word.to_ascii_lowercase().as_str() {
                "yes" | "on" | "true" | "no" | "off" | "false" => Problem::at(
                    span,
                    format!("`{word}` is not a TOML value"),
                    "write true or false, in lower case and without quotes",
                ),
                _ => Problem::at(span, error.message(), SYNTAX_HELP),
            }
        };
        let mut problems: Vec<_> = syntax.into_iter().map(problem).collect();
        // One slip makes several errors; the first of each line is the one to read.
        problems.dedup_by_key(|problem| source.locate(problem).line());
        return Err(problems);
    }
    let mut document = document.into_inner();
    let conflicts = configuration::convert(&mut document);
    if conflicts.is_empty() {
        return Ok(document);
    }
    let problem = |it: configuration::Conflict| {
        let message = format!("`{}` and `{}` are the same setting", it.older, it.current);
        Problem::at(it.span, message, format!("keep `{}`", it.current))
    };
    Err(conflicts.into_iter().map(problem).collect())
}

/// Reads the whole document. A value that is wrong is noted in `problems`; there is no plan then.
fn read(
    document: &DeTable<'_>,
    path: &Path,
    lock: &Lock,
    board: Option<&str>,
    images: Images,
    problems: &mut Vec<Problem>,
) -> Checked<Plan> {
    let mut keys = Keys::new(document, 0..0, "the file", problems);
    let cluster_table = cluster_table(&mut keys);
    let board_tables = keys.tables("board", EXAMPLE_BOARD);
    let witness_tables = keys.tables("witness", EXAMPLE_WITNESS);
    let guest_tables = keys.tables("guest", EXAMPLE_GUEST);
    limit(
        &mut keys,
        &board_tables,
        MAX_BOARDS,
        ("a cluster", "boards"),
    );
    limit_witnesses(&mut keys, &board_tables, &witness_tables);
    limit(
        &mut keys,
        &guest_tables,
        MAX_GUESTS,
        ("a cluster", "guests"),
    );
    let is_lone = board_tables.len() < 2;
    let is_standalone = describes_standalone_board(document);
    let group_tables = cluster_tables(&mut keys, "group", GROUPS, is_standalone);
    let service_tables = cluster_tables(&mut keys, "service", SERVICES, is_standalone);
    // A cluster can get its guests later.
    if is_standalone && group_tables.is_empty() {
        keys.require(
            "guest",
            "[[guest]] and below it name, memory and kernel. To create guests later with the tool, set \
             `standalone = false` under [cluster] instead",
        );
    }
    // How a lab runs these boards is nothing to a package.
    let lab_table = keys.table("lab", EXAMPLE_LAB);
    let backup_table = keys.table("backup", EXAMPLE_BACKUP);
    let notify_tables = notify::tables(&mut keys);
    keys.finish();
    // A line that is appended to the file lands in this table, whose other keys only a lab checks.
    if let Some(lab) = lab_table {
        Keys::of(&lab, "[lab]", problems).refuse("encrypt", "move it under [cluster]");
    }
    let folder = path.parent().unwrap_or(Path::new(""));
    // These are no part of a package either, but this is where people look for their mistakes.
    backup::read(backup_table.as_ref(), &guest_tables, folder, problems);
    notify::read(&notify_tables, folder, problems);

    let cluster = cluster_table.map(|table| read_cluster(&table, problems));
    let mut macs = Macs::default();
    let (mut boards, mut witnesses) =
        read_boards(&board_tables, &witness_tables, &mut macs, problems);
    number_boards(&mut boards, &mut witnesses, lock, problems);
    let links = read_links(&boards, problems);
    if let Some(setting) = cluster.as_ref().ok().and_then(|it| it.standalone.as_ref()) {
        problems.extend(check_standalone(setting, &boards));
    }
    let cluster_name = cluster
        .as_ref()
        .and_then(|cluster| cluster.name.as_ref())
        .map_err(|it| *it);
    let mut shared = Shared::new(folder, (cluster_name, lock), &boards, macs, images);
    shared.is_standalone = is_standalone;
    shared.firmware = Some(FirmwareStore::beside(path));
    shared.dhcp = cluster
        .as_ref()
        .map(|it| it.dhcp.clone())
        .unwrap_or_default();
    shared.addresses =
        AddressMap::of_boards(boards.iter().chain(&witnesses).flat_map(|it| &it.board));
    let mut guests: Vec<_> = guest_tables
        .iter()
        .map(|table| read_guest(table, &mut shared, problems))
        .collect();
    start_order::read(&guest_tables, &mut guests, is_standalone, problems);
    let groups = read_groups(&group_tables, &mut shared, problems);
    let services = read_services(&service_tables, &guests, &groups, &mut shared, problems);
    check_listed(&shared.macs, problems);
    let images = shared.images;
    let machines: Vec<_> = guests
        .iter()
        .chain(groups.iter().map(|it| &it.template))
        .collect();
    check_memory(
        &boards,
        &machines,
        !service_tables.is_empty(),
        &images,
        problems,
    );
    let boards: Vec<_> = boards.into_iter().chain(witnesses).collect();
    let number = choose_board(&boards, is_lone, board, problems);

    let cluster = cluster?;
    let guests: Vec<_> = guests
        .into_iter()
        .map(|guest| guest.planned)
        .collect::<Checked<_>>()?;
    let boards = in_order(boards)?;
    let summary = Summary {
        cluster: cluster.name?,
        board: number?,
        console: cluster.console,
        key: None,
        rejoin_grace_ms: cluster.rejoin_grace_ms,
        is_cluster_of_one: is_lone && !is_standalone,
    };
    let mut plan = Plan {
        summary,
        boards,
        settings: Settings {
            ntp: cluster.ntp,
            escape: cluster.escape,
            encrypt: cluster.encrypt,
            pace: cluster.pace,
            links,
            spectre_mitigations: cluster.spectre_mitigations,
            ..Settings::default()
        },
        guests,
        groups: groups
            .into_iter()
            .map(ReadGroup::planned)
            .collect::<Checked<_>>()?,
        services,
        images,
    };
    let has_delay = plan.machines().any(|it| it.policy.failover_delay_ms != 0);
    if is_standalone && (has_delay || cluster.rejoin_grace_ms != REJOIN_GRACE_MS) {
        plan.images
            .note("`failover_delay` and `rejoin_grace` have no effect on a single board");
    }
    if problems.is_empty() {
        let tables = [guest_tables, group_tables, service_tables].concat();
        let spans: Vec<_> = tables.into_iter().map(|table| table.span).collect();
        problems.extend(check_cluster_state(&plan, &spans));
    }
    Ok(plan)
}

/// True if `source` describes a single board that runs without a cluster, and so answers no tool.
pub fn is_standalone_board(source: &Source) -> bool {
    parse(source).is_ok_and(|it| describes_standalone_board(&it))
}

/// Mistakes are left to those who read these keys.
fn describes_standalone_board(document: &DeTable<'_>) -> bool {
    let value = |key| document.get(key).map(|it| it.get_ref());
    let boards = value("board")
        .and_then(|it| it.as_array())
        .map_or(0, |it| it.len());
    let setting = value("cluster").and_then(|it| it.get("standalone")?.get_ref().as_bool());
    boards < 2 && setting != Some(false)
}

/// What is wrong with the key `standalone` for these boards.
fn check_standalone(setting: &Located<bool>, boards: &[ReadBoard]) -> Option<Problem> {
    let (message, help) = match boards {
        [_, _, ..] if setting.value => {
            ("only a single board can be standalone", "remove this line")
        }
        [only] if !setting.value && only.board.as_ref().is_ok_and(|it| it.address.is_none()) => (
            "a cluster's board needs an address",
            "add a [[board]] with a name, and a line such as address = \"10.7.0.1/24\"",
        ),
        _ => return None,
    };
    Some(Problem::at(setting.span.clone(), message, help))
}

/// The table `[cluster]`, which every file must have.
fn cluster_table<'a, 'i>(keys: &mut Keys<'_, 'a, 'i>) -> Checked<Located<&'a DeTable<'i>>> {
    let table = keys.table("cluster", EXAMPLE_CLUSTER);
    keys.required("cluster", "[cluster] and below it name = \"home\"", table)
}

/// The tables of groups or services, which live in the cluster state. A standalone board has none.
fn cluster_tables<'a, 'i>(
    keys: &mut Keys<'_, 'a, 'i>,
    key: &'static str,
    most: usize,
    is_standalone: bool,
) -> Vec<Located<&'a DeTable<'i>>> {
    let tables = keys.tables(key, &format!("[[{key}]]"));
    limit(keys, &tables, most, ("a cluster", &format!("{key}s")));
    if let Some(first) = tables.first().filter(|_| is_standalone) {
        let message = format!("a {key} needs a cluster, and this board is standalone");
        keys.problem(first.span.clone(), message, CLUSTER_OF_ONE);
    }
    tables
}
