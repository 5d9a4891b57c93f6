//! `hearth service`, and what the other commands show of services and guests' addresses.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::boards::{Boards, hearth};
use super::{NAMES, THREE, named};

/// Three boards with the usual guests, which have no NIC, and three that have one.
pub fn cluster() -> Boards {
    let guests = [
        ("one", "address = '10.7.0.21/24'"),
        ("two", ""),
        ("tagged", "vlan = 20"),
    ]
    .map(|(name, nic)| {
        format!(
            "[[guest]]\nname = '{name}'\nmemory = 16\nkernel = 'kernel'\n[[guest.nic]]\n{nic}\n"
        )
    });
    let boards = Boards::start(&format!("{THREE}{}", guests.concat()), &NAMES, &[]);
    let addresses = [("one", 21), ("two", 22), ("tagged", 23)]
        .map(|(name, host)| (name, Ipv4Addr::new(10, 7, 0, host)));
    boards.switches(|it| it.addresses = addresses.into());
    boards.well();
    boards
}

/// Runs a command line, which must end with `code` and print `part`.
#[track_caller]
pub fn expect(boards: &Boards, code: i32, line: &str, part: &str) {
    let text = boards.says(code, &line.split(' ').collect::<Vec<_>>());
    assert!(
        text.contains(part),
        "`{line}` should say \"{part}\":\n{text}"
    );
}

/// Waits until the first service is in that state.
fn service(boards: &Boards, state: &str) -> Value {
    boards.eventually(&["service", "list"], |it| {
        it["services"][0]["state"] == state
    })["services"][0]
        .take()
}

/// Runs a command line that makes the first service check `path`. Verdicts come only after the change, and `failing`
/// fail. Returns what it prints.
pub fn change_check(
    boards: &Boards,
    code: i32,
    line: &str,
    path: &str,
    failing: &[&'static str],
) -> String {
    service(boards, "serving");
    boards.switches(|it| it.undecided = true);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            boards.eventually(&["service", "list"], |it| {
                it["services"][0]["check"]["path"] == path
            });
            boards.switches(|it| (it.undecided, it.failing) = (false, failing.to_vec()));
        });
        boards.says(code, &line.split(' ').collect::<Vec<_>>())
    })
}

const CREATE: &str = "service create www 10.7.0.50:80 --to one,two --http /health --timeout 60";

#[test]
fn a_service_is_created_shown_changed_and_deleted() {
    let boards = cluster();
    boards.switches(|it| it.connections = 7);
    expect(&boards, 0, CREATE, "www is serving");
    expect(&boards, 0, CREATE, "already exists with these settings");
    let www = service(&boards, "serving");
    assert_eq!(
        www["ports"],
        json!([{ "protocol": "tcp", "port": 80, "guest_port": 80 }])
    );
    assert_eq!(
        www["check"],
        json!({ "kind": "http", "port": 80, "path": "/health" })
    );
    assert_eq!(www["manager"], "command");
    boards.eventually(&["why", "www"], |it| {
        it["service"]["connections"] == 14 && it["service"]["backends"][1]["address"] == "10.7.0.22"
    });
    expect(&boards, 0, "status", "\nwww      serving  10.7.0.50  80 ");
    expect(
        &boards,
        0,
        "metrics",
        "hearth_service_backends_healthy{service=\"www\"} 2\n",
    );

    let announcer = www["announcer"].as_str().unwrap();
    boards.says(0, &["drain", announcer, "--timeout", "60"]);
    let list = boards.eventually(&["service", "list"], |it| it["ok"] == true);
    assert_ne!(list["services"][0]["announcer"], announcer);

    let other = "service create www 10.7.0.50 --port 443:8443,53/udp --to one";
    expect(&boards, 3, other, "--replace changes it");
    expect(
        &boards,
        0,
        &format!("{other} --replace"),
        "changed service www",
    );
    expect(&boards, 0, "service list www", "443:8443,53/udp");
    assert_eq!(service(&boards, "serving")["mac"], www["mac"]);
    expect(
        &boards,
        0,
        "guest stop one --wait",
        "the last healthy back end of service www",
    );
    expect(
        &boards,
        0,
        "guest delete one",
        "removed it from service www",
    );
    expect(&boards, 0, "service delete www", "deleted service www");
    expect(&boards, 3, "service delete www", "there is no service www");
    for event in [
        "service www was created",
        "service www is announced by",
        "two is healthy in service www",
    ] {
        expect(&boards, 0, "events", event);
    }
}

#[test]
fn status_complains_when_clients_cannot_use_a_service() {
    let boards = cluster();
    boards.switches(|it| it.failing = vec!["two"]);
    expect(&boards, 0, CREATE, "www is serving");
    boards.eventually(&["why", "www"], |it| {
        it["service"]["backends"][1]["failure"] == "http_status"
    });
    expect(
        &boards,
        0,
        "status --check",
        "- service www serves without two",
    );
    boards.eventually(&["why", "two"], |it| {
        it["notes"]
            .to_string()
            .contains("service www it is unhealthy: the check got HTTP status 503")
    });

    boards.switches(|it| it.failing.push("one"));
    service(&boards, "no_backend");
    expect(
        &boards,
        1,
        "status --check",
        "! service www: no healthy back end",
    );
    expect(&boards, 1, &CREATE.replace("60", "0"), "still missing");
    let image = super::upgrade::image(&boards);
    expect(
        &boards,
        3,
        &format!("upgrade --yes --image {image}"),
        "over the network",
    );

    boards.switches(|it| it.failing.clear());
    boards.well();
    boards.switches(|it| it.conflict = Some([2, 0, 0, 0, 0, 9]));
    boards.eventually(&["status"], |it| {
        it["well"] == false
            && it["troubles"]
                .to_string()
                .contains("(02:00:00:00:00:09) also uses 10.7.0.50")
    });
    let line = CREATE.replace("60", "0");
    let waited = boards.eventually(&line.split(' ').collect::<Vec<_>>(), |it| {
        it["complete"] == false
    });
    assert!(!waited.to_string().contains("is healthy"), "{waited}");
}

#[test]
fn a_guest_does_not_get_an_address_that_another_has_by_dhcp() {
    let boards = cluster();
    boards.eventually(&["guest", "list"], |it| {
        named(it, "guests", "two")["addresses"][0]["source"] == "learned"
    });
    let path = boards.path("cluster.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    let newcomer = "[[guest]]\nname = 'new'\nmemory = 16\nkernel = 'kernel'\n[[guest.nic]]\naddress = '10.7.0.22/24'\n";
    for edited in [
        text.clone() + newcomer,
        text.replace("10.7.0.21", "10.7.0.22"),
    ] {
        std::fs::write(&path, edited).unwrap();
        expect(&boards, 3, "apply --yes", "two already uses 10.7.0.22");
    }
    // A guest may keep the address that it has.
    let two = "name = 'two'\nmemory = 16\nkernel = 'kernel'\n[[guest.nic]]\n";
    let fixed = text.replace(two, &format!("{two}address = '10.7.0.22/24'"));
    std::fs::write(&path, fixed).unwrap();
    expect(&boards, 0, "apply --yes --restart", "two");
}

#[test]
fn a_service_is_checked_before_it_is_created() {
    let boards = cluster();
    let list = boards.eventually(&["guest", "list"], |it| {
        named(it, "guests", "two")["addresses"][0]["source"] == "learned"
    });
    let configured =
        json!([{ "nic": 0, "address": "10.7.0.21", "prefix": 24, "source": "configured" }]);
    assert_eq!(named(&list, "guests", "one")["addresses"], configured);
    expect(&boards, 0, "guest list", "10.7.0.21");
    expect(
        &boards,
        0,
        "why one",
        "NIC 0 has the configured address 10.7.0.21/24",
    );
    expect(&boards, 0, CREATE, "created");
    for (options, part) in [
        ("10.7.0.51 --to one", "needs a port"),
        ("10.7.0.51:80 --port 80:81 --to one", "given twice"),
        (
            "10.7.0.51 --port 1,2,3,4,5,6,7,8,9 --to one",
            "at most 8 ports",
        ),
        ("10.7.0.50:80 --to one", "www already has port 80"),
        ("10.7.0.1:80 --to one", "alpha"),
        ("10.7.0.255:80 --to one", "broadcast"),
        ("10.7.0.21:80 --to two", "guest one"),
        ("10.7.0.22:80 --to one", "two already uses 10.7.0.22"),
        ("10.7.0.23:80 --to tagged --vlan 20", "tagged already uses"),
        ("10.7.0.51:80 --to three", "no guest three"),
        ("10.7.0.51:80 --to group:three", "no group three"),
        ("10.7.0.51:80 --to db", "has no untagged NIC"),
        ("10.7.0.51:80 --to tagged", "needs --vlan 20"),
    ] {
        expect(&boards, 3, &format!("service create new {options}"), part);
    }
    expect(&boards, 3, "why new", "the services are: www\n");
    // Another protocol, or another VLAN, is no clash.
    for options in [
        "a 10.7.0.50:80/udp --to one",
        "b 10.7.0.23:80 --to one",
        "c 10.7.0.22:80 --to tagged --vlan 20",
    ] {
        expect(&boards, 0, &format!("service create {options}"), "created");
    }
}

#[test]
fn a_replaced_check_is_waited_for() {
    let boards = cluster();
    expect(&boards, 0, CREATE, "www is serving");
    let line = |path| CREATE.replace("/health", path) + " --replace";
    change_check(&boards, 0, &line("/ready"), "/ready", &[]);
    boards.switches(|it| it.undecided = true);
    expect(
        &boards,
        1,
        &line("/slow").replace("60", "1"),
        "has no result yet",
    );
    let said = change_check(&boards, 1, &line("/helth"), "/helth", &["one", "two"]);
    assert!(
        said.contains("two: the check got HTTP status 503. Clients"),
        "{said}"
    );
}

#[test]
fn a_lone_board_has_no_services_or_groups() {
    let folder = tempfile::tempdir().unwrap();
    for board in ["", "[[board]]\nname = 'alpha'\n"] {
        let text = format!("cluster.name = 'home'\n{board}");
        std::fs::write(folder.path().join("cluster.toml"), text).unwrap();
        for line in [
            CREATE,
            "service list",
            "service delete www",
            "group",
            "group web --size 2",
        ] {
            let output = hearth(folder.path(), &line.split(' ').collect::<Vec<_>>());
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(said.contains("`standalone = false`"), "{line}: {said}");
            assert_eq!(output.status.code(), Some(3));
        }
    }
}
