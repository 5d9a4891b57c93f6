//! What a board's data plane knows of services and of its guests' addresses.

use heapless::Vec;

use crate::ids::GuestId;
use crate::limits::BOARD_GUESTS;
use crate::manifest::MAX_NICS;
use crate::wire::codec::{record, tagged};

/// Addresses that a board reports for one NIC, at most.
pub const LEARNED_PER_NIC: usize = 4;
/// The largest encoded [`ServiceReport`], in bytes.
pub const MAX_SERVICE_REPORT: usize = (1 + 7 + 8 + 8) + 2 + BOARD_GUESTS * (2 + 2 + 4 + 4 + 8);
/// The largest encoded [`LearnedAddresses`], in bytes.
pub const MAX_LEARNED_ADDRESSES: usize = 2 + MAX_NICS * (2 + LEARNED_PER_NIC * 16);

/// The IPv4-mapped or IPv6 addresses that a guest has named in ARP and neighbour discovery, by NIC index.
pub type LearnedAddresses = Vec<Vec<[u8; 16], LEARNED_PER_NIC>, MAX_NICS>;

tagged! {
    /// Why a health check failed.
    #[derive(Copy)]
    CheckFailure {
        /// The guest's address is not known.
        0 => NoAddress {},
        /// The guest did not answer in time.
        1 => Timeout {},
        /// The guest refused the connection.
        2 => Refused {},
        /// The guest answered with an HTTP error.
        3 => Status {
            /// The status code.
            code: u16,
        },
        /// The guest's answer is not HTTP.
        4 => NotHttp {},
        /// The guest cannot answer, because its gateway does not. Only for a guest's own check.
        5 => NoRoute {},
        /// A container's HEALTHCHECK fails. Only for a guest's own check.
        6 => Unhealthy {},
    }
}

record! {
    /// What a back end's own board knows of it.
    #[derive(Copy, Default)]
    BackendReport {
        /// Whether it is healthy; `None` until two successes or three failures in a row on this board.
        verdict: Option<bool>,
        /// Why the latest check failed, if it did.
        failure: Option<CheckFailure>,
        /// Its open connections to the service.
        connections: u32,
        /// The connections that it has accepted on this board.
        accepted: u64,
    }
}

record! {
    /// What the announcer knows of a service.
    #[derive(Copy, Default)]
    AnnouncerReport {
        /// The MAC address of another station that claims the service's address.
        conflict: Option<[u8; 6]>,
        /// Frames that it has passed to back ends.
        forwarded: u64,
        /// Connections that it has refused.
        refused: u64,
    }
}

record! {
    /// One back end in a [`ServiceReport`].
    #[derive(Copy)]
    GuestReport {
        /// The back end.
        guest: GuestId,
        /// What its board knows of it.
        report: BackendReport,
    }
}

record! {
    /// All that one board knows of a service.
    #[derive(Default)]
    ServiceReport {
        /// `None` unless the board announces it.
        announcer: Option<AnnouncerReport>,
        /// The back ends on the board, including those that drain.
        backends: Vec<GuestReport, BOARD_GUESTS>,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec::{Wire, Writer};

    fn encoded_length(value: &impl Wire) -> usize {
        let mut buffer = [0; crate::limits::PAYLOAD];
        let mut to = Writer::new(&mut buffer);
        value.put(&mut to).unwrap();
        to.used()
    }

    #[test]
    fn the_largest_reports_fill_their_buffers() {
        let report = BackendReport {
            verdict: Some(false),
            failure: Some(CheckFailure::Status { code: 503 }),
            ..BackendReport::default()
        };
        let service = ServiceReport {
            announcer: Some(AnnouncerReport {
                conflict: Some([2; 6]),
                ..AnnouncerReport::default()
            }),
            backends: [GuestReport {
                guest: GuestId(0),
                report,
            }; BOARD_GUESTS]
                .into(),
        };
        assert_eq!(encoded_length(&service), MAX_SERVICE_REPORT);
        let learned: LearnedAddresses = (0..MAX_NICS)
            .map(|_| [[0; 16]; LEARNED_PER_NIC].into())
            .collect();
        assert_eq!(encoded_length(&learned), MAX_LEARNED_ADDRESSES);
    }
}
