//! Compares the converted states with what each release's tool printed before the power was cut.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Index};
use cluster_proto::state::types::{CheckProbe, Phase, Protection, Wanted};
use hearth_convert::manifest::open_package;
use serde_json::{Value, json};

use crate::site::{ENTRY, Journal, Site, State, empty_state, entry_index};

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn board_name(state: &State, board: BoardId) -> &str {
    &state.board(board).unwrap().name
}

fn board_names(state: &State, boards: BoardSet) -> Value {
    boards.iter().map(|it| board_name(state, it)).collect()
}

fn guest_name(state: &State, id: GuestId) -> &str {
    &state.guest(id).unwrap().name
}

fn guest_named(state: &State, name: &Value) -> GuestId {
    let found = state.guests().find(|it| *name == *it.2.name);
    found.unwrap_or_else(|| panic!("{name} is missing")).0
}

/// The guests that the tool lists.
fn listed_guests(state: &State) -> impl Iterator<Item = GuestId> {
    let all = state.guests().map(|it| it.0);
    all.filter(|id| !state.is_template(*id))
}

/// Asserts that `printed` has the values of `converted`, for the keys that its release knew.
#[track_caller]
fn assert_printed(converted: &Value, printed: &Value) {
    let fields = converted.as_object().unwrap();
    let known = Vec::from_iter(fields.iter().filter(|it| printed.get(it.0).is_some()));
    assert!(!known.is_empty(), "{printed}");
    for (key, value) in known {
        assert_eq!(*value, printed[key], "{key} of {printed}");
    }
}

fn compare_boards(state: &State, status: &Value) {
    assert_eq!(state.boards().count(), items(&status["boards"]).len());
    for ((id, board), printed) in state.boards().zip(items(&status["boards"])) {
        let converted = json!({
            "name": *board.name,
            "witness": board.witness,
            "votes": state.membership.storage_id(id).is_some(),
            "drained": board.drained,
            "disarmed": board.disarmed,
        });
        assert_printed(&converted, printed);
        assert_eq!(board.tenure.0 != 0, printed["state"] == "in");
    }
}

fn compare_guest(state: &State, printed: &Value) {
    let id = guest_named(state, &printed["name"]);
    let guest = state.guest(id).unwrap();
    let group = state.group_of(id).and_then(|it| state.group(it));
    let converted = json!({
        "number": id.0,
        "epoch": state.epoch(id).0,
        "board": (guest.phase != Phase::Unowned).then(|| board_name(state, guest.owner)),
        "wanted": if guest.wanted == Wanted::Running { "running" } else { "stopped" },
        "memory_mib": state.definition(id).memory_mib,
        "vcpus": state.definition(id).vcpus,
        "priority": guest.settings.priority,
        "cpu_cap": guest.share.cap,
        "weight": guest.share.weight,
        "changes_at_next_start": state.pending(id).is_some(),
        "group": group.map(|it| it.spec.name.as_str()),
    });
    assert_printed(&converted, printed);
    assert_eq!(guest.phase == Phase::Running, printed["phase"] == "running");

    let protection = state.protection_state(id);
    let converted = json!({
        "kind": if protection.wanted == Protection::Memory { "memory" } else { "none" },
        "backup": protection.backup.map(|it| board_name(state, it.board)),
    });
    assert_printed(&converted, &printed["protection"]);
    compare_replicas(state, id, &printed["replicas"]);
    if let Some(printed) = printed.get("policy") {
        compare_policy(state, id, printed);
    }
}

fn compare_replicas(state: &State, id: GuestId, printed: &Value) {
    let Some(replicas) = state.replicas(id) else {
        return assert!(printed.is_null());
    };
    let converted = json!({
        "generation": replicas.generation,
        "copies": replicas.rules.copies,
        "min_copies": replicas.rules.min_copies,
        "replace_after_s": replicas.rules.replace_after_s,
    });
    assert_printed(&converted, printed);
    let copies = || items(&printed["boards"]).iter();
    let names = |copy: &Value| copy["board"].clone();
    let all = Value::from_iter(copies().map(names));
    assert_eq!(board_names(state, replicas.boards), all);
    let current = copies().filter(|it| it["standing"] == "current");
    let current = Value::from_iter(current.map(names));
    assert_eq!(board_names(state, state.in_sync(id)), current);
}

fn compare_policy(state: &State, id: GuestId, printed: &Value) {
    let policy = state.guest_policy(id);
    let check = policy.check.as_ref();
    let probe = check.map(|it| match &it.probe {
        CheckProbe::Tcp { port } => format!("tcp:{port}"),
        other => format!("{other:?}"),
    });
    let converted = json!({
        "failover_delay_ms": policy.failover_delay_ms,
        "check": probe,
        "check_failures": check.map(|it| it.failures),
        "check_interval_s": check.map(|it| it.interval_s),
        "check_startup_s": check.map(|it| it.startup_s),
    });
    assert_printed(&converted, printed);
}

/// `guest show` describes a guest with its pending changes.
fn compare_definition(state: &State, printed: &Value) {
    let id = guest_named(state, &printed["guest"]);
    let newest = state.newest_definition(id);
    let converted =
        json!({ "memory_mib": newest.memory_mib, "command_line": *newest.command_line });
    assert_printed(&converted, printed);
    assert_eq!(newest.volumes.len(), items(&printed["disks"]).len());
    for (volume, printed) in newest.volumes.iter().zip(items(&printed["disks"])) {
        assert_eq!(printed["volume"], *volume.name);
        assert_eq!(printed["serial"], *volume.serial);
    }
    assert_eq!(newest.nics.len(), items(&printed["nics"]).len());
    for (nic, printed) in newest.nics.iter().zip(items(&printed["nics"])) {
        let address = nic.address.as_ref();
        let address = address.map(|it| format!("{}/{}", Ipv4Addr::from(it.address), it.prefix));
        let converted = json!({ "mac": nic.mac.to_string(), "address": address });
        assert_printed(&converted, printed);
    }
}

fn compare_volumes(state: &State, list: &Value) {
    let mut printed = BTreeSet::new();
    for board in items(&list["boards"]) {
        let used = items(&board["volumes"])
            .iter()
            .filter(|it| it["used"] == true);
        printed
            .extend(used.map(|it| [&board["board"], &it["name"]].map(|it| it.as_str().unwrap())));
    }
    let mut converted = BTreeSet::new();
    for volume in state.all_volumes() {
        let boards = state.boards_of(volume).iter();
        converted.extend(boards.map(|it| [board_name(state, it), &volume.name]));
    }
    assert!(!converted.is_empty());
    assert_eq!(converted, printed);
}

fn compare_services_and_groups(state: &State, status: &Value) {
    let guests = |list: &Value| Value::from_iter(items(list).iter().map(|it| it["guest"].clone()));
    assert_eq!(state.services().count(), items(&status["services"]).len());
    for ((id, service), printed) in state.services().zip(items(&status["services"])) {
        let converted = json!({
            "name": *service.spec.name,
            "address": Ipv4Addr::from(service.spec.address).to_string(),
            "announcer": state.announcement(id).map(|it| board_name(state, it.board)),
            "healthy": service.healthy.len(),
        });
        assert_printed(&converted, printed);
        let backends = state.backends(id).iter().map(|it| guest_name(state, it));
        assert_eq!(Value::from_iter(backends), guests(&printed["backends"]));
    }
    assert_eq!(state.groups().count(), items(&status["groups"]).len());
    for ((_, group), printed) in state.groups().zip(items(&status["groups"])) {
        let spec = &group.spec;
        let converted =
            json!({ "name": *spec.name, "size": group.size, "min": spec.min, "max": spec.max });
        assert_printed(&converted, printed);
        let members = group.members.iter().map(|it| guest_name(state, it));
        assert_eq!(Value::from_iter(members), guests(&printed["members"]));
    }
}

/// Each entry of the tail records its events again, so this follows the replay step by step.
fn compare_events(state: &State, list: &Value) {
    // Boards report their boots outside the log.
    let printed = items(&list["events"]).iter();
    let printed = Vec::from_iter(printed.filter(|it| it["what"] != "booted"));
    assert_eq!(state.events.len(), printed.len());
    for (event, printed) in state.events.iter().zip(printed) {
        let converted = json!({
            "index": event.index.0,
            "board": event.board.map(|it| board_name(state, it)),
            "guest": event.guest.map(|_| event.name.as_str()),
            "epoch": event.epoch.0,
        });
        assert_printed(&converted, printed);
    }
}

/// The tool prints no table of images, but every image of a package or a guest has to be in it.
fn check_images(state: &State, package: &[u8]) {
    let is_held = |digest: &[u8; 32]| state.images.iter().any(|it| it.digest == *digest);
    let mut converted = Vec::new();
    let package = open_package(package, &mut converted).unwrap();
    assert!(package.manifest().images().all(|it| is_held(&it.digest.0)));
    assert!(state.all_definitions().all(|it| it.1.images().all(is_held)));
}

fn compare(state: &State, site: &Site) {
    let status = site.answer("status").unwrap();
    compare_boards(state, &status);
    assert_eq!(listed_guests(state).count(), items(&status["guests"]).len());
    for printed in items(&status["guests"]) {
        compare_guest(state, printed);
    }
    let shown = listed_guests(state).map(|id| format!("guest-show-{}", guest_name(state, id)));
    for printed in shown.filter_map(|it| site.answer(&it)) {
        compare_definition(state, &printed);
    }
    compare_services_and_groups(state, &status);
    compare_volumes(state, &site.answer("volume-list").unwrap());
    compare_events(state, &site.answer("events").unwrap());
}

/// Reads a whole journal, which has to have a tail.
fn read_to_end(journal: &Journal, state: &mut State) {
    let snapshot = &journal.records[..journal.snapshot_records()];
    let start = journal.read_records(snapshot, state).unwrap().unwrap();
    let end = journal.read(state).unwrap().unwrap();
    assert!(end.index > start.index, "the journal has no tail");
    assert_eq!((end.index, end.term), (state.index, state.term));
    let last = journal.records.iter().rev().find_map(|it| entry_index(it));
    assert_eq!(Some(end.index.0), last);
    check_images(state, &journal.package);
}

/// Checks the journal of every voter of a site, and returns the state of the last one.
fn check_site(name: &str, voters: [&str; 3]) -> Box<State> {
    let (site, mut state) = (Site::open(name), empty_state());
    for voter in voters {
        println!("{name}: {voter}");
        read_to_end(&site.journal(voter), &mut state);
        compare(&state, &site);
    }
    state
}

/// The same for a site that went on after its answers were printed. They describe the log up to their last event.
fn check_site_that_went_on(name: &str) -> Box<State> {
    let (site, mut state) = (Site::open(name), empty_state());
    let events = site.answer("events").unwrap();
    let printed_at = items(&events["events"]).last().unwrap()["index"].as_u64();
    for voter in BOARDS {
        println!("{name}: {voter}");
        let journal = site.journal(voter);
        journal.read_up_to(printed_at.unwrap(), &mut state);
        compare(&state, &site);
        read_to_end(&journal, &mut state);
    }
    state
}

const BOARDS: [&str; 3] = ["alpha", "beta", "gamma"];
const WITH_WITNESS: [&str; 3] = ["alpha", "beta", "desk"];

#[test]
fn witness_of_0_1_0_remembers_its_guest() {
    let journal = Site::open("0dbbcd2").journal("desk");
    assert!(journal.records.iter().any(|it| it[0] == ENTRY));
    let mut state = empty_state();
    journal.read(&mut state).unwrap().unwrap();
    assert_eq!(board_names(&state, state.board_set()), json!(WITH_WITNESS));
    let tick = guest_named(&state, &json!("tick"));
    assert_eq!(state.definition(tick).memory_mib, 16);
    check_images(&state, &Site::open("0dbbcd2").package("alpha"));
}

#[test]
fn site_of_0_1_1_matches_its_answers() {
    let state = check_site_that_went_on("d9584c5");
    // See `migrate.json`.
    let kept = guest_named(&state, &json!("kept"));
    assert_eq!(
        board_name(&state, state.guest(kept).unwrap().owner),
        "alpha"
    );
    assert_eq!(state.epoch(kept).0, 4_294_967_298);
}

#[test]
fn site_of_0_1_2_matches_its_answers() {
    let state = check_site_that_went_on("9d2b74e");
    // See `guest-create.json`.
    assert_eq!(guest_named(&state, &json!("late")), GuestId(6));
}

#[test]
fn site_of_0_2_0_matches_its_answers() {
    check_site("657d8d4", BOARDS);
}

#[test]
fn site_of_0_3_0_matches_its_answers() {
    let state = check_site("384702d", BOARDS);
    assert_eq!(
        (state.rejoin_grace_ms, state.settings.lease_ms),
        (20_000, 500)
    );
    let [count, local] = ["count", "local"].map(|it| guest_named(&state, &json!(it)));
    assert!(state.dependencies(local).has(count));
}

#[test]
fn state_version_5_matches_its_answers() {
    let state = check_site("384702d/state-5", WITH_WITNESS);
    // Only its events tell that `late` never ran.
    let has_run = |name| {
        state
            .guest(guest_named(&state, &json!(name)))
            .unwrap()
            .has_run
    };
    assert!(!has_run("late") && has_run("local"));
}

#[test]
fn state_version_7_matches_its_answers() {
    check_site("384702d/state-7", BOARDS);
}

#[test]
fn state_version_8_matches_its_answers() {
    check_site("384702d/state-8", BOARDS);
}

#[test]
fn state_version_9_matches_its_answers() {
    let state = check_site("384702d/state-9", WITH_WITNESS);
    let guest = |name| state.guest(guest_named(&state, &json!(name))).unwrap();
    // It was created as `late` and renamed, both after version 9 began.
    let later = guest("later");
    assert_eq!(later.created_at, Index(31));
    // The other two are older than version 9, and `spare` was never started.
    assert!(!later.has_run && !guest("spare").has_run && guest("local").has_run);
}
