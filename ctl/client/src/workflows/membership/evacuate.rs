//! Takes the guests and the copies of their volumes off a board that is to be removed.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet};
use cluster_proto::placement::{Choice, choose, fits_elsewhere, pinned_by_volume};
use cluster_proto::state::types::{Definition, Operation, Phase, Protection};

use crate::cluster::submit::submit;
use crate::cluster::wait::wait_until;
use crate::operations::boards::drain::{removal_blockers, start_drain};
use crate::operations::migrate::{MigrateRequest, plan_migrate};
use crate::operations::replicas::{fallback, names_of};
use crate::operations::volumes::copies::SecondCopy;
use crate::operations::volumes::disks::is_to_run;
use crate::operations::volumes::drop_replica::replica_loss;
use crate::operations::volumes::reclaimable::left_on;
use crate::operations::volumes::{CopiesRequest, MoveRequest, plan_copies, plan_move};
use crate::plan::executor::{Effects, refusal};
use crate::workflows::apply::can_take_copy;
use crate::{Advice, Client, ClusterView, Code, Loss, Plan, Planned, Result, Text, Wait};

/// What becomes of a guest's volumes on the board.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// They are local, and go with the guest.
    Migrate,
    /// They are local, and are copied to another board while the guest is stopped.
    MoveStopped,
    /// Another board gets that copy.
    MoveCopy,
    /// No board is left for that copy, so the guest keeps so many.
    DropCopy(u8),
}

/// The way off a board for all that is on it.
pub struct Evacuation {
    board: BoardId,
    name: String,
    /// The guests with volumes there, by name.
    volumes: Vec<(String, Fate)>,
}

impl Evacuation {
    /// Checks that no guest is left without a board or its data.
    pub fn check(
        client: &mut Client,
        view: &ClusterView,
        board: BoardId,
    ) -> Result<(Effects, Self)> {
        let (state, name) = (&view.state, view.board_name(board));
        let (mut steps, mut volumes) = (Vec::new(), Vec::new());
        let mut losses = Vec::from_iter(Loss::paused_on(view, board));
        for (id, _, guest) in state.guests() {
            let fate = fate(view, id, board);
            if let Some(why) = obstacle(view, id, board, fate) {
                return Err(refusal(Code::Conflict, why));
            }
            let guest = guest.name.to_string();
            match fate {
                Some(Fate::Migrate) => {
                    steps.push(format!("guest {guest} migrates with its volumes"))
                }
                Some(Fate::MoveStopped) => {
                    SecondCopy::for_evacuation(client, view, id)?;
                    steps.push(format!("another board gets the volumes of {guest}"))
                }
                _ if view.owner(id) == Some(board) => {
                    steps.push(format!("guest {guest} leaves {name}"))
                }
                _ => {}
            }
            match fate {
                Some(Fate::MoveCopy) => {
                    steps.push(format!(
                        "another board gets the copy of the volumes of {guest}"
                    ));
                }
                Some(Fate::DropCopy(_)) => losses.push(replica_loss(client, view, id, board)?),
                Some(Fate::Migrate | Fate::MoveStopped) | None => {}
            }
            volumes.extend(fate.map(|it| (guest, it)));
        }
        losses.extend(left_on(client, view, BoardSet::of(board), GuestSet::EMPTY)?);
        let evacuation = Self {
            board,
            name,
            volumes,
        };
        Ok((Effects::steps(steps).losing_in(view, losses), evacuation))
    }

    /// The guests with volumes on the board.
    pub fn guests(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().map(|it| it.0.as_str())
    }

    /// Empties the board, and leaves it drained.
    pub fn run(&self, client: &mut Client, approved: &Effects) -> Result<()> {
        let (board, wait) = (self.board, Wait::Unlimited);
        start_drain(client, board, None)?;
        self.end_waits(client)?;
        for (guest, _) in self.volumes.iter().filter(|it| it.1 == Fate::Migrate) {
            let request = MigrateRequest {
                guest: guest.clone(),
                to: None,
                downtime_ms: None,
                wait,
            };
            let plan = plan_migrate(client, &request)?;
            execute(client, plan, approved, &advice!("hearth migrate {guest}"))?;
        }
        let waited = wait_until(client, None, &mut |view| {
            let mut pending = removal_blockers(view, board);
            // The copies of a guest cannot change while it starts.
            let guests = self.guests().filter_map(|it| view.guest_named(it).ok());
            let starting = guests.filter(|it| is_starting(view, *it));
            pending.extend(starting.map(|it| text!("{} is starting", view.guest_name(it))));
            pending
        })?;
        if let Some(code) = waited.code() {
            return Err(code.error(text!("{} still has guests", self.name)));
        }
        for (guest, fate) in &self.volumes {
            match self.release_copy(client, guest, *fate, approved) {
                // A move that was in flight has ended since the plan was made.
                Err(error)
                    if error.code == Code::Conflict && self.is_released(client, guest)? => {}
                released => released?,
            }
        }
        Ok(())
    }

    /// Ends the wait of the guests that are paused on the board and have a copy there, which cannot move until then.
    fn end_waits(&self, client: &mut Client) -> Result<()> {
        let view = client.view()?;
        let waiting = view
            .state
            .owned_by(self.board)
            .filter(|it| view.state.awaits_board(it.0));
        for (guest, ..) in waiting.filter(|it| view.state.replicas(it.0).is_some()) {
            submit(client, Operation::Restart { guest })?;
        }
        Ok(())
    }

    fn is_released(&self, client: &mut Client, guest: &str) -> Result<bool> {
        let view = client.view()?;
        Ok(fate(&view, view.guest_named(guest)?, self.board).is_none())
    }

    fn release_copy(
        &self,
        client: &mut Client,
        guest: &str,
        fate: Fate,
        approved: &Effects,
    ) -> Result<()> {
        let (view, from) = (client.view()?, Some(self.name.clone()));
        let id = view.guest_named(guest)?;
        match (fate, names_of(&view.state, id).first()) {
            (Fate::MoveStopped, _) => {
                let copy = SecondCopy::for_evacuation(client, &view, id)?;
                copy.add(client, &view, Wait::Unlimited)?;
                copy.make_local(client, &view);
                Ok(())
            }
            (Fate::MoveCopy, _) => {
                let request = MoveRequest {
                    guest: guest.into(),
                    to: None,
                    from,
                    wait: Wait::Unlimited,
                };
                let plan = plan_move(client, &request)?;
                execute(
                    client,
                    plan,
                    approved,
                    &advice!("hearth volume move {guest} --from {}", self.name),
                )
            }
            (Fate::DropCopy(copies), Some(volume)) => {
                let request = CopiesRequest {
                    name: volume.to_string(),
                    copies,
                    to: None,
                    from: from.filter(|_| copies > 1),
                    wait: Wait::Unlimited,
                };
                let plan = plan_copies(client, &request)?;
                execute(
                    client,
                    plan,
                    approved,
                    &advice!("hearth volume copies {volume} {copies}"),
                )
            }
            (Fate::Migrate | Fate::DropCopy(_), _) => Ok(()),
        }
    }
}

/// Executes one step, unless it destroys more than the plan has named. `command` does the same, and asks.
fn execute<R>(
    client: &mut Client,
    plan: Planned<R>,
    approved: &Effects,
    command: &Advice,
) -> Result<()>
where
    Planned<R>: Plan,
{
    let is_approved = |loss: &&Loss| {
        let mut approved = approved.losses.iter();
        approved
            .any(|it| (it.kind, &it.subject, &it.board) == (loss.kind, &loss.subject, &loss.board))
    };
    match plan.destroys.iter().find(|it| !is_approved(it)) {
        Some(loss) => {
            Err(Code::ConfirmationRequired.error(text!("{loss}. If you agree, run {command}")))
        }
        None => plan.execute(client).map(drop),
    }
}

/// True if a guest should run and does not yet, unless no board can take it.
fn is_starting(view: &ClusterView, id: GuestId) -> bool {
    match view.state.guest(id).map(|it| it.phase) {
        None | Some(Phase::Running) => false,
        Some(Phase::Unowned) => is_to_run(view, id) && choose(&view.state, id) != Choice::Nowhere,
        Some(Phase::Starting | Phase::Leaving) => true,
    }
}

fn fate(view: &ClusterView, id: GuestId, board: BoardId) -> Option<Fate> {
    if pinned_by_volume(&view.state, id) == Some(board) {
        return Some(if is_to_run(view, id) {
            Fate::Migrate
        } else {
            Fate::MoveStopped
        });
    }
    let replicas = view.state.replicas(id).filter(|it| it.boards.has(board))?;
    let mut others = (view.state.board_set() - replicas.boards).iter();
    // During a move the guest has a copy to spare.
    let can_move = replicas.leaving().is_some() || others.any(|it| can_take_copy(view, id, it));
    Some(match can_move {
        true => Fate::MoveCopy,
        false => Fate::DropCopy(replicas.rules.copies - 1),
    })
}

/// Why a guest keeps the board from being removed, and what to do.
fn obstacle(view: &ClusterView, id: GuestId, board: BoardId, fate: Option<Fate>) -> Option<Text> {
    let (state, guest, name) = (&view.state, view.guest_name(id), view.board_name(board));
    let is_here = view.owner(id) == Some(board) && view.is_active(id);
    if state.guest(id)?.settings.allowed == BoardSet::of(board) {
        return Some(text!(
            "guest {guest} may run only on {name}. Change its `allowed`, or delete it"
        ));
    }
    if let Some(advice) = view.arm_advice(board).filter(|_| is_here) {
        return Some(text!("guest {guest} waits for {name}. {advice}"));
    }
    let has_data_elsewhere = !state.with_data(id).without(board).is_empty();
    let pending = text!(
        "guest {guest} has volumes on {name}, or had when its pending change was made. Run `hearth guest reboot {guest}` \
         or `hearth guest revert {guest}` first"
    );
    let is_tied = |next: &Definition| next.stored().any(|it| state.boards_of(it).has(board));
    match fate {
        None if state.pending(id).is_some_and(is_tied) => Some(pending),
        Some(Fate::Migrate | Fate::MoveStopped) if !view.is_heard(board) => Some(text!(
            "guest {guest} has its only volumes on {name}, which does not answer. `hearth backup restore {guest}` \
             continues from its last backup; `hearth guest stop {guest} --wait` and `hearth guest delete {guest}` give \
             it up"
        )),
        Some(Fate::MoveCopy | Fate::DropCopy(_)) if !view.is_heard(board) && !has_data_elsewhere => {
            Some(text!(
                "only {name} has all the data of guest {guest}. If it is gone for good, {}",
                fallback::without(view, id, BoardSet::of(board))
            ))
        }
        Some(_) if state.pending(id).is_some() => Some(pending),
        Some(Fate::DropCopy(1)) if state.protection_state(id).wanted != Protection::None => Some(text!(
            "guest {guest} is protected, and would have one copy left. Run `hearth protect {guest} --off` first"
        )),
        Some(Fate::Migrate | Fate::MoveStopped) => None,
        _ => (is_here && !fits_elsewhere(state, id, board)).then(|| {
            text!("no other board can run guest {guest} (`hearth why {guest}`). Stop it, or free memory")
        }),
    }
}
