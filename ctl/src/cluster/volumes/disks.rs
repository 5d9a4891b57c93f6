//! What is on the disks of boards that run.

use std::fmt;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::volumes::{DiskVolume, DiskVolumes};
use cluster_proto::wire::codec::whole;
use el2_hyp::volume::Label;
use hearth_common::report::{Answer, Failure};
use hearth_pack::Size;
use serde::Serialize;

use super::super::clock::QUERIES_SINCE;
use super::super::reach::Target;
use super::super::session::{ClusterView, Session};
use super::super::words::listed;
use super::expected_boards;

/// A board's disk and its volumes.
#[derive(Debug, Serialize)]
pub struct Disk {
    /// Whose.
    pub board: String,
    pub bytes: u64,
    /// The largest volume that would find room.
    pub free_bytes: u64,
    /// Its volumes.
    pub volumes: Vec<VolumeInfo>,
}

impl Disk {
    /// Its volume of that name.
    pub fn volume(&self, name: &Label) -> Option<&VolumeInfo> {
        self.volumes.iter().find(|it| it.name == name.as_str())
    }

    /// Volumes are used, too, whose guest is stopped, or waits for another one.
    pub fn mark_used(&mut self, view: &ClusterView, board: BoardId) {
        for volume in &mut self.volumes {
            volume.used |= expected_boards(&view.state, &volume.name).contains(&board);
        }
    }
}

#[derive(Debug, Serialize)]
pub struct VolumeInfo {
    pub name: String,
    pub bytes: u64,
    pub read_only: bool,
    /// A guest has it, or it is kept in step with another board's.
    pub used: bool,
    /// Else it is being made.
    pub ready: bool,
    /// The name of the replica that it is a part of; 0 if it is new, or was not brought up to date.
    #[serde(skip)]
    pub replica: u32,
}

/// The disks of all boards.
#[derive(Debug, Serialize)]
struct VolumeList {
    boards: Vec<Disk>,
    /// Boards that do not answer, or have no disk with volumes.
    without: Vec<String>,
}

/// Lists the volumes on the disks of all boards.
///
/// # Errors
/// Nobody answers.
pub fn list(target: &Target) -> Result<Answer, Failure> {
    target.order(|client| {
        let view = client.view()?;
        let mut listed = VolumeList {
            boards: Vec::new(),
            without: Vec::new(),
        };
        for board in hosts(&view) {
            match disk(client, &view, board)? {
                Some(mut disk) => {
                    disk.mark_used(&view, board);
                    listed.boards.push(disk);
                }
                None => listed.without.push(view.board_name(board)),
            }
        }
        Ok(listed.into())
    })
}

/// The boards that can have a disk.
pub fn hosts(view: &ClusterView) -> Vec<BoardId> {
    let boards = view.state.boards().filter(|it| !it.1.witness);
    boards.map(|it| it.0).collect()
}

/// What is on the disks of these boards, or of all if none is named, as far as they answer.
pub fn disks(
    client: &mut Session,
    view: &ClusterView,
    named: &[BoardId],
) -> Result<Vec<(BoardId, Disk)>, Failure> {
    let mut disks = Vec::new();
    for board in hosts(view) {
        if named.is_empty() || named.contains(&board) {
            disks.extend(disk(client, view, board)?.map(|disk| (board, disk)));
        }
    }
    Ok(disks)
}

/// What is on a board's disk; nothing if it does not answer, or has none with volumes.
pub fn disk(
    client: &mut Session,
    view: &ClusterView,
    board: BoardId,
) -> Result<Option<Disk>, Failure> {
    if !view.supports(board, QUERIES_SINCE) {
        return Ok(None);
    }
    let mut volumes: Vec<DiskVolume> = Vec::new();
    loop {
        // A table has 63 at most.
        let from = volumes.len() as u8;
        let reply =
            client.query(
                board,
                &ServiceMessage::AskVolumes { from },
                |message| match message {
                    ServiceMessage::Volumes { volumes } => Some(whole::<DiskVolumes>(volumes).ok()),
                    _ => None,
                },
            )?;
        let Some(page) = reply.flatten() else {
            return Ok(None);
        };
        let is_last = page.volumes.is_empty();
        volumes.extend(page.volumes.iter().cloned());
        if is_last || volumes.len() >= page.count.into() {
            return Ok(Some(Disk {
                board: view.board_name(board),
                bytes: u64::from(page.mib) << 20,
                free_bytes: u64::from(page.free_mib) << 20,
                volumes: volumes.iter().map(VolumeInfo::from).collect(),
            }));
        }
    }
}

/// A board's copy of a guest's volumes, as its disk has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyState {
    /// The board does not answer.
    Unknown,
    /// One of them is not there.
    Missing,
    /// It is new, or was being brought up to date.
    New,
    /// It was once in step, under that name.
    Replica(u32),
}

/// What a board's disk has of these volumes.
///
/// # Errors
/// The way there is broken.
pub fn copy_state(
    client: &mut Session,
    view: &ClusterView,
    board: BoardId,
    names: &[String],
) -> Result<CopyState, Failure> {
    let Some(disk) = disk(client, view, board)? else {
        return Ok(CopyState::Unknown);
    };
    let find = |name: &String| disk.volumes.iter().find(|it| it.name == *name);
    let replicas: Option<Vec<_>> = names.iter().map(|it| Some(find(it)?.replica)).collect();
    Ok(match replicas.as_deref() {
        None => CopyState::Missing,
        Some([first, rest @ ..]) if *first != 0 && rest.iter().all(|it| it == first) => {
            CopyState::Replica(*first)
        }
        Some(_) => CopyState::New,
    })
}

impl From<&DiskVolume> for VolumeInfo {
    fn from(volume: &DiskVolume) -> Self {
        Self {
            name: volume.name.to_string(),
            bytes: u64::from(volume.mib) << 20,
            read_only: volume.read_only,
            used: volume.taken,
            ready: volume.ready,
            replica: volume.replica,
        }
    }
}

impl fmt::Display for VolumeList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for disk in &self.boards {
            let (all, free) = (Size(disk.bytes), Size(disk.free_bytes));
            writeln!(f, "{}: {all}, room for a volume of {free}", disk.board)?;
            let widest = disk.volumes.iter().map(|it| it.name.len()).max();
            let width = widest.unwrap_or(0);
            for volume in &disk.volumes {
                let size = Size(volume.bytes).to_string();
                let used = match (volume.ready, volume.used) {
                    (false, _) => ", is being made",
                    (true, true) => "",
                    (true, false) => ", unused",
                };
                let only = if volume.read_only { ", read-only" } else { "" };
                writeln!(f, "  {:width$}  {size:>9}{used}{only}", volume.name)?;
            }
            if disk.volumes.is_empty() {
                writeln!(f, "  no volumes")?;
            }
        }
        if !self.without.is_empty() {
            let boards = listed(&self.without, "and");
            writeln!(f, "no answer, or no disk with volumes: {boards}")?;
        }
        Ok(())
    }
}
