//! `pinger`: times round trips to an `echo` guest, one at a time, and sleeps in between. It never ends.
//!
//! Parameters: `peer=`, the other's address in twelve hexadecimal digits. Output: `PING microseconds` for each answer,
//! counted from when the frame was due, so that a late wake-up shows; `PING lost` if none comes.
#![no_std]
#![no_main]

use guest::bell::Bell;
use guest::traffic::{self, Kind};
use guest::virtio::net::Card;
use guest::{Machine, println, report, timer};

/// The sleep before each frame. It is no divisor of the scheduler's time slice.
const INTERVAL_US: u64 = 1_130;
const TIMEOUT_US: u64 = 20_000;

guest::entry!(main);

fn main(machine: &'static Machine) {
    let Some((mut card, peer)) = Card::first(machine).zip(machine.mac("peer")) else {
        return report::fail("pinger", format_args!("no card or no peer"));
    };
    let bell = Bell::hang(&mut card);
    for number in 1..=u32::MAX {
        let due = timer::now() + timer::micros(INTERVAL_US);
        wait_for_answer(&mut card, &bell, 0, due);
        traffic::tell(&mut card, peer, Kind::Credit, number);
        match wait_for_answer(&mut card, &bell, number, due + timer::micros(TIMEOUT_US)) {
            true => println!("PING {}", timer::to_micros(timer::now() - due)),
            false => println!("PING lost"),
        }
    }
}

/// Discards frames until the answer with this `number` comes, and returns true; or until the counter is at `deadline`.
fn wait_for_answer(card: &mut Card, bell: &Bell, number: u32, deadline: u64) -> bool {
    let mut is_answered = false;
    while !is_answered && timer::now() < deadline {
        bell.wait(deadline);
        let mut take = |frame: &[u8]| {
            is_answered |= traffic::read(frame)
                .is_some_and(|it| it.kind == Kind::Credit && it.number == number);
        };
        while card.receive(traffic::BATCH as usize, &mut take) > 0 {}
    }
    is_answered
}
