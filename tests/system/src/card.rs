//! The image of an SD card, read as a Raspberry Pi's firmware reads a card: partitions, files, `config.txt`. The reader
//! of FAT file systems is another than the one with which `hearth flash` writes them.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use embedded_sdmmc::{
    Block, BlockCount, BlockDevice, BlockIdx, Mode, TimeSource, Timestamp, VolumeIdx, VolumeManager,
};

/// The firmware reads no more of a line.
const LINE_MAX: usize = 98;

/// The card.
pub struct SdCard(VolumeManager<Blocks, NoTime>);

struct Blocks(File);

struct NoTime;

impl TimeSource for NoTime {
    fn get_timestamp(&self) -> Timestamp {
        Timestamp {
            year_since_1970: 0,
            zero_indexed_month: 0,
            zero_indexed_day: 0,
            hours: 0,
            minutes: 0,
            seconds: 0,
        }
    }
}

impl BlockDevice for Blocks {
    type Error = io::Error;

    fn read(&self, blocks: &mut [Block], start: BlockIdx) -> io::Result<()> {
        let start = start.into_bytes();
        for (block, at) in blocks.iter_mut().zip((start..).step_by(Block::LEN)) {
            self.0.read_exact_at(&mut block.contents, at)?;
        }
        Ok(())
    }

    fn write(&self, _: &[Block], _: BlockIdx) -> io::Result<()> {
        // The reader leaves a note of the free room wherever it has been. The card stays as it is.
        Ok(())
    }

    fn num_blocks(&self) -> io::Result<BlockCount> {
        let blocks = self.0.metadata()?.len() / Block::LEN as u64;
        Ok(BlockCount(blocks as u32))
    }
}

impl SdCard {
    /// The card whose image is at `path`.
    ///
    /// # Panics
    /// If it cannot be read.
    pub fn open(path: &Path) -> Self {
        let file = File::open(path).expect("a card's image");
        Self(VolumeManager::new(Blocks(file), NoTime))
    }

    /// The names of the files in a partition, which are counted from 1.
    ///
    /// # Panics
    /// If it has no FAT file system.
    pub fn names(&self, partition: usize) -> Vec<String> {
        let volume = self.0.open_volume(VolumeIdx(partition - 1));
        let volume = volume.expect("a partition with a file system");
        let root = volume.open_root_dir().expect("its files");
        let (mut names, mut room) = (Vec::new(), [0; 256]);
        let mut long = embedded_sdmmc::LfnBuffer::new(&mut room);
        root.iterate_dir_lfn(&mut long, |entry, long| {
            if !entry.attributes.is_volume() {
                names.push(long.map_or_else(|| entry.name.to_string(), str::to_owned));
            }
            core::ops::ControlFlow::Continue(())
        })
        .expect("its files' names");
        names
    }

    /// The partition that the loader boots from, whether it is to try another or not, as `autoboot.txt` in the first
    /// one says.
    ///
    /// # Panics
    /// If it says something else.
    pub fn boots(&self, tries: bool) -> usize {
        let text = String::from_utf8(self.file(1, "autoboot.txt")).expect("a text");
        let (mut counts, mut boots) = (true, 1);
        for line in text.lines().filter(|line| !line.is_empty()) {
            match line.split_once('=') {
                None => counts = line == "[all]" || line == "[tryboot]" && tries,
                Some(("boot_partition", number)) if counts => {
                    boots = number.parse().expect("a number");
                }
                Some(_) => {}
            }
        }
        boots
    }

    /// A file of a partition, which are counted from 1.
    ///
    /// # Panics
    /// If it is not there.
    pub fn file(&self, partition: usize, name: &str) -> Vec<u8> {
        let volume = self.0.open_volume(VolumeIdx(partition - 1));
        let volume = volume.expect("a partition to boot from");
        let root = volume.open_root_dir().expect("its files");
        let file = root.open_long_name_file_in_dir(name, Mode::ReadOnly);
        let file = file.unwrap_or_else(|why| panic!("no {name} on the card: {why:?}"));
        let mut bytes = vec![0; file.length() as usize];
        let mut read = 0;
        while read < bytes.len() {
            read += file.read(&mut bytes[read..]).expect("a file's bytes");
        }
        bytes
    }

    /// What `config.txt` of a partition says to a Raspberry Pi 4.
    ///
    /// # Panics
    /// If the firmware would not understand it.
    pub fn config(&self, partition: usize) -> Config {
        let text = String::from_utf8(self.file(partition, "config.txt")).expect("a text");
        Config::read(&text)
    }
}

/// What a board's firmware is told to load.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The program, by its name on the card.
    pub kernel: String,
    /// The device tree.
    pub device_tree: String,
    /// What goes into memory right behind the program.
    pub initramfs: String,
    /// Whether the program is started in 64-bit state.
    pub is_64_bit: bool,
    /// After how many seconds the watchdog restarts a board whose program does not put it off.
    pub watchdog: Option<u32>,
    /// All keys that count.
    pub keys: Vec<String>,
}

impl Config {
    fn read(text: &str) -> Self {
        let (mut config, mut counts) = (Self::default(), true);
        for line in text.lines().map(str::trim) {
            assert!(line.len() <= LINE_MAX, "a line is too long: {line}");
            if let Some(filter) = line.strip_prefix('[') {
                counts = ["all]", "pi4]"].contains(&filter);
            }
            if !counts || line.starts_with(['#', '[']) || line.is_empty() {
                continue;
            }
            // One key is written without the sign.
            if let Some(initramfs) = line.strip_prefix("initramfs ") {
                let name = initramfs.strip_suffix(" followkernel");
                config.initramfs = name.expect("the place of the initramfs").into();
                config.keys.push("initramfs".into());
                continue;
            }
            let (key, value) = line.split_once('=').expect("a key and its value");
            match key {
                "kernel" => config.kernel = value.into(),
                "device_tree" => config.device_tree = value.into(),
                "arm_64bit" => config.is_64_bit = value == "1",
                "kernel_watchdog_timeout" => config.watchdog = value.parse().ok(),
                _ => {}
            }
            config.keys.push(key.into());
        }
        config
    }
}

#[cfg(test)]
mod tests {
    use super::Config;

    #[test]
    fn what_other_boards_are_told_does_not_count() {
        let text =
            "kernel=a\n[pi5]\nkernel=b\n[all]\narm_64bit=1\n# kernel=c\ninitramfs d followkernel\n";
        let config = Config::read(text);
        assert_eq!(config.kernel, "a");
        assert!(config.is_64_bit && config.initramfs == "d");
    }
}
