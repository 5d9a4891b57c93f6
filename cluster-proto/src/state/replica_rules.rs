//! The operator's replication policy for a guest's volumes, and the reasons for which a board declines a replica.

use crate::ids::{BoardId, Span};
use crate::limits::{DISK_TIMEOUT, MIN_REPLICAS, REPLICAS};
use crate::wire::codec::{choice, record};
use serde::{Deserialize, Serialize};

record! {
    /// The replication policy of a guest's volumes.
    #[derive(Copy, Serialize, Deserialize)]
    ReplicaRules {
        /// The number of replicas: [`MIN_REPLICAS`] to [`REPLICAS`].
        copies: u8,
        /// With fewer in-sync replicas than this, the guest waits for its volumes: 1 to `copies`.
        min_copies: u8,
        /// The replica timeout in seconds, 1 to [`MAX_TIMEOUT_S`](Self::MAX_TIMEOUT_S). A replica that does not answer
        /// for this long leaves the in-sync set, even if its board is alive.
        patience_s: u16,
        /// After its board has been fenced for this many seconds, a replica is rebuilt on another board; zero for
        /// never.
        replace_after_s: u32,
    }
}

impl ReplicaRules {
    /// The longest replica timeout. The guest's writes may wait that long.
    pub const MAX_TIMEOUT_S: u16 = 600;

    /// The defaults. An SD card's flush is slow, and a board that reboots or is upgraded is back within minutes.
    pub const DEFAULT: Self = Self {
        copies: MIN_REPLICAS as u8,
        min_copies: 1,
        patience_s: 10,
        replace_after_s: 600,
    };

    /// Whether each value is within its range.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        (MIN_REPLICAS..=REPLICAS).contains(&self.copies.into())
            && (1..=self.copies).contains(&self.min_copies)
            && (1..=Self::MAX_TIMEOUT_S).contains(&self.patience_s)
    }

    /// How long a replica may take to answer.
    #[must_use]
    pub const fn timeout(&self) -> Span {
        Span::millis(self.patience_s as u64 * 1000)
    }
}

const _: () = assert!(ReplicaRules::DEFAULT.timeout().0 >= DISK_TIMEOUT.0);

choice! {
    /// Why a board of the cluster cannot hold a replica.
    ReplicaObstacle {
        /// It has no writable disk for volumes.
        NoDisk = 0,
        /// Its disk has too little free space.
        NoRoom = 1,
        /// Its disk has failed to write, and has not recovered.
        DiskFailed = 2,
        /// It has an unrelated volume of the same name.
        NameTaken = 3,
    }
}

record! {
    /// A board's report that it cannot hold its replica.
    #[derive(Copy)]
    Declined {
        /// The board.
        board: BoardId,
        /// The reason.
        why: ReplicaObstacle,
    }
}
