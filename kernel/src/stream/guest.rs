//! A guest slot as [`el2_hyp::migration`] and [`el2_hyp::checkpoint`] see it when they serialise or restore the guest.

use cluster_proto::bulk::Refusal;
use el2_hyp::balancer::Balancer;
use el2_hyp::guest::Guest;
use el2_hyp::lock::Mutex;
use el2_hyp::migration::receiver::ReceiveError;
use el2_hyp::migration::{Images, Migratable};
use el2_hyp::published::Round;
use el2_hyp::record::header::Incompatible;
use el2_hyp::stage2::Logged;
use el2_hyp::switch::{PortId, Stations};

use super::StreamHost;
use crate::cores::{self, MAX_CORES};
use crate::guests::{GuestSlot, Guests, TableFrames};
use crate::images::StoredImage;
use crate::info;

/// State that travels with a guest, but lives in the board's switch and console.
///
/// It is used a few times for each record, never for each page, so a trait object is cheap. That keeps the tasks free
/// of the host's type.
pub trait Attachments {
    /// The MAC addresses that the switch has learned behind a guest's port.
    fn stations_behind(&self, port: PortId) -> Stations;
    /// The load balancer, which tracks the connections of service back ends.
    fn balancer(&self) -> Option<&Balancer>;
    /// Reads a guest's console output, held bytes included, from byte position `from` or the nearest one that is
    /// buffered. Returns that position and the number of bytes read.
    fn read_console(&self, slot: usize, from: u64, to: &mut [u8]) -> Option<(u64, usize)>;
    /// Restores the console output that a guest has produced on another board, from byte position `from` on.
    fn restore_console(&self, slot: usize, from: u64, output: &[u8]);
}

/// The guest that a stream reads or writes. It is looked up again for every step of the task.
pub(crate) struct StreamedGuest {
    pub slot: &'static GuestSlot,
    guests: &'static Guests,
    attachments: &'static dyn Attachments,
}

impl StreamedGuest {
    pub fn find(host: &impl StreamHost, slot: usize) -> Option<Self> {
        let guests = host.guests();
        Some(Self {
            slot: guests.find(slot)?,
            guests,
            attachments: host.attachments(),
        })
    }

    /// The guest in a slot that the caller has marked with [`Guests::begin_copy`] or has just created.
    pub fn pinned(host: &impl StreamHost, slot: usize) -> Self {
        Self::find(host, slot).expect("a guest is not torn down while it is being copied")
    }

    /// The index of the guest's slot.
    pub fn index(&self) -> usize {
        self.slot.guest.id
    }

    /// Takes one step of preparing a new slot for a record. Returns true when it is ready.
    pub fn prepare(&self) -> Result<bool, ReceiveError> {
        self.slot
            .prepare_flash()
            .map_err(|_| ReceiveError::Firmware)
    }

    pub fn name(&self) -> &str {
        &self.slot.guest.name
    }
}

impl Migratable for StreamedGuest {
    type Tables = TableFrames;
    type Lap = Round<MAX_CORES>;

    fn guest(&self) -> &Guest {
        &self.slot.guest
    }

    fn stage2(&self) -> &Mutex<Logged<TableFrames>> {
        self.slot.stage2()
    }

    fn images(&self) -> Images {
        let digest =
            |image: Option<&StoredImage>| image.map_or([0; 32], |stored| stored.image.digest.0);
        let source = self.slot.source();
        let boot = [digest(Some(&source.kernel)), digest(source.initrd.as_ref())];
        let disks = source.disks.iter().map(|disk| digest(disk.as_ref()));
        boot.into_iter().chain(disks).collect()
    }

    fn begin_lap(&self) -> Self::Lap {
        // The order matters: a core that was woken first could be asleep again before the grace period starts.
        let round = cores::begin_round();
        cores::reschedule_all();
        round
    }

    fn is_over(&self, round: &Self::Lap) -> bool {
        cores::is_round_over(round)
    }

    fn stop(&self) {
        self.guests.stop_for_migration(self.index());
    }

    fn go_on(&self) {
        self.guests.resume_after_migration(self.index());
    }

    fn is_at_rest(&self) -> bool {
        self.guests.is_quiescent(self.index())
    }

    fn slow(&self, speed: Option<u8>) {
        self.guests
            .run_queue()
            .throttle(self.index(), self.guest().vcpus().len(), speed);
        if let Some(speed) = speed {
            info!("guest {} is slowed to {speed} %", self.name());
        }
    }

    fn behind(&self, port: PortId) -> Stations {
        self.attachments.stations_behind(port)
    }

    fn balancer(&self) -> Option<&Balancer> {
        self.attachments.balancer()
    }

    fn said(&self, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        self.attachments.read_console(self.index(), from, to)
    }

    fn has_said(&self, from: u64, output: &[u8]) {
        self.attachments.restore_console(self.index(), from, output);
    }
}

/// The wire code that tells the sender why its guest cannot be restored here.
pub(crate) fn refusal_for(error: &ReceiveError) -> Refusal {
    match error {
        ReceiveError::Host(Incompatible::Gic | Incompatible::Priorities) => Refusal::Interrupts,
        ReceiveError::Host(Incompatible::Frequency(..)) => Refusal::Counter,
        ReceiveError::Host(Incompatible::Processor | Incompatible::Features) => Refusal::Processor,
        ReceiveError::Host(Incompatible::Memory(..)) | ReceiveError::Connections => Refusal::Memory,
        ReceiveError::Record(_) | ReceiveError::Content(_) | ReceiveError::Cut => Refusal::Record,
        ReceiveError::Other(_) | ReceiveError::Images | ReceiveError::Firmware => Refusal::Other,
    }
}
