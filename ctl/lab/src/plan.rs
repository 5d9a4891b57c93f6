//! What a lab is made of: boards as QEMU's arguments, and witnesses, from a file and the command line.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};

use cluster_proto::manifest::Ipv4Net;
use lab_clock::Pace;
use serde::{Deserialize, Serialize};

use super::sd_card::SdCardKind;
use super::switch::faults::Faults;
use super::switch::{Line, Mac};
use super::usb::DiskBus;

/// Boards that a lab may have, as many as a cluster.
pub const MAX_BOARDS: usize = 16;
/// The forwarder's link, which no board can have.
pub const LAB_LINK: &str = "lab";

/// What stands behind a board's name in that of its second NIC's link. No board is called so.
pub const SECOND: &str = ".link";
/// QEMU's names for the network of a board's NIC, and for that of its second one.
pub const NETDEVS: [&str; 2] = ["net", "link"];
/// The size of QEMU's cache of translated code. When it is full, the board stops while QEMU empties it, for about a
/// third of a millisecond per MiB. With the default of 1 GiB, that exceeds the failover timeout. With 128 MiB, a guest
/// that runs Docker can fill the cache every ten seconds.
const TRANSLATION_CACHE_MIB: u32 = 256;

/// A board, or a witness, which is to the lab a board that needs no QEMU.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardPlan {
    /// Its name.
    pub name: String,
    /// Its NIC's address.
    pub mac: [u8; 6],
    /// That of its second NIC, on the cluster's own link, if it has one.
    #[serde(default)]
    pub link: Option<[u8; 6]>,
    /// What it is.
    pub what: BoardKind,
}

/// What runs as a board.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BoardKind {
    /// QEMU.
    Emulated(Emulated),
    /// This program, as a witness.
    Witness(Witness),
}

impl BoardKind {
    /// Has it start from another image or boot package from now on, where they are given.
    ///
    /// # Errors
    /// A witness has no image. Its name belongs in front of what is said.
    pub fn take(&mut self, image: Option<PathBuf>, package: Option<PathBuf>) -> Result<(), String> {
        match self {
            Self::Emulated(board) => {
                board.kernel = image.unwrap_or(std::mem::take(&mut board.kernel));
                board.initrd = package.or(board.initrd.take());
            }
            Self::Witness(_) if image.is_some() => {
                return Err("is a witness, which has no image".into());
            }
            Self::Witness(witness) => {
                if let Some(package) = package {
                    witness.take_package(&package);
                }
            }
        }
        Ok(())
    }

    /// Whether it starts from this file.
    pub fn has(&self, file: &Path) -> bool {
        match self {
            Self::Emulated(board) => board.kernel == file || board.initrd.as_deref() == Some(file),
            Self::Witness(witness) => witness.arguments.iter().any(|it| Path::new(it) == file),
        }
    }
}

/// A witness: a process of this program, whose network is a station in the lab's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// Its address on the lab's network.
    pub address: Ipv4Addr,
    /// This program's arguments.
    pub arguments: Vec<String>,
}

impl Witness {
    /// Has it start from another package.
    pub fn take_package(&mut self, package: &Path) {
        let mut arguments = self.arguments.iter_mut();
        if arguments.any(|it| it == "--package")
            && let Some(named) = arguments.next()
        {
            *named = package.display().to_string();
        }
    }
}

/// A board under QEMU.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Emulated {
    /// The machine and its parameters.
    pub machine: Machine,
    /// What is started on it.
    pub kernel: PathBuf,
    /// The boot package, or another kernel's initrd.
    pub initrd: Option<PathBuf>,
    /// Another kernel's command line.
    pub append: Option<String>,
    /// The disk's file.
    pub disk: Option<PathBuf>,
    /// The file of a further disk, on USB.
    pub ssd: Option<PathBuf>,
    /// More for QEMU.
    pub extra: Vec<String>,
}

/// A guest of the boards' package.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestPlan {
    /// Its name.
    pub name: String,
    /// The board on which it starts.
    pub board: String,
    /// Its NICs' addresses.
    pub macs: Vec<[u8; 6]>,
    /// Its first configured IP address.
    pub address: Option<Ipv4Addr>,
}

/// QEMU's `virt` with its parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The version of the GIC, 2 or 3.
    pub gic: u8,
    /// The core, by QEMU's name.
    pub cpu: String,
    /// Cores.
    pub smp: u8,
    /// Memory, MiB.
    pub memory: u32,
    /// What becomes of the disk's writes, by QEMU's name.
    pub cache: String,
    /// How the disk is attached.
    pub disk_bus: DiskBus,
    /// The frequency of its counter, unless it is QEMU's default.
    pub counter_hz: Option<u32>,
    /// The model SD card that its disk is, unless QEMU gets the file itself.
    pub sd_card: Option<SdCardKind>,
}

impl Machine {
    /// How fast QEMU's time has to go for the counter to have its frequency by the lab's clock, in parts per million.
    /// QEMU rounds a tick down to whole nanoseconds, which would make 54 MHz run 2.9 % fast.
    pub fn clock_rate_ppm(&self) -> Option<u32> {
        let hz = self.counter_hz?;
        Some(1_000_000_000 / hz * hz / 1000)
    }
}

impl Default for Machine {
    fn default() -> Self {
        Self {
            gic: 3,
            cpu: "cortex-a72".into(),
            smp: 2,
            memory: 1024,
            cache: "writeback".into(),
            disk_bus: DiskBus::Virtio,
            counter_hz: None,
            sd_card: None,
        }
    }
}

/// A port of this machine that leads to a guest's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForwardPlan {
    /// This machine's, on the loopback address; another one if it is taken.
    pub port: u16,
    /// The guest's.
    pub to: SocketAddrV4,
}

/// A lab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Its name.
    pub name: String,
    /// Where its logs are.
    pub folder: PathBuf,
    /// What its dice begin with.
    pub seed: u64,
    /// How fast its time may go.
    pub pace: Pace,
    /// The lab ends with this process.
    pub owner: Option<u32>,
    /// The forwarder's address with the length of its network's prefix.
    pub address: Option<Ipv4Net>,
    /// Where the DHCP server and the gateway are.
    pub subnet: Ipv4Net,
    /// Whether it answers DHCP.
    pub has_dhcp: bool,
    /// Whether guests reach what this machine reaches.
    pub has_gateway: bool,
    /// The files that it was made from.
    pub configurations: Vec<PathBuf>,
    /// The configuration of its cluster, as an absolute path.
    pub cluster: Option<PathBuf>,
    /// Addresses at which a time server answers boards ([`super::station::time`]).
    pub time: Vec<Ipv4Addr>,
    /// QEMU.
    pub qemu: PathBuf,
    /// Boards.
    pub boards: Vec<BoardPlan>,
    /// The escape key of the boards' consoles.
    pub escape: u8,
    /// Guests, in the order of their consoles.
    pub guests: Vec<GuestPlan>,
    /// What its links are like.
    pub line: Line,
    /// What is wrong with each direction of all links from the start.
    pub faults: Faults,
    /// What is forwarded from the start.
    pub forwards: Vec<ForwardPlan>,
}

impl Emulated {
    /// QEMU's arguments for the board of this name, with these descriptors for console and control, and the addresses
    /// and descriptors of its NIC and of its second one. With the socket of a model SD card, QEMU does not open the
    /// disk file.
    pub fn arguments(
        &self,
        name: &str,
        [console, control]: [RawFd; 2],
        card: ([u8; 6], RawFd),
        second: Option<([u8; 6], RawFd)>,
        sd_card: Option<RawFd>,
    ) -> Vec<String> {
        let machine = &self.machine;
        let text = |path: &Path| path.display().to_string();
        let board = format!("virt,virtualization=on,gic-version={}", machine.gic);
        let counter = machine.counter_hz.map(|hz| format!(",cntfrq={hz}"));
        let mut options = vec![
            ("-name", name.into()),
            ("-M", board),
            ("-accel", format!("tcg,tb-size={TRANSLATION_CACHE_MIB}")),
            ("-cpu", machine.cpu.clone() + &counter.unwrap_or_default()),
            ("-smp", machine.smp.to_string()),
            ("-m", machine.memory.to_string()),
            ("-display", "none".into()),
            ("-global", "virtio-mmio.force-legacy=false".into()),
            ("-chardev", format!("socket,id=console,fd={console}")),
            ("-serial", "chardev:console".into()),
            ("-chardev", format!("socket,id=control,fd={control}")),
            ("-mon", "chardev=control,mode=control".into()),
        ];
        // `virt` gives the first device the highest address, and a board's first card is the one with the lowest.
        let cards = second.map(|card| (NETDEVS[1], card));
        for (id, (mac, network)) in cards.into_iter().chain([(NETDEVS[0], card)]) {
            let netdev = format!("dgram,id={id},local.type=fd,local.str={network}");
            let device = format!("virtio-net-device,netdev={id},mac={}", Mac(mac));
            options.extend([("-netdev", netdev), ("-device", device)]);
        }
        options.push(("-kernel", text(&self.kernel)));
        options.extend(self.initrd.as_deref().map(|it| ("-initrd", text(it))));
        options.extend(self.command_line(name).map(|it| ("-append", it)));
        if let Some(disk) = &self.disk {
            let (source, properties) = match sd_card {
                // The model has to see the board's own commands, and the board a disk without a write cache.
                Some(socket) => (
                    format!("file.driver=nbd,file.server.type=fd,file.server.str={socket}"),
                    "request-merging=off,write-cache=off,config-wce=off,",
                ),
                // A comma ends a value of QEMU's; two are one in it.
                None => (format!("file={}", text(disk).replace(',', ",,")), ""),
            };
            let cache = &machine.cache;
            let drive = format!("{source},if=none,id=disk,format=raw,cache={cache},discard=unmap");
            let device = format!(
                "virtio-blk-device,drive=disk,{properties}serial={}",
                serial(name)
            );
            options.push(("-drive", drive));
            options.extend((!self.has_usb_disk()).then_some(("-device", device)));
        }
        options.extend(self.usb_options(name));
        let pairs = options.into_iter().map(|(key, value)| [key.into(), value]);
        pairs.flatten().chain(self.extra.clone()).collect()
    }
}

/// A disk's serial number, from its board's name (Virtual I/O Device (VIRTIO) Version 1.2, section 5.2.6: up to 20
/// bytes).
pub fn serial(name: &str) -> &str {
    &name[..name.len().min(20)]
}

/// The address of the board with this place, a local one (IEEE 802, second bit of the first byte).
pub fn mac(place: usize) -> [u8; 6] {
    let [high, low] = (place as u16 + 1).to_be_bytes();
    [0x02, 0x68, 0x6c, 0x00, high, low]
}

/// That of its second NIC.
pub fn second_mac(place: usize) -> [u8; 6] {
    let [high, low] = (place as u16 + 1).to_be_bytes();
    [0x02, 0x68, 0x6c, 0x01, high, low]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn board() -> Emulated {
        Emulated {
            machine: Machine::default(),
            kernel: "hearth.img".into(),
            initrd: None,
            append: None,
            disk: Some("a,b.img".into()),
            ssd: None,
            extra: vec!["-snapshot".into()],
        }
    }

    #[test]
    fn commas_in_file_names_reach_qemu() {
        let words = board().arguments("alpha", [8, 9], (mac(0), 7), None, None);
        let words = words.join(" ");
        assert!(words.contains("file=a,,b.img,if=none"), "{words}");
        assert!(words.contains("local.str=7") && words.contains("fd=8") && words.contains("fd=9"));
        assert!(words.ends_with("serial=alpha -snapshot"));
        assert!(!words.contains("-initrd"));
    }

    #[test]
    fn the_translation_cache_is_small_enough_to_empty_within_the_failover_timeout() {
        let words = board().arguments("alpha", [8, 9], (mac(0), 7), None, None);
        assert!(words.join(" ").contains("-accel tcg,tb-size=256 "));
    }

    #[test]
    fn qemus_time_makes_up_for_its_rounded_tick() {
        let rate = |counter_hz| {
            Machine {
                counter_hz,
                ..Machine::default()
            }
            .clock_rate_ppm()
        };
        assert_eq!(rate(Some(54_000_000)), Some(972_000));
        assert_eq!(rate(Some(62_500_000)), Some(1_000_000));
        assert_eq!(rate(None), None);
    }

    #[test]
    fn the_second_card_comes_first() {
        let second = Some((second_mac(0), 5));
        let words = board().arguments("alpha", [8, 9], (mac(0), 7), second, None);
        let cards = words.iter().filter(|it| it.starts_with("virtio-net"));
        let cards: Vec<_> = cards.map(String::as_str).collect();
        assert_eq!(
            cards,
            [
                "virtio-net-device,netdev=link,mac=02:68:6c:01:00:01",
                "virtio-net-device,netdev=net,mac=02:68:6c:00:00:01"
            ]
        );
    }

    #[test]
    fn boards_have_addresses_of_their_own() {
        assert_eq!(Mac(mac(0)).to_string(), "02:68:6c:00:00:01");
        assert_ne!(mac(0), mac(1));
        assert_ne!(mac(0), second_mac(0));
        assert_ne!(mac(MAX_BOARDS), super::super::forward::MAC);
    }
}
