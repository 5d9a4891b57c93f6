//! What the cluster state notes of images, and of sizes that nobody could make.

use cluster_proto::guest_from_state::manifest_guest;
use cluster_proto::ids::{BoardId, BoardSet, GuestId, Index, Term};
use cluster_proto::limits::{GUESTS, IMAGES_PER_GUEST};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    Command, Denied, Digest, Entry, Operation, Outcome, RequestId, Volume, VolumeKind,
};
use test_kit::{create, new_guest, volume};

type Small = ClusterState<4, GUESTS, 2>;

fn digest(number: usize) -> Digest {
    let mut digest = [1; 32];
    digest[..8].copy_from_slice(&number.to_le_bytes());
    digest
}

fn order(state: &mut Small, operation: Operation) -> Outcome {
    let index: Index = state.index.next();
    let id = RequestId {
        operator: 1,
        request: index.0,
    };
    let entry = Entry {
        term: Term(1),
        command: Command::Operate { id, operation },
    };
    state.apply(index, &entry).expect("an outcome").1
}

fn hold(state: &mut Small, digest: Digest, board: u8, holds: bool) -> Outcome {
    let operation = Operation::HoldImage {
        digest,
        size: 1,
        board: BoardId(board),
        holds,
    };
    order(state, operation)
}

const DONE: Outcome = Outcome::Done { number: u16::MAX };

#[test]
fn guests_come_and_go_with_images_of_their_own() {
    let mut state = Box::new(Small::new());
    assert_eq!(hold(&mut state, digest(9_999), 0, true), DONE);
    let kept = new_guest("kept", digest(9_999));
    assert_eq!(order(&mut state, create(kept)), Outcome::Done { number: 0 });
    for number in 0..2 * GUESTS * IMAGES_PER_GUEST {
        // Each has two; the second comes before anybody names the first.
        let (kernel, initrd) = (digest(2 * number), digest(2 * number + 1));
        assert_eq!(hold(&mut state, kernel, 0, true), DONE);
        assert_eq!(hold(&mut state, initrd, 0, true), DONE);
        let known = |digest: Digest| state.images.iter().any(|image| image.digest == digest);
        assert!(known(kernel) && known(initrd), "guest {number}");
        let mut late = new_guest("late", kernel);
        late.definition.initrd = initrd;
        let guest = GuestId(1);
        assert_eq!(order(&mut state, create(late)), Outcome::Done { number: 1 });
        order(&mut state, Operation::DeleteGuest { guest });
    }
    let mut images = state.images.iter();
    assert!(
        images.any(|image| image.digest == digest(9_999)),
        "what a guest names is not forgotten"
    );
}

#[test]
fn boards_that_speak_at_once_are_both_noted() {
    let mut state = Box::new(Small::new());
    let held = |state: &Small| state.images.get(0).map(|image| image.held);
    hold(&mut state, digest(1), 0, true);
    hold(&mut state, digest(1), 2, true);
    assert_eq!(held(&state), Some(BoardSet(0b101)));
    hold(&mut state, digest(1), 0, false);
    assert_eq!(held(&state), Some(BoardSet(0b100)));
    hold(&mut state, digest(1), 2, false);
    assert_eq!(held(&state), None);
    assert!(
        state.answers.is_empty(),
        "boards displace no operator's answers"
    );
}

#[test]
fn a_volume_larger_than_any_disk_is_refused() {
    let mut state = Box::new(Small::new());
    let mut create = |size_mib| {
        let mut guest = new_guest("web", digest(1));
        let root = volume("root", VolumeKind::Ephemeral, 0);
        guest.definition.volumes = [Volume {
            size_mib,
            image: digest(1),
            overlay_mib: Some(size_mib),
            ..root
        }]
        .into();
        order(&mut state, create(guest))
    };
    let invalid = Outcome::Refused {
        why: Denied::Invalid,
    };
    assert_eq!(create(u32::MAX), invalid);
    assert_eq!(create((1 << 21) + 1), invalid);
    assert_eq!(create(1 << 21), Outcome::Done { number: 0 });
    let described = manifest_guest(&state, GuestId(0), state.definition(GuestId(0)));
    assert!(described.is_err(), "it leaves the guest no memory");
}
