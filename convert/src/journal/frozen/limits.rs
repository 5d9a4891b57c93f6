//! The capacities and limits that the state machine depends on.

use crate::journal::frozen::values::Name;
use crate::journal::frozen::values::devices::MAX_DISKS;

/// Boards of a cluster, by default.
pub const BOARDS: usize = 16;
/// Voter slots of voters.
pub const VOTER_SLOTS: usize = 7;
/// Guests of a cluster, by default.
pub const GUESTS: usize = 240;
/// Guests of a cluster until its limits are raised.
pub const BASE_GUESTS: usize = 64;
/// Guests that a board runs, at most; one that is moved there counts from its order on.
pub const BOARD_GUESTS: usize = 16;
/// Volumes of a cluster, by default.
pub const VOLUMES: usize = 1_024;
/// Volumes of a cluster until its limits are raised.
pub const BASE_VOLUMES: usize = 128;
/// Volumes of removed members that the cluster state remembers, so that boards delete them.
pub const DISCARDED_VOLUMES: usize = 256;
/// Guests and services whose placement generation the cluster state remembers. At least half of them have departed when
/// the table is full.
pub const SITE_PLACEMENTS: usize = 2 * (GUESTS + SERVICES);
/// Images for each guest: a kernel or firmware, an initial RAM disk or cloud-init's seed, and one for each disk.
pub const IMAGES_PER_GUEST: usize = 2 + MAX_DISKS;
/// Different images of a cluster.
pub const IMAGES: usize = IMAGES_PER_GUEST * BASE_GUESTS;
/// The largest image that holds the configuration's text, in bytes.
pub const CONFIGURATION_BYTES: u32 = 1 << 20;
/// Boards that have a replicated volume, at least.
pub const MIN_REPLICAS: usize = 2;
/// Boards that have a replicated volume, at most.
pub const REPLICAS: usize = 3;
/// Guests whose replicated volumes a board's disk has, at most.
pub const BOARD_REPLICAS: usize = 48;
/// The same until the cluster's limits are raised, and always on a disk with extents.
pub const BASE_REPLICAS: usize = 8;
/// Guest memory that each replica beyond `BASE_REPLICAS` takes, in MiB. The others live on the board's reserve.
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
/// How long a guest with firmware may take to shut down when its check has had no answer at all, in seconds.
pub const CHECK_SHUTDOWN_S: u16 = 30;
/// The longest failover delay of a guest, in milliseconds.
pub const FAILOVER_DELAY_MAX_MS: u32 = 10 * 60 * 1_000;
/// The default rejoin grace, in milliseconds.
pub const REJOIN_GRACE_MS: u32 = 15_000;
/// The longest rejoin grace, in milliseconds.
pub const REJOIN_GRACE_MAX_MS: u32 = 10 * 60 * 1_000;
/// Groups of a cluster.
pub const GROUPS: usize = 8;
/// The largest size of a group.
pub const GROUP_SIZE_MAX: u8 = 32;
/// The longest name of a group, in bytes. Members' names add a hyphen and up to two digits.
pub const GROUP_NAME_BYTES: usize = Name::MAX_BYTES - 3;
/// Name servers of a NIC.
pub const DNS_SERVERS: usize = 3;
/// Entries of the log, by default.
pub const LOG: usize = 128;
/// Outcomes of operator commands that the cluster state remembers, so that a repeated one is not carried out twice.
pub const ANSWERS: usize = 64;
/// Events that the cluster state remembers.
pub const EVENTS: usize = 128;
/// So often the cluster moves a guest in a day by itself, at most, and so many of a guest's moves the cluster state
/// remembers.
pub const MIGRATIONS_PER_DAY: usize = 4;

/// How long a guest with firmware may take to shut down for a drain or a new configuration, in seconds.
pub const SHUTDOWN_GRACE_S: u16 = 120;
/// The longest timeout of a shutdown, in seconds.
pub const SHUTDOWN_TIMEOUT_MAX_S: u16 = 6 * 60 * 60;
/// The longest that boards idle after a shutdown of the cluster before they reboot, in seconds.
pub const WAKE_AFTER_MAX_S: u32 = 24 * 60 * 60;

/// The least and the most that an operator may allow a guest to be still for a move, milliseconds: below, it could not
/// be stopped and begin elsewhere.
pub const DOWNTIME_MS_MIN: u16 = 2;
/// See `DOWNTIME_MS_MIN`.
pub const DOWNTIME_MS_MAX: u16 = 10_000;

/// The most that a guest's vCPUs may count beside others; 100 is what they do.
pub const WEIGHT_MAX: u16 = 10_000;
/// The longest command line of a guest, in bytes.
pub const COMMAND_LINE_BYTES: usize = 1024;
/// The longest serial number of a disk, in bytes.
pub const SERIAL_BYTES: usize = 20;
/// An ownership epoch has its era's generation above this many bits.
pub const GENERATION_SHIFT: u32 = 32;

// The numbers of a snapshot's items depend on this.
const _: () = assert!(cluster_proto::ids::GuestSet::SLOTS == 256);
