//! A board that boots without any source of time continues from the time on its disk.

use cluster_proto::service::time::FIRST_MS;

use super::cluster::Cluster;
use crate::testing::{FakeDisk, advance_us};
use crate::time::now_micros;
use crate::wall_clock::TimeSample;

const YEAR_S: u32 = 365 * 86_400;
const TODAY_S: u32 = (FIRST_MS / 1_000) as u32 + YEAR_S;

fn tell_time(cluster: &mut Cluster, seconds: u32) {
    cluster.boards[0].parts.wall_clock.set(TimeSample {
        at: now_micros(),
        unix_ms: u64::from(seconds) * 1_000,
    });
    cluster.run_ms(1_100);
}

/// Cuts the power, and returns the time of day with which the board comes back.
fn time_after_power_cut(cluster: &mut Cluster) -> u32 {
    cluster.reboot(0);
    let clock = cluster.boards[0].parts.wall_clock;
    assert_eq!(clock.real_time(), None, "a stored time is only a guess");
    clock.seconds()
}

#[test]
fn time_goes_on_across_power_cuts_and_a_wrong_date_is_corrected() {
    let mut cluster = Cluster::start_with(1, &[], || Some(FakeDisk::with_pool()));
    tell_time(&mut cluster, TODAY_S);
    assert!(time_after_power_cut(&mut cluster).abs_diff(TODAY_S) <= 2);

    // No source is heard in this boot.
    advance_us(3_600_000_000);
    cluster.run_ms(1_100);
    assert!(time_after_power_cut(&mut cluster).abs_diff(TODAY_S + 3_600) <= 4);

    tell_time(&mut cluster, TODAY_S + 20 * YEAR_S);
    assert!(time_after_power_cut(&mut cluster) >= TODAY_S + 20 * YEAR_S);
    tell_time(&mut cluster, TODAY_S);
    assert!(time_after_power_cut(&mut cluster).abs_diff(TODAY_S) <= 2);
}
