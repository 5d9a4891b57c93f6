//! A board's disk that loses what a power cut may take: whatever the board had not flushed when it was killed.
//!
//! A killed emulator loses nothing, since this machine still has what it wrote. So QEMU keeps a log of all writes and
//! flushes: its driver `blklogwrites`, in the format of Linux' `dm-log-writes`. After the board was killed, its disk is
//! made anew from what it had when it was started and the log up to the last flush. Of what was written later each
//! sector stays or goes, as dice decide.

use std::cell::Cell;
use std::fs::{self, File, OpenOptions};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How often a disk is asked for a guest's block before the owner turns to another copy: the owner reads it three
/// times, and the pool makes three attempts at each read.
const FAILED_READS: usize = 3 * 3;
/// Marks the copy of a disk from when its board was started.
pub(crate) const BASELINE_EXTENSION: &str = "before";
const SECTOR: u64 = 512;
/// The log's first eight bytes.
const MAGIC: u64 = 0x6a_736677_736872;
/// Of an entry of the log: its bytes follow in the log unless it discards.
const DISCARDS: u64 = 1 << 2;

thread_local! {
    static IS_ON_USB: Cell<bool> = const { Cell::new(false) };
}

/// Runs a scenario with its boards' disks on USB.
pub fn on_usb(scenario: fn()) {
    IS_ON_USB.set(true);
    scenario();
    IS_ON_USB.set(false);
}

/// The name of a test's folder, which is another [on USB](on_usb).
pub(crate) fn name_on_bus(test: &str) -> String {
    format!("{test}{}", if IS_ON_USB.get() { "_usb" } else { "" })
}

/// The disk of a board.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    /// What it had when the board was started.
    before: PathBuf,
    log: PathBuf,
}

impl Disk {
    /// That of the board of this name, whose files lie in `folder`.
    pub fn of(folder: &Path, board: &str) -> Self {
        let file = |kind| folder.join(board).with_extension(kind);
        let [image, before, log] = ["img", BASELINE_EXTENSION, "writes"].map(file);
        Self { image, before, log }
    }

    /// Its image, for the operator's tool.
    pub fn image(&self) -> String {
        self.image.display().to_string()
    }

    /// QEMU's arguments for it. After each start of its board the first `FAILED_READS` reads of the sector `bad`
    /// fail.
    pub fn arguments(&self, serial: &str, bad: Option<u64>) -> Vec<String> {
        let file = |name: &str, path: &Path| {
            // A comma ends a value of QEMU's; two are one in it.
            let path = path.display().to_string().replace(',', ",,");
            format!("driver=file,node-name={name},discard=unmap,filename={path}")
        };
        let fails = bad.map(|sector| {
            let rule = [
                "event=none",
                "iotype=read",
                "once=on",
                &format!("sector={sector}"),
            ];
            let numbered = |number| {
                rule.map(|it| format!(",inject-error.{number}.{it}"))
                    .concat()
            };
            (0..FAILED_READS).map(numbered).collect::<String>()
        });
        let option = String::from("-blockdev");
        let nodes = [
            option.clone(),
            file("file", &self.image),
            option.clone(),
            format!(
                "driver=blkdebug,node-name=image,discard=unmap,image=file{}",
                fails.unwrap_or_default()
            ),
            option.clone(),
            file("log", &self.log),
            option,
            // So the log's head tells how long it was at the last flush.
            format!(
                "driver=blklogwrites,node-name=disk,discard=unmap,file=image,log=log,log-super-update-interval={}",
                u32::MAX
            ),
        ];
        let device = match IS_ON_USB.get() {
            true => format!(
                "-device qemu-xhci -device usb-storage,drive=disk,serial={serial} -append hearth.disk=usb:{serial}"
            ),
            false => format!("-device virtio-blk-device,drive=disk,serial={serial}"),
        };
        nodes
            .into_iter()
            .chain(device.split(' ').map(String::from))
            .collect()
    }

    /// Sees to it that the next start of its board can be undone.
    ///
    /// # Panics
    /// If the image cannot be copied.
    pub fn is_ready(&self) {
        // `fs::copy` would fill the image's holes.
        let copied = Command::new("cp")
            .arg("--sparse=always")
            .args([&self.image, &self.before])
            .status();
        assert!(copied.expect("cp starts").success(), "cannot copy the disk");
        File::create(&self.log).expect("an empty log");
    }

    /// Its board was killed, and with it the power went. How many sectors have again what they had before, and how many
    /// had something that was not flushed.
    ///
    /// # Panics
    /// If its files cannot be read.
    pub fn loses_power(&self, seed: u64) -> [usize; 2] {
        let lost = self.undo(seed).expect("a disk and its log");
        self.is_ready();
        lost
    }

    /// The number of writes and flushes between the board's start and its first write that contains `magic`.
    ///
    /// # Panics
    /// If no such write has been flushed.
    pub fn requests_before(&self, magic: &[u8]) -> u64 {
        let log = File::open(&self.log).expect("a log");
        let found = entries(&log, flushed_entries(&log)).position(|entry| {
            let data = entry.expect("a whole log").data;
            data.windows(magic.len()).any(|bytes| bytes == magic)
        });
        found.expect("such a write") as u64
    }

    /// Makes the disk of a killed board what it was after its first `requests`, as if the power had failed then.
    ///
    /// # Panics
    /// If its files cannot be read.
    pub fn rewinds_to(&self, requests: u64) {
        let log = File::open(&self.log).expect("a log");
        let disk = OpenOptions::new().write(true).open(&self.before);
        replay(&log, &disk.expect("a copy"), requests).expect("a whole log");
        fs::rename(&self.before, &self.image).expect("the same folder");
        self.is_ready();
    }

    fn undo(&self, seed: u64) -> io::Result<[usize; 2]> {
        let log = File::open(&self.log)?;
        let flushed = OpenOptions::new().write(true).open(&self.before)?;
        replay(&log, &flushed, flushed_entries(&log))?;
        drop(flushed);
        let image = OpenOptions::new().write(true).open(&self.image)?;
        let [now, flushed] = [&self.image, &self.before].map(fs::read);
        let (now, flushed) = (now?, flushed?);
        // From all to nothing of it.
        let stays = dice(seed, u64::MAX) % 101;
        let sectors = now.chunks(SECTOR as usize);
        let sectors = sectors.zip(flushed.chunks(SECTOR as usize)).zip(0..);
        let mut lost = [0, 0];
        for ((now, flushed), at) in sectors {
            if now == flushed {
                continue;
            }
            lost[1] += 1;
            if dice(seed, at) % 100 >= stays {
                lost[0] += 1;
                image.write_all_at(flushed, at * SECTOR)?;
            }
        }
        Ok(lost)
    }
}

/// The four numbers with which a sector of the log starts.
fn header(log: &File, sector: u64) -> io::Result<[u64; 4]> {
    let mut bytes = [0; 32];
    log.read_exact_at(&mut bytes, sector * SECTOR)?;
    let (words, _) = bytes.as_chunks();
    Ok([0, 1, 2, 3].map(|at| u64::from_le_bytes(words[at])))
}

/// The number of entries up to the last flush. Until the first one the log has no head.
fn flushed_entries(log: &File) -> u64 {
    match header(log, 0) {
        Ok([MAGIC, _, entries, _]) => entries,
        _ => 0,
    }
}

/// A write of the log, or a flush, which has no data. A discard leaves a hole, so it counts as a write of zeros.
struct Entry {
    sector: u64,
    data: Vec<u8>,
}

/// The log's first `count` entries.
fn entries(log: &File, count: u64) -> impl Iterator<Item = io::Result<Entry>> {
    let mut at = 1;
    (0..count).map(move |_| {
        let [sector, sectors, flags, _] = header(log, at)?;
        let mut data = vec![0; (sectors * SECTOR) as usize];
        at += 1;
        if flags & DISCARDS == 0 {
            log.read_exact_at(&mut data, at * SECTOR)?;
            at += sectors;
        }
        Ok(Entry { sector, data })
    })
}

/// Applies the log's first `count` entries to `disk`.
fn replay(log: &File, disk: &File, count: u64) -> io::Result<()> {
    for entry in entries(log, count) {
        let Entry { sector, data } = entry?;
        disk.write_all_at(&data, sector * SECTOR)?;
    }
    Ok(())
}

fn dice(seed: u64, throw: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    (seed, throw).hash(&mut hasher);
    hasher.finish()
}
