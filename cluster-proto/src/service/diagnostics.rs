//! What a tool asks for a board's self-test and for a bug report. `docs/internals/self-test.md` has the methods.

use heapless::{String, Vec};

use crate::ids::{BoardId, Incarnation, Span};
use crate::wire::codec::{record, tagged};

/// The bytes of a device tree in one reply. A shorter page is the last.
pub const TREE_PAGE_BYTES: usize = 1_024;
/// The most bytes of an encoded [`Request`].
pub const MAX_REQUEST_BYTES: usize = 1 + 8 + 8 + 2;
/// The most bytes of an encoded [`Reply`].
pub(crate) const MAX_REPLY_BYTES: usize = 1 + 4 + 2 + TREE_PAGE_BYTES;
/// A disk request that takes this long counts as a stall.
pub const STALL: Span = Span::millis(250);

/// A phrase for the operator.
pub type Text = String<160>;

tagged! {
    /// A tool's question.
    Request {
        /// Asks for the board's [`Facts`].
        0 => Facts {},
        /// Asks for a page of the flattened device tree.
        1 => DeviceTree {
            /// The offset in bytes.
            from: u32,
        },
        /// Starts a check. Repeated, it asks for its state, and keeps it running.
        2 => Check {
            /// The only boot of the board that may run it.
            incarnation: Incarnation,
            /// A random number for this run of the check.
            id: u64,
            /// The check.
            check: Check,
        },
        /// Asks for Hearth's version. Witnesses answer this request, too.
        3 => Version {},
        /// Asks for a page of the configuration in the board's boot package.
        4 => Configuration {
            /// The offset in bytes.
            from: u32,
        },
    }
}

tagged! {
    /// A board's answer to the [`Request`] of the same name.
    Reply {
        /// What the board is.
        0 => Facts {
            /// The facts.
            facts: Facts,
        },
        /// A page of the device tree. The tree is empty unless the board has erased its random seeds.
        1 => DeviceTree {
            /// As in the request.
            from: u32,
            /// The page.
            bytes: Vec<u8, TREE_PAGE_BYTES>,
        },
        /// The state of a check.
        2 => Check {
            /// As in the request.
            id: u64,
            /// Its progress or result.
            state: CheckState,
        },
        /// The release that the board or witness runs.
        3 => Version {
            /// Its number, such as `0.2.0`.
            version: Text,
        },
        /// A page of the configuration. It is empty if the package has none.
        4 => Configuration {
            /// As in the request.
            from: u32,
            /// The page. A shorter one is the last.
            bytes: Vec<u8, TREE_PAGE_BYTES>,
        },
    }
}

record! {
    /// What a board knows about itself without a test.
    Facts {
        /// The cores that have come up.
        cores: u8,
        /// The negotiated speed of the first NIC, if it reports one.
        nic_mbit_per_s: Option<u32>,
        /// The state of each Spectre variant.
        spectre: Text,
        /// Whether any variant is unmitigated.
        is_vulnerable: bool,
    }
}

tagged! {
    /// A part of the self-test.
    #[derive(Copy)]
    Check {
        /// The free memory.
        0 => Memory {},
        /// One core's interrupts and timers.
        1 => Core {
            /// Its number.
            core: u8,
        },
        /// Running a guest.
        2 => Guest {},
        /// The disk's DMA against the caches.
        3 => Dma {},
        /// The disk's speed and stalls.
        4 => Disk {},
        /// The path to another board or a witness.
        5 => Link {
            /// The other end.
            peer: BoardId,
        },
        /// The cipher of the cluster's traffic.
        6 => Cipher {},
    }
}

record! {
    /// An amount of work, and how long it took.
    #[derive(Copy, Default)]
    Timed {
        /// Bytes or operations, as the containing field says.
        amount: u64,
        /// The time for all of them.
        nanoseconds: u64,
    }
}

record! {
    /// What [`Check::Disk`] measures.
    #[derive(Copy, Default)]
    DiskFigures {
        /// The bytes that were written sequentially.
        written: Timed,
        /// The bytes that were read sequentially.
        read: Timed,
        /// The random reads of 4 KiB.
        random_reads: Timed,
        /// The random writes of 4 KiB, each with a flush.
        commits: Timed,
        /// The requests that took at least [`STALL`].
        stalls: u32,
        /// The time of the slowest request.
        longest_ns: u64,
    }
}

tagged! {
    /// The progress or result of a check.
    CheckState {
        /// It is running.
        0 => Running {
            /// How much is done, from 0 to 100.
            percent: u8,
        },
        /// Another check is running, so this one has not started.
        1 => Busy {},
        /// The request names another boot of the board.
        2 => Restarted {},
        /// It cannot run on this board.
        3 => Skipped {
            /// Why not.
            reason: Text,
        },
        /// It has found a fault.
        4 => Failed {
            /// The fault.
            reason: Text,
        },
        /// The free memory works.
        5 => Memory {
            /// How much was free.
            tested_mib: u32,
            /// How much the board has.
            total_mib: u32,
        },
        /// The core takes its interrupts.
        6 => Core {
            /// From sending an inter-processor interrupt to its handler.
            interrupt_ns: u64,
            /// From the deadline of EL2's timer to its handler.
            timer_ns: u64,
        },
        /// A guest runs.
        7 => Guest {
            /// Its null hypercalls.
            hypercalls: Timed,
            /// Its reads of an emulated register.
            device_reads: Timed,
        },
        /// All that was written has been read back.
        8 => Dma {
            /// The reads and writes.
            transfers: u32,
        },
        /// The disk works.
        9 => Disk {
            /// Its speed.
            figures: DiskFigures,
        },
        /// The echoes have been counted.
        10 => Link {
            /// The frames that were sent.
            sent: u32,
            /// Those that came back, with the sum of their round trips.
            returned: Timed,
        },
        /// The cipher's results are right.
        11 => Cipher {
            /// The bytes that were encrypted.
            encrypted: Timed,
        },
    }
}
