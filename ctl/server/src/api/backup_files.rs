//! The files in backups. They need an admin, since the backups of a name may be those of an earlier guest.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use hearth_backup::{BrowseRequest, FileList, Selection};
use hearth_client::Code;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::backups::{CancelOnDrop, store_of};
use super::images::BINARY;
use crate::access::Access::Cluster;
use crate::access::Role::Admin;
use crate::error::{ApiError, ApiResult};
use crate::http::{
    Call, Content, Route, blocking, json_response, route, schema_of, typed_response, wait_for_slot,
};
use crate::limits::LISTING_TIMEOUT;

/// The size of a download's pieces, and how many wait for the client.
const PIECE_BYTES: usize = 128 << 10;
const QUEUED_PIECES: usize = 8;

/// Names a file or folder in one of a guest's backups.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct FileQuery {
    /// The backup's number; by default the newest.
    number: Option<u32>,
    /// The path as the guest sees it; by default the root.
    #[serde(default)]
    path: String,
    /// A Compose project. The path then begins in its folder, or in its `volume`.
    project: Option<String>,
    /// The volume; by default the first that has ext4.
    volume: Option<String>,
    /// The partition; by default the largest that has ext4.
    partition: Option<usize>,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_backup_files", "GET /guests/{guest}/backups/files")
            .custom(Cluster(Admin), list)
            .summary("List a folder in a guest's backup")
            .with_query::<FileQuery>()
            .returning(Content::Json(schema_of::<FileList>)),
        route(
            "download_backup_file",
            "GET /guests/{guest}/backups/download",
        )
        .custom(Cluster(Admin), download)
        .summary("Download a file or folder from a guest's backup")
        .description(
            "A folder comes as a ZIP archive, in which NOT-INCLUDED.txt names what it lacks.",
        )
        .with_query::<FileQuery>()
        .returning(Content::Other(BINARY)),
    ]
}

fn request_of(call: &Call) -> ApiResult<BrowseRequest> {
    let query = call.query::<FileQuery>()?;
    Ok(BrowseRequest {
        backup: Selection {
            number: query.number,
            before: None,
        },
        project: query.project,
        volume: query.volume,
        partition: query.partition,
        ..BrowseRequest::new(call.name("guest"), Path::new(&query.path))
    })
}

fn too_slow<E>(_: E) -> ApiError {
    Code::Timeout
        .error(text!(
            "the repository has not answered in time: try again, or use `hearth backup files`"
        ))
        .into()
}

async fn list(call: Call, _: Body) -> ApiResult<Response> {
    let (request, ending) = (request_of(&call)?, CancelOnDrop::default());
    let slot = wait_for_slot(&call.app.listing_slots, "the repository").await?;
    let store = store_of(&call, &ending);
    let listing = blocking(move || {
        let _slot = slot;
        Ok(store.list_files(&request)?)
    });
    Ok(json_response(
        &timeout(LISTING_TIMEOUT, listing)
            .await
            .map_err(too_slow)??,
    ))
}

async fn download(call: Call, _: Body) -> ApiResult<Response> {
    let (request, ending) = (request_of(&call)?, CancelOnDrop::default());
    let slot = wait_for_slot(&call.app.download_slots, "the repository").await?;
    let store = store_of(&call, &ending);
    let ((opened, head), (pieces, body)) = (oneshot::channel(), mpsc::channel(QUEUED_PIECES));
    tokio::task::spawn_blocking(move || {
        let _slot = slot;
        // If a send fails, the client has gone.
        let download = match store.open_download(&request) {
            Ok(download) => download,
            Err(error) => return drop(opened.send(Err(error))),
        };
        let what = format!("downloaded {:?} from a backup", request.path);
        call.app.audit(&call.who, Some(&request.guest), None, &what);
        let _ = opened.send(Ok((download.file_name(), download.bytes())));
        let mut output = BufWriter::with_capacity(PIECE_BYTES, Pieces(pieces.clone()));
        let written = download.write_to(&mut output).map_err(io::Error::other);
        // This breaks the connection, so that the client does not take a part for the whole.
        if let Err(error) = written.and_then(|()| output.flush()) {
            let _ = pieces.blocking_send(Err(error));
        }
    });
    let head = timeout(LISTING_TIMEOUT, head).await.map_err(too_slow)?;
    let (name, bytes) = head.map_err(|_| ApiError::internal("the download has failed"))??;
    let pieces = futures_util::stream::unfold((body, ending), async |(mut body, ending)| {
        Some((body.recv().await?, (body, ending)))
    });
    let disposition = format!(
        "attachment; filename*=UTF-8''{}",
        utf8_percent_encode(&name, NON_ALPHANUMERIC)
    );
    let length = bytes.map(|it| [(header::CONTENT_LENGTH, it.to_string())]);
    let response = typed_response(BINARY, Body::from_stream(pieces));
    Ok((
        [(header::CONTENT_DISPOSITION, disposition)],
        length,
        response,
    )
        .into_response())
}

/// Passes what is written on to a response's body.
struct Pieces(mpsc::Sender<io::Result<Vec<u8>>>);

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(bytes.into()));
        sent.map(|()| bytes.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
