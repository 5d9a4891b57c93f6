//! A guest whose volume is kept in step on two boards.

use std::fs;

use serde_json::{Value, json};

use super::boards::Boards;
use super::{NAMES, THREE, named};

/// The cluster with such a volume for `web`, on alpha and beta.
fn configuration() -> String {
    let disk = "[[guest.disk]]\nvolume = 'data'\ncopies = 2\n[[guest]]\nname = 'db'";
    THREE.replace("[[guest]]\nname = 'db'", disk)
}

/// How the copies of the first two boards stand.
fn standing(guest: &Value) -> [&Value; 2] {
    [0, 1].map(|at| &guest["replicas"]["boards"][at]["standing"])
}

#[test]
fn a_guest_waits_for_a_board_with_all_its_data_or_goes_on_by_force() {
    let boards = Boards::start(&configuration(), &NAMES, &[]);
    let status = boards.well();
    let web = named(&status, "guests", "web");
    assert_eq!(standing(web), ["current", "current"], "{web:#}");
    assert_eq!(
        named(&status, "guests", "db")["replicas"],
        Value::Null,
        "{status:#}"
    );
    let home = web["board"].as_str().unwrap();
    let other = ["alpha", "beta"].into_iter().find(|it| *it != home);
    let other = other.unwrap();
    let why = boards.says(0, &["why", "web"]);
    assert!(
        why.contains("its volumes are in sync on alpha and beta"),
        "{why}"
    );
    let text = boards.says(3, &["migrate", "web", "--to", "gamma"]);
    let held = "does not have all of the guest's data, which alpha and beta have";
    assert!(text.contains(held), "{text}");
    let text = boards.says(3, &["guest", "save", "web"]);
    assert!(text.contains("has no disk with volumes"), "{text}");
    let text = boards.says(0, &["apply", "--dry-run"]);
    assert!(text.contains("matches its configuration"), "{text}");

    // The other board takes over, and nobody brings the first one up to date.
    boards.apart(true);
    boards.off(home);
    let alone = format!("1 of 2 copies: {home} is offline");
    boards.eventually(&["status"], |status| {
        let trouble = &named(status, "guests", "web")["trouble"];
        trouble.as_str().is_some_and(|it| it.starts_with(&alone))
    });
    let why = boards.says(0, &["why", "web"]);
    assert!(why.contains("too few voters are left"), "{why}");
    boards.on(home);
    let alone = json!(format!("1 of 2 copies: {home} is resyncing"));
    boards.eventually(&["status"], |status| {
        named(status, "guests", "web")["trouble"] == alone && status["quorum"]["present"] == 3
    });
    let text = boards.says(3, &["volume", "force", "web", "--board", home]);
    assert!(
        text.contains(&format!("web is running on {other}: `hearth guest stop")),
        "{text}"
    );

    boards.off(other);
    let waits = format!("it waits for {other}: no online board has all of its data");
    boards.eventually(&["why", "web"], |why| {
        let notes = why["notes"].as_array().into_iter().flatten();
        let mut notes = notes.filter_map(Value::as_str);
        notes.any(|note| note.starts_with(&waits))
    });
    let force = ["volume", "force", "web", "--board", home];
    let text = boards.says(3, &force);
    for told in [
        &format!("whatever web wrote since {home} was last in sync"),
        "cannot ask without a terminal: --yes carries it out",
    ] {
        assert!(text.contains(told), "{text}");
    }
    let text = boards.says(0, &[&force[..], &["--yes"]].concat());
    let goes = format!("web continues from the copy of its volumes on {home}");
    assert!(text.contains(&goes), "{text}");
    boards.eventually(&["why", "web"], |why| {
        why["phase"] == "running" && why["board"] == home
    });

    boards.on(other);
    boards.apart(false);
    boards.well();
    let events = boards.says(0, &["events"]);
    for told in [
        format!("web continues without the copy of its volumes on {home}"),
        format!("web was forced to use the copy of its volumes on {home}"),
        format!("web has its volumes in sync on {other}"),
    ] {
        assert!(events.contains(&told), "{told}: {events}");
    }
}

/// These boards say nothing of their disks.
#[test]
fn a_copy_that_is_given_up_is_not_removed_unless_another_one_is_seen() {
    let three = configuration().replace("copies = 2", "copies = 3");
    let boards = Boards::start(&three, &NAMES, &[]);
    boards.well();
    let text = boards.says(0, &["volume", "copies", "data", "2", "--yes"]);
    assert!(text.contains("is left where it is"), "{text}");
}

#[test]
fn a_guest_with_such_a_volume_is_made_while_the_cluster_runs() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    let table = "[[guest]]\nname = 'late'\nmemory = 16\nkernel = 'kernel'\nboard = 'gamma'\n[[guest.disk]]\nvolume = 'late'\ncopies = 2\n";
    fs::write(boards.path("late.toml"), table).unwrap();
    boards.says(0, &["guest", "create", "late.toml"]);
    let status = boards.well();
    let late = named(&status, "guests", "late");
    // By number the first is behind the last.
    let names = [0, 1].map(|at| &late["replicas"]["boards"][at]["board"]);
    assert_eq!(names, ["alpha", "gamma"]);

    // By the description, from a volume on one board.
    let one = configuration().replace("copies = 2\n", "copies = 1\n");
    let one = one.replace("[[guest.disk]]", "board = 'alpha'\n[[guest.disk]]");
    fs::write(boards.path("cluster.toml"), format!("{one}{table}")).unwrap();
    let refused = boards.says(3, &["apply", "--yes", "--restart"]);
    let why = "has no disk with volumes. Nothing was changed";
    assert!(refused.contains(why), "{refused}");
    boards.equip(&["data", "late"]);
    for board in ["beta", "gamma"] {
        boards.says(0, &["volume", "remove", "data", "--board", board, "--yes"]);
    }
    boards.says(0, &["volume", "adopt", "data"]);
    boards.says(0, &["apply", "--yes", "--restart"]);
    boards.equip(&["data", "late"]);
    fs::write(
        boards.path("cluster.toml"),
        format!("{}{table}", configuration()),
    )
    .unwrap();
    let asked = boards.says(3, &["apply", "--restart"]);
    let lost = "volume data: what beta has under that name is overwritten";
    assert!(asked.contains(lost), "{asked}");
    let text = boards.says(0, &["apply", "--yes", "--restart"]);
    assert!(text.contains("guest web: other disks"), "{text}");
    let status = boards.well();
    let web = named(&status, "guests", "web");
    assert_eq!(standing(web), ["current", "current"], "{web:#}");
}
