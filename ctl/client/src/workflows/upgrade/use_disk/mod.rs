//! Gives a board another disk for its pool and journal. This file plans that, and `switch` carries it out.

mod switch;
#[cfg(test)]
mod tests;

use std::slice;

use cluster_proto::ids::BoardId;
use cluster_proto::service::datasets::DiskFormat;
use cluster_proto::service::media::{DiskChange, PoolSource};
use cluster_proto::state::types::VolumeKind;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disk_restart::{check_images, report_of};
use super::downtime::Downtime;
use super::grow::RESTART_TIMEOUT;
use super::outdated::{OutdatedBoard, check_accepted, check_restartable, predict_downtime};
use super::readiness::lasting_quorum_loss;
use super::rollout::RollingRestart;
use crate::operations::boards::media::{
    AttachedDisk, AttachedDisks, CARD, DiskUse, attached_disks,
};
use crate::operations::volumes::catalog::read_pool;
use crate::operations::volumes::disks;
use crate::operations::volumes::trouble::unresponsive;
use crate::plan::executor::{self, refusal, stale_plan};
use crate::{Client, ClusterView, Code, Plan, Planned, Preview, Result, Text};

/// Asks that a board keep its volumes and its journal on a certain disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UseDiskRequest {
    /// The board.
    pub board: String,
    /// The disk's name or serial number.
    pub disk: String,
    /// Which volumes the board has afterwards.
    #[serde(default)]
    pub mode: UseDiskMode,
    /// Whether Hearth's volumes on that disk may be erased.
    #[serde(default)]
    pub erase: bool,
    /// Whether a USB disk is told of freed space. By default that stays as it is, and is off for a new disk.
    pub discard: Option<bool>,
}

/// Which volumes a board has on its next disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UseDiskMode {
    /// Its present ones.
    #[default]
    Move,
    /// Those that are on that disk.
    Adopt,
    /// None.
    Empty,
}

/// What was found, and what was done about it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DiskUsed {
    /// A summary.
    pub done: Text,
    /// True if the board uses the disk as it was asked to.
    pub complete: bool,
    /// The board.
    pub board: String,
    /// The disk.
    pub disk: AttachedDisk,
    /// What is erased or given up.
    pub destroys: Vec<Text>,
    /// How the board's restart interrupts guests.
    pub downtime: Vec<Downtime>,
}

/// What changing a board's disk would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UseDiskPlan {
    /// What was asked for.
    pub request: UseDiskRequest,
    /// What will be done.
    pub steps: Vec<Text>,
    /// The answer of a dry run.
    pub report: DiskUsed,
}

/// Plans to give a board another disk.
///
/// # Errors
/// The disk is absent, unusable or too small, or has a pool that the request does not deal with; or the board cannot
/// restart now.
pub fn plan_use_disk(client: &mut Client, request: &UseDiskRequest) -> Result<UseDiskPlan> {
    Ok(survey(client, request)?.plan)
}

impl Plan for UseDiskPlan {
    type Output = DiskUsed;

    fn preview(&self) -> Preview {
        let mut preview = Preview {
            steps: self.steps.clone(),
            destroys: self.report.destroys.clone(),
        };
        self.report
            .downtime
            .iter()
            .for_each(|it| it.add_to(&mut preview));
        preview
    }

    fn execute(self, client: &mut Client) -> Result<DiskUsed> {
        let planned = &self.report;
        let check = |client: &mut Client| {
            let survey = survey(client, &self.request)?;
            let now = &survey.plan.report;
            if let Some(loss) = now
                .destroys
                .iter()
                .find(|it| !planned.destroys.contains(it))
            {
                return Err(stale_plan(loss));
            }
            if !now.complete && (planned.complete || now.disk != planned.disk) {
                return Err(stale_plan(format!("{} has changed", now.disk.name)));
            }
            check_accepted(slice::from_ref(&survey.board), &planned.downtime).map(|()| survey)
        };
        let restart = RollingRestart {
            check: &check,
            run: &|client, survey: Survey| survey.run(client, &planned.downtime),
        };
        executor::execute(client, Planned::lossless(restart))
    }
}

struct Survey {
    plan: UseDiskPlan,
    board: OutdatedBoard,
    change: DiskChange,
    /// The board lacks its disk and its cluster a leader, so it cannot be drained.
    is_stranded: bool,
}

fn survey(client: &mut Client, request: &UseDiskRequest) -> Result<Survey> {
    client.check_board_numbers()?;
    let (name, id) = (&request.board, client.board(&request.board)?);
    let (list, view) = (attached_disks(client, name)?, client.view()?);
    let disk = find(&list, &request.disk)?;
    let source = choose_source(request, &list, disk).map_err(|why| refusal(Code::Conflict, why))?;
    let discard = request
        .discard
        .unwrap_or(disk.discard && source == PoolSource::Existing);
    let complete = disk.role == DiskUse::InUse && discard == disk.discard;
    // The disk that a new SD card adopts may have the vote that the quorum lacks.
    let adopts = disk.role == DiskUse::Pool && source == PoolSource::Existing;
    let is_stranded = (list.in_use().is_none() || adopts) && view.leader.is_none();
    let mut board = OutdatedBoard::to_restart(&view, id);
    board.limit_s = RESTART_TIMEOUT.as_secs();
    let (title, mut steps, mut destroys) = (disk.title(), Vec::new(), Vec::new());
    if !complete && !is_stranded {
        check_images(client, &view)?;
        check_restartable(&view, slice::from_ref(&board))?;
        let keeps_journal = source == PoolSource::Copy || disk.role == DiskUse::InUse;
        if let Some(why) = lasting_quorum_loss(&view, id).filter(|_| !keeps_journal) {
            return Err(refusal(Code::Conflict, why));
        }
        predict_downtime(&view, slice::from_mut(&mut board));
    }
    if source == PoolSource::Copy {
        let used = Size(used_bytes(client, &view, id)?);
        steps.push(text!(
            "{name} copies its volumes and snapshots (about {used}) to {title}, while its guests run"
        ));
    }
    if !complete {
        steps.push(text!(
            "{name} is drained, restarts with {title}, and takes guests again"
        ));
        steps.extend(discard.then(|| {
            "freed space is discarded on that disk, which some USB adapters get wrong".into()
        }));
    }
    if adopts {
        steps.push(text!(
            "{name} adopts {}, which may be outdated: it lacks all writes since that disk was last in use",
            disk.contents
        ));
    }
    if source != PoolSource::Existing && (disk.name != CARD || disk.role == DiskUse::Own) {
        destroys.push(text!(
            "everything on {title} is erased. It has {}",
            disk.contents
        ));
    }
    let is_own = matches!(disk.role, DiskUse::InUse | DiskUse::Own);
    if source == PoolSource::Empty || source == PoolSource::Existing && !is_own {
        destroys.extend(abandoned(client, &view, id, &list)?);
        let proviso = match adopts {
            true => ", unless the adopted disk has it",
            false => "",
        };
        destroys.extend(sole_copies(&view, id).into_iter().map(|it| it + proviso));
    }
    let mut done = match complete {
        true => text!("{name} uses {title} already"),
        false => "nothing was changed".into(),
    };
    // This is no error, since it may be the repetition of a command that has succeeded.
    if disk.role == DiskUse::InUse && request.mode == UseDiskMode::Empty {
        let kept = text!("{name} keeps its volumes: --empty does not erase the disk in use");
        match complete {
            true => done += &text!(". {kept}"),
            false => steps.push(kept),
        }
    }
    if complete && view.state.board(id).is_some_and(|it| it.drained) {
        done += &text!(". It is drained: `hearth undrain {name}` lets it take guests");
    }
    let report = DiskUsed {
        done,
        complete,
        board: name.clone(),
        disk: disk.clone(),
        destroys,
        downtime: board.downtime.clone(),
    };
    Ok(Survey {
        plan: UseDiskPlan {
            request: request.clone(),
            steps,
            report,
        },
        board,
        change: DiskChange {
            fingerprint: disk.fingerprint,
            source,
            discard,
        },
        is_stranded,
    })
}

fn find<'a>(list: &'a AttachedDisks, wanted: &str) -> Result<&'a AttachedDisk> {
    let is_meant =
        |it: &&AttachedDisk| !wanted.is_empty() && (it.name == wanted || it.serial == wanted);
    let (code, problem) = match Vec::from_iter(list.disks.iter().filter(is_meant))[..] {
        [disk] => return Ok(disk),
        [] => (Code::NotFound, "no disk"),
        _ => (Code::Conflict, "several disks with the serial number"),
    };
    let board = &list.board;
    Err(refusal(
        code,
        text!("{board} has {problem} {wanted}: `hearth board disks {board}` lists their names"),
    ))
}

/// Decides where the pool comes from, or says why the request cannot be met.
fn choose_source(
    request: &UseDiskRequest,
    list: &AttachedDisks,
    disk: &AttachedDisk,
) -> Result<PoolSource, Text> {
    let (board, title, contents) = (&request.board, disk.title(), &disk.contents);
    match (disk.role, request.mode) {
        (DiskUse::Unusable | DiskUse::Unknown, _) => {
            Err(text!("{board} cannot use {title}: {contents}"))
        }
        _ if disk.name == CARD && request.discard.is_some() => {
            Err("discards can be chosen only for a USB disk".into())
        }
        (DiskUse::Own, UseDiskMode::Empty) if !request.erase => Err(text!(
            "{title} may still have the volumes of {board}. Leave out --empty to restart the board with it, or add \
             --erase to destroy them"
        )),
        (DiskUse::Own, UseDiskMode::Empty) => Ok(PoolSource::Empty),
        (DiskUse::InUse | DiskUse::Own, _) => Ok(PoolSource::Existing),
        _ if !list.disks.iter().any(|it| it.name == CARD) => Err(text!(
            "{board} has no SD card on which to note a change of disk. If this is its own disk, switch the board off \
             and on. Otherwise write the disk with `hearth flash`, or copy the old one to it on a computer"
        )),
        _ if !list.has_card() => Err(text!(
            "{board} has no working SD card, so it cannot change its disk. Start it with a new one from \
             `hearth flash`. If its volumes are on a USB disk, then run `hearth board use-disk {board} DISK --adopt`"
        )),
        (DiskUse::Pool, UseDiskMode::Adopt) => Ok(PoolSource::Existing),
        (_, UseDiskMode::Adopt) => Err(text!(
            "there is no pool to adopt on {title}. It has {contents}"
        )),
        (DiskUse::Pool, _) if !request.erase => Err(text!(
            "{title} has {contents}. Add --adopt to use those volumes, or --erase to destroy them"
        )),
        (DiskUse::Extents, _) if !request.erase => Err(text!(
            "{title} has {contents}. Add --erase to destroy those volumes"
        )),
        (_, UseDiskMode::Empty) => Ok(PoolSource::Empty),
        (_, UseDiskMode::Move) => match list.needed_bytes {
            None => Err(text!(
                "{board} has no working disk to copy. Attach its own again, or add --empty to start without volumes"
            )),
            Some(_) if disk.name == CARD => Err(text!(
                "a pool does not move back to an SD card. Give the volumes of {board} copies on other boards, and add --empty"
            )),
            Some(needed) if needed > disk.bytes => Err(text!(
                "{title} is smaller than the pool of {board}, and no pool shrinks: use a disk of at least {}",
                Size(needed)
            )),
            Some(_) => Ok(PoolSource::Copy),
        },
    }
}

/// What a board gives up if it leaves its disk without a copy.
fn abandoned(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    list: &AttachedDisks,
) -> Result<Vec<Text>> {
    let name = &list.board;
    let mut losses = vec![text!(
        "{name} gives up the journal and the volumes of its present disk. Only what other boards have too is copied back"
    )];
    let report = report_of(client, view, board)?;
    let present = match list.in_use() {
        None => None,
        Some(_) if report.format == DiskFormat::Pool => {
            let pool = read_pool(client, view, board, &report)?;
            Some(pool.ok_or_else(|| unresponsive(client, board))?)
        }
        // A damaged table cannot be listed, and must not keep the board on that disk.
        Some(_) => disks::disk(client, view, board)?,
    };
    if present.is_none() && view.leader.is_none() {
        losses.push(
            "the cluster has no leader, so guests that are not named here may lose volumes".into(),
        );
    }
    if let Some(disk) = present {
        let volumes = disk
            .volumes
            .iter()
            .map(|it| ("volume", &it.name, it.bytes, it.snapshots.len()));
        let templates = disk
            .templates
            .iter()
            .map(|it| ("template", &it.name, it.bytes, 0));
        for (kind, subject, bytes, snapshots) in volumes.chain(templates) {
            let snapshots = match snapshots {
                0 => Text::default(),
                1 => " and its snapshot".into(),
                count => text!(" and its {count} snapshots"),
            };
            losses.push(text!(
                "{name} loses its present copy of {kind} {subject} ({}){snapshots}",
                Size(bytes)
            ));
        }
    }
    Ok(losses)
}

/// What a board's pool holds, including the writes that are still in its log.
fn used_bytes(client: &mut Client, view: &ClusterView, board: BoardId) -> Result<u64> {
    let report = report_of(client, view, board)?;
    let pool = read_pool(client, view, board, &report)?;
    Ok(pool.map_or(report.used_bytes, |it| it.used_bytes))
}

/// The losses of guests whose volumes are current only on `board`. The cluster state knows them without the disk.
fn sole_copies(view: &ClusterView, board: BoardId) -> Vec<Text> {
    let mut losses = Vec::new();
    for (guest, ..) in view.state.guests() {
        let is_sole_replica = view.state.replicas(guest).is_some_and(|it| {
            let current = match it.in_sync.is_empty() {
                true => it.boards,
                false => it.members(),
            };
            current.iter().eq([board])
        });
        let lost = view.state.volumes_of(guest).filter(|it| {
            it.kind == VolumeKind::Local && it.board == board
                || it.kind == VolumeKind::Replicated && is_sole_replica
        });
        let name = view.guest_name(guest);
        losses.extend(
            lost.map(|it| text!("{name} loses the only current copy of volume {}", it.name)),
        );
    }
    losses
}
