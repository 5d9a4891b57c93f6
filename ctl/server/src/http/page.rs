//! Serves the web page's files, which are inside the program.

use std::io::Write as _;
use std::sync::{Arc, LazyLock, OnceLock};

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use base64::Engine as _;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};

use super::typed_response;

/// The path below `page/` and the text of each file, which `build.rs` lists.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/page.rs"));
const INDEX: &str = "index.html";

/// Scripts come from this server only, and Trusted Types forbid every way of turning a string into markup. The one
/// inline script is the import map. xterm.js writes style elements; with nothing to load, a style can leak nothing.
static SECURITY_POLICY: LazyLock<HeaderValue> = LazyLock::new(|| {
    let index = FILES.iter().find(|it| it.0 == INDEX).expect("the page").1;
    let map = index.split_once("<script type=\"importmap\">");
    let map = map
        .and_then(|it| it.1.split_once("</script>"))
        .expect("an import map")
        .0;
    let hash = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(map));
    let policy = format!(
        "default-src 'none'; script-src 'self' 'sha256-{hash}'; style-src 'self' 'unsafe-inline'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'"
    );
    policy.parse().expect("a header of ASCII")
});

pub fn security_policy() -> HeaderValue {
    SECURITY_POLICY.clone()
}

struct File {
    path: &'static str,
    text: &'static str,
    /// Its entity tag and compressed form, which are made on first use.
    prepared: OnceLock<(HeaderValue, Bytes)>,
}

pub fn router() -> Router {
    FILES.iter().fold(Router::new(), |router, &(path, text)| {
        let file = Arc::new(File {
            path,
            text,
            prepared: OnceLock::new(),
        });
        let address = format!("/{}", if path == INDEX { "" } else { path });
        router.route(
            &address,
            get(async move |headers: HeaderMap| file.respond(&headers)),
        )
    })
}

impl File {
    fn respond(&self, request: &HeaderMap) -> Response {
        let (tag, compressed) = self.prepared.get_or_init(|| self.prepare());
        let encodings = request
            .get(header::ACCEPT_ENCODING)
            .and_then(|it| it.to_str().ok());
        let mut response = if request.get(header::IF_NONE_MATCH) == Some(tag) {
            StatusCode::NOT_MODIFIED.into_response()
        } else if encodings.is_some_and(|it| it.contains("gzip")) {
            let encoding = [(header::CONTENT_ENCODING, "gzip")];
            let response = typed_response(self.media_type(), compressed.clone());
            (encoding, response).into_response()
        } else {
            typed_response(self.media_type(), self.text)
        };
        let headers = response.headers_mut();
        headers.insert(header::ETAG, tag.clone());
        // A browser asks each time whether its copy is current, so an upgrade of the tool shows at once.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
        response
    }

    fn prepare(&self) -> (HeaderValue, Bytes) {
        let tag = format!("W/\"{}\"", HEXLOWER.encode(&Sha256::digest(self.text)[..8]));
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let compressed = (encoder.write_all(self.text.as_bytes())).and_then(|()| encoder.finish());
        let compressed = compressed.expect("memory takes every write");
        (tag.parse().expect("a header of ASCII"), compressed.into())
    }

    fn media_type(&self) -> &'static str {
        match self.path.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js" | "mjs") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }
}
