//! A board without a cluster, driven from its serial console.

use super::cluster::Cluster;
use crate::testing::package::guest;
use crate::testing::program::{KEY_POWER_OFF, KEY_RESET, KEY_WATCHDOG};

fn board() -> Cluster {
    let mut lab = Cluster::start(1, &[guest("web")]);
    lab.run_ms(50);
    lab
}

fn command(lab: &mut Cluster, keys: &str) {
    lab.boards[0].command(keys);
    lab.run_ms(50);
}

#[test]
fn a_guest_reboots_after_a_reset_or_a_hang_and_stays_off_after_a_power_off() {
    let mut lab = board();
    for (key, boots) in [(KEY_RESET, 2), (KEY_WATCHDOG, 3), (KEY_POWER_OFF, 3)] {
        lab.boards[0].type_keys(&[key]);
        lab.run_ms(200);
        assert_eq!(lab.boots(), boots);
    }
    command(&mut lab, "s");
    assert_eq!(
        lab.boards[0].logged("status: guest web stopped, started 3 times"),
        1
    );
}

#[test]
fn an_serror_outside_any_guest_is_reported_and_stops_none() {
    let mut lab = board();
    for _ in 0..2 {
        el2_hyp::arch::model::raise_error(0xbf00_0002);
        command(&mut lab, "s");
    }
    let logged = |text| lab.boards[0].logged(text);
    assert_eq!(logged("alert Hardware: core 0 got an SError"), 1);
    assert!(lab.boards[0].runs("web"));
    assert_eq!(lab.boots(), 1);
}

#[test]
fn a_frozen_guest_is_silent_and_resumes_where_it_was() {
    let mut lab = board();
    assert!(lab.boards[0].uart.take_output().contains("12345"));
    command(&mut lab, "f");
    assert_eq!(lab.boards[0].uart.take_output(), "");
    command(&mut lab, "f");
    assert!(lab.longest_gap_ms() >= 50);
    assert!(
        lab.received
            .iter()
            .zip(1..)
            .all(|(received, expected)| received.number == expected)
    );
}

#[test]
fn recreating_a_guest_leaks_nothing_and_spares_its_neighbour() {
    let mut lab = Cluster::start(1, &[guest("web"), guest("db")]);
    let free = lab.boards[0].free_frames();
    for round in 0..4 {
        if round == 1 {
            command(&mut lab, "f");
        }
        command(&mut lab, "r");
        assert!(lab.boards[0].runs("web") && lab.boards[0].runs("db"));
        assert_eq!(lab.boards[0].free_frames(), free);
    }
    assert_eq!(
        ["guest web starts", "guest db starts"].map(|line| lab.boards[0].logged(line)),
        [5, 1]
    );
}

#[test]
fn freezing_a_stopped_guest_does_not_affect_its_successor() {
    let mut lab = board();
    lab.boards[0].type_keys(&[KEY_POWER_OFF]);
    lab.run_until("it is off", |lab| lab.owner("web").is_none());
    command(&mut lab, "f");
    assert_eq!(lab.boards[0].logged("guest web is frozen"), 1);
    command(&mut lab, "r");
    assert_eq!(lab.boots(), 2);
}

#[test]
fn the_console_turns_the_board_off() {
    let mut lab = board();
    command(&mut lab, "q");
    assert!(!lab.boards[0].is_on());
}
