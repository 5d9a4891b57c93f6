//! What a board runs: guests' descriptions, packed by the operator's own tool.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::paths;

/// A guest's description.
#[derive(Clone, Debug)]
pub struct Guest {
    /// Its name, unique in its package.
    pub name: String,
    /// vCPUs, 1 to 8.
    pub vcpus: u8,
    /// Memory, MiB.
    pub memory: u32,
    kernel: Option<PathBuf>,
    initrd: Option<PathBuf>,
    command_line: String,
    devices: String,
}

impl Guest {
    /// A bare-metal guest, called as its program, with 64 MiB.
    pub fn bare_metal(program: &str, vcpus: u8) -> Self {
        Self {
            name: program.into(),
            vcpus,
            memory: 64,
            kernel: Some(paths::bare_metal(program)),
            initrd: None,
            command_line: String::new(),
            devices: String::new(),
        }
    }

    /// Debian with 256 MiB, which does what `run` says (see `scripts/lib/guest-init`).
    pub fn debian(name: &str, vcpus: u8, run: &str) -> Self {
        Self {
            name: name.into(),
            vcpus,
            memory: 256,
            kernel: Some(paths::material("Image")),
            initrd: Some(paths::material("initramfs.cpio.gz")),
            command_line: format!("console=ttyAMA0 quiet hearth.run={run}"),
            devices: String::new(),
        }
    }

    /// Debian with 256 MiB and its root on an image of `.guests` as its first disk, which does what `run` says (see
    /// `scripts/lib/root-init`).
    pub fn debian_on(image: &str, name: &str, run: &str) -> Self {
        Self::debian_from(&paths::material(image), name, run)
    }

    /// The same with its root in this file.
    pub fn debian_from(image: &Path, name: &str, run: &str) -> Self {
        Self::debian_without_root(name, run).image(image)
    }

    /// The same, with its root on the first disk that it is given.
    pub fn debian_without_root(name: &str, run: &str) -> Self {
        let mut guest = Self::debian(name, 1, run);
        guest.initrd = Some(paths::material("initramfs-disk.cpio.gz"));
        guest
    }

    /// Debian with a network card, which serves HTTP on it (see `scripts/lib/web-init`).
    pub fn debian_web(name: &str) -> Self {
        let mut guest = Self::debian(name, 1, "");
        guest.initrd = Some(paths::material("initramfs-web.cpio.gz"));
        guest.command_line = "console=ttyAMA0 quiet hearth.ip=10.7.0.11/24".into();
        guest.nic()
    }

    /// A guest with 256 MiB that starts from this firmware.
    pub fn with_firmware(name: &str, firmware: &Path) -> Self {
        Self {
            name: name.into(),
            vcpus: 1,
            memory: 256,
            kernel: None,
            initrd: None,
            command_line: String::new(),
            devices: format!("firmware = {firmware:?}\n"),
        }
    }

    /// The same with the EDK2 of a Debian release, 12 or 13.
    pub fn uefi(name: &str, release: u8) -> Self {
        Self::with_firmware(name, &paths::firmware(release))
    }

    /// Under this name instead.
    pub fn named(mut self, name: &str) -> Self {
        self.name = name.into();
        self
    }

    /// With so many vCPUs.
    pub fn vcpus(mut self, vcpus: u8) -> Self {
        self.vcpus = vcpus;
        self
    }

    /// With so much memory, MiB.
    pub fn memory(mut self, mib: u32) -> Self {
        self.memory = mib;
        self
    }

    /// With more words on its command line.
    pub fn with(mut self, words: &str) -> Self {
        let gap = if self.command_line.is_empty() {
            ""
        } else {
            " "
        };
        self.command_line = format!("{}{gap}{words}", self.command_line);
        self
    }

    /// A Linux that keeps its address space at system calls and interrupts (no KPTI), and does not test its ciphers.
    /// QEMU forgets all translations at each such change, which costs a busy guest more than its work. Not for figures,
    /// nor where a test is about the guest's processor.
    pub fn quick(self) -> Self {
        self.with("kpti=off cryptomgr.notests")
    }

    /// With a network card.
    pub fn nic(self) -> Self {
        self.device("nic", "")
    }

    /// With a network card of this address, as `cluster.toml` writes it.
    pub fn nic_with_mac(self, mac: &str) -> Self {
        self.device("nic", &format!("mac = {mac:?}"))
    }

    /// With this key for the card or disk that it got last.
    pub fn key_of_device(mut self, line: &str) -> Self {
        self.devices += &format!("{line}\n");
        self
    }

    /// With a disk on this local volume of the board's disk.
    pub fn volume(self, name: &str) -> Self {
        self.device("disk", &format!("volume = {name:?}\ncopies = 1"))
    }

    /// With a volume of that name on the disks of two boards.
    pub fn volume_on_two(self, name: &str) -> Self {
        self.volume_on(name, 2)
    }

    /// With a volume of that name on the disks of so many boards.
    pub fn volume_on(self, name: &str, copies: u8) -> Self {
        self.device("disk", &format!("volume = {name:?}\ncopies = {copies}"))
    }

    /// With a disk over this image, as it is packed at every start.
    pub fn image(self, image: &Path) -> Self {
        self.device(
            "disk",
            &format!(
                "image = {:?}\nephemeral = true",
                image.display().to_string()
            ),
        )
    }

    /// Makes the disk that it got last from an [image](Self::image) a volume with so many copies.
    pub fn kept_in(mut self, volume: &str, copies: u8) -> Self {
        let kept = self.devices.strip_suffix("ephemeral = true\n");
        self.devices = kept.expect("its last device is an ephemeral disk").into();
        self.key_of_device(&format!("volume = {volume:?}\ncopies = {copies}"))
    }

    /// With a virtio console, besides its PL011.
    pub fn virtio_console(self) -> Self {
        self.key("virtio_console = true")
    }

    /// With a standby of that kind.
    pub fn protected(self, kind: &str) -> Self {
        self.key(&format!("protect = {kind:?}"))
    }

    /// Configured, but not started.
    pub fn stopped(self) -> Self {
        self.key("wanted = \"stopped\"")
    }

    /// On this board and no other.
    pub fn only_on(self, board: &str) -> Self {
        self.key(&format!("allowed = [{board:?}]"))
    }

    /// With its volumes on this board's disk.
    pub fn with_volumes_on(self, board: &str) -> Self {
        self.key(&format!("board = {board:?}"))
    }

    /// With an installer's ISO.
    pub fn iso(self, iso: &Path) -> Self {
        self.device("disk", &format!("iso = {iso:?}"))
    }

    /// With this line in its own table.
    pub fn key(mut self, line: &str) -> Self {
        self.devices.insert_str(0, &format!("{line}\n"));
        self
    }

    fn device(mut self, kind: &str, keys: &str) -> Self {
        // Writing to a string does not fail.
        let _ = writeln!(self.devices, "\n[[guest.{kind}]]\n{keys}");
        self
    }

    /// From this file instead of its kernel.
    pub fn kernel(mut self, kernel: PathBuf) -> Self {
        self.kernel = Some(kernel);
        self
    }

    /// With this initial RAM disk instead.
    pub fn initrd(mut self, initrd: PathBuf) -> Self {
        self.initrd = Some(initrd);
        self
    }
}

/// A board's guests, or a cluster's with its boards.
#[derive(Clone, Debug, Default)]
pub struct Package {
    guests: Vec<Guest>,
    boards: &'static [&'static str],
    /// The boards' time server, and their gateway to it.
    time: Option<[&'static str; 2]>,
    /// The first guest has the console for itself.
    focused: bool,
    /// The boards have a second card, on a link of the cluster's own.
    linked: bool,
    /// The escape key of the boards' consoles.
    escape: Option<&'static str>,
    /// For how long a board may be silent, if that is not as usual, ms.
    timeout: Option<u16>,
    /// Streams are encrypted.
    encrypted: bool,
    /// The boards mitigate Spectre.
    mitigated: bool,
    /// How a lab runs the boards.
    lab: String,
}

impl Package {
    /// Of these guests. With `HEARTH_ENCRYPT` in the environment it is [`encrypted`](Self::encrypted), and with
    /// `HEARTH_MITIGATE` [`mitigated`](Self::mitigated).
    pub fn of(guests: impl IntoIterator<Item = Guest>) -> Self {
        Self {
            guests: guests.into_iter().collect(),
            boards: &[],
            time: None,
            focused: false,
            linked: false,
            escape: None,
            timeout: None,
            encrypted: std::env::var_os("HEARTH_ENCRYPT").is_some(),
            mitigated: std::env::var_os("HEARTH_MITIGATE").is_some(),
            lab: String::new(),
        }
    }

    /// Whose boards' consoles have this escape key, as `cluster.toml` writes it.
    pub fn escaped_by(mut self, key: &'static str) -> Self {
        self.escape = Some(key);
        self
    }

    /// Whose boards may be silent for so many milliseconds.
    pub fn patient(mut self, ms: u16) -> Self {
        self.timeout = Some(ms);
        self
    }

    /// Whose streams are encrypted, also those within a board, as an operator's are by default. Most tests leave that
    /// off, since an emulated cipher is slow, and the figures' peers do not encrypt.
    pub fn encrypted(mut self) -> Self {
        self.encrypted = true;
        self
    }

    /// Whose boards mitigate Spectre, as an operator's do by default. Most tests leave that off: QEMU flushes its TLB
    /// at every exit then, and the figures' peers have no mitigation on this board.
    pub fn mitigated(mut self) -> Self {
        self.mitigated = true;
        self
    }

    /// Whose boards do not, whatever the environment says.
    pub fn unmitigated(mut self) -> Self {
        self.mitigated = false;
        self
    }

    /// Whose boards a lab runs so: lines of its table.
    pub fn in_lab(mut self, lines: &str) -> Self {
        self.lab = lines.into();
        self
    }

    /// Whose boards have a second network card, on a link of the cluster's own.
    pub fn linked(mut self) -> Self {
        self.linked = true;
        self
    }

    /// Whose boards ask this server for the time, by way of a gateway of their network.
    pub fn timed_by(mut self, server: &'static str, gateway: &'static str) -> Self {
        self.time = Some([server, gateway]);
        self
    }

    /// Whose first guest has the console for itself.
    pub fn focused(mut self) -> Self {
        self.focused = true;
        self
    }

    /// In a cluster of the boards of these names, which have the addresses from 10.7.0.1 on.
    pub fn on(mut self, boards: &'static [&'static str]) -> Self {
        self.boards = boards;
        self
    }

    /// The cluster's file. All guests' lines come behind their names, unless the first has the console.
    pub fn configuration(&self) -> String {
        let console = if self.focused { "focus" } else { "all" };
        let mut text = format!("[cluster]\nname = \"tests\"\nconsole = {console:?}\n");
        if let Some(key) = self.escape {
            text += &format!("escape = {key:?}\n");
        }
        if let Some(ms) = self.timeout {
            text += &format!("patience = {ms}\n");
        }
        text += &format!("encrypt = {}\n", self.encrypted);
        if !self.mitigated {
            text += "spectre_mitigations = false\n";
        }
        let mut gateway = String::new();
        if let Some([server, router]) = self.time {
            text += &format!("ntp = {server:?}\n");
            gateway = format!("gateway = {router:?}\n");
        }
        let link = if self.linked { "[[board.link]]\n" } else { "" };
        for (name, at) in self.boards.iter().zip(1..) {
            // Writing to a string does not fail.
            let _ = write!(
                text,
                "\n[[board]]\nname = {name:?}\naddress = \"10.7.0.{at}/24\"\n{gateway}{link}"
            );
        }
        for guest in &self.guests {
            let initrd = guest.initrd.as_ref().map_or_else(String::new, |initrd| {
                format!("initrd = {:?}\n", initrd.display().to_string())
            });
            let kernel = guest.kernel.as_ref().map_or_else(String::new, |kernel| {
                format!(
                    "kernel = {kernel:?}\n{initrd}command_line = {:?}\n",
                    guest.command_line
                )
            });
            // Writing to a string does not fail.
            let _ = write!(
                text,
                "\n[[guest]]\nname = {:?}\nvcpus = {}\nmemory = {}\n{kernel}{}",
                guest.name, guest.vcpus, guest.memory, guest.devices,
            );
        }
        // Benchmarks compare with the tool of 0.3.0, to which every disk without a volume is ephemeral.
        if std::env::var_os("HEARTH_TOOL").is_some() {
            text = text.replace("ephemeral = true\n", "");
        }
        text + "\n[lab]\n" + &self.lab
    }

    /// Packs for the test of that name.
    ///
    /// # Panics
    /// If `hearth pack` refuses.
    pub fn pack(&self, test: &str) -> PathBuf {
        let stem = paths::results().join(test);
        let configuration = stem.with_extension("toml");
        let package = stem.with_extension("cpio");
        fs::write(&configuration, self.configuration()).expect("the description written");
        let output = Command::new(paths::tool())
            .arg("pack")
            .arg(&configuration)
            .arg("-o")
            .arg(&package)
            .output()
            .expect("hearth pack started");
        assert!(
            output.status.success(),
            "hearth pack refuses: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        package
    }
}
