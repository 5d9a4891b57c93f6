//! A board around a node: its clock, its disk, its copies of guests, and its death.

use std::collections::VecDeque;
use std::rc::Rc;

use cluster_proto::ids::{BoardId, Epoch, Era, GuestId, Incarnation, Micros, MigrationId};
use cluster_proto::node::{Effect, Journal, Node, Sink};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{Outcome, Protection, RequestId};
use cluster_proto::wire::auth::{Authenticator, IncarnationKey, TAG};
use cluster_proto::wire::frame::Recipient;

/// Boards of a simulated cluster at most.
pub const BOARDS: usize = 16;
/// Guests.
pub const GUESTS: usize = 6;
/// Volumes.
pub const VOLUMES: usize = 4;
/// Log entries: few, so that logs fill up and snapshots happen.
pub const LOG: usize = 32;
/// The node that campaigns run.
pub type SimNode = Node<QuickTag, BOARDS, GUESTS, VOLUMES, LOG>;

/// A keyed checksum in the place of the cipher. It binds the same things (key, sender, life, sequence number, every
/// byte), and costs little; what a campaign tests is not the cipher.
#[derive(Clone, Debug, Hash)]
pub struct QuickTag {
    key: u64,
}

fn mix(sum: u64, word: u64) -> u64 {
    let product = u128::from(sum ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    (product as u64) ^ ((product >> 64) as u64)
}

impl Authenticator for QuickTag {
    const BLANK: Self = Self { key: 0 };

    fn set_key(&mut self, key: &[u8; 32]) {
        self.key = key
            .iter()
            .fold(1, |sum, byte| mix(sum, u64::from(*byte) + 1));
    }

    fn life(&self, sender: u8, incarnation: Incarnation) -> IncarnationKey {
        let mut life = IncarnationKey::default();
        let word = mix(mix(self.key, u64::from(sender) + 1), incarnation.0);
        life.0[..8].copy_from_slice(&word.to_le_bytes());
        life
    }

    fn tag(&self, life: &IncarnationKey, bytes: &[u8]) -> [u8; TAG] {
        let mut key = [0; 8];
        key.copy_from_slice(&life.0[..8]);
        let mut sum = mix(u64::from_le_bytes(key), 3);
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            sum = mix(sum.wrapping_add(1), u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        sum = mix(
            sum.wrapping_add(2),
            u64::from_le_bytes(last) ^ bytes.len() as u64,
        );
        let mut tag = [0; TAG];
        tag[..8].copy_from_slice(&sum.to_le_bytes());
        tag[8..].copy_from_slice(&mix(sum, 7).to_le_bytes());
        tag
    }
}

/// An effect that outlives the call that made it.
#[derive(Clone, Debug)]
pub enum Work {
    /// A frame for the network.
    Send(Recipient, Rc<[u8]>),
    /// A record for the disk.
    Persist(Journal, Vec<u8>),
    /// Start a copy, from what a move brought or from images.
    Start(GuestId, Epoch, Option<MigrationId>),
    /// Move a copy to a board.
    Move(GuestId, Epoch, MigrationId, BoardId),
    /// Keep a copy up to date on a board.
    Protect(GuestId, MigrationId, BoardId, Protection),
    /// Nothing waits for that any more.
    Unprotect(GuestId, MigrationId),
    /// A move is off.
    Abandon(GuestId, MigrationId),
    /// A copy that was stopped for its hand-over stays, in another epoch.
    Renew(GuestId, Epoch, Epoch),
    /// Freeze a copy.
    Freeze(GuestId, Epoch),
    /// Let a copy go on.
    Resume(GuestId, Epoch),
    /// Destroy a copy.
    Destroy(GuestId, Epoch),
    /// Press a copy's power button.
    PressButton(GuestId, Epoch),
    /// Stop announcing a service address.
    Withdraw(Address),
    /// An answer to the operator.
    Answer(RequestId, Outcome),
}

/// Collects effects.
#[derive(Debug, Default)]
pub struct EffectQueue(pub Vec<Work>);

impl Sink for EffectQueue {
    fn emit(&mut self, effect: Effect<'_>) {
        self.0.push(match effect {
            Effect::Send { to, frame } => Work::Send(to, frame.into()),
            Effect::Persist { place, record } => Work::Persist(place, record.to_vec()),
            Effect::Start {
                guest,
                epoch,
                arrived,
            } => Work::Start(guest, epoch, arrived),
            Effect::Move {
                guest,
                epoch,
                id,
                to,
                ..
            } => Work::Move(guest, epoch, id, to),
            Effect::Abandon { guest, id, .. } => Work::Abandon(guest, id),
            Effect::Protect {
                guest,
                id,
                to,
                wanted,
                ..
            } => Work::Protect(guest, id, to, wanted),
            Effect::Unprotect { guest, id, .. } => Work::Unprotect(guest, id),
            Effect::Renew { guest, from, to } => Work::Renew(guest, from, to),
            Effect::Freeze { guest, epoch } => Work::Freeze(guest, epoch),
            Effect::Resume { guest, epoch } => Work::Resume(guest, epoch),
            Effect::Destroy { guest, epoch } => Work::Destroy(guest, epoch),
            Effect::PressButton { guest, epoch } => Work::PressButton(guest, epoch),
            Effect::Answer { id, outcome } => Work::Answer(id, outcome),
            Effect::Withdraw { address, vlan } => Work::Withdraw(Address { address, vlan }),
            // What goes beside the protocol decides nothing.
            Effect::Parcel { .. } => return,
        });
    }
}

/// A clock that drifts: local time as a function of true time, in microseconds.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Local time at true time zero.
    pub base: u64,
    /// By how much it is fast, in parts per million; negative: slow.
    pub ppm: i64,
}

impl Clock {
    /// The longest uptime with which a run begins: ten years.
    pub const MAX_BASE: u64 = 3_653 * 86_400 * 1_000_000;

    /// Local time at true time `t`.
    #[must_use]
    pub fn local(&self, t: u64) -> Micros {
        let drift = i128::from(t) * i128::from(self.ppm) / 1_000_000;
        Micros(self.base.wrapping_add(t).wrapping_add_signed(drift as i64))
    }

    /// The first true time at which the local time is at least `local`.
    #[must_use]
    pub fn when(&self, local: Micros) -> u64 {
        let span = i128::from(local.0) - i128::from(self.base);
        let mut t = (span * 1_000_000 / (1_000_000 + i128::from(self.ppm))).max(0) as u64;
        while self.local(t) < local {
            t += 1;
        }
        t
    }
}

/// A disk with a journal on it.
#[derive(Clone, Debug, Default, Hash)]
pub struct Disk {
    /// The complete journal.
    pub records: Vec<Vec<u8>>,
    /// One that was begun beside it.
    pub begun: Option<Vec<Vec<u8>>>,
    /// Whether it takes no more until its board is switched on again.
    pub broken: bool,
    /// If it acknowledges writes and keeps none: the journal that it has after a power cut.
    pub kept: Option<Vec<Vec<u8>>>,
}

impl Disk {
    /// Makes a record durable.
    pub fn write(&mut self, place: Journal, record: Vec<u8>) {
        match place {
            Journal::Begin => self.begun = Some(vec![record]),
            Journal::Append => match &mut self.begun {
                Some(begun) => begun.push(record),
                None => self.records.push(record),
            },
            Journal::Complete => {
                if let Some(mut begun) = self.begun.take() {
                    begun.push(record);
                    self.records = begun;
                }
            }
        }
    }

    /// The power fails while `record` is being written: part of it is there, and zeros where the rest was to be.
    pub fn tear(&mut self, place: Journal, record: &[u8]) {
        if place == Journal::Append && self.begun.is_none() {
            let mut torn = record.to_vec();
            torn[record.len() / 2..].fill(0);
            self.records.push(torn);
        }
    }

    /// A bit of the last record is another when it is read again.
    pub fn damage(&mut self) {
        if let Some(byte) = self.records.last_mut().and_then(|it| it.first_mut()) {
            *byte ^= 1;
        }
    }

    /// What a boot finds.
    pub fn find(&mut self) -> Vec<Vec<u8>> {
        (self.begun, self.broken) = (None, false);
        self.records.clone()
    }
}

/// A record on its way to the disk.
#[derive(Clone, Debug)]
pub struct Writing {
    /// When it was given to the disk.
    pub since: u64,
    /// When it is there.
    pub at: u64,
    /// Where it belongs.
    pub place: Journal,
    /// Its bytes.
    pub record: Vec<u8>,
}

/// A copy of a guest on a board, as its driver sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Running {
    /// In which epoch.
    pub epoch: Epoch,
    /// Whether its processors are stopped.
    pub frozen: bool,
    /// The move that is being carried out with it.
    pub moved: Option<MigrationId>,
    /// Whether its processors are stopped for its hand-over.
    pub stopped: bool,
    /// The guest's state: how often it has had effects since it was started from its images.
    pub count: u64,
    /// Where its output waits, while it has a standby.
    pub gate: Option<Gate>,
}

impl Running {
    /// One that begins to run.
    #[must_use]
    pub fn new(epoch: Epoch, count: u64) -> Self {
        Self {
            epoch,
            frozen: false,
            moved: None,
            stopped: false,
            count,
            gate: None,
        }
    }
}

/// A copy that a move has brought, and that does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrived {
    /// In which history.
    pub era: Era,
    /// In which epoch.
    pub epoch: Epoch,
    /// Which move.
    pub id: MigrationId,
    /// The guest's state.
    pub count: u64,
}

/// A board.
pub struct Machine {
    /// The protocol.
    pub node: Box<SimNode>,
    /// Whether it has power.
    pub on: bool,
    /// How often it has booted.
    pub life: u64,
    /// It does nothing before this true time.
    pub paused_until: u64,
    /// Its clock.
    pub clock: Clock,
    /// The true time of the wake-up that counts.
    pub wake_at: u64,
    /// Its disk, if it has one.
    pub disk: Option<Disk>,
    /// What the disk has yet to write.
    pub writing: VecDeque<Writing>,
    /// Records that are there, and of which the node does not know yet.
    pub written: u32,
    /// Its copies of guests.
    pub copies: [Option<Running>; GUESTS],
    /// Copies that moves have brought.
    pub arrived: [Option<Arrived>; GUESTS],
    /// Copies that it keeps as the standby of others' guests.
    pub standbys: [Option<StandbyCopy>; GUESTS],
    /// Guests that a tool is to bring from a file, and in which epoch.
    pub awaited: [Option<Epoch>; GUESTS],
    /// Whether it is a witness.
    pub witness: bool,
}

impl Machine {
    /// A board without power.
    #[must_use]
    pub fn new(clock: Clock, disk: bool, witness: bool) -> Self {
        Self {
            node: Box::new(SimNode::new()),
            on: false,
            life: 0,
            paused_until: 0,
            clock,
            wake_at: 0,
            disk: disk.then(Disk::default),
            writing: VecDeque::new(),
            written: 0,
            copies: [None; GUESTS],
            arrived: [None; GUESTS],
            standbys: [None; GUESTS],
            awaited: [None; GUESTS],
            witness,
        }
    }
}

/// The epoch in which a board's copy of a guest may have effects now, by its own clock and whether or not it is awake.
pub(crate) fn effective(machine: &Machine, guest: usize, now: u64) -> Option<Epoch> {
    let copy = machine.copies[guest].filter(|copy| !copy.frozen && !copy.stopped)?;
    let permit = machine
        .node
        .permit(GuestId(guest as u16), machine.clock.local(now))?;
    (permit.epoch() == copy.epoch).then_some(copy.epoch)
}

/// Where a guest's output waits for its standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gate {
    /// By which order.
    pub id: MigrationId,
    /// Up to which state output may leave; none: all may.
    pub cleared: Option<u64>,
    /// How many checkpoints were acknowledged.
    pub safe: u32,
    /// Whether the standby was given up.
    pub is_given_up: bool,
}

/// A standby's copy of a guest. Memory has two halves, each of which shows the state in which it was copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbyCopy {
    /// In which history.
    pub era: Era,
    /// In which epoch.
    pub epoch: Epoch,
    /// By which order.
    pub id: MigrationId,
    /// What the operator was promised.
    pub wanted: Protection,
    /// What has come and is not applied.
    pub staged: [Option<u64>; 2],
    /// The copy.
    pub memory: [Option<u64>; 2],
}

impl StandbyCopy {
    /// Applies what is staged, if that is a whole checkpoint.
    pub fn apply(&mut self) {
        if self.staged.iter().all(Option::is_some) {
            self.memory = std::mem::take(&mut self.staged);
        }
    }
}

/// An IPv4 address in a VLAN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The address.
    pub address: [u8; 4],
    /// `None` for the untagged network.
    pub vlan: Option<u16>,
}

/// The cluster state with the simulator's capacities.
pub(crate) type SimState = ClusterState<BOARDS, GUESTS, VOLUMES>;
