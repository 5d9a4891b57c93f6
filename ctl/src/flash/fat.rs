//! A FAT32 file system in a part of a card's image.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;

use disk_layout::log_file;
use el2_hyp::volume::{Extent, SECTOR_BYTES};
use fatfs::{
    Date, DateTime, FatType, FileSystem, FormatVolumeOptions, FsOptions, Time, TimeProvider,
};

/// As large as a page: few of them, and little lost behind a file's end.
const CLUSTER_BYTES: u32 = 4 << 10;
/// A smaller partition has too few of them for FAT32, and gets clusters of a sector.
const LARGE: u64 = 300 << 20;
/// Bytes of a file system's name, filled up with spaces.
const LABEL_BYTES: usize = 11;

/// What the log file says until a crash report replaces it.
const NO_CRASH_YET: &str = "\
The board has reported no crash. If it has ever been unable to join its cluster for 30 s, that log is further down.
Copy this file as you like. If it is changed or deleted, the board no longer writes it.
";

/// Every file's date, so that the same files give the same bytes: the first that there is.
#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn get_current_date(&self) -> Date {
        Date {
            year: 1980,
            month: 1,
            day: 1,
        }
    }

    fn get_current_date_time(&self) -> DateTime {
        let (date, hour, min, sec, millis) = (self.get_current_date(), 0, 0, 0, 0);
        DateTime {
            date,
            time: Time {
                hour,
                min,
                sec,
                millis,
            },
        }
    }
}

/// A file for the card: its name, and where its bytes come from.
pub type Entry<'a> = (&'static str, Box<dyn Read + 'a>);

/// Makes a file system with `files` in its root. How many bytes from the partition's start on were written; what lies
/// behind is not part of anything.
///
/// # Errors
/// What the system says.
pub fn make<'a>(
    image: &File,
    extent: Extent,
    label: &str,
    id: u32,
    files: impl IntoIterator<Item = Entry<'a>>,
) -> io::Result<u64> {
    let mut part = FileRange::new(image, extent);
    let cluster = match part.length {
        LARGE.. => CLUSTER_BYTES,
        _ => SECTOR_BYTES as u32,
    };
    let options = FormatVolumeOptions::new()
        .fat_type(FatType::Fat32)
        .bytes_per_cluster(cluster)
        .volume_id(id)
        .volume_label(padded(label));
    fatfs::format_volume(&mut part, options)?;
    {
        let system = FileSystem::new(&mut part, FsOptions::new().time_provider(&FixedTime))?;
        let root = system.root_dir();
        for (name, mut bytes) in files {
            let mut file = root.create_file(name)?;
            io::copy(&mut bytes, &mut file)?;
            file.flush()?;
        }
        drop(root);
        system.unmount()?;
    }
    Ok(part.written)
}

/// Adds the [log file](log_file) to a new file system of which `written` bytes are in use, and returns how many are
/// then.
///
/// # Errors
/// What the system says.
pub fn add_log_file(image: &File, extent: Extent, written: u64) -> io::Result<u64> {
    const FILLER: &str = "filler";
    let mut part = FileRange::new(image, extent);
    let free = (part.start + written).next_multiple_of(SECTOR_BYTES);
    let gap = free.next_multiple_of(log_file::BYTES) - free;
    let mut contents = vec![0; log_file::BYTES as usize];
    log_file::blank(&mut contents);
    contents[..NO_CRASH_YET.len()].copy_from_slice(NO_CRASH_YET.as_bytes());
    {
        let system = FileSystem::new(&mut part, FsOptions::new().time_provider(&FixedTime))?;
        let root = system.root_dir();
        // Clusters are handed out in order, so another file has to hold those before the erase block for a moment.
        io::copy(&mut io::repeat(0).take(gap), &mut root.create_file(FILLER)?)?;
        let mut file = root.create_file(log_file::NAME)?;
        file.write_all(&contents)?;
        file.flush()?;
        drop(file);
        root.remove(FILLER)?;
        drop(root);
        system.unmount()?;
    }
    Ok(part.written)
}

fn padded(label: &str) -> [u8; LABEL_BYTES] {
    let mut padded = [b' '; LABEL_BYTES];
    for (to, from) in padded.iter_mut().zip(label.bytes()) {
        *to = from.to_ascii_uppercase();
    }
    padded
}

/// A range of a file, as if it were all.
struct FileRange<'a> {
    file: &'a File,
    start: u64,
    length: u64,
    at: u64,
    /// Where the last byte ends that was written.
    written: u64,
}

impl<'a> FileRange<'a> {
    fn new(file: &'a File, extent: Extent) -> Self {
        Self {
            file,
            start: extent.first().0 * SECTOR_BYTES,
            length: extent.sectors() * SECTOR_BYTES,
            at: 0,
            written: 0,
        }
    }

    /// As many of `wanted` bytes as there are before the end.
    fn available(&self, wanted: usize) -> usize {
        let left = self.length.saturating_sub(self.at);
        wanted.min(usize::try_from(left).unwrap_or(usize::MAX))
    }
}

impl Read for FileRange<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let room = self.available(bytes.len());
        let read = self
            .file
            .read_at(&mut bytes[..room], self.start + self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

impl Write for FileRange<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.available(bytes.len());
        let written = self.file.write_at(&bytes[..room], self.start + self.at)?;
        self.at += written as u64;
        self.written = self.written.max(self.at);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for FileRange<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::End(by) => self.length.checked_add_signed(by),
            SeekFrom::Current(by) => self.at.checked_add_signed(by),
        };
        self.at = at.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.at)
    }
}

#[cfg(test)]
mod tests {
    use disk_layout::log_file::{Progress, Search};

    use super::super::layout::Layout;
    use super::*;

    /// Where a board would write its log.
    fn search(card: &File, layout: &Layout) -> Option<Extent> {
        let mut search = Search::new(layout.bytes / SECTOR_BYTES);
        loop {
            let mut bytes = vec![0; (search.wanted.sectors() * SECTOR_BYTES) as usize];
            let at = search.wanted.first().0 * SECTOR_BYTES;
            card.read_exact_at(&mut bytes, at).unwrap();
            match search.advance(&bytes)? {
                Progress::Searching(next) => search = next,
                Progress::Found(file) => return Some(file),
            }
        }
    }

    #[test]
    fn a_board_finds_the_log_file_until_another_computer_replaces_it() {
        let (card, layout) = (
            tempfile::tempfile().unwrap(),
            Layout::new(4 << 30, 1).unwrap(),
        );
        card.set_len(layout.bytes).unwrap();
        card.write_all_at(&layout.record(1), 0).unwrap();
        let first: Entry<'_> = ("autoboot.txt", Box::new(&b"text"[..]));
        let written = make(&card, layout.start, "START", 1, [first]).unwrap();
        assert_eq!(search(&card, &layout), None, "a card of an older release");
        let written = add_log_file(&card, layout.start, written).unwrap();
        let file = search(&card, &layout).unwrap();
        let bytes = [file.first(), file.end()].map(|it| it.0 * SECTOR_BYTES);
        assert_eq!((bytes, written), ([8 << 20, 12 << 20], 8 << 20));

        card.write_all_at(b"A log", bytes[0]).unwrap();
        let system = FileSystem::new(FileRange::new(&card, layout.start), FsOptions::new());
        let (system, mut text) = (system.unwrap(), String::new());
        let root = system.root_dir();
        let names = Vec::from_iter(root.iter().map(|it| it.unwrap().file_name()));
        assert_eq!(names, ["autoboot.txt", log_file::NAME]);
        let read = root
            .open_file(log_file::NAME)
            .unwrap()
            .read_to_string(&mut text);
        assert!(read.is_ok() && text.starts_with("A log"));
        let write = |name, text: &str| root.create_file(name).unwrap().write_all(text.as_bytes());
        write("notes.txt", "Another file does no harm.").unwrap();
        assert_eq!(search(&card, &layout), Some(file));

        root.remove(log_file::NAME).unwrap();
        assert_eq!(search(&card, &layout), None);
        write(log_file::NAME, &text).unwrap();
        assert_eq!(search(&card, &layout), None);
    }
}
