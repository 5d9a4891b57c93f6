//! What core 0 does for the whole board, beside the vCPUs that it runs: its devices, its guests' affairs, and its part
//! in its cluster.

use el2_hyp::arch::timer;

use crate::host::CoreHost;
use crate::{agent, console, disk, guests, net, power, replication, standalone, wiring};

/// The core that does it, which the devices' interrupts go to.
pub const CORE: u8 = 0;

/// When the first of it is due, by the counter.
pub fn next_due() -> u64 {
    let network = net::network().map_or(u64::MAX, |network| network.next_due().0);
    let disk = disk::disk().map_or(u64::MAX, |disk| disk.next_due().0);
    network
        .min(disk)
        .min(replication::next_due().0)
        .min(guests::next_due())
        .min(power::next_due())
        .min(agent::next_event())
        .min(console::CONSOLE.next_due().0)
}

/// Does what is due, but for the console's. No lock is held.
pub fn poll(host: &CoreHost) {
    if let Some(disk) = disk::disk()
        && disk.is_due()
    {
        wiring::disk::poll(host, disk);
    }
    if let Some(network) = net::network()
        && network.is_due()
    {
        network.poll(host);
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
