//! The first minute with Hearth: `hearth up` in an empty folder, a page, a board that is lost, and the page again.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use hearth_client::power::ClusterShutdownReport;
use system::client::LabTime;
use system::{paths, saw, slots};

/// What takes seconds is there within this.
const LIMIT: Duration = Duration::from_secs(120);
/// A question that has no answer by then is asked anew.
const ANSWER: Duration = Duration::from_secs(2);
/// Between two questions while no answer comes.
const AGAIN: Duration = Duration::from_millis(200);
/// Clients that say nothing; the guest has 32 connections.
const SILENT: usize = 40;

/// A newcomer's folder, and the lab that is started from it; dropping ends that.
struct Newcomer {
    folder: PathBuf,
    lab: String,
}

impl Newcomer {
    fn new(test: &str) -> Self {
        let folder = paths::results().join(test);
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(folder.join("empty")).expect("a folder");
        let lab = format!("quick-{}", std::process::id());
        Self { folder, lab }
    }

    /// The page of which `hearth up` has told.
    #[track_caller]
    fn page(&self, said: &str) -> Page {
        let address = after(said, "http://").trim_start_matches("http://");
        Page {
            address: address.trim_end_matches('/').parse().expect("an address"),
            time: LabTime::of(&self.lab).expect("a lab"),
        }
    }

    /// Types a line that begins with `hearth`; gives what it says, if it ends well.
    #[track_caller]
    fn types(&self, line: &str) -> String {
        let words = line.split_whitespace().skip(1);
        let output = Command::new(paths::tool())
            .args(words)
            .current_dir(self.folder.join("empty"))
            .env("XDG_STATE_HOME", self.folder.join("state"))
            // Other tests have labs, too.
            .env("HEARTH_LAB", &self.lab)
            .env_remove("HEARTH_CLUSTER")
            .output()
            .expect("hearth started");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {complaint}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Newcomer {
    fn drop(&mut self) {
        let down = ["lab", "--name", &self.lab, "down"];
        let _ = Command::new(paths::tool()).args(down).output();
    }
}

/// The guest's page.
struct Page {
    address: SocketAddr,
    time: LabTime,
}

/// What an answer says, if one comes.
fn ask(page: &Page, request: &[u8]) -> std::io::Result<String> {
    let mut stream = page.time.connect(page.address)?.with_timeout(ANSWER);
    stream.write_all(request)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// The boot that the page names, once it is another than `not`.
#[track_caller]
fn boot(page: &Page, not: &str) -> String {
    let is_over = page.time.limit(LIMIT);
    loop {
        let answer = ask(page, b"GET / HTTP/1.1\r\nHost: web\r\nAccept: */*\r\n\r\n");
        let named = answer.as_ref().ok().and_then(|all| {
            assert!(
                all.is_empty() || all.starts_with("HTTP/1.1 200 OK\r\n"),
                "{all}"
            );
            Some(all.trim_end().rsplit_once(", boot ")?.1)
        });
        match named {
            Some(boot) if boot != not => return boot.to_owned(),
            _ => assert!(!is_over(), "no page came, but {answer:?}"),
        }
        thread::sleep(AGAIN);
    }
}

/// The first line with `mark`, from there on.
#[track_caller]
fn after<'t>(text: &'t str, mark: &str) -> &'t str {
    let found = text
        .lines()
        .find_map(|line| line.find(mark).map(|at| &line[at..]));
    found.unwrap_or_else(|| panic!("no {mark:?} in {text}"))
}

#[test]
fn an_empty_folder_becomes_a_cluster() {
    const NAME: &str = "an_empty_folder_becomes_a_cluster";
    let _slots = slots::take(slots::HALF);
    let newcomer = Newcomer::new(NAME);
    let begun = Instant::now();
    let said = newcomer.types("hearth up");
    let up = begun.elapsed();
    let first = boot(&newcomer.page(&said), "");
    strangers(&newcomer.page(&said));
    assert_eq!(
        boot(&newcomer.page(&said), ""),
        first,
        "strangers do it no harm"
    );

    // As it says itself.
    newcomer.types(after(&said, "hearth lab kill"));
    let second = boot(&newcomer.page(&said), &first);
    newcomer.types(after(&said, "hearth lab restart"));
    saw!(
        NAME,
        "up after {up:.1?}; boot {first}, and {second} after its board was lost"
    );

    newcomer.types("hearth down");
    let said = newcomer.types("hearth up");
    assert_ne!(boot(&newcomer.page(&said), ""), second);
    let report = newcomer.types("hearth shutdown --yes --json");
    let report: ClusterShutdownReport = serde_json::from_str(&report).expect("a report");
    assert_eq!(report.unclean, [], "the guest has ignored its power button");
}

/// Clients as they come: those that want something else, talk nonsense or never stop, and those that say nothing.
fn strangers(page: &Page) {
    let long = [
        b"GET / HTTP/1.1\r\nCookie: ",
        &[b'x'; 10_000][..],
        b"\r\n\r\n",
    ]
    .concat();
    let cases: [(&[u8], &str); 8] = [
        (
            b"GET / HTTP/1.1\r\nAccept: text/html\r\n\r\n",
            "HTTP/1.1 200 ",
        ),
        (b"GET /facts HTTP/1.1\r\n\r\n", "HTTP/1.1 200 "),
        (b"HEAD / HTTP/1.1\r\n\r\n", "HTTP/1.1 200 "),
        (b"GET /favicon.ico HTTP/1.1\r\n\r\n", "HTTP/1.1 404 "),
        (
            b"POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc",
            "HTTP/1.1 405 ",
        ),
        (
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n",
            "HTTP/1.1 400 ",
        ),
        (&long, "HTTP/1.1 431 "),
        (b"GET / HTTP/1.0\r\n\r\n", "HTTP/1.1 200 "),
    ];
    for (request, begins) in cases {
        let answer = ask(page, request).expect("an answer");
        assert!(answer.starts_with(begins), "{begins}: {answer}");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
        let length = after(head, "Content-Length: ")
            .split_once(' ')
            .expect("a length")
            .1;
        let sent = if request.starts_with(b"HEAD") {
            0
        } else {
            length.parse().expect("digits")
        };
        assert_eq!(body.len(), sent, "{answer}");
    }
    let silent: Vec<_> = (0..SILENT)
        .map(|_| page.time.connect(page.address))
        .collect();
    assert!(silent.iter().all(Result::is_ok));
    boot(page, "");
}
