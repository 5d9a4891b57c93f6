//! The boards on which a guest starts, may run, and keeps its volumes.

use cluster_proto::limits::{BOARDS, REPLICAS};
use cluster_proto::manifest::{BoardNumber, Name};

use super::boards::ReadBoard;
use super::keys::{Keys, Located};

/// The `board` of a guest: none outside if it is wrong, none inside if it is not there.
pub fn read_board(
    keys: &mut Keys<'_, '_, '_>,
    boards: &[ReadBoard],
) -> Option<Option<BoardNumber>> {
    let Some(text) = keys.text("board", "board = \"alpha\"") else {
        return (!keys.has("board")).then_some(None);
    };
    Some(Some(find_board(keys, &text, boards)?))
}

/// The board called `text`; noted if there is none.
fn find_board(
    keys: &mut Keys<'_, '_, '_>,
    text: &Located<&str>,
    boards: &[ReadBoard],
) -> Option<BoardNumber> {
    let names = || {
        boards
            .iter()
            .map(|board| board.name.as_ref().map(Name::as_str))
    };
    let place = names().position(|name| name == Some(text.value));
    if place.is_none() {
        let known: Vec<_> = names().flatten().collect();
        let message = format!("there is no board called \"{}\"", text.value);
        let help = format!("name one of the boards: {}", known.join(", "));
        keys.problem(text.span.clone(), message, help);
    }
    Some(BoardNumber(boards.get(place?)?.number))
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
) -> Option<u16> {
    let texts = keys.texts("allowed", "allowed = [\"alpha\", \"beta\"]")?;
    let found: Vec<_> = texts
        .iter()
        .map(|text| find_board(keys, text, boards))
        .collect();
    let found: Option<Vec<BoardNumber>> = found.into_iter().collect();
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
    Some(allowed)
}
