//! An operator who gives guests volumes, takes them away, and deletes them. Each command is based on the cluster state
//! of one board, however old that is.

use cluster_proto::ids::{BoardSet, GuestId, VolumeId};
use cluster_proto::state::types::{
    CopyRole, DetachedVolume, NewGuest, Operation, Volume, VolumeFate, VolumeKind, Wanted,
};
use test_kit::{create, redefine};

use super::{BOARDS, NAMES, Scenario, board_id, name};
use crate::dice::Dice;
use crate::machine::{GUESTS, SimState};
use crate::violation::Violation;

impl Scenario {
    /// Sends a random command to a random board.
    pub(super) fn operate(&mut self) -> Result<(), Violation> {
        let board = self.dice.pick(BOARDS);
        if !self.is_awake(board) {
            return Ok(());
        }
        let state = self.world.machines[board].node.cluster_state();
        let operation = match self.dice.below(8) {
            0 => self.record(board),
            1 | 2 => deletion(&mut self.dice, state),
            _ => guest_operation(&mut self.dice, state),
        };
        operation.map_or(Ok(()), |it| self.world.order(board, it))
    }

    /// Enters a volume as kept: a foreign one, or one that is uploaded now.
    fn record(&mut self, board: usize) -> Option<Operation> {
        let name = name(NAMES[self.dice.pick(NAMES.len())]);
        if !self.pools[board].contains_key(&name) {
            let id = VolumeId::from_random(self.dice.roll());
            self.upload(board, name.clone(), id);
        }
        let id = self.pools[board][&name].id;
        let is_foreign = self.role(board, &name, id) == Some(CopyRole::Foreign);
        let boards = BoardSet::of(board_id(board));
        let volume = DetachedVolume {
            id,
            name,
            fate: VolumeFate::Kept,
            boards,
            current: boards,
        };
        is_foreign.then_some(Operation::RecordVolume { volume })
    }
}

/// Deletes a kept volume from all boards, or from one.
fn deletion(dice: &mut Dice, state: &SimState) -> Option<Operation> {
    let kept = pick(dice, state.kept_volumes())?;
    let one = BoardSet::of(board_id(dice.pick(BOARDS)));
    Some(Operation::DeleteVolume {
        id: kept.id,
        name: kept.name.clone(),
        boards: [one, state.board_set()][dice.pick(2)],
    })
}

fn guest_operation(dice: &mut Dice, state: &SimState) -> Option<Operation> {
    let guest = GuestId(dice.pick(GUESTS) as u16);
    let volume = volume(dice);
    if state.guest(guest).is_none() {
        let mut new = NewGuest::new(name(&format!("guest{}", guest.0)), 64);
        new.definition.volumes.extend([volume]);
        return Some(create(new));
    }
    Some(match dice.below(10) {
        0 | 1 => test_kit::add_volume(state, guest, volume),
        2 | 3 => redefine(state, guest, |it| it.volumes.clear()),
        4 => Operation::DeleteGuest { guest },
        5 => Operation::GrowVolume {
            guest,
            volume: pick(dice, state.volumes_of(guest))?.id,
            mib: dice.between(1, 100) as u32,
        },
        6 => Operation::Force {
            guest,
            board: volume.board,
        },
        7 => Operation::Restart { guest },
        _ => Operation::Want {
            guest,
            wanted: [Wanted::Stopped, Wanted::Running][dice.pick(2)],
        },
    })
}

/// A disk for a guest, which asks for a new volume or for the one that has its name.
fn volume(dice: &mut Dice) -> Volume {
    let name = name(NAMES[dice.pick(NAMES.len())]);
    let kind = [VolumeKind::Local, VolumeKind::Replicated][dice.pick(2)];
    Volume {
        size_mib: 1,
        is_blank: dice.chance(700_000),
        ..Volume::new(name, kind, board_id(dice.pick(BOARDS)))
    }
}

fn pick<T>(dice: &mut Dice, items: impl Iterator<Item = T>) -> Option<T> {
    let mut items = Vec::from_iter(items);
    (!items.is_empty()).then(|| items.swap_remove(dice.pick(items.len())))
}
