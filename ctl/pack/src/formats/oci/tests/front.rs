//! A server in front of a registry that behaves like the public ones: it asks for a token, and then redirects.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use crate::oci::Reference;

const TOKEN: &str = "a-token";
const RATE_LIMIT: &str =
    r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached your limit."}]}"#;

#[derive(Clone)]
pub enum Fault {
    None,
    RateLimit,
    /// The blob with this digest goes on beyond its declared size, and never ends.
    OversizedBlob(String),
}

pub struct Front(SocketAddr);

impl Front {
    /// `registry` is the host to which it redirects.
    pub fn start(registry: &str, fault: Fault) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, registry) = (listener.local_addr().unwrap(), registry.to_owned());
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (registry, fault) = (registry.clone(), fault.clone());
                thread::spawn(move || answer(&stream, &registry, fault));
            }
        });
        Self(address)
    }

    pub fn reference(&self, name: &str) -> Reference {
        format!("{}/{name}", self.0).parse().unwrap()
    }
}

fn answer(mut stream: &TcpStream, registry: &str, fault: Fault) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    // The client tries TLS first.
    if !reader.fill_buf()?.starts_with(b"G") {
        return Ok(());
    }
    let lines = reader.lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
    let path = head[0].split(' ').nth(1).unwrap();
    let realm = format!("http://{}/token", stream.local_addr()?);
    let (status, body) = match fault {
        _ if path.starts_with("/token") => ("200 OK".into(), format!(r#"{{"token":"{TOKEN}"}}"#)),
        _ if !head.contains(&format!("Authorization: Bearer {TOKEN}")) => (
            format!("401 Unauthorized\r\nWWW-Authenticate: Bearer realm={realm:?}"),
            String::new(),
        ),
        Fault::RateLimit => (
            "429 Too Many Requests\r\nRetry-After: 0".into(),
            RATE_LIMIT.into(),
        ),
        Fault::OversizedBlob(digest) if path.ends_with(&digest) => {
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n")?;
            stream.write_all(&vec![1; 8 << 20])?;
            return io::copy(&mut stream, &mut io::sink()).map(drop);
        }
        _ => (
            format!("307 Temporary Redirect\r\nLocation: http://{registry}{path}"),
            String::new(),
        ),
    };
    write!(
        stream,
        "HTTP/1.0 {status}\r\nContent-Type: application/json\r\n\r\n{body}"
    )
}
