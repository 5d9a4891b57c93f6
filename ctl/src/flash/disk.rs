//! What a disk of this machine is, who uses it, and whether a card may be written to it.
//!
//! All of it is read in `/sys`, `/proc` and `/run/udev`, whose place is a parameter: tests give a folder of their own.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use el2_hyp::volume::SECTOR_BYTES;

/// Where a system has what it runs from.
const SYSTEM_MOUNTS: [&str; 6] = ["/", "/boot", "/boot/efi", "/boot/firmware", "/usr", "/var"];
/// How deep devices may stand on each other: a file system on an encrypted volume of a group on a RAID needs four.
const MAX_DEPTH: u32 = 8;

/// A disk, for the one who is to say yes.
#[derive(Debug, PartialEq, Eq)]
pub struct Disk {
    /// By the system's name.
    pub name: String,
    /// Maker and model, as far as it tells them.
    pub model: String,
    /// Bytes.
    pub bytes: u64,
    /// Whether it can be taken out.
    pub is_removable: bool,
    /// Its partitions.
    pub partitions: Vec<Partition>,
}

/// What is in one place of a disk.
#[derive(Debug, PartialEq, Eq)]
pub struct Partition {
    name: String,
    bytes: u64,
    /// A file system's kind and name, where the system knows them.
    holds: String,
}

/// The folder in which `/sys`, `/proc` and `/run` are.
pub struct System<'a>(pub &'a Path);

impl System<'_> {
    /// The disk with this number, `8:16`, if a card may be written to it.
    ///
    /// # Errors
    /// Why not, and what to do. The disk's name is to be put in front.
    pub fn card(&self, number: &str, takes_fixed: bool) -> Result<Disk, String> {
        let folder = self
            .device(number)
            .ok_or("it is no disk that this system knows")?;
        if folder.join("partition").exists() {
            let disk = folder.parent().map(name).unwrap_or_default();
            return Err(format!(
                "it is a partition, and an SD card is a whole disk: /dev/{disk}"
            ));
        }
        let disk = self.describe(&folder);
        if disk.bytes == 0 {
            return Err("there is no SD card in it".into());
        }
        if value(&folder, "ro") == "1" {
            return Err(
                "it is write-protected: many SD cards have a switch for that at their edge".into(),
            );
        }
        self.check_unused(&folder)?;
        if !disk.is_removable && !takes_fixed {
            return Err(format!(
                "it is built in ({disk}), and not an SD card: check which one you mean (`lsblk`); --fixed writes to it all the same, as an SSD needs"
            ));
        }
        Ok(disk)
    }

    fn device(&self, number: &str) -> Option<PathBuf> {
        self.0
            .join("sys/dev/block")
            .join(number)
            .canonicalize()
            .ok()
    }

    fn describe(&self, folder: &Path) -> Disk {
        let of_device = |file| value(&folder.join("device"), file);
        // Cards in a slot of their own have a name, others what their reader says.
        let words = [of_device("vendor"), of_device("model"), of_device("name")];
        let model: Vec<_> = words.iter().flat_map(|it| it.split_whitespace()).collect();
        let partitions = partitions(folder).into_iter().map(|folder| Partition {
            name: name(&folder),
            bytes: bytes(&folder),
            holds: self.contents(&value(&folder, "dev")),
        });
        Disk {
            name: name(folder),
            model: model.join(" "),
            bytes: bytes(folder),
            is_removable: value(folder, "removable") == "1" || of_device("type") == "SD",
            partitions: partitions.collect(),
        }
    }

    /// What the system has found in a device: its kind and name.
    fn contents(&self, number: &str) -> String {
        let known = self.0.join("run/udev/data").join(format!("b{number}"));
        let known = fs::read_to_string(known).unwrap_or_default();
        let find = |key: &str| known.lines().find_map(|line| line.strip_prefix(key));
        let words = [find("E:ID_FS_TYPE="), find("E:ID_FS_LABEL=")];
        let words: Vec<_> = words.into_iter().flatten().map(printable).collect();
        words.join(" ")
    }

    /// Sees that nobody uses the disk or a part of it, directly or by way of encryption, RAID or volume groups.
    fn check_unused(&self, disk: &Path) -> Result<(), String> {
        let mut users = Vec::new();
        let mut parts = partitions(disk);
        parts.push(disk.to_path_buf());
        for part in parts {
            self.collect(&part, MAX_DEPTH, &mut users);
        }
        let mounts = self.mounts();
        let mounted = |places: &dyn Fn(&str) -> bool| {
            let is_on = |mount: &&Mount| {
                users.iter().any(|user| mount.is_on(user)) && places(&mount.mount_point)
            };
            mounts.iter().find(is_on)
        };
        if let Some(mount) = mounted(&|mount_point| SYSTEM_MOUNTS.contains(&mount_point)) {
            return Err(format!(
                "this system runs from it ({} is there): give another disk",
                mount.mount_point
            ));
        }
        let swaps = fs::read_to_string(self.0.join("proc/swaps")).unwrap_or_default();
        let lines = swaps.lines().skip(1);
        let mut swaps = lines.filter_map(|line| line.split_whitespace().next());
        if let Some(swap) = swaps.find(|swap| users.iter().any(|user| user.is_called(swap))) {
            return Err(format!(
                "the system swaps to it: `swapoff {swap}` first, if it is the right disk"
            ));
        }
        if let Some(mount) = mounted(&|_| true) {
            let mount_point = &mount.mount_point;
            return Err(format!(
                "it is mounted at {mount_point}: `umount {mount_point}` first, if it is the right disk"
            ));
        }
        match users.iter().find(|user| user.is_made_of_it) {
            Some(user) => Err(format!(
                "it is part of {} (encryption, RAID or a volume group), which is active: stop that first, if it is the right disk",
                user.alias
            )),
            None => Ok(()),
        }
    }

    /// Adds a device, and all that stand on it.
    fn collect(&self, folder: &Path, depth: u32, users: &mut Vec<User>) {
        let number = value(folder, "dev");
        let (name, alias) = (name(folder), value(folder, "dm/name"));
        users.push(User {
            alias: if alias.is_empty() {
                name.clone()
            } else {
                alias
            },
            is_made_of_it: depth < MAX_DEPTH,
            number,
            name,
        });
        if depth == 0 {
            return;
        }
        for holder in entries(&folder.join("holders")) {
            if let Ok(holder) = holder.canonicalize() {
                self.collect(&holder, depth - 1, users);
            }
        }
    }

    fn mounts(&self) -> Vec<Mount> {
        let text = fs::read_to_string(self.0.join("proc/self/mountinfo")).unwrap_or_default();
        text.lines().filter_map(Mount::read).collect()
    }
}

/// A device on the disk, or on one that is.
struct User {
    number: String,
    name: String,
    /// What its maker calls it: `/dev/mapper` has it by that.
    alias: String,
    /// Whether it is none of the disk's own partitions, but made of them.
    is_made_of_it: bool,
}

impl User {
    /// Whether a path is one of its names.
    fn is_called(&self, path: &str) -> bool {
        let last = path
            .strip_prefix("/dev/")
            .map(|it| it.strip_prefix("mapper/").unwrap_or(it));
        last.is_some_and(|last| last == self.name || last == self.alias)
    }
}

/// A file system in use.
struct Mount {
    number: String,
    mount_point: String,
    source: String,
}

impl Mount {
    /// From a line of `mountinfo`: number 3 is the device, 5 the place; the source is the second behind the hyphen.
    fn read(line: &str) -> Option<Self> {
        let (front, back) = line.split_once(" - ")?;
        let mut front = front.split(' ');
        Some(Self {
            number: front.nth(2)?.into(),
            mount_point: front.nth(1)?.replace("\\040", " "),
            source: back.split(' ').nth(1)?.into(),
        })
    }

    /// Some file systems have a number of their own, and tell their device as the source alone.
    fn is_on(&self, user: &User) -> bool {
        self.number == user.number || user.is_called(&self.source)
    }
}

fn partitions(disk: &Path) -> Vec<PathBuf> {
    let mut found = entries(disk);
    found.retain(|it| it.join("partition").exists());
    found.sort_by_key(|it| value(it, "partition").parse::<u32>().unwrap_or(u32::MAX));
    found
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let read = fs::read_dir(folder).into_iter().flatten();
    read.filter_map(|entry| Some(entry.ok()?.path())).collect()
}

fn name(folder: &Path) -> String {
    folder
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into()
}

fn bytes(folder: &Path) -> u64 {
    value(folder, "size").parse::<u64>().unwrap_or(0) * SECTOR_BYTES
}

/// What a file says, in what can be printed: a disk tells its model itself.
fn value(folder: &Path, file: &str) -> String {
    let text = fs::read(folder.join(file)).unwrap_or_default();
    printable(String::from_utf8_lossy(&text).trim())
}

fn printable(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).collect()
}

/// Bytes as they stand on a card.
pub struct Gigabytes(pub u64);

impl fmt::Display for Gigabytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} GB", self.0 as f64 / 1e9)
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let model = if self.model.is_empty() {
            "no name"
        } else {
            &self.model
        };
        write!(f, "{model}, {}", Gigabytes(self.bytes))
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}  {:>9}  {}",
            self.name,
            Gigabytes(self.bytes).to_string(),
            self.holds
        )
    }
}

#[cfg(test)]
#[path = "disk_tests.rs"]
mod tests;
