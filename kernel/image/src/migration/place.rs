//! A guest that moves, as [`el2_hyp::migration`] has it.

use el2_hyp::balancer::Balancer;
use el2_hyp::guest::Guest;
use el2_hyp::lock::Mutex;
use el2_hyp::migration::{Images, Migratable};
use el2_hyp::published::Round;
use el2_hyp::stage2::Logged;
use el2_hyp::switch::{PortId, Stations};

use crate::guests::slots::TableFrames;
use crate::guests::{self, GuestSlot};
use crate::images::StoredImage;
use crate::percore::{self, LAPS};
use crate::smp::{self, MAX_CORES};
use crate::{console, info, net, run_queue};

impl Migratable for GuestSlot {
    type Tables = TableFrames;
    type Lap = Round<MAX_CORES>;

    fn guest(&self) -> &Guest {
        &self.guest
    }

    fn stage2(&self) -> &Mutex<Logged<TableFrames>> {
        self.stage2()
    }

    fn images(&self) -> Images {
        let digest =
            |image: Option<&StoredImage>| image.map_or([0; 32], |image| image.image.digest.0);
        let source = self.source();
        let own = [digest(Some(&source.kernel)), digest(source.initrd.as_ref())];
        let disks = source.disks.iter().map(|disk| digest(disk.as_ref()));
        own.into_iter().chain(disks).collect()
    }

    fn begin_lap(&self) -> Round<MAX_CORES> {
        // First it is noted where each core is, then they are woken: one that passed before and sleeps would not pass
        // again.
        let lap = LAPS.begin_round(smp::running());
        percore::reschedule_all();
        lap
    }

    fn is_over(&self, lap: &Round<MAX_CORES>) -> bool {
        lap.is_over(&LAPS)
    }

    fn stop(&self) {
        guests::stop_for_migration(self.guest.id);
    }

    fn go_on(&self) {
        guests::resume_after_migration(self.guest.id);
    }

    fn is_at_rest(&self) -> bool {
        guests::is_quiescent(self.guest.id)
    }

    fn slow(&self, speed: Option<u8>) {
        run_queue::throttle(self.guest.id, self.guest.vcpus().len(), speed);
        if let Some(speed) = speed {
            info!("guest {} is slowed to {speed} %", self.guest.name);
        }
    }

    fn behind(&self, port: PortId) -> Stations {
        net::network().map_or(Stations::new(), |network| network.learned_stations(port))
    }

    fn balancer(&self) -> Option<&Balancer> {
        net::network().map(net::Network::balancer)
    }

    fn said(&self, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        console::CONSOLE.read_with_withheld(self.guest.id, from, to)
    }

    fn has_said(&self, from: u64, said: &[u8]) {
        console::CONSOLE.restore(self.guest.id, from, said);
    }
}
