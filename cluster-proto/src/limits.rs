//! Every capacity and every interval of the protocol, with the relations between them checked when the crate is
//! compiled.

use crate::ids::{GuestSet, Span};
use crate::values::Name;
use crate::values::devices::MAX_DISKS;

/// Boards that the largest supported cluster may have (board numbers are below this).
pub const BOARDS_MAX: usize = 64;
/// Boards of a cluster, by default.
pub const BOARDS: usize = 16;
/// Voter slots of voters.
pub const VOTER_SLOTS: usize = 7;
/// Guests of a cluster, by default. A pending change counts as one more.
pub const GUESTS: usize = 240;
/// The guest slots that every scan of the cluster state covers. Further ones count once they have been used.
pub const FIRST_GUEST_SLOTS: usize = 64;
/// Guests that a board runs, at most; one that is moved there counts from its order on.
pub const BOARD_GUESTS: usize = 16;
/// Volumes of a cluster, by default, including those that are kept without a guest.
pub const VOLUMES: usize = 1_024;
/// Volumes that one log entry reports as absent from a board.
pub const ABSENT_VOLUMES: usize = 32;
/// Guests and services whose placement generation the cluster state remembers. At least half of them have departed when
/// the table is full.
pub const SITE_PLACEMENTS: usize = 2 * (GUESTS + SERVICES);
/// Images for each guest: a kernel or firmware, an initial RAM disk or cloud-init's seed, and one for each disk.
pub const IMAGES_PER_GUEST: usize = 2 + MAX_DISKS;
/// Different images of a cluster.
pub const IMAGES: usize = IMAGES_PER_GUEST * FIRST_GUEST_SLOTS;
/// Boards that are to hold each image that a guest needs.
pub const IMAGE_COPIES: usize = 2;
/// The largest image that a board keeps in its pool even if that is nearly full.
pub const ARCHIVED_IMAGE_BYTES: u32 = 4 << 20;
/// The largest image that holds the configuration's text, in bytes.
pub const CONFIGURATION_BYTES: u32 = 1 << 20;
/// Boards that have a replicated volume, at least.
pub const MIN_REPLICAS: usize = 2;
/// Boards that have a replicated volume, at most.
pub const REPLICAS: usize = 3;
/// Guests whose replicated volumes a board's disk has, at most.
pub const BOARD_REPLICAS: usize = 48;
/// The replicas whose memory comes out of a board's reserve.
pub const RESERVED_REPLICAS: usize = 8;
/// Guest memory that each replica beyond [`RESERVED_REPLICAS`] takes, in MiB.
pub const REPLICA_MEMORY_MIB: u32 = 1;
/// Guests that a board keeps a copy of for others, at most, and so many of its own that others keep.
pub const BOARD_STANDBYS: usize = 4;
/// Guests that one guest starts after.
pub const DEPENDENCIES: usize = 8;
/// Services of a cluster.
pub const SERVICES: usize = 16;
/// Back ends of a service.
pub const SERVICE_BACKENDS: usize = 64;
/// Ports of a service.
pub const SERVICE_PORTS: usize = 8;
/// Memory that each board takes for connection tables while the cluster has a service, in MiB.
pub const SERVICE_MEMORY_MIB: u32 = 8;
/// The longest path of an HTTP health check, in bytes.
pub const CHECK_PATH_BYTES: usize = 64;
/// The longest start-up allowance of a guest's check, in seconds.
pub const CHECK_STARTUP_MAX_S: u16 = 60 * 60;
/// The longest interval of a guest's check, in seconds.
pub const CHECK_INTERVAL_MAX_S: u16 = 10 * 60;
/// The most failures in a row that a guest's check can allow.
pub const CHECK_FAILURES_MAX: u8 = 100;
/// For how long a guest must fail its check before its second restart. It doubles with each further one.
pub const CHECK_BACKOFF_MIN: Span = Span::millis(30_000);
/// The longest back-off between two restarts by a check.
pub const CHECK_BACKOFF_MAX: Span = Span::millis(600_000);
/// How long a guest may take to shut down when its check has had no answer at all, in seconds.
pub const CHECK_SHUTDOWN_S: u16 = 30;
/// The longest failover delay of a guest, in milliseconds.
pub const FAILOVER_DELAY_MAX_MS: u32 = 10 * 60 * 1_000;
/// The default rejoin grace, in milliseconds.
pub const REJOIN_GRACE_MS: u32 = 15_000;
/// The longest rejoin grace, in milliseconds.
pub const REJOIN_GRACE_MAX_MS: u32 = 10 * 60 * 1_000;
/// How long a back end that was taken out may finish its connections, in seconds.
pub(crate) const DRAIN_TIMEOUT_S: u8 = 60;
/// Groups of a cluster.
pub const GROUPS: usize = 8;
/// The largest size of a group.
pub const GROUP_SIZE_MAX: u8 = 32;
/// The longest name of a group, in bytes. Members' names add a hyphen and up to two digits.
pub const GROUP_NAME_BYTES: usize = Name::MAX_BYTES - 3;
/// How long a new member without a health check must run before a roll goes on, in seconds.
pub(crate) const WARM_UP_S: u8 = 10;
/// Name servers of a NIC.
pub const DNS_SERVERS: usize = 3;
/// Entries of the log, by default.
pub const LOG: usize = 128;
/// Entries that one `Append` frame carries at most.
pub const APPEND_ENTRIES: usize = 16;
/// Operators that may have a session with one board at once.
pub const OPERATORS: usize = 4;
/// Outcomes of operator commands that the cluster state remembers, so that a repeated one is not carried out twice.
pub const ANSWERS: usize = 64;
/// Events that the cluster state remembers.
pub const EVENTS: usize = 128;
/// So often the cluster moves a guest in a day by itself, at most, and so many of a guest's moves the cluster state
/// remembers.
pub const MIGRATIONS_PER_DAY: usize = 4;
/// The largest frame in bytes, so that it fits an Ethernet frame with its UDP and IP headers.
pub const MAX_FRAME: usize = 1_400;
/// The largest frame that is sent, in bytes, so that it passes a tunnel whose packets hold 1,400: without the headers
/// of IPv4 and UDP.
pub const PATH_FRAME: usize = 1_400 - 28;
/// The largest frame of what can be cut anywhere, such as pages of the cluster state: packets of 1,280 bytes pass
/// nearly everywhere (RFC 8200, section 5).
pub const NARROW_FRAME: usize = 1_280 - 28;
/// Bytes of a frame beside what follows the longest head of a message: that one, the frame's header and its tag.
pub const FRAME_HEADS: usize = 45 + 28 + 16;
/// The largest encoded log entry, or item of the cluster state, in bytes.
pub const MAX_LOG_COMMAND: usize = 1_264;
/// The bytes of a draft that one log entry carries.
pub const DRAFT_PART_BYTES: usize = 1_024;
/// The log entries of the longest draft.
pub const DRAFT_PARTS: usize = 3;
/// The parts that the cluster state keeps until their drafts are committed: those of three of the longest.
pub const STAGED_PARTS: usize = 3 * (DRAFT_PARTS - 1);
/// Bytes of a frame or a record that are left beside the longest head of a message.
pub const PAYLOAD: usize = MAX_FRAME - 108;
/// The largest journal record in bytes.
pub const MAX_RECORD: usize = MAX_FRAME;
/// Bytes of a journal that one sector of a board's disk has.
pub const SECTOR_BODY: usize = 496;
/// Sectors that a journal may grow by before it is begun anew, if each record has one of its own.
pub const JOURNAL_GROWTH: u32 = 256;
/// Commands that a board that is not the leader keeps on their way at once.
pub const FORWARDS: usize = 8;

/// The longest stall of a disk that has no effect but a delay. A worn SD card collects garbage for this long.
pub const DISK_STALL: Span = Span::millis(8_000);
/// How long one step on a disk is waited for: a stall, and the commands that have queued up behind it.
pub const DISK_TIMEOUT: Span = Span(DISK_STALL.0 + Span::millis(2_000).0);
/// How long requests wait for a disk that is away or answers nothing, before they fail.
pub const DISK_ABSENCE: Span = Span::millis(120_000);
/// How long a voter without which there is no majority waits for its failed disk. Nothing commits meanwhile.
pub const JOURNAL_GRACE: Span = Span(STALLS_IN_A_ROW * DISK_TIMEOUT.0);
/// A wait for several steps, each of which may meet a stall of its own, takes at most this many timeouts.
pub const STALLS_IN_A_ROW: u64 = 3;

/// Between two heartbeats.
pub const HEARTBEAT: Span = Span::millis(50);
/// How long a lease runs from the sending of a promised heartbeat.
pub const LEASE: Span = Span::millis(250);
/// The bound on the drift of a clock against true time, in parts per million.
pub const DRIFT_PPM: u32 = 200;
/// A peer of which the group has brought nothing for so long is heard by unicast alone.
pub const GROUP_SILENCE: Span = Span::millis(500);
/// A peer of which one of two networks has brought nothing for so long is not heard there: two lost heartbeats are no
/// silence.
pub const PATH_SILENCE: Span = DETECT_MIN;
/// A peer that the group did not reach gets heartbeats of its own for so long, and then it is seen whether it needs
/// more.
pub const UNICAST_SPAN: Span = Span::millis(1_000);
/// When all voters are there, a cluster does not return before this: by then a board is heard that they do not know,
/// and that may remember more.
pub const RETURN_PAUSE: Span = Span(2 * UNICAST_GAP.0);
/// Between two heartbeats of its own to a peer that is silent.
pub const UNICAST_GAP: Span = Span::millis(500);
/// The detector suspects nobody earlier.
pub const DETECT_MIN: Span = Span::millis(170);
/// The detector suspects everybody later.
pub const DETECT_MAX: Span = Span::millis(2_000);
/// So rarely loss alone may look like the end of a peer: once in two to the power of this many heartbeats, which is
/// more than a month.
pub const FALSE_ALARM_BITS: u32 = 26;
/// The random part of an election timeout.
pub const ELECTION_SPREAD: Span = Span::millis(60);
/// How long a candidate waits for votes before it asks again, before the random part.
pub const ELECTION_ROUND: Span = Span::millis(40);
/// A leader whom no majority echoed for this long steps down.
pub const QUORUM_TIMEOUT: Span = Span::millis(400);
/// A board that says for this long that it has no lease is fenced.
pub const LEASELESS_TIMEOUT: Span = Span::millis(600);
/// A leader makes way for a voter that has reached more boards than it does for this long.
pub const LEADER_TRANSFER_DELAY: Span = Span::millis(1_000);
/// Between two `Hello`s to one sender.
pub const HELLO_GAP: Span = Span::millis(20);
/// A new life of a board is believed when the one before has been silent for so long. Else two boards with one package
/// would push each other out for ever.
pub const TWIN_SILENCE: Span = Span(3 * HEARTBEAT.0);
/// So many frames of another life under a board's own number are no stragglers of its former one.
pub const TWIN_FRAMES: u64 = 20;
/// Between two appends of the same entries to one follower without an answer.
pub const APPEND_RETRY: Span = Span::millis(30);
/// Between two times that a board asks to be made known to a cluster that does not know it.
pub const INTRODUCTION_GAP: Span = Span::millis(1_000);
/// After the last event a leader waits so long before it has it agreed when that was.
pub const DATE_PAUSE: Span = Span::millis(250);
/// A guest whose replicas have all lost power, or are out, waits so long for one that may only be out: it has what the
/// others had not flushed.
pub const REPLICA_WAIT: Span = Span::millis(10_000);
/// Between two orders of the same kind for one guest by the leader, and two reports of one guest by its owner.
pub const REPORT_GAP: Span = Span::millis(50);
/// The first pause before a guest that failed is started again; it doubles with each failure up to `BACKOFF_MAX`.
pub const BACKOFF_MIN: Span = Span::millis(200);
/// The longest pause before a guest that failed is started again.
pub const BACKOFF_MAX: Span = Span::millis(20_000);
/// A board is unsteady after this many fences, unless it has stayed in for [`STEADY`] between them.
pub const UNSTEADY_DROPOUTS: u8 = 3;
/// The failures of a guest that has run for this long are forgotten, and so are those of a board that has stayed in.
pub const STEADY: Span = Span::millis(300_000);
/// Reboots in a row, each within [`STEADY`] of the last, that are not yet a reset loop.
pub const QUICK_REBOOTS: u8 = 5;
/// Between two presses of a guest's power button. A guest that is still booting misses a press.
pub const BUTTON_REPEAT: Span = Span::millis(5_000);
/// How long a guest may take to shut down before its plug is pulled, in seconds.
pub const SHUTDOWN_GRACE_S: u16 = 120;
/// The same while a guest of higher priority waits for its capacity.
pub const DISPLACEMENT_GRACE_S: u16 = 10;
/// The longest timeout of a shutdown, in seconds.
pub const SHUTDOWN_TIMEOUT_MAX_S: u16 = 6 * 60 * 60;
/// The longest that boards idle after a shutdown of the cluster before they reboot, in seconds.
pub const WAKE_AFTER_MAX_S: u32 = 24 * 60 * 60;
/// How long a board stays in a cluster that is halting, with the default lease. Meanwhile the other boards and the
/// tool learn of that.
pub const HALT_DELAY: Span = Span::millis(2_000);
/// How long a guest waits for those that it starts after.
pub const DEPENDENCY_TIMEOUT: Span = Span::millis(120_000);
/// A board that does not vote leaves an era whose leader it has not heard for this long, when another calls it.
pub const ERA_TIMEOUT: Span = Span::millis(2_000);
/// How long a voter that has read its journal waits for voters that do not answer. Boards that get their power back
/// together are up within this time.
pub const RECOVERY_TIMEOUT: Span = Span::millis(5_000);
/// How long a sole voter listens for other boards after its link has come up. They send it a heartbeat at least twice.
pub(crate) const SOLE_VOTER_WAIT: Span = Span::millis(1_200);
/// How long after its boot it waits for that link. A Raspberry Pi's takes about four seconds.
pub(crate) const LINK_WAIT: Span = Span::millis(6_000);
/// The most terms that a voter skips when it goes on without an answer. Two histories meet in a term once in so many.
pub(crate) const TERM_SKIP: u64 = 1_000;
/// Between two announcements of the same durable index.
pub(crate) const DURABLE_REPEAT: Span = Span::millis(1_000);
/// How long other voters' announcements are collected before they are written, so that an event costs one write more.
pub(crate) const DURABLE_SAVE_DELAY: Span = Span::millis(500);

const _: () = {
    assert!(
        BOARDS <= BOARDS_MAX && BOARDS_MAX <= u64::BITS as usize,
        "sets of boards are 64-bit masks"
    );
    assert!(VOTER_SLOTS <= BOARDS);
    assert!(CONFIGURATION_BYTES <= ARCHIVED_IMAGE_BYTES);
    assert!(GUESTS <= GuestSet::SLOTS && GUESTS * MAX_DISKS <= VOLUMES);
    assert!(
        LEASE.0 >= 3 * HEARTBEAT.0,
        "a lease survives two lost heartbeats"
    );
    assert!(
        DETECT_MIN.0 >= 3 * HEARTBEAT.0,
        "two lost heartbeats are no suspicion"
    );
    assert!(
        DETECT_MIN.0 < LEASE.0,
        "silence is noticed before promises run out, so that a fence waits for nothing else"
    );
    assert!(DETECT_MIN.0 < QUORUM_TIMEOUT.0 && DETECT_MAX.0 > DETECT_MIN.0);
    assert!(
        UNICAST_SPAN.0 > GROUP_SILENCE.0 + 4 * HEARTBEAT.0,
        "a peer has said that it hears by unicast alone before that ends"
    );
    assert!(
        LEASELESS_TIMEOUT.0 > 2 * LEASE.0,
        "a lease that is on its way back is not taken for a lost one"
    );
    assert!(
        LEADER_TRANSFER_DELAY.0 > LEASELESS_TIMEOUT.0 && LEADER_TRANSFER_DELAY.0 > QUORUM_TIMEOUT.0,
        "no leader makes way for the sake of a board that nobody reaches"
    );
    assert!(
        MAX_LOG_COMMAND + 16 <= PAYLOAD,
        "every command fits a frame and a journal's record, and every guest a snapshot's page"
    );
    assert!(
        MAX_LOG_COMMAND + 16 + FRAME_HEADS <= PATH_FRAME && PATH_FRAME <= MAX_FRAME,
        "every command, and every guest of a snapshot, passes a tunnel"
    );
    assert!(
        HALT_DELAY.0 >= 4 * QUORUM_TIMEOUT.0,
        "a new leader can still tell all boards to halt"
    );
    assert!(LOG >= 2 * APPEND_ENTRIES);
    assert!(
        STEADY.0 > BACKOFF_MAX.0,
        "a guest that fails again and again is not taken for a steady one"
    );
};

/// The least and the most that an operator may allow a guest to be still for a move, milliseconds: below, it could not
/// be stopped and begin elsewhere.
pub const DOWNTIME_MS_MIN: u16 = 2;
/// See [`DOWNTIME_MS_MIN`].
pub const DOWNTIME_MS_MAX: u16 = 10_000;

/// The most that a guest's vCPUs may count beside others; 100 is what they do.
pub const WEIGHT_MAX: u16 = 10_000;
