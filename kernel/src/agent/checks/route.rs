//! Chooses the two addresses of a TCP or HTTP probe.

use core::net::Ipv4Addr;

use cluster_proto::state::types::NicAddress;
use el2_hyp::balancer::ReturnPath;

/// The prefix that is assumed for a guest that sets its own address.
const USUAL_PREFIX: u8 = 24;

fn network(address: Ipv4Addr, prefix: u8) -> Ipv4Addr {
    (address.to_bits() & !u32::MAX.unbounded_shr(prefix.into())).into()
}

/// The address from which a guest is probed: its board's, unless it is known to have no way there. Then it is the
/// address of the guest's subnet itself, which no host has.
pub(super) fn source(
    board: Ipv4Addr,
    guest: Ipv4Addr,
    configured: Option<&NicAddress>,
    is_in_vlan: bool,
) -> (Ipv4Addr, ReturnPath) {
    let prefix = configured.map_or(USUAL_PREFIX, |it| it.prefix);
    let is_on_link = network(board, prefix) == network(guest, prefix);
    match configured {
        _ if is_on_link && !is_in_vlan => (board, ReturnPath::Direct),
        Some(it) if is_on_link || it.gateway.is_none() => {
            (network(guest, prefix), ReturnPath::Proxied)
        }
        _ => (board, ReturnPath::Routed),
    }
}

/// Finds out at which of its learned addresses a guest answers.
#[derive(Clone, Copy, Default)]
pub(super) struct AddressSearch {
    proven: Option<Ipv4Addr>,
    last: Option<Ipv4Addr>,
    /// The candidate that was tried last. Candidates are tried in ascending order, since their list gets reordered.
    cursor: u32,
    tries_another: bool,
    /// The candidates that have failed since the last result.
    tried: usize,
}

impl AddressSearch {
    /// The address for the next attempt; unspecified if none is known.
    pub fn pick(&mut self, candidates: &[Ipv4Addr]) -> Ipv4Addr {
        self.last = self
            .proven
            .filter(|it| self.tried == 0 && candidates.contains(it));
        if self.last.is_none() {
            let distance = |it: &Ipv4Addr| it.to_bits().wrapping_sub(self.cursor).wrapping_sub(1);
            self.last = candidates.iter().copied().min_by_key(distance);
        }
        let address = self.last.unwrap_or(Ipv4Addr::UNSPECIFIED);
        self.cursor = address.to_bits();
        self.tries_another = self.tried + 1 < candidates.len();
        address
    }

    /// Takes in an attempt's result. Returns true if another address must be tried before the probe has failed.
    pub fn continues(&mut self, has_passed: bool) -> bool {
        if has_passed {
            self.proven = self.last;
        }
        let continues = !has_passed && self.tries_another;
        self.tried = if continues { self.tried + 1 } else { 0 };
        continues
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_is_one_that_the_guest_can_answer() {
        let (board, near, far) = ([10, 7, 0, 1], [10, 7, 0, 21], [10, 8, 0, 21]);
        for (address, gateway, is_in_vlan, expected, path) in [
            (near, None, false, board, ReturnPath::Direct),
            (
                near,
                Some([10, 7, 0, 254]),
                true,
                [10, 7, 0, 0],
                ReturnPath::Proxied,
            ),
            (far, None, false, [10, 8, 0, 0], ReturnPath::Proxied),
            (far, Some([10, 8, 0, 254]), true, board, ReturnPath::Routed),
        ] {
            let configured = NicAddress {
                address,
                prefix: 24,
                gateway,
                dns: heapless::Vec::new(),
            };
            assert_eq!(
                source(board.into(), address.into(), Some(&configured), is_in_vlan),
                (expected.into(), path)
            );
        }
        assert_eq!(
            source(board.into(), far.into(), None, false),
            (board.into(), ReturnPath::Routed)
        );
    }

    #[test]
    fn a_probe_fails_only_if_all_addresses_do() {
        let candidates = [9, 3, 5].map(|it| Ipv4Addr::new(10, 7, 0, it));
        let mut search = AddressSearch::default();
        let mut probe = |answering| {
            let mut tried = Vec::new();
            loop {
                tried.push(search.pick(&candidates).octets()[3]);
                if !search.continues(tried.last() == Some(&answering)) {
                    return tried;
                }
            }
        };
        assert_eq!(probe(5), [3, 5]);
        assert_eq!(probe(0), [5, 9, 3]);
        assert_eq!(probe(5), [5]);
    }
}
