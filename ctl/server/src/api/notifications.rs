//! What the server has reported, and whether that has arrived.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::Access::Cluster;
use crate::access::Role::Viewer;
use crate::http::{Route, route};
use crate::limits::MAX_PAGE;
use crate::notify::{Delivery, TargetStatus};

const DEFAULT_PAGE: u32 = 100;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct DeliveryQuery {
    /// Only deliveries with a lower `id`.
    before: Option<i64>,
    /// At most this many; 100 by default, and never more than 1,000.
    limit: Option<u32>,
}

/// The targets of notifications, and a page of what they were sent.
#[derive(Serialize, JsonSchema)]
struct NotificationList {
    /// Each `[[notify]]`. `hearth web` sends nothing, and has none.
    targets: Vec<TargetStatus>,
    /// One for each notification and target, the newest first.
    deliveries: Vec<Delivery>,
}

pub fn routes() -> Vec<Route> {
    let list = route("list_notifications", "GET /notifications").local(
        Cluster(Viewer),
        |call, query: DeliveryQuery| {
            let limit = query.limit.unwrap_or(DEFAULT_PAGE).min(MAX_PAGE);
            Ok(NotificationList {
                targets: call.app.monitor.latest().overview.notify.clone(),
                deliveries: call.app.outbox.list(query.before, limit)?,
            })
        },
    );
    vec![list.summary("List the notifications, and whether they were delivered")]
}
