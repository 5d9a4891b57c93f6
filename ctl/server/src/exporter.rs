//! The server of `hearth metrics --listen`. It takes one request per connection, and one connection at a time.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hearth_client::{Code, Result};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_io_timeout::TimeoutStream;

/// The time that a client gets to send its request, and to take each part of the response.
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_REQUEST_BYTES: usize = 8 << 10;
const MAX_HEADERS: usize = 64;

const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// Serves metrics to Prometheus, without authentication.
pub struct Exporter {
    listener: TcpListener,
    runtime: Runtime,
    address: SocketAddr,
}

impl Exporter {
    /// Listens at `address`.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn bind(address: SocketAddr) -> Result<Self> {
        Self::open(address)
            .map_err(|error| Code::Transport.error(format!("cannot listen at {address}: {error}")))
    }

    fn open(address: SocketAddr) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let listener = runtime.block_on(TcpListener::bind(address))?;
        Ok(Self {
            address: listener.local_addr()?,
            listener,
            runtime,
        })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Answers each scrape with the result of `page`, until the process ends.
    pub fn run(self, mut page: impl FnMut() -> Result<String>) -> ! {
        loop {
            self.serve_next(&mut page);
        }
    }

    fn serve_next(&self, page: impl FnMut() -> Result<String>) {
        self.runtime.block_on(async {
            // A failed connection affects only that scraper.
            if let Ok((stream, _)) = self.listener.accept().await {
                let _ = serve(stream, page).await;
            }
        });
    }
}

async fn serve(stream: TcpStream, page: impl FnMut() -> Result<String>) -> hyper::Result<()> {
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(TIMEOUT));
    let page = RefCell::new(page);
    // The query blocks the runtime, which has no other connection.
    let service = service_fn(|request| {
        let response = respond(&request, &mut *page.borrow_mut());
        ready(Ok::<_, Infallible>(response))
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(TIMEOUT)
        .max_buf_size(MAX_REQUEST_BYTES)
        .max_headers(MAX_HEADERS)
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(Box::pin(stream)), service);
    connection.await
}

fn respond<B>(request: &Request<B>, page: impl FnOnce() -> Result<String>) -> Response<String> {
    let refusal = |status| response(status, TEXT, "the metrics are at /metrics\n".into());
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return refusal(StatusCode::METHOD_NOT_ALLOWED);
    }
    if !matches!(request.uri().path(), "/metrics" | "/") {
        return refusal(StatusCode::NOT_FOUND);
    }
    match page() {
        Ok(text) => response(StatusCode::OK, PROMETHEUS, text),
        Err(error) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{error}\n")),
    }
}

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::thread;

    use super::*;

    /// What a server that makes `page` answers to `request`.
    fn fetch(page: Result<String>, request: &[u8]) -> String {
        let exporter = Exporter::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut stream = std::net::TcpStream::connect(exporter.address()).unwrap();
        stream.write_all(request).unwrap();
        let server = thread::spawn(move || exporter.serve_next(|| page.clone()));
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        server.join().unwrap();
        text
    }

    #[test]
    fn only_a_request_for_the_metrics_gets_them() {
        let mut long = b"GET /metrics HTTP/1.1\r\nA: ".to_vec();
        long.resize(MAX_REQUEST_BYTES, b'a');
        for (request, status) in [
            (&b"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n"[..], "200"),
            (b"GET /?x=1 HTTP/1.0\r\n\r\n", "200"),
            (b"GET /key HTTP/1.1\r\n\r\n", "404"),
            (b"POST /metrics HTTP/1.1\r\n\r\n", "405"),
            (b"\x16\x03\x01\x02", "400"),
            (&long, "431"),
        ] {
            let text = fetch(Ok("up 1\n".into()), request);
            assert_eq!(text.split(' ').nth(1), Some(status), "{text}");
            assert_eq!(text.ends_with("up 1\n"), status == "200", "{text}");
        }
    }

    #[test]
    fn a_scrape_gets_the_page_or_why_there_is_none() {
        let scrape = b"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n";
        let good = fetch(Ok("up 1\n".into()), scrape);
        assert!(good.starts_with("HTTP/1.1 200 OK\r\n"), "{good}");
        assert!(good.contains("Content-Length: 5\r\n") && good.ends_with("\r\n\r\nup 1\n"));
        let head = fetch(
            Ok("up 1\n".into()),
            b"HEAD /metrics HTTP/1.1\r\nHost: a\r\n\r\n",
        );
        assert!(head.contains("Content-Length: 5\r\n") && head.ends_with("\r\n\r\n"));
        let bad = fetch(Err(Code::Unreachable.error("nobody answers")), scrape);
        assert!(bad.starts_with("HTTP/1.1 503 ") && bad.ends_with("\nnobody answers\n"));
    }

    #[test]
    fn a_request_that_never_ends_is_dropped() {
        assert_eq!(
            fetch(Ok("up 1\n".into()), b"GET /metrics HTTP/1.1\r\nHost"),
            ""
        );
    }
}
