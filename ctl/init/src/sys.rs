//! The system calls that have no safe wrapper.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::errno::Errno;
use rustix::ioctl::{NoArg, Opcode, Updater, ioctl, opcode};
use rustix::mount::{MountFlags, mount};
use rustix::process::{Gid, Pid, Uid, ioctl_tiocsctty, setsid};
use rustix::thread::{self, CapabilitySet, UnshareFlags};

const FIFREEZE: Opcode = opcode::read_write::<i32>(b'X', 119);
const FITHAW: Opcode = opcode::read_write::<i32>(b'X', 120);
const FITRIM: Opcode = opcode::read_write::<[u64; 3]>(b'X', 121);

/// Flushes the file system of `file`, and blocks all writes to it.
pub fn freeze(file: &File) -> io::Result<()> {
    // SAFETY: the kernel ignores this request's argument.
    Ok(unsafe { ioctl(file, NoArg::<FIFREEZE>::new()) }?)
}

/// Undoes [`freeze`].
pub fn thaw(file: &File) -> io::Result<()> {
    // SAFETY: the kernel ignores this request's argument.
    Ok(unsafe { ioctl(file, NoArg::<FITHAW>::new()) }?)
}

/// Discards the free ranges of at least `min_bytes` in the file system of `file`.
pub fn trim(file: &File, min_bytes: u64) -> io::Result<()> {
    let mut range = [0, u64::MAX, min_bytes];
    // SAFETY: the argument has the layout of `struct fstrim_range`: start, length and least length.
    Ok(unsafe { ioctl(file, Updater::<FITRIM, _>::new(&mut range)) }?)
}

/// Gives this thread a root and working directory of its own, and the new `namespaces`.
pub fn unshare(namespaces: UnshareFlags) -> io::Result<()> {
    // SAFETY: the threads keep sharing their file descriptors.
    Ok(unsafe { thread::unshare_unsafe((namespaces | UnshareFlags::FS) - UnshareFlags::FILES) }?)
}

/// Sends a signal by its number. The safe wrappers lack the real-time signals, which some images stop with.
pub fn send_signal(pid: Pid, signal: i32) -> io::Result<()> {
    // SAFETY: `kill` accesses no memory of this process.
    Errno::result(unsafe { nix::libc::kill(pid.as_raw_pid(), signal) })?;
    Ok(())
}

/// Has the clock gain or lose so many microseconds, by 500 each second. That replaces what is left of the last call.
pub fn slew_clock(offset_us: i64) -> io::Result<()> {
    // SAFETY: `timex` has only integers, for which zero is valid.
    let mut request: nix::libc::timex = unsafe { std::mem::zeroed() };
    request.modes = nix::libc::ADJ_OFFSET_SINGLESHOT;
    request.offset = offset_us;
    // SAFETY: `adjtimex` accesses only `request`, and keeps no pointer to it.
    Errno::result(unsafe { nix::libc::adjtimex(&raw mut request) })?;
    Ok(())
}

/// What a child does between `fork` and `exec`, besides starting a session.
pub struct ChildSetup {
    /// Only a member of a PID namespace can mount its `/proc`.
    pub mounts_proc: bool,
    /// Standard input becomes the controlling terminal.
    pub has_terminal: bool,
    /// The bounding set.
    pub capabilities: CapabilitySet,
    pub uid: Uid,
    pub gid: Gid,
    pub groups: Vec<Gid>,
}

impl ChildSetup {
    pub fn attach_to(self, command: &mut Command) {
        let stdin = io::stdin();
        // SAFETY: `apply` makes only system calls. It neither allocates nor takes a lock.
        unsafe { command.pre_exec(move || Ok(self.apply(&stdin)?)) };
    }

    fn apply(&self, stdin: &io::Stdin) -> rustix::io::Result<()> {
        setsid()?;
        if self.has_terminal {
            ioctl_tiocsctty(stdin)?;
        }
        if self.mounts_proc {
            let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            mount(c"proc", c"/proc", c"proc", flags, None)?;
        }
        for (_, capability) in self.capabilities.complement().iter_names() {
            thread::remove_capability_from_bounding_set(capability)?;
        }
        thread::set_thread_groups(&self.groups)?;
        thread::set_thread_gid(self.gid)?;
        thread::set_thread_uid(self.uid)
    }
}
