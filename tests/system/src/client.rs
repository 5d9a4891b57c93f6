//! Clients on this machine of guests in a lab. They wait by the lab's time, which may go ten times slower than this
//! machine's.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use lab_clock::Reader;

use crate::{json, paths};

/// The slowest answers, a database's under its benchmark, take seconds.
const ANSWER: Duration = Duration::from_secs(60);
/// Between two looks at the lab's clock while nothing comes, of this machine's time.
const LOOK: Duration = Duration::from_millis(100);
/// Between two looks at what is waited for, of the lab's time.
const PAUSE: Duration = Duration::from_millis(100);
/// The shortest sleep, of this machine's time: the lab's may stand still just before the end of a wait.
const NAP: Duration = Duration::from_millis(5);

/// The time of a lab that is up.
#[derive(Clone, Debug)]
pub struct LabTime(Arc<(Reader, PathBuf)>);

impl LabTime {
    /// Of the lab of that name; none if it is not up.
    ///
    /// # Panics
    /// If the tool does not start.
    pub fn of(lab: &str) -> Option<Self> {
        let list = ["lab", "--name", lab, "list", "--json"];
        let said = Command::new(paths::tool()).args(list).output();
        let said = Some(said.expect("hearth started")).filter(|it| it.status.success())?;
        let path: PathBuf = json::field(said.stdout, "/labs/0/clock");
        Some(Self(Arc::new((Reader::open(&path).ok()?, path))))
    }

    /// What has passed since some moment before the lab.
    pub fn now(&self) -> Duration {
        self.0.0.now()
    }

    /// Lets so much of it pass.
    ///
    /// # Panics
    /// If the lab ends before.
    #[track_caller]
    pub fn sleep(&self, time: Duration) {
        let end = self.now() + time;
        // It never goes faster than this machine's.
        while let Some(left) = end.checked_sub(self.now()).filter(|it| !it.is_zero()) {
            assert!(self.0.1.exists(), "the lab is down");
            thread::sleep(left.max(NAP));
        }
    }

    /// Looks until something is so; whether it is, within so much of it. What the looks take does not count.
    ///
    /// # Panics
    /// If the lab ends before.
    #[track_caller]
    pub fn until(&self, within: Duration, mut is_so: impl FnMut() -> bool) -> bool {
        for _ in 0..within.as_millis() / PAUSE.as_millis() {
            if is_so() {
                return true;
            }
            self.sleep(PAUSE);
        }
        false
    }

    /// Tells, whenever it is asked, whether so much has passed from now on, or the lab has ended.
    pub fn limit(&self, within: Duration) -> impl Fn() -> bool + use<> {
        let (time, end) = (self.clone(), self.now() + within);
        move || time.now() >= end || !time.0.1.exists()
    }

    /// A connection to a port of this machine that the lab forwards.
    ///
    /// # Errors
    /// If nobody listens there.
    pub fn connect(&self, to: SocketAddr) -> io::Result<Connection> {
        let stream = TcpStream::connect(to)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(LOOK))?;
        Ok(Connection {
            stream,
            time: self.clone(),
            timeout: ANSWER,
        })
    }

    /// A connection through what `hearth lab forward` said.
    ///
    /// # Panics
    /// If the forward does not take it.
    #[track_caller]
    pub fn through(&self, forward: &str) -> Connection {
        let address = forward.split(' ').find_map(|word| word.parse().ok());
        let address = address.unwrap_or_else(|| panic!("no address in {forward:?}"));
        self.connect(address).expect("the forward takes a client")
    }
}

/// A TCP connection to a guest. A read fails with [`io::ErrorKind::TimedOut`] if nothing comes for a minute of the
/// lab's time.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    time: LabTime,
    timeout: Duration,
}

impl Connection {
    /// One whose reads wait for so long instead.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The same connection, for another thread.
    ///
    /// # Panics
    /// If the system has no descriptor left.
    #[must_use]
    pub fn share(&self) -> Self {
        Self {
            stream: self.stream.try_clone().expect("a descriptor"),
            time: self.time.clone(),
            timeout: self.timeout,
        }
    }

    /// Ends it, also for a thread that waits in a read.
    pub fn close(&self) {
        // It may have ended by itself.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

impl Read for Connection {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        let is_over = self.time.limit(self.timeout);
        loop {
            match self.stream.read(to) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
            if is_over() {
                let why = format!("nothing came for {:?} of the lab's time", self.timeout);
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            }
        }
    }
}

impl Write for Connection {
    fn write(&mut self, from: &[u8]) -> io::Result<usize> {
        self.stream.write(from)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// A client of a service that answers requests in turn, such as Redis.
#[derive(Debug)]
pub struct Client {
    stream: Connection,
    longest: Duration,
}

impl Client {
    /// One that has asked nothing yet.
    pub fn new(stream: Connection) -> Self {
        Self {
            stream,
            longest: Duration::ZERO,
        }
    }

    /// How long an answer took at the longest, by the lab's clock, since this was asked last.
    pub fn take_longest(&mut self) -> Duration {
        std::mem::take(&mut self.longest)
    }

    /// Redis keeps what it is given: so many values of `bytes` bytes, which `seed` makes others, are written and read
    /// back, one after the other.
    ///
    /// # Panics
    /// If an answer is another.
    #[track_caller]
    pub fn keeps(&mut self, values: usize, bytes: usize, seed: usize) {
        for n in 0..values {
            let mut request =
                format!("*3\r\n$3\r\nSET\r\n$4\r\n{n:04}\r\n${bytes}\r\n").into_bytes();
            request.extend(value(n, bytes, seed));
            self.ask(&request, b"+OK\r\n");
            self.reads(n, bytes, seed);
        }
    }

    /// Redis has what [`keeps`](Self::keeps) gave it with the same words.
    ///
    /// # Panics
    /// If an answer is another.
    #[track_caller]
    pub fn has(&mut self, values: usize, bytes: usize, seed: usize) {
        for n in 0..values {
            self.reads(n, bytes, seed);
        }
    }

    #[track_caller]
    fn reads(&mut self, n: usize, bytes: usize, seed: usize) {
        let mut answer = format!("${bytes}\r\n").into_bytes();
        answer.extend(value(n, bytes, seed));
        self.ask(format!("GET {n:04}\r\n").as_bytes(), &answer);
    }

    /// Sends `request`, and reads an answer as long as `wanted`, which it must be.
    ///
    /// # Panics
    /// If it is another, or none comes.
    #[track_caller]
    pub fn ask(&mut self, request: &[u8], wanted: &[u8]) {
        let asked = self.stream.time.now();
        self.stream.write_all(request).expect("a request sent");
        let mut answer = vec![0; wanted.len()];
        self.stream.read_exact(&mut answer).expect("an answer");
        self.longest = self
            .longest
            .max(self.stream.time.now().saturating_sub(asked));
        assert!(answer == wanted, "{}", String::from_utf8_lossy(&answer));
    }
}

/// The value of that number, with the end of a line.
fn value(n: usize, bytes: usize, seed: usize) -> Vec<u8> {
    let mut value = vec![b'a' + ((n + seed) % 26) as u8; bytes];
    value.extend(b"\r\n");
    value
}
