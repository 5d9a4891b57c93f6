//! The operator's replication policy for a guest's volumes, and the reasons for which a board declines a replica.

use cluster_proto::ids::BoardId;

use crate::journal::frozen::codec::{choice, record};
use crate::journal::frozen::limits::{MIN_REPLICAS, REPLICAS};

record! {
    /// The replication policy of a guest's volumes.
    #[derive(Copy)]
    ReplicaRules {
        copies: u8,
        min_copies: u8,
        patience_s: u16,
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
    pub fn is_valid(&self) -> bool {
        (MIN_REPLICAS..=REPLICAS).contains(&self.copies.into())
            && (1..=self.copies).contains(&self.min_copies)
            && (1..=Self::MAX_TIMEOUT_S).contains(&self.patience_s)
    }
}

choice! {
    /// Why a board of the cluster cannot hold a replica.
    ReplicaObstacle {
        NoDisk = 0,
        NoRoom = 1,
        DiskFailed = 2,
        NameTaken = 3,
    }
}

record! {
    /// A board's report that it cannot hold its replica.
    #[derive(Copy)]
    Declined {
        board: BoardId,
        why: ReplicaObstacle,
    }
}
