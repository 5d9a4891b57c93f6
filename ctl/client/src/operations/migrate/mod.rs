//! Live migration of a guest to another board.
//!
//! `stage` derives how far a migration is from the cluster state, `progress` has the figures that the two boards
//! report, and `follow` tracks one from its start to its end. This file adds what the guest's volumes need.

mod follow;
pub mod progress;
pub mod stage;

use cluster_proto::ids::GuestId;
use cluster_proto::limits::{DOWNTIME_MS_MAX, DOWNTIME_MS_MIN};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::Operation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operations::volumes::copies::SecondCopy;
use crate::operations::volumes::disks::optional_board;
use crate::operations::volumes::relocate::NewReplica;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::Loss;
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Done, Result, Text, Wait};

pub use follow::{MigrationOutcome, MigrationReport};

pub(crate) use follow::{Migration, follow, start};

/// Asks to migrate a running guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MigrateRequest {
    /// The guest's name.
    pub guest: String,
    /// The destination. The default is the board that suits the guest best.
    pub to: Option<String>,
    /// The longest acceptable pause, from 2 to 10,000 ms. The default aims for 10 ms and accepts 300.
    pub downtime_ms: Option<u16>,
    /// How long to follow the migration. Copying volumes beforehand is always waited for, and so is the migration of a
    /// guest with local volumes. Otherwise cancelling ends only the waiting: see [`cancel`].
    #[serde(default)]
    pub wait: Wait,
}

/// Plans a migration. Whether a board has the capacity for the guest is decided by the cluster, on execution.
///
/// # Errors
/// The guest or the board is unknown, or the destination cannot get a copy of the guest's volumes.
pub fn plan_migrate(
    client: &mut Client,
    request: &MigrateRequest,
) -> Result<Planned<MigrateRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<MigrateRequest> => MigrationReport);

impl Request for MigrateRequest {
    type Found = Prepared;
    type Output = MigrationReport;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared)> {
        let prepared = prepare(client, self)?;
        let Prepared {
            view,
            migration,
            volumes,
        } = &prepared;
        let to = migration
            .to
            .map_or("another board".into(), |it| view.board_name(it));
        let migrates = format!("{} migrates to {to}", self.guest);
        let steps = match volumes {
            Volumes::InPlace => vec![migrates],
            Volumes::Replicated(replica) => vec![replica.step(view), migrates],
            Volumes::Local(copy) => vec![
                copy.step(view),
                migrates,
                "the copy that it leaves behind is removed".into(),
            ],
        };
        Ok((
            Effects::steps(steps).losing_in(view, volumes.losses(view)),
            prepared,
        ))
    }

    fn run(&self, client: &mut Client, found: Prepared, _: &Effects) -> Result<MigrationReport> {
        let Prepared {
            view,
            migration,
            volumes,
        } = found;
        let wait = self.wait;
        match volumes {
            Volumes::InPlace => {}
            Volumes::Replicated(replica) => drop(replica.add(client, &view, Wait::Unlimited)?),
            Volumes::Local(copy) => {
                copy.add(client, &view, Wait::Unlimited)?;
                let report = follow(client, &view, migration, wait.timeout());
                copy.make_local(client, &view);
                return report;
            }
        }
        match wait.waits() {
            true => follow(client, &view, migration, wait.timeout()),
            false => start(client, &view, migration),
        }
    }
}

pub(crate) struct Prepared {
    view: ClusterView,
    migration: Migration,
    volumes: Volumes,
}

/// What the guest's volumes need before it can migrate.
enum Volumes {
    InPlace,
    /// One replica moves to the destination.
    Replicated(NewReplica),
    /// They are replicated for the duration of the migration.
    Local(SecondCopy),
}

impl Volumes {
    fn losses(&self, view: &ClusterView) -> Vec<Loss> {
        match self {
            Self::Replicated(replica) => replica.losses(view),
            Self::InPlace | Self::Local(_) => Vec::new(),
        }
    }
}

fn prepare(client: &mut Client, request: &MigrateRequest) -> Result<Prepared> {
    let downtime = request.downtime_ms;
    if downtime.is_some_and(|it| !(DOWNTIME_MS_MIN..=DOWNTIME_MS_MAX).contains(&it)) {
        return Err(Code::InvalidRequest.error(format!(
            "the downtime must be from {DOWNTIME_MS_MIN} to {DOWNTIME_MS_MAX} ms"
        )));
    }
    let mut to = optional_board(client, request.to.as_deref())?;
    let view = client.view()?;
    let guest = view.guest_named(&request.guest)?;
    let volumes = if pinned_by_volume(&view.state, guest).is_some() {
        let copy = SecondCopy::for_migration(client, &view, guest, to)?;
        to = Some(copy.to);
        Volumes::Local(copy)
    } else if let Some(to) = to {
        NewReplica::for_migration(client, &view, guest, to)?
            .map_or(Volumes::InPlace, Volumes::Replicated)
    } else {
        Volumes::InPlace
    };
    Ok(Prepared {
        view,
        migration: Migration {
            guest,
            to,
            downtime,
        },
        volumes,
    })
}

/// Cancels a guest's migration, so that it stays where it is.
///
/// # Errors
/// The guest is unknown or is not migrating, or no board answers.
pub fn cancel(client: &mut Client, guest: &str) -> Result<Done> {
    let view = client.view()?;
    let guest = view.guest_named(guest)?;
    follow::propose(client, guest, None, Operation::CancelMove { guest })?;
    Ok(Done::new(cancelled_text(&view, guest)))
}

/// Describes a cancelled migration, given the view from before the cancellation.
fn cancelled_text(view: &ClusterView, id: GuestId) -> Text {
    let name = view.guest_name(id);
    let Some(guest) = view.state.guest(id) else {
        return text!("{name} has been deleted");
    };
    let on = view.board_name(guest.owner);
    let to = guest.moving.as_ref().map(|order| view.board_name(order.to));
    let to = to.map_or_else(String::new, |to| format!(" to {to}"));
    let board = view.state.board(guest.owner);
    let again = if board.is_some_and(|board| board.drained) {
        text!("; {on} is drained, so it is moved again after a pause: `hearth undrain {on}`")
    } else {
        Text::default()
    };
    text!("{name} stays on {on}: its migration{to} is cancelled{again}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALPHA, GAMMA, Scene, WEB};

    #[test]
    fn a_cancelled_migration_is_described() {
        let mut scene = Scene::new();
        scene.migrate(GAMMA);
        assert_eq!(
            cancelled_text(&scene.0, WEB),
            "web stays on alpha: its migration to gamma is cancelled"
        );
        scene.board(ALPHA).drained = true;
        let text = cancelled_text(&scene.0, WEB);
        assert!(
            text.ends_with("after a pause: `hearth undrain alpha`"),
            "{text}"
        );
    }
}
