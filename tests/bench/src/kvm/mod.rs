//! The instructions that KVM adds to a guest's, beside those that Hearth adds.
//!
//! The same Debian does the same work on the same board: directly, under KVM, and under Hearth. All instructions of the
//! board count, and a hypervisor adds what its board retires more than the one without any. After a warm-up, a long run
//! less a short one counts, so a program's start and end do not.
//!
//! [`testbed`] starts the boards, and [`traps`] counts single exits. `scripts/lib/kvm-init` configures KVM.

mod testbed;
mod traps;

use std::collections::HashMap;

use crate::io_linux::median;
use crate::measure::{Measured, add_details};
use testbed::{Host, Testbed};

/// The archive of `.guests` that makes a board a KVM host.
const INITRAMFS: &str = "initramfs-kvm.cpio";
/// For every Linux here. Hearth's mitigations are off, too: KVM has none for branch prediction without firmware.
const KERNEL_WORDS: &str = "mitigations=off cryptomgr.notests";

/// How many operations share an interrupt depends on this machine's timing, so the median of several long runs counts.
const LONG_RUNS: usize = 3;

/// Work that is counted.
struct Load {
    /// The key of its counts.
    key: &'static str,
    /// The order for N operations, as `scripts/lib/root-init` has it.
    order: &'static str,
    /// Operations of a short run, and of a long one.
    runs: [u32; 2],
}

/// A figure, which is the worst ratio of its loads.
struct Comparison {
    figure: &'static str,
    loads: &'static [Load],
}

/// The short run is longer than a socket's buffer, whose contents iperf3 does not wait for.
const TCP_MIB: [u32; 2] = [16, 64];
const PINGS: [u32; 2] = [200, 2_200];
const BLOCKS: [u32; 2] = [1_000, 7_000];

const COMPARISONS: [Comparison; 3] = [
    Comparison {
        figure: "kvm_tcp_ratio",
        loads: &[
            Load::new("tcp_send_mib", "send-N", TCP_MIB),
            Load::new("tcp_receive_mib", "receive-N", TCP_MIB),
        ],
    },
    Comparison {
        figure: "kvm_ping_ratio",
        loads: &[Load::new("ping", "pings-N", PINGS)],
    },
    Comparison {
        figure: "kvm_block_ratio",
        loads: &[
            Load::new("block_write", "times-N-randwrite", BLOCKS),
            Load::new("block_read", "times-N-randread", BLOCKS),
        ],
    },
];

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    let mut measured = Measured::from(Vec::new());
    add_details(&mut measured, "kvm_traps", &traps::count());
    let [hearth, plain, kvm] = [Host::Hearth, Host::Nothing, Host::Kvm].map(count);
    for comparison in &COMPARISONS {
        let ratios = comparison.loads.iter().map(|&Load { key, .. }| {
            let details = [
                ("plain", plain[key]),
                ("kvm", kvm[key]),
                ("hearth", hearth[key]),
            ];
            add_details(&mut measured, key, &details);
            ratio(plain[key], kvm[key], hearth[key])
        });
        let worst = ratios.fold(f64::MAX, f64::min);
        measured.values.push((comparison.figure, worst));
    }
    measured
}

/// The board's instructions for one operation of each load, by its key.
fn count(host: Host) -> HashMap<&'static str, f64> {
    let testbed = Testbed::start(host);
    let loads = COMPARISONS.iter().flat_map(|it| it.loads);
    loads.map(|load| (load.key, load.count(&testbed))).collect()
}

/// What KVM adds, by what Hearth adds. Hearth counts as adding at least one instruction: where it does a part of Linux'
/// work more cheaply, its board retires less than the plain one.
fn ratio(plain: f64, kvm: f64, hearth: f64) -> f64 {
    (kvm - plain) / (hearth - plain).max(1.0)
}

impl Load {
    const fn new(key: &'static str, order: &'static str, runs: [u32; 2]) -> Self {
        Self { key, order, runs }
    }

    /// The board's instructions for one operation.
    fn count(&self, testbed: &Testbed) -> f64 {
        let run = |n: u32| testbed.count(&self.order.replace('N', &n.to_string()), n);
        let [few, many] = self.runs;
        run(few);
        let short = run(few);
        let counts = [many; LONG_RUNS].map(|n| (run(n) - short) / f64::from(n - few));
        eprintln!("{:?}, {}: {counts:.0?}", testbed.host, self.key);
        median(&counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_to_which_hearth_adds_nothing_is_not_the_worst() {
        assert_eq!(ratio(1_000.0, 1_600.0, 1_200.0), 3.0);
        assert_eq!(ratio(1_000.0, 1_600.0, 900.0), 600.0);
    }
}
