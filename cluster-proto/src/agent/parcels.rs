//! What boards and tools tell one another beside the protocol, as it comes.

use super::hands::Hands;
use super::{Agent, Out, node_and_out};
use crate::ids::GuestId;
use crate::limits::MAX_DEVICE_SPEC;
use crate::service::cards::MAX_CARDS;
use crate::service::contents::CHUNK_PIECE;
use crate::service::load::{MAX_COUNTS, MAX_COURSES, MAX_LOAD};
use crate::service::volumes::VolumeOrder;
use crate::service::{
    CONSOLE_BYTES, Parcel, WINDOW, checkpoints, damage, overlays, silent, volumes,
};
use crate::wire::auth::Authenticator;
use crate::wire::codec::{Wire, Writer, whole};
use crate::wire::frame::{MAX_BODY, Party, Recipient};

/// What there is, encoded; no bytes if there is nothing.
pub(super) fn written<'a, T: Wire>(what: Option<&T>, room: &'a mut [u8]) -> &'a [u8] {
    let mut to = Writer::new(&mut *room);
    let fits = what.is_none_or(|what| what.put(&mut to).is_ok());
    assert!(fits, "there is room for the most that a guest can have");
    let length = to.used();
    &room[..length]
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Opens the parcel in the inbox.
    pub(super) fn open<H: Hands<B, G, D>>(&mut self, from: Party, hands: &mut H) {
        let bytes = self.inbox.bytes;
        match Parcel::get(&bytes[..self.inbox.length]) {
            Ok(Parcel::Listen { guest, from: since }) => {
                let mut said = [0; CONSOLE_BYTES];
                match hands.listen(guest, since, &mut said) {
                    Some((from_byte, length)) => {
                        let bytes = &said[..length];
                        let said = Parcel::Said {
                            guest,
                            from: from_byte,
                            bytes,
                        };
                        self.post(from, &said, hands);
                    }
                    None => self.post(from, &Parcel::Elsewhere { guest }, hands),
                }
            }
            Ok(Parcel::Type { guest, bytes }) => {
                if !hands.type_in(guest, bytes) {
                    self.post(from, &Parcel::Elsewhere { guest }, hands);
                }
            }
            Ok(
                request @ (Parcel::Input { .. } | Parcel::AskLog { .. } | Parcel::AskAlert { .. }),
            ) => self.on_console_request(from, &request, hands),
            Ok(Parcel::Follow { guest }) => {
                let progress = hands.progress(guest);
                self.post(from, &Parcel::Goes { guest, progress }, hands);
            }
            Ok(Parcel::AskGear { guest }) => {
                let mut room = [0; MAX_DEVICE_SPEC];
                let device_spec = written(
                    hands.gear(guest, self.node.cluster_state()).as_ref(),
                    &mut room,
                );
                self.post(
                    from,
                    &Parcel::Geared {
                        guest,
                        gear: device_spec,
                    },
                    hands,
                );
            }
            Ok(Parcel::AskCards { guest }) => {
                let mut room = [0; MAX_CARDS];
                let cards = written(hands.cards(guest).as_ref(), &mut room);
                self.post(from, &Parcel::Counted { guest, cards }, hands);
            }
            Ok(Parcel::AskService { service }) => self.send_service_report(from, service, hands),
            Ok(Parcel::AskAddresses { guest }) => self.send_learned_addresses(from, guest, hands),
            Ok(Parcel::AskAsleep {}) => {
                // The cluster state has no more guests than there are bits.
                let asleep = (0..G as u16).filter(|&guest| hands.is_asleep(GuestId(guest)));
                let guests = asleep.fold(0, |all, guest| all | 1 << guest);
                self.post(from, &Parcel::Asleep { guests }, hands);
            }
            Ok(Parcel::Wake { guest }) => {
                let answer = match hands.wake(guest) {
                    true => Parcel::Awake { guest },
                    false => Parcel::Elsewhere { guest },
                };
                self.post(from, &answer, hands);
            }
            Ok(Parcel::AskSilent {}) => {
                let mut room = [0; silent::MAX_BYTES];
                let guests = written(Some(&hands.silent()), &mut room);
                self.post(from, &Parcel::Silent { guests }, hands);
            }
            Ok(Parcel::AskCheckpoints {}) => {
                let mut room = [0; checkpoints::MAX_BYTES];
                let guests = written(Some(&hands.checkpoints()), &mut room);
                self.post(from, &Parcel::Checkpoints { guests }, hands);
            }
            Ok(Parcel::AskFull {}) => {
                let mut room = [0; overlays::MAX_BYTES];
                let disks = written(Some(&hands.full_disks()), &mut room);
                self.post(from, &Parcel::Full { disks }, hands);
            }
            Ok(Parcel::AskVolumes { from: first }) => {
                let mut room = [0; volumes::MAX_BYTES];
                let volumes = written(hands.volumes(first).as_ref(), &mut room);
                self.post(from, &Parcel::Volumes { volumes }, hands);
            }
            Ok(Parcel::AskDamage { from: first }) => {
                let mut room = [0; damage::MAX_BYTES];
                let page = written(Some(&hands.damage(first)), &mut room);
                self.post(from, &Parcel::Damage { from: first, page }, hands);
            }
            Ok(Parcel::AskRenewals {}) => {
                let mut room = [0; volumes::MAX_RENEWALS];
                let renewals = written(Some(&hands.renewals()), &mut room);
                self.post(from, &Parcel::Renewals { renewals }, hands);
            }
            Ok(Parcel::Compare { guest, id, mends }) => {
                if let Party::Operator(_) = from {
                    let state = hands.compare_volumes(guest, id, mends);
                    self.post(from, &Parcel::Compared { id, state }, hands);
                }
            }
            Ok(Parcel::AskUnstarted { guest }) => {
                let why = hands.unstarted(guest);
                let why = why.as_bytes();
                self.post(from, &Parcel::Unstarted { guest, why }, hands);
            }
            Ok(Parcel::Volume { order }) => {
                if let (Party::Operator(_), Ok(order)) = (from, whole::<VolumeOrder>(order)) {
                    let (id, state) = (order.id, hands.change_volume(&order));
                    self.post(from, &Parcel::VolumeIs { id, state }, hands);
                }
            }
            Ok(Parcel::Contents {
                id,
                chunk,
                piece,
                asks,
                bytes,
            }) => {
                if let Party::Operator(_) = from {
                    let state = hands.fill_volume(id, (chunk, piece), bytes);
                    if asks {
                        self.post(from, &Parcel::VolumeIs { id, state }, hands);
                    }
                }
            }
            Ok(Parcel::AskContents { id, chunk, pieces }) => {
                if let Party::Operator(_) = from {
                    self.give_contents(from, id, (chunk, pieces), hands);
                }
            }
            Ok(Parcel::AskHealth {}) => {
                if let Party::Operator(_) = from {
                    let health = hands.health();
                    self.post(from, &Parcel::Health { health }, hands);
                }
            }
            Ok(Parcel::AskLoad {}) => {
                let mut room = [0; MAX_LOAD];
                let load = written(self.load(self.node.board()), &mut room);
                self.post(from, &Parcel::Load { load }, hands);
            }
            Ok(Parcel::Load { load }) => self.hear_load(from, load),
            Ok(Parcel::AskCourses {}) => {
                let mut room = [0; MAX_COURSES];
                let courses = written(Some(self.loads.courses()), &mut room);
                self.post(from, &Parcel::Courses { courses }, hands);
            }
            Ok(Parcel::AskCounts { guest }) => {
                let mut room = [0; MAX_COUNTS];
                let counts = written(hands.counts(guest).as_ref(), &mut room);
                self.post(from, &Parcel::Counts { guest, counts }, hands);
            }
            Ok(Parcel::AskImage { tool, seconds }) => {
                let tool = self.upgrades.ask(self.now, tool, seconds);
                let id = hands.image();
                self.post(from, &Parcel::Image { id, tool }, hands);
            }
            Ok(Parcel::Card { step, digest, seal }) => {
                if let Party::Operator(_) = from {
                    let state = hands.card(step, &digest, &seal);
                    self.post(from, &Parcel::CardIs { state }, hands);
                }
            }
            Ok(Parcel::Save { guest, epoch, id }) => {
                let at = self.book.find(Recipient::One(from));
                if let (Party::Operator(_), Some(at), true) = (from, at, id.is_of_file())
                    && let Some(why) = hands.save(guest, epoch, id, at)
                {
                    self.post(from, &Parcel::NotSaved { guest, id, why }, hands);
                }
            }
            // A board has no use for an answer to what only tools ask.
            Ok(
                Parcel::Said { .. }
                | Parcel::Elsewhere { .. }
                | Parcel::InputAck { .. }
                | Parcel::Log { .. }
                | Parcel::Alert { .. }
                | Parcel::Goes { .. }
                | Parcel::Geared { .. }
                | Parcel::Counted { .. }
                | Parcel::Asleep { .. }
                | Parcel::Awake { .. }
                | Parcel::Silent { .. }
                | Parcel::Courses { .. }
                | Parcel::Counts { .. }
                | Parcel::Image { .. }
                | Parcel::CardIs { .. }
                | Parcel::Volumes { .. }
                | Parcel::VolumeIs { .. }
                | Parcel::Renewals { .. }
                | Parcel::Compared { .. }
                | Parcel::Unstarted { .. }
                | Parcel::Full { .. }
                | Parcel::Checkpoints { .. }
                | Parcel::Damage { .. }
                | Parcel::Health { .. }
                | Parcel::Service { .. }
                | Parcel::Addresses { .. }
                | Parcel::NotSaved { .. },
            )
            | Err(_) => {}
            Ok(parcel @ (Parcel::Time { .. } | Parcel::AskTime {})) => {
                self.on_time_parcel(from, &parcel, hands);
            }
            Ok(parcel) => self.on_image_parcel(from, &parcel, hands),
        }
    }

    /// Sends what a volume holds from a chunk on: as many of the wanted pieces as a session has room for, and which there are.
    fn give_contents<H: Hands<B, G, D>>(
        &mut self,
        to: Party,
        id: u64,
        (from, wanted): (u32, u64),
        hands: &mut H,
    ) {
        let state = hands.seek_volume(id, from);
        if let Some(found) = state.gathered.filter(|it| it.has_room) {
            let chunk = found.chunk;
            let wanted = if chunk == from { wanted } else { u64::MAX };
            let pieces = (0..u64::BITS as u8).filter(|it| found.missing & wanted & 1 << it != 0);
            for piece in pieces.take(WINDOW as usize) {
                let mut bytes = [0; CHUNK_PIECE];
                hands.read_volume(id, piece, &mut bytes);
                let contents = Parcel::Contents {
                    id,
                    chunk,
                    piece,
                    asks: false,
                    bytes: &bytes,
                };
                self.post(to, &contents, hands);
            }
        }
        self.post(to, &Parcel::VolumeIs { id, state }, hands);
    }

    /// Sends a parcel.
    pub(super) fn post<H: Hands<B, G, D>>(
        &mut self,
        to: Party,
        parcel: &Parcel<'_>,
        hands: &mut H,
    ) {
        let mut room = [0; MAX_BODY];
        let mut writer = Writer::new(&mut room);
        let fits = parcel.put(&mut writer).is_ok();
        assert!(fits, "every parcel fits a frame");
        let (node, out) = node_and_out!(self, hands);
        node.send_service_message(to, writer.bytes(), out);
    }
}
