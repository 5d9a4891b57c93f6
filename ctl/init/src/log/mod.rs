//! The container's output. Writers and readers use only memory, and another thread copies that to the data volume.
//!
//! The log is cut into segments of one length. Each is a file, named by its number since the guest's first boot.

pub mod mask;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use hearth_init_protocol::stream::{LogPage, LogStart, MAX_DATA_BYTES};

use crate::support::{Context as _, lock};

const MAX_LOG_BYTES: usize = 1 << 20;
const SEGMENT_BYTES: u64 = 64 << 10;
/// The least time between two writes to the data volume.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// A tool that follows the log asks at least this often.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);

pub struct Log {
    folder: PathBuf,
    buffer: Mutex<Buffer>,
    has_grown: Condvar,
    /// The offset up to which the files are complete. It is locked while they are written.
    saved: Mutex<u64>,
}

struct Buffer {
    /// The offset of the first byte, which begins a segment.
    start: u64,
    bytes: VecDeque<u8>,
    last_read: Option<Instant>,
}

impl Buffer {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    fn append(&mut self, bytes: &[u8]) {
        for part in bytes.chunks(SEGMENT_BYTES as usize) {
            if self.bytes.len() + part.len() > MAX_LOG_BYTES {
                self.bytes.drain(..SEGMENT_BYTES as usize);
                self.start += SEGMENT_BYTES;
            }
            // In a segment, a NUL byte marks what a crash has lost.
            self.bytes
                .extend(part.iter().map(|it| if *it == 0 { b' ' } else { *it }));
        }
    }

    fn page(&self, offset: u64, max_bytes: usize) -> LogPage {
        let end = self.end();
        let offset = offset.clamp(self.start, end);
        let bytes = self.bytes.range((offset - self.start) as usize..);
        LogPage {
            offset,
            bytes: bytes.take(max_bytes).copied().collect(),
            end,
        }
    }

    /// Where the last `lines` lines begin.
    fn tail_offset(&self, lines: u32) -> u64 {
        let Some(skipped) = lines.checked_sub(1) else {
            return self.end();
        };
        let mut breaks = self
            .bytes
            .iter()
            .enumerate()
            .rev()
            .skip(1)
            .filter(|it| *it.1 == b'\n');
        self.start + breaks.nth(skipped as usize).map_or(0, |it| it.0 as u64 + 1)
    }
}

impl Log {
    /// Continues the log in `folder`. If a crash or a full volume has left a gap, what precedes it is dropped.
    pub fn load(folder: &Path) -> Self {
        let mut buffer = Buffer {
            start: 0,
            bytes: VecDeque::with_capacity(MAX_LOG_BYTES),
            last_read: None,
        };
        for (offset, path) in segments(folder) {
            if let Ok(bytes) = recover_segment(&path)
                && !bytes.is_empty()
            {
                if offset != buffer.end() {
                    buffer.bytes.clear();
                    buffer.start = offset;
                }
                buffer.append(&bytes);
            }
        }
        Self {
            folder: folder.into(),
            saved: Mutex::new(buffer.end()),
            buffer: Mutex::new(buffer),
            has_grown: Condvar::new(),
        }
    }

    pub fn end(&self) -> u64 {
        lock(&self.buffer).end()
    }

    pub fn append(&self, bytes: &[u8]) {
        lock(&self.buffer).append(bytes);
        self.has_grown.notify_one();
    }

    /// Adds a line of the init's own.
    pub fn note(&self, text: &str) {
        let is_within_line = lock(&self.buffer)
            .bytes
            .back()
            .is_some_and(|it| *it != b'\n');
        let line_break = if is_within_line { "\n" } else { "" };
        self.append(format!("{line_break}hearth-init: {text}\n").as_bytes());
    }

    /// Answers a tool.
    pub fn read(&self, start: LogStart) -> LogPage {
        let mut buffer = lock(&self.buffer);
        buffer.last_read = Some(Instant::now());
        let offset = match start {
            LogStart::Offset(offset) => offset,
            LogStart::Tail(lines) => buffer.tail_offset(lines),
        };
        buffer.page(offset, MAX_DATA_BYTES)
    }

    /// The last `count` lines, but nothing before the offset `since`.
    pub fn last_lines(&self, since: u64, count: u32) -> String {
        let buffer = lock(&self.buffer);
        let page = buffer.page(buffer.tail_offset(count).max(since), MAX_LOG_BYTES);
        String::from_utf8_lossy(&page.bytes).into_owned()
    }

    /// Gives a tool that follows the log the time to fetch its end.
    pub fn wait_for_followers(&self) {
        let last_read = lock(&self.buffer).last_read;
        if last_read.is_some_and(|it| it.elapsed() < FOLLOW_INTERVAL) {
            thread::sleep(FOLLOW_INTERVAL);
        }
    }

    /// Saves the log whenever it has grown.
    pub fn keep_saving(&self) -> ! {
        loop {
            let end = self.end();
            // Memory still has what a full volume refuses, and the next output brings another attempt.
            let _ = self.save();
            thread::sleep(SAVE_INTERVAL);
            drop(
                self.has_grown
                    .wait_while(lock(&self.buffer), |it| it.end() == end),
            );
        }
    }

    /// Brings the files up to date. It blocks while the volume is frozen.
    pub fn save(&self) -> io::Result<()> {
        let mut saved = lock(&self.saved);
        let end = self.end();
        while *saved < end {
            let mut page = lock(&self.buffer).page(*saved, SEGMENT_BYTES as usize);
            page.bytes
                .truncate((SEGMENT_BYTES - page.offset % SEGMENT_BYTES) as usize);
            self.write(&page).context("save the log")?;
            *saved = page.offset + page.bytes.len() as u64;
        }
        Ok(())
    }

    /// Writes a part of one segment. A new segment replaces those that memory no longer has.
    fn write(&self, page: &LogPage) -> io::Result<()> {
        let (number, position) = (page.offset / SEGMENT_BYTES, page.offset % SEGMENT_BYTES);
        fs::create_dir_all(&self.folder)?;
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.folder.join(number.to_string()))?;
        if position == 0 {
            let start = lock(&self.buffer).start.min(page.offset);
            for (_, path) in segments(&self.folder).iter().filter(|it| it.0 < start) {
                fs::remove_file(path)?;
            }
        }
        file.write_all_at(&page.bytes, position)
    }
}

/// Reads a segment, and cuts off what a crash has lost: ext4 can store a file's name and size before its contents.
fn recover_segment(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut bytes = Vec::new();
    (&file).take(SEGMENT_BYTES).read_to_end(&mut bytes)?;
    if let Some(length) = bytes.iter().position(|it| *it == 0) {
        bytes.truncate(length);
        file.set_len(length as u64)?;
    }
    Ok(bytes)
}

/// The offsets and paths of the segments in `folder`, oldest first.
fn segments(folder: &Path) -> Vec<(u64, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut segments: Vec<_> = entries
        .filter_map(|entry| {
            let number: u32 = entry.file_name().to_str()?.parse().ok()?;
            Some((u64::from(number) * SEGMENT_BYTES, entry.path()))
        })
        .collect();
    segments.sort_unstable();
    segments
}
