//! The status of groups and their members.

use std::fmt;
use std::net::Ipv4Addr;

use cluster_proto::ids::{BoardId, GroupId, GuestId};
use cluster_proto::service::load::BoardLoad;
use cluster_proto::state::types::{Backends, Group, GroupObstacle, Phase, Wanted};
use hearth_common::plural::counted;
use hearth_pack::parse::Ipv4Range;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::roll;
use crate::base::ids::ManagerId;
use crate::operations::boards::load;
use crate::operations::guests::trouble::{guest_trouble, nearest_fit};
use crate::operations::guests::{checks, lost_images};
use crate::operations::services::{BackendState, ServiceReports, ServiceStatus};
use crate::{Client, ClusterView, Result, Text};

/// What a group is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupState {
    /// It has its size, and all members are ready.
    Steady,
    /// It has its least size, and waits for further members.
    Growing,
    /// Members are on their way out.
    Shrinking,
    /// Members are being replaced.
    Rolling,
    /// Members are to be replaced, and that makes no progress.
    Stuck,
    /// Fewer members are ready than its least size.
    BelowMinimum,
    /// It goes when its last member has gone.
    Deleting,
}

/// Whether a member does its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// It runs, and is healthy in all of the group's services.
    Ready,
    /// It does not run yet, or its checks have no result yet.
    Starting,
    /// It fails the checks of a service.
    Unhealthy,
    /// It finishes its connections, and is then deleted.
    Draining,
    /// An operator has stopped it.
    Stopped,
}

/// A group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    /// Its name.
    pub name: String,
    /// Who manages it.
    pub manager: ManagerId,
    /// Its least size.
    pub min: u8,
    /// Its greatest size.
    pub max: u8,
    /// The size that it should have now.
    pub size: u8,
    /// The number of members that run.
    pub running: usize,
    /// The number of members that are ready.
    pub ready: usize,
    /// The load above which it grows, in percent of its members' vCPUs.
    pub busy_target: u8,
    /// The time that its ready members run or wait for a core, in the same unit.
    pub busy_percent: Option<f64>,
    /// The range from which members get their addresses.
    pub addresses: Option<String>,
    /// The services whose back ends its members are.
    pub services: Vec<String>,
    /// What it is doing.
    pub state: GroupState,
    /// Why its roll is stuck, or why it cannot add a member that it needs.
    pub reason: Option<Text>,
    /// The number of members that the roll has yet to replace.
    pub to_replace: usize,
    /// Its members.
    pub members: Vec<MemberStatus>,
}

/// A member of a group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    /// The guest's name.
    pub guest: String,
    /// Its board.
    pub board: Option<String>,
    /// The address of its first NIC.
    pub address: Option<Ipv4Addr>,
    /// Whether it does its work.
    pub state: MemberState,
    /// Why it is not ready, or how it fails its own check.
    pub reason: Option<Text>,
    /// Whether it was made before the group's configuration last changed.
    pub outdated: bool,
}

/// What the view of a group is made from.
pub struct Sources<'a> {
    /// The cluster state.
    pub view: &'a ClusterView,
    /// The boards' reports.
    pub reports: &'a ServiceReports,
    /// The boards' loads.
    pub loads: &'a [(BoardId, BoardLoad)],
}

impl GroupStatus {
    /// All groups, with what their boards report.
    pub(crate) fn ask(client: &mut Client, view: &ClusterView) -> Result<Vec<Self>> {
        let (reports, loads) = (
            &ServiceReports::ask(client, view)?,
            &load::ask_all(client, view)?,
        );
        Ok(Self::all(&Sources {
            view,
            reports,
            loads,
        }))
    }

    /// All groups.
    pub(crate) fn all(sources: &Sources<'_>) -> Vec<Self> {
        let groups = sources.view.state.groups();
        groups
            .map(|(id, group)| Self::of(sources, id, group))
            .collect()
    }

    fn of(sources: &Sources<'_>, id: GroupId, group: &Group) -> Self {
        let (view, spec) = (sources.view, &group.spec);
        let names = services_of(view, id);
        let service = |name: &String| ServiceStatus::named(view, sources.reports, name);
        let services: Vec<_> = names.iter().filter_map(service).collect();
        let members = view.in_name_order(group.members).into_iter();
        let members = members.filter_map(|guest| MemberStatus::of(sources, &services, id, guest));
        let guests = group.members.iter().filter_map(|it| view.state.guest(it));
        let ready = view.state.ready_members(id).len();
        let obstacle = obstacle(view, id, group);
        let stuck = roll::why_stuck(view, id, obstacle.as_ref(), view.unix_ms);
        let state = if group.deleting {
            GroupState::Deleting
        } else if stuck.is_some() {
            GroupState::Stuck
        } else if ready < spec.min.into() {
            GroupState::BelowMinimum
        } else if group.is_rolling() {
            GroupState::Rolling
        } else if group.members.len() > group.size.into() || !group.retiring.is_empty() {
            GroupState::Shrinking
        } else if ready < group.size.into() {
            GroupState::Growing
        } else {
            GroupState::Steady
        };
        Self {
            name: spec.name.to_string(),
            manager: ManagerId::from(spec.manager),
            min: spec.min,
            max: spec.max,
            size: group.size,
            running: guests.filter(|it| it.phase == Phase::Running).count(),
            ready,
            busy_target: spec.busy_percent,
            busy_percent: busy_percent(sources, id),
            addresses: spec
                .addresses
                .as_ref()
                .map(|it| Ipv4Range::from(it).to_string()),
            services: names,
            state,
            reason: stuck.or(obstacle),
            to_replace: group.replacing.len(),
            members: members.collect(),
        }
    }

    /// What an operator has to attend to.
    pub fn trouble(&self) -> Option<Text> {
        let Self {
            name, ready, min, ..
        } = self;
        let what = match self.state {
            GroupState::Stuck => "its rolling restart is stuck".into(),
            GroupState::BelowMinimum => {
                text!(
                    "below its minimum size, with {ready} of {} ready",
                    counted(min, "member")
                )
            }
            _ => return None,
        };
        let reason = self
            .reason
            .as_ref()
            .map(|it| text!(": {it}"))
            .unwrap_or_default();
        Some(text!("group {name}: {what}{reason} (`hearth why {name}`)"))
    }

    /// What is good to know about a group that has no trouble.
    pub fn note(&self) -> Option<Text> {
        let name = &self.name;
        let is_outdated = |it: &MemberStatus| it.outdated && it.state != MemberState::Draining;
        match &self.reason {
            _ if self.trouble().is_some() => None,
            Some(reason) => Some(text!("group {name} cannot add a member: {reason}")),
            None if self.to_replace == 0 && self.members.iter().any(is_outdated) => Some(text!(
                "group {name} has members with an earlier configuration: `hearth group {name} --restart` replaces them"
            )),
            None => None,
        }
    }
}

impl MemberStatus {
    fn of(
        sources: &Sources<'_>,
        services: &[ServiceStatus],
        id: GroupId,
        guest: GuestId,
    ) -> Option<Self> {
        let view = sources.view;
        let (group, known) = (view.state.group(id)?, view.state.guest(guest)?);
        let name = known.name.to_string();
        let mut backends = services.iter().flat_map(|it| &it.backends);
        let failing =
            backends.find(|it| it.guest == name && it.is_missing() && it.reason.is_some());
        let failing = failing.filter(|_| known.phase == Phase::Running);
        let (state, reason) = match failing {
            _ if group.retiring.has(guest) => (MemberState::Draining, None),
            _ if known.wanted == Wanted::Stopped => (MemberState::Stopped, None),
            _ if view.state.ready_members(id).has(guest) => {
                (MemberState::Ready, checks::trouble(view, guest))
            }
            Some(it) if it.state == BackendState::Checking => {
                (MemberState::Starting, it.reason.as_ref().map(Text::from))
            }
            Some(it) => (MemberState::Unhealthy, it.reason.as_ref().map(Text::from)),
            None if known.phase == Phase::Starting => (
                MemberState::Starting,
                lost_images::trouble(&view.state, guest),
            ),
            None => (MemberState::Starting, guest_trouble(view, guest, known)),
        };
        Some(Self {
            guest: name,
            board: view.owner(guest).map(|board| view.board_name(board)),
            address: sources.reports.learned.ipv4(view, guest, 0),
            state,
            reason,
            outdated: group.outdated.has(guest),
        })
    }
}

/// The names of the services whose back ends are the group's members.
pub(crate) fn services_of(view: &ClusterView, group: GroupId) -> Vec<String> {
    let specs = view.state.services().map(|it| &it.1.spec);
    let using = specs.filter(|it| it.backends == Backends::Group { group });
    using.map(|it| it.name.to_string()).collect()
}

fn obstacle(view: &ClusterView, id: GroupId, group: &Group) -> Option<Text> {
    Some(match view.state.group_obstacle(id)? {
        GroupObstacle::NoSlot => {
            let limit = cluster_proto::limits::GUESTS;
            text!("the cluster has reached its limit of {limit} guests, or that of volumes")
        }
        GroupObstacle::NoPool => {
            "too few boards with a pool can take another member's volumes".into()
        }
        GroupObstacle::NoAddress => "its range has no free address".into(),
        GroupObstacle::NoRoom => text!(
            "no board can run another member: {}",
            nearest_fit(view, group.template)
        ),
    })
}

fn busy_percent(sources: &Sources<'_>, id: GroupId) -> Option<f64> {
    let state = &sources.view.state;
    let busy = |member| {
        let guest = state.guest(member)?;
        let board = sources.loads.iter().find(|it| it.0 == guest.owner)?;
        let load = board.1.guest(member)?;
        Some(
            load::percent(load.used.saturating_add(load.waited))
                / f64::from(state.definition(member).vcpus),
        )
    };
    let each: Vec<_> = state.ready_members(id).iter().filter_map(busy).collect();
    (!each.is_empty()).then(|| each.iter().sum::<f64>() / each.len() as f64)
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Steady => "steady",
            Self::Growing => "growing",
            Self::Shrinking => "shrinking",
            Self::Rolling => "rolling restart",
            Self::Stuck => "rolling restart stuck",
            Self::BelowMinimum => "below its minimum size",
            Self::Deleting => "being deleted",
        })
    }
}

impl MemberStatus {
    /// A member's state, with the reason if it is not ready.
    pub fn state_text(&self) -> Text {
        let state = match self.state {
            MemberState::Ready if self.outdated => "ready, with an earlier configuration",
            MemberState::Ready => "ready",
            MemberState::Starting => "starting",
            MemberState::Unhealthy => "unhealthy",
            MemberState::Draining => "draining",
            MemberState::Stopped => "stopped",
        };
        match &self.reason {
            Some(reason) => text!("{state}: {reason}"),
            None => state.into(),
        }
    }
}
