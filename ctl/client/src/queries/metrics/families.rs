//! The metrics of the cluster, its boards and its guests.
//!
//! A board that does not answer has only its state. Its counters vanish, and so do those of its guests until another
//! board runs them.

use cluster_proto::service::load::Counts;
use el2_hyp::switch::counters::LOSSES;

use super::tables::Metric;
use super::text::Page;
use crate::base::ids::BoardState;
use crate::queries::status::{BoardStatus, ClusterStatus, GuestStatus};

/// The counters of a board, or of one of its guests.
pub struct CounterSet {
    /// The board.
    pub board: String,
    /// The guest, or `None` for the board itself.
    pub guest: Option<String>,
    /// The counters.
    pub counts: Counts,
}

/// The values of the label `reason`, indexed by the switch's drop reason.
const REASONS: [&str; LOSSES] = [
    "short",
    "long",
    "checksum",
    "segmentation",
    "source",
    "taken",
    "crowd",
    "echo",
    "reserved",
    "hidden",
    "link_local",
    "tag",
    "storm",
    "back",
    "stranger",
    "no_buffers",
    "too_small",
    "down",
    "gate",
    "too_many_parts",
];

/// The states of boards and of guests.
const BOARD_STATES: [&str; 4] = ["in", "out", "drained", "disarmed"];

const GUEST_STATES: [&str; 6] = [
    "running",
    "starting",
    "leaving",
    "waiting",
    "stopped",
    "suspended",
];

/// Converts a count to a sample, which loses its last digits above 2^53.
fn count_value(count: u64) -> f64 {
    count as f64
}

fn seconds(microseconds: u64) -> f64 {
    count_value(microseconds) / 1e6
}

const MIB: f64 = 1_048_576.0;

/// Collects all metrics.
pub fn page(status: &ClusterStatus, counted: &[CounterSet]) -> Page {
    let mut page = Page::default();
    cluster(&mut page, status);
    boards(&mut page, status);
    guests(&mut page, status);
    super::health::add(&mut page, status);
    page.add_for_guests(status, &super::protection::METRICS);
    super::backups::add(&mut page, status);
    page.add_for_boards(status, &super::damage::METRICS);
    super::storage::add(&mut page, status);
    super::services::add(&mut page, status);
    counts(&mut page, counted);
    page
}

fn cluster(page: &mut Page, status: &ClusterStatus) {
    let name = [("cluster", status.cluster.as_str())];
    page.family(
        "hearth_cluster_well",
        "Whether nothing is wrong, as hearth status says.",
    );
    page.add(&name, status.well.into());
    page.family("hearth_cluster_voters_present", "Voters that are there.");
    page.add(&name, status.quorum.present as f64);
    page.family(
        "hearth_cluster_voters_needed",
        "Voters that must be there for anything to be agreed.",
    );
    page.add(&name, status.quorum.needed as f64);
}

fn boards(page: &mut Page, status: &ClusterStatus) {
    page.family(
        "hearth_board_state",
        "Whether the board is in that state; it can be in several.",
    );
    for board in &status.boards {
        let is = |state| match state {
            "drained" => board.drained,
            "disarmed" => board.disarmed,
            // A witness counts as in while it votes.
            "in" => board.state != BoardState::Out,
            _ => board.state == BoardState::Out,
        };
        for state in BOARD_STATES {
            page.add(
                &[("board", &board.name), ("state", state)],
                is(state).into(),
            );
        }
    }
    let gauges: [Metric<BoardStatus>; 6] = [
        ("hearth_board_up", "Whether the board answers.", |board| {
            Some(board.answers.into())
        }),
        (
            "hearth_board_leader",
            "Whether the board leads the cluster.",
            |board| Some(board.leads.into()),
        ),
        ("hearth_board_cores", "Cores of the board.", |board| {
            of_hardware(board, board.cores.into())
        }),
        (
            "hearth_board_cpu_busy_ratio",
            "How busy the cores are, all together: 1 is all they can.",
            |board| board.busy_percent.map(|percent| percent / 100.0),
        ),
        (
            "hearth_board_memory_bytes",
            "Memory that the board has for guests.",
            |board| of_hardware(board, f64::from(board.memory_mib) * MIB),
        ),
        (
            "hearth_board_memory_free_bytes",
            "Memory that is left for guests.",
            |board| of_hardware(board, f64::from(board.memory_free_mib) * MIB),
        ),
    ];
    page.add_for_boards(status, &gauges);
}

/// Keeps a hardware figure only for a board that answers and is not a witness.
fn of_hardware(board: &BoardStatus, value: f64) -> Option<f64> {
    (board.answers && !board.witness).then_some(value)
}

fn guests(page: &mut Page, status: &ClusterStatus) {
    page.family(
        "hearth_guest_state",
        "Whether the guest is in that state; it is in one.",
    );
    for guest in &status.guests {
        let own = guest.state().as_str();
        for state in GUEST_STATES {
            let labels = [("guest", &*guest.name), ("state", state)];
            page.add(&labels, (state == own).into());
        }
    }
    let gauges: [Metric<GuestStatus>; 5] = [
        (
            "hearth_guest_vcpus",
            "Virtual processors of the guest.",
            |guest| Some(guest.vcpus.into()),
        ),
        (
            "hearth_guest_memory_bytes",
            "Memory of the guest.",
            |guest| Some(f64::from(guest.memory_mib) * MIB),
        ),
        (
            "hearth_guest_cpu_used_ratio",
            "What the guest has of the cores: 1 is one core.",
            |guest| guest.cpu_used_percent.map(|percent| percent / 100.0),
        ),
        (
            "hearth_guest_cpu_waited_ratio",
            "How long the guest's processors wait for a core, all together: 1 is always one of them.",
            |guest| guest.cpu_waited_percent.map(|percent| percent / 100.0),
        ),
        (
            "hearth_guest_failures",
            "How often the guest has failed recently.",
            |guest| Some(guest.failures.into()),
        ),
    ];
    page.add_for_guests(status, &gauges);
}

/// A counter: its names for boards and for guests, its help, and its value.
type Counter = (&'static str, &'static str, &'static str, fn(&Counts) -> f64);

const COUNTERS: [Counter; 10] = [
    (
        "hearth_board_cpu_seconds_total",
        "hearth_guest_cpu_seconds_total",
        "Time that the cores worked for it, added up.",
        |counts| seconds(counts.used_us),
    ),
    (
        "hearth_board_network_transmit_frames_total",
        "hearth_guest_network_transmit_frames_total",
        "Frames that it sent.",
        |counts| count_value(counts.frames_sent),
    ),
    (
        "hearth_board_network_transmit_bytes_total",
        "hearth_guest_network_transmit_bytes_total",
        "Bytes of the frames that it sent.",
        |counts| count_value(counts.bytes_sent),
    ),
    (
        "hearth_board_network_receive_frames_total",
        "hearth_guest_network_receive_frames_total",
        "Frames that it got.",
        |counts| count_value(counts.frames_received),
    ),
    (
        "hearth_board_network_receive_bytes_total",
        "hearth_guest_network_receive_bytes_total",
        "Bytes of the frames that it got.",
        |counts| count_value(counts.bytes_received),
    ),
    (
        "hearth_board_disk_reads_total",
        "hearth_guest_disk_reads_total",
        "Reads of its disks.",
        |counts| count_value(counts.reads),
    ),
    (
        "hearth_board_disk_read_bytes_total",
        "hearth_guest_disk_read_bytes_total",
        "Bytes that were read of its disks.",
        |counts| count_value(counts.bytes_read),
    ),
    (
        "hearth_board_disk_writes_total",
        "hearth_guest_disk_writes_total",
        "Writes to its disks.",
        |counts| count_value(counts.writes),
    ),
    (
        "hearth_board_disk_written_bytes_total",
        "hearth_guest_disk_written_bytes_total",
        "Bytes that were written to its disks.",
        |counts| count_value(counts.bytes_written),
    ),
    (
        "hearth_board_disk_errors_total",
        "hearth_guest_disk_errors_total",
        "What its disks failed to do.",
        |counts| count_value(counts.disk_errors),
    ),
];

fn counts(page: &mut Page, counted: &[CounterSet]) {
    for (of_board, of_guest, help, value) in COUNTERS {
        page.family(of_board, help);
        for it in counted.iter().filter(|it| it.guest.is_none()) {
            page.add(&[("board", &it.board)], value(&it.counts));
        }
        page.family(of_guest, help);
        for (it, guest) in of_guests(counted) {
            page.add(&[("board", &it.board), ("guest", guest)], value(&it.counts));
        }
    }
    page.family(
        "hearth_guest_cpu_wait_seconds_total",
        "Time that the guest's processors waited for a core while others ran, added up.",
    );
    for (it, guest) in of_guests(counted) {
        let waited = seconds(it.counts.waited_us);
        page.add(&[("board", &it.board), ("guest", guest)], waited);
    }
    let dropped = "Frames that were dropped, from it or on their way to it.";
    page.family("hearth_board_network_dropped_frames_total", dropped);
    for it in counted.iter().filter(|it| it.guest.is_none()) {
        for (reason, frames) in reasons(&it.counts) {
            page.add(&[("board", &it.board), ("reason", reason)], frames);
        }
    }
    page.family("hearth_guest_network_dropped_frames_total", dropped);
    for (it, guest) in of_guests(counted) {
        for (reason, frames) in reasons(&it.counts) {
            let labels = [("board", &*it.board), ("guest", guest), ("reason", reason)];
            page.add(&labels, frames);
        }
    }
}

fn of_guests(counted: &[CounterSet]) -> impl Iterator<Item = (&CounterSet, &str)> {
    let guests = counted.iter();
    guests.filter_map(|it| Some((it, it.guest.as_deref()?)))
}

/// Why frames were dropped, and how many. A newer board may have reasons that have no name here.
fn reasons(counts: &Counts) -> impl Iterator<Item = (&'static str, f64)> {
    counts.dropped.iter().map(|it| {
        let name = REASONS.get(usize::from(it.reason));
        (*name.unwrap_or(&"other"), count_value(it.frames))
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::load::Dropped;
    use cluster_proto::state::types::Phase;

    use super::*;
    use crate::testing::Scene;

    /// A cluster in which `alpha` answers.
    fn scene() -> String {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        status.boards[0].answers = true;
        status.boards[0].busy_percent = Some(96.0);
        let counts = Counts {
            used_us: 1_500_000,
            waited_us: 250_000,
            frames_sent: 1,
            bytes_sent: 60,
            frames_received: 2,
            bytes_received: 120,
            reads: 3,
            bytes_read: 512,
            writes: 4,
            bytes_written: 1_024,
            disk_errors: 0,
            dropped: [(12, 5), (200, 1)]
                .map(|(reason, frames)| Dropped { reason, frames })
                .into_iter()
                .collect(),
        };
        let guests = [None, Some("web".to_string())];
        let counted = guests.map(|guest| CounterSet {
            board: "alpha".into(),
            guest,
            counts: counts.clone(),
        });
        page(&status, &counted).finish().to_string()
    }

    #[test]
    fn what_is_known_is_told_by_name() {
        let page = scene();
        for line in [
            "hearth_board_state{board=\"alpha\",state=\"in\"} 1",
            "hearth_board_state{board=\"alpha\",state=\"out\"} 0",
            "hearth_board_up{board=\"beta\"} 0",
            "hearth_board_cpu_busy_ratio{board=\"alpha\"} 0.96",
            "hearth_guest_state{guest=\"web\",state=\"running\"} 1",
            "hearth_guest_cpu_wait_seconds_total{board=\"alpha\",guest=\"web\"} 0.25",
            "hearth_guest_disk_written_bytes_total{board=\"alpha\",guest=\"web\"} 1024",
            "hearth_guest_network_dropped_frames_total{board=\"alpha\",guest=\"web\",reason=\"storm\"} 5",
            "hearth_guest_network_dropped_frames_total{board=\"alpha\",guest=\"web\",reason=\"other\"} 1",
        ] {
            assert!(page.lines().any(|it| it == line), "{line} in {page}");
        }
        // A board that does not answer has only its state.
        let silent = page.lines().filter(|it| it.contains("beta"));
        let silent = silent.filter(|it| !it.starts_with("hearth_board_state"));
        let silent: Vec<_> = silent.collect();
        assert_eq!(silent.len(), 2, "{silent:?}");
    }

    #[test]
    fn every_phase_is_a_state() {
        for phase in [
            Phase::Starting,
            Phase::Running,
            Phase::Leaving,
            Phase::Unowned,
        ] {
            let mut guest = ClusterStatus::of("home", &Scene::new().0).guests.remove(0);
            guest.phase_id = phase.into();
            let name = guest.state().as_str();
            assert!(GUEST_STATES.contains(&name), "{name}");
        }
    }
}
