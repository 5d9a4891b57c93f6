//! Starting and destroying guests for the cluster agent, and reporting back what happens to them.
//!
//! The agent names a guest by its id in the cluster and by its *epoch*, which grows with every change of owner. The
//! rest of the kernel names it by its slot on this board. A command for an epoch that is not here is ignored.

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::limits::WEIGHT_MAX;
use cluster_proto::node::Local;
use cluster_proto::state::types::Reason;
use el2_hyp::guest::Stop;
use el2_hyp::sched::{Cap, Weight};

use super::copy::GuestCopy;
use super::host::MemberHost;
use super::services::BalancerSync;
use super::state::AgentState;
use super::{arrivals, saves};
use crate::disk::VolumeError;
use crate::guests::{GuestEvent, GuestSlot};
use crate::limits::BoardClusterState;
use crate::net::Batch;
use crate::{info, warn};

/// The board, borrowed for one turn of the agent. The agent calls it through the traits that `callbacks` implements.
pub(super) struct Turn<'a, H: MemberHost> {
    pub state: &'a mut AgentState,
    pub balancer: &'a mut BalancerSync,
    pub host: &'a H,
    /// Collects the turn's frames, so that the NIC's doorbell rings once.
    pub batch: &'a Batch<'a, H>,
}

impl<H: MemberHost> AsMut<AgentState> for Turn<'_, H> {
    fn as_mut(&mut self) -> &mut AgentState {
        self.state
    }
}

impl<H: MemberHost> Turn<'_, H> {
    /// Boots a guest from its images. Its output stays blocked until the agent permits it under a lease.
    ///
    /// # Errors
    /// [`Reason::Busy`] makes the agent try again. Any other reason is reported to the cluster.
    pub fn boot_guest(
        &mut self,
        guest: GuestId,
        epoch: Epoch,
        cluster: &BoardClusterState,
    ) -> Result<(), Reason> {
        let (host, guests) = (self.host, self.host.guests());
        self.check_volumes(guest, cluster)?;
        let Some(source) = self.state.source_of(cluster, guest) else {
            let error = "its configuration is invalid, or an image is missing here";
            warn!("guest {guest} cannot be started: {error}");
            self.state.note_start(guest, Some(&error));
            return Err(Reason::StartFailed);
        };
        let name = source.guest.name.clone();
        let created = guests.create(host, source).or_else(|error| {
            // Dropping spare images may free enough memory.
            guests.create(
                host,
                self.state
                    .source_without_spares(cluster, guest)
                    .ok_or(error)?,
            )
        });
        match created {
            Ok(id) => {
                self.state.copies[id] = Some(GuestCopy::new(guest, epoch));

                info!("cluster: guest {name} is to start here, epoch {epoch}");
                guests.start(id);
                Ok(())
            }
            // A destroyed guest, or a standby that the cluster has dropped, is about to release what is missing.
            Err(error)
                if error.is_out_of_resources() && arrivals::is_freeing_slot(host, cluster) =>
            {
                Err(Reason::Busy)
            }
            Err(error) => {
                warn!("guest {name} cannot be started: {error}");
                self.state.note_start(guest, Some(&error));
                Err(if error.is_volume_missing() {
                    Reason::NoVolume
                } else {
                    Reason::StartFailed
                })
            }
        }
    }

    /// A guest must never boot from an outdated replica, since it would lose writes that it has acknowledged.
    fn check_volumes(&self, guest: GuestId, cluster: &BoardClusterState) -> Result<(), Reason> {
        if let Some(volume) = self.host.volumes().displaced_volume(cluster, guest) {
            let (name, why) = (&volume.name, VolumeError::Foreign);
            warn!("guest {guest} cannot be started: its volume {name}: {why}");
            return Err(Reason::NoVolume);
        }
        let replication = self.host.replication();
        if cluster.replicas(guest).is_some()
            && let Err(error) = replication.prepare(cluster, guest)
        {
            if replication.is_draining(guest) {
                return Err(Reason::Busy);
            }
            warn!("guest {guest} cannot be started: its volumes: {error}");
            return Err(if error.is_absent() {
                Reason::NoVolume
            } else {
                Reason::OldVolumes
            });
        }
        if !replication.may_be_current(cluster, guest) {
            warn!(
                "guest {guest} is not started here: another board has the current replica of its volumes"
            );
            return Err(Reason::OldVolumes);
        }
        Ok(())
    }

    /// Destroys a guest that the operator has stopped, or that now belongs to another board.
    pub fn destroy_guest(&mut self, guest: GuestId, epoch: Epoch) {
        let Some(slot) = self.state.slot_of(guest, epoch) else {
            return;
        };
        let (host, inboxes) = (self.host, &self.host.streams().inboxes);
        if inboxes.is_migrating_out(slot) {
            // The destination may be running the guest already, so its NICs leave this board's switch at once.
            host.guests().depart(host, slot);
            host.migrations().progress.note_handed_over(guest, epoch);
            inboxes.cancel_any(slot);
        } else {
            host.guests().destroy(host, slot);
            // A stream that reads the guest has to notice, and unpin it.
            inboxes.wake(slot);
        }
    }

    /// Destroys a guest that cannot continue. The agent hears of it only when the slot and its memory are free, so
    /// that the cluster can restart the guest on this same board.
    pub fn fail_guest(&mut self, slot: usize, reason: Reason) {
        if let Some(copy) = &mut self.state.copies[slot] {
            copy.reason = reason;
        }
        self.host.guests().destroy(self.host, slot);
    }

    /// Takes the next event of a stream or a guest that the agent has to know.
    pub fn take_event(&mut self) -> Option<Local> {
        while let Some(event) = self.host.streams().events.pop() {
            match event {
                // A failed save to a file concerns only the tool that asked for it.
                Local::Stays {
                    guest,
                    epoch,
                    id,
                    reason,
                } if id.is_of_file() => {
                    saves::note_failure(self.state, StreamId { guest, epoch, id }, reason);
                }
                event => return Some(event),
            }
        }
        loop {
            let (slot, event) = self.host.guests().take_event()?;
            // Standbys and incoming migrations have slots, but this board does not own their guests.
            let Some(GuestCopy {
                guest,
                epoch,
                reason,
                ..
            }) = self.state.copies[slot]
            else {
                continue;
            };
            if matches!(event, GuestEvent::Ended(stop) if stop != Stop::Ended) {
                self.state.last_outputs.keep(self.host, slot, guest, epoch);
            }
            match event {
                GuestEvent::Started => {
                    self.state.note_start(guest, None);
                    return Some(Local::Started { guest, epoch });
                }
                GuestEvent::Failed(error) => {
                    self.state.note_start(guest, Some(&error));
                    self.fail_guest(slot, Reason::StartFailed);
                }
                GuestEvent::Ended(Stop::Ended) => self.host.guests().destroy(self.host, slot),
                GuestEvent::Ended(reason @ Stop::VariablesUnreadable) => {
                    let advice = match self.host.board_disk() {
                        Some(disk) if !disk.has_failed() => {
                            "if `hearth status` reports it as damaged, `hearth volume import` replaces it"
                        }
                        _ => "this board's disk has failed",
                    };
                    self.state
                        .note_start(guest, Some(&format_args!("{reason}: {advice}")));
                    self.fail_guest(slot, Reason::StartFailed);
                }
                GuestEvent::Ended(Stop::Reset) if !self.resets_after_crash(slot) => {
                    self.fail_guest(slot, Reason::Reset)
                }
                GuestEvent::Ended(Stop::Watchdog) => self.fail_guest(slot, Reason::Hung),
                GuestEvent::Ended(Stop::PowerOff) => self.fail_guest(slot, Reason::PoweredOff),
                GuestEvent::Ended(_) => self.fail_guest(slot, Reason::Crashed),
                GuestEvent::Destroyed => {
                    self.state.copies[slot] = None;
                    return Some(Local::Gone {
                        guest,
                        epoch,
                        reason,
                    });
                }
            }
        }
    }

    /// Passes changed CPU weights and caps from the cluster state to the scheduler.
    pub fn apply_cpu_shares(&mut self, cluster: &BoardClusterState) {
        // The cluster state has validated each weight against the scheduler's range.
        const { assert!(Weight::MAX == WEIGHT_MAX) };
        let queue = self.host.guests().run_queue();
        for (slot, copy) in self.state.copies.iter_mut().enumerate() {
            if let Some(copy) = copy
                && let Some(guest) = cluster.guest(copy.guest)
                && guest.share != copy.share
            {
                copy.share = guest.share;
                queue.set_weight(
                    slot,
                    Weight::new(copy.share.weight).unwrap_or(Weight::DEFAULT),
                );
                queue.set_cap(slot, Cap::new(copy.share.cap));
            }
        }
    }

    /// Tells the switch which of its ports belong to the granted guest.
    pub fn apply_grant(&self, cluster: &BoardClusterState) {
        // A copy of an earlier epoch may be of a deleted guest that had the same number.
        let slot = cluster.granted_guest.and_then(|guest| {
            let slot = self.state.slot_of(guest, cluster.epoch(guest))?;
            self.host.guests().find(slot)
        });
        self.host.net().grant(slot.map_or(&[], |it| it.ports()));
    }

    /// The slot and the record of a guest that this board owns in that epoch.
    pub fn copy_mut(&mut self, guest: GuestId, epoch: Epoch) -> Option<(usize, &mut GuestCopy)> {
        let slot = self.state.slot_of(guest, epoch)?;
        Some((slot, self.state.copies[slot].as_mut()?))
    }

    /// A guest that this board owns, in any epoch.
    pub fn find(&self, guest: GuestId) -> Option<&'static GuestSlot> {
        self.host
            .guests()
            .find(self.state.slot_of_any_epoch(guest)?)
    }

    /// All guests that this board owns.
    pub fn owned_guests(&self) -> impl Iterator<Item = (GuestId, &'static GuestSlot)> {
        let copies = self.state.copies.iter().enumerate();
        copies
            .filter_map(|(slot, copy)| Some((copy.as_ref()?.guest, self.host.guests().find(slot)?)))
    }
}
