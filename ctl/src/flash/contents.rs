//! What is on a card, and how it gets into an image of one.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use disk_layout::partition::GROWTH_MARK;
use disk_layout::slots::{BootChoice, CHOICE_BYTES};
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use storage::label::PoolLabel;
use storage::relocation::LABEL_AREA_BYTES;

use super::fat::{self, Entry};
use super::firmware::{self, Firmware};
use super::layout::Layout;

/// Names on the card. [`CONFIG`] has them, too.
const IMAGE: &str = "hearth.img";
const PACKAGE: &str = "boot.cpio";

/// Tells the firmware what to load. The package comes right behind the image's file. The watchdog runs from before the
/// image's first instruction, and the image goes on with it: [`firmware::WATCHDOG`].
///
/// HDMI is on even without a monitor, since one is usually plugged in only when something is wrong. The firmware cannot
/// ask such a monitor for its modes, so the mode is fixed: 1024 x 768 at 60 Hz, which nearly all of them show.
const CONFIG: &str = "\
# Made by `hearth flash`.
arm_64bit=1
enable_gic=1
enable_uart=1
hdmi_force_hotplug=1
hdmi_group=2
hdmi_mode=16
kernel_watchdog_timeout=10
kernel=hearth.img
device_tree=bcm2711-rpi-4-b.dtb
initramfs boot.cpio followkernel
";

/// A card's beginning is written even where it is empty: a partition table of another kind may have been there.
const WIPED_BYTES: u64 = 1 << 20;

/// What goes onto one board's card.
pub struct Contents<'a> {
    /// The board's name.
    pub board: &'a str,
    /// A number for the disk and its file systems.
    pub id: u32,
    /// The board's image, with all the memory that it takes.
    pub image: &'a [u8],
    /// The firmware's files.
    pub firmware: &'a Firmware,
    /// The boot package.
    pub package: &'a Path,
}

impl Contents<'_> {
    /// Bytes of all files.
    ///
    /// # Errors
    /// One cannot be read.
    pub fn length(&self) -> io::Result<u64> {
        let package = self.package.metadata()?.len();
        let own = self.image.len() + CONFIG.len();
        Ok(package + own as u64 + self.firmware.length()?)
    }

    /// Fills an image that is empty; what of it was written. The first sector, without which the card is none, is in
    /// the first range. With `grows`, a pool takes all of the card that the image is written to.
    ///
    /// # Errors
    /// What the system says.
    pub fn write(&self, image: &File, layout: &Layout, grows: bool) -> io::Result<Vec<Range<u64>>> {
        let mut written = self.write_file_systems(image, layout)?;
        written.insert(0, 0..WIPED_BYTES);
        written.push(range(layout.volumes, init_volumes(image, layout.volumes)?));
        image.write_all_at(&layout.record(self.id), 0)?;
        if grows {
            image.write_all_at(&GROWTH_MARK, 0)?;
        }
        Ok(written)
    }

    /// Writes the first three partitions to an image that is empty, and returns a range for each. The one for upgrades
    /// has no files, so a card keeps no earlier package that it could boot.
    ///
    /// # Errors
    /// What the system says.
    pub fn write_file_systems(&self, image: &File, layout: &Layout) -> io::Result<Vec<Range<u64>>> {
        image.set_len(layout.bytes)?;
        let [first, second] = layout.boot;
        let choice = BootChoice::Usual(0).sector();
        let choice: Entry<'_> = ("autoboot.txt", Box::new(&choice[..CHOICE_BYTES]));
        let start = fat::make(image, layout.start, "START", self.id ^ 1, [choice])?;
        let start = fat::add_log_file(image, layout.start, start)?;
        Ok(vec![
            range(layout.start, start),
            range(first, self.write_boot(image, first)?),
            range(second, fat::make(image, second, "UPGRADES", !self.id, [])?),
        ])
    }

    /// Writes what a board boots into a partition that is empty; how many bytes from its start on have a meaning then.
    ///
    /// # Errors
    /// What the system says.
    pub fn write_boot(&self, image: &File, extent: Extent) -> io::Result<u64> {
        let mut files: Vec<Entry<'_>> = vec![("config.txt", Box::new(CONFIG.as_bytes()))];
        for name in firmware::FILES {
            files.push((name, Box::new(self.firmware.open(name)?)));
        }
        files.push((IMAGE, Box::new(self.image)));
        files.push((PACKAGE, Box::new(File::open(self.package)?)));
        fat::make(image, extent, self.board, self.id, files)
    }
}

/// The first `length` bytes of a partition.
fn range(extent: Extent, length: u64) -> Range<u64> {
    let start = extent.first().0 * SECTOR_BYTES;
    start..start + length
}

/// Writes the blank label of a pool that the board formats when it first boots. Returns how many bytes of the
/// partition have a meaning then.
fn init_volumes(image: &File, extent: Extent) -> io::Result<u64> {
    let no_space = || io::Error::other("the SD card has no space for volumes");
    let (start, bytes) = (
        extent.first().0 * SECTOR_BYTES,
        extent.sectors() * SECTOR_BYTES,
    );
    let label = PoolLabel::blank(bytes, start).ok_or_else(no_space)?;
    // A blank label at the end could outlive its pool's on a partition that is enlarged.
    let [_tail, at_start @ ..] = label.copies(bytes, disk_layout::checksum);
    for (offset, copy) in at_start {
        image.write_all_at(&copy, start + offset)?;
    }
    Ok(LABEL_AREA_BYTES)
}
