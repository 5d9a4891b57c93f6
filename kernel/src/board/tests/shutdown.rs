//! Guests that power off, by themselves or when they are asked to.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, PowerOffAction, Reason, Wanted};

use super::cluster::Cluster;
use crate::testing::FakeDisk;
use crate::testing::flash_program::{BOOTS, CONFIRMED, MUST_POWER_OFF};
use crate::testing::package::{firmware_guest, guest};
use crate::testing::program::{KEY_POWER_OFF, KEY_RESET};

const WEB: GuestId = GuestId(0);

fn type_key(lab: &mut Cluster, key: u8) {
    lab.run_ms(300);
    lab.boards[lab.owner("web").unwrap()].type_keys(&[key]);
    lab.run_ms(800);
}

#[test]
fn a_standalone_board_follows_on_poweroff_of_a_guest_with_firmware() {
    for (action, starts) in [(PowerOffAction::Stop, 0), (PowerOffAction::Restart, 1)] {
        let mut web = firmware_guest("web", None);
        web.machine.on_poweroff = action;
        CONFIRMED.set(0);
        let mut lab = Cluster::start(1, &[web]);
        lab.run_until("it has booted", |_| CONFIRMED.get() > 0);
        BOOTS.set(0);
        MUST_POWER_OFF.set(true);
        lab.run_ms(100);
        assert_eq!(BOOTS.get(), starts);
    }
}

#[test]
fn a_guest_that_is_to_stay_off_does_so_even_after_a_power_cut() {
    let mut web = guest("web");
    web.machine.on_poweroff = PowerOffAction::Stop;
    let mut lab = Cluster::start_with(3, &[web], || Some(FakeDisk::with_pool()));
    type_key(&mut lab, KEY_RESET);
    assert_eq!(lab.boots(), 2);
    lab.submit(Operation::Shutdown {
        guest: WEB,
        then: PowerOffAction::Restart,
        timeout_s: 60,
        force: false,
    });
    type_key(&mut lab, KEY_POWER_OFF);
    assert_eq!(lab.boots(), 3, "it was asked to reboot");
    type_key(&mut lab, KEY_POWER_OFF);

    lab.boards.iter().for_each(|it| it.kill());
    (0..3).for_each(|board| lab.reboot(board));
    lab.run_ms(2_000);
    let web = lab.state(0, |it| it.guest(WEB).cloned()).unwrap();
    assert_eq!(
        (web.wanted, web.reason, lab.boots()),
        (Wanted::Stopped, Reason::PoweredOff, 3)
    );
}
