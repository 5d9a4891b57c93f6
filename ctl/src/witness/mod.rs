//! `hearth witness`: a voter on any machine, so that two boards know which of them is left.
//!
//! It is the boards' own protocol ([`cluster_proto::agent`]) with hands that only send and remember ([`host`]), and a
//! memory on disk ([`journal`]) that survives the machine's reboot: so its vote counts again at once.

mod host;
mod journal;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write as _, stdout};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_proto::agent::Agent;
use cluster_proto::agent::peers::Endpoint;
use cluster_proto::encryption::Keyring;
use cluster_proto::ids::{BoardId, Incarnation, Micros};
use cluster_proto::initial_state::initial_state;
use cluster_proto::journal_area::FORMAT;
use cluster_proto::limits::{BOARDS, GUESTS, LOG, VOLUMES};
use cluster_proto::manifest::ManifestView;
use cluster_proto::node::{FrameKey, JournalError, Recovered, Setup};
use cluster_proto::package::Settings;
use cluster_proto::service::time::Source;
use cluster_proto::wire::auth::ClusterKey;
use hearth_client::{Code, Done, Error, WithCode as _};
use hearth_common::interrupt::Interrupt;
use hearth_common::private;
use hearth_common::report::{Answer, EXIT_CODES};
use hearth_common::state;
use hearth_common::wire::{GROUP, PORT, UdpWire, Wire};
use hearth_convert::manifest::open_package;
use hearth_lab as lab;
use hearth_pack::{self as pack, secret};
use lab_clock::{Instant, instant};

use crate::commands::Target;
use crate::render;
use host::Host;
use journal::{Journal, RecoveredState};

type Voter = Agent<ClusterKey, BOARDS, GUESTS, VOLUMES, LOG>;

/// The longest sleep, so that Ctrl-C is not waited for.
const STEP: Duration = Duration::from_millis(50);
/// Between two times at which the cluster hears what this machine's clock says.
const TELL_TIME: Duration = Duration::from_secs(60);
/// The file that one witness holds, so that a second one does not begin with the same memory.
const LOCK: &str = "lock";

const ABOUT: &str = "\
A witness runs no guests. It needs no privileges: it hears boards by UDP port 7266 and multicast group 239.72.69.65. \
It writes its votes to a folder before it answers: keep that folder, and use it for one witness only. If its state is \
damaged, the witness sets that aside and rejoins as a new voter by itself.
It needs the package that `hearth pack --board WITNESS` made (it carries no images), or the configuration with all that belongs to it.";

/// Vote in a cluster from this machine, until Ctrl-C.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// Which of the cluster's witnesses; needed where there are several.
    witness: Option<String>,
    /// The package that was packed for it; otherwise it is made from the configuration.
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Where it keeps its state; otherwise ~/.local/state/hearth/witness/CLUSTER/WITNESS.
    #[arg(long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
    /// Where it listens.
    #[arg(long, value_name = "ADDRESS:PORT", default_value_t = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, PORT))]
    listen: SocketAddrV4,
    /// This machine's address on the boards' network, if it is on several.
    #[arg(long, value_name = "ADDRESS", default_value_t = Ipv4Addr::UNSPECIFIED)]
    interface: Ipv4Addr,
    /// A board's address; may be given several times. The witness then uses only these, and neither multicast nor the
    /// configuration's addresses.
    #[arg(long = "peer", value_name = "ADDRESS:PORT")]
    peers: Vec<SocketAddrV4>,
    #[command(flatten)]
    reach: Target,
}

/// Who the witness is.
struct Identity {
    key: [u8; 32],
    cluster: String,
    name: String,
    board: BoardId,
    /// What its package says of the cluster.
    settings: Settings,
    /// The names of all, by number.
    names: Vec<String>,
    /// The package's manifest.
    manifest: Vec<u8>,
}

/// Votes until Ctrl-C.
///
/// # Errors
/// What is wrong with its files, or with the way to the boards.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Error> {
    let identity = match &arguments.package {
        Some(package) => from_package(package)?,
        None => from_configuration(arguments)?,
    };
    let folder = match &arguments.folder {
        Some(folder) => folder.clone(),
        None => default_folder(&identity)?,
    };
    let _lock = lock(&folder)?;
    let interrupt = Interrupt::catch()?;
    let trouble = |error: io::Error| Error::file("use the memory in", &folder, error);
    let mut teller = Reporter::new(&identity, json);
    // First of all, since a witness of a lab lives by the lab's time, and its node's time never goes back.
    let (wire, everyone) = wire(arguments, &identity.name).code(Code::Transport)?;
    let keyring = Keyring::new();
    let mut agent = begin(&identity, &keyring, &folder, &mut teller).map_err(trouble)?;
    // Who names boards one by one says that they are nowhere else.
    if arguments.peers.is_empty() {
        let view = ManifestView::parse(&identity.manifest).map_err(io::Error::other);
        agent.expect(&view.map_err(trouble)?, PORT);
    }
    let mut host = Host {
        wire,
        everyone,
        keyring,
        journal: Journal::open(&folder).map_err(trouble)?,
        written: 0,
        broken: None,
    };
    teller.report(format!(
        "witness {} of cluster {} listens; its memory is in {}",
        identity.name,
        identity.cluster,
        folder.display()
    ));
    let mut tell_at = Instant::now();
    while !interrupt.wait(Duration::ZERO) {
        if Instant::now() >= tell_at {
            let unix_ms = lab_clock::instant::since_epoch().as_millis().try_into();
            agent.set_time(now(), Source::Witness, unix_ms.unwrap_or(u64::MAX));
            tell_at = Instant::now() + TELL_TIME;
        }
        turn(&mut agent, &mut host);
        if let Some(error) = host.broken.take() {
            // What it did not write down it has not said.
            return Err(Code::File.error(format!(
                "witness {} ends: {error}; its memory in {} is as it was before",
                identity.name,
                folder.display()
            )));
        }
        teller.watch(&agent);
    }
    let done = Done::new(format!("witness {} has ended; it remembers", identity.name));
    Ok(Answer::new(render::text(&done), &done))
}

/// Takes in one datagram, or lets time pass, and does what follows.
fn turn(agent: &mut Voter, host: &mut Host) {
    let due = agent.deadline().since(now());
    let timeout = Duration::from_micros(due.0).min(STEP);
    match host.wire.receive(timeout) {
        Ok(Some((from, datagram))) => {
            let from = Endpoint {
                address: from.ip().octets(),
                port: from.port(),
                station: [0; 6],
            };
            agent.receive(now(), from, &datagram, host);
        }
        Ok(None) => {}
        Err(error) => host.broken = Some(error),
    }
    if agent.deadline() <= now() {
        agent.tick(now(), host);
    }
}

/// The moment, on a clock that goes on while this machine sleeps.
fn now() -> Micros {
    Micros(u64::try_from(instant::since_boot().as_micros()).unwrap_or(u64::MAX))
}

/// A node with the state that is in `folder`. A damaged journal is set aside, and the node then founds no cluster.
fn begin(
    identity: &Identity,
    keyring: &Keyring,
    folder: &Path,
    teller: &mut Reporter,
) -> io::Result<Box<Voter>> {
    let unknown = || {
        io::Error::other(
            "this release cannot read its journal. Run the witness of the release that has written it",
        )
    };
    let newcomer = || {
        let mut agent = boot(identity, keyring)?;
        agent.node_mut().report_lost_journal();
        Ok(agent)
    };
    let damage = match journal::read(folder)? {
        RecoveredState::Lost => return newcomer(),
        RecoveredState::Nothing => return boot(identity, keyring),
        RecoveredState::LaterFormat => return Err(unknown()),
        RecoveredState::Records(format, records) => {
            let mut agent = boot(identity, keyring)?;
            match replay(&mut agent, identity, format, &records) {
                Ok(Recovered::Remembered) => {
                    teller.report(String::from(match format {
                        FORMAT => "it remembers what it promised",
                        _ => "its journal is of an earlier release; the cluster returns when all boards are here",
                    }));
                    return Ok(agent);
                }
                Ok(Recovered::Nothing) => return boot(identity, keyring),
                Err(JournalError::Unknown) => return Err(unknown()),
                Err(error) => format!("{error:?}"),
            }
        }
        RecoveredState::Unreadable(why) => why,
    };
    let aside = journal::put_aside(folder)?;
    teller.report(format!(
        "its memory cannot be read ({damage}) and is now {}; it begins as a newcomer",
        aside.display()
    ));
    newcomer()
}

/// Gives the agent the state in a journal's `records`. Those of an earlier `format` are converted.
fn replay(
    agent: &mut Voter,
    identity: &Identity,
    format: u32,
    records: &[Vec<u8>],
) -> Result<Recovered, JournalError> {
    let (node, mut records) = (agent.node_mut(), records.iter().map(Vec::as_slice));
    let board = node.board();
    match format {
        FORMAT => node.replay_journal(records),
        hearth_convert::journal::FORMAT => node.inherit_state(|state| {
            let manifest = ManifestView::parse(&identity.manifest).ok();
            let position = hearth_convert::journal::read_records(
                &mut records,
                board,
                manifest.as_ref(),
                state,
            )?;
            Ok(position.map(|it| it.era))
        }),
        _ => Err(JournalError::Unknown),
    }
}

/// A node that remembers nothing.
fn boot(identity: &Identity, keyring: &Keyring) -> io::Result<Box<Voter>> {
    let [a, b]: [u64; 2] = [secret::random()?, secret::random()?].map(u64::from_le_bytes);
    let with_tag = |key| FrameKey::new(key, &identity.cluster);
    let setup = Setup {
        former_key: identity.settings.former_key.map(with_tag),
        edition: identity.settings.edition,
        journal: true,
        pace: identity.settings.pace,
        former_pace: identity.settings.former_pace,
        ..Setup::new(
            identity.board,
            with_tag(identity.key),
            (Incarnation(a.max(1)), b),
        )
    };
    let view = ManifestView::parse(&identity.manifest).map_err(io::Error::other)?;
    let mut agent = Box::new(const { Voter::new() });
    let mut made = Ok(0);
    agent.boot(&setup, now(), |state| made = initial_state(&view, state));
    made.map_err(io::Error::other)?;
    agent.enable_encryption(
        &setup,
        keyring,
        secret::random()?,
        identity.settings.encrypt,
    );
    Ok(agent)
}

/// From the package that was packed for a witness.
fn from_package(path: &Path) -> Result<Identity, Error> {
    let archive = fs::read(path).map_err(|error| Error::file("read", path, error))?;
    let mut converted = Vec::new();
    let package = open_package(&archive, &mut converted)
        .map_err(|error| Error::file("use", path, error).with_code(Code::Damaged))?;
    let board = package.board();
    if !board.witness {
        return Err(Code::InvalidRequest.error(format!(
            "{} is for board {}, not for a witness: `hearth pack --board WITNESS` makes that one",
            path.display(),
            board.name
        )));
    }
    let key = package.key().ok_or_else(|| {
        Code::Damaged.error(format!(
            "{} has no sound key: pack it again",
            path.display()
        ))
    })?;
    let manifest = package.manifest();
    let names = manifest.boards().map(|board| board.name.to_string());
    Ok(Identity {
        key,
        cluster: package.cluster().to_string(),
        name: board.name.to_string(),
        board: BoardId(package.board_number().0),
        settings: package.settings(),
        names: names.collect(),
        manifest: manifest.bytes().to_vec(),
    })
}

/// From the cluster's configuration, as `hearth pack` reads it.
fn from_configuration(arguments: &Arguments) -> Result<Identity, Error> {
    let known = arguments.reach.config()?;
    let outline = &known.outline;
    let witnesses = outline.used().filter(|board| board.witness);
    let names: Vec<_> = witnesses.map(|board| board.name.as_str()).collect();
    let name = match (&arguments.witness, &names[..]) {
        (Some(name), names) if names.contains(&name.as_str()) => name.clone(),
        (None, [only]) => (*only).to_string(),
        (_, []) => {
            return Err(Code::NotFound.error(format!(
                "{} has no witness: add [[witness]] with a name, and pack the boards again",
                arguments.reach.cluster.display()
            )));
        }
        (given, names) => {
            let given = given.as_deref().unwrap_or("it is not said which");
            return Err(
                Code::NotFound.error(format!("{given}: the witnesses are {}", names.join(", ")))
            );
        }
    };
    let board = outline
        .find(&name)
        .ok_or_else(|| Code::NotFound.error(outline.no_board(&name)))?;
    Ok(Identity {
        key: known.key,
        cluster: outline.cluster.to_string(),
        board,
        settings: Settings {
            edition: outline.lock.edition,
            pace: outline.pace,
            former_pace: outline.lock.pace(),
            former_key: known.former_key,
            encrypt: outline.encrypt,
            ..Settings::default()
        },
        names: Vec::from_iter(outline.boards.iter().map(|it| it.name.to_string())),
        manifest: pack::manifest(&arguments.reach.cluster, &name)?,
        name,
    })
}

/// The way to the boards, and where all of them are reached.
fn wire(arguments: &Arguments, name: &str) -> Result<(Box<dyn Wire>, Vec<SocketAddrV4>), String> {
    let group = SocketAddrV4::new(GROUP, PORT);
    if let Some(lab) = &arguments.reach.lab {
        let ask = lab::Ask {
            witness: Some(name.to_string()),
            port: Some(PORT),
            groups: vec![group],
        };
        return Ok((Box::new(lab::LabWire::connect(lab, ask)?), vec![group]));
    }
    let listen = arguments.listen;
    let taken = |error: io::Error| format!("cannot listen at {listen}: {error}");
    let wire = UdpWire::bound(listen).map_err(taken)?;
    if !arguments.peers.is_empty() {
        return Ok((Box::new(wire), arguments.peers.clone()));
    }
    wire.join(GROUP, arguments.interface).map_err(|error| {
        format!(
            "cannot join multicast group {GROUP}: {error}; --interface names this machine's address on the boards' network, --peer names boards one by one"
        )
    })?;
    Ok((Box::new(wire), vec![group]))
}

fn default_folder(identity: &Identity) -> Result<PathBuf, Error> {
    let witnesses = state::folder("witness").ok_or_else(|| {
        Code::InvalidRequest.error("there is no HOME for the witness' memory: give --folder")
    })?;
    Ok(witnesses.join(&identity.cluster).join(&identity.name))
}

/// Makes the folder, and holds it for this process alone.
fn lock(folder: &Path) -> Result<File, Error> {
    private::create_folder(folder).map_err(|error| Error::file("make", folder, error))?;
    let path = folder.join(LOCK);
    let file = private::create(&path).map_err(|error| Error::file("write", &path, error))?;
    file.try_lock().map_err(|_| {
        Code::Conflict.error(format!(
            "another witness uses the memory in {}: one voter must not be there twice",
            folder.display()
        ))
    })?;
    Ok(file)
}

/// Says what changes.
struct Reporter {
    json: bool,
    names: Vec<String>,
    own: BoardId,
    /// What was said last, by its subject.
    said: HashMap<String, String>,
}

impl Reporter {
    fn new(identity: &Identity, json: bool) -> Self {
        Self {
            json,
            names: identity.names.clone(),
            own: identity.board,
            said: HashMap::new(),
        }
    }

    fn report(&self, says: String) {
        let line = if self.json {
            Answer::new(String::new(), &serde_json::json!({ "says": says })).json()
        } else {
            says
        };
        // A reader that went away is no reason to stop voting.
        let mut out = stdout();
        let _ = writeln!(out, "{line}").and_then(|()| out.flush());
    }

    /// Says `now` of `what`, unless that was said last.
    fn report_change(&mut self, what: &str, now: String) {
        let before = self.said.insert(what.into(), now.clone());
        if before.as_ref() != Some(&now) {
            self.report(now);
        }
    }

    fn name(&self, board: BoardId) -> String {
        let known = self.names.get(board.at());
        known.map_or_else(|| format!("board {board}"), Clone::clone)
    }

    fn watch(&mut self, agent: &Voter) {
        let node = agent.node();
        let leader = node.leader().map(|leader| self.name(leader));
        self.report_change(
            "leader",
            match leader {
                _ if node.era().is_blank() => "the cluster is not founded yet".into(),
                Some(leader) => format!("{leader} leads"),
                None => "no leader is heard".into(),
            },
        );
        if node.counters().journals_dropped > 0 {
            let dropped = "its journal lacked what it had acknowledged, so it joins as a newcomer";
            self.report_change("its journal", dropped.into());
        }
        let votes = if node.votes() {
            "it votes"
        } else {
            "it has no vote"
        };
        self.report_change("votes", votes.into());
        for at in 0..self.names.len() {
            // A configuration has at most 16.
            let board = BoardId(at as u8);
            if let Some(peer) = node.peer(board).filter(|_| board != self.own) {
                let name = self.name(board);
                let heard = if peer.heard { "hears" } else { "does not hear" };
                self.report_change(&name, format!("it {heard} {name}"));
            }
        }
    }
}
