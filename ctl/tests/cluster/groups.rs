//! `hearth group`, and what the other commands make of members and templates.

use std::fs;

use super::boards::Boards;
use super::named;
use super::services::{cluster, expect};

const CREATE: &str =
    "group app --from one --size 2..3 --addresses 10.7.0.31-10.7.0.34/24 --timeout 60";
const SERVE: &str = "service create www 10.7.0.50:80 --to group:app --timeout 60";

/// Waits until the first group is in that state, and returns the names of its members.
fn members(boards: &Boards, state: &str) -> Vec<String> {
    let list = boards.eventually(&["group"], |it| it["groups"][0]["state"] == state);
    let members = list["groups"][0]["members"].as_array().unwrap().iter();
    members
        .map(|it| it["guest"].as_str().unwrap().into())
        .collect()
}

#[test]
fn a_group_is_created_resized_and_deleted() {
    let boards = cluster();
    expect(&boards, 0, CREATE, "all members of app are ready");
    expect(&boards, 0, CREATE, "already has these settings");
    assert_eq!(members(&boards, "steady"), ["app-1", "app-2"]);
    let status = boards.well();
    let member = named(&status, "guests", "app-2");
    assert_eq!([&member["manager"], &member["group"]], ["group", "app"]);
    assert_eq!(member["addresses"][0]["address"], "10.7.0.32");
    for line in [
        "status",
        "guest list",
        "metrics",
        "events",
        "why app",
        "volume list",
    ] {
        let text = boards.says(0, &line.split(' ').collect::<Vec<_>>());
        assert!(
            !text.contains("app-0"),
            "`{line}` shows the template:\n{text}"
        );
    }
    expect(&boards, 0, "why app-1", "a member of group app");
    expect(
        &boards,
        0,
        "metrics",
        "hearth_group_size_max{group=\"app\"} 3\n",
    );
    expect(&boards, 0, SERVE, "www is serving");
    for (line, part) in [
        ("guest start app-0", "there is no guest app-0"),
        ("guest stop app", "app is a group"),
        ("guest delete app-1", "`hearth group app --size N`"),
        ("service create b 10.7.0.51:80 --to app", "--to group:app"),
        ("service create b 10.7.0.34:80 --to one", "group app"),
        ("group app --size 5", "10.7.0.31-10.7.0.34/24"),
        ("group app --from tagged", "could not serve www"),
        ("group app --delete --yes", "service www uses group app"),
        ("group ap --busy 50", "the groups are: app"),
        ("group new --size 2", "--from"),
        ("group new --from one", "needs a size"),
        (
            "group db --size 1 --addresses 10.7.0.41-10.7.0.42/24",
            "no NIC",
        ),
        (
            "group two --size 1 --addresses 10.7.0.22-10.7.0.25/24",
            "two already uses",
        ),
    ] {
        expect(&boards, 3, line, part);
    }

    expect(
        &boards,
        0,
        "guest stop app-1 --wait",
        "does not replace a stopped member",
    );
    expect(
        &boards,
        1,
        "status --check",
        "group app: below its minimum size",
    );
    expect(&boards, 0, "guest delete app-1", "makes a new member");
    expect(
        &boards,
        0,
        "group app --size 3 --timeout 60",
        "changed group app: size 3",
    );
    assert_eq!(members(&boards, "steady").len(), 3);
    expect(&boards, 0, "service delete www", "deleted");
    expect(
        &boards,
        3,
        "group app --delete",
        "guest app-3 is stopped and deleted",
    );
    expect(
        &boards,
        0,
        "group app --delete --yes --timeout 60",
        "are gone",
    );
    assert!(!boards.well().to_string().contains("app-"));

    // Without --from, the guest of the same name is copied.
    expect(
        &boards,
        0,
        "group web --size 1..2 --busy 60",
        "copies of guest web",
    );
    expect(&boards, 0, "why web", "more than 60 % busy");

    let file = boards.path("cluster.toml");
    let table = "[[group]]\nname = 'job'\nsize = 1\nmemory = 16\nkernel = 'kernel'\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + table).unwrap();
    expect(&boards, 0, "apply --yes", "job");
    assert!(!boards.says(0, &["events"]).contains("job-0"));
    expect(
        &boards,
        0,
        "group job --size 2",
        "the next `hearth apply` undoes this",
    );
}

#[test]
fn a_restart_waits_for_each_new_member_and_says_when_it_is_stuck() {
    let boards = cluster();
    expect(&boards, 0, CREATE, "ready");
    expect(&boards, 0, SERVE, "serving");
    members(&boards, "steady");
    boards.switches(|it| it.failing = vec!["app-3"]);
    expect(
        &boards,
        1,
        "group app --restart --timeout 1",
        "2 left to replace",
    );
    assert_eq!(members(&boards, "rolling"), ["app-1", "app-2", "app-3"]);
    expect(&boards, 0, "guest stop app-3 --wait", "stopped");
    expect(&boards, 1, "status --check", "is stuck: app-3 is stopped");
    expect(&boards, 1, "group app --wait", "app-3 is stopped");

    boards.switches(|it| it.failing.clear());
    expect(&boards, 0, "guest start app-3 --wait", "runs");
    expect(
        &boards,
        0,
        "group app --size 1 --restart --timeout 60",
        "all members of app are ready",
    );
    assert_eq!(members(&boards, "steady").len(), 1);
    expect(
        &boards,
        0,
        "events",
        "group app has finished its rolling restart",
    );
}
