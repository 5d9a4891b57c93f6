//! The guest's kernel and devices.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::socket::{self, AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType};
use rustix::mount::MountFlags;
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::system::{RebootCommand, finit_module, reboot};

use crate::support::{Context as _, warn_on_error};

const MAX_OPEN_FILES: u64 = 1 << 20;
/// The first two are Docker's. The kernel's own limit of open files depends on the memory, and is low in a small guest.
const SYSCTLS: [(&str, &str); 3] = [
    ("net/ipv4/ip_unprivileged_port_start", "0"),
    ("net/ipv4/ping_group_range", "0 2147483647"),
    ("fs/file-max", "2147483647"),
];
/// The length of a `struct input_event`.
const INPUT_EVENT_BYTES: usize = 24;
/// What follows the time in such an event: `EV_KEY`, `KEY_POWER`, pressed.
const POWER_KEY_PRESSED: [u8; 8] = [1, 0, 116, 0, 1, 0, 0, 0];

/// Mounts the kernel's file systems, loads the modules, and sets the limits that the container inherits.
pub fn prepare() -> io::Result<()> {
    let flags = MountFlags::NOSUID | MountFlags::NOEXEC;
    mount("proc", "/proc", "proc", flags, "")?;
    mount("sysfs", "/sys", "sysfs", flags, "")?;
    mount("devtmpfs", "/dev", "devtmpfs", flags, "")?;
    mount(
        "devpts",
        "/dev/pts",
        "devpts",
        flags,
        "gid=5,mode=620,ptmxmode=666",
    )?;
    for name in fs::read_to_string("/modules/order")?.lines() {
        let module = File::open(format!("/modules/{name}"))?;
        finit_module(module, c"", 0).context(format_args!("load {name}"))?;
    }
    for (name, value) in SYSCTLS {
        fs::write(format!("/proc/sys/{name}"), value).context(format_args!("set {name}"))?;
    }
    for (resource, limit) in [
        (Resource::Nofile, Some(MAX_OPEN_FILES)),
        (Resource::Nproc, None),
    ] {
        setrlimit(
            resource,
            Rlimit {
                current: limit,
                maximum: limit,
            },
        )?;
    }
    Ok(())
}

/// Frees the memory of the modules' files and of the tools for ext4.
pub fn remove_boot_files() -> io::Result<()> {
    ["/modules", "/usr"]
        .into_iter()
        .try_for_each(fs::remove_dir_all)
}

/// Mounts a file system of that `kind`, and creates `target` first.
pub fn mount(
    source: &str,
    target: impl AsRef<Path>,
    kind: &str,
    flags: MountFlags,
    options: &str,
) -> io::Result<()> {
    let target = target.as_ref();
    fs::create_dir_all(target).context(format_args!("create {}", target.display()))?;
    rustix::mount::mount(
        source,
        target,
        kind,
        flags,
        CString::new(options)?.as_c_str(),
    )
    .context(format_args!("mount {source} as {kind}"))
}

/// The node of the device in that sysfs `class` whose `attribute` has this `value`.
pub fn find_device(class: &str, attribute: &str, value: &str) -> Option<PathBuf> {
    let mut devices = fs::read_dir(format!("/sys/class/{class}")).ok()?.flatten();
    let device = devices.find(|it| {
        fs::read_to_string(it.path().join(attribute)).is_ok_and(|it| it.trim_end() == value)
    })?;
    Some(Path::new("/dev").join(device.file_name()))
}

/// The kernel's notices that a device has appeared or changed.
pub struct DeviceEvents(OwnedFd);

impl DeviceEvents {
    pub fn subscribe() -> io::Result<Self> {
        let protocol = SockProtocol::NetlinkKObjectUEvent;
        let socket = socket::socket(
            AddressFamily::Netlink,
            SockType::Datagram,
            SockFlag::SOCK_CLOEXEC,
            protocol,
        )?;
        socket::bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 1))?;
        Ok(Self(socket))
    }

    /// Waits for the next notice. The caller looks for itself what has changed, so lost ones do not matter.
    pub fn wait(&self) -> io::Result<()> {
        match nix::unistd::read(&self.0, &mut [0]) {
            Ok(_) | Err(Errno::ENOBUFS) => Ok(()),
            Err(error) => Err(error).context("watch the devices"),
        }
    }
}

pub fn wait_for_power_key() -> io::Result<()> {
    let mut keyboard = File::open("/dev/input/event0").context("open the power button")?;
    let mut event = [0; INPUT_EVENT_BYTES];
    while !event.ends_with(&POWER_KEY_PRESSED) {
        keyboard.read_exact(&mut event)?;
    }
    Ok(())
}

/// Whether the kernel has killed a process for lack of memory.
pub fn has_run_out_of_memory() -> bool {
    let counters = fs::read_to_string("/proc/vmstat").unwrap_or_default();
    counters
        .lines()
        .filter_map(|it| it.strip_prefix("oom_kill "))
        .any(|count| count != "0")
}

/// Powers off once the console has sent everything. It returns only if that fails.
pub fn power_off() {
    warn_on_error(rustix::termios::tcdrain(io::stdout()).context("flush the console"));
    warn_on_error(reboot(RebootCommand::PowerOff).context("power off"));
}
