//! Removes an unused volume.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{DetachedVolume, VolumeFate};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::create::VolumeChanged;
use super::disks::{
    VolumeInfo, attachments, board_ids, claims, disk_of, expected_boards, hosts, marked_disks,
    name_list, no_disk, volume_name,
};
use super::identity::{delete_kept, record};
use super::inventory::VolumeRole;
use super::relocate::move_in_progress;
use super::task::{removal, run_task};
use crate::cluster::words::listed;
use crate::operations::replicas::board_names;
use crate::plan::executor::{self, Effects, Request, impl_plan, refuse_if_cancelled};
use crate::plan::loss::{Loss, LossKind};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result};

/// Asks to remove a volume that no guest has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveRequest {
    /// The volume's name.
    pub name: String,
    /// The boards to remove it from. The default is all that have it.
    #[serde(default)]
    pub boards: Vec<String>,
}

/// Plans the removal of a volume.
///
/// # Errors
/// The volume does not exist or belongs to a guest, or a named board does not answer.
pub fn plan_remove(client: &mut Client, request: &RemoveRequest) -> Result<Planned<RemoveRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<RemoveRequest> => VolumeChanged);

impl Request for RemoveRequest {
    type Found = Removal;
    type Output = VolumeChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Removal)> {
        let (name, named) = (volume_name(&self.name)?, board_ids(client, &self.boards)?);
        let removal = Removal::find(client, name, &named, true)?;
        let step = match removal.kept().next().filter(|_| named.is_empty()) {
            Some(_) => format!("remove volume {}, and any former copy of it", self.name),
            None => format!("remove volume {}", self.name),
        };
        Ok((Effects::step(step).losing(removal.losses()), removal))
    }

    fn run(&self, client: &mut Client, removal: Removal, _: &Effects) -> Result<VolumeChanged> {
        removal.run(client)?;
        client.notes(match removal.away.is_empty() {
            true if removal.kept().next().is_some() => None,
            true => removal.absent_note(&self.boards),
            false => Some(removal.away_note()),
        });
        let mut answer = removal.answer(None);
        answer
            .boards
            .extend(removal.away.iter().map(|it| removal.view.board_name(it)));
        Ok(answer)
    }
}

pub(super) struct UnusedCopy {
    pub board: BoardId,
    pub volume: VolumeInfo,
}

pub(super) fn boards_of(copies: &[UnusedCopy]) -> Vec<BoardId> {
    copies.iter().map(|it| it.board).collect()
}

/// Refuses a volume that its guest gives up only at its next start.
fn refuse_until_restart(view: &ClusterView, name: &VolumeName, board: BoardId) -> Result<()> {
    let here = claims(view, name).filter(|it| view.state.boards_of(it).has(board));
    let is_attached = |guest| attachments(view, name).any(|it| it.guest == guest);
    let may_give_up = |guest| view.state.pending(guest).is_some() && is_attached(guest);
    match here.map(|it| it.guest).collect::<Vec<_>>()[..] {
        // A pending change that kept the volume would be a second claim.
        [guest] if may_give_up(guest) => Err(Code::Conflict.error(text!(
            "the volume {name} belongs to a guest until that restarts: run `hearth guest reboot {}`",
            view.guest_name(guest)
        ))),
        _ => Ok(()),
    }
}

/// Refuses a copy that its guest gives up only when a move has ended.
fn refuse_until_moved(view: &ClusterView, name: &VolumeName, board: BoardId) -> Result<()> {
    let is_leaving = |guest: &GuestId| {
        view.state
            .replicas(*guest)
            .is_some_and(|it| it.leaving() == Some(board))
    };
    match attachments(view, name).map(|it| it.guest).find(is_leaving) {
        Some(guest) => Err(move_in_progress(view, guest, board)),
        None => Ok(()),
    }
}

/// The loss of a volume's copy on a board that does not answer.
pub(crate) fn away_loss(name: &VolumeName, board: &str) -> Loss {
    let text =
        format!("volume {name} of {board} is deleted with its snapshots when {board} returns");
    Loss::new(LossKind::Volume, name.as_str(), text).on(board)
}

/// Copies of a volume that no guest has according to `view`.
pub(crate) struct Removal {
    pub(super) view: ClusterView,
    pub(super) name: VolumeName,
    pub(super) copies: Vec<UnusedCopy>,
    /// The boards that keep a copy, and do not answer.
    away: BoardSet,
    /// The boards that are meant, whether they have a copy or not.
    scope: BoardSet,
}

impl Removal {
    /// Checks the copies on the `named` boards or, if there are none, on all that have one.
    pub(super) fn check(client: &mut Client, name: VolumeName, named: &[BoardId]) -> Result<Self> {
        Self::find(client, name, named, false)
    }

    fn find(
        client: &mut Client,
        name: VolumeName,
        named: &[BoardId],
        includes_away: bool,
    ) -> Result<Self> {
        let view = client.view()?;
        let disks = marked_disks(client, &view, named)?;
        let scope = match named {
            [] => view.state.board_set(),
            _ => named.iter().copied().collect(),
        };
        let kept = view
            .state
            .kept_named(name.as_str())
            .filter(|_| includes_away);
        let away = kept.flat_map(|it| (it.boards & scope).iter());
        let away: BoardSet = away.filter(|it| disk_of(&disks, *it).is_none()).collect();
        let holders = disks
            .iter()
            .filter(|it| it.1.volume_or_remains(&name).is_some());
        let boards: Vec<_> = match named {
            [] => holders.map(|it| it.0).collect(),
            _ => (scope - away).iter().collect(),
        };
        let is_nowhere = boards.is_empty() && away.is_empty();
        if is_nowhere && disks.iter().any(|it| it.1.template(&name).is_some()) {
            return Err(Code::NotFound.error(text!(
                "{name} is a template: `hearth image delete {name}` deletes it"
            )));
        }
        if is_nowhere {
            return Err(Code::NotFound.error(text!(
                "no board has a volume {name}: see `hearth volume list`"
            )));
        }
        let mut copies = Vec::new();
        for board in boards {
            let disk = disk_of(&disks, board).ok_or_else(|| no_disk(&view, board))?;
            // A foreign dataset only shares the name of the guest's volume.
            if disk
                .any_volume(&name)
                .is_none_or(|it| it.role != VolumeRole::Foreign)
            {
                refuse_until_restart(&view, &name, board)?;
                refuse_until_moved(&view, &name, board)?;
            }
            copies.push(UnusedCopy {
                board,
                volume: disk.check_removable(&name)?.clone(),
            });
        }
        Ok(Self {
            view,
            name,
            copies,
            away,
            scope,
        })
    }

    /// The kept volumes that these copies belong to.
    fn kept(&self) -> impl Iterator<Item = &DetachedVolume> {
        let named = self.view.state.kept_named(self.name.as_str());
        named.filter(|kept| {
            !(kept.boards & self.away).is_empty()
                || self.copies.iter().any(|it| it.volume.id == kept.id)
        })
    }

    fn away_note(&self) -> String {
        let boards = board_names(&self.view, self.away);
        format!(
            "no answer from {boards}: a board deletes its copy of {} when it returns",
            self.name
        )
    }

    /// Warns that boards which are away keep their copies, unless the user has `named` the boards.
    pub(super) fn absent_note(&self, named: &[String]) -> Option<String> {
        let mut absent = hosts(&self.view);
        absent.retain(|it| named.is_empty() && self.view.report(*it).is_none());
        (!absent.is_empty()).then(|| format!(
            "no answer from {}: a volume {} there keeps its old contents, so repeat this command later",
            listed(&name_list(&self.view, &absent), "and"), self.name
        ))
    }

    fn losses(&self) -> Vec<Loss> {
        let loss = |it: &UnusedCopy| it.volume.loss(&self.name, &self.view.board_name(it.board));
        let away = self
            .away
            .iter()
            .map(|it| away_loss(&self.name, &self.view.board_name(it)));
        self.copies.iter().map(loss).chain(away).collect()
    }

    fn run(&self, client: &mut Client) -> Result<()> {
        // Somebody may have given the volume to a guest while the disks were listed.
        let expected = |view: &ClusterView| expected_boards(&view.state, self.name.as_str());
        if expected(&client.view()?) != expected(&self.view) {
            return Err(Code::StalePlan.error("a guest has the volume by now"));
        }
        refuse_if_cancelled(client)?;
        for kept in self.kept() {
            self.record_former_copies(client, kept)?;
            delete_kept(client, kept, self.scope)?;
        }
        let others = self
            .copies
            .iter()
            .filter(|it| self.kept().all(|kept| kept.id != it.volume.id));
        let boards = Vec::from_iter(others.map(|it| it.board));
        run_task(client, &self.view, &boards, removal(&self.name))
    }

    /// If a kept volume loses all its boards, its former copies elsewhere would become foreign, and nothing would say
    /// that they are outdated.
    fn record_former_copies(&self, client: &mut Client, kept: &DetachedVolume) -> Result<()> {
        if !self.scope.covers(kept.boards) || self.scope.covers(self.view.state.board_set()) {
            return Ok(());
        }
        let disks = marked_disks(client, &self.view, &[])?.into_iter();
        let holders = disks.filter(|it| it.1.volumes.iter().any(|copy| copy.id == kept.id));
        let former = holders.map(|it| it.0).collect::<BoardSet>() - self.scope;
        if former.is_empty() {
            return Ok(());
        }
        // Deleting the complete copies marks the rest as outdated, but only where the state knows which those are.
        let fate = match kept.current.is_empty() {
            true => VolumeFate::KeptOutdated,
            false => kept.fate,
        };
        let volume = (&self.name, kept.id, fate);
        record(client, volume, kept.boards | former, kept.current)
    }

    pub(super) fn answer(&self, bytes: Option<u64>) -> VolumeChanged {
        VolumeChanged {
            volume: self.name.to_string(),
            bytes,
            boards: name_list(&self.view, &boards_of(&self.copies)),
            pending: false,
            freeze: None,
        }
    }
}
