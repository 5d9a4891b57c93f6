//! The volumes of the guests in the boot package.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use hearth_client::startup::wait_until_up;
use hearth_client::{Code, Waited};

use super::rig::*;

const EMPTY: &str = "size = 4, copies = 2";
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(180));

fn guest(name: &str, keys: &str) -> String {
    guest_table(name, &format!("volume = '{name}', {keys}"))
}

fn holders(rig: &Rig, name: &str) -> Vec<usize> {
    (ALPHA..=GAMMA)
        .filter(|board| rig.disk(*board, |it| it.volumes.contains_key(name)))
        .collect()
}

#[test]
fn new_copies_are_spread_by_free_space_and_existing_ones_stay() {
    let two_disks = format!("{EMPTY} }}, {{ volume = 'logs', {EMPTY}");
    let rig = Rig::founded_with(&(guest("one", &two_disks) + &guest("two", EMPTY)));
    rig.put(BETA, "ballast", "lead", 2);
    let client = &mut rig.connect();
    for (name, second) in [
        ("data", BETA),
        ("one", GAMMA),
        ("logs", GAMMA),
        ("two", BETA),
    ] {
        assert_eq!(holders(&rig, name), [ALPHA, second], "{name}");
    }
    assert!(apply(client, false).unwrap().changes.is_empty());
}

#[test]
fn a_cluster_that_is_founded_again_finds_its_copies_but_takes_no_other_volume() {
    for (word, is_replica, is_taken) in [
        ("late", true, true),
        ("mine", false, true),
        ("else", false, false),
    ] {
        let rig =
            Rig::founded_with(&guest("one", EMPTY).replace("memory", "wanted = 'stopped'\nmemory"));
        for (board, word) in [(ALPHA, "mine"), (GAMMA, word)] {
            rig.put(board, "one", word, 4);
            rig.disk(board, |it| {
                it.volumes.get_mut("one").unwrap().is_replica = is_replica
            });
        }
        let client = &mut rig.client();
        assert_fails(wait_until_up(client, TIMEOUT), Code::Conflict);
        adopt(client, "one").unwrap();
        let error = wait_until_up(client, TIMEOUT).err();
        assert_eq!(
            error.map(|it| it.code),
            (!is_taken).then_some(Code::Conflict)
        );
        let boards = client
            .view()
            .unwrap()
            .state
            .replicas(GuestId(2))
            .unwrap()
            .boards;
        assert_eq!(boards.iter().any(|it| it.at() == GAMMA), is_taken);
        assert_eq!(holders(&rig, "one"), [ALPHA, GAMMA]);
    }
}

#[test]
fn a_missing_template_does_not_use_up_the_timeout() {
    let rig = Rig::founded_with(&guest("one", "template = 'base'"));
    let waited = wait_until_up(&mut rig.client(), TIMEOUT).unwrap();
    assert!(
        matches!(&waited, Waited::TimedOut(left) if left[0].starts_with("guest one")),
        "{waited:?}"
    );
    assert!(rig.runs(DB) && rig.fake.cluster.now() < Duration::from_secs(30));
}

#[test]
fn nothing_is_created_while_an_absent_board_may_have_the_only_copy() {
    let rig = Rig::founded_with(&guest("one", EMPTY));
    rig.put(GAMMA, "one", "mine", 4);
    rig.fake.cluster.sleep(Duration::from_secs(10));
    rig.power(GAMMA, false);
    let notes = apply(&mut rig.client(), false).unwrap().next;
    assert!(
        notes
            .iter()
            .any(|it| it.starts_with("volume one: gamma does not answer")),
        "{notes:?}"
    );
    assert_eq!(holders(&rig, "one"), [GAMMA]);
}
