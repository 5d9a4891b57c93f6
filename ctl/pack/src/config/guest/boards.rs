//! The boards on which a guest starts, may run, and keeps its volumes.

use cluster_proto::limits::{BOARDS, REPLICAS};
use cluster_proto::manifest::BoardNumber;

use crate::config::boards::{ReadBoard, find_board, names};
use crate::config::lock::Lock;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;

/// The `board` of a guest, if it names one.
pub fn read_board(
    keys: &mut Keys<'_, '_, '_>,
    boards: &[ReadBoard],
) -> Checked<Option<BoardNumber>> {
    let text = keys.optional_text("board", "board = \"alpha\"")?;
    text.map(|text| known_board(keys, &text, boards))
        .transpose()
}

/// The board called `text`; noted if there is none.
fn known_board(
    keys: &mut Keys<'_, '_, '_>,
    text: &Located<&str>,
    boards: &[ReadBoard],
) -> Checked<BoardNumber> {
    find_board(boards, text.value).ok_or_else(|| {
        let message = format!("there is no board called \"{}\"", text.value);
        let help = format!("name one of the boards: {}", names(boards));
        keys.problem(text.span.clone(), message, help)
    })
}

/// The boards that can have the replicated volumes of a guest: where it starts, and the next by number that may run it.
/// The cluster state chooses the same.
pub fn replica_boards(boards: &[ReadBoard], first: BoardNumber, allowed: u16) -> Vec<BoardNumber> {
    let behind =
        |board: &BoardNumber| (usize::from(board.0) + BOARDS - usize::from(first.0)) % BOARDS;
    let may = |board: &BoardNumber| allowed == 0 || allowed & bit(*board) != 0;
    let boards = boards.iter().map(|board| BoardNumber(board.number));
    let mut boards: Vec<_> = boards.filter(may).collect();
    boards.sort_by_key(behind);
    boards.truncate(REPLICAS);
    boards
}

/// How many of the `allowed` boards can take a copy of a new volume, as far as the lock knows.
pub fn usable_boards(boards: &[ReadBoard], allowed: u16, lock: &Lock) -> usize {
    let is_usable = |it: &&ReadBoard| {
        (allowed == 0 || allowed & bit(BoardNumber(it.number)) != 0)
            && !it
                .board
                .as_ref()
                .is_ok_and(|it| lock.is_unusable_board(&it.name))
    };
    boards.iter().filter(is_usable).count()
}

/// What stands for a board in a set of them.
fn bit(board: BoardNumber) -> u16 {
    1u16.checked_shl(board.0.into()).unwrap_or(0)
}

/// The boards that a guest may run on, bit *n* for board *n*: none for all. The one that it starts on must be among
/// them.
pub fn read_allowed(
    keys: &mut Keys<'_, '_, '_>,
    boards: &[ReadBoard],
    first: Option<BoardNumber>,
) -> Checked<u16> {
    let texts = keys.texts("allowed", "allowed = [\"alpha\", \"beta\"]");
    let texts = keys.optional("allowed", texts)?.unwrap_or_default();
    let found: Vec<_> = texts
        .iter()
        .map(|text| known_board(keys, text, boards))
        .collect();
    let found: Checked<Vec<BoardNumber>> = found.into_iter().collect();
    let allowed = found?.into_iter().fold(0, |all, board| all | bit(board));
    if let (Some(text), Some(first)) = (texts.first(), first)
        && allowed & bit(first) == 0
    {
        let help = "add its `board` to `allowed`, or leave `board` out";
        keys.problem(
            text.span.clone(),
            "the guest starts on a board that it may not run on",
            help,
        );
    }
    Ok(allowed)
}
