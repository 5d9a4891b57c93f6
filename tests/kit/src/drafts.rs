//! The operations with which a test creates and changes guests.

use cluster_proto::ids::{BoardId, GuestId, VolumeId};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    Definition, DetachedVolume, Draft, GuestChange, GuestSettings, NewGuest, Operation,
    ReplicaRequest, Volume, VolumeFate, VolumeKind,
};

/// The operation that commits a draft which fits one log entry.
#[must_use]
pub fn commit(draft: &Draft) -> Operation {
    let mut operations = draft.operations(1).expect("a valid draft");
    assert_eq!(operations.len(), 1, "the draft needs staging");
    operations.remove(0)
}

/// The operation that creates a guest.
#[must_use]
pub fn create(guest: NewGuest) -> Operation {
    commit(&Draft::Create { guest })
}

/// A change that is based on a guest's present revision and its newest definition, as `edit` leaves that.
#[must_use]
pub fn change_of<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
    edit: impl FnOnce(&mut Definition),
) -> GuestChange {
    let mut definition = state.newest_definition(guest).clone();
    edit(&mut definition);
    GuestChange {
        guest,
        expected: state.guest(guest).expect("a known guest").revision,
        replicas: ReplicaRequest::DEFAULT,
        definition,
    }
}

/// The operation that commits such a change.
#[must_use]
pub fn redefine<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
    edit: impl FnOnce(&mut Definition),
) -> Operation {
    let change = change_of(state, guest, edit);
    commit(&Draft::Change { change })
}

/// The operation that gives a guest one more volume.
#[must_use]
pub fn add_volume<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
    volume: Volume,
) -> Operation {
    redefine(state, guest, |it| it.volumes.extend([volume]))
}

/// The operation that enters a kept volume, which is complete on these boards.
#[must_use]
pub fn keep(name: &str, boards: &[BoardId]) -> Operation {
    let boards = boards.iter().copied().collect();
    let volume = DetachedVolume {
        id: VolumeId::inherited("", name),
        name: name.try_into().expect("a short name"),
        fate: VolumeFate::Kept,
        boards,
        current: boards,
    };
    Operation::RecordVolume { volume }
}

/// The operation that changes a guest's settings, and keeps its name.
#[must_use]
pub fn revise<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    guest: GuestId,
    edit: impl FnOnce(&mut GuestSettings),
) -> Operation {
    let known = state.guest(guest).expect("a known guest");
    let (name, mut settings) = (known.name.clone(), known.settings);
    edit(&mut settings);
    Operation::Revise {
        guest,
        name,
        settings,
    }
}

/// A writable volume on `board`.
#[must_use]
pub fn volume(name: &str, kind: VolumeKind, board: u8) -> Volume {
    Volume::new(name.try_into().expect("a short name"), kind, BoardId(board))
}
