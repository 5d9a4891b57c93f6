//! What a check does to in-sync copies that differ.

use cluster_proto::replication::comparison::Comparison;
use storage::requests::{OnFailure, Sectors};
use storage::{CHUNK_BLOCKS, Checksum};

use super::{DB, Io, Lab, pool};
use crate::pool::{block_checksum, checksum};

/// The blocks of the second chunk.
const FIRST: u32 = CHUNK_BLOCKS;
const LAST: u32 = 2 * CHUNK_BLOCKS - 1;
/// What the owner has in all of them.
const OWNERS: u8 = 0x66;
const FOLLOWERS: u8 = 0x77;

impl Lab {
    /// Both copies have the same chunk, and then the follower gets these `(block, byte)` alone.
    fn with_followers_blocks(blocks: impl IntoIterator<Item = (u32, u8)>) -> Self {
        let mut lab = Self::replicated(|_| pool());
        (FIRST..=LAST).for_each(|block| lab.write(u64::from(block) * 8, OWNERS));
        lab.cluster.io(lab.drive, Io::Flush).unwrap();
        lab.write_to_follower(blocks, block_checksum);
        lab
    }

    fn write_to_follower(&mut self, blocks: impl IntoIterator<Item = (u32, u8)>, sum: Checksum) {
        let pool = self.cluster.boards[1].parts.pool;
        let queue = || pool.lock().unwrap();
        let found = queue().pool().find("data").map(|it| (it.id, it.position));
        let (dataset, stamp) = found.unwrap();
        let client = queue().open_client(OnFailure::Continue).unwrap();
        for (block, byte) in blocks {
            let sectors = Sectors::of_blocks(dataset, block..block + 1);
            let fill = &mut |data: &mut [u8]| {
                data.fill(byte);
                sum(data)
            };
            queue().write_from(client, 0, sectors, stamp, fill).unwrap();
            (self.cluster).run_until("the write ends", |_| queue().has_completion(client));
            queue().take_completion(client).unwrap().result.unwrap();
        }
        // Damage to a write that is not sealed would pass for a torn write.
        self.cluster.run_ms(3_000);
    }

    /// Returns how many blocks differed, and how many of those were repaired as damaged.
    fn check(&mut self, id: u64, repairs: bool) -> (u32, u32) {
        let replication = self.cluster.boards[0].parts.replication;
        let result = || replication.compare(DB, id, repairs).unwrap();
        (self.cluster).run_until("the check ends", |_| result().done == Comparison::DONE);
        self.cluster.run_ms(100);
        (result().differing, result().right)
    }

    fn followers_chunk(&mut self) -> Vec<Option<u8>> {
        Vec::from_iter((FIRST..=LAST).map(|it| self.byte_of(1, "data", it)))
    }
}

#[test]
fn a_whole_segment_that_differs_is_overwritten_only_on_request() {
    let mut lab = Lab::with_followers_blocks((FIRST..=LAST).map(|it| (it, FOLLOWERS)));
    for (id, repairs, kept) in [(1, false, FOLLOWERS), (2, true, OWNERS)] {
        assert_eq!(lab.check(id, repairs), (CHUNK_BLOCKS, 0));
        assert_eq!(lab.followers_chunk(), [Some(kept); CHUNK_BLOCKS as usize]);
    }
}

#[test]
fn damaged_blocks_are_repaired_without_their_neighbours() {
    const ROTTEN: u8 = 0x55;
    let blocks = [(FIRST, ROTTEN), (FIRST + 1, FOLLOWERS), (LAST, ROTTEN)];
    let mut lab = Lab::with_followers_blocks(blocks);
    lab.disk(1).rot(ROTTEN);
    assert_eq!(lab.check(1, false), (3, 2));
    let mut expected = [Some(OWNERS); CHUNK_BLOCKS as usize];
    expected[1] = Some(FOLLOWERS);
    assert_eq!(lab.followers_chunk(), expected);
    assert_eq!(lab.check(2, false), (1, 0));
}

#[test]
fn a_converted_copy_keeps_a_block_that_it_failed_to_read_once() {
    let mut lab = Lab::with_followers_blocks([]);
    lab.write_to_follower([(FIRST, OWNERS)], checksum);
    let followers = lab.disk(1).find(&[OWNERS; 512]);
    lab.disk(0).rot(OWNERS);
    lab.disk(1).rot(OWNERS);
    lab.check(1, false);
    for sector in followers {
        lab.disk(1).write(sector, &[OWNERS; 512]);
    }
    assert_eq!(lab.followers_chunk(), [Some(OWNERS); CHUNK_BLOCKS as usize]);
    lab.expect(u64::from(FIRST) * 8, OWNERS);
}

#[test]
fn a_copy_with_other_bytes_loses_a_block_that_the_owner_has_lost() {
    let mut lab = Lab::with_followers_blocks([(FIRST, FOLLOWERS)]);
    lab.disk(0).rot(OWNERS);
    lab.check(1, false);
    assert_eq!(lab.followers_chunk()[..2], [None, Some(OWNERS)]);
}
