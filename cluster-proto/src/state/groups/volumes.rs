//! Members' volumes. Each is a clone of a template on the boards' disks, or an empty store for UEFI variables, and
//! lives as long as its member.
//!
//! The guest that a group copies has *placeholders* for them: ephemeral volumes without an image, which take nothing of
//! any disk. Its replica rules say how many copies a member gets.

use core::fmt::Write as _;

use super::Group;
use crate::checksum::fnv1a;
use crate::ids::{BoardId, BoardSet, GuestId, VolumeId};
use crate::placement::{Verdict, fits_somewhere, has_disk_volumes, verdict};
use crate::state::ClusterState;
use crate::state::definition::Definition;
use crate::state::disks::BoardDisks;
use crate::state::records::{NO_IMAGE, Name, Phase, Reason, Wanted};
use crate::state::replica_rules::ReplicaRules;
use crate::state::replicas::{ReplicaPlan, Replicas};
use crate::state::volumes::{Volume, VolumeKind};

/// The end of a member's volume's name: a hyphen and eight hexadecimal digits.
const SUFFIX_BYTES: usize = 9;

/// The boards for a new member's volumes.
#[derive(Clone, Copy)]
pub(super) struct VolumeBoards {
    /// Where the member starts.
    first: BoardId,
    all: BoardSet,
}

/// `MEMBER-VOLUME-SUFFIX`. Members' names are reused, so the suffix keeps a new member off an earlier one's data.
fn volume_name(member: &str, volume: &str, suffix: u32) -> Name {
    let mut name = Name::new();
    let mut stem = member
        .chars()
        .chain(['-'])
        .chain(volume.chars())
        .filter(char::is_ascii);
    while name.len() + SUFFIX_BYTES < name.capacity()
        && stem.next().is_some_and(|it| name.push(it).is_ok())
    {}
    let fits = write!(name, "-{suffix:08x}").is_ok();
    debug_assert!(fits, "space was left for the suffix");
    name
}

impl Definition {
    fn can_create_for_member(&self, volume: &Volume) -> bool {
        volume.options.template.is_some() || self.is_variables_volume(volume)
    }

    fn is_placeholder(&self, volume: &Volume) -> bool {
        !volume.is_stored() && volume.image == NO_IMAGE && self.can_create_for_member(volume)
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// How members that are copies of guest `id` keep their volumes, if they get any. One copy means local volumes.
    #[must_use]
    pub fn member_rules(&self, id: GuestId) -> Option<ReplicaRules> {
        self.volume_rules(id, self.definition(id))
    }

    /// How the volumes of a guest's present or pending `definition` are kept, if it has any, or placeholders for them.
    #[must_use]
    pub fn volume_rules(&self, id: GuestId, definition: &Definition) -> Option<ReplicaRules> {
        if let Some(plan) = self.replica_plan(id, definition) {
            return Some(plan.rules);
        }
        if definition
            .volumes
            .iter()
            .any(|it| definition.is_placeholder(it))
        {
            return Some(self.guest(id)?.replicas.rules);
        }
        definition.local_board().map(|_| ReplicaRules {
            copies: 1,
            ..ReplicaRules::DEFAULT
        })
    }

    /// A volume that keeps a group from copying guest `id`: it is on a disk, and has no template.
    #[must_use]
    pub fn uncopyable_volume(&self, id: GuestId) -> Option<&Volume> {
        let definition = self.definition(id);
        definition
            .stored()
            .find(|it| !definition.can_create_for_member(it))
    }

    /// Turns the volumes of the guest that a group copies into placeholders.
    pub(super) fn make_placeholders(&mut self, id: GuestId, rules: ReplicaRules) {
        let replicas = Replicas {
            rules,
            ..Replicas::NONE
        };
        self.update(id, |it| it.replicas = replicas);
        let volumes = self
            .definition_mut(id)
            .into_iter()
            .flat_map(|it| &mut it.volumes);
        for volume in volumes.filter(|it| it.is_stored()) {
            (volume.kind, volume.board, volume.image) =
                (VolumeKind::Ephemeral, BoardId(0), NO_IMAGE);
            volume.id = VolumeId::NONE;
            (volume.size_mib, volume.is_blank) = (0, false);
        }
    }

    /// True unless something is known against new volumes on `board`. A new cluster knows nothing yet.
    fn takes_member_volumes(&self, board: BoardId) -> bool {
        let BoardDisks { pools } = self.disks;
        self.board(board).is_some_and(|it| {
            let is_fenced = it.tenure.0 == 0 && it.fenced_at.0 != 0;
            let may_have_pool = pools.has(board) || pools.is_empty();
            !it.witness && !it.drained && !is_fenced && may_have_pool
        })
    }

    /// The boards that have a guest's volumes, or are to.
    fn volume_boards(&self, id: GuestId) -> BoardSet {
        self.volumes_of(id)
            .fold(BoardSet(0), |all, it| all | self.boards_of(it))
    }

    fn has_room_for_member(&self, group: &Group, board: BoardId) -> bool {
        matches!(verdict(self, group.template, board), Verdict::Fits { .. })
    }

    /// How many members have their first copy on `board`, apart from those that are about to be removed.
    fn members_based_on(&self, group: &Group, board: BoardId) -> usize {
        let is_there = |it: &Volume| it.kind != VolumeKind::Ephemeral && it.board == board;
        (group.active() - group.replacing)
            .filter(|it| self.volumes_of(it).any(is_there))
            .len()
    }

    /// Chooses boards on which a new member could run now, and among those the ones that the group uses least. `None`
    /// if there are too few, or members have no volumes.
    #[inline(never)]
    pub(super) fn boards_for_member(&self, group: &Group) -> Option<VolumeBoards> {
        let copies = self.member_rules(group.template)?.copies;
        let allowed = self.guest(group.template)?.settings.allowed;
        let mut chosen: Option<VolumeBoards> = None;
        for _ in 0..copies {
            let taken = chosen.map_or(BoardSet(0), |it| it.all);
            let eligible = (self.board_set() - taken).iter().filter(|&board| {
                (allowed.is_empty() || allowed.has(board))
                    && self.takes_member_volumes(board)
                    && (copies == 1 || self.has_replica_slot(board))
            });
            let board = eligible.min_by_key(|&board| {
                let (members, distance) = match chosen {
                    None => (self.members_based_on(group, board), 0),
                    // Further copies follow the first by number, as any guest's do, which spreads them evenly.
                    Some(it) => (0, (board.at() + B - it.first.at()) % B),
                };
                (
                    !self.has_room_for_member(group, board),
                    members,
                    distance,
                    self.replica_count(board),
                )
            })?;
            chosen = Some(VolumeBoards {
                first: chosen.map_or(board, |it| it.first),
                all: taken | BoardSet::of(board),
            });
        }
        chosen
    }

    /// True if a member has never had an owner. Only then do boards create its volumes: later, a missing one is a loss.
    #[must_use]
    pub fn is_new_member(&self, id: GuestId) -> bool {
        self.guest(id)
            .is_some_and(|it| it.phase == Phase::Unowned && it.reason == Reason::None)
            && self.group_of(id).is_some()
    }

    /// True if a new member cannot start where its volumes are, and one in its place would get better boards.
    pub(super) fn is_stranded(&self, group: &Group, member: GuestId) -> bool {
        let should_run = self
            .guest(member)
            .is_some_and(|it| it.wanted == Wanted::Running);
        if !should_run || !self.is_new_member(member) || !has_disk_volumes(self, member) {
            return false;
        }
        let boards = self.volume_boards(member);
        let is_barred = !boards.iter().all(|it| self.takes_member_volumes(it));
        let lacks_room =
            boards.iter().all(|it| self.tenure(it).0 != 0) && !fits_somewhere(self, member);
        (is_barred || lacks_room)
            && self
                .boards_for_member(group)
                .is_some_and(|it| self.has_room_for_member(group, it.first))
    }

    /// Turns the placeholders that a new member has copied into volumes of its own.
    #[inline(never)]
    pub(super) fn give_volumes(
        &mut self,
        member: GuestId,
        boards: VolumeBoards,
        rules: ReplicaRules,
    ) {
        let kind = if boards.all.len() == 1 {
            VolumeKind::Local
        } else {
            VolumeKind::Replicated
        };
        let plan = ReplicaPlan {
            boards: boards.all,
            first: boards.first,
            rules,
        };
        let Some(guest) = self.guest_mut(member) else {
            return;
        };
        if kind == VolumeKind::Replicated {
            guest.replicas = Replicas::planned(plan);
        }
        let (uid, name) = (guest.uid(), guest.name.clone());
        self.volumes_added_at = self.index;
        let Some(definition) = self.definition_mut(member) else {
            return;
        };
        for at in 0..definition.volumes.len() {
            if definition.is_placeholder(&definition.volumes[at]) {
                let volume = &mut definition.volumes[at];
                let template = volume.options.template.as_ref().unwrap_or(&volume.name);
                let seeds = [
                    uid.0,
                    fnv1a(volume.name.as_bytes()),
                    fnv1a(template.as_bytes()),
                ];
                let hash = fnv1a(seeds.map(u64::to_le_bytes).as_flattened());
                volume.name = volume_name(&name, &volume.name, (hash >> u32::BITS) as u32);
                (volume.kind, volume.board) = (kind, boards.first);
                volume.id = VolumeId::from_random(hash);
            }
        }
        self.tidy_detached();
    }
}
