//! `hearth volume check`: whether all copies of a volume hold the same, while its guest runs.

use std::fmt;
use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::replication::comparison::Comparison;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::Phase;
use el2_hyp::volume::Label;
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Bar;
use hearth_common::report::{Answer, Failure};
use hearth_pack::print_notes;
use lab_clock::Instant;
use serde::Serialize;

use super::super::reach::Target;
use super::super::session::Session;
use super::super::words::listed;
use super::carry_out::order_number;
use super::disks::disk;

/// Between two questions how far the board is.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long the board may be silent.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What was found.
#[derive(Debug, Serialize)]
struct Compared {
    guest: String,
    /// All volumes of the guest that are kept on several boards: they are compared together.
    volumes: Vec<String>,
    /// Where the guest runs.
    board: String,
    /// Where the other copies are that were compared: those in step.
    other_boards: Vec<String>,
    /// The boards on which blocks differed that are not lost. `board` is among them if its own copy was repaired.
    differing_on: Vec<String>,
    bytes: u64,
    /// Blocks of 4 KiB that differed.
    differing_blocks: u32,
    /// Of these, so many were repaired from a copy that passes the checksum.
    right_blocks: u32,
    /// So many fail the checksum in every copy, and stay as they are.
    wrong_blocks: u32,
    /// The rest has no checksums. It is the same again, as on `board`.
    mended: bool,
    /// Pieces of 64 KiB with a block that the disk of `board` cannot read and no other copy has.
    unreadable_pieces: u32,
}

impl fmt::Display for Compared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volumes, board, guest) = (self.volumes.join(", "), &self.board, &self.guest);
        let (right, wrong, pieces) = (self.right_blocks, self.wrong_blocks, self.unreadable_pieces);
        let unknown = self
            .differing_blocks
            .saturating_sub(right)
            .saturating_sub(wrong);
        let (both, copy) = match self.other_boards.len() {
            1 => ("both", "copy"),
            _ => ("all three", "copies"),
        };
        let of = |blocks: u32| format!("{} KiB of {volumes}", 4 * u64::from(blocks));
        let mut lines = Vec::new();
        if pieces > 0 {
            lines.push(format!("the disk of {board} cannot read {pieces} pieces of 64 KiB of {volumes}: `hearth migrate {guest}`, and replace that disk"));
        }
        if right > 0 {
            lines.push(format!(
                "the disk of {} had lost {}: they were repaired from a good copy",
                listed(&self.differing_on, "and that of"),
                of(right)
            ));
        }
        if wrong > 0 {
            lines.push(format!(
                "the disk of {board} has lost {}, and no copy in sync has them: {guest} gets an error when it reads \
                 them, and `hearth status` says where they are. Write them again, or restore a backup. (A board of an \
                 earlier release repairs its own copy only when the guest reads it.)",
                of(wrong)
            ));
        }
        match (unknown, self.mended) {
            (0, _) if lines.is_empty() => lines.push(format!("{both} copies of {volumes} are the same")),
            (0, _) => lines.push(format!("all else is the same on {both} boards")),
            (_, true) => lines.push(format!("{} differed, and are as on {board} now", of(unknown))),
            (_, false) => lines.push(format!("{} differ, and have no checksums: one of the disks has lost something. {guest} sees what {board} has. --mend makes the other {copy} the same; if another one is right, `hearth migrate {guest} --follow` first", of(unknown))),
        }
        f.write_str(&lines.join("\n"))
    }
}

/// Has the copies of a volume compared, and of the others of its guest; a damaged block is repaired on whichever board,
/// by its checksum. One without a checksum becomes as on the guest's board if `mend` says so.
///
/// # Errors
/// There are no two copies in step; or, as what was found, they differed.
pub fn check(target: &Target, name: &Label, repair: bool) -> Result<Answer, Failure> {
    target.order(|client| {
        let view = client.view()?;
        let has_it = |id: GuestId| {
            let mut volumes = view.state.replicated(id);
            !view.state.is_successor(id) && volumes.any(|it| it.name == name.as_str())
        };
        let Some((id, _, guest)) = view.state.guests().find(|it| has_it(it.0)) else {
            return Err(Failure::Trouble(format!(
                "no guest has a volume {name} on several boards: there is nothing to compare it with"
            )));
        };
        if guest.phase != Phase::Running {
            let name = view.guest_name(id);
            return Err(Failure::Trouble(format!(
                "{name} does not run, and its board compares: `hearth guest start {name}`"
            )));
        }
        let volumes = view.state.replicated(id).map(|it| it.name.to_string());
        let volumes: Vec<_> = volumes.collect();
        let disk = disk(client, &view, guest.owner)?;
        let sizes = disk.iter().flat_map(|it| &it.volumes);
        let sizes = sizes.filter(|it| volumes.contains(&it.name));
        let bytes = sizes.map(|it| it.bytes).sum();
        let others = view.state.in_sync(id).without(guest.owner).iter();
        let left_out = view.state.lagging(id).iter().map(|it| view.board_name(it));
        print_notes(left_out.map(|it| format!("the copy on {it} is not in step, and is not compared")));
        let mut compared = Compared {
            guest: view.guest_name(id),
            volumes,
            board: view.board_name(guest.owner),
            other_boards: others.map(|it| view.board_name(it)).collect(),
            differing_on: Vec::new(),
            bytes,
            differing_blocks: 0,
            right_blocks: 0,
            wrong_blocks: 0,
            mended: repair,
            unreadable_pieces: 0,
        };
        let question = (id, order_number()?, repair);
        let found = wait(client, guest.owner, question, &compared)?;
        compared.differing_blocks = found.differing;
        (compared.right_blocks, compared.wrong_blocks) = (found.right, found.wrong);
        compared.differing_on = found.differing_on.iter().map(|it| view.board_name(it)).collect();
        compared.unreadable_pieces = found.unreadable;
        match found.differing + found.unreadable {
            0 => Ok(compared.into()),
            _ => Err(Failure::Found(compared.into())),
        }
    })
}

/// Has the board begin, and waits until it has compared everything.
fn wait(
    client: &mut Session,
    board: BoardId,
    (guest, id, repairs): (GuestId, u64, bool),
    what: &Compared,
) -> Result<Comparison, Failure> {
    let interrupt = Interrupt::catch()?;
    let bar = Bar::new(format!("{} is compared", what.volumes.join(", ")));
    let question = ServiceMessage::Compare {
        guest,
        id,
        mends: repairs,
    };
    let mut heard = Instant::now();
    loop {
        let reported = client.query(board, &question, |message| match message {
            ServiceMessage::Compared { id: of, state } if of == id => Some(state),
            _ => None,
        })?;
        match reported {
            Some(Some(state)) if state.done == Comparison::DONE => return Ok(state),
            Some(Some(state)) if !state.is_broken => {
                heard = Instant::now();
                let done = u64::from(state.done);
                bar.show(done / 10, what.bytes / 1000 * done);
            }
            Some(_) => {
                let guest = &what.guest;
                return Err(Failure::Trouble(format!(
                    "the copies are not in step: `hearth why {guest}` says more. Try again when they are"
                )));
            }
            None if heard.elapsed() > TIMEOUT => {
                return Err(Failure::Trouble(format!(
                    "{} does not answer, or is of an older release",
                    what.board
                )));
            }
            None => {}
        }
        if interrupt.wait(POLL_INTERVAL) {
            return Err(Failure::Trouble(format!(
                "not waited for: {} goes on, and tells at its console what it finds",
                what.board
            )));
        }
    }
}
