//! What core 0 does for the whole board, beside the vCPUs that it runs: its devices, its guests' affairs, and its part
//! in its cluster.

use el2_hyp::arch::timer;
use el2_hyp::host::Host;

use crate::disk::{self, BoardDisk};
use crate::{
    agent, console, guests, journal, net, power, replication, standalone, upgrade, volumes,
};

/// The core that does it, which the devices' interrupts go to.
pub const CORE: u8 = 0;

/// When the first of it is due, by the counter.
pub fn next_due() -> u64 {
    let network = net::network().map_or(u64::MAX, |network| network.next_event());
    let disk = disk::disk().map_or(u64::MAX, BoardDisk::next_event);
    network
        .min(disk)
        .min(replication::next_due())
        .min(guests::next_due())
        .min(power::next_due())
        .min(agent::next_event())
        .min(console::next_due())
}

/// Does what is due, but for the console's. No lock is held.
pub fn poll(host: &impl Host) {
    if let Some(disk) = disk::disk()
        && disk.is_due()
    {
        serve_disk(host, disk);
    }
    if let Some(network) = net::network()
        && network.is_due()
    {
        network.serve(host);
    }
    if replication::is_due() {
        replication::serve(host);
    }
    let now = timer::now();
    if guests::next_due() <= now {
        guests::tend(host);
    }
    if power::next_due() <= now {
        power::poll();
    }
    if agent::is_member() {
        if agent::is_due() {
            agent::serve(host);
        }
    } else if standalone::is_due() {
        standalone::serve(host);
    }
}

fn serve_disk(host: &impl Host, disk: &'static BoardDisk) {
    let served = disk.serve(host);
    if let Some(well) = served.journal {
        journal::completed(well);
    }
    if let Some(well) = served.upgrade {
        upgrade::completed(well);
    }
    if let Some(well) = served.volumes {
        volumes::completed(well);
    }
    if served.is_broken {
        volumes::completed(false);
        journal::lose_disk();
    } else {
        // Before the guests: they ask for one request at a time.
        journal::poll();
        volumes::poll();
    }
    disk.tell_guests(host, served.is_broken);
    if served.is_broken {
        replication::lose_disk();
    }
}
