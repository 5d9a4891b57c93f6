//! Orders, and waiting for what follows from them.

use std::fmt;
use std::io::Write as _;
use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId, Term};
use cluster_proto::placement::{Verdict, verdict_in_class, verdict_live};
use cluster_proto::state::types::{Class, Command, Entry, Operation, Outcome, RequestId};
use cluster_proto::wire::frame::VERSION_6;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::Failure;
use hearth_pack::FullClusterState;
use lab_clock::Instant;
use serde::Serialize;

use super::session::{ClusterView, Session};
use super::words;

/// Between two looks at what was ordered.
pub const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// What an order has come to.
#[derive(Debug, Serialize)]
pub struct Done {
    /// In words.
    pub done: String,
    /// Whether what was waited for has come about; nothing if nobody waited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete: Option<bool>,
    /// What is still to come.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
}

impl Done {
    /// Nobody waited.
    pub fn new(done: impl Into<String>) -> Self {
        Self {
            done: done.into(),
            complete: None,
            waits_for: Vec::new(),
        }
    }
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)?;
        self.waits_for
            .iter()
            .try_for_each(|wait| writeln!(f, "  {wait}"))
    }
}

/// Operations that the cluster is expected to accept.
#[derive(Debug)]
pub struct Batch {
    /// What to tell the user once they are carried out.
    pub summary: String,
    /// What they destroy, for the user to confirm first.
    pub destroys: Vec<String>,
    /// The operations, in order.
    pub operations: Vec<Operation>,
}

impl Batch {
    /// A plan that changes nothing.
    pub fn new(summary: String) -> Self {
        Self {
            summary,
            destroys: Vec::new(),
            operations: Vec::new(),
        }
    }

    /// A plan whose operations have succeeded on a copy of the cluster state.
    ///
    /// # Errors
    /// Why the cluster would refuse one of them.
    pub fn checked(
        view: &ClusterView,
        summary: String,
        operations: Vec<Operation>,
    ) -> Result<Self, Failure> {
        let mut state = view.state.clone();
        for operation in &operations {
            rehearse(&mut state, operation.clone())?;
        }
        Ok(Self {
            operations,
            ..Self::new(summary)
        })
    }

    /// Carries it out, and returns its summary.
    ///
    /// # Errors
    /// The cluster refuses, or nobody answers.
    pub fn execute(self, client: &mut Session) -> Result<String, Failure> {
        for operation in self.operations {
            submit(client, operation)?;
        }
        Ok(self.summary)
    }
}

/// Has `operation` carried out; the number of what was made.
///
/// # Errors
/// It was refused, or nobody answers.
pub fn submit(client: &mut Session, operation: Operation) -> Result<u16, Failure> {
    accepted(client.propose(operation)?)
}

/// The number in an outcome that is good.
///
/// # Errors
/// It was refused.
pub fn accepted(outcome: Outcome) -> Result<u16, Failure> {
    match outcome {
        Outcome::Done { number } => Ok(number),
        Outcome::Refused { why } => Err(Failure::Trouble(format!(
            "the cluster refuses: {}",
            words::denied(why)
        ))),
    }
}

/// Whether the cluster would take an order, as far as that look tells.
///
/// # Errors
/// Why not.
pub fn would_accept(view: &ClusterView, operation: &Operation) -> Result<(), Failure> {
    rehearse(&mut view.state.clone(), operation.clone()).map(drop)
}

/// Applies an operation to a private copy of the cluster state, and returns the number of what was made.
///
/// # Errors
/// Why the cluster would refuse it.
pub fn rehearse(state: &mut FullClusterState, operation: Operation) -> Result<u16, Failure> {
    let id = RequestId {
        operator: 0,
        // A request that the cluster state has answered before is not applied again.
        request: state.index.0,
    };
    let entry = Entry {
        term: Term(0),
        decree: Command::Operate { id, operation },
    };
    match state.apply(state.index.next(), &entry) {
        Some((_, outcome)) => accepted(outcome),
        None => Ok(0),
    }
}

/// Sees to it that a guest can go on on a board with fewer cores than it has vCPUs, if that is all that keeps it from
/// `to`, or from every other board: one that runs, or one that was `saved` on a board of that class. Boards of the last
/// release know no such thing: an order that they do not know either has to come first, and keeps them out from then
/// on. So it is given only while every board and witness answers, and knows it.
///
/// # Errors
/// Nobody answers.
pub fn share_cores(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
    (to, saved): (Option<BoardId>, Option<&Class>),
) -> Result<(), Failure> {
    let all_know = view.state.boards().all(|it| view.supports(it.0, VERSION_6));
    if all_know && waits_for_cores(view, guest, (to, saved)) {
        let edition = view.state.terms.edition;
        client.propose(Operation::Follow { edition })?;
    }
    Ok(())
}

fn waits_for_cores(
    view: &ClusterView,
    guest: GuestId,
    (to, saved): (Option<BoardId>, Option<&Class>),
) -> bool {
    let owner = view.state.guest(guest).map(|guest| guest.owner);
    let owner = owner.filter(|_| saved.is_none());
    let boards = view.state.boards().map(|it| it.0);
    let asked = boards.filter(|board| Some(*board) != owner && to.is_none_or(|to| to == *board));
    let verdicts: Vec<_> = asked
        .map(|board| match saved {
            Some(class) => verdict_in_class(&view.state, guest, class, board),
            None => verdict_live(&view.state, guest, board),
        })
        .collect();
    let fits = |it: &Verdict| matches!(it, Verdict::Fits { .. });
    let lacks = |it: &Verdict| matches!(it, Verdict::Cores { .. });
    verdicts.iter().any(lacks) && !verdicts.iter().any(fits)
}

/// How a wait ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Waited {
    /// Nothing is left.
    Complete,
    /// Ctrl-C, with what was left.
    Cancelled(Vec<String>),
    /// Too long, with what was left.
    TimedOut(Vec<String>),
}

/// Waits until `left` says that nothing is left, saying on standard error what is, whenever that changes.
///
/// # Errors
/// The way to the boards is broken.
pub fn wait_until(
    client: &mut Session,
    interrupt: &Interrupt,
    timeout: Option<Duration>,
    pending: &mut dyn FnMut(&ClusterView) -> Vec<String>,
) -> Result<Waited, Failure> {
    wait_asking(client, interrupt, timeout, &mut |_, view| Ok(pending(view)))
}

/// The same, for a `left` that has to ask boards.
///
/// # Errors
/// Those of `left`.
pub fn wait_asking(
    client: &mut Session,
    interrupt: &Interrupt,
    timeout: Option<Duration>,
    pending: &mut impl FnMut(&mut Session, &ClusterView) -> Result<Vec<String>, Failure>,
) -> Result<Waited, Failure> {
    wait_for(interrupt, timeout, &mut || match client.view() {
        Ok(view) => pending(client, &view),
        Err(Failure::Trouble(trouble)) => Ok(vec![trouble]),
        Err(other) => Err(other),
    })
}

/// The same, whoever is asked what is left.
///
/// # Errors
/// Those of `left`.
pub fn wait_for(
    interrupt: &Interrupt,
    timeout: Option<Duration>,
    pending: &mut dyn FnMut() -> Result<Vec<String>, Failure>,
) -> Result<Waited, Failure> {
    let started = Instant::now();
    let mut text: Vec<String> = Vec::new();
    loop {
        let now = pending()?;
        if now.is_empty() {
            return Ok(Waited::Complete);
        }
        if now != text {
            for wait in now.iter().filter(|wait| !text.contains(wait)) {
                // Nobody may be reading.
                let _ = writeln!(std::io::stderr(), "  {wait}");
            }
            text = now;
        }
        if timeout.is_some_and(|timeout| started.elapsed() > timeout) {
            return Ok(Waited::TimedOut(text));
        }
        if interrupt.wait(POLL_INTERVAL) {
            return Ok(Waited::Cancelled(text));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::scene::{ALPHA, BETA, GAMMA, Scene, WEB};
    use super::*;

    #[test]
    fn a_guest_waits_for_cores_only_where_nothing_else_would_do() {
        let mut scene = Scene::new();
        let web = scene.0.state.guests[WEB.at()].guest.as_mut();
        web.expect("nobody deletes it").spec.vcpus = 2;
        for board in [ALPHA, BETA] {
            scene.board(board).capacity.cores = 1;
        }
        let waits = |scene: &Scene, to| waits_for_cores(&scene.0, WEB, (to, None));
        assert!(waits(&scene, Some(BETA)) && !waits(&scene, None));
        let saved = (Some(ALPHA), Some(&Class::NONE));
        assert!(waits_for_cores(&scene.0, WEB, saved));
        scene.board(GAMMA).capacity.cores = 1;
        assert!(waits(&scene, None));
        scene.submit(Operation::Follow { edition: 0 });
        assert!(!waits(&scene, None) && !waits(&scene, Some(BETA)));
        scene.migrate(BETA);
    }
}
