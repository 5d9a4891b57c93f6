//! What becomes of the guests that releases stored in another shape: successors, and guests without recorded devices.

use cluster_proto::ids::{BoardSet, GuestId, Uid};
use cluster_proto::state::types::{Definition, Guest};
use hearth_convert::journal::read_records;

use crate::site::{Site, State, empty_state};

fn guest_named(state: &State, name: &str) -> GuestId {
    state.guests().find(|it| it.2.name == name).unwrap().0
}

fn volume_names(definition: &Definition) -> Vec<&str> {
    Vec::from_iter(definition.volumes.iter().map(|it| it.name.as_str()))
}

#[test]
fn successor_becomes_the_pending_change_of_its_guest() {
    let (site, mut state) = (Site::open("384702d/state-9"), empty_state());
    for voter in ["alpha", "beta", "desk"] {
        site.journal(voter).read(&mut state).unwrap().unwrap();
        assert!(state.guests().all(|it| !it.2.name.ends_with(".next")));
        let [count, web] = ["count", "web"].map(|it| guest_named(&state, it));

        let pending = state.pending(count).unwrap();
        assert_eq!(volume_names(state.definition(count)), ["data"]);
        assert_eq!(volume_names(pending), ["data", "count-extra"]);
        assert!(pending.volumes.iter().all(|it| it.guest == count));
        assert!(pending.volumes[1].options.is_thin);
        assert_eq!(state.provided_on(count), Some(BoardSet(0b11)));
        // It keeps the guest's replicas.
        assert_eq!(state.guest(count).unwrap().pending.unwrap().replicas, None);

        let larger = Definition {
            memory_mib: 32,
            ..state.definition(web).clone()
        };
        assert_eq!(state.definition(web).memory_mib, 16);
        assert_eq!(state.pending(web), Some(&larger));
        assert_eq!(state.provided_on(web), None);
    }
}

#[test]
fn half_made_successor_is_dropped_and_changes_no_guest() {
    // The entries that create `count.next`, and that make it the successor. See `events.json`.
    const CREATED: u64 = 65;
    const FINISHED: u64 = 71;
    let journal = Site::open("384702d/state-9").journal("alpha");
    let guests_at = |index| {
        let mut state = empty_state();
        journal.read_up_to(index, &mut state);
        // A guest's ID depends on the entry after which it is converted.
        let without_id = |mut guest: Guest| {
            guest.revision.uid = Uid(0);
            guest
        };
        let guests = state
            .guests()
            .map(|it| (it.0, it.1, without_id(it.2.clone())));
        let definitions = state.definitions.iter().flatten().cloned();
        (Vec::from_iter(guests), Vec::from_iter(definitions))
    };
    let untouched = guests_at(CREATED - 1);
    for index in CREATED..FINISHED {
        assert_eq!(guests_at(index), untouched, "after entry {index}");
    }
    assert_ne!(guests_at(FINISHED), untouched);
}

#[test]
fn guest_of_0_1_0_gets_its_devices_from_the_manifest() {
    let (journal, mut state) = (Site::open("0dbbcd2").journal("desk"), empty_state());
    let mut records = journal.records.iter().map(Vec::as_slice);
    read_records(&mut records, journal.board, None, &mut state).unwrap();
    let tick = guest_named(&state, "tick");
    let recorded = state.definition(tick).clone();
    assert!(!recorded.virtio_console && recorded.nics.len() == 1);

    journal.read(&mut state).unwrap().unwrap();
    let packaged = Definition {
        virtio_console: true,
        ..recorded
    };
    assert_eq!(*state.definition(tick), packaged);
}
