//! As much of HTTP as a scrape needs: one request per connection, and one connection at a time.

use std::io::{self, Read as _, Write as _, stdout};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use hearth_client::{Code, Result};

use crate::commands::Output;

/// The time that a client gets to send its request, and to take each part of the response.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The limits of a request: its bytes, and the number of its headers.
const MAX_REQUEST: usize = 8 << 10;

const MAX_HEADERS: usize = 64;

/// The content type of the metrics.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

const TEXT: &str = "text/plain; charset=utf-8";

/// Serves the result of `page` at `address` until the process ends.
///
/// # Errors
/// The address cannot be bound.
pub fn serve(address: SocketAddr, mut page: impl FnMut() -> Result<String>) -> Result<Output> {
    let trouble = |error| Code::Transport.error(format!("cannot listen at {address}: {error}"));
    let listener = TcpListener::bind(address).map_err(trouble)?;
    let own = listener.local_addr().map_err(trouble)?;
    // A closed output must not stop the command.
    let _ =
        writeln!(stdout(), "metrics are at http://{own}/metrics").and_then(|()| stdout().flush());
    loop {
        // A failed connection affects only that scraper.
        if let Ok((stream, _)) = listener.accept() {
            let _ = answer(stream, &mut page);
        }
    }
}

/// What a request asks for.
#[derive(Debug, PartialEq, Eq)]
enum Request {
    Metrics { head: bool },
    Wrong(&'static str),
}

/// Parses a request; `None` if it is incomplete.
fn parse(bytes: &[u8]) -> Option<Request> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    match request.parse(bytes) {
        Err(_) => return Some(Request::Wrong("400 Bad Request")),
        Ok(status) if status.is_partial() => {
            let is_full = bytes.len() >= MAX_REQUEST;
            return is_full.then_some(Request::Wrong("431 Request Header Fields Too Large"));
        }
        Ok(_) => {}
    }
    let path = request.path.unwrap_or_default();
    let path = path.split('?').next().unwrap_or_default();
    Some(match (request.method, path) {
        (Some(method @ ("GET" | "HEAD")), "/metrics" | "/") => Request::Metrics {
            head: method == "HEAD",
        },
        (Some("GET" | "HEAD"), _) => Request::Wrong("404 Not Found"),
        _ => Request::Wrong("405 Method Not Allowed"),
    })
}

fn read(stream: &mut TcpStream) -> io::Result<Request> {
    let until = Instant::now() + TIMEOUT;
    let mut buffer = [0; MAX_REQUEST];
    let mut used = 0;
    loop {
        let left = until.saturating_duration_since(Instant::now());
        // A timeout of zero is not allowed.
        stream.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        match stream.read(&mut buffer[used..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            more => used += more,
        }
        if let Some(request) = parse(&buffer[..used]) {
            return Ok(request);
        }
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
}

fn answer(mut stream: TcpStream, page: &mut impl FnMut() -> Result<String>) -> io::Result<()> {
    stream.set_write_timeout(Some(TIMEOUT))?;
    let (status, kind, text, head) = match read(&mut stream)? {
        Request::Wrong(status) => (status, TEXT, "the metrics are at /metrics\n".into(), false),
        Request::Metrics { head } => match page() {
            Ok(text) => ("200 OK", PROMETHEUS, text, head),
            Err(trouble) => {
                let text = format!("{trouble}\n");
                ("503 Service Unavailable", TEXT, text, head)
            }
        },
    };
    let length = text.len();
    let body = if head { "" } else { &text };
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn only_what_asks_for_metrics_gets_them() {
        let get = Some(Request::Metrics { head: false });
        assert_eq!(parse(b"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n"), get);
        assert_eq!(parse(b"GET /?x=1 HTTP/1.0\r\n\r\n"), get);
        assert_eq!(parse(b"GET /metrics HTTP/1.1\r\nHost"), None);
        let wrong = |bytes: &[u8]| match parse(bytes) {
            Some(Request::Wrong(status)) => status[..3].parse().unwrap(),
            _ => 0,
        };
        assert_eq!(wrong(b"GET /key HTTP/1.1\r\n\r\n"), 404);
        assert_eq!(wrong(b"POST /metrics HTTP/1.1\r\n\r\n"), 405);
        assert_eq!(wrong(b"\x16\x03\x01\x02"), 400);
        let mut long = b"GET /metrics HTTP/1.1\r\nA: ".to_vec();
        long.resize(MAX_REQUEST, b'a');
        assert_eq!(wrong(&long), 431);
    }

    /// What a server that makes `page` answers to `request`.
    fn fetched(page: Result<String>, request: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (served, _) = listener.accept().unwrap();
        let server = thread::spawn(move || {
            let mut page = Some(page);
            answer(served, &mut || page.take().expect("one scrape"))
        });
        let (first, rest) = request.split_at(9);
        stream.write_all(first.as_bytes()).unwrap();
        stream.write_all(rest.as_bytes()).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        server.join().unwrap().unwrap();
        text
    }

    #[test]
    fn a_scrape_gets_the_page_or_why_there_is_none() {
        let scrape = "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n";
        let good = fetched(Ok("up 1\n".into()), scrape);
        assert!(good.starts_with("HTTP/1.1 200 OK\r\n"), "{good}");
        assert!(good.contains("Content-Length: 5\r\n") && good.ends_with("\r\n\r\nup 1\n"));
        let head = fetched(Ok("up 1\n".into()), &scrape.replace("GET", "HEAD"));
        assert!(head.contains("Content-Length: 5\r\n") && head.ends_with("\r\n\r\n"));
        let bad = fetched(Err(Code::Unreachable.error("nobody answers")), scrape);
        assert!(bad.starts_with("HTTP/1.1 503 ") && bad.ends_with("\nnobody answers\n"));
    }
}
