//! Turns each of the node's effects into a call on the host. Starts are only queued, since they may need images.

use super::Attention;
use super::peers::Destination;
use super::{AgentHost, EffectSink, PendingStart};
use crate::ids::{Epoch, GuestId};
use crate::node::{Effect, Local, Sink};
use crate::state::types::Reason;
use crate::wire::frame::{Party, Recipient};

impl<H: AgentHost<B, G, D>, const B: usize, const G: usize, const D: usize> Sink
    for EffectSink<'_, H, B, G, D>
{
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Send { to, frame } => self.send(to, frame),
            Effect::Persist { place, record } => self.host.persist(place, record),
            Effect::Start {
                guest,
                epoch,
                arrived,
            } => {
                if let Some(slot) = self.pending.get_mut(guest.at()) {
                    *slot = Some(PendingStart {
                        epoch,
                        frozen: false,
                        arrived,
                        since: self.now,
                    });
                }
            }
            Effect::Move {
                guest,
                epoch,
                id,
                to,
                downtime,
            } => {
                if let Some(at) = self.peers.find(Recipient::One(Party::Board(to))) {
                    self.host.send_guest(guest, epoch, id, to, at, downtime);
                }
            }
            Effect::Abandon { guest, epoch, id } => self.host.abandon_move(guest, epoch, id),
            Effect::Protect {
                guest,
                epoch,
                id,
                to,
                wanted,
            } => match self.peers.find(Recipient::One(Party::Board(to))) {
                Some(at @ Destination::One(_)) => {
                    self.host.protect((guest, epoch, id), (to, at), wanted)
                }
                // A guest's memory must not be multicast. Fail this standby, so that the leader tries the next board.
                _ => {
                    let reason = Reason::DestinationLost;
                    let failed = Local::Unbacked {
                        guest,
                        epoch,
                        id,
                        reason,
                    };
                    let is_queued = self.deferred.push_back(failed).is_ok();
                    assert!(is_queued, "more standbys have failed than there are guests");
                }
            },
            Effect::Unprotect { guest, epoch, id } => self.host.unprotect(guest, epoch, id),
            Effect::PressButton { guest, epoch } => {
                // The press wakes a guest, so this comes first.
                let attention = self.host.attention(guest, epoch);
                let failure = match (self.host.press_power_button(guest, epoch), attention) {
                    (false, _) => Some(Local::NoButton { guest, epoch }),
                    (true, Attention::Listening) => None,
                    (true, Attention::NotListening | Attention::Dead) => {
                        Some(Local::PressUnheard {
                            guest,
                            epoch,
                            is_dead: attention == Attention::Dead,
                        })
                    }
                };
                // If the queue is full, a later press reports it, or the guest gets its whole time.
                let _ = failure.map(|it| self.deferred.push_back(it));
            }
            Effect::Withdraw { address, vlan } => self.host.withdraw_address(address, vlan),
            Effect::Renew { guest, from, to } => self.host.renew(guest, from, to),
            Effect::Freeze { guest, epoch } => match self.pending_start(guest, epoch) {
                Some(pending) => pending.frozen = true,
                None => self.host.freeze(guest, epoch),
            },
            Effect::Resume { guest, epoch } => {
                let now = self.now;
                match self.pending_start(guest, epoch) {
                    // No start was tried while the guest was frozen, so that time does not count.
                    Some(pending) => (pending.frozen, pending.since) = (false, now),
                    None => self.host.resume(guest, epoch),
                }
            }
            Effect::Destroy { guest, epoch } => {
                if self.pending_start(guest, epoch).is_none() {
                    return self.host.destroy(guest, epoch);
                }
                self.pending[guest.at()] = None;
                let gone = Local::Gone {
                    guest,
                    epoch,
                    reason: Reason::Operator,
                };
                // The queue is emptied after every input, and an input destroys each guest at most once.
                let is_queued = self.deferred.push_back(gone).is_ok();
                assert!(is_queued, "more guests are gone than there are");
            }
            // The agent repeats its own operations until the cluster state shows them, and ignores their outcomes.
            Effect::Answer { .. } => {}
            Effect::Parcel { from, bytes } => {
                self.inbox.from = Some(from);
                self.inbox.length = bytes.len();
                self.inbox.bytes[..bytes.len()].copy_from_slice(bytes);
            }
        }
    }
}

impl<H: AgentHost<B, G, D>, const B: usize, const G: usize, const D: usize>
    EffectSink<'_, H, B, G, D>
{
    /// Every frame of the node leaves here, encrypted if it has to be.
    #[inline(never)]
    fn send(&mut self, to: Recipient, frame: &[u8]) {
        let Some(destination) = self.peers.find(to) else {
            return;
        };
        let mut buffer = None;
        let prepared = match self.host.keyring() {
            Some(keyring) => keyring.prepare(to, frame, &mut buffer),
            None => Some(frame),
        };
        if let Some(frame) = prepared {
            self.host.send(destination, frame);
        }
    }

    fn pending_start(&mut self, guest: GuestId, epoch: Epoch) -> Option<&mut PendingStart> {
        let pending = self.pending.get_mut(guest.at())?.as_mut()?;
        (pending.epoch == epoch).then_some(pending)
    }
}
