//! Shutdowns and `on_poweroff` in the cluster state.

use cluster_proto::ids::*;
use cluster_proto::placement::{Choice, choose};
use cluster_proto::state::types::*;

use crate::scene::{DESTINATION, GUEST, SOURCE, Scene};

const STOPPED: (Phase, Wanted, u8) = (Phase::Unowned, Wanted::Stopped, 0);
const RESTARTING: (Phase, Wanted, u8) = (Phase::Unowned, Wanted::Running, 0);
const RUNNING: (Phase, Wanted, u8) = (Phase::Running, Wanted::Running, 0);

impl Scene {
    fn with_firmware() -> Self {
        let mut scene = Self::without_guests();
        let mut guest = NewGuest::new("nas".try_into().unwrap(), 400);
        guest.definition.machine = MachineOptions::uefi([1; 16]);
        scene.order(test_kit::create(guest));
        scene.run(GUEST, SOURCE);
        scene
    }

    /// The guest's phase, desired state and failures.
    fn lifecycle(&self) -> (Phase, Wanted, u8) {
        (
            self.guest().phase,
            self.guest().wanted,
            self.guest().failures,
        )
    }

    fn shut_down(&mut self, force: bool) -> Index {
        self.order(Operation::Shutdown {
            guest: GUEST,
            then: PowerOffAction::Stop,
            timeout_s: 60,
            force,
        });
        self.0.index
    }

    fn power_off(&mut self) {
        self.observe(
            GUEST,
            Observation::Gone {
                reason: Reason::PoweredOff,
            },
        );
    }

    fn time_out(&mut self, id: Index) {
        self.observe(
            GUEST,
            Observation::ShutdownFailed {
                id,
                has_button: true,
            },
        );
    }

    fn retire_for_drain(&mut self) -> Index {
        self.apply(Command::Stop {
            guest: GUEST,
            epoch: self.epoch(),
            reason: Reason::Drained,
        });
        self.0.index
    }
}

#[test]
fn a_guest_that_powered_itself_off_stays_off_when_its_configuration_is_applied_again() {
    let mut scene = Scene::with_firmware();
    scene.power_off();
    assert_eq!(scene.last(), (EventKind::Left, Reason::PoweredOff, SOURCE));
    scene.revise(GUEST, |it| it.wanted = Wanted::Running);
    assert_eq!(scene.lifecycle(), STOPPED);
}

#[test]
fn an_ignored_request_leaves_no_trace() {
    let mut scene = Scene::new();
    let id = scene.shut_down(false);
    scene.time_out(id);
    assert_eq!(scene.lifecycle(), RUNNING);
    scene.power_off();
    assert_eq!(scene.lifecycle(), (Phase::Unowned, Wanted::Running, 1));
    assert_eq!(scene.guest().reason, Reason::Crashed);
}

#[test]
fn the_timeout_of_a_replaced_or_withdrawn_shutdown_pulls_no_plug() {
    let mut scene = Scene::new();
    let (first, second) = (scene.shut_down(true), scene.shut_down(true));
    scene.time_out(first);
    scene.order(Operation::Want {
        guest: GUEST,
        wanted: Wanted::Running,
    });
    scene.time_out(second);
    assert_eq!(
        (scene.lifecycle(), scene.0.shutdown(GUEST)),
        (RUNNING, None)
    );
}

#[test]
fn a_guest_stays_off_whatever_interrupts_its_shutdown() {
    let interruptions: [fn(&mut Scene); 5] = [
        |it| it.fence(SOURCE),
        |it| it.0.reform(DESTINATION),
        |it| {
            it.observe(
                GUEST,
                Observation::Gone {
                    reason: Reason::Hung,
                },
            )
        },
        |it| {
            it.retire_for_drain();
            it.power_off();
        },
        |it| {
            it.send(DESTINATION);
            it.hand(it.epoch(), it.moving());
            assert_eq!(it.guest().owner, DESTINATION);
            it.power_off();
        },
    ];
    for interrupt in interruptions {
        for mut scene in [Scene::new(), Scene::with_firmware()] {
            scene.shut_down(false);
            interrupt(&mut scene);
            assert_eq!(
                (scene.lifecycle(), scene.0.shutdown(GUEST)),
                (STOPPED, None)
            );
        }
    }
}

#[test]
fn a_drain_pulls_the_plug_late_and_not_after_it_has_ended() {
    let mut scene = Scene::with_firmware();
    scene.retire_for_drain();
    scene.order(Operation::Drain {
        board: SOURCE,
        on: false,
        downtime: None,
    });
    assert_eq!(
        (scene.lifecycle(), scene.0.forced_shutdown(GUEST)),
        (RUNNING, None)
    );
    scene.power_off();
    assert_eq!(scene.lifecycle(), RESTARTING, "it had taken a press");

    scene.run(GUEST, SOURCE);
    let id = scene.retire_for_drain();
    scene.time_out(id);
    assert_eq!(scene.last(), (EventKind::Leaving, Reason::Drained, SOURCE));
    scene.power_off();
    assert_eq!(scene.lifecycle(), RESTARTING);
}

#[test]
fn a_change_brings_its_options_when_the_guest_has_shut_down() {
    let mut scene = Scene::with_firmware();
    scene.redefine(GUEST, |it| it.machine = MachineOptions::KERNEL);
    scene.stop(PowerOffAction::Restart, 60);
    assert!(scene.lifecycle() == RUNNING && scene.0.machine_options(GUEST).has_firmware());
    scene.power_off();
    assert_eq!(
        (scene.lifecycle(), scene.0.machine_options(GUEST)),
        (RESTARTING, MachineOptions::KERNEL)
    );
}

#[test]
fn a_guest_that_reboots_leaves_a_drained_board_only_if_it_can() {
    for (kind, board) in [
        (VolumeKind::Local, SOURCE),
        (VolumeKind::Ephemeral, DESTINATION),
    ] {
        let mut scene: Scene = Scene::without_guests();
        scene.add("web");
        scene.run_with_volume(kind);
        scene.0.boards[SOURCE.at()].as_mut().unwrap().drained = true;
        scene.apply(Command::Retire {
            guest: GUEST,
            epoch: scene.epoch(),
            reason: Reason::Placed,
        });
        scene.observe(
            GUEST,
            Observation::Gone {
                reason: Reason::Crashed,
            },
        );
        assert_eq!(choose(&scene.0, GUEST), Choice::Board(board));
    }
}

impl Scene {
    fn stop(&mut self, then: PowerOffAction, timeout_s: u16) -> Index {
        self.order(Operation::Stop {
            guest: GUEST,
            then,
            timeout_s,
        });
        self.0.index
    }

    fn evict(&mut self, reason: Reason) {
        let epoch = self.epoch();
        self.apply(Command::Stop {
            guest: GUEST,
            epoch,
            reason,
        });
    }
}

#[test]
fn repeating_a_stop_does_not_prolong_it() {
    let mut scene = Scene::new();
    let first = scene.stop(PowerOffAction::Restart, 60);
    scene.stop(PowerOffAction::Stop, 60);
    scene.evict(Reason::Drained);
    assert_eq!(scene.lifecycle(), RUNNING);
    scene.time_out(first);
    assert_eq!(scene.lifecycle(), (Phase::Leaving, Wanted::Stopped, 0));
}

#[test]
fn a_displacement_shortens_a_stop_and_keeps_its_purpose() {
    let mut scene = Scene::new();
    scene.stop(PowerOffAction::Stop, 600);
    scene.evict(Reason::Displaced);
    assert_eq!(scene.0.shutdown(GUEST).unwrap().timeout_s, 10);
    scene.power_off();
    assert_eq!(scene.lifecycle(), STOPPED);

    let mut scene = Scene::new();
    scene.evict(Reason::Displaced);
    scene.power_off();
    assert_eq!(
        (scene.lifecycle(), scene.guest().reason),
        (RESTARTING, Reason::Displaced)
    );
}

#[test]
fn a_guest_that_has_not_booted_stops_at_once_and_a_restart_starts_it() {
    let mut scene = Scene::new();
    scene.stop(PowerOffAction::Restart, 60);
    scene.power_off();
    scene.apply(Command::Place {
        guest: GUEST,
        epoch: scene.epoch(),
        board: SOURCE,
        tenure: scene.0.tenure(SOURCE),
        reason: Reason::Placed,
    });
    scene.stop(PowerOffAction::Stop, 60);
    assert_eq!(scene.lifecycle(), (Phase::Leaving, Wanted::Stopped, 0));
    scene.power_off();
    scene.stop(PowerOffAction::Restart, 60);
    assert_eq!(scene.lifecycle(), RESTARTING);
}

#[test]
fn a_drain_asks_a_kernel_guest_to_shut_down() {
    let mut scene = Scene::new();
    scene.evict(Reason::Drained);
    assert_eq!(scene.lifecycle(), RUNNING);
    scene.power_off();
    assert_eq!(scene.lifecycle(), RESTARTING);
}

#[test]
fn a_drain_allows_the_recorded_timeout_which_a_change_replaces() {
    let mut scene = Scene::new();
    scene.order(Operation::SetStopTimeout {
        guest: GUEST,
        timeout_s: 660,
    });
    scene.evict(Reason::Drained);
    assert_eq!(scene.0.shutdown(GUEST).unwrap().timeout_s, 660);

    scene.redefine(GUEST, |it| it.stop_timeout_s = 360);
    assert_eq!(scene.0.stop_timeout_s(GUEST), 660);
    scene.power_off();
    let other = scene.add("other");
    assert_eq!(
        [GUEST, other].map(|it| scene.0.stop_timeout_s(it)),
        [360, 120]
    );
}
