//! Counts failed sign-ins by address.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::Instant;

use crate::limits::{LOGIN_WINDOW, MAX_FAILED_LOGINS, MAX_THROTTLED_ADDRESSES};
use crate::threads::lock;

/// The key of all addresses for which the table has no room.
const OVERFLOW: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// For each address, when its window began and how many failures it has had.
#[derive(Default)]
pub struct LoginThrottle(Mutex<HashMap<IpAddr, (Instant, u32)>>);

impl LoginThrottle {
    /// Whether the address has used up its attempts.
    pub fn is_blocked(&self, address: IpAddr, now: Instant) -> bool {
        let table = lock(&self.0);
        table
            .get(&key(&table, address))
            .is_some_and(|&(since, failures)| {
                failures >= MAX_FAILED_LOGINS && now.duration_since(since) < LOGIN_WINDOW
            })
    }

    pub fn count_failure(&self, address: IpAddr, now: Instant) {
        let mut table = lock(&self.0);
        table.retain(|_, (since, _)| now.duration_since(*since) < LOGIN_WINDOW);
        let key = key(&table, address);
        table.entry(key).or_insert((now, 0)).1 += 1;
    }
}

fn key<T>(table: &HashMap<IpAddr, T>, address: IpAddr) -> IpAddr {
    match table.len() < MAX_THROTTLED_ADDRESSES || table.contains_key(&address) {
        true => address,
        false => OVERFLOW,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn address(number: usize) -> IpAddr {
        Ipv4Addr::from_bits(number as u32).into()
    }

    #[test]
    fn an_address_is_blocked_until_its_window_ends() {
        let (throttle, now) = (LoginThrottle::default(), Instant::now());
        for _ in 0..MAX_FAILED_LOGINS {
            assert!(!throttle.is_blocked(address(1), now));
            throttle.count_failure(address(1), now);
        }
        assert!(throttle.is_blocked(address(1), now));
        assert!(!throttle.is_blocked(address(2), now));
        assert!(!throttle.is_blocked(address(1), now + LOGIN_WINDOW));
    }

    #[test]
    fn addresses_beyond_the_table_share_one_count() {
        let (throttle, now) = (LoginThrottle::default(), Instant::now());
        for number in 0..MAX_THROTTLED_ADDRESSES + MAX_FAILED_LOGINS as usize {
            throttle.count_failure(address(number), now);
        }
        assert_eq!(lock(&throttle.0).len(), MAX_THROTTLED_ADDRESSES + 1);
        assert!(throttle.is_blocked(address(1 << 20), now));
        assert!(!throttle.is_blocked(address(1), now));
    }
}
