//! What boards and tools tell one another beside the protocol, as it comes.

use super::host::AgentHost;
use super::{Agent, EffectSink, node_and_out};
use crate::ids::GuestSet;
use crate::service::load::{MAX_COUNTS, MAX_HISTORIES, MAX_LOAD};
use crate::service::nics::MAX_NIC_COUNTERS;
use crate::service::{
    CONSOLE_BYTES, ServiceMessage, checkpoints, damage, overlays, resyncs, silent,
};
use crate::wire::auth::Authenticator;
use crate::wire::codec::{Wire, Writer};
use crate::wire::frame::{MAX_BODY, Party, Recipient};

/// What there is, encoded; no bytes if there is nothing.
pub(super) fn encode_optional<'a, T: Wire>(what: Option<&T>, buffer: &'a mut [u8]) -> &'a [u8] {
    let mut to = Writer::new(&mut *buffer);
    let fits = what.is_none_or(|what| what.put(&mut to).is_ok());
    assert!(fits, "there is room for the most that a guest can have");
    let length = to.used();
    &buffer[..length]
}

impl<A: Authenticator, const B: usize, const G: usize, const D: usize, const L: usize>
    Agent<A, B, G, D, L>
{
    /// Opens the service message in the inbox.
    pub(super) fn dispatch_message<H: AgentHost<B, G, D>>(&mut self, from: Party, host: &mut H) {
        let bytes = self.inbox.bytes;
        match ServiceMessage::get(&bytes[..self.inbox.length]) {
            Ok(ServiceMessage::Listen { guest, from: since }) => {
                let mut said = [0; CONSOLE_BYTES];
                match host.listen(guest, since, &mut said) {
                    Some((from_byte, length)) => {
                        let bytes = &said[..length];
                        let said = ServiceMessage::Said {
                            guest,
                            from: from_byte,
                            bytes,
                        };
                        self.send_message(from, &said, host);
                    }
                    None => self.send_message(from, &ServiceMessage::Elsewhere { guest }, host),
                }
            }
            Ok(
                request @ (ServiceMessage::Input { .. }
                | ServiceMessage::AskLog { .. }
                | ServiceMessage::AskAlert { .. }),
            ) => self.on_console_request(from, &request, host),
            Ok(
                request @ (ServiceMessage::AskDisk {}
                | ServiceMessage::AskArchived { .. }
                | ServiceMessage::AskDatasets { .. }
                | ServiceMessage::AskMedia { .. }
                | ServiceMessage::Job { .. }
                | ServiceMessage::CancelJob { .. }),
            ) => self.on_disk_request(from, &request, host),
            Ok(
                message @ (ServiceMessage::Diagnose { .. }
                | ServiceMessage::AskEcho { .. }
                | ServiceMessage::Echo { .. }),
            ) => self.on_diagnostic_message(from, &message, host),
            Ok(ServiceMessage::Follow { guest }) => {
                let progress = host.progress(guest);
                self.send_message(from, &ServiceMessage::Goes { guest, progress }, host);
            }
            Ok(ServiceMessage::AskCards { guest }) => {
                let mut buffer = [0; MAX_NIC_COUNTERS];
                let cards = encode_optional(host.cards(guest).as_ref(), &mut buffer);
                self.send_message(from, &ServiceMessage::Counted { guest, cards }, host);
            }
            Ok(ServiceMessage::AskService { service }) => {
                self.send_service_report(from, service, host)
            }
            Ok(ServiceMessage::AskAddresses { guest }) => {
                self.send_learned_addresses(from, guest, host)
            }
            Ok(ServiceMessage::AskSuspended {}) => {
                let slots = GuestSet::ALL.iter().take(self.node.copy_slots());
                let guests: GuestSet = slots.filter(|it| host.is_asleep(*it)).collect();
                self.send_message(from, &ServiceMessage::Suspended { guests }, host);
            }
            Ok(ServiceMessage::Wake { guest }) => {
                let answer = match host.wake(guest) {
                    true => ServiceMessage::Awake { guest },
                    false => ServiceMessage::Elsewhere { guest },
                };
                self.send_message(from, &answer, host);
            }
            Ok(
                request @ (ServiceMessage::AskGuestAgent { .. }
                | ServiceMessage::TellInit { .. }
                | ServiceMessage::AskLastOutput { .. }),
            ) => self.on_guest_agent_request(from, &request, host),
            Ok(ServiceMessage::AskSilent {}) => {
                let mut buffer = [0; silent::MAX_BYTES];
                let guests = encode_optional(Some(&host.silent()), &mut buffer);
                self.send_message(from, &ServiceMessage::Silent { guests }, host);
            }
            Ok(ServiceMessage::AskGuestHealth {}) => {
                self.send_guest_health(from, &host.guest_health(), host)
            }
            Ok(ServiceMessage::GuestHealth { guests }) => self.on_guest_health(from, guests),
            Ok(ServiceMessage::AskCheckpoints {}) => {
                let mut buffer = [0; checkpoints::MAX_BYTES];
                let guests = encode_optional(Some(&host.checkpoints()), &mut buffer);
                self.send_message(from, &ServiceMessage::Checkpoints { guests }, host);
            }
            Ok(ServiceMessage::AskFull {}) => {
                let mut buffer = [0; overlays::MAX_BYTES];
                let disks = encode_optional(Some(&host.full_disks()), &mut buffer);
                self.send_message(from, &ServiceMessage::Full { disks }, host);
            }
            Ok(ServiceMessage::AskDamage { from: first }) => {
                let mut buffer = [0; damage::MAX_BYTES];
                let page = encode_optional(Some(&host.damage(first)), &mut buffer);
                self.send_message(from, &ServiceMessage::Damage { from: first, page }, host);
            }
            Ok(ServiceMessage::AskRenewals {}) => {
                let mut buffer = [0; resyncs::MAX_RESYNCS];
                let renewals = encode_optional(Some(&host.renewals()), &mut buffer);
                self.send_message(from, &ServiceMessage::Renewals { renewals }, host);
            }
            Ok(ServiceMessage::Compare {
                guest,
                id,
                mends: repairs,
            }) => {
                if let Party::Operator(_) = from {
                    let state = host.compare_volumes(guest, id, repairs);
                    self.send_message(from, &ServiceMessage::Compared { id, state }, host);
                }
            }
            Ok(ServiceMessage::AskUnstarted { guest }) => {
                let why = host.unstarted(guest);
                let why = why.as_bytes();
                self.send_message(from, &ServiceMessage::Unstarted { guest, why }, host);
            }
            Ok(ServiceMessage::AskHealth {}) => {
                if let Party::Operator(_) = from {
                    let health = host.health();
                    self.send_message(from, &ServiceMessage::Health { health }, host);
                }
            }
            Ok(ServiceMessage::AskLoad {}) => {
                let mut buffer = [0; MAX_LOAD];
                let load = encode_optional(self.load(self.node.board()), &mut buffer);
                self.send_message(from, &ServiceMessage::Load { load }, host);
            }
            Ok(ServiceMessage::Load { load }) => self.on_load_report(from, load),
            Ok(ServiceMessage::AskCourses {}) => {
                let mut buffer = [0; MAX_HISTORIES];
                let courses = encode_optional(Some(self.loads.history()), &mut buffer);
                self.send_message(from, &ServiceMessage::Courses { courses }, host);
            }
            Ok(ServiceMessage::AskCounts { guest }) => {
                let mut buffer = [0; MAX_COUNTS];
                let counts = encode_optional(host.counts(guest).as_ref(), &mut buffer);
                self.send_message(from, &ServiceMessage::Counts { guest, counts }, host);
            }
            Ok(ServiceMessage::AskImage { tool, seconds }) => {
                let tool = self.upgrade_lock.acquire(self.now, tool, seconds);
                let id = host.image();
                self.send_message(from, &ServiceMessage::Image { id, tool }, host);
            }
            Ok(ServiceMessage::Card { step, digest, seal }) => {
                if let Party::Operator(_) = from {
                    let state = host.card(step, &digest, &seal);
                    self.send_message(from, &ServiceMessage::CardIs { state }, host);
                }
            }
            Ok(ServiceMessage::Repacked { package }) => {
                if let Party::Operator(_) = from {
                    self.node.adopt_package(&package);
                }
            }
            Ok(ServiceMessage::Save { guest, epoch, id }) => {
                let at = self.peers.find(Recipient::One(from));
                if let (Party::Operator(_), Some(at), true) = (from, at, id.is_of_file())
                    && let Some(why) = host.save(guest, epoch, id, at, self.node.key_tag_of(from))
                {
                    self.send_message(from, &ServiceMessage::NotSaved { guest, id, why }, host);
                }
            }
            // A board has no use for an answer to what only tools ask.
            Ok(
                ServiceMessage::Said { .. }
                | ServiceMessage::Elsewhere { .. }
                | ServiceMessage::InputAck { .. }
                | ServiceMessage::Log { .. }
                | ServiceMessage::Alert { .. }
                | ServiceMessage::Media { .. }
                | ServiceMessage::Diagnosis { .. }
                | ServiceMessage::Goes { .. }
                | ServiceMessage::Counted { .. }
                | ServiceMessage::Suspended { .. }
                | ServiceMessage::Awake { .. }
                | ServiceMessage::Silent { .. }
                | ServiceMessage::GuestAgent { .. }
                | ServiceMessage::LastOutput { .. }
                | ServiceMessage::Courses { .. }
                | ServiceMessage::Counts { .. }
                | ServiceMessage::Image { .. }
                | ServiceMessage::CardIs { .. }
                | ServiceMessage::Disk { .. }
                | ServiceMessage::Archived { .. }
                | ServiceMessage::Datasets { .. }
                | ServiceMessage::JobIs { .. }
                | ServiceMessage::Renewals { .. }
                | ServiceMessage::Compared { .. }
                | ServiceMessage::Unstarted { .. }
                | ServiceMessage::Full { .. }
                | ServiceMessage::Checkpoints { .. }
                | ServiceMessage::Damage { .. }
                | ServiceMessage::Health { .. }
                | ServiceMessage::Service { .. }
                | ServiceMessage::Addresses { .. }
                | ServiceMessage::NotSaved { .. },
            )
            | Err(_) => {}
            Ok(message @ (ServiceMessage::Time { .. } | ServiceMessage::AskTime {})) => {
                self.on_time_message(from, &message, host);
            }
            Ok(message) => self.on_image_message(from, &message, host),
        }
    }

    /// Sends a service message.
    pub(super) fn send_message<H: AgentHost<B, G, D>>(
        &mut self,
        to: Party,
        message: &ServiceMessage<'_>,
        host: &mut H,
    ) {
        let mut buffer = [0; MAX_BODY];
        let mut writer = Writer::new(&mut buffer);
        let fits = message.put(&mut writer).is_ok();
        assert!(fits, "every parcel fits a frame");
        let (node, out) = node_and_out!(self, host);
        node.send_service_message(to, writer.bytes(), out);
    }
}
