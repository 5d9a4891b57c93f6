//! Resumes a guest from a file that [`save`](crate::save) has written.
//!
//! `matching` checks that the file fits the guest. Once the guest is stopped, `volumes` and `identity` give it the
//! disks, Ethernet addresses and firmware that it was saved with. `start` then assigns it to a board, and `stream`
//! sends the file. If the guest does not come to run, its volumes and addresses are put back.

mod identity;
mod matching;
mod pool;
mod start;
mod stream;
mod volumes;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{EventKind, Phase};
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::key_guard::Use;
use crate::cluster::words::{self, listed};
use crate::operations::guests::lifecycle::{is_stopped, wait_stopped};
use crate::operations::guests::stopping;
use crate::operations::volumes::disks::optional_board;
use crate::plan::executor::{self, Effects, Request, authorize};
use crate::plan::loss::{Loss, LossKind};
use crate::plan::planned::{Cancellable, Planned};
use crate::workflows::saved_guests::file::{Contents, inspect};
use crate::{Client, ClusterView, Code, Plan, Preview, Result, Text, Waited};
use identity::Identity;
use matching::{check_matches, check_placeable, class};
use start::{Resumed, Start};
use volumes::VolumeRestore;

/// Asks to restore a guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// The guest's name in the cluster, which may differ from the one that it was saved under.
    pub guest: String,
    /// The saved guest.
    pub file: PathBuf,
    /// The board on which it resumes. The default is the one that suits it best.
    pub to: Option<String>,
    /// Stop the guest first if it runs.
    #[serde(default)]
    pub force: bool,
}

/// What restoring a guest would do.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RestorePlan {
    /// The request and its losses.
    #[serde(flatten)]
    pub planned: Planned<RestoreRequest>,
    /// Spares reading all of the file again if it has not changed.
    #[serde(skip)]
    checked: Option<(FileStamp, Arc<Contents>)>,
}

/// Changes whenever a file is written or replaced.
#[derive(Clone, Debug, PartialEq)]
struct FileStamp {
    path: PathBuf,
    bytes: u64,
    modified: SystemTime,
}

impl FileStamp {
    fn of(path: &Path) -> Option<Self> {
        let metadata = path.metadata().ok()?;
        Some(Self {
            path: path.into(),
            bytes: metadata.len(),
            modified: metadata.modified().ok()?,
        })
    }
}

/// A guest that runs again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Restored {
    /// A summary sentence.
    pub done: Text,
    /// The guest's name.
    pub guest: String,
    /// The board that runs it.
    pub board: String,
    /// Its ownership epoch.
    pub epoch: u64,
    /// The size of its memory and device state in the file.
    pub bytes: u64,
    /// What keeps the former contents of its volumes: `snapshot NAME`, or the names of shared volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
    /// How long the restore took once the guest was stopped.
    pub seconds: f64,
}

/// Checks all of the file, and plans to restore it.
///
/// # Errors
/// The file is damaged or does not fit the guest, no board can take it, or the guest runs and `force` is not set.
pub fn plan_restore(client: &mut Client, request: &RestoreRequest) -> Result<RestorePlan> {
    let stamp = FileStamp::of(&request.file);
    let contents = inspect(&request.file)?;
    let resume = Resume {
        request,
        contents: &contents,
    };
    Ok(RestorePlan {
        planned: executor::plan(client, resume)?.map_request(|_| request.clone()),
        checked: stamp.map(|it| (it, Arc::new(contents))),
    })
}

impl Plan for RestorePlan {
    type Output = Cancellable<Restored>;

    fn preview(&self) -> Preview {
        self.planned.to_preview()
    }

    fn execute(self, client: &mut Client) -> Result<Self::Output> {
        let request = &self.planned.request.clone();
        let contents = match self.checked {
            Some((stamp, contents)) if Some(&stamp) == FileStamp::of(&request.file).as_ref() => {
                contents
            }
            _ => Arc::new(inspect(&request.file)?),
        };
        let contents = &*contents;
        let plan = self.planned.map_request(|_| Resume { request, contents });
        executor::execute(client, plan)
    }
}

/// A request whose file has been read.
struct Resume<'a> {
    request: &'a RestoreRequest,
    contents: &'a Contents,
}

impl<'a> Request for Resume<'a> {
    type Found = (Start<'a>, Vec<Loss>);
    type Output = Cancellable<Restored>;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (view, RestoreRequest { guest, file, .. }) = (client.view()?, self.request);
        let (start, losses) = prepare(client, &view, self.request, self.contents)?;
        let effects = Effects::step(format!("{guest} resumes from {}", file.display()));
        Ok((effects.losing_in(&view, losses.clone()), (start, losses)))
    }

    fn cancelled(&self, _: &mut Client, _: Self::Found) -> Result<Self::Output> {
        Ok(Cancellable::cancelled("nothing was changed"))
    }

    fn run(
        &self,
        client: &mut Client,
        (start, losses): Self::Found,
        approved: &Effects,
    ) -> Result<Self::Output> {
        let request = self.request;
        let restored = match stop(client, start.id, request.force, &approved.losses)? {
            Waited::Complete => restore(client, &start, &losses)?,
            Waited::Cancelled(_) => None,
            Waited::TimedOut(_) => {
                return Err(Code::Timeout.error(text!(
                    "{0} has not stopped yet (see `hearth why {0}`): restore it once it has",
                    request.guest
                )));
            }
        };
        Ok(restored.map_or_else(
            || Cancellable::cancelled(format!("{} is stopped", request.guest)),
            Cancellable::Complete,
        ))
    }
}

fn prepare<'a>(
    client: &mut Client,
    view: &ClusterView,
    request: &'a RestoreRequest,
    contents: &'a Contents,
) -> Result<(Start<'a>, Vec<Loss>)> {
    let to = optional_board(client, request.to.as_deref())?;
    let id = view.guest_named(&request.guest).map_err(|error| error.map_message(|why| text!(
                "{why}. A restore needs the guest: copy its [[guest]] table into the configuration, run `hearth \
                 apply`, and restore with --force. If it was made from an image, create it again as it was, with an \
                 ssh key if it had one"
    )))?;
    client.permit(view, id, Use::Copy)?;
    let disks = check_matches(view, id, contents, &request.file)?;
    let identity = Identity::saved(contents).losses(view, id)?;
    let volumes = VolumeRestore::check(client, view, id, contents, &request.file, to)?;
    let class = class(&contents.header);
    check_placeable(view, id, class, to)?;
    let mut losses = Vec::from_iter(memory_loss(view, id, request.force)?);
    losses.extend(identity);
    losses.extend(volumes.iter().flat_map(|it| it.losses(view)));
    let to = volumes.map(|it| it.board).or(to);
    let start = Start {
        id,
        guest: &request.guest,
        to,
        path: &request.file,
        contents,
        disks,
    };
    Ok((start, losses))
}

/// What stopping the guest would cost; `None` if it is stopped. Without `force` it has to be.
fn memory_loss(view: &ClusterView, id: GuestId, force: bool) -> Result<Option<Loss>> {
    let name = view.guest_name(id);
    let guest = view
        .state
        .guest(id)
        .ok_or_else(|| Code::NotFound.error(format!("{name} has been deleted")))?;
    if is_stopped(view, id) {
        return Ok(None);
    }
    if force {
        return Ok(Some(Loss::memory(view, id)));
    }
    let state = match guest.phase {
        Phase::Unowned => "waiting to run",
        phase => words::phase(phase),
    };
    Err(Code::Conflict.error(text!(
        "{name} is {state}, and only a stopped guest is restored: `hearth guest stop \
         {name} --wait` or --force stops it, and its memory is lost"
    )))
}

/// Stops the guest if it runs and the plan allows that.
fn stop(client: &mut Client, guest: GuestId, force: bool, planned: &[Loss]) -> Result<Waited> {
    let Some(loss) = memory_loss(&client.view()?, guest, force)? else {
        return Ok(Waited::Complete);
    };
    authorize(client, planned, &[loss])?;
    stopping::stop(client, guest)
}

/// Restores a stopped guest at the cost of `losses`. Returns `None` if that was cancelled, and the guest is stopped.
fn restore(client: &mut Client, start: &Start<'_>, losses: &[Loss]) -> Result<Option<Restored>> {
    let (id, guest, path, contents) = (start.id, start.guest, start.path, start.contents);
    let (started, view) = (client.stopwatch(), client.view()?);
    let saved = Identity::saved(contents);
    let own = saved.replaced(client, &view, id)?;
    // Its replicas could fall out of sync until it had stopped, so they are checked again.
    let volumes = VolumeRestore::check(client, &view, id, contents, path, start.to)?;
    if let Some(volumes) = &volumes {
        authorize(client, losses, &volumes.losses(&view))?;
        volumes.run(client, &view, path)?;
    }
    let kept = volumes.as_ref().map_or(Vec::new(), VolumeRestore::kept);
    if !kept.is_empty() {
        // This is reported now, in case the process is killed before it finishes.
        client.note(format!(
            "the volumes of {guest} are those of the file; what they held before is kept as {}",
            listed(&kept, "and")
        ));
    }
    let resumed = identity::set(client, id, &saved).and_then(|()| start.run(client));
    let Ok(Some(Resumed { board, epoch })) = resumed else {
        let exchanged = volumes.filter(|_| !kept.is_empty());
        undo(client, start, &view, &own, exchanged);
        return resumed.map(|_| None);
    };
    let is_identity = |it: &Loss| matches!(it.kind, LossKind::MacAddress | LossKind::Firmware);
    if losses.iter().any(is_identity) {
        identity::pin(client, id)?;
    }
    if view.state.definition(id).addresses().next().is_some() {
        client.note(format!(
            "{guest} has the DHCP lease that it was saved with; if its `address` has \
             changed since, restart it"
        ));
    }
    let (board, seconds) = (client.board_name(board), started.elapsed().as_secs_f64());
    Ok(Some(Restored {
        done: text!(
            "{guest} has resumed on {board} from {}: {} in {seconds:.1} s",
            path.display(),
            Size(contents.bytes)
        ),
        guest: guest.into(),
        board,
        epoch: epoch.0,
        bytes: contents.bytes,
        kept,
        seconds: (seconds * 10.0).round() / 10.0,
    }))
}

/// Gives a guest that did not resume the volumes and addresses that it had `before`, and reports how that went.
fn undo(
    client: &mut Client,
    start: &Start<'_>,
    before: &ClusterView,
    own: &Identity,
    volumes: Option<VolumeRestore>,
) {
    let (id, guest) = (start.id, start.guest);
    if volumes.is_none() && Identity::saved(start.contents).is_of(before, id) {
        return;
    }
    client.cancel_token().reset();
    let undone = wait_stopped(client, id).and_then(|waited| {
        let view = client.view()?;
        let events = view.state.events.iter();
        let mut since = events.filter(|it| it.index > before.state.index);
        // A guest that has run may have written data that exists nowhere else.
        if waited != Waited::Complete
            || since.any(|it| (it.what, it.guest) == (EventKind::Ran, Some(id)))
        {
            return Err(Code::Conflict.error("it may have run since"));
        }
        volumes.iter().try_for_each(|it| it.undo(client, &view))?;
        identity::set(client, id, own)
    });
    client.note(match undone {
        Ok(()) => text!("{guest} has the volumes and addresses that it had before the restore"),
        Err(why) => text!("{guest} keeps the volumes and addresses of the file: {why}"),
    });
}
