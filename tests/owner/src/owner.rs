//! The owner of one cluster: makes requests, waits until all is well, and has the oracle check each result.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use hearth_client::ids::TroubleId;
use hearth_client::{Advice, Trouble};
use test_boards::FakeDisk;

use crate::converted;
use crate::coverage::{Pairs, State};
use crate::facts::{Facts, Guest, Mac};
use crate::folder::{self, Folder};
use crate::oracle::{Contents, Oracle, Rule, Violation};
use crate::rack::{self, BOARD_NAMES, Mishap, Rack};
use crate::terminal::{Refusal, Terminal, list, run_parsed};

/// How long a cluster without a fault may take to get well, with the help of its own advice.
const RECOVERY: Duration = Duration::from_secs(150);
/// The owner turns to the advice after each such period of trouble.
const ADVICE_INTERVAL: Duration = Duration::from_secs(40);
/// How many different refusals of one request the owner follows, or troubles in a row.
pub const MAX_ADVICE_ROUNDS: usize = 4;
/// How long the cluster gets to react while a board is off or a pool is full.
const REACTION: Duration = Duration::from_secs(6);
/// How long a guest that should make progress may take for one request.
pub const IO_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for one that may be stuck.
const DOUBTFUL_IO_TIMEOUT: Duration = Duration::from_secs(2);

/// The option for commands that may start a guest. With these boards' `failover_timeout`, a start waits up to 60 s for
/// an absent copy after a power cut.
pub const START_TIMEOUT: &str = "--timeout 90";

/// Why a step has ended early.
pub enum Stop {
    /// It needs something that the cluster does not have now, and has changed nothing.
    Inapplicable,
    Violation(Violation),
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

pub type Outcome<T = ()> = Result<T, Stop>;

/// Ends a step as inapplicable unless `condition` holds.
pub fn require(condition: bool) -> Outcome {
    condition.then_some(()).ok_or(Stop::Inapplicable)
}

/// A fault that lasts until a later step ends it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub board: usize,
    pub kind: FaultKind,
    /// The cluster was not well when it began, so its board may have the only current copy of a guest.
    pub is_untimely: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Off,
    OffForLong,
    Full,
}

/// What is known about the step in progress.
#[derive(Default)]
pub struct Step {
    pub kind: &'static str,
    /// The state of the guest that it is about.
    pub guest_state: Option<State>,
    /// The guests that may be gone afterwards.
    pub may_delete: Vec<Mac>,
    /// The state that the previous step has left, such as a card that was just replaced.
    pub aftermath: Option<State>,
    /// The same for the next step.
    pub leaves: Option<State>,
    /// What is to happen during its next request.
    pub mishap: Option<(Mishap, u32)>,
    /// A mishap has struck, so a request may have failed halfway.
    pub is_disturbed: bool,
}

pub struct Owner {
    pub dice: fastrand::Rng,
    pub terminal: Terminal,
    pub folder: Folder,
    pub oracle: Oracle,
    pub pairs: Pairs,
    pub step: Step,
    /// They are on different boards.
    pub faults: Vec<Fault>,
    /// Nothing has happened since the cluster was last found well, or had reacted to its `faults`.
    pub is_settled: bool,
    pub has_backups: bool,
    pub has_template: bool,
    /// An image of each board's card from some earlier time.
    pub old_cards: BTreeMap<usize, FakeDisk>,
    /// The boards that have got theirs back.
    pub restored_cards: BTreeSet<usize>,
    /// The contents of guests' snapshots, backups and saved files, by the guest and the snapshot's name.
    pub kept: BTreeMap<(Mac, String), Contents>,
    /// The name of a guest that was deleted, which the next new guest takes, and whether its volume was kept.
    pub freed_name: Option<(String, bool)>,
    /// The boards that were drained on advice, until the request for which that was has ended.
    pub drained: Vec<String>,
    /// How often each guest that has no reason to reboot has booted.
    boots: BTreeMap<Mac, u32>,
    /// The names that renamed guests have had, and that no guest has now.
    pub former_names: Vec<String>,
    names_used: u32,
}

impl Owner {
    /// Sets up a folder below `root`, and boots its one board, or those of a cluster that `is_converted`.
    pub fn new(root: &Path, has_backups: bool, is_converted: bool, uptime: Duration) -> Self {
        let (folder, mut old_cards) = (Folder::create(root, has_backups), BTreeMap::new());
        let cards = if is_converted {
            let cards = converted::unpack();
            old_cards.extend(cards.iter().map(FakeDisk::image).enumerate());
            cards
        } else {
            folder::append(&folder::guest_table(
                "first",
                folder::Source::Empty,
                1,
                false,
            ));
            vec![rack::blank_card()]
        };
        let mut terminal = Terminal::new();
        let packages = BOARD_NAMES[..cards.len()].iter().map(|board| {
            let pack = terminal.parse(&format!("pack cluster.toml --board {board} -o boot.cpio"));
            run_parsed(&pack.expect("it parses")).expect("the first configuration is valid");
            std::fs::read("boot.cpio").expect("it was packed")
        });
        Rack::boot(packages.collect(), cards, uptime);
        rack::sleep(REACTION);
        if !is_converted {
            let volume = terminal.run("volume create first-data --size 2M");
            volume.expect("an empty pool takes a volume");
        }
        Self {
            dice: fastrand::Rng::with_seed(0),
            terminal,
            folder,
            oracle: Oracle::new(),
            pairs: Pairs::default(),
            step: Step::default(),
            faults: Vec::new(),
            is_settled: false,
            has_backups,
            has_template: false,
            old_cards,
            restored_cards: BTreeSet::new(),
            kept: BTreeMap::new(),
            freed_name: None,
            drained: Vec::new(),
            boots: BTreeMap::new(),
            former_names: Vec::new(),
            names_used: 0,
        }
    }

    /// A name that nothing has had before.
    pub fn new_name(&mut self, stem: &str) -> String {
        self.names_used += 1;
        format!("{stem}{}", self.names_used)
    }

    pub fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Outcome<T> {
        let mut choices = Vec::from_iter(choices);
        require(!choices.is_empty())?;
        Ok(choices.swap_remove(self.dice.usize(..choices.len())))
    }

    /// Chooses the guest that this step is about.
    pub fn pick_guest(&mut self, suits: impl Fn(&Guest) -> bool) -> Outcome<Guest> {
        let guest = self.pick(Facts::read().guests.into_iter().filter(suits))?;
        let state = match guest.is_wanted {
            _ if guest.has_pending_changes => State::PendingChanges,
            true => State::Running,
            false if guest.boots() == 0 => State::NeverStarted,
            false => State::Stopped,
        };
        self.step.guest_state = Some(state);
        Ok(guest)
    }

    /// The boards that are on, and have space.
    pub fn usable_boards(&self) -> Vec<usize> {
        let is_sound = |board: &usize| self.faults.iter().all(|it| it.board != *board);
        Facts::read().boards.into_iter().filter(is_sound).collect()
    }

    /// The boards that are switched off until a later step.
    pub fn boards_off(&self) -> Vec<usize> {
        let off = self.faults.iter().filter(|it| it.kind != FaultKind::Full);
        off.map(|it| it.board).collect()
    }

    /// Whether the faults leave a guest a copy to run on, and space to write.
    pub fn can_carry(&self, guest: &Guest) -> bool {
        self.faults.iter().all(|fault| {
            if fault.kind == FaultKind::Full || fault.is_untimely {
                return !guest.boards.contains(&fault.board);
            }
            // After an outage, a guest waits for its board during `rejoin_grace`.
            guest.owner != Some(fault.board) && !self.oracle.holders(guest).is_empty()
        })
    }

    /// Whether the cluster has settled and has a quorum, and nothing has disturbed this step.
    pub fn is_calm(&self) -> bool {
        self.is_settled && !self.step.is_disturbed && Facts::read().has_quorum()
    }

    /// Whether no fault concerns any of a guest's boards.
    pub fn is_spared(&self, guest: &Guest) -> bool {
        self.faults
            .iter()
            .all(|it| !guest.boards.contains(&it.board))
    }

    pub fn allow_reboot(&mut self, guest: &Guest) {
        self.boots.remove(&guest.mac);
    }

    /// Unlike [`Self::allow_reboots_if`], this works while the boards have yet to replay their journals.
    pub fn allow_all_reboots(&mut self) {
        self.boots.clear();
    }

    pub fn allow_reboots_if(&mut self, may_reboot: impl Fn(&Guest) -> bool) {
        for guest in Facts::read().guests.iter().filter(|it| may_reboot(it)) {
            self.allow_reboot(guest);
        }
    }

    /// Runs a command as an owner would: again after a mishap, and again after following the advice of a refusal.
    /// Returns whether it has succeeded. One that `is_possible` has to, if the cluster [is calm](Self::is_calm).
    pub fn request(&mut self, line: &str, is_possible: bool) -> Outcome<bool> {
        let must_work = is_possible && self.is_calm();
        let (mut outcome, mishap) = self.terminal.run_with(line, self.step.mishap.take());
        self.count_pairs(mishap);
        if let Some(mishap) = mishap {
            self.step.is_disturbed = true;
            if mishap == Mishap::PowerCut {
                self.allow_all_reboots();
            }
            if mishap != Mishap::CtrlC {
                rack::sleep(rack::OUTAGE + REACTION);
            }
            outcome = outcome.or_else(|_| self.terminal.run(line));
        }
        for round in 0..MAX_ADVICE_ROUNDS {
            let Err(refusal) = &outcome else { break };
            if refusal.message.contains("try again in 30 s, or in 250 s") {
                rack::sleep(Duration::from_secs(if round == 0 { 30 } else { 250 }));
                outcome = self.terminal.run(line);
                continue;
            }
            match self.overcome(line, refusal)? {
                Some(next) => outcome = next,
                None => break,
            }
        }
        self.undrain();
        match outcome {
            Err(Refusal { message, .. }) if must_work && !self.step.is_disturbed => {
                Ok(Rule::PossibleRequestsWork.broken(format!("`hearth {line}`: {message}"))?)
            }
            outcome => Ok(outcome.is_ok()),
        }
    }

    /// Notes the states in which this step has made a request.
    pub fn count_pairs(&mut self, mishap: Option<Mishap>) {
        let faults = self.faults.iter().map(|it| match it.kind {
            FaultKind::OffForLong => State::BoardOffForLong,
            FaultKind::Off => State::BoardOff,
            FaultKind::Full => State::FullPool,
        });
        let several = (self.faults.len() > 1).then_some(State::TwoFaults);
        let mishap = mishap.map(|it| match it {
            Mishap::CtrlC => State::CtrlC,
            Mishap::PowerCut => State::PowerCut,
            Mishap::Outage => State::Outage,
        });
        let step = &self.step;
        let others = [several, mishap, step.aftermath, step.guest_state];
        let states = faults.chain(others.into_iter().flatten());
        self.pairs.extend(states.map(|it| (step.kind.into(), it)));
    }

    /// Checks that a request which has succeeded has done to a guest what it said.
    pub fn expect(&self, name: &str, what: &str, holds: impl Fn(&Guest) -> bool) -> Outcome {
        let guest = Facts::read().guest(name).cloned();
        let is_kept = guest.as_ref().is_some_and(holds);
        Ok(Rule::RequestsKeepTheirWord.ensure(is_kept, || format!("{name} {what}: {guest:?}"))?)
    }

    /// Applies the file. If that succeeds, a second `apply` must have nothing to do but wait for guests' next starts.
    pub fn apply(&mut self, restart: bool, is_possible: bool) -> Outcome<bool> {
        let option = if restart { " --restart" } else { "" };
        let line = format!("apply {START_TIMEOUT}{option}");
        if !self.request(&line, is_possible)? {
            return Ok(false);
        }
        if let Ok(again) = self.terminal.ask("apply --dry-run") {
            let changes =
                list(&again["changes"]).filter(|it| restart || it["at_next_start"] != true);
            let changes = Vec::from_iter(changes.map(|it| it["change"].to_string()));
            Rule::RequestsKeepTheirWord.ensure(changes.is_empty(), || {
                format!("a second `hearth apply` would do this: {changes:?}")
            })?;
        }
        Ok(true)
    }

    /// Edits the file and applies it. An edit that fails is taken back, unless only a mishap was in its way.
    pub fn edit_and_apply(
        &mut self,
        description: &str,
        edit: impl FnOnce(),
        restart: bool,
        is_possible: bool,
    ) -> Outcome<bool> {
        let before = folder::configuration();
        self.terminal
            .record(format!("in cluster.toml: {description}"));
        edit();
        if restart {
            // The edits of earlier steps that were disturbed are applied too.
            self.allow_all_reboots();
        }
        let is_applied = self.apply(restart, is_possible)?;
        if !is_applied && !(is_possible && self.step.is_disturbed) {
            self.terminal.record("the edit is taken back");
            folder::set_configuration(&before);
        }
        Ok(is_applied)
    }

    /// Lets the cluster get well, or react to its fault, and then checks all that has to hold.
    pub fn settle(&mut self) -> Result<(), Violation> {
        if self.faults.is_empty() {
            self.wait_until_well()?;
            self.oracle.check_copies(&Facts::read())?;
        } else {
            rack::sleep(REACTION);
        }
        for guest in &Facts::read().guests {
            if self.faults.is_empty() && guest.is_wanted {
                let has_answered = self.oracle.exercise(guest, IO_TIMEOUT)?;
                Rule::WellMeansProgress.ensure(has_answered, || {
                    format!("the cluster is well, but the disk of {} hangs", guest.name)
                })?;
            } else if guest.owner.is_some() {
                self.oracle.exercise(guest, DOUBTFUL_IO_TIMEOUT)?;
            }
        }
        // A guest's first write may show its owner that a copy needs a resync. `status` has to say so at once.
        if self.faults.is_empty() && self.oracle.check_copies(&Facts::read()).is_err() {
            self.wait_until_well()?;
            self.oracle.check_copies(&Facts::read())?;
        }
        if self.faults.is_empty() {
            self.oracle.check_whole_volumes(&Facts::read())?;
        }
        self.check_boots()?;
        self.is_settled = true;
        Ok(())
    }

    fn wait_until_well(&mut self) -> Result<(), Violation> {
        let mut started = rack::now();
        let mut advice_at = ADVICE_INTERVAL;
        loop {
            let troubles = self.troubles();
            if troubles.is_empty() {
                return Ok(());
            }
            let elapsed = rack::now() - started;
            if elapsed >= RECOVERY {
                let texts = Vec::from_iter(troubles.iter().map(|it| it.0.as_str()));
                return Rule::AdviceLeadsSomewhere.broken(texts.join("; "));
            }
            if elapsed >= advice_at {
                advice_at = elapsed + ADVICE_INTERVAL;
                if let Err(Stop::Violation(violation)) = self.follow_status() {
                    return Err(violation);
                }
                // A command may wait for minutes on a guest that ignores it, which is not the cluster's slowness.
                started = rack::now() - elapsed;
            }
            // Each question costs as much as several seconds of the boards' time.
            rack::sleep(Duration::from_secs(1) + elapsed / 2);
        }
    }

    /// What `hearth status` finds wrong, except what this cluster cannot help. Each comes with its advice.
    pub fn troubles(&mut self) -> Vec<(String, Vec<Advice>)> {
        let status = match self.terminal.ask("status") {
            Ok(status) => status,
            Err(refusal) => return vec![(refusal.message, refusal.advice)],
        };
        let mut troubles: Vec<Trouble> =
            serde_json::from_value(status["trouble_details"].clone()).expect("these are troubles");
        for trouble in &troubles {
            self.terminal.check_advice(&trouble.text, &trouble.advice);
        }
        let has_two_boards = Facts::read().boards.len() == 2;
        troubles.retain(|it| match it.id {
            // The rig's guests answer no health check, and their backups have no schedule.
            TroubleId::ServiceDown | TroubleId::BackupOverdue => false,
            TroubleId::QuorumAtRisk => !has_two_boards,
            _ => true,
        });
        Vec::from_iter(troubles.into_iter().map(|it| (it.text.into(), it.advice)))
    }

    fn check_boots(&mut self) -> Result<(), Violation> {
        let (before, has_quorum) = (std::mem::take(&mut self.boots), Facts::read().has_quorum());
        for guest in Facts::read().guests {
            if let Some(boots) = before.get(&guest.mac) {
                Rule::NoNeedlessReboot
                    .ensure(guest.boots() == *boots && guest.is_wanted, || {
                        format!("{} was rebooted or stopped", guest.name)
                    })?;
            }
            // A guest leaves a full pool by a reboot, and a board that is off perhaps only after `rejoin_grace`.
            let is_owner_on = guest
                .owner
                .is_some_and(|board| rack::with(|it| it.boards.is_on(board)));
            // Without a quorum, the guests of a board that has rebooted have yet to start again.
            let is_up = has_quorum || before.contains_key(&guest.mac);
            if is_owner_on && is_up && guest.boots() > 0 && self.can_carry(&guest) {
                self.boots.insert(guest.mac, guest.boots());
            }
        }
        Ok(())
    }
}
