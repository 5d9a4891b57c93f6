//! Changes a guest's share of its board's cores, and migrates it if that board has too little left.

use cluster_proto::ids::GuestId;
use cluster_proto::limits::WEIGHT_MAX;
use cluster_proto::state::types::{CapLimits, Operation};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::shares::{Placement, check_use, place};
use crate::cluster::submit::submit;
use crate::operations::migrate::{self, Migration, MigrationReport};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::{Client, ClusterView, Code, Done, Planned, Result, Wait, WithCode as _};

/// Whether a guest's cap follows its demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(rename_all = "snake_case")]
pub enum AutoCap {
    /// The cap stays where it is.
    Off,
    /// The cap follows the demand within these bounds.
    Between {
        /// The lower bound, in percent of one core; at least 1.
        least: u16,
        /// The upper bound, in percent of one core.
        most: u16,
    },
}

/// Changes a guest's cap or weight. What is left out stays as it is.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleRequest {
    /// The guest's name.
    pub guest: String,
    /// The cap in percent of one core, for all vCPUs together; 0 removes it. It cannot be combined with `auto`.
    pub cpu_cap: Option<u16>,
    /// The weight of each vCPU, from 1 to 10,000.
    pub weight: Option<u16>,
    /// Whether the cap follows the guest's demand.
    pub auto: Option<AutoCap>,
    /// Whether to wait for a migration, if one is needed. With a wait, nothing is changed unless the guest arrives.
    /// Without, the share is set at once, and the guest may get less until it has arrived.
    #[serde(default)]
    pub wait: Wait,
}

impl ScaleRequest {
    fn sets_share(&self) -> bool {
        self.cpu_cap.is_some() || self.weight.is_some()
    }

    /// Describes the guest after the change.
    fn summary(&self) -> String {
        let cap = self.cpu_cap.map(|cap| match cap {
            0 => "has no CPU cap".into(),
            cap => format!("has at most {cap} % of a core"),
        });
        let auto = self.auto.map(|auto| match auto {
            AutoCap::Off => "keeps its current cap".into(),
            AutoCap::Between { least, most } => {
                format!("has a cap that follows its demand, from {least} to {most} % of a core")
            }
        });
        let weight = self.weight.map(|weight| format!("has weight {weight}"));
        let parts: Vec<_> = cap.into_iter().chain(auto).chain(weight).collect();
        format!("{} {}", self.guest, parts.join(", and "))
    }
}

/// A checked [`ScaleRequest`].
#[derive(Debug)]
pub struct ScalePlan(Planned<ScaleRequest>);

/// The answer of a [`ScalePlan`].
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Scaled {
    /// The migration has failed or timed out, so the share is unchanged.
    NotMigrated(Box<MigrationReport>),
    /// The guest has its new share.
    Done(Done),
}

/// Plans to change a guest's share.
///
/// # Errors
/// The request is empty or out of range, there is no such guest, no board can give it that much, or none answers.
pub fn plan_scale(client: &mut Client, request: &ScaleRequest) -> Result<ScalePlan> {
    executor::plan(client, request.clone()).map(ScalePlan)
}

impl_plan!(ScalePlan => Scaled);

impl Request for ScaleRequest {
    type Found = (ClusterView, GuestId, Placement);
    type Output = Scaled;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let ScaleRequest {
            cpu_cap,
            weight,
            auto,
            ..
        } = *self;
        if matches!(
            (cpu_cap, auto, weight),
            (None, None, None) | (Some(_), Some(_), _)
        ) {
            return Err(
                Code::InvalidRequest.error("give a weight, or either a fixed or an automatic cap")
            );
        }
        if weight.is_some_and(|it| !(1..=WEIGHT_MAX).contains(&it)) {
            return Err(Code::InvalidRequest.error(format!("a weight is from 1 to {WEIGHT_MAX}")));
        }
        let view = client.view()?;
        let guest = view.guest_named(&self.guest)?;
        let highest = match auto {
            Some(AutoCap::Between { least, most }) if !(1..=most).contains(&least) => {
                return Err(
                    Code::InvalidRequest.error("a cap's lower bound is from 1 to its upper bound")
                );
            }
            Some(AutoCap::Between { most, .. }) => Some(most),
            _ => cpu_cap,
        };
        if let Some(percent) = highest {
            check_use(&view, guest, percent).code(Code::InvalidRequest)?;
        }
        let placement = match self.sets_share() {
            true => place(&view, guest, cpu_cap, weight).code(Code::NoSpace)?,
            false => Placement::Here,
        };
        let mut steps = Vec::new();
        if let Placement::Move { to, why } = &placement {
            steps.push(format!(
                "migrate {} to {}: {why}",
                self.guest,
                view.board_name(*to)
            ));
        }
        steps.push(self.summary());
        Ok((Effects::steps(steps), (view, guest, placement)))
    }

    fn run(
        &self,
        client: &mut Client,
        (view, guest, placement): Self::Found,
        _: &Effects,
    ) -> Result<Scaled> {
        let mut done = self.summary();
        if let Placement::Move { to, why } = placement {
            let migration = Migration {
                guest,
                to: Some(to),
                downtime: None,
            };
            let report = match self.wait {
                Wait::No => migrate::start(client, &view, migration)?,
                wait => migrate::follow(client, &view, migration, wait.timeout())?,
            };
            if report.has_failed() {
                return Ok(Scaled::NotMigrated(Box::new(report)));
            }
            let has_arrived = client.view()?.owner(guest) == Some(to);
            if self.wait.waits() && !has_arrived {
                return Err(Code::Cancelled
                    .error("it has not migrated yet, so nothing else is changed: try again"));
            }
            let moves = if has_arrived {
                "has migrated"
            } else {
                "is migrating"
            };
            done += &format!(", on {}: {why}, so it {moves}", view.board_name(to));
        }
        if let Some(auto) = self.auto {
            let limits = match auto {
                AutoCap::Off => None,
                AutoCap::Between { least, most } => Some(CapLimits { least, most }),
            };
            submit(client, Operation::Limit { guest, limits })?;
        }
        if self.sets_share() {
            submit(
                client,
                Operation::Scale {
                    guest,
                    weight: self.weight,
                    cap: self.cpu_cap,
                },
            )?;
        }
        Ok(Scaled::Done(Done::new(done)))
    }
}
