//! A web server for images.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

/// Serves files from memory until the process ends.
pub struct ImageServer {
    address: SocketAddr,
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
}

impl ImageServer {
    /// Starts one without files.
    pub fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let server = Self {
            address: listener.local_addr().expect("its address"),
            files: Arc::default(),
        };
        let files = server.files.clone();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
                let path = head.first().and_then(|it| it.split(' ').nth(1));
                let file = path.and_then(|it| files.lock().unwrap().get(it).cloned());
                let status = if file.is_some() {
                    "200 OK"
                } else {
                    "404 Not Found"
                };
                let body = file.unwrap_or_default();
                let head = format!(
                    "HTTP/1.0 {status}\r\nContent-Length: {}\r\n\r\n",
                    body.len()
                );
                // A client that was killed has closed its end.
                let _ = stream.write_all(&[head.as_bytes(), &body].concat());
            }
        });
        server
    }

    /// Adds a file, and returns its URL and digest as a template has them.
    pub fn add(&self, name: &str, bytes: &[u8]) -> Value {
        self.files
            .lock()
            .unwrap()
            .insert(format!("/{name}"), bytes.into());
        let sha256 = hearth_pack::digest(bytes).to_string();
        json!({ "url": format!("http://{}/{name}", self.address), "sha256": sha256 })
    }
}
