//! The switch's tables, which one core changes while another forwards a frame.

use std::rc::Rc;

use super::race;
use crate::shipped::PortId;
use crate::shipped::behind::{NestedStations, Station};
use crate::shipped::frame::Mac;
use crate::shipped::table::{LocalStations, RemoteStations};

/// Addresses with the same hash, which hardly changes when a large Fibonacci number is added.
fn colliding<const N: usize>() -> [Mac; N] {
    std::array::from_fn(|n| Mac::from_number(2 + 832_040 * n as u64))
}

pub fn a_nic_is_found_while_others_come_and_go() {
    let [before, staying, after, new] = colliding();
    let table = LocalStations::new();
    for (mac, port) in [(before, 2), (staying, 3), (after, 4)] {
        table.insert(mac, PortId(port));
    }
    table.find(new);
    let (found, ()) = race(
        &Rc::new(table),
        move |table| table.find(staying),
        |table| {
            table.remove(before);
            table.remove(after);
            table.insert(new, PortId(5));
        },
    );
    assert_eq!(found, Some(PortId(3)));
}

pub fn a_station_behind_a_nic_is_found_while_others_come_and_go() {
    let [before, staying, new] = colliding().map(Station::from);
    let table = NestedStations::new();
    assert!(table.add(before, 0) && table.add(staying, 0) && !table.has(new));
    let (is_found, _) = race(
        &Rc::new(table),
        move |table| table.has(staying),
        |table| {
            table.remove(before);
            table.add(new, 0)
        },
    );
    assert!(is_found);
}

pub fn a_remote_station_is_known_while_others_come_and_go() {
    let [before, staying, new] = colliding();
    let table = RemoteStations::new();
    table.learn(before, 0);
    table.learn(staying, 0);
    let (is_known, ()) = race(
        &Rc::new(table),
        move |table| table.is_known(staying, 1),
        |table| {
            table.forget(before);
            table.learn(new, 1);
        },
    );
    assert!(is_known);
}
