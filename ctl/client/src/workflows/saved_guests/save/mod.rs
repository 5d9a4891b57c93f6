//! Writes a running guest to a file, and leaves it running. `stream` receives its memory and devices, and `volumes`
//! appends its disks as they were at the same instant.

mod stream;
mod volumes;

use std::path::PathBuf;

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::{BoardId, MigrationId};
use cluster_proto::state::types::Phase;
use hearth_common::private::PartialFile;
use hearth_pack::{Size, secret};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::key_guard::Use;
use crate::cluster::words::listed;
use crate::operations::firmware::BootImages;
use crate::operations::output_file::replaced_file;
use crate::operations::replicas::names_of;
use crate::operations::volumes::repair::{diagnose, with_repair};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::planned::{Cancellable, Planned};
use crate::workflows::saved_guests::file;
use crate::{Client, ClusterView, Code, Result, Text, WithCode as _};
use stream::Received;
use volumes::SaveSnapshot;

/// Asks to save a running guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SaveRequest {
    /// The guest's name.
    pub guest: String,
    /// The file to write. It appears only once it is complete.
    pub file: PathBuf,
    /// Replace the file if it exists.
    #[serde(default)]
    pub overwrite: bool,
}

/// A guest that was saved.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SaveReport {
    /// A summary sentence.
    pub done: Text,
    /// The guest's name.
    pub guest: String,
    /// The file.
    pub file: PathBuf,
    /// The size of its memory and device state in the file.
    pub bytes: u64,
    /// The volumes that the file holds too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// How long the guest was paused.
    #[serde(rename = "still_ms")]
    pub downtime_ms: f64,
    /// The number of pre-copy rounds.
    pub rounds: u32,
    /// How long the save took.
    pub seconds: f64,
}

/// Plans to save a guest.
///
/// # Errors
/// The guest does not run, or the file exists.
pub fn plan_save(client: &mut Client, request: &SaveRequest) -> Result<Planned<SaveRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<SaveRequest> => Cancellable<SaveReport>);

impl Request for SaveRequest {
    type Found = (ClusterView, BoardId, StreamId);
    type Output = Cancellable<SaveReport>;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let view = client.view()?;
        client.permit(&view, view.guest_named(&self.guest)?, Use::Copy)?;
        let (board, stream) = new_stream(&view, &self.guest)?;
        let step = format!("save {} to {}", self.guest, self.file.display());
        let effects = Effects::step(step).losing(replaced_file(&self.file, self.overwrite)?);
        Ok((effects, (view, board, stream)))
    }

    fn cancelled(&self, _: &mut Client, _: Self::Found) -> Result<Self::Output> {
        Ok(cancelled(&self.guest))
    }

    fn run(
        &self,
        client: &mut Client,
        found: Self::Found,
        approved: &Effects,
    ) -> Result<Cancellable<SaveReport>> {
        with_repair(client, self, (found, approved), |client, found| {
            let (view, board, stream) = &found;
            let boot = BootImages::download(client, view, stream.guest)?;
            // The file holds all of the guest's secrets.
            let file = PartialFile::create(&self.file)?;
            let mut snapshot = SaveSnapshot::request(client, view, *board, *stream)?;
            let saved = self.write(client, &found, &mut snapshot, boot, file);
            if let Some(snapshot) = snapshot {
                snapshot.remove(client, view);
            }
            diagnose(client, *board, &names_of(&view.state, stream.guest), saved)
        })
    }
}

fn cancelled(guest: &str) -> Cancellable<SaveReport> {
    Cancellable::cancelled(format!("{guest} keeps running, and no file was written"))
}

impl SaveRequest {
    /// Makes one attempt to save the guest.
    fn write(
        &self,
        client: &mut Client,
        found: &(ClusterView, BoardId, StreamId),
        snapshot: &mut Option<SaveSnapshot>,
        boot: Option<BootImages>,
        mut file: PartialFile,
    ) -> Result<Cancellable<SaveReport>> {
        let (view, board, stream) = (&found.0, found.1, found.2);
        let (guest, started) = (&self.guest, client.stopwatch());
        let mut keep_alive =
            |client: &mut Client| snapshot.as_mut().map_or(Ok(()), |it| it.keep_alive(client));
        let received = stream::receive(client, board, stream, guest, &mut file, &mut keep_alive)?;
        let Some(Received { bytes, summary }) = received else {
            return Ok(cancelled(guest));
        };
        let boot = boot.as_ref().map(file::boot::encode).unwrap_or_default();
        file.write(&boot)?;
        let (mut volumes, mut sizes) = (Vec::new(), Size(bytes).to_string());
        if let Some(snapshot) = snapshot {
            snapshot.append_to(client, view, &mut file, bytes + boot.len() as u64)?;
            volumes = snapshot.names();
            sizes += &format!(
                ", and {} of {},",
                Size(snapshot.bytes()),
                listed(&volumes, "and")
            );
        }
        file.finish()?;
        let seconds = started.elapsed().as_secs_f64();
        let downtime_ms = f64::from(summary.still_us) / 1000.0;
        Ok(Cancellable::Complete(SaveReport {
            done: text!(
                "{guest} is saved to {}: {sizes} in {seconds:.1} s; it was paused for \
                 {downtime_ms:.1} ms, and keeps running",
                self.file.display()
            ),
            guest: guest.clone(),
            file: self.file.clone(),
            bytes,
            volumes,
            downtime_ms,
            rounds: summary.rounds,
            seconds: (seconds * 10.0).round() / 10.0,
        }))
    }
}

/// Returns the owner of a running guest, and a new ID for the stream of its save.
fn new_stream(view: &ClusterView, name: &str) -> Result<(BoardId, StreamId)> {
    let id = view.guest_named(name)?;
    view.refuse_if_waiting(id)?;
    let guest = view.state.guest(id);
    let Some(guest) = guest.filter(|guest| guest.phase == Phase::Running) else {
        return Err(Code::Conflict.error(text!(
            "{name} is not running, and only a guest that runs is saved: see `hearth why {name}`"
        )));
    };
    let random = secret::random_number().code(Code::Failed)?;
    let stream = StreamId {
        guest: id,
        epoch: view.state.epoch(id),
        id: MigrationId::of_file(random),
    };
    Ok((guest.owner, stream))
}
