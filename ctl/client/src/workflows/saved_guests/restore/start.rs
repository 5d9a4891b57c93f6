//! Assigns a stopped guest to a board, sends the board its saved state, and waits until it runs.

use std::path::Path;
use std::time::Duration;

use cluster_proto::bulk::Refusal;
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};
use cluster_proto::state::types::{Operation, Origin, Outcome, Phase, Reason, Wanted};
use hearth_pack::secret;

use super::matching::{self, SECTORS_PER_MIB, class};
use super::stream::{self, SendError};
use crate::cluster::submit::{refusal_code, submit};
use crate::cluster::words;
use crate::operations::guests::lifecycle::{RUN_TIMEOUT, wait_stopped};
use crate::operations::volumes::provision::await_blanks;
use crate::workflows::saved_guests::file::Contents;
use crate::workflows::saved_guests::file::devices::SavedDisk;
use crate::{Client, ClusterView, Code, Error, Result, Waited, WithCode as _};

const START_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A guest, and the file that it is to resume from.
pub struct Start<'a> {
    pub id: GuestId,
    pub guest: &'a str,
    pub to: Option<BoardId>,
    pub path: &'a Path,
    pub contents: &'a Contents,
    /// The file's disks, with the serials that the guest has now.
    pub disks: Vec<SavedDisk>,
}

/// Where a restored guest runs.
pub struct Resumed {
    pub board: BoardId,
    pub epoch: Epoch,
}

/// Why a guest did not resume.
enum StartError {
    Send(SendError),
    /// It left the board before it ran.
    Left(Reason),
    TimedOut,
}

impl Start<'_> {
    /// Resumes the guest. Returns `None` if that was cancelled, and the guest is stopped.
    pub fn run(&self, client: &mut Client) -> Result<Option<Resumed>> {
        await_blanks(client, &[self.guest])?;
        let mut disks = self.disks.clone();
        loop {
            let (board, stream) = assign_owner(client, self.id, self.contents, self.to)?;
            let Err(why) = self.send(client, board, stream, &disks) else {
                return Ok(Some(Resumed {
                    board,
                    epoch: Epoch(stream.epoch.0 + 1),
                }));
            };
            let is_stopped = abandon(client, stream);
            let retries = match why {
                StartError::Send(SendError::Cancelled) if is_stopped => return Ok(None),
                // A disk over an image has the image's exact size only while the guest is as it was packed. After a
                // rename the board builds it from the cluster state, which has whole MiB.
                StartError::Send(SendError::Refused(Refusal::Other)) => {
                    disks.iter().any(|it| it.sectors % SECTORS_PER_MIB != 0)
                }
                _ => false,
            };
            if !retries || wait_stopped(client, self.id)? != Waited::Complete {
                let state = match is_stopped {
                    true => text!("{} is stopped", self.guest),
                    false => text!("see `hearth why {}`", self.guest),
                };
                return Err(why
                    .into_error(self.guest, &client.board_name(board))
                    .map_message(|why| text!("{why}; {state}")));
            }
            for disk in &mut disks {
                disk.sectors = disk.sectors.next_multiple_of(SECTORS_PER_MIB);
            }
        }
    }

    fn send(
        &self,
        client: &mut Client,
        board: BoardId,
        stream: StreamId,
        disks: &[SavedDisk],
    ) -> Result<(), StartError> {
        match stream::send(client, board, stream, self, disks) {
            Ok(()) => wait_running(client, self.id, stream),
            // The stream ends when the guest starts, and its last ack may be lost.
            Err(SendError::Unresponsive) if has_started(client, stream) => Ok(()),
            Err(why) => Err(StartError::Send(why)),
        }
    }
}

impl StartError {
    fn into_error(self, guest: &str, board: &str) -> Error {
        match self {
            Self::Send(SendError::Cancelled) => Code::Cancelled.error("cancelled"),
            Self::Send(SendError::Refused(why)) => {
                Code::Refused.error(format!("{board} does not take {guest}: {why}"))
            }
            Self::Send(SendError::Unresponsive) => {
                Code::Unreachable.error(format!("{board} does not answer any more"))
            }
            Self::Send(SendError::Other(error)) => error,
            Self::Left(why) => Code::Failed.error(format!(
                "{guest} did not resume on {board}: {}",
                words::reason(why)
            )),
            Self::TimedOut => Code::Timeout.error(format!("{guest} does not run on {board} yet")),
        }
    }
}

/// Stops the guest that was started for `stream`. Returns true if it is stopped or stopping.
fn abandon(client: &mut Client, stream: StreamId) -> bool {
    let Ok(view) = client.view() else {
        return false;
    };
    let (guest, wanted) = (stream.guest, Wanted::Stopped);
    is_in_epoch(&view, stream)
        && match view.state.guest(guest).map(|it| it.phase) {
            Some(Phase::Starting | Phase::Running) => {
                submit(client, Operation::Want { guest, wanted }).is_ok()
            }
            Some(Phase::Unowned | Phase::Leaving) | None => true,
        }
}

/// Asks the cluster for an owner that waits for the saved state. Returns the owner and the ID of the stream.
fn assign_owner(
    client: &mut Client,
    guest: GuestId,
    contents: &Contents,
    to: Option<BoardId>,
) -> Result<(BoardId, StreamId)> {
    let random = secret::random_number().code(Code::Failed)?;
    let id = MigrationId::of_file(random);
    let class = class(&contents.header);
    let outcome = client.propose(Operation::Restore {
        guest,
        id,
        class,
        to,
    })?;
    if let Outcome::Refused { why } = outcome {
        let view = client.view()?;
        return Err(refusal_code(why).error(matching::refusal(&view, guest, class, to, why)));
    }
    let started = client.stopwatch();
    loop {
        let view = client.view()?;
        // The board that has answered may not have applied the command yet.
        if let Some(known) = view.state.guest(guest)
            && known.origin == (Origin::Restored { id })
        {
            let epoch = Epoch(view.state.epoch(guest).0 - 1);
            return Ok((known.owner, StreamId { guest, epoch, id }));
        }
        if started.elapsed() > RUN_TIMEOUT {
            return Err(Code::Failed.error(text!(
                "the guest was given to a board and left it again: see `hearth events`"
            )));
        }
    }
}

/// True if the guest is in the ownership epoch that this stream starts.
fn is_in_epoch(view: &ClusterView, stream: StreamId) -> bool {
    view.state.epoch(stream.guest).0 == stream.epoch.0 + 1
}

/// True if the guest runs from the state that this stream has sent.
fn has_started(client: &mut Client, stream: StreamId) -> bool {
    client.view().is_ok_and(|view| {
        let guest = view.state.guest(stream.guest);
        is_in_epoch(&view, stream) && guest.is_some_and(|guest| guest.phase == Phase::Running)
    })
}

/// Waits until the cluster state says that the guest runs.
fn wait_running(client: &mut Client, id: GuestId, stream: StreamId) -> Result<(), StartError> {
    let started = client.stopwatch();
    loop {
        if let Ok(view) = client.view() {
            let epoch = view.state.epoch(id);
            let guest = view.state.guest(id);
            let guest = guest.filter(|_| is_in_epoch(&view, stream));
            match guest.map(|guest| (guest.phase, guest.reason)) {
                Some((Phase::Running, _)) => return Ok(()),
                Some((Phase::Starting, _)) => {}
                Some((_, reason)) => return Err(StartError::Left(reason)),
                // The board that has answered may not know of the new epoch yet.
                None if epoch <= stream.epoch => {}
                None => return Err(StartError::Left(Reason::None)),
            }
        }
        if started.elapsed() > RUN_TIMEOUT {
            return Err(StartError::TimedOut);
        }
        if client.pause(START_POLL_INTERVAL) {
            return Err(StartError::Send(SendError::Cancelled));
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{Class, Observation};

    use super::*;
    use crate::testing::{Scene, WEB};

    #[test]
    fn a_guest_that_is_restored_is_told_of_as_that() {
        let mut scene = Scene::new();
        let wanted = Wanted::Stopped;
        scene.submit(Operation::Want { guest: WEB, wanted });
        let reason = Reason::Operator;
        scene.observe(WEB, Observation::Gone { reason });
        scene.submit(Operation::Restore {
            guest: WEB,
            id: MigrationId::of_file(7),
            class: Class::NONE,
            to: None,
        });
        scene.pack([1; 3]);
        let explained = crate::operations::why::explain(&scene.0, WEB).expect("a guest");
        assert_eq!(
            explained.in_short().split(';').next(),
            Some("web is starting on gamma: an operator restored it from a file")
        );
        assert_eq!(
            scene.0.board_name(scene.0.state.guest(WEB).unwrap().owner),
            "gamma"
        );
    }
}
