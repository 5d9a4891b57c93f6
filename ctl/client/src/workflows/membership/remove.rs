//! Removes a board or witness from the cluster and from the configuration.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::{Denied, Operation, Outcome};
use hearth_common::source::Source;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::evacuate::Evacuation;
use super::file::ConfigurationFile;
use super::homes::record_present_home;
use super::repack;
use crate::cluster::submit::{accepted, submit};
use crate::cluster::wait::wait_asking;
use crate::operations::replicas::boards_of;
use crate::plan::executor::{self, Effects, Request, refusal};
use crate::workflows::kept_config;
use crate::workflows::upgrade::UpgradeHost;
use crate::{Client, ClusterView, Code, Done, Plan, Planned, Preview, Result};

/// How long a drained board may take to pass on its service addresses and the images that only it has.
const DISMISS_TIMEOUT: Duration = Duration::from_secs(120);

/// Asks to remove a board or witness, whether it runs or is gone for good.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveBoardRequest {
    /// Its name.
    pub name: String,
}

/// A checked [`RemoveBoardRequest`].
pub struct RemoveBoardPlan<'a>(Planned<RemoveBoard<'a>>);

struct RemoveBoard<'a> {
    name: String,
    host: &'a dyn UpgradeHost,
}

/// Plans to remove a board.
///
/// # Errors
/// It is the last one, a guest or its data could not leave it, or another board is silent or needs an upgrade first.
pub fn plan_remove_board<'a>(
    client: &mut Client,
    request: &RemoveBoardRequest,
    host: &'a dyn UpgradeHost,
) -> Result<RemoveBoardPlan<'a>> {
    let name = request.name.clone();
    executor::plan(client, RemoveBoard { name, host }).map(RemoveBoardPlan)
}

impl Plan for RemoveBoardPlan<'_> {
    type Output = Done;

    fn preview(&self) -> Preview {
        self.0.to_preview()
    }

    fn execute(self, client: &mut Client) -> Result<Done> {
        executor::execute(client, self.0)
    }
}

impl Request for RemoveBoard<'_> {
    /// The board and what is on it, unless the cluster has dismissed it already.
    type Found = Option<(BoardId, Evacuation)>;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let (name, view) = (&self.name, client.view()?);
        let board = view
            .state
            .boards()
            .find(|it| it.1.name == **name)
            .map(|it| it.0);
        let mut packages = view.reports.iter().flatten().map(|it| it.status.manifest);
        if board.is_none() && packages.all(|it| view.package.is_none_or(|newest| it == newest)) {
            // An interrupted removal would have left a package to replace.
            client.board(name)?;
        }
        let others = || client.outline.used().filter(|it| it.name.as_str() != name);
        if others().all(|it| it.witness) {
            let why = text!("{name} is the last board. `hearth shutdown` switches the cluster off");
            return Err(refusal(Code::Conflict, why));
        }
        let witnesses = Vec::from_iter(others().filter(|it| it.witness));
        if let Some(witness) = witnesses
            .first()
            .filter(|_| 2 * witnesses.len() >= others().count())
        {
            let why = text!(
                "a cluster needs more boards than witnesses. Run `hearth board remove {}` first",
                witness.name
            );
            return Err(refusal(Code::Conflict, why));
        }
        let evacuated = board
            .map(|it| Evacuation::check(client, &view, it))
            .transpose()?;
        let (mut effects, evacuation) =
            evacuated.map_or((Effects::default(), None), |it| (it.0, Some(it.1)));
        let edited = self.edited(client, &view, board.zip(evacuation.as_ref()))?;
        repack::check(client, &view, self.host, &edited, board)?;
        effects.steps.extend([
            match board.or(client.outline.find(name)) {
                Some(_) => text!(
                    "{name} is removed from the cluster and from {}",
                    edited.path.display()
                ),
                None => text!("no board is called {name}, so none is removed"),
            },
            "the other boards get new boot packages; none of them restarts".into(),
        ]);
        Ok((effects, board.zip(evacuation)))
    }

    fn run(&self, client: &mut Client, found: Self::Found, approved: &Effects) -> Result<Done> {
        self.remove(client, found.as_ref(), approved)
            .map_err(|error| {
                let name = &self.name;
                error.map_message(|why| {
                    text!("{why}. `hearth board remove {name}` continues from here")
                })
            })
    }
}

impl RemoveBoard<'_> {
    /// The configuration without the board. Its guests' volumes are where `view` has them, or else on another board.
    fn edited(
        &self,
        client: &Client,
        view: &ClusterView,
        evacuated: Option<(BoardId, &Evacuation)>,
    ) -> Result<Source> {
        let mut file = ConfigurationFile::parse(Source::read(&client.config().path)?)?;
        let at_home = file.guests_at_home_on(&self.name);
        file.remove_board(&self.name);
        let others = client
            .outline
            .used()
            .filter(|it| it.name.as_str() != self.name);
        if others.count() == 1 {
            file.stay_cluster();
        }
        let Some((board, evacuation)) = evacuated else {
            return Ok(file.finish());
        };
        let state = &view.state;
        let hosts: BoardSet = state
            .boards()
            .filter(|it| !it.1.witness)
            .map(|it| it.0)
            .collect();
        for (id, _, guest) in state.guests() {
            let boards = state
                .replicas(id)
                .map_or(boards_of(state, id), |it| it.staying());
            let allowed = match guest.settings.allowed {
                BoardSet(0) => hosts.without(board),
                allowed => allowed.without(board),
            };
            let name = guest.name.as_str();
            // An interrupted removal may have dropped a copy already.
            let has_lost_copy = file.copies(name) > allowed.len();
            let is_affected = at_home.iter().any(|it| it == name)
                || evacuation.guests().any(|it| it == name)
                || has_lost_copy;
            let home = boards.without(board).iter().chain(allowed.iter()).next();
            if let Some(home) = home.filter(|_| is_affected && !boards.is_empty()) {
                // There are at most three copies.
                let copies = boards.len().min(allowed.len()) as u8;
                file.place_volumes(name, copies, &view.board_name(home));
            }
        }
        Ok(file.finish())
    }

    fn remove(
        &self,
        client: &mut Client,
        found: Option<&(BoardId, Evacuation)>,
        approved: &Effects,
    ) -> Result<Done> {
        let name = &self.name;
        let is_known = found.is_some() || client.outline.find(name).is_some();
        if let Some((_, evacuation)) = found {
            evacuation.run(client, approved)?;
        }
        let view = client.view()?;
        let edited = self.edited(client, &view, found.map(|it| (it.0, &it.1)))?;
        let (wanted, edition) = repack::write(client, &edited)?;
        // From here on the board cannot introduce itself again.
        submit(client, Operation::Follow { edition })?;
        if let Some((board, evacuation)) = found {
            for (id, _, guest) in view.state.guests() {
                let was_at_home = view.state.definition(id).described_home == Some(*board);
                if was_at_home || evacuation.guests().any(|it| it == guest.name.as_str()) {
                    record_present_home(client, &view, id)?;
                }
            }
            dismiss(client, *board, name)?;
        }
        // Only now, since a package with fewer voters could otherwise found a cluster beside this one.
        repack::run(client, self.host, &wanted, edition)?;
        let waited = repack::wait_for_voters(client, &wanted)?;
        kept_config::keep(client);
        if !is_known {
            let done = format!("no board is called {name}. All boards have their new packages");
            return Ok(Done::after(waited, done.clone(), done + ", but:"));
        }
        Ok(Done::after(
            waited,
            text!(
                "{name} is removed: switch it off. Its SD card still has the cluster's key, so erase it"
            ),
            text!(
                "{name} is removed, but leave it on until `hearth status` no longer counts its vote:"
            ),
        ))
    }
}

/// Removes an empty board from the cluster state.
fn dismiss(client: &mut Client, board: BoardId, name: &str) -> Result<()> {
    let waited = wait_asking(client, Some(DISMISS_TIMEOUT), &mut |client, view| {
        if view.state.board(board).is_none() {
            return Ok(Vec::new());
        }
        match client.propose(Operation::Dismiss { board })? {
            Outcome::Refused { why: Denied::Busy } => {
                Ok(vec![text!("{name} is handing its work over")])
            }
            outcome => accepted(outcome).map(|_| Vec::new()),
        }
    })?;
    waited.code().map_or(Ok(()), |code| {
        Err(code.error(format!(
            "{name} still announces a service's address, or has the only copy of an image"
        )))
    })
}
