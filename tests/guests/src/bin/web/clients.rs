//! Those who are connected to port 80. Each asks once, is answered, and the connection is closed.

use core::array;

use heapless::String;
use smoltcp::iface::{SocketHandle, SocketSet};
use smoltcp::socket::tcp::{Socket, SocketBuffer, State};
use smoltcp::time::{Duration, Instant};
use spin::{Mutex, MutexGuard};

use crate::http::{self, Asked, Facts};

/// Connections at once.
pub const CLIENTS: usize = 32;
/// The longest request with its headers, and the longest answer, bytes.
const REQUEST: usize = 4096;
pub const ANSWER: usize = 8192;
/// Who has not asked by then is not answered, and who has not taken the answer loses it.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Who is connected for so long makes room when somebody new finds none.
const LEAST: Duration = Duration::from_secs(1);

const PORT: u16 = 80;

/// What lies between a connection and this program.
struct Buffers {
    come: [u8; REQUEST],
    go: [u8; ANSWER],
}

/// A connection, or one that can be.
struct Client {
    handle: SocketHandle,
    /// When it was last free.
    since: Instant,
}

/// All connections.
pub struct Clients {
    all: [Client; CLIENTS],
}

impl Clients {
    /// Nobody is connected yet.
    pub fn new(sockets: &mut SocketSet<'_>) -> Self {
        const EMPTY: Buffers = Buffers {
            come: [0; REQUEST],
            go: [0; ANSWER],
        };
        static BUFFERS: Mutex<[Buffers; CLIENTS]> = Mutex::new([EMPTY; CLIENTS]);
        let mut buffers = MutexGuard::leak(BUFFERS.lock()).iter_mut();
        let mut client = || {
            let Buffers { come, go } = buffers.next().expect("as many as clients");
            let socket = Socket::new(
                SocketBuffer::new(&mut come[..]),
                SocketBuffer::new(&mut go[..]),
            );
            Client {
                handle: sockets.add(socket),
                since: Instant::ZERO,
            }
        };
        Self {
            all: array::from_fn(|_| client()),
        }
    }

    /// Answers those who have asked, and ends what has taken too long.
    pub fn serve(&mut self, sockets: &mut SocketSet<'_>, now: Instant, facts: &mut Facts) {
        let mut free = 0;
        for client in &mut self.all {
            let socket = sockets.get_mut::<Socket>(client.handle);
            client.serve(socket, now, facts);
            free += usize::from(socket.state() == State::Listen);
        }
        if free > 0 {
            return;
        }
        let oldest = self.all.iter().min_by_key(|client| client.since);
        if let Some(oldest) = oldest.filter(|client| now > client.since + LEAST) {
            sockets.get_mut::<Socket>(oldest.handle).abort();
        }
    }
}

impl Client {
    fn serve(&mut self, socket: &mut Socket<'_>, now: Instant, facts: &mut Facts) {
        if !socket.is_active() {
            // This clears the round-trip measurement that smoltcp leaves running after a health check's reset.
            socket.close();
            // A socket that is closed listens to any port but 0.
            let _ = socket.listen(PORT);
        }
        match socket.state() {
            State::Listen => self.since = now,
            _ if now > self.since + TIMEOUT => socket.abort(),
            State::Established | State::CloseWait => read(socket, facts),
            // It has been answered: whatever else it says is let go, so that its end can come.
            _ => while let Ok(1..) = socket.recv(|bytes| (bytes.len(), bytes.len())) {},
        }
    }
}

/// Answers what has been asked, if it is there as a whole.
fn read(socket: &mut Socket<'_>, facts: &mut Facts) {
    let mut request = [0; REQUEST];
    let length = socket.peek_slice(&mut request).unwrap_or(0);
    let asked = http::read(&request[..length]);
    if matches!(asked, Asked::Half) && length < REQUEST {
        // Nobody who has closed his side sends the other half.
        if socket.state() == State::CloseWait {
            socket.close();
        }
        return;
    }
    facts.count();
    let mut answer = String::<ANSWER>::new();
    // The page is shorter, as `http` sees to.
    let _ = http::answer(&asked, facts, &mut answer);
    let _ = socket.send_slice(answer.as_bytes());
    socket.close();
}
