//! A guest's writes, and what its volume must hold after them.

use kernel::board::rig::cluster::Cluster;
use kernel::testing::disk_program::{Answer, DEPTH, Drive, Io};
use kernel::time;
use storage::BLOCK_BYTES;

use crate::{Harm, RECOVERY_US};

const BLOCKS: u64 = 56;
const BLOCK_SECTORS: u64 = BLOCK_BYTES as u64 / 512;
/// One batch in this many ends with a flush. The others leave writes in the disk's cache.
const FLUSH_ODDS: u8 = 4;

pub struct Writer {
    pub drive: Drive,
    pub harm: Harm,
    pub writes: u64,
    /// The number that fills each block, unless its last write has failed or got no answer.
    blocks: [Option<u64>; BLOCKS as usize],
    random: fastrand::Rng,
}

impl Writer {
    pub fn new(drive: Drive, seed: u64) -> Self {
        Self {
            drive,
            harm: Harm::default(),
            writes: 0,
            blocks: [Some(0); _],
            random: fastrand::Rng::with_seed(seed),
        }
    }

    /// Fills the guest's queue with writes to different blocks, and waits for them.
    pub fn write_batch(&mut self, cluster: &mut Cluster) {
        let (first, stride) = (self.random.u64(..BLOCKS), BLOCKS / DEPTH);
        let writes = (0..DEPTH).map(|it| ((first + it * stride) % BLOCKS, self.random.u64(1..)));
        let writes = Vec::from_iter(writes);
        let requests = writes.iter();
        let requests =
            requests.map(|(block, number)| Io::Write(block * BLOCK_SECTORS, fill(*number)));
        let answers = self.run(cluster, requests.collect());
        for ((block, number), answer) in writes.into_iter().zip(answers) {
            self.writes += u64::from(answer.is_some());
            self.blocks[block as usize] = answer.map(|_| number);
        }
        if self.random.u8(..FLUSH_ODDS) == 0 {
            self.flush(cluster);
        }
    }

    pub fn flush(&mut self, cluster: &mut Cluster) {
        self.run(cluster, vec![Io::Flush]);
    }

    /// Reads all blocks, and counts those that lack their last write.
    pub fn verify(&mut self, cluster: &mut Cluster) {
        let read = Io::Read(0, BLOCKS as usize * BLOCK_BYTES);
        let data = self.run(cluster, vec![read]).pop().flatten();
        let data = data.unwrap_or_default();
        for (found, wanted) in data.chunks(BLOCK_BYTES).zip(&mut self.blocks) {
            let lost = wanted.take_if(|it| found != fill(*it));
            self.harm.lost_writes += u32::from(lost.is_some());
        }
    }

    /// The data of each request that succeeds. A guest that reboots drops the requests that it has taken.
    fn run(&mut self, cluster: &mut Cluster, requests: Vec<Io>) -> Vec<Option<Vec<u8>>> {
        let is_running = cluster.owner(crate::GUEST).is_some() && self.drive.boots() > 0;
        let (boots, deadline) = (
            self.drive.boots() + u32::from(!is_running),
            time::after_us(RECOVERY_US),
        );
        let tickets = Vec::from_iter(requests.into_iter().map(|it| self.drive.start(it)));
        while self.drive.boots() <= boots && tickets.iter().any(|it| it.answer().is_none()) {
            assert!(time::now() < deadline, "the guest's disk does not answer");
            cluster.step();
        }
        let answers = Vec::from_iter(tickets.iter().map(|it| it.answer()));
        let errors = answers.iter().flatten().filter(|it| it.is_err());
        self.harm.io_errors += errors.count() as u32;
        answers
            .into_iter()
            .map(|it| it.and_then(Answer::ok))
            .collect()
    }
}

fn fill(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(BLOCK_BYTES / 8)
}
