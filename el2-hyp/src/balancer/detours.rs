//! The announcer's cache of connections that are not at the back end that the hash names.
//!
//! Losing an entry costs a search and nothing else, so the cache is set-associative and keeps fingerprints for keys.

use alloc::boxed::Box;

use super::memory::{NoMemory, filled};

const WAYS: usize = 4;
const SETS: usize = 1 << 15;
/// Bytes of the cache.
pub(super) const BYTES: usize = SETS * WAYS * size_of::<Entry>();

/// How far the search for a connection has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Detour {
    /// The back end that is being asked. It has the connection unless it returns a frame.
    pub backend: u8,
    /// The back end with which the search began and will end.
    pub first: u8,
}

#[derive(Clone, Copy, Default)]
struct Entry {
    /// Zero in a free entry.
    fingerprint: u32,
    detour: Detour,
}

/// Detours by the hash of their connection. Each set has its most recently used entry first.
pub(super) struct Detours(Box<[[Entry; WAYS]; SETS]>);

#[inline]
fn fingerprint(hash: u64) -> u32 {
    (hash >> 32) as u32 | 1
}

impl Detours {
    pub fn new() -> Result<Self, NoMemory> {
        filled([Entry::default(); WAYS]).map(Self)
    }

    #[inline]
    pub fn get(&mut self, hash: u64) -> Option<Detour> {
        let set = &mut self.0[hash as usize % SETS];
        let way = set
            .iter()
            .position(|it| it.fingerprint == fingerprint(hash))?;
        set.swap(0, way);
        Some(set[0].detour)
    }

    pub fn insert(&mut self, hash: u64, detour: Detour) {
        self.remove(hash);
        let set = &mut self.0[hash as usize % SETS];
        set.copy_within(..WAYS - 1, 1);
        set[0] = Entry {
            fingerprint: fingerprint(hash),
            detour,
        };
    }

    pub fn remove(&mut self, hash: u64) {
        if self.get(hash).is_some() {
            let set = &mut self.0[hash as usize % SETS];
            set.copy_within(1.., 0);
            set[WAYS - 1] = Entry::default();
        }
    }
}
