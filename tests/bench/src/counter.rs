//! All instructions that a board has retired, at whichever exception level, as QEMU counts them under `-icount`.
//!
//! QEMU tells the count to `query-replay`, also when it neither records nor replays (QEMU QMP Reference Manual,
//! "Record/replay"). The board does nothing for the answer. A core that waits for an interrupt retires nothing.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs, process};

use system::json;

/// QEMU answers within this, of this machine's time.
const ANSWER: Duration = Duration::from_secs(120);

/// Where a board's QEMU is asked: a socket, which goes when this is dropped.
pub struct Counter(PathBuf);

impl Counter {
    /// For the board of that name, which is yet to be started.
    pub fn new(board: &str) -> Self {
        // A socket's path has to be short.
        Self(env::temp_dir().join(format!("hearth-{}-count-{board}", process::id())))
    }

    /// QEMU's arguments for that board.
    pub fn arguments(&self) -> Vec<String> {
        let socket = format!("unix:{},server=on,wait=off", self.0.display());
        vec!["-icount".into(), "shift=0".into(), "-qmp".into(), socket]
    }

    /// Instructions since the board's start.
    ///
    /// # Panics
    /// If QEMU does not tell.
    pub fn read(&self) -> f64 {
        let mut qemu = UnixStream::connect(&self.0).expect("QEMU listens");
        qemu.set_read_timeout(Some(ANSWER)).expect("a time limit");
        let questions = br#"{"execute":"qmp_capabilities"}{"execute":"query-replay"}"#;
        qemu.write_all(questions).expect("QEMU takes a question");
        let mut lines = BufReader::new(qemu).lines().map_while(Result::ok);
        let count = lines
            .find_map(|line| json::parse::<serde_json::Value>(line)["return"]["icount"].as_f64());
        count.expect("QEMU tells how many instructions it has counted")
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        // QEMU may have removed it, or never have made it.
        let _ = fs::remove_file(&self.0);
    }
}
