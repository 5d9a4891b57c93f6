//! The metrics of services, their back ends, and groups.

use super::tables::Metric;
use super::text::Page;
use crate::operations::groups::{GroupState, GroupStatus};
use crate::operations::services::{BackendState, BackendStatus, ServiceStatus};
use crate::queries::status::ClusterStatus;

const SERVICES: [Metric<ServiceStatus>; 5] = [
    (
        "hearth_service_up",
        "Whether it has an announcer, a healthy back end and no address conflict.",
        |it| Some(it.trouble().is_none().into()),
    ),
    (
        "hearth_service_address_conflict",
        "Whether another machine uses its address.",
        |it| Some(it.conflict.is_some().into()),
    ),
    ("hearth_service_backends", "Its back ends.", |it| {
        Some(it.backends.len() as f64)
    }),
    (
        "hearth_service_backends_healthy",
        "The back ends that get new connections.",
        |it| Some(it.healthy as f64),
    ),
    (
        "hearth_service_connections",
        "Its open connections.",
        |it| Some(it.connections as f64),
    ),
];

const ANNOUNCERS: [Metric<ServiceStatus>; 3] = [
    (
        "hearth_service_announcer",
        "1 for the board that announces its address.",
        |_| Some(1.0),
    ),
    (
        "hearth_service_forwarded_frames_total",
        "Frames that the announcer has forwarded to back ends.",
        |it| Some(it.forwarded? as f64),
    ),
    (
        "hearth_service_refused_frames_total",
        "Frames that the announcer has refused.",
        |it| Some(it.refused? as f64),
    ),
];

const BACKENDS: [Metric<BackendStatus>; 3] = [
    (
        "hearth_service_backend_healthy",
        "Whether the back end gets new connections.",
        |it| Some((it.state == BackendState::Healthy).into()),
    ),
    (
        "hearth_service_backend_connections",
        "The back end's open connections.",
        |it| it.connections.map(f64::from),
    ),
    (
        "hearth_service_backend_accepted_total",
        "Connections that the back end has got on its present board.",
        |it| Some(it.accepted? as f64),
    ),
];

const GROUPS: [Metric<GroupStatus>; 8] = [
    (
        "hearth_group_size",
        "The number of members that it should have now.",
        |it| Some(it.size.into()),
    ),
    ("hearth_group_size_min", "Its least size.", |it| {
        Some(it.min.into())
    }),
    ("hearth_group_size_max", "Its greatest size.", |it| {
        Some(it.max.into())
    }),
    (
        "hearth_group_members_ready",
        "Members that run and are healthy.",
        |it| Some(it.ready as f64),
    ),
    (
        "hearth_group_members_to_replace",
        "Members that its rolling restart has yet to replace.",
        |it| Some(it.to_replace as f64),
    ),
    (
        "hearth_group_restart_stuck",
        "Whether its rolling restart makes no progress.",
        |it| Some((it.state == GroupState::Stuck).into()),
    ),
    (
        "hearth_group_busy_ratio",
        "How busy its ready members are.",
        |it| Some(it.busy_percent? / 100.0),
    ),
    (
        "hearth_group_busy_target_ratio",
        "The load above which it grows.",
        |it| Some(f64::from(it.busy_target) / 100.0),
    ),
];

/// Adds them to the page.
pub fn add(page: &mut Page, status: &ClusterStatus) {
    let services = || status.services.iter();
    let named = services().map(|it| (it, [("service", &*it.name)]));
    page.add_all(&SERVICES, named);
    let announced = services().filter_map(|it| {
        let board = it.announcer.as_deref()?;
        Some((it, [("service", &*it.name), ("board", board)]))
    });
    page.add_all(&ANNOUNCERS, announced);
    let backends = services().flat_map(|service| {
        let backends = service.backends.iter();
        backends.map(|it| (it, [("service", &*service.name), ("guest", &*it.guest)]))
    });
    page.add_all(&BACKENDS, backends);
    let groups = status.groups.iter().map(|it| (it, [("group", &*it.name)]));
    page.add_all(&GROUPS, groups);
}
