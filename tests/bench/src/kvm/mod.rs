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

const TCP: Comparison = Comparison {
    figure: "kvm_tcp_ratio",
    loads: &[
        Load::new("tcp_send_mib", "send-N", TCP_MIB),
        Load::new("tcp_receive_mib", "receive-N", TCP_MIB),
    ],
};
const PING: Comparison = Comparison {
    figure: "kvm_ping_ratio",
    loads: &[Load::new("ping", "pings-N", PINGS)],
};
const BLOCK: Comparison = Comparison {
    figure: "kvm_block_ratio",
    loads: &[
        Load::new("block_write", "times-N-randwrite", BLOCKS),
        Load::new("block_read", "times-N-randread", BLOCKS),
    ],
};

/// The board's instructions for one operation in each long run, in ascending order.
type Counts = [f64; LONG_RUNS];

/// Counts everything once.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    let mut measured = compare(&[TCP, PING, BLOCK]);
    add_details(&mut measured, "kvm_traps", &traps::count());
    measured
}

/// Counts `kvm_block_ratio` alone.
///
/// # Panics
/// As [`all`].
pub fn blocks() -> Measured {
    compare(&[BLOCK])
}

fn compare(comparisons: &[Comparison]) -> Measured {
    let mut measured = Measured::from(Vec::new());
    let hosts = [Host::Hearth, Host::Nothing, Host::Kvm].map(|host| count(host, comparisons));
    for comparison in comparisons {
        let ratios = comparison.loads.iter().map(|&Load { key, .. }| {
            let [hearth, plain, kvm] = hosts.each_ref().map(|counts| counts[key]);
            let fields = [
                fields("plain", plain),
                fields("kvm", kvm),
                fields("hearth", hearth),
            ];
            measured
                .extra
                .push((key, format!("{{{}}}", fields.join(", "))));
            ratio(median(&plain), median(&kvm), median(&hearth))
        });
        let worst = ratios.fold(f64::MAX, f64::min);
        measured.values.push((comparison.figure, worst));
    }
    measured
}

/// The median and the range of a host's counts, as fields of a JSON object.
fn fields(host: &str, counts: Counts) -> String {
    let (median, [least, .., most]) = (median(&counts), counts);
    format!(r#""{host}": {median:.0}, "{host}_range": [{least:.0}, {most:.0}]"#)
}

/// The counts of each load, by its key.
fn count(host: Host, comparisons: &[Comparison]) -> HashMap<&'static str, Counts> {
    let testbed = Testbed::start(host);
    let loads = comparisons.iter().flat_map(|it| it.loads);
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

    fn count(&self, testbed: &Testbed) -> Counts {
        let run = |n: u32| testbed.count(&self.order.replace('N', &n.to_string()), n);
        let [few, many] = self.runs;
        run(few);
        let short = run(few);
        let mut counts = [many; LONG_RUNS].map(|n| (run(n) - short) / f64::from(n - few));
        eprintln!("{:?}, {}: {counts:.0?}", testbed.host, self.key);
        counts.sort_by(f64::total_cmp);
        counts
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
