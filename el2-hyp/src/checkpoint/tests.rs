//! A guest's copy is kept up to date, between two places of a board that is made up.

use std::cell::Cell;
use std::vec;
use std::vec::Vec;

use proptest::collection;
use proptest::prelude::*;

use super::Buffer;
use super::cadence::{Demand, MAX_GAP, MIN_GAP};
use super::primary::{Primary, Step};
use super::standby::{StageError, Standby};
use crate::addr::{BLOCK_2M, PAGE_SIZE};
use crate::balancer::tests::lan::{CLIENT, Lan};
use crate::device::virtio::block::{Block, Serial};
use crate::device::virtio::testing::Ram;
use crate::frame::Vlan;
use crate::guest::Device;
use crate::guest::tests::Scene;
use crate::migration::Migratable;
use crate::migration::tests::{Home, backend_places, devices, few, source};
use crate::record::MAX_SECTION;
use crate::volume::overlay::{Now, Overlay, OverlayMemory};

const PAGES: u64 = 2 * BLOCK_2M / PAGE_SIZE;

std::thread_local! {
    /// Buffers that the board has left.
    static LEFT: Cell<usize> = const { Cell::new(1000) };
}

struct Memory(Vec<u8>);

impl Buffer for Memory {
    const BYTES: usize = 2 * MAX_SECTION;

    fn take() -> Option<Self> {
        LEFT.set(LEFT.get().checked_sub(1)?);
        Some(Self(vec![0xee; Self::BYTES]))
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        LEFT.set(LEFT.get() + 1);
    }
}

impl AsRef<[u8]> for Memory {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl AsMut<[u8]> for Memory {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

struct Pair {
    from: Home,
    to: Home,
    primary: Primary<Home, Memory>,
    standby: Standby<Memory>,
}

impl Pair {
    /// With a first checkpoint.
    fn new() -> Self {
        Self::of(source(), Home::of(Scene::beside(1, 1, devices())))
    }

    fn of(from: Home, to: Home) -> Self {
        from.store(8, 1);
        let mut it = Self {
            primary: Primary::new(&from, usize::MAX).unwrap(),
            standby: Standby::new(to.guest()).unwrap(),
            from,
            to,
        };
        let mut stream = it.run(|_| {});
        stream.extend(it.checkpoint(|_| {}));
        it.receive(&stream, 1424);
        assert!(it.standby.has_copy());
        it
    }

    /// All that the primary has to send. The guest does `meanwhile` as soon as it goes on.
    fn run(&mut self, meanwhile: impl Fn(&Home)) -> Vec<u8> {
        let mut stream = Vec::new();
        loop {
            match self.primary.step(&self.from).unwrap() {
                Step::More => {}
                Step::Taken(_) => {
                    self.from.go_on();
                    meanwhile(&self.from);
                }
                Step::Idle if self.primary.spool.waiting() == 0 => return stream,
                Step::Idle | Step::Full => {
                    let spool = &mut self.primary.spool;
                    assert!(!spool.first().is_empty(), "it waits for nothing");
                    stream.extend(spool.first());
                    spool.consume(spool.first().len());
                }
            }
        }
    }

    fn checkpoint(&mut self, meanwhile: impl Fn(&Home)) -> Vec<u8> {
        self.from.stop();
        self.primary.begin();
        self.run(meanwhile)
    }

    fn receive(&mut self, stream: &[u8], chunk: usize) {
        for bytes in stream.chunks(chunk) {
            self.standby.stage(bytes).unwrap();
            while self.standby.is_behind() {
                let applied = self.standby.apply(&self.to);
                applied.unwrap_or_else(|why| panic!("{why}"));
            }
        }
    }
}

/// Words that a guest writes: to some pages again and again, and to more than the cache has.
fn writes() -> impl Strategy<Value = Vec<(u64, u64)>> {
    let page = prop_oneof![0..20_u64, 0..PAGES];
    let at = (page, 0..PAGE_SIZE / 8).prop_map(|(page, word)| page * PAGE_SIZE + word * 8);
    collection::vec((at, 0..3_u64), 0..400)
}

proptest! {
    #![proptest_config(few())]
    #[test]
    fn the_copy_is_the_guest_at_one_stop_or_at_the_next(
        epochs in collection::vec((writes(), any::<prop::sample::Index>(), 1..3000_usize), 2..8),
    ) {
        let mut pair = Pair::new();
        let mut before = pair.from.bytes();
        for (writes, cut, chunk) in epochs {
            let at_stop = pair.from.bytes();
            let stream = pair.checkpoint(|guest| writes.iter().for_each(|it| guest.store(it.0, it.1)));
            let (some, rest) = stream.split_at(cut.index(stream.len()));
            pair.receive(some, chunk);
            let copy = pair.to.bytes();
            prop_assert!(copy == before || copy == at_stop, "half a checkpoint went in");
            pair.receive(rest, chunk);
            prop_assert!(pair.to.bytes() == at_stop, "the memory is another");
            before = at_stop;
        }
        prop_assert!(pair.standby.finish().is_some());
    }

    #[test]
    fn bytes_that_are_no_checkpoint_leave_the_memory_alone(bytes in collection::vec(prop_oneof![4 => Just(0), 1 => 0..14_u8], 0..400)) {
        let mut pair = Pair::new();
        let _ = pair.standby.stage(&bytes);
        while pair.standby.is_behind() && pair.standby.apply(&pair.to).is_ok() {}
        prop_assert!(pair.to.bytes() == pair.from.bytes());
    }
}

#[test]
fn of_a_page_that_went_before_only_the_changed_word_goes() {
    let mut pair = Pair::new();
    let nothing = pair.checkpoint(|_| {}).len();
    let lengths = [1, 2, 2].map(|value| {
        pair.from.store(5 * PAGE_SIZE, value);
        pair.checkpoint(|_| {}).len() - nothing
    });
    assert_eq!(lengths, [16 + 5 + 4096, 16 + 5 + 8 + 8, 16]);
}

#[test]
fn without_memory_the_primary_waits_and_the_standby_keeps_its_copy() {
    let mut pair = Pair::new();
    let before = pair.from.bytes();
    LEFT.set(0);
    assert!(!pair.primary.is_overdue(&pair.from));
    (0..PAGES).for_each(|page| pair.from.store(page * PAGE_SIZE, 7));
    assert!(pair.primary.is_overdue(&pair.from));
    let stream = pair.checkpoint(|_| {});
    assert_eq!(pair.standby.stage(&stream), Err(StageError::NoMemory));
    assert!(pair.standby.finish().is_some() && pair.to.bytes() == before);
}

#[test]
fn a_full_disk_gives_memory_back_before_it_needs_it() {
    let memories = [Ram::new(1), Ram::new(1)];
    let [here, there] = memories.each_ref().map(|ram| {
        // SAFETY: the memory outlives the guests, and is touched through the overlay alone.
        let memory = unsafe { OverlayMemory::new(ram.blocks().iter().collect()) };
        let overlay = Overlay::new(&[], 600 * 8, memory).unwrap();
        [Device::block(Block::ephemeral(
            overlay,
            false,
            Serial::new("disk"),
        ))]
        .into()
    });
    let from = Home::of(Scene::with(1, here));
    from.guest().with_disk(0, |disk| {
        (1..600)
            .try_for_each(|block| disk.put_bytes(block, &[1; 4096]))
            .unwrap_err()
    });
    let mut pair = Pair::of(from, Home::of(Scene::beside(1, 1, there)));
    pair.from.guest().with_disk(0, |disk| {
        disk.put_zeros(400);
        disk.put_bytes(0, &[2; 4096]).unwrap();
    });
    let stream = pair.checkpoint(|_| {});
    pair.receive(&stream, 1424);
    let is_same = |disk: &mut Overlay<'_>| {
        [disk.now(0), disk.now(400)] == [Now::Bytes(&[2; 4096]), Now::Zeros]
    };
    assert_eq!(pair.to.guest().with_disk(0, is_same), Some(true));
}

#[test]
fn a_copy_that_is_behind_is_no_guest() {
    let mut pair = Pair::new();
    let stream = pair.checkpoint(|_| {});
    pair.standby.stage(&stream).unwrap();
    assert!(pair.standby.finish().is_none());
}

#[test]
fn long_stops_are_rare_unless_the_guest_waits() {
    let gaps = [100, 2_000, 50_000].map(|still| Demand::Busy.gap(still));
    assert_eq!(gaps, [MIN_GAP, 26_000, MAX_GAP]);
    assert_eq!(Demand::Idle.gap(50_000), MIN_GAP);
}

#[test]
fn a_standby_has_the_connections_of_the_last_checkpoint() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let first = lan.connect(CLIENT, 5000);
    let ([from, to], standby) = backend_places(&lan);
    let mut pair = Pair::of(from, to);
    let second = lan.connect(CLIENT, 5001);
    let stream = pair.checkpoint(|_| {});
    pair.receive(&stream, 1424);
    let late = lan.connect(CLIENT, 5002);
    lan.arrive(1, standby);
    lan.configure();
    assert_eq!(
        [first, second, late].map(|it| lan.say(CLIENT, it, "hello")),
        ["hello", "hello", ""]
    );
}
