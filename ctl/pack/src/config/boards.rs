//! The boards and witnesses of `cluster.toml`.

use std::collections::HashMap;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::manifest::{Board, BoardNumber, MAX_BOARDS, MemoryMib, Name};
use hearth_common::source::Problem;
use toml::de::DeTable;

use crate::config::lock::Lock;
use crate::config::network::{EXAMPLE_ADDRESS, Macs, read_ipv4_settings, read_mac};
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::{Checked, report};
use crate::config::syntax::values::{limit, read_memory, read_name};

/// The name of the only board of a cluster that lists none.
const LONE_BOARD: &str = "board-1";

const EXAMPLE_LINK: &str = "[[board.link]]";
/// Links that a board can have beside its network.
const MAX_LINKS: usize = 1;

/// A board as far as it could be read.
pub struct ReadBoard {
    /// Its number in the cluster.
    pub number: u8,
    /// The board, if its name is valid.
    pub board: Checked<Board>,
    /// Its memory.
    pub memory: Option<Located<MemoryMib>>,
    /// Where it says that it has a card on the cluster's own link, if it does.
    pub link: Option<std::ops::Range<usize>>,
}

impl ReadBoard {
    /// A board with that number, and no key that is checked against other tables.
    pub fn new(number: u8, board: Checked<Board>) -> Self {
        Self {
            number,
            board,
            memory: None,
            link: None,
        }
    }

    /// Its name, if that is valid.
    pub fn name(&self) -> Option<&Name> {
        Some(&self.board.as_ref().ok()?.name)
    }
}

/// What boards and witnesses must have different.
#[derive(Default)]
struct Taken {
    names: HashMap<Name, std::ops::Range<usize>>,
    addresses: HashMap<std::net::Ipv4Addr, std::ops::Range<usize>>,
}

/// Notes where there are more witnesses than make sense: they break ties between boards, and are no cluster by
/// themselves.
pub fn limit_witnesses(
    keys: &mut Keys<'_, '_, '_>,
    boards: &[Located<&DeTable<'_>>],
    witnesses: &[Located<&DeTable<'_>>],
) {
    let most = boards
        .len()
        .saturating_sub(1)
        .min(MAX_BOARDS.saturating_sub(boards.len()));
    if let Some(extra) = witnesses.get(most) {
        let (message, help) = match boards.len() {
            0 | 1 => (
                "a witness beside a single board".to_string(),
                "a witness lets two boards survive the loss of one; with one board, remove it"
                    .to_string(),
            ),
            boards => (
                format!("{} witnesses beside {boards} boards", witnesses.len()),
                format!(
                    "a cluster has fewer witnesses than boards, and at most {MAX_BOARDS} of both; two boards need one witness"
                ),
            ),
        };
        keys.problem(extra.span.clone(), message, help);
    }
}

/// Gives boards and witnesses their numbers: those in `lock`, or, where that names none, in the order in which they are
/// written.
pub fn number_boards(
    boards: &mut [ReadBoard],
    witnesses: &mut [ReadBoard],
    lock: &Lock,
    problems: &mut Vec<Problem>,
) {
    let all = boards.iter().chain(&*witnesses);
    let names: Vec<_> = all.map(ReadBoard::name).collect();
    let numbers = lock.numbers(&names);
    if numbers.contains(&None) && names.len() <= MAX_BOARDS {
        let help = "remove boards with `hearth apply` first, and add others then";
        problems.push(Problem::in_arguments(
            "there is no number left for a board",
            help,
        ));
    }
    for (board, number) in boards.iter_mut().chain(witnesses).zip(numbers) {
        board.number = number.unwrap_or(0);
    }
}

/// Boards and witnesses by number, with what keeps the places of removed ones.
pub fn in_order(boards: impl IntoIterator<Item = ReadBoard>) -> Checked<Vec<Board>> {
    let read = boards.into_iter();
    let read: Checked<Vec<_>> = read.map(|read| Ok((read.number, read.board?))).collect();
    let mut read = read?;
    read.sort_by_key(|it| it.0);
    let mut all: Vec<Board> = Vec::new();
    for (number, board) in read {
        while all.len() < number.into() {
            all.push(Board::unused(all.len()).expect("a board's number makes a valid name"));
        }
        all.push(board);
    }
    Ok(all)
}

/// Reads the tables of boards and those of witnesses.
pub fn read_boards(
    boards: &[Located<&DeTable<'_>>],
    witnesses: &[Located<&DeTable<'_>>],
    macs: &mut Macs,
    problems: &mut Vec<Problem>,
) -> (Vec<ReadBoard>, Vec<ReadBoard>) {
    let mut taken = Taken::default();
    let several = boards.len() > 1;
    let mut read: Vec<_> = boards
        .iter()
        .map(|table| read_board(table, several, &mut taken, macs, problems))
        .collect();
    if boards.is_empty() {
        read.push(lone_board());
    }
    let witnesses = witnesses
        .iter()
        .map(|table| read_witness(table, &mut taken, problems))
        .collect();
    (read, witnesses)
}

/// The board of a cluster that lists none.
fn lone_board() -> ReadBoard {
    let board = Board {
        name: Name::new(LONE_BOARD).expect("the constant is a valid name"),
        memory: None,
        address: None,
        mac: None,
        witness: false,
    };
    ReadBoard::new(0, Ok(board))
}

/// Reads a `[[board]]`; where there are several, boards find each other by their addresses.
fn read_board(
    table: &Located<&DeTable<'_>>,
    several: bool,
    taken: &mut Taken,
    macs: &mut Macs,
    problems: &mut Vec<Problem>,
) -> ReadBoard {
    let mut keys = Keys::of(table, "[[board]]", problems);
    let name = read_name(&mut keys, "name = \"alpha\"", &mut taken.names, "board");
    let memory = read_memory(&mut keys, "memory", "memory = \"2G\"");
    let address = read_ipv4_settings(&mut keys, &mut taken.addresses);
    if several && !keys.has("address") && !keys.has("gateway") {
        keys.problem(
            table.span.clone(),
            "this board has no `address`, and a cluster of several boards needs each one's",
            format!(
                "add a line like this, each board with an address of its own: {EXAMPLE_ADDRESS}"
            ),
        );
    }
    let mac = read_mac(&mut keys).filter(|mac| macs.take(&mut keys, mac, false));
    let links = keys.tables("link", EXAMPLE_LINK);
    limit(&mut keys, &links, MAX_LINKS, ("a board", "links"));
    keys.finish();
    for link in &links {
        Keys::of(link, "[[board.link]]", problems).finish();
    }
    let board = name.map(|name| Board {
        name: name.value,
        memory: memory.as_ref().map(|memory| memory.value),
        address,
        mac: mac.map(|mac| mac.value),
        witness: false,
    });
    ReadBoard {
        number: 0,
        board,
        memory,
        link: links.first().map(|link| link.span.clone()),
    }
}

/// Which boards have a card on the cluster's own link. One alone has nobody there.
pub fn read_links(boards: &[ReadBoard], problems: &mut Vec<Problem>) -> BoardSet {
    let linked = boards.iter().filter(|board| board.link.is_some());
    let linked: Vec<_> = linked.collect();
    if let [lone] = linked[..] {
        let span = lone.link.clone().unwrap_or_default();
        let message = "no other board has a `[[board.link]]`";
        let help = "it joins the second NICs of boards: add it to each that has one, or remove it";
        problems.push(Problem::at(span, message, help));
    }
    linked.iter().map(|board| BoardId(board.number)).collect()
}

/// Reads a `[[witness]]`.
fn read_witness(
    table: &Located<&DeTable<'_>>,
    taken: &mut Taken,
    problems: &mut Vec<Problem>,
) -> ReadBoard {
    let mut keys = Keys::of(table, "[[witness]]", problems);
    let name = read_name(
        &mut keys,
        "name = \"witness\"",
        &mut taken.names,
        "board or witness",
    );
    let address = read_ipv4_settings(&mut keys, &mut taken.addresses);
    keys.finish();
    let board = name.map(|name| Board {
        name: name.value,
        memory: None,
        address,
        mac: None,
        witness: true,
    });
    ReadBoard::new(0, board)
}

/// The number of the board or witness that the package is for, which need not be said of a board that is `lone`.
pub fn choose_board(
    boards: &[ReadBoard],
    lone: bool,
    wanted: Option<&str>,
    problems: &mut Vec<Problem>,
) -> Checked<BoardNumber> {
    let chosen = match wanted {
        Some(wanted) => find_board(boards, wanted),
        None => boards
            .first()
            .filter(|_| lone)
            .map(|it| BoardNumber(it.number)),
    };
    chosen.ok_or_else(|| {
        let message = match wanted {
            Some(wanted) => format!("there is no board called \"{wanted}\""),
            None => "the cluster has several boards, and a package is for one of them".to_string(),
        };
        let help = format!("choose one with --board; the boards are: {}", names(boards));
        report(problems, Problem::in_arguments(message, help))
    })
}

/// The number of the board called `name`.
pub fn find_board(boards: &[ReadBoard], name: &str) -> Option<BoardNumber> {
    let is_meant = |board: &&ReadBoard| board.name().is_some_and(|it| it.as_str() == name);
    Some(BoardNumber(boards.iter().find(is_meant)?.number))
}

/// The boards' names, with commas between them.
pub fn names(boards: &[ReadBoard]) -> String {
    let names = boards.iter().filter_map(ReadBoard::name).map(Name::as_str);
    Vec::from_iter(names).join(", ")
}
