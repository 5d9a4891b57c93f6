//! Images on the server, and templates on the boards.

use std::fs;
use std::path::Path;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use hearth_client::templates::{self, AddTemplateRequest, TemplateChanged};
use hearth_client::{Code, Done, Error, Preview, WithCode as _};
use hearth_common::private;
use hearth_pack::container::is_container_template;
use hearth_pack::{ImageSource, Size, boot};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::access::Access::{Cluster, Own};
use crate::access::Role::{Admin, Operator, Viewer};
use crate::error::{ApiError, ApiResult};
use crate::http::{
    Call, Content, NoQuery, Route, blocking, json_response, route, schema_of, typed_response,
};
use crate::images::{Image, ImageDigest, Upload};
use crate::limits::{MAX_IMAGE_BYTES, MAX_UPLOADS, READ_TIMEOUT};
use crate::tasks::Job;

pub(super) const BINARY: &str = "application/octet-stream";
/// The pieces of an upload that wait for the disk. Each is at most a connection's buffer.
const UPLOAD_QUEUE: usize = 16;
/// How much of a download is read at once.
const DOWNLOAD_BYTES: usize = 128 << 10;

/// The answer of an operation that has written a file.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Produced{T}")]
pub struct Produced<T> {
    /// The file. It stays on the server until it is deleted.
    pub image: Image,
    #[serde(flatten)]
    pub report: T,
}

/// The images that a token can use.
#[derive(Serialize, JsonSchema)]
struct ImageList {
    /// The images, the newest first.
    images: Vec<Image>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct UploadQuery {
    /// A name for people, such as that of the file.
    name: Option<String>,
    /// The digest that it must have.
    digest: Option<ImageDigest>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct OneImage {
    digest: ImageDigest,
}

/// Asks the server to download an image.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Fetch {
    /// An http or https URL.
    url: String,
    /// The SHA-256 or SHA-512 digest that the file must have, in hexadecimal, or the URL of a checksum list. `checksum`
    /// is another name for it.
    #[serde(alias = "checksum")]
    sha256: String,
}

/// An image in which nothing was found that would keep a guest from booting.
#[derive(Serialize, JsonSchema)]
struct BootImage {
    /// The size of the disk in it.
    bytes: u64,
    /// It is an installer, to be given as a guest's `iso`.
    is_iso: bool,
}

/// Asks to put a template on every board that has a pool.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewTemplate {
    /// Its name.
    name: String,
    /// Its contents. Without them, the template is copied from a board that has it.
    image: Option<ImageDigest>,
    /// Take the image byte for byte, whatever its format seems to be.
    #[serde(default)]
    raw: bool,
}

pub fn routes() -> Vec<Route> {
    vec![
        route("list_images", "GET /images")
            .local(Own(Operator), |call, NoQuery {}| {
                let images = call.app.images.list(&call.who)?;
                Ok(ImageList { images })
            })
            .summary("List the token's images; for an admin, everybody's"),
        route("upload_image", "POST /images")
            .custom(Cluster(Operator), upload)
            .summary("Upload a disk image, an ISO, a kernel, a container archive or a saved guest")
            .with_query::<UploadQuery>()
            .taking(Content::Other(BINARY))
            .returning(Content::Json(schema_of::<Image>)),
        route("download_image", "GET /images/{digest}")
            .custom(Own(Operator), download)
            .summary("Download an image")
            .returning(Content::Other(BINARY)),
        route("delete_image", "DELETE /images/{digest}")
            .task(Own(Operator), delete)
            .summary("Delete an image from the server")
            .without_lock(),
        route("check_image", "POST /images/{digest}/check")
            .task(Cluster(Operator), check)
            .summary("Check that a guest can boot from an image")
            .without_lock(),
        route("fetch_image", "POST /downloads")
            .task(Cluster(Admin), fetch)
            .summary("Download an image to the server")
            .without_lock(),
        route("list_templates", "GET /templates")
            .asking(Cluster(Viewer), |_, client| Ok(templates::list(client)?))
            .summary("List the templates on the boards"),
        route("add_template", "POST /templates")
            .task(Cluster(Operator), add_template)
            .summary("Add template {name}"),
        route("delete_template", "DELETE /templates/{name}")
            .planned(Cluster(Operator), templates::plan_delete)
            .summary("Delete template {name}"),
    ]
}

/// Streams the body to a thread that hashes and writes it. That keeps the file only if it gets the final `None`.
async fn upload(call: Call, body: Body) -> ApiResult<Response> {
    let query: UploadQuery = call.query()?;
    let length = Call::declared_length(&call.parts).unwrap_or(0);
    check_length(length)?;
    call.app.images.check_space(length)?;
    let slot = call.app.upload_slots.clone().try_acquire_owned();
    let slot = slot.map_err(|_| {
        ApiError::too_many(format!("{MAX_UPLOADS} uploads are running: wait for one"))
    })?;
    let (sender, mut pieces) = mpsc::channel::<Option<Bytes>>(UPLOAD_QUEUE);
    let writer = blocking(move || {
        let (Call { app, who, .. }, _slot) = (&call, slot);
        let mut upload = Upload::begin(&app.images, query.name.as_deref().unwrap_or_default())?;
        let broken_off = || ApiError::invalid("the upload was broken off");
        while let Some(piece) = pieces.blocking_recv().ok_or_else(broken_off)? {
            upload.write(&piece)?;
        }
        let image = upload.finish(who, query.digest.as_ref())?;
        let text = format!("uploaded {} ({})", image.name, Size(image.bytes));
        app.audit(who, None, None, &text);
        Ok(image)
    });
    let (read, written) = tokio::join!(pump(body, sender), writer);
    Ok(json_response(&read.and(written)?))
}

async fn pump(body: Body, sender: mpsc::Sender<Option<Bytes>>) -> ApiResult<()> {
    let (mut stream, mut length) = (body.into_data_stream(), 0);
    loop {
        let next = timeout(READ_TIMEOUT, stream.next()).await;
        let piece = next
            .map_err(|_| ApiError::too_slow("the upload has stalled"))?
            .transpose();
        let piece = piece
            .map_err(|error| ApiError::invalid(format!("the upload was broken off: {error}")))?;
        length += piece.as_ref().map_or(0, |it| it.len() as u64);
        check_length(length)?;
        let is_last = piece.is_none();
        // If the writer has failed, it has the reason.
        if sender.send(piece).await.is_err() || is_last {
            return Ok(());
        }
    }
}

fn check_length(bytes: u64) -> ApiResult<()> {
    match bytes <= MAX_IMAGE_BYTES {
        true => Ok(()),
        false => Err(ApiError::too_large(format!(
            "an image has at most {}",
            Size(MAX_IMAGE_BYTES)
        ))),
    }
}

async fn download(call: Call, _: Body) -> ApiResult<Response> {
    call.query::<NoQuery>()?;
    let digest =
        ImageDigest::try_from(call.name("digest").to_string()).map_err(ApiError::not_found)?;
    let (image, file) = blocking(move || {
        let (image, path) = call.app.images.find(&call.who, &digest)?;
        let file = fs::File::open(path)
            .map_err(|it| ApiError::internal(format!("cannot read the image: {it}")))?;
        call.app
            .audit(&call.who, None, None, &format!("downloaded {}", image.name));
        Ok((image, tokio::fs::File::from_std(file)))
    })
    .await?;
    let pieces = futures_util::stream::try_unfold(file, async |mut file| {
        let mut piece = Vec::with_capacity(DOWNLOAD_BYTES);
        let length = file.read_buf(&mut piece).await?;
        std::io::Result::Ok((length > 0).then_some((piece, file)))
    });
    let headers = [
        (header::CONTENT_LENGTH, image.bytes.to_string()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{}\"", image.name),
        ),
    ];
    Ok((headers, typed_response(BINARY, Body::from_stream(pieces))).into_response())
}

fn delete(job: &mut Job, OneImage { digest }: OneImage) -> ApiResult<Done> {
    let (newest, _) = job.app.images.find(&job.who, &digest)?;
    let planned = job.app.images.entries(&job.who, &digest)?;
    let Image { name, bytes, .. } = planned.last().unwrap_or(&newest);
    let mut plan = Preview::step(format!("delete image {}", digest.as_str()));
    match planned.len() {
        0 | 1 => plan.destroys.push(text!(
            "the server's file {name} is lost ({}); guests and templates that were made from it keep their contents",
            Size(*bytes)
        )),
        count => plan.steps.push(text!(
            "it was added {count} times: {name}, the oldest, goes, and the file stays as {}",
            newest.name
        )),
    }
    job.require_review();
    job.approve(plan)?;
    job.app.images.delete(&job.who, &digest, &planned)?;
    Ok(Done::new(format!("deleted {name}")))
}

fn check(job: &mut Job, OneImage { digest }: OneImage) -> ApiResult<BootImage> {
    let (Image { name, .. }, path) = job.app.images.find(&job.who, &digest)?;
    job.approve_step(format!("look for a boot loader in {name}"))?;
    let mut image = job.client.open_image(&ImageSource::File(path), None)?;
    let inspection = boot::inspect(&mut image);
    match inspection.refusal() {
        Some(why) => {
            let error = Error::from(why.into_failure(Path::new(&name)));
            Err(error.with_code(Code::InvalidRequest).into())
        }
        None => Ok(BootImage {
            bytes: image.length(),
            is_iso: inspection.is_iso,
        }),
    }
}

fn fetch(job: &mut Job, request: Fetch) -> ApiResult<Image> {
    let Fetch {
        url,
        sha256: checksum,
    } = request;
    let source =
        ImageSource::is_url(&url).then(|| ImageSource::new(Path::new(&url), Some(&checksum)));
    let Some(source @ ImageSource::Url(download)) =
        &source.transpose().code(Code::InvalidRequest)?
    else {
        return Err(ApiError::invalid(
            "the url must begin with http:// or https://",
        ));
    };
    job.approve_step(format!("download {url}"))?;
    let cached = job.client.fetch_image(source)?;
    let staged = job.stage(&download.file_name())?;
    // The commands share the cache, so its file stays.
    if fs::hard_link(&cached, &staged.path).is_err() {
        let failed = |error| Error::file("copy", &cached, error);
        job.app
            .images
            .check_space(fs::metadata(&cached).map_err(failed)?.len())?;
        let mut copy = private::create(&staged.path).map_err(failed)?;
        fs::File::open(&cached)
            .and_then(|mut it| std::io::copy(&mut it, &mut copy))
            .map_err(failed)?;
    }
    job.keep(staged)
}

fn add_template(job: &mut Job, new: NewTemplate) -> ApiResult<TemplateChanged> {
    // Container guests, and the server among them, trust such a template to hold the image with that digest.
    if new.image.is_some() && is_container_template(&new.name) {
        job.who
            .require(Admin, "filling the template of a container image")?;
    }
    let request = AddTemplateRequest {
        file: job.optional_image(new.image.as_ref())?,
        name: new.name,
        raw: new.raw,
    };
    let plan = templates::plan_add(&mut job.client, &request)?;
    job.run(plan)
}
