//! Adds a board to the configuration and to the cluster.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::manifest::Board;
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::{Manager, Operation, Phase};
use hearth_common::source::Source;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::file::ConfigurationFile;
use super::homes::record_present_home;
use super::repack;
use crate::cluster::connection::parse_name;
use crate::cluster::submit::submit;
use crate::cluster::wait::wait_until;
use crate::operations::guests::past_runs::has_run;
use crate::operations::replicas::names_of;
use crate::operations::single_copy::replicable_volume;
use crate::operations::volumes::disks::{disk_of, disks};
use crate::operations::volumes::{CopiesRequest, plan_copies};
use crate::plan::executor::{self, Effects, Request, refusal};
use crate::workflows::kept_config;
use crate::workflows::upgrade::UpgradeHost;
use crate::{Client, ClusterView, Code, Done, Plan, Planned, Preview, Result, Text, Wait, Waited};

/// Asks to add a board. If the configuration has it already, what is left to do is done.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddBoardRequest {
    /// Its name.
    pub name: String,
    /// Its address with the prefix length, such as `10.7.0.2/24`. It gets the first board's `gateway`.
    pub address: Option<String>,
    /// Whether guests with local volumes get a second copy of them.
    pub second_copies: bool,
    /// How long to wait for the board to join. Voters and copies follow only then.
    pub wait: Wait,
}

/// What the new board boots from.
pub trait NewBoard {
    /// Makes its SD card, or starts it in a lab. The configuration has the board by then. Returns what the operator has
    /// to do for it to start, if anything.
    fn prepare(&self, client: &mut Client, name: &str) -> Result<Option<String>>;
}

/// A checked [`AddBoardRequest`].
pub struct AddBoardPlan<'a> {
    plan: Planned<AddBoard<'a>>,
}

struct AddBoard<'a> {
    request: AddBoardRequest,
    host: &'a dyn UpgradeHost,
    board: &'a dyn NewBoard,
    /// The guests that can get a second copy, once the plan has named them. No other gets one.
    single_copies: Option<Vec<String>>,
}

/// Plans to add a board.
///
/// # Errors
/// The name or address is taken, or another board is silent or needs an upgrade first.
pub fn plan_add_board<'a>(
    client: &mut Client,
    request: &AddBoardRequest,
    host: &'a dyn UpgradeHost,
    board: &'a dyn NewBoard,
) -> Result<AddBoardPlan<'a>> {
    let request = AddBoard {
        request: request.clone(),
        host,
        board,
        single_copies: None,
    };
    executor::plan(client, request).map(|plan| AddBoardPlan { plan })
}

impl AddBoardPlan<'_> {
    /// The guests that get a second copy of their volumes, or would with `second_copies`.
    pub fn single_copies(&self) -> &[String] {
        self.plan
            .request
            .single_copies
            .as_deref()
            .unwrap_or_default()
    }
}

impl Plan for AddBoardPlan<'_> {
    type Output = Done;

    fn preview(&self) -> Preview {
        self.plan.to_preview()
    }

    fn execute(self, client: &mut Client) -> Result<Done> {
        executor::execute(client, self.plan)
    }
}

struct Found {
    view: ClusterView,
    edited: Source,
    single_copies: SingleCopies,
}

impl Request for AddBoard<'_> {
    type Found = Found;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Found)> {
        let (name, view) = (&self.request.name, client.view()?);
        parse_name(name).map_err(|rule| refusal(Code::InvalidRequest, text!("{name}: {rule}")))?;
        let mut file = ConfigurationFile::parse(Source::read(&client.config().path)?)?;
        let mut steps = Vec::from_iter(self.add_table(client, &mut file)?.map(Text::from));
        let number = client.outline.find(name);
        if number.is_none_or(|it| view.report(it).is_none()) {
            steps.push(text!(
                "{name} gets its boot package, and joins when it is switched on"
            ));
        }
        steps.push("the other boards get new boot packages; none of them restarts".into());
        let mut single_copies = SingleCopies::find(client, &view)?;
        if let Some(planned) = &self.single_copies {
            (single_copies.ready).retain(|it| planned.contains(&view.guest_name(it.0)));
        }
        if self.request.second_copies {
            for &(guest, home) in &single_copies.ready {
                let guest = view.guest_name(guest);
                file.place_volumes(&guest, 2, &view.board_name(home));
                steps.push(text!("guest {guest} gets a second copy of its volumes"));
            }
            steps.extend(single_copies.left_out.iter().cloned());
        }
        let edited = file.finish();
        let except = number.filter(|it| view.report(*it).is_none());
        repack::check(client, &view, self.host, &edited, except)?;
        let found = Found {
            view,
            edited,
            single_copies,
        };
        Ok((Effects::steps(steps), found))
    }

    fn pin(&mut self, _: &Client, found: &Found) {
        let names = found
            .single_copies
            .ready
            .iter()
            .map(|it| found.view.guest_name(it.0));
        self.single_copies = Some(names.collect());
    }

    fn run(&self, client: &mut Client, found: Found, _: &Effects) -> Result<Done> {
        self.add(client, &found).map_err(|error| {
            let name = &self.request.name;
            error.map_message(|why| text!("{why}. `hearth board add {name}` continues from here"))
        })
    }
}

impl AddBoard<'_> {
    /// Adds the `[[board]]` unless the file has it, and returns the plan's line for that.
    fn add_table(&self, client: &Client, file: &mut ConfigurationFile) -> Result<Option<String>> {
        let AddBoardRequest { name, address, .. } = &self.request;
        let written = |board: &Board| {
            board
                .address
                .map(|it| format!("{}/{}", it.address(), it.prefix()))
        };
        match (
            client.outline.used().find(|it| it.name.as_str() == name),
            address,
        ) {
            (Some(known), _)
                if known.witness || address.is_some() && written(known) != *address =>
            {
                let why =
                    format!("the cluster has another {name} already: choose a different name");
                Err(refusal(Code::AlreadyExists, why))
            }
            (Some(_), _) => Ok(None),
            (None, None) => Err(refusal(
                Code::InvalidRequest,
                format!("{name} needs an address"),
            )),
            (None, Some(address)) => {
                let first = client.outline.used().find(|it| !it.witness);
                let gateway = first
                    .and_then(|it| it.address?.gateway())
                    .map(|it| it.to_string());
                file.add_board(name, address, gateway.as_deref());
                let path = client.config().path.display();
                Ok(Some(format!("{path} gets board {name} at {address}")))
            }
        }
    }

    fn add(&self, client: &mut Client, found: &Found) -> Result<Done> {
        let AddBoardRequest { name, wait, .. } = &self.request;
        let (wanted, edition) = repack::write(client, &found.edited)?;
        let board = client.board(name)?;
        submit(client, Operation::Follow { edition })?;
        for (guest, _) in (found.single_copies.ready.iter()).filter(|_| self.request.second_copies)
        {
            record_present_home(client, &found.view, *guest)?;
        }
        // A voter that the cluster does not know would pass for a removed one, and another board would get its vote.
        let admit = Operation::Admit {
            board,
            name: name.as_str().try_into().unwrap_or_default(),
            witness: false,
            edition,
        };
        submit(client, admit)?;
        repack::run(client, self.host, &wanted, edition)?;
        kept_config::keep(client);
        let next = match found.view.report(board) {
            Some(_) => None,
            None => self.board.prepare(client, name)?,
        };
        client.notes(&next);

        let unfinished =
            text!("{name} is not added yet. `hearth board add {name}` continues from here");
        if !wait.waits() {
            return Ok(Done::new(unfinished));
        }
        let mut waited = wait_until(client, wait.timeout(), &mut |view| {
            let has_joined = view.is_member(board) && view.report(board).is_some();
            Vec::from_iter((!has_joined).then(|| text!("waiting for {name} to join")))
        })?;
        if waited == Waited::Complete {
            // An outage may have spoilt the first attempt, and a pulled configuration would then lack the board.
            kept_config::keep(client);
            // Its SD card may be from an earlier attempt.
            repack::run(client, self.host, &wanted, edition)?;
            waited = repack::wait_for_voters(client, &wanted)?;
        }
        if waited == Waited::Complete && self.request.second_copies {
            client.notes(&found.single_copies.left_out);
            add_copies(client, found)?;
        }
        let mut done = format!("{name} is in the cluster");
        if wanted.membership.boards().len() == 1 {
            done += ". One of two boards has the only vote, so add a third board or a witness to survive its loss";
        }
        Ok(Done::after(waited, done, unfinished + ":"))
    }
}

/// The guests with local volumes that could use another board. Groups and Kubernetes decide about their guests' copies
/// themselves.
#[derive(Default)]
struct SingleCopies {
    /// Those that can get a second copy now, and their boards.
    ready: Vec<(GuestId, BoardId)>,
    /// For each of the others, why it cannot, and what to do.
    left_out: Vec<Text>,
}

impl SingleCopies {
    fn find(client: &mut Client, view: &ClusterView) -> Result<Self> {
        let (state, mut found) = (&view.state, Self::default());
        let disks = disks(client, view, &[])?;
        for (id, _, guest) in state.guests() {
            let is_operators = matches!(
                state.manager(id),
                Manager::File | Manager::Command | Manager::Api
            );
            let may_move = is_operators && guest.settings.allowed.len() != 1;
            let Some(home) = pinned_by_volume(state, id).filter(|_| may_move) else {
                continue;
            };
            let (name, volumes) = (&guest.name, names_of(state, id));
            let Some(volume) = replicable_volume(state, id) else {
                let why = "it has a local volume that is read-only";
                found
                    .left_out
                    .push(text!("guest {name} keeps one copy, since {why}"));
                continue;
            };
            let is_on_disk =
                |it| disk_of(&disks, home).is_some_and(|disk| disk.volume(it).is_some());
            let first_step = match guest.phase {
                _ if let Some(next) = state.pending(id) => match state.replica_plan(id, next) {
                    // Its pending change brings the second copy.
                    Some(_) => continue,
                    None => text!("Apply its pending change with `hearth guest reboot {name}`"),
                },
                Phase::Starting | Phase::Leaving => "Wait until it has started or stopped".into(),
                Phase::Unowned if !volumes.iter().all(is_on_disk) => {
                    let remedy = match has_run(state, id) {
                        true => "Put that disk back or restore a backup".into(),
                        false => text!("Create them with `hearth apply`"),
                    };
                    text!(
                        "Its volumes are missing on {}. {remedy}",
                        view.board_name(home)
                    )
                }
                Phase::Running | Phase::Unowned => {
                    found.ready.push((id, home));
                    continue;
                }
            };
            let add = advice!("hearth volume copies {} 2", volume.name);
            (found.left_out).push(text!(
                "guest {name} keeps one copy for now. {first_step}, and then run {add}"
            ));
        }
        Ok(found)
    }
}

/// Gives each guest its copy, also after one has failed. Returns the first failure, and notes the others.
fn add_copies(client: &mut Client, found: &Found) -> Result<()> {
    let mut result = Ok(());
    for &(guest, _) in &found.single_copies.ready {
        match add_copy(client, &found.view.guest_name(guest)) {
            Err(error) if error.code == Code::Cancelled => return Err(error),
            Err(error) if result.is_err() => client.note(error.message),
            added => result = result.and(added),
        }
    }
    result
}

fn add_copy(client: &mut Client, guest: &str) -> Result<()> {
    let view = client.view()?;
    let Some(volume) = names_of(&view.state, view.guest_named(guest)?)
        .into_iter()
        .next()
    else {
        return Ok(());
    };
    let request = CopiesRequest {
        name: volume.to_string(),
        copies: 2,
        to: None,
        from: None,
        wait: Wait::Unlimited,
    };
    plan_copies(client, &request)?.execute(client).map(drop)
}
