//! The diagnostic requests that the status, a board's self-test and a bug report share.

use std::time::Duration;

use cluster_proto::ids::{BoardId, Incarnation};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::diagnostics::{
    Facts, MAX_REQUEST_BYTES, Reply, Request, TREE_PAGE_BYTES,
};
use cluster_proto::wire::codec::{Wire as _, Writer, whole};

use crate::{Client, Code, Error, Result};

/// How long a board that has answered before may be silent. A link takes 4 s to come back.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The arm64 boot protocol's limit for a device tree.
const MAX_TREE_BYTES: usize = 2 << 20;

/// Sends a request; `None` if `accept` takes no reply within the timeout of one query.
pub(crate) fn query<T>(
    client: &mut Client,
    board: BoardId,
    request: &Request,
    accept: impl Fn(Incarnation, Reply) -> Option<T>,
) -> Result<Option<T>> {
    let mut buffer = [0; MAX_REQUEST_BYTES];
    let mut writer = Writer::new(&mut buffer);
    request.put(&mut writer).expect("every request fits");
    let request = writer.bytes();
    client.query(
        board,
        &ServiceMessage::Diagnose { request },
        |it| match it {
            ServiceMessage::Diagnosis { incarnation, reply } => {
                accept(incarnation, whole(reply).ok()?)
            }
            _ => None,
        },
    )
}

/// Repeats a request until `accept` takes a reply; `None` if the board stays silent.
pub(crate) fn ask<T>(
    client: &mut Client,
    board: BoardId,
    request: &Request,
    accept: impl Fn(Incarnation, Reply) -> Option<T>,
) -> Result<Option<T>> {
    let deadline = client.deadline(SILENCE_TIMEOUT);
    while !deadline.has_passed() {
        if client.is_cancelled() {
            return Err(Code::Cancelled.error("cancelled: the board cleans up by itself"));
        }
        let reply = query(client, board, request, &accept)?;
        if reply.is_some() {
            return Ok(reply);
        }
        // This starts a new session if the board has restarted.
        client.peers(board)?;
    }
    Ok(None)
}

/// The error for a board that does not answer.
pub(crate) fn unreachable(client: &Client, board: BoardId) -> Error {
    if let Err(standalone) = client.config().source.require_cluster() {
        return Code::Unreachable.error(standalone.message);
    }
    Code::Unreachable.error(format!(
        "{} does not answer. Check its power and cable, then its screen or the file hearth.log on its SD card",
        client.board_name(board)
    ))
}

/// A board's facts, and the boot that they belong to.
///
/// # Errors
/// The board does not answer.
pub(crate) fn facts(client: &mut Client, board: BoardId) -> Result<(Incarnation, Facts)> {
    client
        .peers(board)?
        .ok_or_else(|| unreachable(client, board))?;
    let facts = ask(
        client,
        board,
        &Request::Facts {},
        |boot, reply| match reply {
            Reply::Facts { facts } => Some((boot, facts)),
            _ => None,
        },
    )?;
    facts.ok_or_else(|| unreachable(client, board))
}

/// The flattened device tree of a board that has told its [`facts`], without its random seeds.
pub(crate) fn device_tree(client: &mut Client, board: BoardId) -> Result<Vec<u8>> {
    let tree = read_pages(client, board, |from| Request::DeviceTree { from })?;
    if tree.is_empty() {
        return Err(Code::Refused
            .error("the board withholds its device tree, since it may hold random seeds"));
    }
    Ok(tree)
}

/// Reads all pages of the device tree or the packaged configuration. `request` asks for the page at an offset.
pub(crate) fn read_pages(
    client: &mut Client,
    board: BoardId,
    request: fn(u32) -> Request,
) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    while all.len() <= MAX_TREE_BYTES {
        let request = request(all.len() as u32);
        let page = ask(client, board, &request, |_, reply| match reply {
            Reply::DeviceTree { from, bytes } => {
                (request == Request::DeviceTree { from }).then_some(bytes)
            }
            Reply::Configuration { from, bytes } => {
                (request == Request::Configuration { from }).then_some(bytes)
            }
            _ => None,
        })?;
        let page = page.ok_or_else(|| unreachable(client, board))?;
        all.extend(&page);
        if page.len() < TREE_PAGE_BYTES {
            return Ok(all);
        }
    }
    Err(Code::Failed.error("the board's answer is larger than 2 MiB"))
}
