//! Stops and restarts: the guest is asked, gets its time, and only then has its plug pulled.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Reason;
use hearth_client::guests::lifecycle::{PowerAction, PowerRequest, plan_power};
use hearth_client::submit::submit;
use hearth_client::{Plan as _, Wait};
use test_kit::{PowerButton, example_kernel, new_guest};

use crate::fake::Fake;

const WEB: GuestId = GuestId(0);

fn start(button: PowerButton) -> Fake {
    let fake = Fake::example();
    fake.cluster.lock().script.power_button = button;
    fake
}

fn request(action: PowerAction, wait: Wait) -> PowerRequest {
    PowerRequest {
        guest: "web".into(),
        action,
        force: false,
        wait,
    }
}

/// The answer, and the whole seconds that it took.
fn execute(fake: &Fake, request: &PowerRequest) -> (String, u64) {
    let (mut client, before) = (fake.connect(), fake.cluster.now());
    let done = plan_power(&mut client, request)
        .unwrap()
        .execute(&mut client);
    (
        done.unwrap().done.into(),
        (fake.cluster.now() - before).as_secs(),
    )
}

fn sleep(fake: &Fake, seconds: u64) {
    fake.cluster.sleep(Duration::from_secs(seconds));
}

fn runs(fake: &Fake, guest: GuestId) -> bool {
    fake.cluster.lock().owner(guest).is_some()
}

#[test]
fn a_stop_waits_only_for_a_guest_that_can_react_and_says_how_it_ended() {
    let at_once = "web could not react to its power button, so its plug was pulled; it is stopped";
    for (button, answer, seconds) in [
        (PowerButton::Obeyed, "web has shut down, and is stopped", 0),
        (
            PowerButton::Ignored,
            "web did not shut down in time, so its plug was pulled; it is stopped",
            120,
        ),
        (PowerButton::Disabled, at_once, 0),
        (PowerButton::Dead, at_once, 0),
        (PowerButton::Missing, at_once, 0),
    ] {
        let stop = request(PowerAction::Stop, Wait::Unlimited);
        assert_eq!(execute(&start(button), &stop), (answer.into(), seconds));
    }
}

#[test]
fn a_guest_that_disables_its_button_while_it_shuts_down_keeps_its_time_unless_it_dies() {
    let fake = start(PowerButton::Ignored);
    execute(&fake, &request(PowerAction::Stop, Wait::No));
    sleep(&fake, 1);
    fake.cluster.lock().script.power_button = PowerButton::Disabled;
    sleep(&fake, 11);
    assert!(runs(&fake, WEB));
    fake.cluster.lock().script.power_button = PowerButton::Dead;
    sleep(&fake, 6);
    assert!(!runs(&fake, WEB));
}

#[test]
fn force_cuts_a_stop_short() {
    let fake = start(PowerButton::Ignored);
    execute(&fake, &request(PowerAction::Restart, Wait::No));
    let force = PowerRequest {
        force: true,
        ..request(PowerAction::Stop, Wait::Unlimited)
    };
    assert_eq!(execute(&fake, &force), ("web is stopped".into(), 0));
    sleep(&fake, 2);
    assert!(!runs(&fake, WEB));
}

#[test]
fn a_restart_shuts_the_guest_down_first() {
    let restart = request(PowerAction::Restart, Wait::Unlimited);
    let (answer, _) = execute(&start(PowerButton::Obeyed), &restart);
    assert_eq!(answer, "web has shut down, and runs");
}

#[test]
fn all_victims_of_a_displacement_share_ten_seconds() {
    let fake = start(PowerButton::Ignored);
    let mut client = fake.connect();
    let view = client.view().unwrap();
    let board = view.owner(WEB).unwrap();
    let mut create = |name, memory_mib, priority| {
        let mut guest = new_guest(name, example_kernel().0);
        (guest.definition.memory_mib, guest.settings.priority) = (memory_mib, priority);
        guest.settings.allowed.set(board, true);
        GuestId(submit(&mut client, test_kit::create(guest)).unwrap())
    };
    let memory_mib = view.state.board(board).unwrap().capacity.memory_mib;
    let victims = ["one", "two"].map(|name| create(name, memory_mib / 4, 0));
    sleep(&fake, 1);
    assert!(victims.iter().all(|it| runs(&fake, *it)));
    let important = create("important", memory_mib * 4 / 5, u8::MAX);
    sleep(&fake, 9);
    assert!(victims.iter().all(|it| runs(&fake, *it)) && !runs(&fake, important));
    sleep(&fake, 2);
    assert!(runs(&fake, important));
    let state = fake.connect().view().unwrap().state;
    assert_eq!(
        victims.map(|it| state.guest(it).unwrap().reason),
        [Reason::Displaced; 2]
    );
}
