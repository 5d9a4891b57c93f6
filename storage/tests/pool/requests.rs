//! The request queue, against a byte array as its model.

use fastrand::Rng;
use storage::requests::*;
use storage::{
    BLOCK_BYTES, CHUNK_BYTES, Checksums, DatasetId, Error, Kind, Pool, Result, Snapshot,
};

use crate::disk::{BLOCK, Disk, SECTOR};
use crate::host::{Host, SMALL, checksum, properties};

struct Rig {
    queue: Requests,
    disk: Disk,
    in_flight: Vec<Command>,
    rng: Rng,
}

/// A client with a volume of its own.
#[derive(Clone, Copy)]
struct User {
    client: Client,
    dataset: DatasetId,
}

impl User {
    fn snapshot(self, pool: &mut Pool) -> Result<()> {
        pool.snapshot(&[Snapshot {
            volume: self.dataset,
            name: "s".try_into().unwrap(),
            metadata: [0; _],
        }])
    }

    fn at(self, first: usize, count: usize) -> Sectors {
        Sectors {
            dataset: self.dataset,
            first: first as u64,
            count: count as u32,
        }
    }
}

impl Rig {
    fn new(seed: u64) -> Self {
        let Host { pool, io, rng, .. } = Host::new(SMALL, seed, true);
        Self {
            queue: Requests::new(pool),
            disk: io.disk,
            in_flight: Vec::new(),
            rng,
        }
    }

    fn user(&mut self, name: &str, blocks: u32, on_failure: OnFailure) -> User {
        let client = self.queue.open_client(on_failure).unwrap();
        let properties = properties(name, Kind::Thin, blocks);
        let create = move |pool: &mut Pool| pool.create(properties.clone(), None).map(drop);
        self.queue.change(client, 0, Box::new(create)).unwrap();
        assert_eq!(self.results(client), [Ok(())]);
        User {
            client,
            dataset: self.queue.pool().find(name).unwrap().id,
        }
    }

    /// Executes a random command, and returns false if nothing can happen.
    fn step(&mut self) -> bool {
        let has_worked = self.queue.poll();
        self.in_flight
            .extend(std::iter::from_fn(|| self.queue.next_command()));
        if self.in_flight.is_empty() {
            return has_worked;
        }
        let command = self
            .in_flight
            .swap_remove(self.rng.usize(..self.in_flight.len()));
        self.queue.execute(command, &mut self.disk);
        true
    }

    fn results(&mut self, client: Client) -> Vec<Result<()>> {
        while self.step() {}
        let results =
            std::iter::from_fn(|| Some(self.queue.take_completion(client)?.result)).collect();
        assert_eq!(self.queue.outstanding(client), 0);
        results
    }

    fn submit(
        &mut self,
        client: Client,
        call: impl Fn(&mut Requests) -> std::result::Result<(), Busy>,
    ) {
        while call(&mut self.queue).is_err() {
            assert!(self.results(client).iter().all(Result::is_ok));
        }
    }

    fn write(&mut self, user: User, first: usize, data: &[u8]) {
        self.submit(user.client, |it| {
            it.write(user.client, 0, user.at(first, data.len() / SECTOR), 1, data)
        });
    }

    fn read(&mut self, user: User, first: usize, count: usize) -> Completion<'_> {
        self.queue
            .read(user.client, 0, user.at(first, count))
            .unwrap();
        while self.step() {}
        self.queue.take_completion(user.client).unwrap()
    }

    fn assert_holds(&mut self, user: User, model: &[u8]) {
        const SECTORS: usize = 125;
        for (at, expected) in model.chunks(SECTORS * SECTOR).enumerate() {
            assert!(
                self.read(user, at * SECTORS, expected.len() / SECTOR).data == expected,
                "part {at}"
            );
        }
    }
}

#[test]
fn overlapping_requests_take_effect_in_order_and_a_flush_keeps_them() {
    const SECTORS: usize = 400;
    for seed in crate::seeds(12) {
        let mut rig = Rig::new(seed);
        let mut user = rig.user("a", SECTORS as u32 / 8, OnFailure::Stop);
        let (mut model, mut at_snapshot) = (vec![0; SECTORS * SECTOR], Vec::new());
        for turn in 1..=120 {
            let most = [3, 20, 128][rig.rng.usize(..3)];
            let count = rig.rng.usize(1..=most);
            let first = rig.rng.usize(..=SECTORS - count);
            let part = &mut model[first * SECTOR..][..count * SECTOR];
            if rig.rng.u8(..4) == 0 {
                part.fill(0);
                rig.submit(user.client, |it| {
                    it.discard(user.client, 0, user.at(first, count), 1)
                });
            } else {
                part.chunks_mut(SECTOR)
                    .for_each(|it| it.fill(rig.rng.u8(1..)));
                rig.write(user, first, part);
            }
            if turn == 60 {
                let take = move |pool: &mut Pool| user.snapshot(pool);
                rig.submit(user.client, |it| it.change(user.client, 0, Box::new(take)));
                at_snapshot = model.clone();
            }
            (0..rig.rng.u8(..4)).for_each(|_| _ = rig.step());
        }
        rig.submit(user.client, |it| it.flush(user.client, 1));
        while rig
            .queue
            .take_completion(user.client)
            .is_none_or(|it| it.result.map(|()| it.id).unwrap() != 1)
        {
            assert!(rig.queue.has_completion(user.client) || rig.step());
        }
        rig.disk = rig.disk.after_power_cut(std::iter::empty(), &mut rig.rng);
        rig.in_flight.clear();
        rig.queue = Requests::new(Pool::open(&mut rig.disk, Checksums::uniform(checksum)).unwrap());
        user.client = rig.queue.open_client(OnFailure::Stop).unwrap();
        rig.assert_holds(user, &model);
        user.dataset = rig.queue.pool().find("s").unwrap().id;
        rig.assert_holds(user, &at_snapshot);
    }
}

#[test]
fn a_batch_of_small_writes_is_one_command_and_one_flush() {
    let mut rig = Rig::new(1);
    let user = rig.user("a", 1000, OnFailure::Continue);
    let flushes = rig.disk.counts.flushes;
    (0..8).for_each(|at| rig.write(user, at * 800, &[1; BLOCK_BYTES]));
    rig.queue.flush(user.client, 0).unwrap();
    rig.queue.poll();
    let command = rig.queue.next_command().unwrap();
    assert_eq!(
        (command.buffer.len(), rig.queue.next_command()),
        (8 * BLOCK_BYTES, None)
    );
    rig.in_flight.push(command);
    assert_eq!(rig.results(user.client), [Ok(()); 9]);
    assert_eq!(rig.disk.counts.flushes, flushes + 1);
}

#[test]
fn a_read_names_its_bad_blocks_and_delivers_the_others() {
    let mut rig = Rig::new(1);
    let user = rig.user("a", 32, OnFailure::Continue);
    rig.write(user, 0, &[7; CHUNK_BYTES]);
    rig.queue
        .mark_lost(user.client, 0, user.at(72, 8), 1)
        .unwrap();
    rig.results(user.client);
    let start = *rig
        .disk
        .current
        .0
        .iter()
        .find(|it| **it.1 == [7; BLOCK_BYTES])
        .unwrap()
        .0;
    rig.disk.corrupt(start + 2 * BLOCK, &[8; SECTOR]);
    rig.disk.unreadable.insert(start + 5 * BLOCK);
    let read = rig.read(user, 8, 128);
    assert_eq!(
        (read.result, read.bad, read.holes),
        (Err(Error::Damaged), 0b1_0001_0010, 1 << 15)
    );
    for (at, block) in read.data.chunks(BLOCK_BYTES).enumerate() {
        assert!(
            block
                == [if (read.bad | read.holes) >> at & 1 == 0 {
                    7
                } else {
                    0
                }; BLOCK_BYTES]
        );
    }
    // Merging would give the rotten bytes a good checksum.
    rig.write(user, 17, &[9; SECTOR]);
    rig.write(user, 16, &[9; BLOCK_BYTES]);
    assert_eq!(rig.results(user.client), [Err(Error::Damaged), Ok(())]);
    assert_eq!(rig.read(user, 16, 8).data, [9; BLOCK_BYTES]);

    let stream = User {
        client: rig.queue.open_client(OnFailure::Stop).unwrap(),
        ..user
    };
    rig.write(stream, 47, &[3; 26 * SECTOR]);
    assert_eq!(rig.results(stream.client), [Ok(())]);
    let read = rig.read(user, 40, 40);
    assert_eq!(
        (read.bad, &read.data[BLOCK_BYTES..4 * BLOCK_BYTES]),
        (0b10001, &[3; 3 * BLOCK_BYTES][..])
    );
}

#[test]
fn a_full_pool_stops_a_stream_until_it_is_resumed() {
    let mut rig = Rig::new(1);
    let (user, other) = (
        rig.user("a", 1 << 20, OnFailure::Stop),
        rig.user("b", 16, OnFailure::Continue),
    );
    let mut first = 0;
    while rig.results(user.client) != [Err(Error::Full)] {
        first += 128;
        rig.write(user, first, &[1; CHUNK_BYTES]);
    }
    rig.queue
        .discard(other.client, 0, other.at(3, 100), 1)
        .unwrap();
    assert_eq!(rig.results(other.client), [Ok(())]);
    rig.queue
        .discard(user.client, 0, user.at(0, first), 1)
        .unwrap();
    rig.queue.resume(user.client);
    rig.queue
        .discard(user.client, 0, user.at(256, first), 1)
        .unwrap();
    rig.write(user, first, &[1; CHUNK_BYTES]);
    assert_eq!(rig.results(user.client), [Err(Error::Full), Ok(()), Ok(())]);
    assert_eq!(rig.read(user, 128, 1).data, [1; SECTOR]);
}

#[test]
fn a_waiting_client_holds_up_nobody_else_and_can_be_closed() {
    let mut rig = Rig::new(1);
    for _ in 2..storage::requests::MAX_CLIENTS {
        rig.queue.open_client(OnFailure::Stop).unwrap();
    }
    let [stuck, other] = ["a", "b"].map(|it| rig.user(it, 16, OnFailure::Continue));
    rig.queue
        .change(stuck.client, 0, Box::new(|_| Err(Error::Busy)))
        .unwrap();
    while rig
        .queue
        .write(stuck.client, 0, stuck.at(0, 8), 1, &[1; BLOCK_BYTES])
        .is_ok()
    {}
    rig.write(other, 0, &[2; CHUNK_BYTES]);
    assert_eq!(rig.results(other.client), [Ok(())]);
    rig.queue.close_client(stuck.client);
    while rig.step() {}
    assert_eq!(rig.queue.open_client(OnFailure::Stop), Some(stuck.client));
    assert_eq!(rig.read(stuck, 0, 8).holes, 1);
}

#[test]
fn greedy_clients_do_not_starve_one_that_asks_last_and_for_more() {
    let mut rig = Rig::new(1);
    let users =
        Vec::from_iter((0..30).map(|it| rig.user(&format!("v{it}"), 16, OnFailure::Continue)));
    let mut completed = [0; 30];
    while completed.iter().sum::<u32>() < 2000 {
        for (at, user) in users.iter().enumerate() {
            while let Some(done) = rig.queue.take_completion(user.client) {
                done.result.unwrap();
                completed[at] += 1;
            }
            let data = &[1; CHUNK_BYTES][..if at < 29 { BLOCK_BYTES } else { CHUNK_BYTES }];
            while rig
                .queue
                .write(user.client, 0, user.at(0, data.len() / SECTOR), 1, data)
                .is_ok()
            {}
        }
        assert!(rig.step());
    }
    assert!(completed.iter().all(|it| *it >= 2), "{completed:?}");
}

#[test]
fn malformed_ranges_and_a_lost_disk_fail_their_requests() {
    let mut rig = Rig::new(1);
    let user = rig.user("a", 32, OnFailure::Continue);
    for (first, count) in [(0, 0), (0, 129), (255, 2), (usize::MAX, 2), (8 << 32, 1)] {
        assert_eq!(rig.read(user, first, count).result, Err(Error::Invalid));
    }
    rig.write(user, 0, &[1; CHUNK_BYTES]);
    rig.results(user.client);
    rig.queue.read(user.client, 0, user.at(0, 128)).unwrap();
    rig.write(user, 128, &[1; BLOCK_BYTES]);
    rig.write(user, 1, &[1; SECTOR]);
    rig.queue.flush(user.client, 0).unwrap();
    rig.queue.poll();
    rig.queue.next_command().unwrap();
    rig.queue.lose_disk();
    assert_eq!(rig.results(user.client), [Err(Error::DiskFailed); 4]);
}

#[test]
fn a_write_after_a_snapshot_waits_for_no_flush() {
    let mut rig = Rig::new(1);
    let user = rig.user("a", 16, OnFailure::Stop);
    rig.write(user, 0, &[1; BLOCK_BYTES]);
    let take = move |pool: &mut Pool| user.snapshot(pool);
    rig.queue.change(user.client, 1, Box::new(take)).unwrap();
    rig.queue.flush(user.client, 2).unwrap();
    rig.write(user, 0, &[2; BLOCK_BYTES]);
    rig.queue.poll();
    let both = rig.queue.next_command().unwrap();
    rig.queue.execute(both, &mut rig.disk);
    rig.queue.poll();
    let completed = std::iter::from_fn(|| Some(rig.queue.take_completion(user.client)?.id));
    assert_eq!(Vec::from_iter(completed), [0, 1, 0]);
}

#[test]
fn passing_disk_errors_do_not_cost_a_partial_write_its_neighbours() {
    let mut rig = Rig::new(1);
    let user = rig.user("a", 16, OnFailure::Stop);
    rig.write(user, 0, &[1; BLOCK_BYTES]);
    rig.results(user.client);
    rig.write(user, 1, &[2; SECTOR]);
    for attempt in 1..=6 {
        rig.queue.poll();
        let command = rig.queue.next_command().unwrap();
        match attempt % 3 {
            0 => rig.queue.execute(command, &mut rig.disk),
            _ => rig.queue.complete(command.tag, Err(storage::DiskError)),
        }
    }
    assert_eq!(rig.results(user.client), [Ok(())]);
    assert_eq!(
        rig.read(user, 0, 2).data,
        [[1; SECTOR], [2; SECTOR]].concat()
    );
}
