//! How a cluster is at one moment: what its boards say, which of them is believed, and the cluster state that this one
//! has.

use std::time::Duration;

use cluster_proto::client::{Question, gather};
use cluster_proto::ids::{BoardId, Era, GuestId};
use cluster_proto::service::progress::Progress;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::readiness::VolumeReport;
use cluster_proto::state::types::{EventKind, Phase};
use cluster_proto::wire::frame::{NEWEST, SERVICES_SINCE};
use cluster_proto::wire::message::{Echo, Role, Status};
use cluster_proto::wire::note::Note;
use hearth_common::report::Failure;
use hearth_pack::FullClusterState;
use lab_clock::Instant;

use super::super::clock::QUERIES_SINCE;
use super::{Response, Session, TIMEOUT};

/// How often a cluster state is begun to be read that moves on while it is read.
const MAX_READ_ATTEMPTS: usize = 50;
/// Boards are told the time of day again after so long.
const TIME_SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// What one board said of itself and of the others.
#[derive(Clone, Debug)]
pub struct BoardReport {
    /// Of itself.
    pub status: Status,
    /// Of the others.
    pub echoes: Vec<Echo>,
    /// What else it has to say. Older releases have no notes.
    pub notes: Vec<Note>,
}

/// What a cluster looks like at one moment.
pub struct ClusterView {
    /// What is agreed, as `source` knows it.
    pub state: Box<FullClusterState>,
    /// In which history.
    pub era: Era,
    /// Whose cluster state it is: the leader's, if it answers.
    pub source: BoardId,
    /// Who leads, if anybody does.
    pub leader: Option<BoardId>,
    /// What boards and witnesses said, by number; nothing of those that did not answer.
    pub reports: Vec<Option<BoardReport>>,
    /// How the moves go that are under way, as far as their sources tell.
    pub migrations: Vec<(GuestId, Progress)>,
    /// Guests that sleep, as far as their boards tell: a bit for each, by its number.
    pub asleep: u64,
    /// What boards that were packed from the newest description say of their package, if that is known.
    pub package: Option<u64>,
}

impl ClusterView {
    /// What `board` said, if it answered.
    pub fn report(&self, board: BoardId) -> Option<&BoardReport> {
        self.reports.get(board.at())?.as_ref()
    }

    /// Whether `board` answered, or another one that did hears it.
    pub fn is_heard(&self, board: BoardId) -> bool {
        let reported = self.reports.iter().flatten();
        let mut echoes = reported.flat_map(|report| &report.echoes);
        self.report(board).is_some() || echoes.any(|echo| echo.board == board && echo.heard)
    }

    /// What `board` said that its disk lacks for guests without an owner.
    pub fn volume_report(&self, board: BoardId) -> VolumeReport {
        let mut notes = self.report(board).into_iter().flat_map(|it| &it.notes);
        let text = notes.find_map(|note| match note {
            Note::Volumes { report } => Some(*report),
            _ => None,
        });
        text.unwrap_or(VolumeReport::READY)
    }

    /// Whether `board` answered, and knows what came with that version of the frames.
    pub fn supports(&self, board: BoardId, version: u8) -> bool {
        self.report(board)
            .is_some_and(|it| it.status.speaks >= version)
    }

    /// Whether a guest came to its board by going on from its standby there, as far as the cluster state remembers.
    pub fn has_failed_over(&self, guest: GuestId) -> bool {
        let survived = (EventKind::Continued, Some(guest), self.state.epoch(guest));
        let mut events = self.state.events.iter();
        events.any(|it| (it.what, it.guest, it.epoch) == survived)
    }

    /// Whether a board has a guest: it starts, runs or stops there.
    pub fn is_owned(&self, guest: GuestId) -> bool {
        (self.state.guest(guest)).is_some_and(|it| it.phase != Phase::Unowned)
    }

    /// The board that has a guest, if one has it.
    pub fn owner(&self, guest: GuestId) -> Option<BoardId> {
        let owned = self.state.guest(guest).filter(|_| self.is_owned(guest));
        owned.map(|it| it.owner)
    }

    /// Whether a guest's group is about to delete it.
    pub fn is_retiring(&self, guest: GuestId) -> bool {
        self.state.groups().any(|it| it.1.retiring.has(guest))
    }

    /// Whether a guest sleeps.
    pub fn is_asleep(&self, guest: GuestId) -> bool {
        self.asleep >> guest.0 & 1 != 0
    }
}

impl Session {
    /// What each board says, by number.
    fn reports(&mut self) -> Result<Vec<Option<BoardReport>>, Failure> {
        let mut reports = Vec::new();
        for at in 0..self.outline.boards.len() {
            // A description has at most 16.
            reports.push(self.peers(BoardId(at as u8))?);
        }
        if reports.iter().any(Option::is_none) {
            // To wait for a lost board took long enough for another to lead since.
            for (at, report) in reports.iter_mut().enumerate() {
                if report.is_some() {
                    *report = self.peers(BoardId(at as u8))?;
                }
            }
        }
        Ok(reports)
    }

    /// Asks everybody, and reads the cluster state of the leader, or of whoever knows most.
    ///
    /// # Errors
    /// Nobody answers.
    pub fn view(&mut self) -> Result<ClusterView, Failure> {
        let mut reports = self.reports()?;
        let Some((source, leader)) = best_source(&reports) else {
            return Err(self.nobody_answers());
        };
        if Instant::now() >= self.time_sync_at {
            self.send_time(&reports)?;
            self.time_sync_at = Instant::now() + TIME_SYNC_INTERVAL;
        }
        let (era, state) = self.read_state(source)?;
        // Whom it hears has to be as new as what is agreed.
        if let Some(report) = self.peers(source)? {
            reports[source.at()] = Some(report);
        }
        let moving = state.guests().filter_map(|(guest, _, it)| {
            let order = it.moving.as_ref()?;
            Some((guest, order.id, it.owner))
        });
        let moving: Vec<_> = moving.collect();
        let mut moves = Vec::new();
        for (guest, id, owner) in moving {
            let reported = self
                .migration_progress(owner, guest)?
                .filter(|reported| reported.id == id);
            moves.extend(reported.map(|reported| (guest, reported)));
        }
        let mut asleep = 0;
        for (at, report) in reports.iter().enumerate() {
            // A description has at most 16.
            let board = BoardId(at as u8);
            let speaks = report.as_ref().map_or(0, |report| report.status.speaks);
            if speaks >= QUERIES_SINCE && state.owned_by(board).next().is_some() {
                asleep |= self.asleep(board)?;
            }
        }
        Ok(ClusterView {
            asleep,
            package: self.outline.lock.package(),
            migrations: moves,
            state,
            era,
            source,
            leader,
            reports,
        })
    }

    /// The cluster state, as that board knows it.
    fn read_state(&mut self, board: BoardId) -> Result<(Era, Box<FullClusterState>), Failure> {
        // Whoever was asked last is asked first.
        let report = self.peers(board)?;
        let speaks = report.map_or(0, |report| report.status.speaks);
        let mut state = Box::new(FullClusterState::new());
        let mut from = Cursor::START;
        let mut started = 0;
        while started < MAX_READ_ATTEMPTS {
            started += usize::from(from == Cursor::START);
            let question = match speaks {
                SERVICES_SINCE.. => Question::ShowFor {
                    version: NEWEST,
                    from,
                },
                QUERIES_SINCE => Question::ShowAll { from },
                _ => Question::Show { from },
            };
            let Some(Response::Page(head, page)) = self.ask(question, TIMEOUT)? else {
                return Err(self.nobody_answers());
            };
            match gather(&mut state, &head, &page) {
                Some(next) => from = next,
                None => return Ok((head.era, state)),
            }
        }
        Err(Failure::Trouble(
            "the cluster's state changes faster than it can be read: try again".into(),
        ))
    }
}

/// Whose cluster state is to be believed, and who leads: the leader of the newest term, or else whoever knows most.
fn best_source(reports: &[Option<BoardReport>]) -> Option<(BoardId, Option<BoardId>)> {
    // A description has at most 16.
    let numbered = reports.iter().enumerate();
    let answered = numbered.filter_map(|(at, it)| Some((BoardId(at as u8), &it.as_ref()?.status)));
    let answered: Vec<_> = answered.collect();
    let newest = |(_, status): &&(BoardId, &Status)| (status.era.generation, status.term);
    let leads = |status: &Status| status.role == Role::Leader;
    let leading = answered.iter().filter(|(_, status)| leads(status));
    if let Some((leader, _)) = leading.max_by_key(newest) {
        return Some((*leader, Some(*leader)));
    }
    let (source, status) = answered
        .iter()
        .max_by_key(|(_, status)| (status.era.generation, status.commit, status.term))?;
    // One that this tool does not reach.
    Some((*source, status.leader))
}
