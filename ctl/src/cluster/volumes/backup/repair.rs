//! What a snapshot, an export or a save does when the board finds a damaged block.

use cluster_proto::ids::BoardId;
use el2_hyp::volume::Label;
use hearth_common::report::{Answer, Failure};
use hearth_pack::print_notes;

use super::source;
use crate::cluster::damage::{self, Damage};
use crate::cluster::reach::Target;
use crate::cluster::session::{ClusterView, Session};
use crate::cluster::volumes::carry_out::is_disk_failure;
use crate::cluster::volumes::compare;

/// A refusal names this many damaged places, and counts the rest.
const NAMED: usize = 3;

/// A board has given up reading volumes.
pub struct Unreadable {
    /// Where they are damaged, and what to do.
    pub why: String,
    /// One of them, if its guest runs with another copy in sync: `volume check` can then repair them all.
    repairable: Option<Label>,
}

/// What a command comes to that reads volumes, unless it fails for another reason.
pub type Attempt<T> = Result<T, Unreadable>;

/// The unrepaired damage that a board reports of these volumes.
///
/// # Errors
/// The network is broken.
pub fn damage_of(
    client: &mut Session,
    view: &ClusterView,
    board: BoardId,
    names: &[Label],
) -> Result<Vec<Damage>, Failure> {
    let mut findings = damage::ask(client, view, board)?
        .unwrap_or_default()
        .findings;
    findings.retain(|it| {
        it.is_unrepaired()
            && names
                .iter()
                .any(|name| it.volume.as_deref() == Some(name.as_str()))
    });
    Ok(findings)
}

/// Tells damage from other failures in the `result` of a job that read these volumes on a board.
///
/// # Errors
/// The other failures.
pub fn diagnose<T>(
    client: &mut Session,
    (board, names): (BoardId, &[Label]),
    result: Result<T, Failure>,
) -> Result<Attempt<T>, Failure> {
    let failure = match result {
        Err(failure) if is_disk_failure(&failure) => failure,
        other => return other.map(Ok),
    };
    let view = client.view()?;
    let findings = damage_of(client, &view, board, names)?;
    let is_replicated = |name: &&Label| {
        let mut users = source::users(&view, name, board).into_iter();
        users.any(|guest| view.state.replicas(guest).is_some())
    };
    let replicated = names.iter().find(is_replicated);
    let damaged = findings.first().and_then(|it| it.volume.as_deref());
    // A replica's block may also fail a checksum that a power cut has left stale, which is not reported as damage.
    let Some(name) = damaged.or(replicated.or(names.first()).map(Label::as_str)) else {
        return Err(failure);
    };
    let mut places: Vec<_> = findings.iter().take(NAMED).map(Damage::location).collect();
    match findings.len() {
        0 => places.push(format!(
            "a block of volume {name} cannot be verified, or the disk has failed"
        )),
        1..=NAMED => {}
        all => places.push(format!("and {} more places", all - NAMED)),
    }
    let check = replicated.map_or_else(String::new, |_| {
        format!("While its guest runs, `hearth volume check {name}` repairs it from a good copy, if there is one. ")
    });
    let repairable = replicated.filter(|name| {
        let writer = source::writer(&view, name, &vec![(board, 0)]);
        writer.is_some_and(|it| view.state.in_sync(it.0).iter().count() > 1)
    });
    Ok(Err(Unreadable {
        why: format!(
            "nothing was copied, because {} has found damage: {}. {check}`hearth volume export {name} FILE --salvage` copies the volume as it is",
            view.board_name(board),
            places.join(", "),
        ),
        repairable: repairable.cloned(),
    }))
}

/// Runs a command. If it meets damage that another copy may repair, has that done, and runs it once more.
///
/// # Errors
/// The command's, or the damage that remains.
pub fn with_repair(
    target: &Target,
    mut command: impl FnMut(&mut Session) -> Result<Attempt<Answer>, Failure>,
) -> Result<Answer, Failure> {
    let mut attempt = |repairable: &mut Option<Label>| {
        target.order(|client| {
            command(client)?.map_err(|unreadable| {
                *repairable = unreadable.repairable;
                Failure::Trouble(unreadable.why)
            })
        })
    };
    let mut repairable = None;
    let first = attempt(&mut repairable);
    let Some(name) = repairable else { return first };
    print_notes([format!(
        "a block fails its checksum: checking {name} against its other copies, then trying again"
    )]);
    match compare::check(target, &name, false) {
        Ok(_) | Err(Failure::Found(_)) => attempt(&mut None),
        Err(Failure::Trouble(why)) => {
            print_notes([why]);
            first
        }
        Err(other) => Err(other),
    }
}
