//! What Linux tells of a process' threads: whether they want a core, and whether they have had one.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::service::{AHEAD, Service, ThreadSample};

/// New threads are looked for once in so many looks, but for the first ones, while a process starts its threads.
const SEARCH: u32 = 16;
const FIRST: u32 = 256;
/// What is read of a file; the parts that count stand at its beginning.
const LENGTH: usize = 256;
/// A thread that has spent this many ticks of 10 ms in the kernel, and none in its own code, is held up by this
/// machine. Under a hypervisor the first touch of a huge page takes milliseconds, and a board touches hundreds.
const KERNEL_TICKS_MAX: u64 = 2;

/// Whether this system tells how it serves threads: some kernels and containers do not, or tell zeros.
pub fn has_schedstat() -> bool {
    let told = File::open("/proc/thread-self/schedstat").and_then(|file| read_account(&file));
    told.is_ok_and(|account| account.turns > 0)
}

/// A thread's account, from `schedstat` (Linux, Documentation/scheduler/sched-stats.rst).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Account {
    /// Time on a core, ns. Of a thread that runs it is told anew at each tick of the system's clock.
    ran: u64,
    /// Time spent waiting for one, ns, told when a wait is over.
    waited: u64,
    /// How often it was given one.
    turns: u64,
}

/// What `stat` says of a thread (proc_pid_stat(5)).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Stat {
    state: u8,
    /// Time spent in its own code, in ticks.
    user: u64,
    /// Time spent in the kernel, in ticks.
    kernel: u64,
}

#[derive(Debug)]
struct Thread {
    account: File,
    state: File,
    /// The file that names the system call in which it sleeps.
    system_call: PathBuf,
    before: Account,
    /// When it last ran its own code, or slept.
    at_last_progress: Stat,
    service: Service,
}

/// The threads of a process that are to be served.
#[derive(Debug, Default)]
pub struct Threads {
    known: HashMap<u32, Thread>,
    looks: u32,
}

impl Threads {
    /// Looks at all threads of the process, at that moment of this machine's clock and that time of the lab's. How far
    /// the lab's time may go for them; `may_stop` says whether somebody may have stopped them on purpose, so that
    /// nobody waits for them.
    pub fn sample(&mut self, process: u32, real: u64, lab: u64, may_stop: bool) -> u64 {
        if self.looks < FIRST || self.looks.is_multiple_of(SEARCH) {
            self.search(process, real, lab);
        }
        self.looks = self.looks.checked_add(1).unwrap_or(FIRST);
        let mut limit = lab + AHEAD;
        self.known.retain(|_, thread| {
            // One that has ended cannot be read.
            let Ok(seen) = thread.sample(may_stop) else {
                return false;
            };
            limit = limit.min(thread.service.observe(real, lab, seen));
            true
        });
        limit
    }

    fn search(&mut self, process: u32, real: u64, lab: u64) {
        let folder = format!("/proc/{process}/task");
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let number = entry
                .file_name()
                .to_str()
                .and_then(|name| name.parse().ok());
            if let Some(number) = number
                && !self.known.contains_key(&number)
                && let Ok(thread) = Thread::open(&entry.path(), real, lab)
            {
                self.known.insert(number, thread);
            }
        }
    }
}

impl Thread {
    fn open(folder: &Path, real: u64, lab: u64) -> io::Result<Self> {
        let account = File::open(folder.join("schedstat"))?;
        let before = read_account(&account)?;
        Ok(Self {
            state: File::open(folder.join("stat"))?,
            service: Service::new(real, before.waited, lab),
            system_call: folder.join("syscall"),
            account,
            before,
            at_last_progress: Stat::default(),
        })
    }

    fn sample(&mut self, may_stop: bool) -> io::Result<ThreadSample> {
        let account = read_account(&self.account)?;
        let has_run = std::mem::replace(&mut self.before, account) != account;
        let mut text = [0; LENGTH];
        let length = self.state.read_at(&mut text, 0)?;
        let now = stat(&text[..length]).ok_or(io::ErrorKind::InvalidData)?;
        if now.state != b'R' || now.user != self.at_last_progress.user {
            self.at_last_progress = now;
        }
        let in_kernel = now.kernel.saturating_sub(self.at_last_progress.kernel);
        let is_waiting = match now.state {
            // Running or waiting for a core.
            b'R' => !has_run || in_kernel >= KERNEL_TICKS_MAX,
            b'D' => self.waits_for_memory(),
            b'T' | b't' => !has_run && !may_stop,
            _ => false,
        };
        Ok(match is_waiting {
            true => ThreadSample::Waiting,
            false => ThreadSample::Served(account.waited),
        })
    }

    /// True if it sleeps outside a system call, which is in a page fault. Waiting for a file is the board's own disk
    /// at work, and takes the lab's time.
    fn waits_for_memory(&self) -> bool {
        fs::read(&self.system_call).is_ok_and(|it| it.starts_with(b"-1 "))
    }
}

fn read_account(file: &File) -> io::Result<Account> {
    let mut text = [0; LENGTH];
    let length = file.read_at(&mut text, 0)?;
    account(&text[..length]).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn account(text: &[u8]) -> Option<Account> {
    let mut numbers = std::str::from_utf8(text).ok()?.split_ascii_whitespace();
    let mut next = || numbers.next()?.parse().ok();
    Some(Account {
        ran: next()?,
        waited: next()?,
        turns: next()?,
    })
}

/// The fields follow the program's name, which is in brackets and may hold any itself.
fn stat(text: &[u8]) -> Option<Stat> {
    let end = text.iter().rposition(|byte| *byte == b')')?;
    let text = std::str::from_utf8(&text[end + 1..]).ok()?;
    let mut fields = text.split_ascii_whitespace();
    Some(Stat {
        state: fields.next()?.bytes().next()?,
        user: fields.nth(10)?.parse().ok()?,
        kernel: fields.next()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_linux_writes_is_read() {
        let read = account(b"2194760 14191267 3\n");
        let wanted = Account {
            ran: 2_194_760,
            waited: 14_191_267,
            turns: 3,
        };
        assert_eq!(read, Some(wanted));
        assert_eq!(account(b"1 2\n"), None);
        let wanted = Stat {
            state: b'S',
            user: 11,
            kernel: 12,
        };
        let text = b"77 (a) R b) S 1 2 3 4 5 6 7 8 9 10 11 12 13";
        assert_eq!((stat(text), stat(b"77 (cut")), (Some(wanted), None));
    }

    #[test]
    fn a_thread_that_runs_only_in_the_kernel_or_waits_for_memory_is_not_served() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name, text: String| fs::write(folder.path().join(name), text).unwrap();
        write("schedstat", "0 0 0".into());
        write("stat", String::new());
        let mut thread = Thread::open(folder.path(), 0, 0).unwrap();
        let looks = [
            ('R', 1, 0, "running", true),
            ('R', 1, 1, "running", true),
            ('R', 1, 2, "running", false),
            ('R', 1, 9, "running", false),
            ('R', 2, 9, "running", true),
            ('S', 2, 20, "271 0x1", true),
            ('R', 2, 21, "running", true),
            ('D', 2, 21, "75 0x1", true),
            ('D', 2, 21, "-1 0x7ffd 0x55aa", false),
        ];
        for (ran, (state, user, kernel, call, is_served)) in (1..).zip(looks) {
            write("schedstat", format!("{ran} 0 1"));
            write(
                "stat",
                format!("7 (qemu) {state} 1 1 1 1 1 1 1 1 1 1 {user} {kernel} 0"),
            );
            write("syscall", call.into());
            let seen = thread.sample(false).unwrap();
            assert_eq!(seen != ThreadSample::Waiting, is_served, "look {ran}");
        }
    }

    #[test]
    fn a_process_that_sleeps_holds_up_nobody_and_one_that_is_stopped_does() {
        use std::process::Command;
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = child.id();
        let signal = |name: &str| {
            let number = process.to_string();
            assert!(
                Command::new("kill")
                    .args([name, &number])
                    .status()
                    .unwrap()
                    .success()
            );
        };
        let mut threads = Threads::default();
        let (mut real, mut lab) = (0, 0);
        let mut look = |may_stop| {
            real += AHEAD / 2;
            let limit = threads.sample(process, real, lab, may_stop);
            // Also if it goes right up to the limit: after a wait for a core it may do so for ever.
            let goes_on = limit > lab;
            lab = limit.min(lab + AHEAD / 2);
            goes_on
        };
        // Its first moments may go by without a core.
        while (0..5).any(|_| !look(false)) {}
        signal("-STOP");
        // It may need a core to stop.
        while (0..5).any(|_| look(false)) {}
        // What it waited for that core is made up for first.
        while (0..5).any(|_| !look(true)) {}
        signal("-KILL");
        child.wait().unwrap();
    }
}
