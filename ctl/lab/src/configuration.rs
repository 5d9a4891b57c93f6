//! What a lab's configuration, or a cluster's, says of boards.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use cluster_proto::manifest::Ipv4Net;
use hearth_common::plural::counted;
use hearth_common::report::Failure;
use hearth_common::size::Size;
use hearth_common::source::{Problem, Source, resolve};
use hearth_common::terminal::EscapeKey;
use hearth_common::units::Unit;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::address::network;
use super::plan::{ForwardPlan, LAB_LINK, MAX_BOARDS};
use super::profile::Profile;
use super::protocol::check_name;
use super::sd_card::SdCardKind;
use super::switch::faults::{Rate, Span};
use super::usb::DiskBus;

/// The frequencies that a board's counter may have. QEMU's tick is at least a nanosecond.
const COUNTER_HZ: RangeInclusive<u32> = 1_000_000..=1_000_000_000;

/// For the help.
pub const FORMAT: &str = r#"A lab's configuration; paths start from its folder, or with ~/ from your home folder, and all of it is optional:
  [lab]
  name = "home"
  cluster = "cluster.toml"   # packed for each of its boards
  image = "hearth.img"
  seed = 1
  address = "10.0.0.254/24"
  dhcp = true                # guests without an address get one
  gateway = false            # true: guests reach what this machine reaches
  profile = "pi4"            # like a Raspberry Pi 4: the next five keys have these values unless they are given
  counter_hz = 54_000_000
  link_rate = "1gbit"        # or "off"
  link_up_time = "4s"        # after power-on or a cut; or "off"
  sd_card = "typical"        # disks act like an SD card that is "steady", "typical", "worn" or "slow"; or "off"
  gic = 2                    # these also in [[board]], for one board:
  cpu = "cortex-a72"
  smp = 2
  memory = "1G"              # a bare number is MiB
  cache = "writeback"
  disk_bus = "virtio"        # or "usb", as on a board that has everything on an SSD
  disk_size = "8G"           # each board without a disk gets one, BOARD.img beside this file, ready for volumes
  ssd_size = "64G"           # each board also gets a blank USB disk, BOARD.ssd.img, for `hearth board use-disk`
  qemu = ["-snapshot"]       # more arguments
  forward = [{ port = 8080, to = "10.0.0.5:80" }]   # 127.0.0.1:8080, or a free port if that is taken, leads to the guest's

  [[board]]                  # instead of the cluster's boards, or the same names with more about them
  name = "alpha"
  mac = "02:68:6c:00:00:01"
  package = "alpha.cpio"     # instead of packing
  disk = "alpha.img"

  [[board]]                  # a machine without Hearth, for comparison
  name = "plain"
  kernel = "Image"
  initrd = "initramfs.gz"
  append = "console=ttyAMA0"

A cluster's configuration may have the table [lab], too; `cluster` is that file itself then.

The lab's own link is called lab; what clients of `forward` send comes from there."#;

/// A lab's configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Configuration {
    #[serde(default)]
    pub lab: LabTable,
    #[serde(default)]
    pub board: Vec<BoardTable>,
}

/// The lab itself; [`FORMAT`] tells of the keys.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LabTable {
    pub name: Option<String>,
    pub cluster: Option<PathBuf>,
    pub image: Option<PathBuf>,
    pub seed: Option<u64>,
    pub address: Option<String>,
    pub dhcp: Option<bool>,
    #[serde(default)]
    pub gateway: bool,
    pub profile: Option<Profile>,
    #[serde(default, deserialize_with = "counter_hz")]
    pub counter_hz: Option<u32>,
    #[serde(default, deserialize_with = "parsed")]
    pub link_rate: Option<Rate>,
    #[serde(default, deserialize_with = "parsed")]
    pub link_up_time: Option<Span>,
    /// The inner `None` is "off".
    #[serde(default, deserialize_with = "sd_card")]
    pub sd_card: Option<Option<SdCardKind>>,
    pub gic: Option<u8>,
    pub cpu: Option<String>,
    pub smp: Option<u8>,
    #[serde(default, deserialize_with = "memory_mib")]
    pub memory: Option<u32>,
    pub cache: Option<String>,
    pub disk_bus: Option<DiskBus>,
    #[serde(default, deserialize_with = "disk_bytes")]
    pub disk_size: Option<u64>,
    #[serde(default, deserialize_with = "disk_bytes")]
    pub ssd_size: Option<u64>,
    #[serde(default)]
    pub qemu: Vec<String>,
    #[serde(default)]
    pub forward: Vec<ForwardPlan>,
}

/// What of a cluster's configuration is about a lab; packing checks the rest.
#[derive(Debug, Default, Deserialize)]
struct OfCluster {
    #[serde(default)]
    lab: LabTable,
}

/// A board; [`FORMAT`] tells of the keys.
#[derive(Debug, Default, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BoardTable {
    pub name: String,
    pub mac: Option<String>,
    pub package: Option<PathBuf>,
    pub kernel: Option<PathBuf>,
    pub initrd: Option<PathBuf>,
    pub append: Option<String>,
    pub disk: Option<PathBuf>,
    pub gic: Option<u8>,
    pub cpu: Option<String>,
    pub smp: Option<u8>,
    #[serde(default, deserialize_with = "memory_mib")]
    pub memory: Option<u32>,
    pub cache: Option<String>,
    pub disk_bus: Option<DiskBus>,
    #[serde(default)]
    pub qemu: Vec<String>,
}

/// A board's memory in MiB, from a bare number or a text with a unit.
fn memory_mib<'de, D: Deserializer<'de>>(value: D) -> Result<Option<u32>, D::Error> {
    let mib = match toml::Value::deserialize(value)? {
        toml::Value::String(text) => {
            u32::try_from(Unit::MIB.parse(&text).map_err(D::Error::custom)?).ok()
        }
        other => other.as_integer().and_then(|mib| u32::try_from(mib).ok()),
    };
    let help = "give `memory` as a number of MiB, or as a size like \"1G\"";
    mib.map(Some).ok_or_else(|| D::Error::custom(help))
}

/// The size of a board's disk in bytes, from a text.
fn disk_bytes<'de, D: Deserializer<'de>>(value: D) -> Result<Option<u64>, D::Error> {
    let toml::Value::String(text) = toml::Value::deserialize(value)? else {
        return Err(D::Error::custom(
            "give a disk's size with a unit, like \"8G\"",
        ));
    };
    Size::parse(&text).map(Some).map_err(D::Error::custom)
}

/// A value that is written like that of a command's option.
fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err = String>>(
    value: D,
) -> Result<Option<T>, D::Error> {
    String::deserialize(value)?
        .parse()
        .map(Some)
        .map_err(D::Error::custom)
}

fn counter_hz<'de, D: Deserializer<'de>>(value: D) -> Result<Option<u32>, D::Error> {
    let hz = Some(u32::deserialize(value)?).filter(|hz| COUNTER_HZ.contains(hz));
    hz.map(Some)
        .ok_or_else(|| D::Error::custom("`counter_hz` must be from 1_000_000 to 1_000_000_000"))
}

fn sd_card<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Option<SdCardKind>>, D::Error> {
    let text = String::deserialize(value)?;
    match clap::ValueEnum::from_str(&text, false).ok() {
        None if text != "off" => Err(D::Error::custom(format!(
            "`{text}` is not a kind of SD card: write steady, typical, worn, slow or off"
        ))),
        kind => Ok(Some(kind)),
    }
}

/// Reads the configuration, whichever kind it is: of a lab, of a cluster, and the folder from which its paths start.
pub fn describe(path: Option<&Path>) -> Result<(Configuration, Option<PathBuf>, PathBuf), Failure> {
    let Some(path) = path else {
        return Ok((Configuration::default(), None, PathBuf::new()));
    };
    let base = path.parent().unwrap_or(Path::new("")).to_path_buf();
    let source = Source::read(path)?;
    let mistake = |error: toml::de::Error| {
        let help =
            "`hearth lab up --help` describes a lab's file, `hearth pack --help` a cluster's";
        let problem = Problem::at(error.span().unwrap_or(0..0), error.message(), help);
        Failure::Mistakes(source.clone(), vec![problem])
    };
    let is_cluster = toml::from_str::<toml::Table>(&source.text)
        .is_ok_and(|table| table.contains_key("cluster"));
    if is_cluster {
        let OfCluster { lab } = toml::from_str(&source.text).map_err(mistake)?;
        let configuration = Configuration {
            lab,
            ..Configuration::default()
        };
        return Ok((configuration, Some(path.to_path_buf()), base));
    }
    let configuration: Configuration = toml::from_str(&source.text).map_err(mistake)?;
    let cluster = configuration
        .lab
        .cluster
        .as_ref()
        .map(|cluster| resolve(&base, cluster));
    Ok((configuration, cluster, base))
}

/// What a lab takes from a cluster's configuration itself.
#[derive(Debug, Default)]
pub struct Cluster {
    /// The cluster's.
    pub name: Option<String>,
    /// Its boards and witnesses.
    pub boards: Vec<ClusterBoard>,
    /// The names of its guests.
    pub guests: Vec<String>,
    /// Its first board's address and prefix length.
    pub network: Option<Ipv4Net>,
    /// The router that guests with a configured address are given.
    pub router: Option<Ipv4Addr>,
    /// Where its boards expect a time server.
    pub time: Vec<Ipv4Addr>,
    /// The escape key of their consoles, if it says so.
    pub escape: Option<EscapeKey>,
}

/// A board of a cluster's configuration.
#[derive(Clone, Debug)]
pub struct ClusterBoard {
    /// Its name.
    pub name: String,
    /// Whether it is a witness.
    pub witness: bool,
    /// Its address.
    pub address: Option<Ipv4Addr>,
    /// Whether it has a second NIC, on the cluster's own link.
    pub link: bool,
}

/// Reads what a lab needs; whatever is wrong otherwise is told when packing.
pub fn read_cluster(path: &Path) -> Result<Cluster, Failure> {
    let source = Source::read(path)?;
    let table: toml::Table = toml::from_str(&source.text).unwrap_or_default();
    let board = |table: &toml::Value, witness: bool| {
        let address = table.get("address").and_then(toml::Value::as_str);
        let address = address.and_then(|text| text.split('/').next()?.parse().ok());
        Some(ClusterBoard {
            name: table.get("name")?.as_str()?.into(),
            witness,
            address,
            link: table.get("link").is_some(),
        })
    };
    let listed = |kind: &str| table.get(kind).and_then(toml::Value::as_array);
    let all = |kind| listed(kind).into_iter().flatten();
    let boards = all("board").filter_map(|table| board(table, false));
    let witnesses = all("witness").filter_map(|table| board(table, true));
    let setting = |key| table.get("cluster")?.get(key)?.as_str();
    Ok(Cluster {
        name: setting("name").map(String::from),
        escape: setting("escape").and_then(|key| key.parse().ok()),
        boards: boards.chain(witnesses).collect(),
        guests: all("guest")
            .filter_map(|it| Some(it.get("name")?.as_str()?.into()))
            .collect(),
        network: listed("board").and_then(|it| network(it.first()?.get("address")?.as_str()?).ok()),
        router: setting("gateway").and_then(|it| it.parse().ok()),
        time: super::station::time::expected(&table),
    })
}

/// The boards: those that the lab's configuration lists, the cluster's, or so many.
pub fn tables(
    described: &[BoardTable],
    cluster: &[ClusterBoard],
    count: Option<usize>,
) -> Result<Vec<BoardTable>, String> {
    let mut tables: Vec<BoardTable> = described.to_vec();
    if described.is_empty() {
        let names: Vec<_> = match (cluster.is_empty(), count) {
            (false, Some(count)) if count > cluster.len() => {
                return Err(format!(
                    "the cluster has {}, not {count}",
                    counted(cluster.len(), "board")
                ));
            }
            (false, count) => cluster[..count.unwrap_or(cluster.len())]
                .iter()
                .map(|board| board.name.clone())
                .collect(),
            (true, count) => (1..=count.unwrap_or(1))
                .map(|n| format!("board-{n}"))
                .collect(),
        };
        let table = |name| BoardTable {
            name,
            ..BoardTable::default()
        };
        tables = names.into_iter().map(table).collect();
    } else if count.is_some() {
        return Err("the configuration lists the boards: --boards is for one that does not".into());
    }
    if tables.is_empty() || tables.len() > MAX_BOARDS {
        return Err(format!(
            "a lab has 1 to {MAX_BOARDS} boards, not {}",
            tables.len()
        ));
    }
    for (place, table) in tables.iter().enumerate() {
        check_name(&table.name)?;
        if table.name == LAB_LINK {
            return Err(format!(
                "`{LAB_LINK}` is the lab's own link: give that board another name"
            ));
        }
        if tables[..place].iter().any(|other| other.name == table.name) {
            return Err(format!("there are two boards {}", table.name));
        }
    }
    Ok(tables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boards_come_from_whoever_lists_them() {
        let names = |tables: Result<Vec<BoardTable>, String>| {
            tables.map(|all| all.into_iter().map(|it| it.name).collect::<Vec<_>>())
        };
        let cluster = ["alpha", "beta"].map(|name| ClusterBoard {
            name: name.into(),
            witness: false,
            address: None,
            link: false,
        });
        assert_eq!(
            names(tables(&[], &[], Some(2))).unwrap(),
            ["board-1", "board-2"]
        );
        assert_eq!(
            names(tables(&[], &cluster, None)).unwrap(),
            ["alpha", "beta"]
        );
        assert_eq!(names(tables(&[], &cluster, Some(1))).unwrap(), ["alpha"]);
        assert!(tables(&[], &cluster, Some(3)).is_err());
        assert!(tables(&[], &[], Some(0)).is_err());
        assert!(tables(&[], &[], Some(17)).is_err());
        let table = |name: &str| BoardTable {
            name: name.into(),
            ..BoardTable::default()
        };
        assert_eq!(
            names(tables(&[table("own")], &cluster, None)).unwrap(),
            ["own"]
        );
        assert!(tables(&[table("own")], &[], Some(1)).is_err());
        assert!(
            tables(&[table("lab")], &[], None)
                .unwrap_err()
                .contains("own link")
        );
        assert!(tables(&[table("a"), table("a")], &[], None).is_err());
        assert!(tables(&[table("A")], &[], None).is_err());
    }

    #[test]
    fn sizes_take_units_and_a_wrong_one_has_its_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cluster.toml");
        let read = |lines: &str| {
            std::fs::write(&path, format!("cluster.name = 'home'\n[lab]\n{lines}\n")).unwrap();
            describe(Some(&path)).map(|(Configuration { lab, .. }, ..)| (lab.memory, lab.disk_size))
        };
        let with_units = read("memory = '1.5G'\ndisk_size = '8 GB'").unwrap();
        assert_eq!(with_units, (Some(1536), Some(8 << 30)));
        let bare = read("memory = 256\ndisk_size = '4096'").unwrap();
        assert_eq!(bare, (Some(256), Some(4096)));
        for (line, message) in [
            ("memory = '1 GX'", "is not a size"),
            ("memory = -1", "a number of MiB"),
            ("disk_size = 'big'", "is not a size"),
            ("disk_size = 8", "with a unit"),
            ("profile = 'pi5'", "`pi4`"),
            ("counter_hz = 0", "must be from"),
            ("link_rate = 'fast'", "is not a rate"),
            ("link_up_time = '4'", "is not a time"),
            ("sd_card = 'new'", "steady, typical, worn, slow or off"),
        ] {
            let Err(Failure::Mistakes(source, problems)) = read(line) else {
                panic!("{line} was accepted")
            };
            assert_eq!(source.locate(&problems[0]).line(), Some(3), "{line}");
            assert!(problems[0].message.contains(message), "{problems:?}");
        }
    }

    #[test]
    fn the_helps_example_is_understood() {
        let example: String = FORMAT
            .lines()
            .filter(|line| line.starts_with("  "))
            .map(|line| format!("{line}\n"))
            .collect();
        let configuration: Configuration = toml::from_str(&example).unwrap();
        assert_eq!(configuration.board.len(), 2);
    }
}
