//! What is counted, with what it may be and what the peers' is.

/// What a figure may be.
#[derive(Clone, Copy)]
pub enum Bound {
    /// So much at most: less is better.
    Most(f64),
    /// So much at least: more is better.
    Least(f64),
}

/// A figure.
pub struct Figure {
    /// Its name, with its unit.
    pub key: &'static str,
    /// What it may be.
    pub bound: Bound,
    /// KVM (Linux 6.1, nVHE, with QEMU) on the same emulated board, where it was counted.
    pub kvm: Option<f64>,
    /// Xen 4.17, likewise.
    pub xen: Option<f64>,
    /// True for a count of instructions, or of a board's time under `-icount`, that the host's timing hardly changes.
    /// Its budget is at most 5 % above the recorded value.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "a test holds such budgets to the record")
    )]
    pub is_repeatable: bool,
    /// Digits behind the point.
    digits: usize,
}

impl Figure {
    /// Whether the value is within the budget. What is no number is not.
    pub fn is_met(&self, value: f64) -> bool {
        match self.bound {
            Bound::Most(most) => value <= most,
            Bound::Least(least) => value >= least,
        }
    }

    /// Of two values the worse.
    pub fn worse(&self, one: f64, other: f64) -> f64 {
        match self.bound {
            Bound::Most(_) => one.max(other),
            Bound::Least(_) => one.min(other),
        }
    }

    /// Its bound as it is printed.
    pub fn show_bound(&self) -> String {
        match self.bound {
            Bound::Most(most) => self.show(most),
            Bound::Least(least) => format!(">= {}", self.show(least)),
        }
    }

    /// A value as it is printed.
    pub fn show(&self, value: f64) -> String {
        format!("{value:.*}", self.digits)
    }
}

const fn figure(key: &'static str, most: f64, digits: usize) -> Figure {
    Figure {
        key,
        bound: Bound::Most(most),
        kvm: None,
        xen: None,
        is_repeatable: false,
        digits,
    }
}

const fn repeatable(key: &'static str, most: f64, digits: usize) -> Figure {
    Figure {
        is_repeatable: true,
        ..figure(key, most, digits)
    }
}

const fn at_least(key: &'static str, least: f64) -> Figure {
    let mut figure = figure(key, least, 3);
    figure.bound = Bound::Least(least);
    figure
}

const fn peers(mut figure: Figure, kvm: f64, xen: f64) -> Figure {
    figure.kvm = Some(kvm);
    figure.xen = Some(xen);
    figure
}

const fn kvm(mut figure: Figure, kvm: f64) -> Figure {
    figure.kvm = Some(kvm);
    figure
}

/// The figures of `bench containers`.
pub const CONTAINERS: &[Figure] = &[
    figure("start_ratio", 1.3, 2),
    figure("init_mib", 4.0, 1),
    figure("pull_peak_mib", 300.0, 0),
    figure("second_guest_bytes", 8_388_608.0, 0),
    figure("server_guest_mib", 512.0, 0),
];

/// The figures of `bench compose`.
pub const COMPOSE: &[Figure] = &[
    figure("engine_mib", 100.0, 0),
    figure("restart_overhead", 0.1, 3),
];

/// The figures of `bench outages`.
pub const OUTAGES: [Figure; 4] = [
    figure("needless_reboots", 0.0, 0),
    figure("broken_connections", 0.0, 0),
    figure("dropped_copies", 0.0, 0),
    figure("resume_ms", 600.0, 0),
];

/// The figures of `bench hiccups`.
pub const HICCUPS: [Figure; 4] = [
    figure("needless_reboots", 0.0, 0),
    figure("io_errors", 0.0, 0),
    figure("lost_writes", 0.0, 0),
    figure("clock_error_ms", 1_000.0, 0),
];

/// The figures of `bench large`.
pub const LARGE: [Figure; 8] = [
    figure("growth", 1.15, 2),
    figure("restic_ratio", 1.5, 2),
    figure("repeated_share", 0.15, 3),
    figure("scratch_bytes", 0.01, 5),
    figure("restore_ratio", 1.2, 2),
    figure("file_mib", 64.0, 0),
    figure("restic_runs", 30.0, 0),
    figure("peak_mib", 300.0, 0),
];

/// The figure of `bench stalls`.
pub const STALL_FAILURES: Figure = figure("stall_failures", 0.0, 0);

/// The figures of `bench silicon`.
pub const SILICON: &[Figure] = &[
    figure("violations", 0.0, 0),
    Figure {
        digits: 0,
        ..at_least("controls_caught", 5.0)
    },
    STALL_FAILURES,
];

/// The figures of `bench crypto`. A handshake's step has to fit into the margin before a heartbeat.
pub const CRYPTO: [Figure; 4] = [
    repeatable("chacha_instructions_per_byte", 8.0, 2),
    repeatable("chacha_open_instructions_per_byte", 8.0, 2),
    repeatable("chacha_short_instructions", 2000.0, 0),
    repeatable("x25519_instructions", 629_541.0, 0),
];

/// The figures of `bench boot`, in the order in which they are printed. Xen's `timer` is how late the interrupted
/// code goes on, which is a little more than how late its handler runs; a trapped UART is KVM's user-space device and
/// Xen's own.
pub const BOOT: [Figure; 15] = [
    peers(repeatable("hvc_instructions", 107.0, 1), 1512.0, 482.0),
    peers(
        repeatable("vgic_mmio_instructions", 249.0, 1),
        2331.0,
        597.0,
    ),
    peers(repeatable("uart_instructions", 200.0, 1), 7073.0, 636.0),
    peers(repeatable("ipi_instructions", 733.0, 1), 5263.0, 2175.0),
    kvm(repeatable("ipi_wfi_instructions", 832.0, 1), 15240.0),
    peers(repeatable("timer_instructions", 224.0, 1), 2973.0, 1057.0),
    kvm(repeatable("timer_wfi_instructions", 210.0, 1), 9383.0),
    figure("image_bytes", 3_145_728.0, 0),
    repeatable("start_growth_ms", 0.684, 3),
    peers(figure("boot_ratio", 1.003, 5), 1.048, 1.026),
    figure("boot_console_ratio", 1.01, 5),
    repeatable("entry_to_guest_ms", 28.79, 3),
    figure("board_memory_bytes", 16_777_216.0, 0),
    repeatable("idle_instructions_per_second", 47_681.0, 0),
    figure("fairness_deviation_points", 2.0, 3),
];

/// Those of [`BOOT`] that are counted in seconds.
pub const TRAPS: &[Figure] = BOOT.split_at(9).0;

/// The figures of `bench firmware`.
pub const FIRMWARE: [Figure; 7] = [
    figure("firmware_boot_ratio", 1.02, 4),
    repeatable("pci_frame_instructions", 1156.0, 1),
    repeatable("mmio_frame_instructions", 1147.0, 1),
    figure("pci_frame_ratio", 1.05, 3),
    figure("pci_block_instructions", 4534.0, 1),
    figure("mmio_block_instructions", 4529.0, 1),
    figure("pci_block_ratio", 1.05, 3),
];

/// The figures of `bench io`: what EL2 itself spends on a notification, a frame of 1,500 bytes, and a block of 4 KiB;
/// and what Debian's programs get of network and disks, as a ratio to what they get on the board without Hearth.
pub const IO: [Figure; 16] = [
    repeatable("virtio_exit_instructions", 327.0, 1),
    repeatable("frame_tx_instructions", 1163.0, 1),
    repeatable("frame_rx_instructions", 1124.0, 1),
    repeatable("frame_local_instructions", 1729.0, 1),
    figure("block_instructions", 4159.0, 1),
    repeatable("genet_tx_instructions", 1234.0, 1),
    repeatable("genet_rx_instructions", 1236.0, 1),
    repeatable("sd_block_instructions", 4977.0, 1),
    at_least("net_boards", 0.7),
    at_least("net_client", 0.7),
    figure("ping_ratio", 1.5, 3),
    figure("ping_ratio_no_kpti", 1.5, 3),
    at_least("blk_seq_read", 0.42),
    at_least("blk_seq_write", 0.26),
    at_least("blk_rand_read", 0.73),
    at_least("blk_rand_write", 0.66),
];

const MIB: f64 = 1_048_576.0;

/// The figures of `bench volumes`; `docs/reference/figures.md` defines them.
pub const VOLUMES: [Figure; 26] = [
    figure("create_bytes", MIB, 0),
    figure("snapshot_bytes", MIB, 0),
    figure("clone_bytes", MIB, 0),
    figure("grow_bytes", MIB, 0),
    figure("snapshot_pause_ms", 5.0, 2),
    figure("amplification", 1.1, 3),
    figure("amplification_random", 2.5, 3),
    figure("amplification_snapshot", 1.1, 3),
    // At worst each write goes to the log, and copies a chunk of 16 blocks and both copies of a leaf.
    figure("amplification_random_snapshot", 19.0, 3),
    figure("flushes", 1.1, 3),
    figure("pool_memory_bytes", 16.0 * MIB, 0),
    figure("pool_memory_bytes_4tb", 64.0 * MIB, 0),
    figure("open_bytes", 80.0 * MIB, 0),
    repeatable("pool_write_instructions", 4791.0, 0),
    // No slower, but for what varies from run to run.
    figure("snapshot_read_ratio", 1.02, 3),
    at_least("import_ratio", 0.8),
    at_least("export_ratio", 0.8),
    repeatable("replicated_write_instructions", 13_331.0, 0),
    repeatable("replica_instructions", 11_088.0, 0),
    figure("resync_ratio", 1.05, 3),
    figure("restart_resync_bytes", MIB, 0),
    figure("restart_resync_bytes_power_cut", 128.0 * MIB, 0),
    at_least("drbd_rand_write", 2.0),
    at_least("drbd_seq_write", 1.3),
    at_least("drbd_pgbench", 1.25),
    at_least("drbd_wireguard_ratio", 2.0),
];

/// Those of [`VOLUMES`] that concern one board.
pub const POOL: &[Figure] = VOLUMES.split_at(17).0;

/// Those of [`VOLUMES`] that concern replication.
pub const REPLICAS: &[Figure] = VOLUMES.split_at(POOL.len()).1.split_at(5).0;

/// Those of [`VOLUMES`] that compare Hearth with DRBD.
pub const DRBD: &[Figure] = VOLUMES.split_at(POOL.len() + REPLICAS.len()).1;

/// The one of [`DRBD`] for which both sides encrypt.
pub const WIREGUARD: &[Figure] = DRBD.split_at(3).1;

/// The figures of `bench card`.
pub const CARD: &[Figure] = &[
    at_least("hot_ratio", 1.8),
    at_least("scattered_ratio", 0.7),
    at_least("sequential_ratio", 0.9),
    at_least("background_ratio", 0.7),
    at_least("background_share", 0.2),
    figure("commit_commands", 2.0, 3),
    at_least("burst_ratio", 5.0),
    at_least("pgbench_ratio", 0.95),
    at_least("pgbench_cycle_ratio", 1.12),
    figure("list_seconds", 1.0, 2),
    figure("usb_block_instructions", 5_000.0, 0),
];

/// Those of [`CARD`] that need no board.
pub const SUSTAINED: &[Figure] = CARD.split_at(5).0;

/// The figures of `bench migrate`. The peers' are KVM's with QEMU at its defaults but for an unlimited bandwidth,
/// counted on the same emulated board: the busy guest's.
pub const MIGRATE: [Figure; 13] = [
    repeatable("downtime_idle_ms", 0.182, 3),
    kvm(repeatable("downtime_busy_ms", 0.187, 3), 66.0),
    // The 256 pages of a whole burst take 3.3 ms.
    figure("downtime_busy_worst_ms", 3.5, 3),
    kvm(repeatable("total_ms", 402.0, 1), 760.0),
    figure("wire_ratio", 1.01, 4),
    repeatable("fault_instructions", 291.0, 1),
    at_least("tracking_ratio", 0.8),
    repeatable("track_start_us", 282.0, 0),
    repeatable("pack_instructions", 99_000.0, 0),
    repeatable("send_instructions", 5428.0, 0),
    figure("pack_ratio", 0.5, 3),
    repeatable("page_clear_instructions", 15_000.0, 0),
    repeatable("page_sealed_instructions", 76_812.0, 0),
];

/// Those of [`MIGRATE`] that two moves give.
pub const MOVES: &[Figure] = MIGRATE.split_at(5).0;

/// Those of [`MIGRATE`] that are counted between two boards.
pub const PAGES: &[Figure] = MIGRATE.split_at(11).1;

/// The figures of a guest that is protected.
pub const PROTECT: [Figure; 10] = [
    repeatable("stop_quiet_us", 75.0, 0),
    repeatable("stop_busy_us", 510.0, 0),
    repeatable("page_instructions", 7197.0, 0),
    repeatable("backup_page_instructions", 2933.0, 0),
    figure("quiet_cpu", 0.03, 4),
    figure("answer_delay_us", 2000.0, 0),
    at_least("redis_ratio", 0.84),
    at_least("redis_sealed_ratio", 0.68),
    figure("kill_pause_ms", 500.0, 0),
    figure("kill_pause_worst_ms", 1000.0, 0),
];

/// Those of [`PROTECT`] that one board counts.
pub const CHECKPOINTS: &[Figure] = PROTECT.split_at(8).0;

/// Those of [`IO`] that count instructions.
pub const FRAMES: &[Figure] = IO.split_at(8).0;

/// Those of [`IO`] that are ratios.
pub const RATIOS: &[Figure] = IO.split_at(8).1;

/// How much dearer services may make a frame that is for none of them.
const UNRELATED_GROWTH: f64 = 1.02;

/// The figures of `bench services`. The `frame_` ones are those of [`IO`].
pub const SERVICES: [Figure; 16] = [
    repeatable("service_backend_instructions", 400.0, 0),
    repeatable("service_answer_instructions", 362.0, 0),
    repeatable("service_forward_instructions", 1269.0, 0),
    repeatable("frame_tx_instructions", 1163.0, 1),
    repeatable("frame_rx_instructions", 1124.0, 1),
    repeatable("frame_local_instructions", 1729.0, 1),
    figure("no_service_ratio", UNRELATED_GROWTH, 3),
    figure("bystander_ratio", UNRELATED_GROWTH, 3),
    figure("other_port_ratio", UNRELATED_GROWTH, 3),
    Figure {
        digits: 0,
        ..at_least("service_connections", 100_000.0)
    },
    figure("service_memory_bytes", 8_388_608.0, 0),
    figure("service_scaling_ratio", 1.02, 3),
    figure("service_failover_ms", 700.0, 0),
    figure("service_broken_connections", 0.0, 0),
    at_least("haproxy_ratio", 10.0),
    at_least("ipvs_ratio", 3.0),
];

/// Those of [`SERVICES`] that are counted frame by frame.
pub const CONNECTIONS: &[Figure] = SERVICES.split_at(12).0;

/// Those of [`SERVICES`] that the loss of the announcer gives.
pub const ANNOUNCER: &[Figure] = SERVICES.split_at(12).1.split_at(2).0;

/// Those of [`SERVICES`] that compare with HAProxy and IPVS.
pub const BALANCERS: &[Figure] = SERVICES.split_at(14).1;

/// The figures of `bench kvm`: the instructions that KVM adds to a guest's, by those that Hearth adds.
pub const KVM: [Figure; 3] = [
    at_least("kvm_tcp_ratio", 3.0),
    at_least("kvm_ping_ratio", 3.0),
    at_least("kvm_block_ratio", 4.0),
];

/// The figures of `bench web`. The budget of a command's start is what the tool took without a server in it.
pub const WEB: [Figure; 6] = [
    figure("overview_ms", 1_000.0, 0),
    figure("change_ms", 500.0, 0),
    figure("status_p99_ms", 20.0, 1),
    figure("server_peak_mib", 100.0, 1),
    figure("page_compressed_bytes", 300_000.0, 0),
    figure("command_start_ratio", 3.8, 2),
];

/// The figures of `bench backup`.
pub const BACKUP: [Figure; 6] = [
    figure("incremental_ratio", 1.1, 3),
    figure("unchanged_bytes", 1_048_576.0, 0),
    figure("unchanged_seconds", 5.0, 1),
    figure("peak_mib_32_gib", 512.0, 0),
    figure("peak_mib_320_gib", 512.0, 0),
    at_least("backup_guest_ratio", 0.8),
];

/// The figures of `bench fleet`. Growth is from 10 sites to 100.
pub const FLEET: [Figure; 6] = [
    figure("converge_ratio", 6.0, 2),
    figure("apply_seconds", 1.0, 2),
    figure("rest_writes", 0.0, 0),
    figure("operator_mib", 50.0, 1),
    figure("time_growth", 12.0, 1),
    figure("memory_growth", 12.0, 1),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_met_up_to_its_last_digit() {
        let figure = figure("x", 1.003, 5);
        assert!(figure.is_met(1.003));
        assert!(!figure.is_met(1.003_01));
        assert!(!figure.is_met(f64::NAN));
        assert_eq!(figure.show(1.0), "1.00000");
        let ratio = at_least("y", 0.7);
        assert!(ratio.is_met(0.7) && !ratio.is_met(0.699) && !ratio.is_met(f64::NAN));
        assert_eq!(
            (ratio.worse(0.5, 0.9), ratio.show_bound()),
            (0.5, ">= 0.700".into())
        );
    }
}
