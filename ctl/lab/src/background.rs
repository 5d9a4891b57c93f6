//! Files that a thread of their own writes: a busy disk makes a writer wait for a fraction of a second, and boards
//! whose frames waited meanwhile would take one another for lost.

use std::fs::File;
use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

/// Bytes that wait for the disk, at most.
const MAX_WAITING: usize = 256 << 20;

/// A file that is written in the background. What is wrong with it is the error of a later write. All has been written
/// when it is dropped.
#[derive(Debug)]
pub struct BackgroundFile {
    /// None once there is no more to come.
    to_write: Option<Sender<Vec<u8>>>,
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    waiting: AtomicUsize,
    trouble: OnceLock<String>,
}

impl BackgroundFile {
    /// Goes on where `file` stands.
    ///
    /// # Errors
    /// If the system has no thread for it.
    pub fn new(mut file: File) -> io::Result<Self> {
        let (to_write, waiting) = channel::<Vec<u8>>();
        let shared = Arc::new(Shared::default());
        let told = Arc::clone(&shared);
        let writer = thread::Builder::new().spawn(move || {
            for bytes in waiting {
                // Behind what was lost nothing is written.
                if told.trouble.get().is_none()
                    && let Err(error) = file.write_all(&bytes)
                {
                    let _ = told.trouble.set(error.to_string());
                }
                told.waiting.fetch_sub(bytes.len(), Ordering::Relaxed);
            }
        })?;
        Ok(Self {
            to_write: Some(to_write),
            shared,
            writer: Some(writer),
        })
    }
}

impl Write for BackgroundFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Shared { waiting, trouble } = &*self.shared;
        if waiting.load(Ordering::Relaxed) + bytes.len() > MAX_WAITING {
            let _ = trouble.set("the disk is too slow".into());
        }
        if let Some(trouble) = trouble.get() {
            return Err(io::Error::other(trouble.clone()));
        }
        waiting.fetch_add(bytes.len(), Ordering::Relaxed);
        let to_write = self.to_write.as_ref().expect("it is not dropped");
        to_write
            .send(bytes.to_vec())
            .map_err(|_| io::Error::other("nobody writes it"))?;
        Ok(bytes.len())
    }

    /// What was written before is on its way.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for BackgroundFile {
    fn drop(&mut self) {
        self.to_write = None;
        if let Some(writer) = self.writer.take() {
            let _ = writer.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_is_there_in_order_once_it_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let mut file = BackgroundFile::new(File::create(&path).unwrap()).unwrap();
        for number in 0..10_000 {
            writeln!(file, "{number}").unwrap();
        }
        drop(file);
        let written = std::fs::read_to_string(path).unwrap();
        let numbers = written.lines().map(|line| line.parse::<u32>().unwrap());
        assert!(numbers.eq(0..10_000));
    }

    #[test]
    fn what_is_wrong_with_the_disk_is_told_at_a_later_write() {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full");
        let mut file = BackgroundFile::new(full.unwrap()).unwrap();
        let error = loop {
            match file.write_all(b"lost") {
                Ok(()) => thread::yield_now(),
                Err(error) => break error,
            }
        };
        assert!(error.to_string().contains("No space"), "{error}");
    }
}
