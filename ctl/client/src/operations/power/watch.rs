//! Follows a shutdown through the cluster's state, until the boards no longer answer.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, GuestId, Index};
use cluster_proto::state::types::{EventKind, Reason, ShutdownStage};

use super::{ClusterShutdownReport, UncleanGuest, order, preview};
use crate::cluster::words;
use crate::operations::guests::stopping;
use crate::{ClusterView, Code, Done, Result, Text};

pub(crate) struct Watch {
    /// The log index before the command.
    since: Index,
    /// True once a view has shown that all guests have ended. Only then does silence mean that the boards have halted.
    has_seen_halt: bool,
    /// True if the boards are to restart by themselves.
    boards_wake: bool,
    /// Why guests did not shut down, by name.
    unclean: BTreeMap<String, String>,
    /// The boards that were not in the cluster in the last view from before the others began to halt.
    absent: Vec<String>,
}

impl Watch {
    /// `view` is from before the command.
    pub fn new(view: &ClusterView, boards_wake: bool) -> Self {
        Self {
            since: view.state.index,
            has_seen_halt: false,
            boards_wake,
            unclean: BTreeMap::new(),
            absent: absent_boards(view),
        }
    }

    /// What is still pending, given the outcome of an attempt to view the cluster.
    ///
    /// # Errors
    /// The shutdown has ended before the boards began to halt.
    pub fn poll(&mut self, view: Result<ClusterView>) -> Result<Vec<Text>> {
        let view = match view {
            Ok(view) => view,
            Err(error) if self.has_seen_halt && error.code == Code::Unreachable => {
                return Ok(Vec::new());
            }
            Err(error) => return Ok(vec![error.message]),
        };
        let has_resumed = self.read_events(&view);
        let state = &view.state;
        match state.shutdown_stage() {
            // The boards have woken between two polls.
            None if has_resumed && self.has_seen_halt && self.boards_wake => Ok(Vec::new()),
            None if has_resumed => Err(Code::Conflict.error(text!(
                "the shutdown was cancelled, or the boards have restarted: see `hearth events`"
            ))),
            None => Ok(vec![text!(
                "{} has not heard of the shutdown",
                view.board_name(view.source)
            )]),
            Some(ShutdownStage::Guests) => {
                self.absent = absent_boards(&view);
                let guests = state.owned_guests().iter();
                Ok(guests.map(|it| guest_progress(&view, it)).collect())
            }
            Some(ShutdownStage::Boards) => {
                // A board that has rebooted is fenced, and does not halt.
                let is_on = |board: &BoardId| {
                    let entry = state.board(*board);
                    view.is_heard(*board)
                        && view.is_member(*board)
                        && entry.is_some_and(|it| !it.witness)
                };
                let on = state.board_set().iter().filter(is_on);
                Ok(on
                    .map(|it| text!("{} is flushing its disk and halting", view.board_name(it)))
                    .collect())
            }
        }
    }

    /// Returns true if the shutdown has ended.
    fn read_events(&mut self, view: &ClusterView) -> bool {
        self.has_seen_halt |= view.state.shutdown_stage() == Some(ShutdownStage::Boards);
        for event in view.state.events.iter().filter(|it| it.index > self.since) {
            let why = match (event.what, event.cause()) {
                (EventKind::ClusterResumed, _) => return true,
                (EventKind::ButtonIgnored, _) => {
                    "it did not shut down in time, so its plug was pulled"
                }
                (EventKind::ButtonMissing, _) => "it has no power button, so its plug was pulled",
                (EventKind::Left, Reason::ShutDown | Reason::PoweredOff) => continue,
                (EventKind::Left, reason) => words::reason(reason),
                _ => continue,
            };
            let guest = self.unclean.entry(event.name.to_string());
            guest.or_insert_with(|| why.into());
        }
        false
    }

    /// The sentence for a wait that has ended early.
    pub fn unfinished_text(&self) -> Text {
        match self.has_seen_halt {
            true => "all guests have ended, but not all boards have halted:".into(),
            false => {
                text!(
                    "the cluster has not shut down yet. It continues by itself, unless `hearth shutdown --cancel` \
                     stops it:"
                )
            }
        }
    }

    pub fn report(self, done: Done) -> ClusterShutdownReport {
        let unclean = self.unclean.into_iter();
        ClusterShutdownReport {
            done,
            unclean: unclean
                .map(|(guest, why)| UncleanGuest { guest, why })
                .collect(),
            absent: self.absent,
        }
    }
}

fn absent_boards(view: &ClusterView) -> Vec<String> {
    let (_, absent) = preview::boards(view);
    absent.iter().map(|it| view.board_name(it)).collect()
}

fn guest_progress(view: &ClusterView, id: GuestId) -> Text {
    let (state, name) = (&view.state, view.guest_name(id));
    let before = order::ending_before(state, id);
    stopping::progress(view, id).unwrap_or_else(|| match before.is_empty() {
        true => text!("{name} is stopping"),
        false => text!("{name} shuts down after {}", order::names(state, before)),
    })
}
