//! Server-sent events: the overview, events and tasks as they change.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse as _, Response};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::{interval, sleep};

use crate::access::Access::Own;
use crate::access::Role::Viewer;
use crate::encoding::to_json;
use crate::error::{ApiError, ApiResult};
use crate::history::EventFilter;
use crate::http::{Call, Content, Route, blocking, route, typed_response};
use crate::limits::{MAX_STREAMS, MAX_STREAMS_PER_TOKEN, RECHECK_INTERVAL, SEND_TIMEOUT};
use crate::quota::Slot;

const MEDIA_TYPE: &str = "text/event-stream";
/// The pause after each round, in which further changes are gathered. A transfer reports every frame.
const GATHER: Duration = Duration::from_millis(40);

const DESCRIPTION: &str = "\
Each message has JSON as its data: `overview` an Overview, at once and whenever it changes; `event` an Event; `task` a \
Task whenever it changes. A `ping` comes every two seconds. A client that sends `Last-Event-ID` first gets the events \
that it has missed. The stream ends when its token does.";

/// One kind of message.
#[derive(Clone, Copy, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Topic {
    #[default]
    All,
    Overview,
    Events,
    Tasks,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct StreamQuery {
    /// Which messages to send; all by default.
    #[serde(default)]
    only: Topic,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("stream", "GET /stream")
            .custom(Own(Viewer), open)
            .summary("Follow the overview, events and tasks")
            .description(DESCRIPTION)
            .with_query::<StreamQuery>()
            .returning(Content::Other(MEDIA_TYPE)),
    ]
}

/// Takes one of the slots that streams and consoles share.
pub fn take_slot(call: &Call) -> ApiResult<Slot<String>> {
    let slot = call
        .app
        .stream_slots
        .take(call.who.id.clone(), MAX_STREAMS_PER_TOKEN);
    slot.ok_or_else(|| {
        ApiError::too_many(format!(
            "a token can have {MAX_STREAMS_PER_TOKEN} streams and consoles open, and all together {MAX_STREAMS}: close one"
        ))
    })
}

async fn open(call: Call, _: Body) -> ApiResult<Response> {
    let StreamQuery { only } = call.query()?;
    let slot = take_slot(&call)?;
    let resumed = call.parts.headers.get("last-event-id");
    let resumed = resumed.and_then(|it| it.to_str().ok()?.parse::<i64>().ok());
    let newest = *call.app.events.subscribe().borrow();
    let (sender, mut receiver) = mpsc::channel(1);
    let mut stream = Stream {
        last_event: resumed.unwrap_or(newest).min(newest),
        task_version: *call.app.tasks.subscribe().borrow(),
        call: Arc::new(call),
        only,
        sender,
    };
    tokio::spawn(async move {
        stream.run().await;
        drop(slot);
    });
    let chunks = futures_util::stream::poll_fn(move |context| {
        receiver
            .poll_recv(context)
            .map(|it| it.map(Ok::<_, Infallible>))
    });
    let response = typed_response(MEDIA_TYPE, Body::from_stream(chunks));
    // Otherwise nginx holds the messages back.
    Ok(([("x-accel-buffering", "no")], response).into_response())
}

/// Its methods return `None` when the stream is to end.
struct Stream {
    call: Arc<Call>,
    only: Topic,
    sender: mpsc::Sender<Bytes>,
    last_event: i64,
    task_version: u64,
}

impl Stream {
    /// A reader that falls behind skips overviews and states of tasks, so nothing piles up for it.
    async fn run(&mut self) -> Option<()> {
        let app = self.call.app.clone();
        let mut overview = app.monitor.subscribe();
        let (mut events, mut tasks) = (app.events.subscribe(), app.tasks.subscribe());
        overview.mark_changed();
        events.mark_changed();
        tasks.mark_changed();
        let mut pings = interval(RECHECK_INTERVAL);
        loop {
            tokio::select! {
                _ = overview.changed(), if self.wants(Topic::Overview) => {
                    let json = overview.borrow_and_update().overview_for(&self.call.who);
                    self.send("event: overview", json).await?;
                }
                _ = events.changed(), if self.wants(Topic::Events) => self.send_events().await?,
                _ = tasks.changed(), if self.wants(Topic::Tasks) => {
                    let version = *tasks.borrow_and_update();
                    self.send_tasks(version).await?;
                    sleep(GATHER).await;
                }
                _ = pings.tick() => {
                    self.call.is_still_authorized().then_some(())?;
                    self.send("event: ping", "{}".into()).await?;
                }
                () = self.sender.closed() => return None,
            }
        }
    }

    fn wants(&self, topic: Topic) -> bool {
        self.only == Topic::All || self.only == topic
    }

    async fn send_events(&mut self) -> Option<()> {
        loop {
            let filter = EventFilter {
                after: Some(self.last_event),
                ..EventFilter::default()
            };
            let call = self.call.clone();
            let events = blocking(move || Ok(call.app.events.list(&filter, &call.who.guests)?));
            let events = events.await.ok()?;
            if events.is_empty() {
                return Some(());
            }
            for event in events {
                self.last_event = event.id;
                let fields = format!("event: event\nid: {}", event.id);
                self.send(&fields, to_json(&event).into()).await?;
            }
        }
    }

    async fn send_tasks(&mut self, version: u64) -> Option<()> {
        let since = std::mem::replace(&mut self.task_version, version);
        for task in self.call.app.tasks.changed_since(&self.call.who, since) {
            self.send("event: task", to_json(&task).into()).await?;
        }
        Some(())
    }

    /// Compact JSON has no line ends, so it is one `data` field whatever its strings hold.
    async fn send(&self, fields: &str, json: Bytes) -> Option<()> {
        for part in [format!("{fields}\ndata: ").into(), json, "\n\n".into()] {
            self.sender.send_timeout(part, SEND_TIMEOUT).await.ok()?;
        }
        Some(())
    }
}
