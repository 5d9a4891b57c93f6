//! An order about volumes, from the word to the boards to its end.

use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::volumes::{
    MAX_REQUEST, VolumeError, VolumeRequest, VolumeState, VolumeTask,
};
use cluster_proto::wire::codec::{Wire as _, Writer};
use el2_hyp::volume::Label;
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use hearth_pack::{DiskImage, secret};
use lab_clock::Instant;

use super::super::session::{ClusterView, Session};
use super::super::words::listed;
use super::fill::{abort, fill};

/// Between two questions how far a board is.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a board that carries an order out may be silent.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What is to be done with a volume.
pub enum Task {
    /// It is made.
    Make,
    /// It is made, and holds that.
    Fill(DiskImage),
    /// It is removed.
    Remove {
        /// Nobody is asked before.
        is_agreed: bool,
    },
    /// It is made, and holds what that one holds at this moment.
    Copy(Label),
    /// It is made, and holds what those hold when their guest is saved under that number.
    CopyWhenSaved(u64, Vec<Label>),
    /// It becomes larger.
    Grow,
    /// It holds what the first of these does, and what it held is called as the second says.
    Exchange([Label; 2]),
    /// What it holds is asked for.
    Read,
    /// The same, even where it is damaged.
    Salvage,
}

impl Task {
    /// The order for that, of a volume of so many MiB.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn order(&self, name: &Label, mib: u32) -> Result<VolumeRequest, Failure> {
        let (task, others) = match self {
            Self::Make => (VolumeTask::Make, &[][..]),
            Self::Fill(_) => (VolumeTask::Fill, &[][..]),
            Self::Remove { .. } => (VolumeTask::Remove, &[][..]),
            Self::Copy(of) => (VolumeTask::Copy, std::slice::from_ref(of)),
            Self::CopyWhenSaved(_, of) => (VolumeTask::CopyWhenSaved, &of[..]),
            Self::Grow => (VolumeTask::Grow, &[][..]),
            Self::Exchange(others) => (VolumeTask::Exchange, &others[..]),
            Self::Read => (VolumeTask::Read, &[][..]),
            Self::Salvage => (VolumeTask::Salvage, &[][..]),
        };
        // Both have as many letters.
        let named = |name: &Label| name.as_str().try_into().unwrap_or_default();
        Ok(VolumeRequest {
            id: match self {
                Self::CopyWhenSaved(id, _) => *id,
                _ => order_number()?,
            },
            task,
            name: named(name),
            mib,
            others: others.iter().map(named).collect(),
        })
    }
}

/// A number for an order.
///
/// # Errors
/// The system has no random numbers.
pub fn order_number() -> Result<u64, Failure> {
    Ok(secret::random_number().map_err(Failure::Trouble)? | 1)
}

/// Has all these boards do that at the same time to a volume of so many MiB, and waits for it.
///
/// # Errors
/// Which board does not, and why.
pub fn carry_out(
    client: &mut Session,
    view: &ClusterView,
    (name, mib, mut task): (&Label, u32, Task),
    boards: &[BoardId],
) -> Result<(), Failure> {
    let interrupt = Interrupt::catch()?;
    let order = task.order(name, mib)?;
    let mut buffer = [0; MAX_REQUEST];
    let question = question(&order, &mut buffer);
    let bar = Bar::new(match &task {
        Task::Copy(of) => format!("{of} is copied"),
        Task::CopyWhenSaved(..) => "its volumes are copied aside".into(),
        Task::Grow => format!("{name} grows"),
        _ => format!("{name} is cleared"),
    });
    let mut left: Vec<_> = boards.iter().map(|it| (*it, 0, Instant::now())).collect();
    loop {
        let mut are_cleared = true;
        for (board, done, heard) in &mut left {
            let reported = ask(client, *board, &order)?;
            let on = view.board_name(*board);
            match reported {
                Some(state) if state.trouble != VolumeError::None => {
                    let others = match boards.len() {
                        1 => "",
                        _ => ". The others go on: `hearth volume list` shows the result",
                    };
                    let why = trouble(state.trouble);
                    return Err(Failure::Trouble(format!("{on}: {why}{others}")));
                }
                Some(state) => {
                    (*done, *heard) = (state.done, Instant::now());
                    are_cleared &= state.gathered.is_some();
                }
                None if heard.elapsed() > TIMEOUT => {
                    return Err(Failure::Trouble(format!(
                        "{on} no longer answers: `hearth volume list` says later what is there"
                    )));
                }
                None => are_cleared = false,
            }
        }
        if are_cleared && let Task::Fill(source) = &mut task {
            let boards: Vec<_> = left.iter().map(|it| it.0).collect();
            fill(client, (order.id, &question), source, &boards, &interrupt)?;
            continue;
        }
        left.retain(|it| it.1 < VolumeState::DONE);
        let Some(slowest) = left.iter().map(|it| u64::from(it.1)).min() else {
            return Ok(());
        };
        bar.show(slowest / 10, (u64::from(mib) << 20) / 1000 * slowest);
        if interrupt.wait(POLL_INTERVAL) {
            let names: Vec<_> = left.iter().map(|it| view.board_name(it.0)).collect();
            if let Task::Fill(_) | Task::CopyWhenSaved(..) = task {
                let boards: Vec<_> = left.iter().map(|it| it.0).collect();
                abort(client, order.id, &boards)?;
                return Err(Failure::Trouble("called off: there is no volume".into()));
            }
            return Err(Failure::Trouble(format!(
                "not waited for: {} will end it alone, and `hearth volume list` shows the result",
                listed(&names, "and")
            )));
        }
    }
}

/// Gives a board an order, or asks how far it is; nothing if it does not answer.
///
/// # Errors
/// The way there is broken.
pub fn ask(
    client: &mut Session,
    board: BoardId,
    order: &VolumeRequest,
) -> Result<Option<VolumeState>, Failure> {
    let mut buffer = [0; MAX_REQUEST];
    client.query(
        board,
        &question(order, &mut buffer),
        |message| match message {
            ServiceMessage::VolumeIs { id, state } if id == order.id => Some(state),
            _ => None,
        },
    )
}

/// The order as a service message, which also asks how far it is.
pub fn question<'a>(
    order: &VolumeRequest,
    buffer: &'a mut [u8; MAX_REQUEST],
) -> ServiceMessage<'a> {
    let mut to = Writer::new(&mut buffer[..]);
    let fits = order.put(&mut to).is_ok();
    assert!(fits, "a name has 63 letters at most");
    let length = to.used();
    ServiceMessage::Volume {
        order: &buffer[..length],
    }
}

/// That a board does not carry an order out, and why.
pub fn refused(client: &Session, board: BoardId, why: VolumeError) -> Failure {
    Failure::Trouble(format!("{}: {}", client.board_name(board), trouble(why)))
}

/// Whether a board has given a job up because its disk failed, or a volume on it is damaged.
pub fn is_disk_failure(failure: &Failure) -> bool {
    matches!(failure, Failure::Trouble(why) if why.contains(trouble(VolumeError::Disk)))
}

fn trouble(why: VolumeError) -> &'static str {
    match why {
        VolumeError::None => "it does not say why",
        VolumeError::NoDisk => "it has no disk with volumes that can be written to",
        VolumeError::Busy => "it makes or removes another volume just now: order it again then",
        VolumeError::Exists => "it has a volume of that name by now",
        VolumeError::Unknown => "it has no volume of that name any more",
        VolumeError::NoRoom => "its disk has no room for that any more",
        VolumeError::Taken => "a guest has the volume by now",
        VolumeError::Disk => {
            "its disk has failed or is damaged (see `hearth status`), and the volumes are as they were"
        }
        VolumeError::Silent => {
            "it did not hear this tool any more: its volumes are as they were, so try again"
        }
    }
}
