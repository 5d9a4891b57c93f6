//! The container's namespaces, and starting processes in them.
//!
//! The thread that starts a process enters the namespaces first. So every path that it opens is the container's.

pub mod health;
pub mod process;
pub mod spec;
#[cfg(test)]
mod tests;
pub mod user;

use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{chroot, fchown};
use std::process::{Child, Command};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{env, fs, io};

use hearth_init_protocol::stream;
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::process::{Gid, Pid, PidfdFlags, Uid, pidfd_open};
use rustix::thread::{
    CapabilitySet, ThreadNameSpaceType, UnshareFlags, move_into_thread_name_spaces,
};

use crate::storage::ROOT;
use crate::support::{Context as _, spawn};
use crate::{network, sys};
use process::{Process, Streams};
use spec::{Program, Spec};
use user::User;

/// Docker's default set, and `NET_ADMIN` for VPNs: the network stack is the container's alone.
const CAPABILITIES: CapabilitySet = CapabilitySet::AUDIT_WRITE
    .union(CapabilitySet::CHOWN)
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::MKNOD)
    .union(CapabilitySet::NET_ADMIN)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::NET_RAW)
    .union(CapabilitySet::SETFCAP)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETPCAP)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SYS_CHROOT);

/// A program with this variable set to 1 also gets `SYS_ADMIN`, which mounting needs.
const ALLOW_MOUNT: &str = "HEARTH_ALLOW_MOUNT";

/// How long a container that is ending may take to report its exit code.
const ENDING_TIMEOUT: Duration = Duration::from_secs(1);

/// A container that has started.
pub struct Container {
    pub spec: Spec,
    pub entrypoint: Arc<Process>,
    pub started: Instant,
    /// The entrypoint's, which stands for its namespaces.
    pidfd: OwnedFd,
}

impl Container {
    /// Starts the entrypoint as PID 1 under [`ROOT`]. `on_exit` gets its exit code once all processes have ended.
    pub fn start(
        spec: Spec,
        output: OwnedFd,
        on_exit: impl FnOnce(u8) + Send + 'static,
    ) -> io::Result<Self> {
        let streams = process::output_only(output)?;
        let entrypoint = Arc::new(Process::default());
        let (process, program) = (entrypoint.clone(), spec.entrypoint.clone());
        let (sender, pidfd) = mpsc::channel();
        spawn(move || {
            match create_namespaces(program.is_privileged)
                .and_then(|()| launch(&program, streams, true))
            {
                Ok(child) => {
                    process.adopt(&child);
                    _ = sender.send(
                        pidfd_open(Pid::from_child(&child), PidfdFlags::empty())
                            .context("watch the container"),
                    );
                    on_exit(process.reap(child));
                }
                Err(error) => _ = sender.send(Err(error)),
            }
        })?;
        let pidfd = pidfd.recv().map_err(io::Error::other)??;
        Ok(Self {
            spec,
            entrypoint,
            started: Instant::now(),
            pidfd,
        })
    }

    /// Starts a further process, without blocking.
    pub fn exec(&self, command: stream::Command, streams: Streams) -> io::Result<Arc<Process>> {
        let (program, pidfd) = (self.spec.program_for(command), self.pidfd.try_clone()?);
        let entrypoint = self.entrypoint.clone();
        Process::start(streams, move |streams| {
            sys::unshare(UnshareFlags::empty())?;
            let namespaces = ThreadNameSpaceType::MOUNT | ThreadNameSpaceType::PROCESS_ID;
            move_into_thread_name_spaces(pidfd.as_fd(), namespaces)
                .context("enter the container")
                .and_then(|()| launch(&program, streams, false))
                .map_err(|error| explain_failure(error, &entrypoint))
        })
    }
}

/// Linux reports a lack of memory for a new process in a namespace whose PID 1 is ending.
fn explain_failure(error: io::Error, entrypoint: &Process) -> io::Error {
    let exit_code = match error.kind() {
        io::ErrorKind::OutOfMemory => entrypoint.wait(ENDING_TIMEOUT),
        _ => entrypoint.exit_code(),
    };
    exit_code.map_or(error, |code| {
        io::Error::other(format!(
            "the container has exited with code {code}. `hearth why` shows its last lines"
        ))
    })
}

fn create_namespaces(is_privileged: bool) -> io::Result<()> {
    sys::unshare(UnshareFlags::NEWNS | UnshareFlags::NEWPID)?;
    if is_privileged {
        // The init's mounts reach the engine, and the engine's reach only the containers that ask for them.
        for flags in [
            MountPropagationFlags::DOWNSTREAM,
            MountPropagationFlags::SHARED,
        ] {
            mount_change(ROOT, flags | MountPropagationFlags::REC)?;
        }
    }
    // An initramfs allows no `pivot_root`. A mount on top of it hides it as well, also from those who enter later.
    env::set_current_dir(ROOT)?;
    rustix::mount::mount_move(".", "/")?;
    chroot(".")
}

fn launch(
    program: &Program,
    [stdin, stdout, stderr]: Streams,
    is_entrypoint: bool,
) -> io::Result<Child> {
    let Program {
        arguments, workdir, ..
    } = program;
    let (name, arguments) = arguments
        .split_first()
        .ok_or_else(|| io::Error::other("no command was given"))?;
    let user = User::look_up_in("/".as_ref(), &program.user)?;
    if is_entrypoint {
        fs::create_dir_all(workdir).context(format_args!("create {workdir}"))?;
    }
    env::set_current_dir(workdir).context(format_args!("enter {workdir}"))?;
    if program.has_terminal {
        fchown(&stdin, Some(user.uid), None)?;
    }
    let mut command = Command::new(name);
    command
        .args(arguments)
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr);
    command
        .env_clear()
        .env("HOME", user.home)
        .env("HOSTNAME", network::host_name())
        .envs(&program.env);
    let mut capabilities = CAPABILITIES;
    let may_mount = program.env.get(ALLOW_MOUNT).is_some_and(|it| it == "1");
    capabilities.set(CapabilitySet::SYS_ADMIN, may_mount);
    if program.is_privileged {
        capabilities = CapabilitySet::all();
    }
    let setup = sys::ChildSetup {
        mounts_proc: is_entrypoint,
        has_terminal: program.has_terminal,
        capabilities,
        uid: Uid::from_raw(user.uid),
        gid: Gid::from_raw(user.gid),
        groups: user.groups.into_iter().map(Gid::from_raw).collect(),
    };
    setup.attach_to(&mut command);
    command.spawn().context(format_args!("run {name}"))
}
