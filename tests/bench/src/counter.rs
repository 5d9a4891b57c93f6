//! All instructions that a board has retired, at whichever exception level, as QEMU counts them under `-icount`.
//!
//! QEMU tells the count to `query-replay`, also when it neither records nor replays (QEMU QMP Reference Manual,
//! "Record/replay"). The board does nothing for the answer. A core that waits for an interrupt retires nothing.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs, process, thread};

use serde_json::Value;
use system::json;

/// QEMU answers within this, of this machine's time.
const ANSWER: Duration = Duration::from_secs(120);

/// The traffic of an emulated disk.
#[derive(PartialEq)]
pub struct DiskCounts {
    pub read_bytes: f64,
    pub written_bytes: f64,
    pub flushes: f64,
}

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
        [
            ["-icount".into(), "shift=0".into()],
            self.socket_arguments(),
        ]
        .concat()
    }

    /// The same for a board that has `-icount` already.
    pub fn socket_arguments(&self) -> [String; 2] {
        [
            "-qmp".into(),
            format!("unix:{},server=on,wait=off", self.0.display()),
        ]
    }

    /// Makes all of QEMU's threads share one host core, where the emulated cores run only while the others are idle. A
    /// request that the host's page cache serves is then complete before the board's next instruction.
    ///
    /// # Panics
    /// If QEMU does not answer, or `taskset` or `chrt` fails.
    pub fn make_disk_instant(&self) {
        let deadline = Instant::now() + ANSWER;
        while UnixStream::connect(&self.0).is_err() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(10));
        }
        let thread = self.query("query-cpus-fast")[0]["thread-id"].to_string();
        for [program, options, value] in [["taskset", "-apc", "0"], ["chrt", "-ip", "0"]] {
            let output = process::Command::new(program)
                .args([options, value, &thread])
                .output();
            assert!(
                output.as_ref().is_ok_and(|it| it.status.success()),
                "{program}: {output:?}"
            );
        }
    }

    /// Starts a board that waits with `-S`.
    pub fn start(&self) {
        self.query("cont");
    }

    /// Instructions since the board's start.
    ///
    /// # Panics
    /// If QEMU does not tell.
    pub fn read(&self) -> f64 {
        self.query("query-replay")["icount"]
            .as_f64()
            .expect("a count")
    }

    /// What the board has asked of its disk since its start.
    ///
    /// # Panics
    /// If QEMU does not tell.
    pub fn disk(&self) -> DiskCounts {
        let disks = self.query("query-blockstats");
        let disks = disks.as_array().expect("a list");
        let is_virtio = |disk: &&Value| {
            disk["qdev"]
                .as_str()
                .is_some_and(|it| it.contains("peripheral"))
        };
        let disk = disks.iter().find(is_virtio).expect("a disk");
        let count = |key| disk["stats"][key].as_f64().expect(key);
        DiskCounts {
            read_bytes: count("rd_bytes"),
            written_bytes: count("wr_bytes"),
            flushes: count("flush_operations"),
        }
    }

    fn query(&self, command: &str) -> Value {
        let mut qemu = UnixStream::connect(&self.0).expect("QEMU listens");
        qemu.set_read_timeout(Some(ANSWER)).expect("a time limit");
        let questions =
            format!(r#"{{"execute":"qmp_capabilities"}}{{"execute":"{command}","id":1}}"#);
        qemu.write_all(questions.as_bytes())
            .expect("QEMU takes a question");
        let lines = BufReader::new(qemu).lines().map_while(Result::ok);
        let answer = lines.map(json::parse::<Value>).find(|it| it["id"] == 1);
        answer.expect("QEMU answers")["return"].take()
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        // QEMU may have removed it, or never have made it.
        let _ = fs::remove_file(&self.0);
    }
}
