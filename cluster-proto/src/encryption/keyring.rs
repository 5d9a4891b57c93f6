//! The keys of a party's sessions, and the rule for what it may send without one.

use core::sync::atomic::{AtomicBool, Ordering};

use spin::Mutex;
use vector::aead::{Key, Nonce, NotAuthentic};

use super::noise::{Origin, SessionKeys, nonce};
use super::peer::{Peer, Support};
use crate::bulk::frame::Addressee;
use crate::ids::{BoardId, Incarnation};
use crate::limits::{BOARDS, OPERATORS};
use crate::wire::frame::Party;

/// The tools whose keys a board keeps. They are more than its [`OPERATORS`] sessions, so that tools which displace one
/// another there need no new handshakes.
const TOOLS: usize = 4 * OPERATORS;
/// A slot for each board, and then those for tools.
pub(super) const SLOTS: usize = BOARDS + TOOLS;
/// A session that has sent so many frames is replaced. It can send as many again until that is done.
pub(super) const REKEY_FRAMES: u32 = 1 << 31;

/// An IPv4 address and a UDP port.
pub(crate) type Address = ([u8; 4], u16);

struct Session {
    /// Grows with each handshake of the initiator. It is never zero.
    number: u32,
    keys: SessionKeys,
    /// The counter of the next frame.
    sent: u32,
}

struct Slot {
    peer: Peer,
    /// Where its latest frame came from.
    address: Address,
    /// The value of [`Table::frames`] at that frame.
    heard: u64,
    /// The same at its latest frame or the latest use of its keys. A tool may be silent but for its stream.
    used: u64,
    /// The session to send under, and the one before or after it, under which the peer may be sending.
    sessions: [Option<Session>; 2],
}

struct Table {
    own: Option<Peer>,
    /// The `encrypt` setting.
    is_required: bool,
    /// Counts accepted frames, to find the tool that was heard last or longest ago.
    frames: u64,
    slots: [Option<Slot>; SLOTS],
}

/// Names the receiver of a frame.
#[derive(Clone, Copy)]
pub(super) enum Lookup {
    /// A board, or the tool with this number that was heard last.
    Party(Party),
    Incarnation(Incarnation),
}

/// How a frame with secrets may be sent.
pub(super) enum Protection {
    Clear,
    Sealed(Ticket),
    /// Not at all, for now.
    Withheld,
}

/// The right to seal one frame.
pub(super) struct Ticket {
    pub key: Key,
    pub key_id: u16,
    pub counter: u32,
    /// This party's number.
    pub sender: u8,
}

/// What [`Handshakes`](super::Handshakes) needs to know about a peer.
#[derive(Clone, Copy)]
pub(super) struct SlotStatus {
    pub own: Peer,
    pub peer: Peer,
    /// The number of the session to send under; zero for none.
    pub held: u32,
    /// Whether there is no session, or its counter is half used.
    pub needs_session: bool,
}

/// The session keys of one board, witness or tool. Any core may use it, and holds its lock only to copy a key.
///
/// A new one encrypts nothing. [`Agent::enable_encryption`](crate::agent::Agent::enable_encryption) starts it.
pub struct Keyring {
    /// False if no stream is encrypted, so that those in the clear take no lock.
    has_sealed_streams: AtomicBool,
    table: Mutex<Table>,
}

impl Default for Keyring {
    fn default() -> Self {
        Self::new()
    }
}

impl Keyring {
    /// The addressee of the streams that a board without a cluster [sends to itself](Self::connect_to_itself).
    pub const ITSELF: Addressee = Addressee::Board(BoardId(0));

    /// Creates a keyring that lets everything pass in the clear.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            has_sealed_streams: AtomicBool::new(false),
            table: Mutex::new(Table {
                own: None,
                is_required: false,
                frames: 0,
                slots: [const { None }; _],
            }),
        }
    }

    /// Forgets all peers, and starts to work for `own`.
    pub(super) fn reset(&self, own: Peer, is_required: bool) {
        let mut table = self.table.lock();
        (table.own, table.is_required) = (Some(own), is_required);
        table.slots.fill_with(|| None);
        self.has_sealed_streams
            .store(is_required, Ordering::Relaxed);
    }

    /// Makes a board without a cluster encrypt the streams that it sends to itself, under a random `key`.
    pub fn connect_to_itself(&self, key: Key) {
        let own = Peer {
            party: Party::Board(BoardId(0)),
            incarnation: Incarnation(1),
            support: Support::Streams,
        };
        self.reset(own, true);
        self.note(own, ([0; _], 0));
        let keys = SessionKeys {
            send: key,
            receive: key,
            origin: Origin::default(),
        };
        self.install(0, 1, keys, None);
    }

    /// What a board supports, if it has been heard.
    #[must_use]
    pub fn support(&self, board: BoardId) -> Option<Support> {
        let table = self.table.lock();
        let index = table.find(Lookup::Party(Party::Board(board)))?;
        table.slots[index].as_ref().map(|slot| slot.peer.support)
    }

    /// The addressee of a stream to the tool whose latest frame came from this IPv4 address and UDP port. Ask while its
    /// request is being handled. It is nobody if neither end wants encryption, so that such a stream needs no slot.
    #[must_use]
    pub fn tool_at(&self, address: [u8; 4], port: u16) -> Addressee {
        let table = self.table.lock();
        let found = table.latest_tool(&|slot| slot.address == (address, port));
        let slot = found.and_then(|index| table.slots[index].as_ref());
        slot.filter(|it| table.is_required || it.peer.support == Support::Streams)
            .map_or(Addressee::Nobody, |it| Addressee::Tool(it.peer.incarnation))
    }

    /// Records the sender of an authentic and fresh frame. Returns its slot, and whether it is new there.
    pub(super) fn note(&self, peer: Peer, address: Address) -> Option<(usize, bool)> {
        let table = &mut *self.table.lock();
        let index = match peer.party {
            Party::Board(board) => Some(board.at()).filter(|index| *index < BOARDS)?,
            Party::Operator(_) => table.latest_tool(&|slot| slot.peer == peer).or_else(|| {
                (BOARDS..SLOTS).min_by_key(|index| table.slots[*index].as_ref().map(|it| it.used))
            })?,
        };
        let entry = &mut table.slots[index];
        let is_new = entry.as_ref().is_none_or(|slot| slot.peer != peer);
        if is_new {
            *entry = None;
        }
        let slot = entry.get_or_insert(Slot {
            peer,
            address,
            heard: 0,
            used: 0,
            sessions: [None, None],
        });
        table.frames += 1;
        (slot.address, slot.heard, slot.used) = (address, table.frames, table.frames);
        if peer.support == Support::Streams {
            self.has_sealed_streams.store(true, Ordering::Relaxed);
        }
        Some((index, is_new))
    }

    pub(super) fn knows(&self, peer: &Peer) -> bool {
        let table = self.table.lock();
        table.slots.iter().flatten().any(|slot| slot.peer == *peer)
    }

    /// Makes this tool the one that its number stands for, so that the answer to its frame is sealed for it.
    pub(super) fn touch(&self, tool: &Peer) {
        let table = &mut *self.table.lock();
        table.frames += 1;
        let mut slots = table.slots[BOARDS..].iter_mut().flatten();
        if let Some(slot) = slots.find(|slot| slot.peer == *tool) {
            slot.heard = table.frames;
        }
    }

    /// `None` unless both sides make handshakes.
    pub(super) fn status(&self, index: usize) -> Option<SlotStatus> {
        let table = self.table.lock();
        let (own, slot) = (table.own?, table.slots.get(index)?.as_ref()?);
        let session = slot.sessions[0].as_ref();
        (own.support.encrypts() && slot.peer.support.encrypts()).then_some(SlotStatus {
            own,
            peer: slot.peer,
            held: session.map_or(0, |it| it.number),
            needs_session: session.is_none_or(|it| it.sent >= REKEY_FRAMES),
        })
    }

    /// Adds a session. The initiator sends under it at once. The responder passes the number of the one that the
    /// initiator has `held`, and goes on with that, since its response may get lost. One of a former cluster key is
    /// dropped at once, since the peer no longer takes frames under that.
    pub(super) fn install(&self, index: usize, number: u32, keys: SessionKeys, held: Option<u32>) {
        let Some(slot) = &mut self.table.lock().slots[index] else {
            return;
        };
        let cluster = keys.origin.cluster;
        let new = Some(Session {
            number,
            keys,
            sent: 0,
        });
        let [first, second] = core::mem::take(&mut slot.sessions);
        let is_held = |it: &Session| Some(it.number) == held && it.keys.origin.cluster == cluster;
        slot.sessions = match held {
            None => [new, first],
            Some(_) => match first.filter(is_held).or(second.filter(is_held)) {
                None => [new, None],
                kept => [kept, new],
            },
        };
    }

    /// Whether a sender is refused because it is a tool that cannot encrypt.
    pub(crate) fn refuses(&self, sender: &Peer) -> bool {
        matches!(sender.party, Party::Operator(_))
            && !sender.support.encrypts()
            && self.table.lock().is_required
    }

    /// Whether a message to a board would leave now.
    pub(super) fn is_ready(&self, board: BoardId) -> bool {
        let table = self.table.lock();
        let slot = table.slots[..BOARDS].get(board.at());
        slot.and_then(Option::as_ref)
            .is_some_and(|slot| slot.sessions[0].is_some() || table.allows_clear(&slot.peer))
    }

    #[inline]
    pub(super) fn has_sealed_streams(&self) -> bool {
        self.has_sealed_streams.load(Ordering::Relaxed)
    }

    /// Decides how to send a frame with secrets, and uses up a nonce if it is to be sealed. It is encrypted if either
    /// side supports at least `least`.
    pub(super) fn protect(&self, to: Option<Lookup>, least: Support) -> Protection {
        let table = &mut *self.table.lock();
        let Some(own) = table.own else {
            return Protection::Clear;
        };
        let index = to.and_then(|to| table.find(to));
        let peer = index.and_then(|index| Some(table.slots[index].as_ref()?.peer));
        let best = peer.map_or(own.support, |peer| peer.support.max(own.support));
        // A peer that is named and not known may be one that wants encryption.
        let is_unknown = to.is_some() && peer.is_none();
        let is_optional =
            least == Support::Streams && best < least && !table.is_required && !is_unknown;
        if is_optional || peer.is_some_and(|peer| table.allows_clear(&peer)) {
            return Protection::Clear;
        }
        let Some(slot) = index.and_then(|index| table.slots[index].as_mut()) else {
            return Protection::Withheld;
        };
        slot.used = table.frames;
        match &mut slot.sessions[0] {
            Some(session) if session.sent < u32::MAX => {
                session.sent += 1;
                Protection::Sealed(Ticket {
                    key: session.keys.send,
                    key_id: session.number as u16,
                    counter: session.sent - 1,
                    sender: own.party.number(),
                })
            }
            _ => Protection::Withheld,
        }
    }

    /// Calls `decrypt` with the key of the session that a frame names, without the lock. Returns the session's peer and
    /// origin if that succeeds. Two tools can have one number, and then each of their keys is tried.
    pub(super) fn open(
        &self,
        sender: Party,
        (key_id, counter): (u16, u32),
        decrypt: &mut dyn FnMut(&Key, &Nonce) -> Result<(), NotAuthentic>,
    ) -> Option<(Peer, Origin)> {
        let mut slots = match sender {
            Party::Board(board) => board.at()..BOARDS.min(board.at() + 1),
            Party::Operator(_) => BOARDS..SLOTS,
        };
        loop {
            let table = self.table.lock();
            let (index, found, key, is_newer) = slots.find_map(|index| {
                let slot = table.slots[index].as_ref()?;
                let mut sessions = slot.sessions.iter().flatten();
                let session =
                    sessions.find(|it| it.number as u16 == key_id && slot.peer.party == sender)?;
                let is_newer = slot.sessions[0].as_ref()?.number < session.number;
                let keys = &session.keys;
                Some((index, (slot.peer, keys.origin), keys.receive, is_newer))
            })?;
            drop(table);
            if decrypt(&key, &nonce(counter.into())).is_ok() {
                if is_newer {
                    self.confirm(index, &key);
                }
                if index >= BOARDS {
                    self.keep(index);
                }
                return Some(found);
            }
        }
    }

    /// Keeps a tool's slot from being evicted. During a restore or an import it sends nothing but a stream's frames.
    fn keep(&self, index: usize) {
        let table = &mut *self.table.lock();
        if let Some(slot) = &mut table.slots[index] {
            slot.used = table.frames;
        }
    }

    /// The initiator has used the newer session, so it has got the response.
    #[cold]
    fn confirm(&self, index: usize, key: &Key) {
        if let Some(slot) = &mut self.table.lock().slots[index]
            && let [Some(old), Some(new)] = &slot.sessions
            // Another core may have changed the sessions meanwhile.
            && (old.number < new.number && new.keys.receive == *key)
        {
            slot.sessions.swap(0, 1);
        }
    }

    /// The keys under which this party may be sending, for the simulator's oracle.
    #[cfg(feature = "mutations")]
    #[must_use]
    pub fn sending_keys(&self) -> heapless::Vec<Key, { 2 * SLOTS }> {
        let slots = &self.table.lock().slots;
        let sessions = slots.iter().flatten().flat_map(|it| &it.sessions);
        sessions.flatten().map(|it| it.keys.send).collect()
    }

    /// Pretends that all sessions have sent at least this many frames.
    #[cfg(any(test, feature = "mutations"))]
    pub fn advance_counters(&self, sent: u32) {
        let slots = &mut self.table.lock().slots;
        let sessions = slots.iter_mut().flatten().flat_map(|it| &mut it.sessions);
        sessions
            .flatten()
            .for_each(|it| it.sent = it.sent.max(sent));
    }
}

impl Table {
    fn heard(&self, index: usize) -> Option<u64> {
        self.slots[index].as_ref().map(|slot| slot.heard)
    }

    #[inline(never)]
    fn latest_tool(&self, matches: &dyn Fn(&Slot) -> bool) -> Option<usize> {
        let found = (BOARDS..SLOTS).filter(|it| self.slots[*it].as_ref().is_some_and(matches));
        found.max_by_key(|index| self.heard(*index))
    }

    #[inline]
    fn find(&self, peer: Lookup) -> Option<usize> {
        match peer {
            Lookup::Party(Party::Board(board)) => Some(board.at()).filter(|it| *it < BOARDS),
            Lookup::Party(tool) => self.latest_tool(&|slot| slot.peer.party == tool),
            Lookup::Incarnation(tool) => self.latest_tool(&|slot| slot.peer.incarnation == tool),
        }
    }

    /// Whether secrets go to `peer` unencrypted, because one side cannot do better.
    fn allows_clear(&self, peer: &Peer) -> bool {
        let can_encrypt = self.own.is_some_and(|own| own.support.encrypts());
        !(self.is_required || can_encrypt && peer.support.encrypts())
    }
}
