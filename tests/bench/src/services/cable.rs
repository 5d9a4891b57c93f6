//! The cable between two boards. The cluster's frames pass; the clients' go to the benchmark, which sends them on.
//!
//! A lab's switch hands QEMU one frame at a time, so this machine's scheduler would decide how many frames share an
//! interrupt. Here a burst is one write to a stream, which QEMU takes in one go.

use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, fs, process, thread};

use super::packets;

/// The way to a board's NIC; empty until its QEMU has connected.
#[derive(Clone, Default)]
struct Input(Arc<Mutex<Option<UnixStream>>>);

impl Input {
    fn send(&self, frames: &[Vec<u8>]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for frame in frames {
            bytes.extend_from_slice(&(frame.len() as u32).to_be_bytes());
            bytes.extend_from_slice(frame);
        }
        let mut stream = self.0.lock().expect("no writer panics");
        stream.as_mut().map_or(Ok(()), |it| it.write_all(&bytes))
    }
}

/// One board's end of the cable.
pub struct Plug {
    number: usize,
    socket: PathBuf,
    input: Input,
    client_traffic: Receiver<Vec<u8>>,
}

impl Plug {
    /// Both ends of a new cable.
    ///
    /// # Panics
    /// If there are no sockets to be had.
    pub fn pair() -> [Self; 2] {
        let inputs = [Input::default(), Input::default()];
        [0, 1].map(|number| {
            // A socket's path has to be short.
            let socket = env::temp_dir().join(format!("hearth-{}-cable-{number}", process::id()));
            // A killed run may have left one.
            let _ = fs::remove_file(&socket);
            let listener = UnixListener::bind(&socket).expect("a socket");
            let (sender, client_traffic) = mpsc::channel();
            let [own, other] = [number, 1 - number].map(|at| inputs[at].clone());
            let input = own.clone();
            thread::spawn(move || relay(&listener, &own, &other, &sender));
            Self {
                number,
                socket,
                input,
                client_traffic,
            }
        })
    }

    /// QEMU's arguments for a NIC at this end.
    pub fn arguments(&self) -> Vec<String> {
        let socket = self.socket.display();
        let netdev = format!("stream,id=wire,server=off,addr.type=unix,addr.path={socket}");
        let device = format!(
            "virtio-net-device,netdev=wire,mac=02:68:6c:00:00:0{}",
            self.number + 1
        );
        [
            "-global",
            "virtio-mmio.force-legacy=false",
            "-netdev",
            &netdev,
            "-device",
            &device,
        ]
        .map(String::from)
        .into()
    }

    /// Sends a burst to the board.
    ///
    /// # Panics
    /// If the board has ended.
    pub fn send(&self, frames: &[Vec<u8>]) {
        self.input.send(frames).expect("the board takes frames");
    }

    /// The next frame of the clients' that the board sends, within so much of this machine's time.
    pub fn receive(&self, timeout: Duration) -> Option<Vec<u8>> {
        self.client_traffic.recv_timeout(timeout).ok()
    }
}

impl Drop for Plug {
    fn drop(&mut self) {
        // Nothing depends on it.
        let _ = fs::remove_file(&self.socket);
    }
}

/// Passes on what one board sends, until either board has ended.
fn relay(
    listener: &UnixListener,
    own: &Input,
    other: &Input,
    clients: &Sender<Vec<u8>>,
) -> io::Result<()> {
    let (stream, _) = listener.accept()?;
    *own.0.lock().expect("no writer panics") = Some(stream.try_clone()?);
    let mut stream = BufReader::new(stream);
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame)?;
        if packets::is_client_traffic(&frame) {
            clients.send(frame).map_err(io::Error::other)?;
        } else {
            other.send(&[frame])?;
        }
    }
}
