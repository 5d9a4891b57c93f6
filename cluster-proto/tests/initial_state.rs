//! What a manifest says is in the cluster's first cluster state.

use std::slice::from_ref;

use cluster_proto::guest_from_state::{ManifestGuest, is_packed, manifest_guest};
use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::initial_state::{InitialStateError, initial_state};
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::manifest::*;
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{Denied, VolumeKind, Wanted};

type FullClusterState = ClusterState<BOARDS, GUESTS, VOLUMES>;

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn board(at: usize) -> Board {
    Board {
        name: name(&format!("board{at}")),
        memory: None,
        address: None,
        mac: None,
        witness: false,
    }
}

fn image(number: u16) -> Image {
    let [low, high] = number.to_le_bytes();
    let mut digest = [7; 32];
    (digest[0], digest[1]) = (low, high);
    Image {
        digest: Digest(digest),
        length: 1_000,
        crc32c: 0,
    }
}

fn guest(text: &str, disks: &[Disk]) -> Guest {
    Guest {
        name: name(text),
        vcpus: VcpuCount::new(2).unwrap(),
        memory: MemoryMib::new(256).unwrap(),
        priority: Priority(9),
        kernel: ImageNumber(0),
        initrd: Some(ImageNumber(1)),
        command_line: CommandLine::new(&"c".repeat(CommandLine::MAX_BYTES)).unwrap(),
        board: Some(BoardNumber(2)),
        allowed: 0b110,
        apart: 3,
        starts: false,
        disks: disks.iter().cloned().collect(),
        nics: [Nic::from(Mac::new([2, 0, 0, 0, 0, 9]).unwrap())]
            .into_iter()
            .collect(),
        virtio_console: false,
        entropy: true,
        stay: false,
        protect: cluster_proto::manifest::Protection::None,
        prefer_apart: 0,
        machine: Default::default(),
    }
}

fn ephemeral(serial: &str) -> Disk {
    Disk {
        backing: Backing::Ephemeral {
            image: ImageNumber(1),
            size: DiskSize::holding(3 << 20).unwrap(),
            overlay: MemoryMib::new(64).ok(),
        },
        read_only: false,
        serial: Serial::new(serial).unwrap(),
    }
}

fn local(serial: &str, volume: &str) -> Disk {
    Disk {
        backing: Backing::Local {
            volume: name(volume),
        },
        read_only: true,
        serial: Serial::new(serial).unwrap(),
    }
}

/// The manifest's bytes in the package for board `own`.
fn packed(own: u8, boards: usize, images: u16, guests: &[Guest]) -> Vec<u8> {
    let boards: Vec<Board> = (0..boards).map(board).collect();
    packed_boards(own, &boards, images, guests)
}

fn packed_boards(own: u8, boards: &[Board], images: u16, guests: &[Guest]) -> Vec<u8> {
    let summary = Summary::new(name("home"), BoardNumber(own));
    let images: Vec<Image> = (0..images).map(image).collect();
    let mut buffer = vec![0; MAX_MANIFEST_BYTES];
    let bytes = encode(&summary, boards, &images, Workload::of(guests), &mut buffer);
    bytes.unwrap().to_vec()
}

fn made(bytes: &[u8]) -> Result<(u64, Box<FullClusterState>), InitialStateError> {
    let mut state = Box::new(FullClusterState::new());
    let view = ManifestView::parse(bytes).unwrap();
    let digest = initial_state(&view, &mut state)?;
    Ok((digest, state))
}

fn described(state: &FullClusterState, id: GuestId) -> ManifestGuest {
    manifest_guest(state, id, state.definition(id)).unwrap()
}

#[test]
fn a_guest_comes_with_all_that_places_it() {
    let disks = [
        ephemeral("web-root"),
        local("web-data", "data"),
        local("web-again", "data"),
    ];
    let bytes = packed(0, 4, 2, &[guest("web", &disks)]);
    let (_, state) = made(&bytes).unwrap();
    let (web, definition) = (
        state.guest(GuestId(0)).unwrap(),
        state.definition(GuestId(0)),
    );
    assert_eq!(web.name, "web");
    assert_eq!(
        (
            definition.memory_mib,
            definition.vcpus,
            web.settings.priority
        ),
        (256 + 64, 2, 9)
    );
    assert_eq!(definition.command_line.len(), CommandLine::MAX_BYTES);
    assert_eq!(
        (definition.kernel, definition.initrd),
        (image(0).digest.0, image(1).digest.0)
    );
    assert!(definition.macs().eq([[2, 0, 0, 0, 0, 9]]));
    assert_eq!(
        (web.settings.apart, web.settings.allowed),
        (3, BoardSet(0b110))
    );
    assert_eq!(web.settings.wanted, Wanted::Stopped);
    let volumes: Vec<_> = state.all_volumes().collect();
    assert!(
        volumes
            .iter()
            .map(|it| &it.serial)
            .eq(["web-root", "web-data", "web-again"])
    );
    assert_eq!(
        (volumes[0].kind, volumes[0].size_mib),
        (VolumeKind::Ephemeral, 3)
    );
    assert_eq!(
        (volumes[1].kind, volumes[1].board),
        (VolumeKind::Local, BoardId(2))
    );
    assert!(
        volumes[1..].iter().all(|it| it.name == "data"),
        "two disks read one volume"
    );
    assert_eq!(state.images.len(), 2);
    assert!(
        state.images.iter().all(|image| image.held.len() == 4),
        "every package has every image"
    );
}

#[test]
fn an_odd_number_votes_and_no_seat_is_taken() {
    for (boards, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (7, 7), (8, 7), (16, 7)] {
        let (_, state) = made(&packed(0, boards, 0, &[])).unwrap();
        assert_eq!(state.membership.iter().count(), voters);
        assert_eq!(state.membership.taken(), 0);
        assert_eq!(state.boards().count(), boards);
        assert_eq!(
            state.boards().filter(|(_, board)| board.votes).count(),
            voters
        );
    }
}

#[test]
fn a_witness_votes_and_holds_nothing() {
    // Boards, witnesses; how many of each vote.
    for (boards, witnesses, voting) in [
        (2, 1, (2, 1)),
        (3, 1, (2, 1)),
        (4, 1, (4, 1)),
        (3, 2, (3, 2)),
        (15, 1, (6, 1)),
        (1, 1, (1, 0)),
        (0, 1, (0, 1)),
    ] {
        let witness = |at| Board {
            witness: true,
            ..board(at)
        };
        // Witnesses stand behind the boards, as `pack` puts them, or before them.
        let mut list: Vec<Board> = (0..boards).map(board).collect();
        list.extend((boards..boards + witnesses).map(witness));
        for backwards in [false, true] {
            if backwards {
                list.reverse();
            }
            let (_, state) = made(&packed_boards(0, &list, 2, &[])).unwrap();
            let voting_as = |witness| {
                let those = state.boards().filter(|(_, board)| board.votes);
                those.filter(|(_, board)| board.witness == witness).count()
            };
            assert_eq!((voting_as(false), voting_as(true)), voting);
            assert_eq!(state.membership.iter().count(), voting.0 + voting.1);
            let hosts = state.boards().filter(|(_, board)| !board.witness);
            let holding: u64 = hosts.map(|(id, _)| id.bit()).sum();
            assert!(state.images.iter().all(|image| image.held.0 == holding));
        }
    }
}

#[test]
fn it_is_the_same_on_every_board_and_no_other_clusters() {
    let guests = [guest("web", &[ephemeral("web-root")])];
    let digests: Vec<u64> = (0..3)
        .map(|own| made(&packed(own, 3, 2, &guests)).unwrap().0)
        .collect();
    assert!(digests.iter().all(|digest| *digest == digests[0]));
    let other = [guest("wed", &[ephemeral("web-root")])];
    assert_ne!(made(&packed(0, 3, 2, &other)).unwrap().0, digests[0]);
    assert_ne!(made(&packed(0, 3, 3, &guests)).unwrap().0, digests[0]);
}

#[test]
fn the_largest_cluster_fits_but_for_its_volumes() {
    let made_of = |guests: usize, disks: &[Disk]| {
        let guests: Vec<Guest> = (0..guests)
            .map(|at| guest(&format!("guest{at}"), disks))
            .collect();
        let manifest = packed(0, MAX_BOARDS, MAX_IMAGES as u16, &guests);
        (made(&manifest).unwrap().1, manifest)
    };
    let disks = ["a", "b", "c", "d"].map(ephemeral);

    let (state, manifest) = made_of(MAX_GUESTS, &disks);

    assert_eq!(state.guests().count(), GUESTS);
    assert_eq!(state.images.len(), MAX_IMAGES);
    assert_eq!(state.volumes().count(), GUESTS * disks.len());

    let mut small = Box::new(ClusterState::<BOARDS, GUESTS, 128>::new());
    let refused = initial_state(&ManifestView::parse(&manifest).unwrap(), &mut small);
    assert_eq!(refused, Err(InitialStateError::Disk(32, Denied::Capacity)));
}

#[test]
fn an_image_that_is_not_there_is_noticed() {
    let refused = made(&packed(0, 3, 1, &[guest("web", &[])])).map(|_| ());
    assert_eq!(refused, Err(InitialStateError::NoImage(0)));
    let small = ClusterState::<2, 8, 8>::new();
    let mut small = Box::new(small);
    let bytes = packed(0, 3, 0, &[]);
    let view = ManifestView::parse(&bytes).unwrap();
    assert_eq!(
        initial_state(&view, &mut small),
        Err(InitialStateError::Boards)
    );
}

#[test]
fn what_a_card_may_do_is_agreed() {
    let plain = guest("web", &[]);
    let mut ruled = plain.clone();
    ruled.nics[0].rules.any = true;
    let (plain_digest, plain_state) = made(&packed(0, 4, 2, from_ref(&plain))).unwrap();
    let (digest, state) = made(&packed(0, 4, 2, from_ref(&ruled))).unwrap();
    assert_ne!(digest, plain_digest);
    assert_eq!(described(&state, GuestId(0)).guest.nics, ruled.nics);
    assert_eq!(described(&plain_state, GuestId(0)).guest.nics, plain.nics);

    // A package that is newer than what is agreed changes nothing yet.
    let digest = |number: ImageNumber| Some(image(number.0).digest.0);
    assert!(!is_packed(&ruled, &digest, &plain_state, GuestId(0)));
    assert!(is_packed(&ruled, &digest, &state, GuestId(0)));
}

/// An order to leave a busy board is not given to it, and its board is told so whichever package it has.
#[test]
fn a_guest_that_is_to_stay_is_so_in_the_ledger() {
    let mut stays = guest("web", &[]);
    stays.stay = true;
    let others = guest("db", &[]);
    let (digest, state) = made(&packed(0, 4, 2, &[others.clone(), stays.clone()])).unwrap();
    let is_to_stay = |at| state.is_to_stay(GuestId(at));
    assert_eq!([0, 1, 2].map(is_to_stay), [false, true, false]);
    assert!(described(&state, GuestId(1)).guest.stay);
    stays.stay = false;
    let (plain, _) = made(&packed(0, 4, 2, &[others, stays])).unwrap();
    assert_ne!(digest, plain);
}
