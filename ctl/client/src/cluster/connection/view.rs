//! The cluster at one instant: each board's report, and the cluster state of the board that is most up to date.

use std::time::Duration;

use cluster_proto::client::{Question, gather};
use cluster_proto::ids::{BoardId, BoardSet, Era, GuestId, GuestSet, Uid};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::progress::Progress;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::readiness::VolumeReport;
use cluster_proto::state::types::{DiskSummary, EventKind, Phase, Wanted};
use cluster_proto::wire::message::{Echo, Role, Status};
use cluster_proto::wire::note::Note;
use hearth_convert::client::StateReader;
use hearth_pack::FullClusterState;

use super::{Response, TIMEOUT};
use crate::{Client, Code, Result, Text};

/// How often a read of the cluster state starts over because the state has changed between its pages.
const MAX_READ_ATTEMPTS: usize = 50;

/// How often the boards are offered the time of day.
const TIME_SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// A board's report on itself and its peers.
#[derive(Clone, Debug)]
pub struct BoardReport {
    /// Its role, term, log position and lease.
    pub status: Status,
    /// Which peers it hears.
    pub echoes: Vec<Echo>,
    /// Optional further information.
    pub notes: Vec<Note>,
}

impl BoardReport {
    /// The digest of the settings with which it has booted; `None` for a witness.
    pub(crate) fn settings_digest(&self) -> Option<u64> {
        self.notes.iter().find_map(|note| match *note {
            Note::Package { settings, .. } if settings != 0 => Some(settings),
            _ => None,
        })
    }

    /// True if it could also start from another image or package.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        (self.notes.iter()).any(|it| {
            matches!(
                it,
                Note::Package {
                    is_on_trial: true,
                    ..
                }
            )
        })
    }

    /// True if it admits no further board, because it could start from a package that names none.
    pub(crate) fn runs_alone(&self) -> bool {
        let is_alone = |note: &Note| {
            matches!(
                note,
                Note::Package {
                    runs_alone: true,
                    ..
                }
            )
        };
        self.notes.iter().any(is_alone)
    }

    /// The format and free space of its disk, once it knows them.
    pub fn disk(&self) -> Option<DiskSummary> {
        self.notes.iter().find_map(|note| match note {
            Note::Disk { disk } => Some(*disk),
            _ => None,
        })
    }
}

/// The cluster as a client has seen it at one instant.
#[derive(Clone)]
pub struct ClusterView {
    /// The cluster state, as far as `source` has applied the log.
    pub state: Box<FullClusterState>,
    /// The era of that state. Re-forming a cluster starts a new one.
    pub era: Era,
    /// The board that the state was read from: the leader, if it answers.
    pub source: BoardId,
    /// The leader, if there is one.
    pub leader: Option<BoardId>,
    /// The reports of boards and witnesses, by number; `None` for those that did not answer.
    pub reports: Vec<Option<BoardReport>>,
    /// The progress of the migrations in flight, as their sources report it.
    pub migrations: Vec<(GuestId, Progress)>,
    /// The suspended guests.
    pub asleep: GuestSet,
    /// The manifest hash that a board reports if it was packed from the newest configuration.
    pub package: Option<u64>,
    /// When the view was taken, by the client's clock, in milliseconds since 1970.
    pub unix_ms: u64,
}

impl ClusterView {
    /// Returns true if `board` would have its votes and the cluster state after a restart.
    pub(crate) fn has_journal(&self, board: BoardId) -> bool {
        let disk = self.report(board).and_then(|it| it.disk());
        disk.is_some_and(|it| it.has_journal)
            || self.state.board(board).is_some_and(|it| it.witness)
    }

    /// The report of `board`, if it has answered.
    pub fn report(&self, board: BoardId) -> Option<&BoardReport> {
        self.reports.get(board.at())?.as_ref()
    }

    /// True if `board` reports other settings than `plan` has for it, such as another address.
    pub(crate) fn has_other_settings(&self, board: BoardId, plan: &hearth_pack::Plan) -> bool {
        let reported = self.report(board).and_then(BoardReport::settings_digest);
        reported
            .zip(plan.settings_digest(board))
            .is_some_and(|(has, wanted)| has != wanted)
    }

    /// Whether this view's state is the one that a board with this status has committed.
    pub(super) fn has(&self, status: &Status) -> bool {
        (status.era, status.commit) == (self.era, self.state.index)
    }

    /// Whether `board` answered, or another one that did hears it.
    pub fn is_heard(&self, board: BoardId) -> bool {
        let reported = self.reports.iter().flatten();
        let mut echoes = reported.flat_map(|report| &report.echoes);
        self.report(board).is_some() || echoes.any(|echo| echo.board == board && echo.heard)
    }

    /// Whether `board` has ever joined the cluster, even if it is offline now.
    pub(crate) fn has_ever_joined(&self, board: BoardId) -> bool {
        let entry = self.state.board(board);
        entry.is_some_and(|it| it.incarnation.0 != 0)
    }

    /// Which volumes of unplaced guests `board` reports as missing or unused.
    pub fn volume_report(&self, board: BoardId) -> VolumeReport {
        let mut report = VolumeReport::READY;
        for note in self.report(board).into_iter().flat_map(|it| &it.notes) {
            if let Note::Volumes { part } = note {
                report.merge(*part);
            }
        }
        report
    }

    /// What to do about a guest that has to run for a request, and does not.
    pub(crate) fn start_advice(&self, id: GuestId) -> Text {
        let name = self.guest_name(id);
        match self
            .state
            .guest(id)
            .is_some_and(|it| it.wanted == Wanted::Running)
        {
            true => text!("`hearth why {name}` says what it waits for"),
            false => text!("`hearth guest start {name}` starts it"),
        }
    }

    /// Whether `board` has answered.
    pub fn answers(&self, board: BoardId) -> bool {
        self.report(board).is_some()
    }

    /// Whether the guest has resumed from its standby in its present epoch, judging by the events that are still kept.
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

    /// Whether the guest of this name may be another than in an `earlier` view, or has got a board since then.
    pub fn has_new_instance(&self, name: &str, earlier: &Self) -> bool {
        let is_owned = |view: &Self| view.guest_named(name).is_ok_and(|id| view.is_owned(id));
        self.era != earlier.era
            || self
                .guest_uid(name)
                .is_some_and(|it| Some(it) != earlier.guest_uid(name))
            || is_owned(self) && !is_owned(earlier)
    }

    /// The ID of the guest that has this name.
    pub(crate) fn guest_uid(&self, name: &str) -> Option<Uid> {
        Some(self.state.guest(self.guest_named(name).ok()?)?.uid())
    }

    /// The memory that a guest sees, without its flash and overlays. It is 0 if there is no such guest.
    pub(crate) fn ram_mib(&self, guest: GuestId) -> u32 {
        self.state.definition(guest).ram_mib()
    }

    /// Whether a guest's group is about to delete it.
    pub fn is_retiring(&self, guest: GuestId) -> bool {
        self.state.groups().any(|it| it.1.retiring.has(guest))
    }

    /// Whether the guest has suspended itself.
    pub fn is_asleep(&self, guest: GuestId) -> bool {
        self.asleep.has(guest)
    }
}

impl Client {
    /// Fetches each board's report, by number.
    fn reports(&mut self) -> Result<Vec<Option<BoardReport>>> {
        let mut reports = Vec::new();
        for at in 0..self.outline.boards.len() {
            // A cluster has at most 16 boards, so the index fits.
            reports.push(self.peers(BoardId(at as u8))?);
        }
        if reports.iter().any(Option::is_none) {
            // The wait for a silent board was long enough for an election, so the earlier reports may be stale.
            for (at, report) in reports.iter_mut().enumerate() {
                if report.is_some() {
                    *report = self.peers(BoardId(at as u8))?;
                }
            }
        }
        Ok(reports)
    }

    /// Asks all boards for their reports, and reads the cluster state from the leader or the most up-to-date board.
    ///
    /// # Errors
    /// [`Code::Unreachable`] if no board answers; [`Code::Busy`] if the state keeps changing during the read.
    pub fn view(&mut self) -> Result<ClusterView> {
        let mut reports = self.reports()?;
        if self.search_link(&reports)? {
            reports = self.reports()?;
        }
        self.view_from(reports, None, BoardSet(0))
    }

    /// Completes a view from the boards' reports. The state of `previous` is reused if the source has no newer one.
    /// The boards in `late` have not answered this time: their reports are earlier ones, and they are asked nothing.
    pub(super) fn view_from(
        &mut self,
        mut reports: Vec<Option<BoardReport>>,
        previous: Option<&ClusterView>,
        late: BoardSet,
    ) -> Result<ClusterView> {
        let Some((source, mut leader)) = best_source(&reports, late) else {
            self.greet_earlier_releases()?;
            return Err(self.nobody_answers());
        };
        if self.time_sync_at.has_passed() && late.is_empty() {
            self.send_time(&reports)?;
            self.time_sync_at = self.deadline(TIME_SYNC_INTERVAL);
        }
        let status = reports[source.at()].as_ref().map(|it| &it.status);
        let (era, state) = match previous.filter(|view| status.is_some_and(|it| view.has(it))) {
            Some(view) => (view.era, view.state.clone()),
            None => self.read_state(source)?,
        };
        // The source's list of peers must be at least as new as its cluster state.
        if let Some(report) = self.peers(source)? {
            // It may have restarted since its first report, and then shows an earlier state.
            leader = leader.filter(|_| report.status.leader.is_some());
            reports[source.at()] = Some(report);
        }
        let moving = state.guests().filter_map(|(guest, _, it)| {
            let order = it.moving.as_ref()?;
            Some((guest, order.id, it.owner))
        });
        let moving: Vec<_> = moving.filter(|it| !late.has(it.2)).collect();
        let mut moves = Vec::new();
        for (guest, id, owner) in moving {
            let reported = self
                .migration_progress(owner, guest)?
                .filter(|reported| reported.id == id);
            moves.extend(reported.map(|reported| (guest, reported)));
        }
        let mut asleep = GuestSet::EMPTY;
        for (at, report) in reports.iter().enumerate() {
            // A cluster has at most 16 boards, so the index fits.
            let board = BoardId(at as u8);
            if let Some(previous) = previous.filter(|_| late.has(board)) {
                let owned = state.owned_by(board).map(|it| it.0);
                asleep = asleep | owned.filter(|it| previous.is_asleep(*it)).collect();
            } else if report.is_some() && state.owned_by(board).next().is_some() {
                asleep = asleep | self.asleep(board)?;
            }
        }
        tracing::debug!(
            from = self.board_name(source),
            index = state.index.0,
            leader = leader.map(|it| self.board_name(it)),
            "read the cluster state"
        );
        Ok(ClusterView {
            unix_ms: self.unix_ms(),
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

    /// Reads the cluster state from a board, page by page.
    pub(crate) fn read_state(&mut self, board: BoardId) -> Result<(Era, Box<FullClusterState>)> {
        // The protocol sends the following requests to the board that it has asked last.
        self.peers(board)?;
        let mut state = Box::new(FullClusterState::new());
        let mut earlier = self.translator.map(|_| StateReader::default());
        let mut from = Cursor::START;
        let mut started = 0;
        while started < MAX_READ_ATTEMPTS {
            started += usize::from(from == Cursor::START);
            let question = Question::Show { from };
            let Some(Response::Page(head, page)) = self.ask(question, TIMEOUT)? else {
                return Err(self.nobody_answers());
            };
            let next = match &mut earlier {
                Some(reader) => reader.gather(&head, &page),
                None => gather(&mut state, &head, &page),
            };
            match next {
                Some(next) => from = next,
                None => {
                    if earlier.is_some_and(|it| it.convert(&mut state).is_err()) {
                        return Err(self.unconvertible_state(board));
                    }
                    self.guard.observe(board, head.era, &state);
                    return Ok((head.era, state));
                }
            }
        }
        Err(Code::Busy.error("the cluster's state changes faster than it can be read: try again"))
    }
}

/// Returns the board to read the cluster state from, and the leader. The former is the leader of the newest term, or
/// else the board with the highest commit index.
fn best_source(
    reports: &[Option<BoardReport>],
    late: BoardSet,
) -> Option<(BoardId, Option<BoardId>)> {
    // A cluster has at most 16 boards, so the index fits.
    let numbered = reports.iter().enumerate();
    let answered = numbered.filter_map(|(at, it)| Some((BoardId(at as u8), &it.as_ref()?.status)));
    let answered: Vec<_> = answered.filter(|it| !late.has(it.0)).collect();
    let newest = |(_, status): &&(BoardId, &Status)| (status.era.generation, status.term);
    let leads = |status: &Status| status.role == Role::Leader;
    let leading = answered.iter().filter(|(_, status)| leads(status));
    if let Some((leader, _)) = leading.max_by_key(newest) {
        return Some((*leader, Some(*leader)));
    }
    let (source, status) = answered
        .iter()
        .max_by_key(|(_, status)| (status.era.generation, status.commit, status.term))?;
    // That board may follow a leader that this client cannot reach.
    Some((*source, status.leader))
}

impl Client {
    /// Queries a board's suspended guests; empty if it does not answer.
    fn asleep(&mut self, board: BoardId) -> Result<GuestSet> {
        let question = ServiceMessage::AskSuspended {};
        let reported = self.query(board, &question, |message| match message {
            ServiceMessage::Suspended { guests } => Some(guests),
            _ => None,
        });
        Ok(reported?.unwrap_or_default())
    }
}
