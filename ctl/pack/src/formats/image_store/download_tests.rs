//! Downloads from a mirror on a loopback port that breaks off, changes its file or knows no ranges.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, SystemTime};
use std::{fmt, fs, thread};

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha512};

use super::tests::Rig;
use super::*;

const FILE_BYTES: usize = 100_000;
const PART_BYTES: usize = 30_000;

#[derive(Default)]
struct Served {
    file: Vec<u8>,
    list: String,
    ignores_ranges: bool,
    /// How many bytes of their bodies the next responses have. Those after them are complete.
    breaks: Vec<usize>,
    /// A broken response leaves its connection open, in `stalled`.
    stalls: bool,
    stalled: Vec<TcpStream>,
    /// The first byte that each request for the file has asked for.
    offsets: Vec<usize>,
}

impl Served {
    fn respond(&mut self, mut stream: TcpStream) {
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
        if head.first().is_none_or(|it| it.contains("SUMS")) {
            let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", self.list);
            return;
        }
        let range = head.iter().find_map(|it| it.strip_prefix("Range: bytes="));
        let offset = range.map_or(0, |it| it.trim_end_matches('-').parse().unwrap());
        self.offsets.push(offset);
        let length = self.file.len();
        let (status, body) = match offset {
            _ if offset == 0 || self.ignores_ranges => ("200 OK".into(), &self.file[..]),
            _ if offset >= length => ("416 Range Not Satisfiable".into(), &b"no"[..]),
            _ => (
                format!(
                    "206 Partial\r\nContent-Range: bytes {offset}-{}/{length}",
                    length - 1
                ),
                &self.file[offset..],
            ),
        };
        let sent = match self.breaks.is_empty() {
            true => body.len(),
            false => self.breaks.remove(0),
        };
        let _ = write!(
            stream,
            "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        let _ = stream.write_all(&body[..sent]);
        self.stalled.extend(self.stalls.then_some(stream));
    }
}

struct Mirror {
    rig: Rig,
    url: String,
    served: Arc<Mutex<Served>>,
}

impl Mirror {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mirror = Self {
            rig: Rig::new(),
            url: format!("http://{}/latest", listener.local_addr().unwrap()),
            served: Arc::default(),
        };
        let served = mirror.served.clone();
        thread::spawn(move || {
            for stream in listener.incoming() {
                served.lock().unwrap().respond(stream.unwrap());
            }
        });
        mirror.publish(1, FILE_BYTES);
        mirror
    }

    fn served(&self) -> MutexGuard<'_, Served> {
        self.served.lock().unwrap()
    }

    /// Replaces the file and its list.
    fn publish(&self, release: usize, length: usize) {
        let mut served = self.served();
        served.file = Vec::from_iter((0..length).map(|it| (it / 7 + release) as u8));
        let digest = HEXLOWER.encode(&Sha512::digest(&served.file));
        served.list = format!("{digest}  disk+1.img\n");
    }

    fn source(&self, checksum: &str) -> ImageSource {
        let url = format!("{}/disk%2B1.img?from=test", self.url);
        ImageSource::new(url.as_ref(), Some(checksum)).unwrap()
    }

    fn by_list(&self) -> ImageSource {
        self.source(&format!("{}/SHA512SUMS", self.url))
    }

    fn by_digest(&self) -> ImageSource {
        let line = self.served().list.clone();
        self.source(&format!("sha512:{line}"))
    }

    /// Leaves the first part of the file in the cache.
    fn interrupt(&self) {
        self.served().breaks = vec![PART_BYTES, 0];
        self.rig.assert_refused(&self.by_digest(), "resumes after");
        self.served().offsets.clear();
    }

    fn partial_file(&self) -> Option<PathBuf> {
        let entries = fs::read_dir(self.rig.folder.path().join("store")).ok()?;
        let mut paths = entries.map(|it| it.unwrap().path());
        paths.find(|it| it.extension().is_some())
    }

    #[track_caller]
    fn expect_download(&self, source: &ImageSource, offsets: &[usize]) {
        let read = self.rig.read(source).unwrap();
        assert!(read == self.served().file);
        assert_eq!(std::mem::take(&mut self.served().offsets), offsets);
    }
}

/// Cancels once the first part has arrived.
impl Observer for Mirror {
    fn status(&self, _: fmt::Arguments<'_>) {}

    fn note(&self, _: &str) {}

    fn is_cancelled(&self) -> bool {
        self.partial_file()
            .is_some_and(|it| it.metadata().unwrap().len() == PART_BYTES as u64)
    }
}

#[test]
fn a_list_is_fetched_each_time_and_its_file_once() {
    let mirror = Mirror::new();
    mirror.expect_download(&mirror.by_list(), &[0]);
    mirror.expect_download(&mirror.by_list(), &[]);
    mirror.expect_download(&mirror.by_digest(), &[]);
    mirror.publish(2, FILE_BYTES);
    mirror.expect_download(&mirror.by_list(), &[0]);
}

#[test]
fn nothing_is_downloaded_without_a_usable_list() {
    let mirror = Mirror::new();
    for (list, expected) in [
        ("<html>Index of".into(), "SHA512SUMS is a web page"),
        (format!("{:064}  other.img", 0), "digest for \\\"disk+1.img"),
        ("#".repeat(5 << 20), "has more than 4"),
    ] {
        mirror.served().list = list;
        mirror.rig.assert_refused(&mirror.by_list(), expected);
    }
    assert!(mirror.served().offsets.is_empty());
}

#[test]
fn a_broken_connection_is_resumed_at_once() {
    let mirror = Mirror::new();
    mirror.served().breaks = vec![PART_BYTES; 2];
    mirror.expect_download(&mirror.by_digest(), &[0, PART_BYTES, 2 * PART_BYTES]);
    assert_eq!(mirror.partial_file(), None);
}

#[test]
fn a_cancelled_download_is_resumed_by_the_next_command() {
    let mirror = Mirror::new();
    mirror.served().breaks = vec![PART_BYTES];
    mirror.served().stalls = true;
    let fetched = mirror.rig.store().fetch(&mirror.by_list(), &mirror);
    assert!(matches!(fetched, Err(ImageError::Cancelled)));
    mirror.expect_download(&mirror.by_digest(), &[0, PART_BYTES]);
}

#[test]
fn a_download_starts_over_if_the_server_ignores_ranges() {
    let mirror = Mirror::new();
    mirror.interrupt();
    mirror.served().ignores_ranges = true;
    mirror.expect_download(&mirror.by_digest(), &[PART_BYTES, 0]);

    mirror.publish(2, FILE_BYTES);
    mirror.served().breaks = vec![PART_BYTES; 9];
    mirror
        .rig
        .assert_refused(&mirror.by_digest(), "does not resume");
}

#[test]
fn a_part_that_is_damaged_too_long_or_complete_ends_well() {
    for (length, is_damaged, offsets) in [
        (PART_BYTES, true, &[PART_BYTES, 0][..]),
        (2 * FILE_BYTES, false, &[2 * FILE_BYTES, 0]),
        (FILE_BYTES, false, &[FILE_BYTES]),
    ] {
        let mirror = Mirror::new();
        mirror.interrupt();
        let mut part = mirror.served().file.clone();
        part.resize(length, 0);
        part[0] ^= u8::from(is_damaged);
        fs::write(mirror.partial_file().unwrap(), part).unwrap();
        mirror.expect_download(&mirror.by_digest(), offsets);
    }
}

#[test]
fn parts_of_two_releases_are_never_joined() {
    let mirror = Mirror::new();
    let first = mirror.by_digest();
    mirror.interrupt();
    mirror.publish(2, FILE_BYTES);
    mirror.expect_download(&mirror.by_list(), &[0]);
    mirror.rig.assert_refused(&first, "has the SHA-512 digest");
    assert_eq!(mirror.served().offsets, [PART_BYTES, 0]);
    assert_eq!(mirror.partial_file(), None);
}

#[test]
fn an_abandoned_part_is_removed_by_a_later_download() {
    let mirror = Mirror::new();
    mirror.interrupt();
    let part = File::open(mirror.partial_file().unwrap()).unwrap();
    part.set_modified(SystemTime::now() - Duration::from_hours(8 * 24))
        .unwrap();
    mirror.publish(2, FILE_BYTES);
    mirror.expect_download(&mirror.by_list(), &[0]);
    assert_eq!(mirror.partial_file(), None);
}

#[test]
fn two_commands_share_one_download() {
    let mirror = Mirror::new();
    let source = mirror.by_digest();
    thread::scope(|scope| {
        scope.spawn(|| mirror.rig.read(&source).unwrap());
        mirror.rig.read(&source).unwrap();
    });
    mirror.expect_download(&source, &[0]);
}
