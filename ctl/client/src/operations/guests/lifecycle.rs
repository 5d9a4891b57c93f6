//! Starts, stops, restarts, wakes and deletes guests.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::placement::fits_elsewhere;
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Manager, Operation, Phase, PowerOffAction, Wanted};
use hearth_pack::container::is_image_volume;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::own_volumes::OwnVolumes;
use super::stopping::{self, Ending, Stop};
use crate::cluster::key_guard::Use;
use crate::cluster::submit::submit;
use crate::cluster::wait::wait_until;
use crate::cluster::words::listed;
use crate::operations::containers::cleanup::remove_unused;
use crate::operations::replicas::{board_names, boards_of, names_of};
use crate::operations::why;
use crate::plan::executor::{self, Effects, Request, impl_plan, stale_plan};
use crate::{Client, ClusterView, Code, Done, Loss, LossKind, Planned, Result, Text, Wait, Waited};

/// How long a guest may take to stop or to start.
pub const RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// A guest may get its board between a plan and its immediate execution. For this long it has nothing to lose.
const START_ALLOWANCE_MS: u64 = 5_000;

/// What to do with a guest's virtual power switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    /// Have the guest run.
    Start,
    /// Ask it to shut down, and pull its plug if it does not.
    Stop,
    /// Stop it in the same way, and boot it again.
    Restart,
}

/// Starts, stops or restarts a guest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PowerRequest {
    /// The guest's name.
    pub guest: String,
    /// What to do.
    pub action: PowerAction,
    /// Pull its plug at once, without asking it to shut down. It loses what it has not written to its disks.
    #[serde(default)]
    pub force: bool,
    /// Whether to wait until the guest runs or has stopped.
    #[serde(default)]
    pub wait: Wait,
}

/// A checked [`PowerRequest`].
#[derive(Debug)]
pub struct PowerPlan(Planned<Power>);

#[derive(Debug)]
struct Power {
    request: PowerRequest,
    /// When the plan was made, in milliseconds since 1970, if the guest was about to start then.
    planned_while_starting: Option<u64>,
}

/// Plans to start, stop or restart a guest.
///
/// # Errors
/// There is no such guest, its group is deleting it, or no board answers.
pub fn plan_power(client: &mut Client, request: &PowerRequest) -> Result<PowerPlan> {
    let power = Power {
        request: request.clone(),
        planned_while_starting: None,
    };
    executor::plan(client, power).map(PowerPlan)
}

/// A wait that is long enough for a guest to stop in its own time, and to start again.
///
/// # Errors
/// There is no such guest, or no board answers.
pub fn wait_for_stop(client: &mut Client, name: &str) -> Result<Wait> {
    let view = client.view()?;
    let timeout_s = stopping::timeout_s(client, &view, view.guest_named(name)?);
    Ok(Wait::Seconds(RUN_TIMEOUT.as_secs() + u64::from(timeout_s)))
}

impl_plan!(PowerPlan => Done);

impl Request for Power {
    type Found = (ClusterView, GuestId);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (view, name, action) = (client.view()?, &self.request.guest, self.request.action);
        let guest = find_for(client, &view, name, action)?;
        let verb = match action {
            PowerAction::Start => {
                return Ok((Effects::step(format!("start {name}")), (view, guest)));
            }
            PowerAction::Stop => "stop",
            PowerAction::Restart => "restart",
        };
        let has_just_started = self
            .planned_while_starting
            .is_some_and(|it| client.unix_ms().abs_diff(it) < START_ALLOWANCE_MS);
        let loses_memory = view.is_owned(guest) && !has_just_started;
        let loss = loses_memory
            .then(|| Loss::new(LossKind::Memory, name, text!("{name} loses its memory")));
        let step = match self.request.force {
            true => format!(
                "{verb} {name} by pulling its plug: it loses what it has not written to its disks"
            ),
            false => format!("{verb} {name}"),
        };
        Ok((Effects::step(step).losing_in(&view, loss), (view, guest)))
    }

    fn pin(&mut self, client: &Client, (view, guest): &Self::Found) {
        let is_starting = !view.is_owned(*guest) && !is_stopped(view, *guest);
        self.planned_while_starting = is_starting.then(|| client.unix_ms());
    }

    fn run(&self, client: &mut Client, (view, guest): Self::Found, _: &Effects) -> Result<Done> {
        let (name, action, wait) = (&self.request.guest, self.request.action, self.request.wait);
        let epoch = view.state.epoch(guest);
        let (then, intent, goal, result) = match action {
            PowerAction::Start => (None, "will start", Phase::Running, "runs"),
            PowerAction::Stop => (
                Some(PowerOffAction::Stop),
                "will stop",
                Phase::Unowned,
                "is stopped",
            ),
            PowerAction::Restart => (
                Some(PowerOffAction::Restart),
                "will restart",
                Phase::Running,
                "runs",
            ),
        };
        let stop = match then {
            None => {
                let wanted = Wanted::Running;
                submit(client, Operation::Want { guest, wanted })?;
                None
            }
            Some(then) if self.request.force => {
                submit(client, stopping::plug_operation(guest, then))?;
                None
            }
            Some(then) => {
                let timeout_s = stopping::timeout_s(client, &view, guest);
                Some(Stop::within(client, &view, guest, then, timeout_s)?)
            }
        };
        client.notes(warnings_for(&view, guest, action));
        client.notes(absent_board_warning(&view, guest, action));
        if !wait.waits() {
            let is_so_already = match action {
                PowerAction::Start => view
                    .state
                    .guest(guest)
                    .is_some_and(|it| (it.wanted, it.phase) == (Wanted::Running, goal)),
                PowerAction::Stop => is_stopped(&view, guest),
                PowerAction::Restart => false,
            };
            return Ok(Done::new(match is_so_already {
                true => text!("{name} {result} already"),
                false => text!("{name} {intent}"),
            }));
        }
        let mut ending = None;
        let waited = wait_until(client, wait.timeout(), &mut |view| {
            ending = stop.as_ref().and_then(|it| it.ending(view)).or(ending);
            let Some(now) = view.state.guest(guest) else {
                // A group deletes a retiring member as soon as it has stopped.
                return Vec::from_iter(
                    (action != PowerAction::Stop).then(|| text!("{name} is gone")),
                );
            };
            let is_old_instance =
                action == PowerAction::Restart && view.state.epoch(guest) <= epoch;
            if now.phase == goal && !is_old_instance {
                return Vec::new();
            }
            let explanation = || why::explain(view, guest).map(|it| it.in_short());
            Vec::from_iter(stopping::progress(view, guest).or_else(explanation))
        })?;
        Ok(Done::after(
            waited,
            Ending::answer(ending, name, result),
            text!("{name} {intent} as soon as it can; the cluster keeps trying:"),
        ))
    }
}

/// The deletion of a stopped guest. Its volumes stay on the boards' disks, unless it was planned with them.
#[derive(Debug)]
pub struct DeleteGuestPlan(Planned<DeleteGuest>);

#[derive(Debug)]
struct DeleteGuest {
    name: String,
    /// Whether it was stopped when the plan was made.
    was_stopped: bool,
    with_volumes: bool,
}

/// Plans to delete a guest.
///
/// # Errors
/// There is no such guest, it is a running member of a group, or no board answers.
pub fn plan_delete(client: &mut Client, name: &str) -> Result<DeleteGuestPlan> {
    plan_deletion(client, name, false)
}

/// Plans to delete a guest, and those of its volumes that no other guest has, with their snapshots. Backups stay.
///
/// # Errors
/// There is no such guest, it runs, a group or Kubernetes manages it, or no board answers.
pub fn plan_delete_with_volumes(client: &mut Client, name: &str) -> Result<DeleteGuestPlan> {
    plan_deletion(client, name, true)
}

fn plan_deletion(client: &mut Client, name: &str, with_volumes: bool) -> Result<DeleteGuestPlan> {
    let deletion = DeleteGuest {
        name: name.into(),
        was_stopped: false,
        with_volumes,
    };
    executor::plan(client, deletion).map(DeleteGuestPlan)
}

impl_plan!(DeleteGuestPlan => Done);

impl Request for DeleteGuest {
    type Found = (ClusterView, GuestId, Option<OwnVolumes>);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (view, name) = (client.view()?, &self.name);
        let guest = view.guest_named(name)?;
        client.permit(&view, guest, Use::Stop)?;
        if let Some(hint) = shrink_hint(&view, guest).filter(|_| view.is_active(guest)) {
            return Err(Code::Conflict.error(text!(
            "{name} is a running member of a group: {hint}. `hearth guest restart {name}` restarts it"
        )));
        }
        if self.was_stopped && !is_stopped(&view, guest) {
            return Err(stale_plan(format!("{name} has been started")));
        }
        let text = format!("the cluster forgets the configuration of {name}");
        let mut losses = vec![Loss::new(LossKind::Guest, name, text)];
        losses.extend(Loss::paused_memory(&view, guest));
        let volumes = self
            .with_volumes
            .then(|| OwnVolumes::check(client, &view, guest));
        let volumes = volumes.transpose()?;
        let mut steps = vec![format!("delete guest {name}, and keep its volumes")];
        if let Some(volumes) = &volumes {
            steps = [
                &[format!("delete guest {name} and its volumes")],
                &volumes.remarks[..],
            ]
            .concat();
            losses.extend(volumes.losses.clone());
        }
        Ok((
            Effects::steps(steps).losing_in(&view, losses),
            (view, guest, volumes),
        ))
    }

    fn pin(&mut self, _: &Client, (view, guest, _): &Self::Found) {
        self.was_stopped = is_stopped(view, *guest);
    }

    fn run(
        &self,
        client: &mut Client,
        (view, guest, volumes): Self::Found,
        _: &Effects,
    ) -> Result<Done> {
        let name = &self.name;
        submit(client, Operation::DeleteGuest { guest })?;
        if let Some(hint) = shrink_hint(&view, guest) {
            return Ok(Done::new(text!(
                "deleted guest {name}; its group makes a new member ({hint})"
            )));
        }
        let state = &view.state;
        let mut done = text!("deleted guest {name}");
        for (_, service) in state
            .services()
            .filter(|it| state.backends(it.0).has(guest))
        {
            done += &format!("; removed it from service {}", service.spec.name);
        }
        let Some(volumes) = volumes else {
            remove_unused(client, state);
            return Ok(Done::new(done + &kept_volumes(&view, guest)));
        };
        let removed = client.uncancellable(|client| volumes.remove(client));
        done += &removed.map_err(|error| {
            error.map_message(|why| {
                text!("{done}, but {why}. `hearth volume list` shows the volumes that are left")
            })
        })?;
        remove_unused(client, state);
        done.extend(volumes.remarks.iter().map(|it| text!("\n{it}")));
        if state.manager(guest) == Manager::File {
            done += text!(
                "\nif cluster.toml has its table, remove that, or the next `hearth apply` creates it again"
            );
        }
        Ok(Done::new(done))
    }
}

/// A clause that says where a deleted guest's volumes are.
fn kept_volumes(view: &ClusterView, guest: GuestId) -> Text {
    let mut volumes = Vec::from_iter(names_of(&view.state, guest).iter().map(ToString::to_string));
    volumes.retain(|it| !(view.state.is_container(guest) && is_image_volume(it)));
    let boards = board_names(view, boards_of(&view.state, guest));
    match &volumes[..] {
        [] => Text::default(),
        [one] => {
            text!("; kept its volume {one} on {boards} (`hearth volume remove {one}` removes it)")
        }
        all => text!(
            "; kept its volumes {} on {boards} (`hearth volume remove` removes them)",
            listed(all, "and")
        ),
    }
}

/// Wakes a guest that has suspended itself.
///
/// # Errors
/// There is no such guest, it does not run, or its board does not answer.
pub fn wake(client: &mut Client, name: &str) -> Result<Done> {
    let view = client.view()?;
    let guest = view.guest_named(name)?;
    let home = view.state.guest(guest);
    let home = home.filter(|it| it.phase == Phase::Running);
    let Some(board) = home.map(|it| it.owner) else {
        return Err(
            Code::Conflict.error(text!("{name} does not run: {}", view.start_advice(guest)))
        );
    };
    if !view.is_asleep(guest) {
        return Ok(Done::new(format!("{name} is not suspended")));
    }
    let awake = client.query(
        board,
        &ServiceMessage::Wake { guest },
        |message| match message {
            ServiceMessage::Awake { guest: of } if of == guest => Some(true),
            ServiceMessage::Elsewhere { guest: of } if of == guest => Some(false),
            _ => None,
        },
    )?;
    let board = view.board_name(board);
    match awake {
        Some(true) => Ok(Done::new(format!("{name} wakes, on {board}"))),
        Some(false) => {
            Err(Code::Busy.error(format!("{name} has left {board} just now: try again")))
        }
        None => {
            Err(Code::Unreachable.error(format!("{board} does not answer, and {name} sleeps on")))
        }
    }
}

/// The guest called `name`, unless `action` is pointless because its group is about to delete it.
pub(super) fn find_for(
    client: &Client,
    view: &ClusterView,
    name: &str,
    action: PowerAction,
) -> Result<GuestId> {
    let guest = view.guest_named(name)?;
    if action == PowerAction::Stop {
        client.permit(view, guest, Use::Stop)?;
    }
    if action != PowerAction::Stop && view.is_retiring(guest) {
        return Err(Code::Conflict.error(format!(
            "{name} is being deleted by its group, and only finishes its connections"
        )));
    }
    Ok(guest)
}

/// What `action` means for a guest's services and its group.
pub(super) fn warnings_for(view: &ClusterView, guest: GuestId, action: PowerAction) -> Vec<Text> {
    let mut warnings = Vec::new();
    if action != PowerAction::Start {
        warnings.extend(outages(view, guest));
    }
    if action == PowerAction::Stop {
        let hint = shrink_hint(view, guest);
        warnings.extend(hint.map(|it| text!("a group does not replace a stopped member; {it}")));
    }
    warnings
}

/// Says why a stop or restart does not take effect while the guest's board is absent.
fn absent_board_warning(view: &ClusterView, guest: GuestId, action: PowerAction) -> Option<Text> {
    let owner = view.owner(guest).filter(|_| action != PowerAction::Start)?;
    let (name, board) = (view.guest_name(guest), view.board_name(owner));
    if !view.state.awaits_board(guest) {
        let left_s = view.grace_left_s(owner).filter(|_| !view.is_heard(owner));
        let grace = left_s.map(|it| {
            text!("that waits for up to {it} s, the `rejoin_grace` of {board}; `hearth drain {board}` ends the grace")
        });
        return view.arm_advice(owner).or(grace);
    }
    (action == PowerAction::Restart && !fits_elsewhere(&view.state, guest, owner))
        .then(|| text!("no other board can run {name}, so it boots only when {board} returns"))
}

/// Warnings for the services that have no other healthy back end than this guest.
fn outages(view: &ClusterView, guest: GuestId) -> impl Iterator<Item = Text> {
    let name = view.guest_name(guest);
    let alone = view
        .state
        .services()
        .filter(move |it| it.1.healthy.iter().eq([guest]));
    alone.map(move |it| {
        text!(
            "{name} was the last healthy back end of service {}, whose clients are now refused",
            it.1.spec.name
        )
    })
}

/// How to get rid of a guest for good, if it is a member of a group.
fn shrink_hint(view: &ClusterView, guest: GuestId) -> Option<Text> {
    let group = view.group_name(view.state.group_of(guest)?);
    Some(text!(
        "`hearth group {group} --size N` makes the group smaller"
    ))
}

pub(crate) fn wait_stopped(client: &mut Client, id: GuestId) -> Result<Waited> {
    wait_until(client, Some(RUN_TIMEOUT), &mut |view| {
        let waits = why::explain(view, id).filter(|_| !is_stopped(view, id));
        waits.map(|why| why.in_short()).into_iter().collect()
    })
}

pub(crate) fn is_stopped(view: &ClusterView, id: GuestId) -> bool {
    let guest = view.state.guest(id);
    guest.is_some_and(|it| (it.wanted, it.phase) == (Wanted::Stopped, Phase::Unowned))
}

/// Returns true if the guest comes to run in time.
pub fn wait_running(
    client: &mut Client,
    guest: GuestId,
    timeout: Option<Duration>,
) -> Result<bool> {
    let waited = wait_until(client, timeout, &mut |view| {
        let runs = view
            .state
            .guest(guest)
            .is_some_and(|it| it.phase == Phase::Running);
        let reason = || {
            why::explain(view, guest).map_or("the guest is not in the cluster state".into(), |it| {
                it.in_short()
            })
        };
        Vec::from_iter((!runs).then(reason))
    })?;
    Ok(waited == Waited::Complete)
}
