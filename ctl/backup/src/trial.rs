//! Tries a restore: the newest backup boots as a guest that reaches nobody, and is removed again.

use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::{Verdict, verdict};
use cluster_proto::state::types::{Manager, Operation, TrialOutcome, VolumeKind, Wanted};
use hearth_client::backup_lock::exclude_others;
use hearth_client::containers::{AppVerdict, judge_copy};
use hearth_client::executor::{self, Effects, Executable, Request};
use hearth_client::guest_agent::is_answering;
use hearth_client::guests::console::Console;
use hearth_client::guests::lifecycle::wait_running;
use hearth_client::submit::{redefine, submit};
use hearth_client::toolkit::snapshots::{BACKUP_PREFIX, GuestVolumes};
use hearth_client::toolkit::volumes::{disk, disk_report, hosts, remove_when_released};
use hearth_client::volumes::{Disk, VolumeInfo, volume_name};
use hearth_client::{Client, ClusterView, Code, Planned, Preview, Result, Text, impl_plan, why};
use hearth_pack::Size;
use hearth_pack::backup::TrialPolicy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::catalog::Selection;
use super::partial_trial::{fetched_bytes, limit_to, volume_bytes};
use super::record;
use super::restore::blueprint::Blueprint;
use super::restore::new_guest::{NewGuest, upload};
use super::restore::placement::Capacity;
use super::restore::transfer::Imported;
use super::restore::{stop, want};
use super::rotation::weekly_budget;
use super::store::{Store, policy_of};
use super::stored::Stored;
use crate::Scope;

/// What a pool must have left for a thin trial's writes, and at most for those of other guests, in bytes.
const MARGIN_BYTES: u64 = 1 << 30;
/// How often the agent is asked.
const AGENT_INTERVAL: Duration = Duration::from_secs(2);
/// How much of the console's end is kept, in bytes. It is longer than any `trial_line`.
const CONSOLE_TAIL_BYTES: usize = 512;
/// The longest part of a guest's name in that of its trial, which leaves space for the volumes' numbers.
const NAME_BYTES: usize = 48;
/// Why a trial is skipped while no guest can start.
const SHUTTING_DOWN: &str = "the cluster is shutting down";
const POOL_IS_FULL: &str = "its pool was running full, and the guests need the space";

/// Asks to try the restore of a guest's newest backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// The guest's name.
    pub guest: String,
}

/// How a trial has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TrialResult {
    /// The backup has booted, and a container's app was healthy.
    Passed,
    /// It has booted, but its app needs a share or the network, which a trial lacks.
    BootedOnly,
    /// It could not be restored, did not boot, or its app has failed.
    Failed,
    /// The cluster had no memory or space to spare or was shutting down, or the repository was out of reach.
    Skipped,
}

impl TrialResult {
    /// True if the trial has done all that it can, and found no fault.
    pub fn has_booted(self) -> bool {
        matches!(self, Self::Passed | Self::BootedOnly)
    }
}

/// A restore that was tried.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tried {
    /// The guest's name.
    pub guest: String,
    /// The backup's number, if one was found.
    pub number: Option<u32>,
    /// How it has ended.
    pub result: TrialResult,
    /// True if it has fetched only a sample of the backup, and taken the rest from a board.
    #[serde(default)]
    pub partial: bool,
    /// Why. It may quote the guest's console.
    pub reason: Text,
}

impl Executable for TrialRequest {
    type Output = Tried;

    fn preview(plan: &Planned<Self>) -> Preview {
        Preview::step(plan.request.step())
    }

    fn execute(plan: Planned<Self>, client: &mut Client) -> Result<Tried> {
        executor::execute(client, plan)
    }
}

impl Request<Scope> for TrialRequest {
    type Found = TrialPolicy;
    type Output = Tried;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let policy = policy_of(&client.outline.backup, &self.guest)?
            .trial
            .clone();
        client.view()?.guest_named(&self.guest)?;
        Ok((Effects::default(), policy))
    }

    fn run(&self, client: &mut Client, found: Self::Found, _: &Effects) -> Result<Tried> {
        self.run_within(client, found, u64::MAX)
    }
}

/// Asks for the trial that the schedule calls for. It fetches no more than `verify_budget`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledTrial(TrialRequest);

/// Plans the trial of a guest that is due.
///
/// # Errors
/// The guest does not exist, or is not backed up.
pub fn plan_scheduled_trial(client: &mut Client, guest: String) -> Result<Planned<ScheduledTrial>> {
    executor::plan(client, ScheduledTrial(TrialRequest { guest }))
}

impl_plan!(Planned<ScheduledTrial> => Tried);

impl Request<Scope> for ScheduledTrial {
    type Found = TrialPolicy;
    type Output = Tried;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        Ok((Effects::step(self.0.step()), self.0.check(client)?.1))
    }

    fn run(&self, client: &mut Client, found: Self::Found, _: &Effects) -> Result<Tried> {
        let budget = weekly_budget(client);
        self.0.run_within(client, found, budget)
    }
}

impl TrialRequest {
    fn step(&self) -> String {
        format!(
            "the newest backup of {} is booted, and removed again",
            self.guest
        )
    }

    /// Runs a trial that fetches at most `budget` bytes of the volumes.
    fn run_within(&self, client: &mut Client, policy: TrialPolicy, budget: u64) -> Result<Tried> {
        let guest = self.guest.clone();
        let _exclusive = exclude_others(client)?;
        remove_trials(client);
        let stored = Store::of(client)?
            .find_for(client, &guest, &Selection::default())
            .map(|it| it.0);
        if stored.as_ref().is_ok_and(|it| !it.is_of_present_guest) {
            return Err(Code::NotFound.error(text!(
                "the backups of that name are another guest's: `hearth backup run {guest}` makes one of this {guest}"
            )));
        }
        let number = stored.as_ref().ok().map(|it| it.backup.number);
        let is_partial = stored.as_ref().is_ok_and(|it| volume_bytes(it) > budget);
        let outcome = stored.and_then(|stored| {
            // The cache could hide damage that another machine would meet.
            let restic = stored.restic.without_cache();
            let stored = Stored { restic, ..stored };
            let outcome = attempt(client, &stored, &policy, is_partial.then_some(budget));
            stored.record_seen_damage(client);
            outcome
        });
        let is_shutting_down = client.view().is_ok_and(|it| it.state.is_shutting_down());
        let (was_cancelled, was_interrupted) =
            (client.is_cancelled(), client.cancel.is_interrupted());
        remove_trials(client);
        if was_interrupted {
            return Err(Code::Cancelled.error("interrupted: the trial is removed, and stays due"));
        }
        let (result, reason) = match outcome {
            _ if was_cancelled => (TrialResult::Skipped, "it was cancelled".into()),
            Ok(ended) if ended.0.has_booted() => ended,
            _ if is_shutting_down => (TrialResult::Skipped, SHUTTING_DOWN.into()),
            Ok(ended) => ended,
            // Its import has had to make way for a guest.
            Err(error) if error.code == Code::NoSpace => (TrialResult::Skipped, error.message),
            Err(error) if error.code == Code::Unreachable => (TrialResult::Skipped, error.message),
            Err(error) => (TrialResult::Failed, error.message),
        };
        let now = record::now(client);
        record::update(client, &guest, |it| {
            it.trial_at = now;
            it.trial = match result {
                TrialResult::Passed => TrialOutcome::Passed,
                TrialResult::BootedOnly => TrialOutcome::BootedOnly,
                // Only a trial that boots clears a failure.
                TrialResult::Skipped if it.trial != TrialOutcome::Failed => TrialOutcome::Skipped,
                TrialResult::Skipped | TrialResult::Failed => TrialOutcome::Failed,
            };
            if result.has_booted() {
                it.is_trial_partial = is_partial;
            }
            if result == TrialResult::Passed {
                it.trial_passed_at = now;
            }
        })?;
        match was_cancelled {
            true => Err(Code::Cancelled.error("cancelled: the trial is removed")),
            false => Ok(Tried {
                guest,
                number,
                result,
                partial: is_partial,
                reason,
            }),
        }
    }
}

/// With a `budget` the trial is partial.
fn attempt(
    client: &mut Client,
    stored: &Stored,
    policy: &TrialPolicy,
    budget: Option<u64>,
) -> Result<(TrialResult, Text)> {
    let trial = match place(client, stored, budget)? {
        Ok(trial) => trial,
        Err(why) => return Ok((TrialResult::Skipped, why.message)),
    };
    client.step(text!("restoring {} as {}", stored.describe(), trial.name()));
    // The guest comes first here: it is what tells the next trial which volumes a killed one has left.
    upload(client, stored, trial.name())?;
    let guest = trial.create(client, &|_| Ok(()))?;
    trial.import_all(client, &mut Imported::default())?;
    let view = client.view()?;
    // A stopped guest holds no memory, so another may have taken it meanwhile.
    let fits = |it| matches!(verdict(&view.state, guest, it), Verdict::Fits { .. });
    if !hosts(&view).into_iter().any(fits) {
        let why = "its board can no longer spare the memory";
        return Ok((TrialResult::Skipped, why.into()));
    }
    want(client, trial.name(), Wanted::Running)?;
    client.step(text!("booting {}", trial.name()));
    let position = stored.position()?;
    let outcome = match stored.site.guests[position].is_container() {
        true => {
            let needs_network = policy.needs_network || !stored.site.after[position].is_empty();
            let original = stored.backup.guest.as_deref().unwrap_or_default();
            judge_copy(client, trial.name(), original, policy.timeout)
                .map(|it| result_of(it, needs_network))
        }
        false => watch(client, guest, trial.name(), policy),
    };
    if !outcome.as_ref().is_ok_and(|it| it.0.has_booted()) && has_lost_volume(client, guest)? {
        return Ok((TrialResult::Skipped, POOL_IS_FULL.into()));
    }
    let (result, mut reason) = outcome?;
    if budget.is_some() {
        reason += &format!(
            ". The trial was partial: it fetched {} of {}, and took the rest from the board",
            Size(fetched_bytes(trial.volumes())),
            Size(volume_bytes(stored))
        );
    }
    Ok((result, reason))
}

fn result_of(verdict: AppVerdict, needs_network: bool) -> (TrialResult, Text) {
    match verdict {
        AppVerdict::Healthy => (TrialResult::Passed, "its app was healthy".into()),
        AppVerdict::NeedsShare(what) => (
            TrialResult::BootedOnly,
            text!("{what} needs a share, which a trial cannot reach"),
        ),
        AppVerdict::Failing(why) if needs_network => (
            TrialResult::BootedOnly,
            text!("its app needs the network, which a trial lacks: {why}"),
        ),
        AppVerdict::Failing(why) => (
            TrialResult::Failed,
            text!(
                "{why}\nA trial has no network. If the app cannot run without one, set `trial_needs_network = true`"
            ),
        ),
        AppVerdict::NotBooted(why) => (TrialResult::Failed, why),
    }
}

/// True if the trial's board has deleted one of its volumes, as it does when its pool is full.
fn has_lost_volume(client: &mut Client, guest: GuestId) -> Result<bool> {
    let view = client.view()?;
    for (name, board) in local_volumes(&view, guest) {
        if disk(client, &view, board)?.is_some_and(|it| it.volume(&name).is_none()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn local_volumes(
    view: &ClusterView,
    guest: GuestId,
) -> impl Iterator<Item = (VolumeName, BoardId)> {
    let volumes = view.state.volumes_of(guest);
    let local = volumes.filter(|it| it.kind == VolumeKind::Local);
    local.filter_map(|it| Some((VolumeName::new(&it.name)?, it.board)))
}

/// Plans the trial on a board that has its memory and space to spare. The inner error says why there is none.
fn place(client: &mut Client, stored: &Stored, budget: Option<u64>) -> Result<Result<NewGuest>> {
    let boards = Capacity::query(client)?;
    if boards.view.state.is_shutting_down() {
        return Ok(Err(Code::Conflict.error(SHUTTING_DOWN)));
    }
    let original = stored.backup.guest.as_deref().unwrap_or_default();
    let stem = original
        .get(..NAME_BYTES)
        .unwrap_or(original)
        .trim_end_matches('-');
    let mut names = (1..).map(|it| match it {
        1 => format!("trial-{stem}"),
        _ => format!("trial{it}-{stem}"),
    });
    let is_free = |name: &String| {
        let present = boards.disks.iter().flat_map(|it| &it.1.volumes);
        let expected = boards.view.state.all_volumes();
        let names = present.map(|it| it.name.as_str());
        let mut volumes = names.chain(expected.map(|it| it.name.as_str()));
        boards.view.guest_named(name).is_err()
            && !volumes.any(|it| it.starts_with(&format!("{name}-")))
    };
    let name = volume_name(&names.find(is_free).unwrap_or_default())?;
    let mut hosts = hosts(&boards.view);
    hosts.sort_by_key(|it| std::cmp::Reverse(boards.free_mib(*it)));
    let mut obstacles = Vec::new();
    let limit = budget
        .map(|it| GuestVolumes::query(client, original).map(|guest| (it, guest)))
        .transpose()?;
    // Reserving all of its space is preferred to any thin trial.
    for (is_thin, board) in [false, true]
        .into_iter()
        .filter(|thin| *thin || limit.is_none())
        .flat_map(|thin| hosts.iter().map(move |it| (thin, *it)))
    {
        let mut blueprint = Blueprint::of(stored, stored.position()?, &boards.view)?;
        blueprint.isolate(&name)?;
        let limited = match &limit {
            Some((budget, original)) => {
                limit_to(*budget, stored, (original, board), &mut blueprint.volumes)?
            }
            None => Ok(()),
        };
        match limited.and_then(|()| place_on(client, blueprint, (board, is_thin), boards.clone())) {
            Ok(trial) => return Ok(Ok(trial)),
            Err(why) if is_thin => {
                obstacles.push(text!("{}: {why}", boards.view.board_name(board)))
            }
            Err(_) => {}
        }
    }
    Ok(Err(Code::NoSpace.error(text!(
        "no board can spare what it needs ({})",
        Text::join(obstacles, "; ")
    ))))
}

fn place_on(
    client: &mut Client,
    mut blueprint: Blueprint,
    (board, is_thin): (BoardId, bool),
    mut capacity: Capacity,
) -> Result<NewGuest> {
    blueprint.guest.allowed = 1 << board.0;
    for volume in &mut blueprint.volumes {
        volume.is_thin = is_thin;
    }
    for (_, disk) in &mut capacity.disks {
        let margin = match is_thin {
            true => MARGIN_BYTES,
            false => possible_growth(disk).min(MARGIN_BYTES),
        };
        disk.free_bytes = disk.free_bytes.saturating_sub(margin);
    }
    let trial = NewGuest::check(client, blueprint, None, &mut capacity)?;
    let view = &capacity.view;
    match verdict(&view.state, view.guest_named(trial.name())?, board) {
        Verdict::Fits { .. } => Ok(trial),
        obstacle => Err(Code::NoSpace.error(view.verdict_text(board, &obstacle))),
    }
}

/// The unreserved space that the guests' volumes on a disk can come to take.
fn possible_growth(disk: &Disk) -> u64 {
    let growth = |volume: &VolumeInfo| {
        let mut snapshots = volume.snapshots.iter();
        match snapshots.any(|it| !it.name.starts_with(BACKUP_PREFIX)) {
            true => volume.bytes,
            false => volume.bytes.saturating_sub(volume.occupied_bytes()),
        }
    };
    disk.volumes.iter().filter(|it| it.used).map(growth).sum()
}

/// The free space of the pool that has the trial.
fn free_bytes(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Option<u64>> {
    let Some(board) = view.owner(guest) else {
        return Ok(None);
    };
    Ok(disk_report(client, view, board)?.map(|it| it.free_bytes))
}

/// Waits until the guest's agent answers, or its console has the line.
fn watch(
    client: &mut Client,
    guest: GuestId,
    name: &str,
    policy: &TrialPolicy,
) -> Result<(TrialResult, Text)> {
    let (deadline, line) = (client.deadline(policy.timeout), &policy.line);
    if !wait_running(client, guest, Some(policy.timeout))? {
        let explanation = why::explain(&client.view()?, guest);
        let why = explanation.map(|it| it.in_short()).unwrap_or_default();
        return Ok((TrialResult::Failed, text!("it did not start: {why}")));
    }
    client.step(text!(
        "waiting for the agent of {name}, or for {line:?} on its console (`trial_line`)"
    ));
    let (mut console, mut tail) = (Console::open(client, name)?, Vec::new());
    let (mut ask_agent, view) = (client.deadline(AGENT_INTERVAL), client.view()?);
    let least_free = free_bytes(client, &view, guest)?.map_or(0, |it| it.min(MARGIN_BYTES) / 2);
    while !deadline.has_passed() && !client.pause(console.poll_delay()) {
        tail.extend(console.poll(client)?.output);
        if tail.windows(line.len()).any(|it| it == line.as_bytes()) {
            return Ok((TrialResult::Passed, text!("its console showed {line:?}")));
        }
        tail.drain(..tail.len().saturating_sub(CONSOLE_TAIL_BYTES));
        if ask_agent.has_passed() {
            let view = client.view()?;
            if is_answering(client, &view, guest)? {
                return Ok((TrialResult::Passed, "its agent answered".into()));
            }
            if free_bytes(client, &view, guest)?.is_some_and(|it| it < least_free) {
                return Ok((TrialResult::Skipped, POOL_IS_FULL.into()));
            }
            ask_agent = client.deadline(AGENT_INTERVAL);
        }
    }
    let text = String::from_utf8_lossy(&tail);
    let last = text
        .lines()
        .rfind(|it| !it.trim().is_empty())
        .unwrap_or_default();
    let reason = text!(
        "within {} s no agent answered, and its console did not show {line:?}; its last line was {:?}. If it is up by \
         then, set `trial_line`; `trial = \"never\"` ends the trials",
        policy.timeout.as_secs(),
        last.trim()
    );
    Ok((TrialResult::Failed, reason))
}

/// Removes all trials and their volumes, also those of a tool that was killed. The caller has excluded other trials.
pub fn remove_trials(client: &mut Client) {
    client.uncancellable(|client| {
        let Ok(view) = client.view() else {
            return;
        };
        for (guest, ..) in view.state.guests() {
            if view.state.manager(guest) == Manager::Trial
                && let Err(why) = remove_trial(client, &view, guest)
            {
                let name = view.guest_name(guest);
                client.note(text!(
                    "{why}; the next backup or trial removes what is left of {name}"
                ));
            }
        }
    });
}

fn remove_trial(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<()> {
    // Its volumes are about to be deleted, so it has no need to shut down.
    want(client, &view.guest_name(guest), Wanted::Stopped)?;
    stop(client, &view.guest_name(guest))?;
    // If its board is away it has to stay, and the next trial of the same guest needs its addresses.
    redefine(client, view, guest, |it| {
        it.nics.iter_mut().for_each(|nic| nic.address = None)
    })?;
    for (name, board) in local_volumes(view, guest) {
        remove_when_released(client, view, &name, board)?;
    }
    submit(client, Operation::DeleteGuest { guest }).map(drop)
}
