//! Debian without a hypervisor: the same kernel, initramfs and device tree directly on QEMU, at EL1.
//!
//! The device tree is the one that Hearth's guests find, made by the same code. QEMU's loader edits it as it starts a
//! kernel: it writes memory, initrd and PSCI again, to the same values (and one more PSCI call), and puts the kernel 2
//! MiB up, behind its own first instructions, of which there are six.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use el2_hyp::fdt::{self, Description, GuestGic, Seeds};
use el2_hyp::image::{HEAD_BYTES, Kernel};
use el2_hyp::machine::{Profile, Version};
use system::paths;

/// Debian's memory, MiB, here and as a guest.
pub const MEMORY_MIB: u32 = 256;

/// A boot takes seconds; far more is a hang.
const LIMIT: Duration = Duration::from_secs(300);

/// Boots Debian with this command line until it turns itself off, and gives what it said.
///
/// # Panics
/// If something is missing, or QEMU fails or hangs.
pub fn boot(name: &str, command_line: &str) -> String {
    let (kernel, initrd) = (
        paths::material("Image"),
        paths::material("initramfs.cpio.gz"),
    );
    run_until(
        linux(name, &kernel, &initrd, command_line),
        "reboot: Power down",
        || {},
    )
}

/// A [`qemu`] that boots this kernel, with one slot for a virtio device.
pub fn linux(name: &str, kernel: &Path, initrd: &Path, command_line: &str) -> Command {
    let tree = paths::results().join(name).with_extension("dtb");
    fs::write(&tree, device_tree(kernel, initrd, command_line)).expect("the device tree written");
    let mut qemu = qemu();
    qemu.arg("-kernel")
        .arg(kernel)
        .arg("-initrd")
        .arg(initrd)
        .arg("-dtb")
        .arg(tree);
    qemu
}

/// A machine of one core without EL2, whose instructions are counted.
pub fn qemu() -> Command {
    let mut qemu = Command::new("qemu-system-aarch64");
    qemu.args(["-M", "virt,gic-version=3", "-cpu", "cortex-a72"])
        .args(["-m", &MEMORY_MIB.to_string()])
        .args(["-icount", "shift=0,sleep=off", "-no-reboot"])
        .args(["-display", "none", "-monitor", "none"])
        .args(["-nic", "none", "-serial", "stdio"]);
    qemu
}

/// Kills QEMU when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Fails only for a process that has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts QEMU, calls `on_start`, and returns the console up to the line with `last`.
///
/// # Panics
/// If that line does not come.
pub fn run_until(mut qemu: Command, last: &str, on_start: impl FnOnce()) -> String {
    let child = qemu.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let mut running = Running(child.expect("QEMU started"));
    let output = BufReader::new(running.0.stdout.take().expect("QEMU's output"));
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        output
            .split(b'\n')
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });
    on_start();
    let (deadline, mut console) = (Instant::now() + LIMIT, String::new());
    while !console.contains(last) {
        let line = lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        console += &String::from_utf8_lossy(
            &line.unwrap_or_else(|_| panic!("no {last:?} in {console:?}")),
        );
        console.push('\n');
    }
    console
}

/// The tree that Hearth makes for such a guest.
fn device_tree(kernel: &Path, initrd: &Path, command_line: &str) -> Vec<u8> {
    let kernel = fs::read(kernel).expect("the kernel");
    let initrd = fs::metadata(initrd).expect("the initramfs").len();
    let memory = u64::from(MEMORY_MIB) << 20;
    let layout = Kernel::new(&kernel[..HEAD_BYTES.min(kernel.len())], kernel.len() as u64)
        .and_then(|kernel| kernel.layout(memory, Some(initrd)))
        .expect("a kernel that fits");
    let configuration = Description {
        machine: Version::LATEST,
        memory,
        vcpus: 1,
        gic: GuestGic::V3,
        command_line,
        initrd: layout.initrd,
        // The power key.
        virtio: &[0],
        // Hearth's guests have seeds, too; they cost a kernel time.
        timer_errata: &[],
        seeds: Some(Seeds {
            kaslr: 0x9e37_79b9_7f4a_7c15,
            rng: [0x5a; 32],
        }),
    };
    fdt::build(&configuration, Profile::default(), &[]).expect("a device tree")
}
