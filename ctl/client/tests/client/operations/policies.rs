//! `failover_delay`, `check` and `rejoin_grace` in a running cluster.

use std::fs;

use hearth_client::clone::plan_clone;
use hearth_client::create::plan_create;
use hearth_client::policy::{Policy, plan_set_policy};
use hearth_client::{Client, Code, Plan as _};

use super::rig::*;

const GROUP: &str =
    "[[group]]\nname = 'web'\nsize = 2\nmemory = 16\nkernel = 'count.elf'\nnic = [{}]\n";
/// A policy, as [`policy`] prints it.
pub const KEYS: &str = "failover_delay = \"5s\"\ncheck = \"tcp:22\"\ncheck_startup = \"120s\"\n\
                        check_interval = \"10s\"\ncheck_failures = 3\n";

pub fn policy(client: &mut Client, guest: &str) -> String {
    let view = client.view().unwrap();
    Policy::from(view.state.guest_policy(view.guest_named(guest).unwrap())).to_toml()
}

fn applied(client: &mut Client) -> Vec<String> {
    Vec::from_iter(
        apply(client, true)
            .unwrap()
            .changes
            .iter()
            .map(ToString::to_string),
    )
}

#[test]
fn apply_sets_changes_and_removes_them_without_a_restart() {
    let rig = Rig::founded_with(GROUP);
    let client = &mut rig.connect();
    let epochs =
        |client: &mut Client| Vec::from_iter(client.view().unwrap().state.guests().map(|it| it.1));
    let (before, original) = (epochs(client), fs::read(rig.path("cluster.toml")).unwrap());
    rig.edit("nic = [{}]", &format!("{KEYS}nic = [{{}}]"));
    rig.edit("name = 'home'", "name = 'home', rejoin_grace = '1m'");
    assert_eq!(
        applied(client),
        [
            "guest db: failover_delay 0s -> 5s; check none -> tcp:22",
            "group web: failover_delay 0s -> 5s; check none -> tcp:22",
            "rejoin_grace 15s -> 60s",
        ]
    );
    assert_eq!(["db", "web-2"].map(|it| policy(client, it)), [KEYS; 2]);
    assert_eq!(applied(client), [""; 0]);
    rig.edit("check_failures = 3", "check_failures = 5");
    assert_eq!(
        applied(client),
        [
            "guest db: check_failures 3 -> 5",
            "group web: check_failures 3 -> 5"
        ]
    );
    fs::write(rig.path("cluster.toml"), original).unwrap();
    assert_eq!(applied(client).len(), 3);
    assert_eq!(policy(client, "web-1"), "failover_delay = \"0s\"\n");
    assert_eq!(epochs(client), before);
}

#[test]
fn packages_changed_guests_clones_and_new_groups_have_them() {
    let rig = Rig::founded_with(&format!("{GROUP}{KEYS}"));
    let client = &mut rig.connect();
    assert_eq!(applied(client), [""; 0]);
    rig.edit("name = 'db'", &format!("name = 'db'\nvcpus = 2\n{KEYS}"));
    rig.append(&(GROUP.replace("web", "app") + KEYS));
    applied(client);
    plan_clone(client, request!("guest": "db", "name": "copy"))
        .unwrap()
        .execute(client)
        .unwrap();
    assert_eq!(
        ["web-1", "app-1", "db", "copy"].map(|it| policy(client, it)),
        [KEYS; 4]
    );
}

#[test]
fn a_policy_is_set_while_a_board_is_off() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.power(BETA, false);
    rig.edit(
        "name = 'db'",
        "name = 'db'\npriority = 7\nfailover_delay = '5s'",
    );
    apply(client, false).unwrap();
    let state = client.view().unwrap().state;
    assert_eq!(state.guest(DB).unwrap().settings.priority, 7);
    assert_eq!(state.guest_policy(DB).failover_delay_ms, 5_000);
}

#[test]
fn a_guest_file_with_firmware_gets_a_delay_unless_it_names_one() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    for (name, keys, seconds) in [
        ("plain", "kernel = 'count.elf'", 0),
        ("eager", "firmware = 'efi.fd'\nfailover_delay = 0", 0),
        ("nas", "firmware = 'efi.fd'", 10),
    ] {
        fs::write(rig.path("efi.fd"), [1; 40_000]).unwrap();
        let table = format!("[[guest]]\nname = '{name}'\nmemory = 16\n{keys}");
        let plan = plan_create(
            client,
            request!("table": table, "origin": rig.path("new.toml")),
        )
        .unwrap();
        assert_eq!(
            plan.steps.concat().contains("`failover_delay` of 10s"),
            seconds != 0
        );
        plan.execute(client).unwrap();
        assert_eq!(
            policy(client, name),
            format!("failover_delay = \"{seconds}s\"\n")
        );
    }
}

#[test]
fn a_request_changes_only_the_values_that_it_names() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let mut set = |guest: &str, policy: &Policy| {
        plan_set_policy(client, request!("guest": guest, "policy": policy))?.execute(client)
    };
    assert_fails(set("files", request!("check": "tcp:22")), Code::Conflict);
    assert_fails(
        set("db", request!("check_failures": 2)),
        Code::InvalidRequest,
    );
    assert_fails(
        set("db", request!("failover_delay_ms": 600_001)),
        Code::InvalidRequest,
    );
    set(
        "db",
        request!("check": "tcp:222", "failover_delay_ms": 5_000),
    )
    .unwrap();
    set("db", request!("check": "tcp:22")).unwrap();
    assert_eq!(policy(client, "db"), KEYS);
}
