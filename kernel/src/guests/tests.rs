//! The lifecycle, driven through its commands and observed through its events.

use cluster_proto::manifest::{self, Backing, Disk, MemoryMib, Name, Serial};
use el2_hyp::gate::Authority;
use el2_hyp::guest::Stop;

use super::GuestEvent::{Destroyed, Ended, Failed, Started};
use super::*;
use crate::limits::MAX_BOARD_GUESTS;
use crate::memory;
use crate::testing::package::{SILENT_KERNEL, firmware_guest, guest, source};
use crate::testing::{TestHost, advance_us, log, program};
use crate::time::{self, Ticks};

fn events(host: &TestHost) -> Vec<GuestEvent> {
    std::iter::from_fn(|| Some(host.guests().take_event()?.1)).collect()
}

/// A board with a counting guest in slot 0, and no pending event.
fn running() -> (TestHost, &'static Guests) {
    let host = TestHost::new();
    host.start_guest("web");
    assert!(matches!(events(&host)[..], [Started]));
    let guests = host.guests();
    (host, guests)
}

fn makes_progress(host: &TestHost) -> bool {
    let before = host.console_position(0);
    host.run_ms(10);
    host.console_position(0) > before
}

fn assert_nothing_leaked(host: &TestHost) {
    assert_eq!(memory::free_frames(), memory::total_frames());
    assert!(host.ports.borrow().is_empty());
    assert_eq!(host.guests().all().count(), 0);
}

#[test]
fn a_guest_boots_prints_and_sends() {
    let (host, _) = running();
    host.run_ms(10);
    assert_eq!(*host.consoles[0].borrow(), b"123");
    let numbers = Vec::from_iter(
        host.frames
            .take()
            .iter()
            .filter_map(|frame| program::number_in(frame)),
    );
    assert_eq!(numbers, [1, 2, 3]);
}

#[test]
fn a_guest_is_announced_five_times_after_a_start_and_after_a_freeze() {
    let (host, guests) = running();
    for _ in 0..2 {
        host.run_ms(500);
        assert_eq!(
            host.frames
                .take()
                .iter()
                .filter(|frame| frame.starts_with(&[0xff; 6]))
                .count(),
            5
        );
        guests.freeze(0);
        guests.resume(0);
    }
}

#[test]
fn a_reboot_wipes_ram_and_changes_the_generation_id() {
    let (host, guests) = running();
    let generation = guests.find(0).unwrap().guest.generation();
    guests.offer_input(&host, 0, &[program::KEY_RESET]);
    host.run_ms(20);
    assert!(matches!(events(&host)[..], [Ended(Stop::Reset)]));
    guests.start(0);
    // The program panics if it finds the numbers of its previous boot.
    host.run_ms(11);
    assert_eq!(*host.consoles[0].borrow(), b"12123");
    assert_ne!(guests.find(0).unwrap().guest.generation(), generation);
}

#[test]
fn destroying_in_any_stage_closes_the_gate_and_frees_everything() {
    for stage in [
        "created", "waiting", "loading", "running", "frozen", "stopped",
    ] {
        let host = TestHost::new();
        let guests = host.guests();
        let id = guests.create(&host, source(guest("web"))).unwrap();
        guests.permit(&Authority::new(), id, Ticks::NEVER, 1);
        if stage != "created" {
            guests.start(id);
        }
        let job = (stage == "loading").then(|| guests.take_load_job().unwrap());
        if stage != "waiting" {
            host.step();
        }
        if stage == "frozen" {
            guests.freeze(id);
        } else if stage == "stopped" {
            guests.offer_input(&host, id, &[program::KEY_POWER_OFF]);
            host.run_ms(10);
            assert!(!guests.is_running(id));
        }

        guests.destroy(&host, id);
        assert!(!guests.gate(id).permit().covers(time::now()), "{stage}");
        assert!(job.and_then(|job| job.poll(&host)).is_none());
        host.run_ms(10);
        assert!(matches!(events(&host).last(), Some(Destroyed)), "{stage}");
        assert_nothing_leaked(&host);
    }
}

#[test]
fn memory_is_not_freed_before_every_core_was_quiescent() {
    let host = TestHost::new();
    let id = host.guests().create(&host, source(guest("web"))).unwrap();
    let free = memory::free_frames();
    host.guests().destroy(&host, id);
    (0..10).for_each(|_| host.guests().poll(&host));
    assert!(host.guests().find(id).is_none());
    assert_eq!(memory::free_frames(), free);
    host.run_ms(10);
    assert_nothing_leaked(&host);
}

#[test]
fn a_new_guest_does_not_erase_the_last_event_of_an_old_one() {
    let (host, guests) = running();
    guests.destroy(&host, 0);
    host.run_ms(10);
    guests.create(&host, source(guest("db"))).unwrap();
    assert!(guests.has_teardown());
    assert!(matches!(guests.take_event(), Some((0, Destroyed))));
    assert!(!guests.has_teardown());
}

#[test]
fn a_guest_runs_only_when_its_last_hold_is_released() {
    let (host, guests) = running();
    let releases: [&dyn Fn(); 3] = [
        &|| guests.resume(0),
        &|| guests.resume_after_migration(0),
        &|| guests.unpause(guests.find(0).unwrap()),
    ];
    for first in 0..releases.len() {
        guests.freeze(0);
        guests.stop_for_migration(0);
        guests.pause(0);
        for release in releases.iter().cycle().skip(first).take(releases.len()) {
            assert!(guests.is_quiescent(0) && !makes_progress(&host));
            release();
        }
        assert!(makes_progress(&host));
    }
}

#[test]
fn a_guest_that_is_frozen_while_it_loads_executes_nothing() {
    let host = TestHost::new();
    let guests = host.guests();
    guests.start(guests.create(&host, source(guest("web"))).unwrap());
    guests.freeze(0);
    assert!(!makes_progress(&host) && guests.is_running(0));
    assert!(host.frames.borrow().is_empty());
    assert_eq!(guests.offer_input(&host, 0, b"x"), 0);
    guests.resume(0);
    assert!(makes_progress(&host));
}

#[test]
fn the_watchdog_ignores_the_time_in_which_a_guest_was_frozen() {
    let (host, guests) = running();
    guests.offer_input(&host, 0, &[program::KEY_WATCHDOG]);
    host.run_ms(10);
    guests.freeze(0);
    host.run_ms(1_000);
    guests.resume(0);
    host.run_ms(2 * program::WATCHDOG_US / 1_000 - 5);
    assert!(guests.is_running(0));
    host.run_ms(10);
    assert!(matches!(events(&host)[..], [Ended(Stop::Watchdog)]));
}

#[test]
fn only_a_silent_guest_is_reported_and_only_once() {
    let (host, guests) = running();
    let id = guests
        .create(
            &host,
            source(manifest::Guest {
                kernel: SILENT_KERNEL,
                ..guest("mute")
            }),
        )
        .unwrap();
    guests.start(id);
    for expected in [None, None, Some(30), Some(45)] {
        guests.request_poll(id);
        host.step();
        assert_eq!(
            [0, id].map(|id| guests.silent_for(&host, id)),
            [None, expected]
        );
        advance_us(15_000_000);
    }
    assert_eq!(log().matches("without a sign of life").count(), 1);
}

#[test]
fn a_stream_delays_the_teardown_of_its_guest() {
    let (host, guests) = running();
    guests.begin_copy(&host, 0).unwrap();
    assert_eq!(guests.begin_copy(&host, 0), Err(CopyError::Copied));
    guests.destroy(&host, 0);
    host.run_ms(10);
    assert!(guests.being_copied(0).is_none() && guests.find(0).is_some());
    guests.end_copy(0);
    host.run_ms(10);
    assert_nothing_leaked(&host);
}

#[test]
fn an_arrival_stays_off_the_network_and_never_boots() {
    let host = TestHost::new();
    let id = host
        .guests()
        .create_for_arrival(&host, source(guest("web")))
        .unwrap();
    host.guests().start(id);
    assert!(!makes_progress(&host));
    assert!(host.ports.borrow().values().eq([&None]));
    host.guests().arrival_failed(id);
    host.run_ms(10);
    assert_nothing_leaked(&host);
}

#[test]
fn a_damaged_kernel_is_not_entered() {
    let host = TestHost::new();
    let mut damaged = source(guest("web"));
    damaged.kernel.image.crc32c ^= 1;
    host.guests()
        .start(host.guests().create(&host, damaged).unwrap());
    assert!(!makes_progress(&host));
    assert!(matches!(
        events(&host)[..],
        [Failed(LoadError::Damaged(..))]
    ));
}

#[test]
fn a_failed_creation_leaks_nothing() {
    let (host, guests) = running();
    let refused = |config| {
        let before = (memory::free_frames(), host.ports.borrow().clone());
        let error = guests.create(&host, source(config)).unwrap_err();
        assert_eq!((memory::free_frames(), host.ports.borrow().clone()), before);
        error
    };
    let huge = manifest::Guest {
        memory: MemoryMib::new(4096).unwrap(),
        ..guest("huge")
    };
    assert!(matches!(refused(huge), CreateError::Memory(4096)));
    assert!(matches!(
        refused(guest("web")),
        CreateError::Devices(DeviceError::Nic(_))
    ));

    let mut with_volume = guest("db");
    let backing = Backing::Local {
        volume: Name::new("data").unwrap(),
    };
    with_volume.disks.extend([Disk {
        backing,
        read_only: false,
        serial: Serial::new("data").unwrap(),
    }]);
    assert!(refused(with_volume).is_volume_missing());

    for number in 1..MAX_BOARD_GUESTS {
        guests
            .create(&host, source(guest(&format!("guest-{number}"))))
            .unwrap();
    }
    assert!(matches!(refused(guest("extra")), CreateError::NoSlot));
}

#[test]
fn damaged_firmware_is_never_mapped() {
    let (host, mut source) = (TestHost::new(), source(firmware_guest("web", None)));
    source.kernel.image.crc32c ^= 1;
    let guests = host.guests();
    let slot = guests.find(guests.create(&host, source).unwrap()).unwrap();
    for _ in 0..2 {
        guests.start(0);
        host.run_ms(50);
        assert!(matches!(
            events(&host)[..],
            [Failed(LoadError::Damaged(..))]
        ));
        assert_eq!(
            slot.stage2()
                .lock()
                .stage2()
                .translate(el2_hyp::addr::Ipa(0)),
            None
        );
    }
    guests.destroy(&host, 0);
    host.run_ms(10);
    assert_nothing_leaked(&host);
}
