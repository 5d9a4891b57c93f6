//! Journals of format 1, which the releases from 0.1.0 to 0.3.0 wrote.
//!
//! A journal is a snapshot of the cluster state and a tail of log entries. The result of reading one is the state after
//! its last entry, committed or not, as a reform would have applied it.
//!
//! - `area`: finds the records in the sectors of a board's disk, and tells whose they are.
//! - `replay`: turns records into the state of 0.3.0.
//! - `pages`: does the same for the pages that a running board shows.
//! - `frozen`: the state machine of 0.3.0, which gives the tail its meaning.
//! - `to_current`: maps that state to today's. No other module has to follow a change of the core.
//!
//! All bytes are hostile. The old state lives on the heap, because a board reads its journal on a small stack.

mod area;
pub(crate) mod frozen;
pub(crate) mod pages;
mod replay;
mod to_current;

use cluster_proto::ids::{BoardId, Era, Index, Term};
use cluster_proto::manifest::ManifestView;
use cluster_proto::node::JournalError;
use cluster_proto::package::Package;
use cluster_proto::state::ClusterState;

use area::Header;
use replay::Replayed;

/// The format that this module reads.
pub const FORMAT: u32 = 1;

/// The last entry of a journal's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The era to which the log belongs.
    pub era: Era,
    /// The entry's index.
    pub index: Index,
    /// The entry's term.
    pub term: Term,
}

/// Reads the newest journal in a disk's two journal areas into `state`. The bytes of the areas are rearranged.
///
/// Returns `None` if there is no journal of format 1, or if it has no cluster state yet. `state` is changed only if the
/// result is a position.
///
/// # Errors
/// [`JournalError`] if the journal is damaged, makes no sense, or was not written by the board of `package`.
pub fn read_areas<const B: usize, const G: usize, const D: usize>(
    areas: [&mut [u8]; 2],
    package: &Package<'_>,
    state: &mut ClusterState<B, G, D>,
) -> Result<Option<Position>, JournalError> {
    convert(
        replay_areas(areas, package)?,
        Some(package.manifest()),
        state,
    )
}

/// Like [`read_areas`], for records that were stored in another way, such as in a witness's file. The `manifest` is
/// that of its package.
///
/// # Errors
/// [`JournalError`] if the journal is damaged, makes no sense, or was not written by `board`.
pub fn read_records<const B: usize, const G: usize, const D: usize>(
    records: &mut dyn Iterator<Item = &[u8]>,
    board: BoardId,
    manifest: Option<&ManifestView<'_>>,
    state: &mut ClusterState<B, G, D>,
) -> Result<Option<Position>, JournalError> {
    convert(replay::replay(records, board)?, manifest, state)
}

fn replay_areas(
    areas: [&mut [u8]; 2],
    package: &Package<'_>,
) -> Result<Option<Replayed>, JournalError> {
    let Some((header, area)) = Header::newest(areas) else {
        return Ok(None);
    };
    if header.has_marks() && !header.shares_mark(package) {
        return Err(JournalError::Foreign);
    }
    let mut records = header.records(area).ok_or(JournalError::Damaged)?;
    match replay::replay(&mut records, BoardId(package.board_number().0))? {
        Some(it) if !header.has_marks() && !has_boards_of(&it, package) => {
            Err(JournalError::Foreign)
        }
        replayed => Ok(replayed),
    }
}

/// Recognises a journal of 0.1.x, whose header has only a digest that the core no longer computes.
///
/// The state must know this board, and no board by another name than the package does. Either side may have boards that
/// the other lacks, because adding or removing a board leaves the packages of the others as they are.
fn has_boards_of(replayed: &Replayed, package: &Package<'_>) -> bool {
    let name = |board| replayed.state.board(board).map(|it| it.name.as_str());
    let boards = (0..).map(BoardId).zip(package.manifest().boards());
    name(BoardId(package.board_number().0)).is_some()
        && boards
            .filter(|(_, board)| !board.is_unused())
            .all(|(id, board)| name(id).is_none_or(|it| it == board.name.as_str()))
}

fn convert<const B: usize, const G: usize, const D: usize>(
    replayed: Option<Replayed>,
    manifest: Option<&ManifestView<'_>>,
    state: &mut ClusterState<B, G, D>,
) -> Result<Option<Position>, JournalError> {
    let Some(mut replayed) = replayed else {
        return Ok(None);
    };
    to_current::convert(&mut replayed.state, manifest, state)?;
    Ok(Some(Position {
        era: replayed.era,
        index: state.index,
        term: state.term,
    }))
}
