//! A guest's console over a WebSocket.

use axum::body::{Body, Bytes};
use axum::extract::FromRequestParts as _;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::response::Response;
use hearth_client::guests::console;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{interval, timeout};

use super::status::named_guest;
use super::stream::take_slot;
use crate::access::Access::Guest;
use crate::access::Role::Operator;
use crate::consoles::{self, Attachment, ConsoleMessage, Output};
use crate::encoding::to_json;
use crate::error::{ApiError, ApiResult};
use crate::http::{Call, Content, NoQuery, Route, blocking, route, schema_of};
use crate::limits::{MAX_INPUT_BYTES, RECHECK_INTERVAL, SEND_TIMEOUT};

/// The subprotocol that a browser offers beside its token, and that the server chooses.
const PROTOCOL: &str = "hearth";
/// The size of a socket's buffers. The library's default is meant for bulk data.
const BUFFER_BYTES: usize = 4 << 10;

const DESCRIPTION: &str = "\
Binary messages from the server are the guest's output, and text messages are JSON. Whatever the client sends is \
typed, in messages of up to 64 KiB. The console follows the guest through migrations, failovers and restarts. A \
browser offers the subprotocols `hearth` and `bearer.TOKEN` instead of an Authorization header.";

pub fn routes() -> Vec<Route> {
    vec![
        route("console", "GET /guests/{guest}/console")
            .custom(Guest(Operator), open)
            .summary("Attach to a guest's console by WebSocket")
            .description(DESCRIPTION)
            .returning(Content::WebSocket(schema_of::<ConsoleMessage>)),
        route("console_output", "GET /guests/{guest}/output")
            .asking(Guest(Operator), |call, client| {
                Ok(console::read(client, call.name("guest"))?)
            })
            .summary("Get the console output that a guest's board has kept"),
    ]
}

/// Accepts a request for the WebSocket of a terminal.
pub async fn upgrade(call: &mut Call) -> ApiResult<WebSocketUpgrade> {
    let upgrade = WebSocketUpgrade::from_request_parts(&mut call.parts, &()).await;
    let upgrade = upgrade.map_err(|it| {
        ApiError::invalid(format!("this route is a WebSocket: {}", it.body_text()))
    })?;
    Ok(upgrade
        .protocols([PROTOCOL])
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_frame_size(MAX_INPUT_BYTES)
        .max_message_size(MAX_INPUT_BYTES))
}

async fn open(mut call: Call, _: Body) -> ApiResult<Response> {
    call.query::<NoQuery>()?;
    let upgrade = upgrade(&mut call).await?;
    let slot = take_slot(&call)?;
    let (call, attachment) = blocking(move || {
        let guest = named_guest(&call)?.name;
        let attachment = consoles::attach(&call.app, &guest, call.who.authority())?;
        let text = format!("opened the console of {guest}");
        call.app.audit(&call.who, Some(&guest), None, &text);
        Ok((call, attachment))
    })
    .await?;
    Ok(upgrade.on_upgrade(async move |mut socket| {
        relay(&call, &mut socket, attachment).await;
        send(&mut socket, Message::Close(None)).await;
        drop(slot);
    }))
}

/// Runs until the socket closes or stalls, or the token ends.
async fn relay(call: &Call, socket: &mut WebSocket, attachment: Attachment) -> Option<()> {
    let Attachment {
        backlog,
        mut output,
        input,
    } = attachment;
    for item in backlog {
        send(socket, message(item)).await?;
    }
    let mut checks = interval(RECHECK_INTERVAL);
    // While the guest has not taken this, no more is read, and output still flows.
    let mut typed: Option<Bytes> = None;
    loop {
        tokio::select! {
            item = output.recv() => send(socket, message(item.or_else(lag_notice).ok()?)).await?,
            received = socket.recv(), if typed.is_none() => typed = match received?.ok()? {
                Message::Binary(bytes) => Some(bytes),
                Message::Text(text) => Some(text.into()),
                Message::Close(_) => return None,
                Message::Ping(_) | Message::Pong(_) => None,
            },
            slot = input.reserve(), if typed.is_some() => slot.ok()?.send(typed.take()?),
            _ = checks.tick() => {
                call.is_still_authorized().then_some(())?;
                // This keeps proxies from closing an idle console, and finds a client that has vanished.
                send(socket, Message::Ping(Bytes::new())).await?;
            }
        }
    }
}

fn lag_notice(error: RecvError) -> Result<Output, RecvError> {
    let text = "some output was skipped, because this connection is too slow".into();
    match error {
        RecvError::Lagged(_) => Ok(Output::Message(ConsoleMessage::Notice { text })),
        RecvError::Closed => Err(error),
    }
}

fn message(output: Output) -> Message {
    match output {
        Output::Bytes(bytes) => Message::Binary(bytes),
        Output::Message(message) => Message::text(to_json(&message)),
    }
}

pub async fn send(socket: &mut WebSocket, message: Message) -> Option<()> {
    timeout(SEND_TIMEOUT, socket.send(message)).await.ok()?.ok()
}
