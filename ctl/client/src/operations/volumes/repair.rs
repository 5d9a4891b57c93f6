//! What a snapshot, an export or a save does when the board finds a damaged block.

use cluster_proto::ids::BoardId;
use hearth_common::plural::counted;
use storage::VolumeName;

use super::check::CheckRequest;
use super::disks::{VolumeCopy, no_volume};
use super::source;
use crate::operations::boards::damage::{self, Damage};
use crate::plan::executor::{Effects, Request, recheck};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Error, Plan as _, Result, Text, Wait};

/// An error lists this many damaged locations, and counts the rest.
const MAX_LISTED: usize = 3;

/// A board has aborted reading volumes because they are damaged.
pub struct Unreadable {
    /// Says where they are damaged, and what to do.
    pub error: Error,
    /// One of them, if its guest runs with another copy in sync. Checking it can then repair them all.
    repairable: Option<VolumeName>,
}

/// The result of reading volumes, as far as it depends on damage. Other failures are an outer error.
pub type Attempt<T> = Result<T, Unreadable>;

/// The unrepaired damage that a board reports of these volumes and their snapshots.
pub fn damage_of(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    names: &[VolumeName],
) -> Result<Vec<Damage>> {
    let mut findings = damage::ask(client, view, board)?
        .unwrap_or_default()
        .findings;
    findings.retain(|it| {
        let volume = it.volume.as_deref().and_then(volume_of);
        it.is_unrepaired() && names.iter().any(|name| volume == Some(name.as_str()))
    });
    Ok(findings)
}

/// A board reports a snapshot's damage as `VOLUME@SNAPSHOT`.
fn volume_of(dataset: &str) -> Option<&str> {
    dataset.split('@').next()
}

/// Separates damage from other errors in the `result` of a job that read these volumes on `board`.
pub fn diagnose<T>(
    client: &mut Client,
    board: BoardId,
    names: &[VolumeName],
    result: Result<T>,
) -> Result<Attempt<T>> {
    let error = match result {
        Err(error) if error.code == Code::DiskFailed => error,
        other => return other.map(Ok),
    };
    let view = client.view()?;
    let findings = damage_of(client, &view, board, names)?;
    let is_replicated = |name: &&VolumeName| {
        let mut users = source::users(&view, name, board).into_iter();
        users.any(|guest| view.state.replicas(guest).is_some())
    };
    let replicated = names.iter().find(is_replicated);
    let damaged = findings
        .first()
        .and_then(|it| volume_of(it.volume.as_deref()?));
    // A replica's block may also fail a checksum that a power cut has left stale, which is not reported as damage.
    let Some(name) = damaged.or(replicated.or(names.first()).map(VolumeName::as_str)) else {
        return Err(error);
    };
    let mut places: Vec<_> = findings
        .iter()
        .take(MAX_LISTED)
        .map(Damage::location)
        .collect();
    match findings.len() {
        0 => places.push(format!(
            "a block of volume {name} cannot be verified, or the disk has failed"
        )),
        1..=MAX_LISTED => {}
        all => places.push(format!("and {}", counted(all - MAX_LISTED, "more place"))),
    }
    let check = replicated.map_or_else(Text::default, |_| {
        text!("`hearth volume check {name}` repairs it from a good copy, if there is one. ")
    });
    let repairable = replicated.filter(|name| {
        let writer = source::writer(&view, name, board);
        writer.is_some_and(|it| view.state.in_sync(it.0).iter().count() > 1)
    });
    Ok(Err(Unreadable {
        error: Code::Damaged.error(text!(
            "nothing was copied, because {} has found damage: {}. {check}`hearth volume \
             export {name} FILE --salvage` copies the volume as it is",
            view.board_name(board),
            places.join(", "),
        )),
        repairable: repairable.cloned(),
    }))
}

/// Runs `job` on one copy after another, until one is not damaged.
pub fn first_sound<T>(
    client: &mut Client,
    name: &VolumeName,
    copies: &[VolumeCopy],
    mut job: impl FnMut(&mut Client, VolumeCopy) -> Result<T>,
) -> Result<Attempt<T>> {
    let (&copy, others) = copies.split_first().ok_or_else(|| no_volume(name))?;
    let result = job(client, copy);
    match diagnose(client, copy.board, std::slice::from_ref(name), result)? {
        Err(_) if !others.is_empty() => {
            let board = client.board_name(copy.board);
            client.note(format!(
                "the copy of {name} on {board} fails its checksums: reading another one"
            ));
            first_sound(client, name, others, job)
        }
        attempt => Ok(attempt),
    }
}

/// Runs an operation. If it meets damage that another copy may repair, repairs that and runs it once more.
pub fn with_repair<R: Request, T>(
    client: &mut Client,
    request: &R,
    (found, approved): (R::Found, &Effects),
    mut operation: impl FnMut(&mut Client, R::Found) -> Result<Attempt<T>>,
) -> Result<T> {
    let unreadable = match operation(client, found)? {
        Ok(answer) => return Ok(answer),
        Err(unreadable) => unreadable,
    };
    let Some(name) = unreadable.repairable else {
        return Err(unreadable.error);
    };
    client.note(format!(
        "a block fails its checksum: checking {name} against its other copies, then trying again"
    ));
    let check = CheckRequest {
        name: name.to_string(),
        repair: false,
        wait: Wait::Unlimited,
    };
    if let Err(error) = Planned::lossless(check).execute(client) {
        client.note(error.message);
        return Err(unreadable.error);
    }
    let found = recheck(client, request, approved)?;
    operation(client, found)?.map_err(|it| it.error)
}
