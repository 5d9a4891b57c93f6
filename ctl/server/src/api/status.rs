//! The state of the cluster, its history and its metrics.

use hearth_client::status::{self, ClusterStatus, GuestList, GuestStatus};
use hearth_client::{Client, Code, inventory, metrics, why};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Access::{Cluster, Guest, Own};
use crate::access::Role::Viewer;
use crate::clock::now_s;
use crate::error::{ApiError, ApiResult};
use crate::history::{Event, EventFilter, LoadCurve, Subject};
use crate::http::{Call, Content, NoQuery, Route, route, schema_of, typed_response};
use crate::monitor::Overview;

const JSON: &str = "application/json";
const PROMETHEUS: &str = "text/plain; version=0.0.4";
const DEFAULT_PERIOD_S: u32 = 3_600;

/// A page of events.
#[derive(Serialize, JsonSchema)]
struct Events {
    /// The events, the oldest first.
    events: Vec<Event>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct LoadQuery {
    /// How far to look back, from a minute to a week; an hour by default.
    seconds: Option<u32>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("status", "GET /status")
            .custom(Own(Viewer), async |call: Call, _| {
                call.query::<NoQuery>()?;
                let latest = call.app.monitor.latest();
                latest.overview.current_status()?;
                Ok(typed_response(JSON, latest.status_for(&call.who)))
            })
            .summary("Get the cluster's status")
            .description("It fails with 503 while the cluster is out of reach.")
            .returning(Content::Json(schema_of::<ClusterStatus>)),
        route("overview", "GET /overview")
            .custom(Own(Viewer), async |call: Call, _| {
                call.query::<NoQuery>()?;
                let latest = call.app.monitor.latest();
                Ok(typed_response(JSON, latest.overview_for(&call.who)))
            })
            .summary("Get the last known status, and what the loss of each board would cost")
            .returning(Content::Json(schema_of::<Overview>)),
        route("list_guests", "GET /guests")
            .local(Own(Viewer), |call, NoQuery {}| {
                let latest = call.app.monitor.latest();
                let mut guests = latest.overview.current_status()?.guests.clone();
                guests.retain(|it| call.who.has_guest(&it.name));
                Ok(GuestList { guests })
            })
            .summary("List the guests"),
        route("get_guest", "GET /guests/{guest}")
            .local(Guest(Viewer), |call, NoQuery {}| named_guest(call))
            .summary("Get a guest's status"),
        route("explain_guest", "GET /guests/{guest}/why")
            .asking(Guest(Viewer), explain_guest)
            .summary("Explain where a guest is, and what keeps it from each board"),
        route("explain", "GET /why/{name}")
            .asking(Cluster(Viewer), |call, client| {
                Ok(why::query(client, call.name("name"))?)
            })
            .summary("Explain a guest, a service or a group"),
        route("guest_load", "GET /guests/{guest}/load")
            .local(Guest(Viewer), |call, query| {
                curve(call, Subject::Guest(call.name("guest")), &query)
            })
            .summary("Get a guest's CPU load over time"),
        route("board_load", "GET /boards/{board}/load")
            .local(Cluster(Viewer), |call, query| {
                curve(call, Subject::Board(call.name("board")), &query)
            })
            .summary("Get a board's CPU load over time"),
        route("list_events", "GET /events")
            .local(Own(Viewer), |call, filter: EventFilter| {
                let events = call.app.events.list(&filter, &call.who.guests)?;
                Ok(Events { events })
            })
            .summary("List the cluster's events, and who has changed what"),
        route("top", "GET /top")
            .asking(Cluster(Viewer), |_, client| Ok(status::top(client)?))
            .summary("List boards and guests by their load"),
        route("inventory", "GET /inventory")
            .local(Cluster(Viewer), |call, NoQuery {}| {
                let latest = call.app.monitor.latest();
                Ok(inventory::of(latest.overview.current_status()?))
            })
            .summary("Get an inventory for Ansible"),
        route("metrics", "GET /metrics")
            .custom(Cluster(Viewer), |call: Call, _| {
                call.ask(|_, client, NoQuery {}| {
                    let text = metrics::query(client)?.to_string();
                    Ok(typed_response(PROMETHEUS, text))
                })
            })
            .summary("Get the metrics for Prometheus")
            .returning(Content::Other("text/plain")),
    ]
}

/// The last known status of the guest that the path names.
pub fn named_guest(call: &Call) -> ApiResult<GuestStatus> {
    let (latest, name) = (call.app.monitor.latest(), call.name("guest"));
    let mut guests = latest.overview.current_status()?.guests.iter();
    let found = guests.find(|it| it.name == name).cloned();
    found.ok_or_else(|| no_guest(name))
}

/// Unlike the client library's error, this does not list the other guests.
pub fn no_guest(name: &str) -> ApiError {
    ApiError::not_found(format!("there is no guest {name}"))
}

fn explain_guest(call: &Call, client: &mut Client) -> ApiResult<why::GuestExplanation> {
    let name = call.name("guest");
    match why::query(client, name) {
        Ok(why::Explanation::Guest(mut explanation)) => {
            explanation.same_name = explanation.same_name.filter(|_| !call.who.is_scoped());
            Ok(*explanation)
        }
        Err(error) if error.code != Code::NotFound => Err(error.into()),
        _ => Err(no_guest(name)),
    }
}

fn curve(call: &Call, subject: Subject<'_>, query: &LoadQuery) -> ApiResult<LoadCurve> {
    let seconds = query.seconds.unwrap_or(DEFAULT_PERIOD_S);
    Ok(call.app.load.curve(subject, seconds, now_s())?)
}
