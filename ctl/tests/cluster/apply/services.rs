//! `apply` and `guest create` with addresses, groups and services.

use std::fs;

use serde_json::{Value, json};

use crate::boards::Boards;
use crate::services::change_check;
use crate::{NAMES, THREE, named};

const GROUP: &str = "\
[[group]]
name = 'app'
size = 2
addresses = '10.7.0.21-10.7.0.29/24'
memory = 16
kernel = 'kernel'
nic = [{}]
";
const SERVICE: &str = "[[service]]\nname = 'www'\naddress = '10.7.0.50:80'\nto = 'group:app'\n";
const SAME: &str = "the cluster matches its configuration\n";

/// A guest with the address 10.7.0.`host`.
fn guest(name: &str, host: u8) -> String {
    format!(
        "[[guest]]\nname = '{name}'\nmemory = 16\nkernel = 'kernel'\nnic = [{{ address = '10.7.0.{host}/24' }}]\n"
    )
}

fn start(tables: &[&str]) -> Boards {
    let boards = Boards::start(&(THREE.to_string() + &tables.concat()), &NAMES, &[]);
    boards.well();
    expect(&boards, "apply", 0, SAME);
    boards
}

fn configure(boards: &Boards, tables: &[&str]) {
    fs::write(
        boards.path("cluster.toml"),
        THREE.to_string() + &tables.concat(),
    )
    .unwrap();
}

#[track_caller]
fn expect(boards: &Boards, line: &str, code: i32, part: &str) -> String {
    let said = boards.says(code, &line.split(' ').collect::<Vec<_>>());
    assert!(said.contains(part), "{line} does not say {part:?}: {said}");
    said
}

fn dry_run(boards: &Boards) -> Value {
    boards.eventually(&["apply", "--dry-run"], |it| it["ok"] == true)
}

/// For each member of `app` that is ready, whether it is outdated.
fn outdated(boards: &Boards) -> Vec<bool> {
    let groups = boards.eventually(&["group"], |it| it["ok"] == true);
    let members = named(&groups, "groups", "app")["members"]
        .as_array()
        .unwrap();
    let ready = members.iter().filter(|it| it["state"] == "ready");
    ready.map(|it| it["outdated"] == true).collect()
}

#[test]
fn a_roll_stops_at_a_member_that_is_not_healthy_and_ends_after_a_correction() {
    let boards = start(&[GROUP, SERVICE]);
    configure(&boards, &[GROUP, "command_line = 'broken'\n", SERVICE]);
    expect(&boards, "apply --yes", 0, "group app has outdated members");
    expect(&boards, "apply", 0, "group app has outdated members");

    boards.switches(|it| it.failing = vec!["app-3"]);
    let said = expect(
        &boards,
        "apply --yes --restart --timeout 2",
        3,
        "group app gets no healthy new member",
    );
    assert!(said.contains("app-3 is "), "{said}");
    assert_eq!(outdated(&boards), [true, true]);

    configure(&boards, &[GROUP, "command_line = 'fixed'\n", SERVICE]);
    boards.switches(|it| it.failing.clear());
    expect(&boards, "apply --yes --restart", 0, "another command line");
    assert_eq!(outdated(&boards), [false, false]);
    expect(&boards, "apply --restart", 0, SAME);
}

#[test]
fn what_commands_made_is_listed_until_the_file_takes_it_over() {
    let boards = start(&[]);
    expect(
        &boards,
        "guest create --name one --kernel kernel --memory 16 --nic",
        0,
        "is created",
    );
    expect(&boards, "group app --from one --size 2", 0, "app");
    expect(
        &boards,
        "service create www 10.7.0.50:80 --to group:app",
        0,
        "www",
    );
    let plan = dry_run(&boards);
    let listed = |kind, name| json!({ "kind": kind, "name": name, "manager": "command" });
    assert_eq!(
        plan["unmanaged"],
        json!([listed("group", "app"), listed("service", "www")])
    );
    assert_eq!(plan["changes"].as_array().unwrap().len(), 1);
    expect(
        &boards,
        "apply --yes",
        0,
        "guest one is stopped and removed",
    );

    configure(&boards, &[&guest("app-1", 11)]);
    expect(
        &boards,
        "apply --yes",
        3,
        "the name app-1 belongs to group app",
    );
    configure(&boards, &[&guest("mail", 50)]);
    expect(
        &boards,
        "apply --yes",
        3,
        "10.7.0.50 is the address of service www",
    );
    configure(&boards, &[GROUP, &SERVICE.replace("www", "shop")]);
    expect(&boards, "apply --yes", 3, "service www has port 80");

    configure(&boards, &[GROUP]);
    expect(
        &boards,
        "apply --yes",
        0,
        "group app: was made by a command, and the file manages it",
    );
    configure(&boards, &[]);
    expect(&boards, "apply --yes", 3, "service www uses it");
    configure(&boards, &[GROUP, SERVICE]);
    assert_eq!(dry_run(&boards)["unmanaged"], json!([]));
    expect(
        &boards,
        "apply --yes",
        0,
        "service www: was made by a command",
    );
    configure(&boards, &[]);
    expect(&boards, "apply --yes", 0, "group app is removed");
    let status = boards.well();
    assert_eq!([&status["groups"], &status["services"]], [&json!([]); 2]);
}

#[test]
fn guests_become_a_group_with_their_names_and_addresses() {
    let to_guests = SERVICE.replace("'group:app'", "['app-1', 'app-2']");
    let boards = start(&[&guest("app-1", 21), &guest("app-2", 22), &to_guests]);
    configure(
        &boards,
        &[&guest("app-1", 22), &guest("app-2", 21), &to_guests],
    );
    expect(&boards, "apply --yes --restart", 3, "Nothing was changed");

    configure(&boards, &[GROUP, SERVICE]);
    let plan = dry_run(&boards);
    let kinds: Vec<_> = plan["changes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| &it["kind"])
        .collect();
    assert_eq!(kinds, ["guest", "guest", "group", "service"]);
    expect(&boards, "apply --yes", 0, "to app-1, app-2 -> group:app");
    assert_eq!(named(&boards.well(), "guests", "app-1")["manager"], "group");
    expect(&boards, "apply", 0, SAME);
}

#[test]
fn a_restart_goes_on_only_when_the_back_end_is_healthy_again() {
    let text =
        guest("one", 11) + &guest("two", 12) + &SERVICE.replace("'group:app'", "['one', 'two']");
    let boards = start(&[&text]);
    boards.eventually(&["service", "list"], |it| it["services"][0]["healthy"] == 2);
    configure(&boards, &[&text.replace("memory = 16", "memory = 18")]);
    expect(&boards, "apply --yes --restart", 0, "guest two: memory");
    let events = boards.says(0, &["events"]);
    let (_, since) = events.rsplit_once("one is healthy").expect(&events);
    assert!(since.contains("two is running on"), "{events}");
}

#[test]
fn a_group_that_fits_no_board_changes_nothing() {
    let boards = start(&[GROUP]);
    configure(&boards, &[&GROUP.replace("memory = 16", "memory = 60000")]);
    expect(
        &boards,
        "apply --yes --restart",
        3,
        "no board could run guest app",
    );
    assert_eq!(outdated(&boards), [false, false]);
}

#[test]
fn a_created_guest_gets_an_address_and_a_name_that_nobody_has() {
    let boards = start(&[GROUP, SERVICE]);
    let create = |name, host| {
        format!("guest create --kernel kernel --memory 16 --name {name} --address 10.7.0.{host}/24")
    };
    expect(
        &boards,
        &create("one", 2),
        1,
        "is the address of board beta",
    );
    expect(
        &boards,
        &create("one", 29),
        3,
        "is in the range of group app",
    );
    expect(&boards, &create("app-7", 11), 3, "belongs to group app");
    expect(&boards, &create("one", 11), 0, "is created");
    expect(
        &boards,
        &create("two", 11),
        3,
        "is the address of guest one",
    );
    assert_eq!(
        named(&boards.well(), "guests", "one")["addresses"][0]["address"],
        "10.7.0.11"
    );
}

#[test]
fn the_first_service_needs_no_answer_from_a_board_that_is_off() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    boards.off("gamma");
    configure(&boards, &[GROUP, SERVICE]);
    expect(&boards, "apply --dry-run", 0, "service www is new");
}

#[test]
fn lost_images_are_named_and_uploaded_again() {
    const LENGTH: usize = 6_000;
    const ADVICE: &str = "`hearth upgrade` makes them survive a power cut";
    const CAUSE: &str = "an image that no board has";
    let boards = start(&[]);
    configure(&boards, &[&guest("one", 11)]);
    assert!(!expect(&boards, "apply --yes", 0, "is new").contains(ADVICE));
    for (name, byte) in [("first", 2), ("second", 3)] {
        fs::write(boards.path(name), [byte; LENGTH]).unwrap();
    }
    let guests = (guest("two", 12) + &guest("three", 13)).replace("'kernel'", "'first'");
    configure(&boards, &[&guests, &GROUP.replace("'kernel'", "'second'")]);
    expect(&boards, "apply --yes", 0, ADVICE);
    boards.well();

    boards.lose_images(Some(LENGTH));
    boards.eventually(&["apply", "--dry-run"], |it| {
        it["changes"][1]["kind"] == "image"
    });
    for name in ["two", "app-1"] {
        boards.says(0, &["guest", "stop", name, "--wait"]);
        boards.says(0, &["guest", "start", name]);
    }
    for line in [&["status"][..], &["why", "two"], &["why", "app"]] {
        boards.eventually(line, |it| it.to_string().contains(CAUSE));
    }
    boards.lose_images(None);
    assert_eq!(dry_run(&boards)["changes"].as_array().unwrap().len(), 2);
    expect(&boards, "apply --yes", 0, ADVICE);
    boards.well();
    expect(&boards, "apply", 0, SAME);
}

#[test]
fn a_changed_check_must_be_passed_by_a_back_end() {
    let boards = start(&[GROUP, SERVICE]);
    configure(&boards, &[GROUP, SERVICE, "http = '/helth'\n"]);
    let said = change_check(&boards, 3, "apply --yes", "/helth", &["app-1", "app-2"]);
    assert!(
        said.contains("HTTP status 503") && said.contains("Correct the check"),
        "{said}"
    );
    boards.switches(|it| it.failing.clear());
    configure(&boards, &[GROUP, SERVICE, "http = '/health'\n"]);
    change_check(&boards, 0, "apply --yes", "/health", &["app-1"]);
}

#[test]
fn unlikely_addresses_get_a_note() {
    const OUTSIDE: &str = "is outside the known subnets (10.7.0.0/24)";
    let boards = start(&[GROUP, SERVICE]);
    expect(
        &boards,
        "service create far 10.7.1.52:80 --to group:app",
        0,
        OUTSIDE,
    );
    for line in ["service create near 10.7.0.52:80 --to group:app", "apply"] {
        assert!(!expect(&boards, line, 0, "near").contains("note:"));
    }
    let (router, far) = (guest("router", 254), SERVICE.replace("0.50", "1.50"));
    let text = format!("cluster.gateway = '10.7.0.254'\n{THREE}{router}{GROUP}{far}");
    fs::write(boards.path("cluster.toml"), text).unwrap();
    for note in [OUTSIDE, "of guest router is the cluster's gateway"] {
        expect(&boards, "apply --dry-run", 0, note);
    }
}
