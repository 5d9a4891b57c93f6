//! Shutdowns and reboots, from the request to the guest's power button.

use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{MachineOptions, Reason};
use hearth_client::boards::drain::{DrainRequest, plan_drain};
use hearth_client::guests::shutdown::{ShutdownRequest, plan_shutdown};
use hearth_client::submit::submit;
use hearth_client::{Code, Done, Plan as _, Result, Wait, status, why};
use test_kit::{Migrations, PowerButton, example_kernel, new_guest};

use crate::fake::Fake;

const WEB: GuestId = GuestId(0);
const NAS: GuestId = GuestId(1);

/// The example cluster, and the guest `nas` with firmware.
fn start(button: PowerButton) -> Fake {
    let fake = Fake::example();
    fake.cluster.lock().script.power_button = button;
    let mut nas = new_guest("nas", example_kernel().0);
    nas.definition.machine = MachineOptions::uefi([1; 16]);
    submit(&mut fake.connect(), test_kit::create(nas)).unwrap();
    sleep(&fake, 1);
    fake
}

fn sleep(fake: &Fake, seconds: u64) {
    fake.cluster.sleep(Duration::from_secs(seconds));
}

fn owner(fake: &Fake, guest: GuestId) -> Option<usize> {
    fake.cluster.lock().owner(guest)
}

fn request(guest: &str) -> ShutdownRequest {
    ShutdownRequest {
        guest: guest.into(),
        reboot: false,
        force_after_s: None,
        wait: Wait::Seconds(7),
    }
}

fn execute(fake: &Fake, request: &ShutdownRequest) -> Result<Done> {
    let mut client = fake.connect();
    plan_shutdown(&mut client, request)?.execute(&mut client)
}

#[track_caller]
fn assert_why(fake: &Fake, guest: &str, part: &str) {
    let text = format!("{:?}", why::query(&mut fake.connect(), guest).unwrap());
    assert!(text.contains(part), "{text}");
}

#[test]
fn the_command_overrides_on_poweroff() {
    let fake = start(PowerButton::Obeyed);
    assert_eq!(
        execute(&fake, &request("web")).unwrap().done,
        "web has shut down, and is stopped"
    );
    assert_eq!(
        execute(&fake, &request("web")).unwrap().done,
        "web is stopped"
    );
    let reboot = |guest| {
        execute(
            &fake,
            &ShutdownRequest {
                reboot: true,
                ..request(guest)
            },
        )
    };
    assert_eq!(
        reboot("nas").unwrap().done,
        "nas has shut down, and runs again"
    );
    assert_why(&fake, "nas", "failures: 0");
    assert_eq!(reboot("web").unwrap_err().code, Code::Conflict);
}

#[test]
fn a_guest_that_misses_presses_shuts_down_after_the_client_has_gone() {
    let fake = start(PowerButton::Ignored);
    let done = execute(&fake, &request("web")).unwrap();
    assert_eq!(
        (done.code, fake.cluster.lock().script.presses),
        (Some(Code::Timeout), 2)
    );
    assert_why(&fake, "web", "pressed for up to 15 min");
    fake.cluster.lock().script.power_button = PowerButton::Obeyed;
    sleep(&fake, 6);
    assert_why(&fake, "web", "web is stopped");
}

#[test]
fn only_force_pulls_the_plug() {
    let fake = start(PowerButton::Missing);
    let force = |guest, seconds| {
        execute(
            &fake,
            &ShutdownRequest {
                force_after_s: Some(seconds),
                ..request(guest)
            },
        )
    };
    assert!(
        execute(&fake, &request("web"))
            .unwrap_err()
            .message
            .contains("has no power button")
    );
    assert_eq!(
        force("web", 1 << 16).unwrap_err().code,
        Code::InvalidRequest
    );
    assert!(owner(&fake, WEB).is_some());
    assert!(
        force("web", 600)
            .unwrap()
            .done
            .contains("no power button, so its plug was pulled")
    );
    fake.cluster.lock().script.power_button = PowerButton::Ignored;
    let before = fake.cluster.now();
    assert!(
        force("nas", 3)
            .unwrap()
            .done
            .contains("in time, so its plug was pulled")
    );
    assert!(fake.cluster.now() >= before + Duration::from_secs(3));
}

#[test]
fn a_guest_that_powers_itself_off_is_no_trouble() {
    let fake = start(PowerButton::Obeyed);
    let board = owner(&fake, NAS).unwrap();
    fake.cluster.lock().boards[board].end_guest(NAS, Reason::PoweredOff);
    sleep(&fake, 1);
    assert_why(&fake, "nas", "it powered itself off");
    let list = status::guests(&mut fake.connect()).unwrap();
    assert!(list.guests.iter().all(|it| it.trouble.is_none()));
}

#[test]
fn a_drain_that_cannot_migrate_waits_for_the_shutdown() {
    let fake = start(PowerButton::Ignored);
    fake.cluster.lock().script.migrations = Migrations::Refused;
    let (from, mut client) = (owner(&fake, NAS).unwrap(), fake.connect());
    let request = DrainRequest {
        board: client.view().unwrap().board_name(BoardId(from as u8)),
        downtime_ms: None,
        wait: Wait::Seconds(3),
    };
    let done = plan_drain(&mut client, &request)
        .unwrap()
        .execute(&mut client)
        .unwrap();
    assert!(
        done.waits_for
            .concat()
            .contains("up to 2 min, and then its plug is pulled"),
        "{done:?}"
    );
    let index = fake.cluster.lock().state().index;
    sleep(&fake, 1);
    assert_eq!(
        fake.cluster.lock().state().index,
        index,
        "the leader waits quietly"
    );
    fake.cluster.lock().script.power_button = PowerButton::Obeyed;
    sleep(&fake, 6);
    assert!(owner(&fake, NAS).is_some_and(|it| it != from));
}

#[test]
fn why_names_a_guest_that_is_stuck_in_its_firmware() {
    let fake = start(PowerButton::Obeyed);
    fake.cluster.lock().script.consoles.output =
        Some(("Mapping table\r\n".repeat(200) + "Shell> ").into());
    assert_why(&fake, "nas", "it is in the UEFI shell");
    fake.cluster.lock().script.silent_seconds = Some(40);
    assert_why(&fake, "nas", "QEMU_EFI.fd");
}
