//! Memory behind caches, as a device sees it that goes past them.
//!
//! What the driver reads and writes are the caches. What the device reads and writes is here, line by line, and the two
//! meet only by maintenance; or when a changed line is written back by itself, which may be at any time, and is always
//! when it hurts.

use std::collections::HashMap;
use std::vec::Vec;

const LINE: usize = 64;

type Bytes = [u8; LINE];

/// A line that the driver has looked after.
struct Line {
    memory: Bytes,
    /// What the caches held when they were last the same as memory.
    clean: Bytes,
}

#[derive(Default)]
pub struct Memory {
    lines: HashMap<usize, Line>,
    /// Cleaned, but nobody has waited for it.
    pending: Vec<(usize, Bytes)>,
    /// Invalidated, but nobody has waited for it.
    invalidated: Vec<usize>,
}

/// What the caches hold of a line.
fn cached(at: usize) -> Bytes {
    // SAFETY: the driver has given the memory to the device, and holds no reference to it.
    unsafe { (at as *const Bytes).read_volatile() }
}

fn lines(start: usize, bytes: usize) -> impl Iterator<Item = usize> {
    (start / LINE * LINE..start + bytes).step_by(LINE)
}

impl Memory {
    pub fn clean(&mut self, start: usize, bytes: usize) {
        let lines = lines(start, bytes);
        self.pending.extend(lines.map(|at| (at, cached(at))));
    }

    pub fn settle(&mut self) {
        for (at, bytes) in self.pending.drain(..) {
            let line = Line {
                memory: bytes,
                clean: bytes,
            };
            self.lines.insert(at, line);
        }
        for at in self.invalidated.drain(..) {
            let line = self
                .lines
                .get_mut(&at)
                .expect("a line that was never clean");
            assert_eq!(cached(at), line.clean, "what a core has written is lost");
            line.clean = line.memory;
            // SAFETY: as in `cached`.
            unsafe { (at as *mut Bytes).write_volatile(line.memory) };
        }
    }

    pub fn invalidate(&mut self, start: usize, bytes: usize) {
        self.invalidated.extend(lines(start, bytes));
    }

    /// The device reads. What was never written back are old bytes.
    pub fn read(&self, start: usize, bytes: usize) -> Vec<u8> {
        (start..start + bytes)
            .map(|at| {
                let line = self.lines.get(&(at / LINE * LINE));
                line.map_or(0xee, |line| line.memory[at % LINE])
            })
            .collect()
    }

    /// The device writes; then each line there that a core had changed goes over it.
    pub fn write(&mut self, start: usize, bytes: &[u8]) {
        for at in lines(start, bytes.len()) {
            let held = cached(at);
            let line = self.lines.entry(at).or_insert(Line {
                memory: held,
                clean: [!held[0]; LINE],
            });
            if held != line.clean {
                line.memory = held;
                continue;
            }
            for (n, byte) in line.memory.iter_mut().enumerate() {
                if let Some(new) = (at + n).checked_sub(start).and_then(|n| bytes.get(n)) {
                    *byte = *new;
                }
            }
        }
    }
}
