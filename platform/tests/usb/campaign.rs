//! Random faults under load. `HEARTH_USB_SEEDS=N` runs N seeds, from `HEARTH_SEED` on.
//!
//! Until the driver reports a fault, a read returns the last completed write, and a flush puts that on the medium.
//! After a fault, a block holds its flushed contents or those of a later write. The models check that no DMA outlives
//! its request, and that no call blocks.

use std::collections::VecDeque;
use std::task::Poll;

use fastrand::Rng;
use platform::disk::{Disk as _, Operation, Segment, Tag};
use platform::usb::Scan;

use crate::model::Pi4;
use crate::model::bridge::{Glitch, Shortfall};
use crate::recovery::{CACHE_LOSSES, OUTAGES, TRANSIENT};
use crate::rig::{Completion, Disk, HIGH, Rig, SOCKETS, Stepping};

const QUICK_SEEDS: u64 = 12;
const REQUESTS: u64 = 200;
const DEPTH: u64 = 6;
const SECTORS: usize = 16;

/// The write with a tag fills its sectors with that tag. Zero is a blank sector.
fn contents(tag: u64) -> Vec<u8> {
    tag.to_le_bytes().repeat(64)
}

/// The tags that a sector may hold.
#[derive(Clone)]
struct Versions {
    readable: Vec<u64>,
    durable: Vec<u64>,
}

struct Request {
    tag: u64,
    /// A flush has none.
    operation: Option<Operation>,
    sectors: std::ops::Range<usize>,
    segments: Vec<Segment>,
}

struct Campaign {
    disk: Disk,
    scan: Option<Scan<Pi4>>,
    rig: Rig,
    rng: Rng,
    versions: Vec<Versions>,
    in_flight: VecDeque<Request>,
    successes: u64,
    faults: u64,
}

impl Campaign {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let rig = Rig::on(
            rng.choice([Stepping::B0, Stepping::C0]).unwrap(),
            SOCKETS[seed as usize % SOCKETS.len()],
        );
        rig.machine().races = rng.bool().then(|| rng.fork());
        rig.bridge(|it| {
            it.shortfall = rng.choice(Shortfall::ALL).unwrap();
            it.reset_loses_cache = rng.bool();
            it.drive.has_descriptor_sense = rng.bool();
        });
        let blank = Versions {
            readable: vec![0],
            durable: vec![0],
        };
        Self {
            disk: rig.disk(),
            scan: None,
            rig,
            rng,
            versions: vec![blank; SECTORS],
            in_flight: VecDeque::new(),
            successes: 0,
            faults: 0,
        }
    }

    fn submit(&mut self, tag: u64) {
        let operation = self
            .rng
            .choice([None, Some(Operation::Read), Some(Operation::Write)])
            .unwrap();
        let (first, count) = (self.rng.usize(..=SECTORS - 4), self.rng.usize(1..=4));
        let mut segments = Vec::new();
        if let Some(operation) = operation {
            let at = tag % DEPTH * 0x4000 + self.rng.choice([0, 0, 1, HIGH]).unwrap();
            segments.extend([at, at + 0x2000].map(|at| self.rig.segment(at, 256 * count)));
            self.rig.submit(
                &mut self.disk,
                Tag(tag),
                operation,
                first as u64,
                &segments,
                &contents(tag).repeat(count),
            );
        } else {
            self.disk.flush(Tag(tag)).unwrap();
        }
        self.in_flight.push_back(Request {
            tag,
            operation,
            sectors: first..first + count,
            segments,
        });
        self.disk.kick();
    }

    fn disturb(&mut self) {
        let (rig, rng) = (&self.rig, &mut self.rng);
        match rng.u8(..100) {
            0..6 => rig.bridge(|it| it.glitches.extend(rng.choice(TRANSIENT))),
            6 => rig.bridge(|it| {
                it.glitches
                    .extend(rng.choice(CACHE_LOSSES).map(Glitch::LoseCache))
            }),
            7 => rng.choice(OUTAGES).unwrap()(rig),
            8..11 => self.scan = Some(rig.usb.scan()),
            _ => {}
        }
    }

    /// Waits for completions or a fault. Further faults may hit the recovery.
    fn collect(&mut self) {
        let outcome = self.rig.wait(|| {
            if self.rng.u16(..500) == 0 {
                self.rng.choice(OUTAGES).unwrap()(&self.rig);
            }
            self.scan.take_if(|scan| scan.poll() != Poll::Pending);
            self.rig.serve(&mut self.disk)
        });
        match outcome {
            Ok(completions) => completions.into_iter().for_each(|it| self.complete(it)),
            Err(_) => self.recover(),
        }
    }

    fn complete(&mut self, (Tag(tag), result): Completion) {
        assert_eq!(tag, self.in_flight[0].tag);
        self.retire(result.is_ok());
        self.successes += u64::from(result.is_ok());
    }

    fn retire(&mut self, has_succeeded: bool) {
        let request = self.in_flight.pop_front().unwrap();
        let data = self.rig.reclaim(&request.segments);
        match request.operation {
            Some(Operation::Write) => {
                for versions in &mut self.versions[request.sectors] {
                    if has_succeeded {
                        versions.readable.clear();
                    }
                    versions.readable.push(request.tag);
                    versions.durable.push(request.tag);
                }
            }
            Some(Operation::Read) if has_succeeded => {
                for (versions, data) in self.versions[request.sectors].iter().zip(data.chunks(512))
                {
                    assert!(
                        versions.readable.iter().any(|&tag| contents(tag) == data),
                        "a read returned stale data"
                    );
                }
            }
            None if has_succeeded => {
                self.versions
                    .iter_mut()
                    .for_each(|it| it.durable = it.readable.clone());
                self.check_medium();
            }
            _ => {}
        }
    }

    fn check_medium(&self) {
        let medium = self.rig.medium(0, SECTORS as u64);
        for (versions, data) in self.versions.iter().zip(medium.chunks(512)) {
            // The disk may be ahead of the completions that have been collected.
            let mut allowed = versions
                .durable
                .iter()
                .chain(self.in_flight.iter().map(|it| &it.tag));
            assert!(
                allowed.any(|&tag| contents(tag) == data),
                "a flushed write was lost"
            );
        }
    }

    fn recover(&mut self) {
        self.faults += 1;
        self.rig.machine().memory().lent.truncate(1);
        while !self.in_flight.is_empty() {
            self.retire(false);
        }
        assert!(
            !self.rig.machine().is_interrupting(),
            "nobody will lower the interrupt"
        );
        self.versions
            .iter_mut()
            .for_each(|it| it.readable = it.durable.clone());
        // Only a disk that has had no transport error queues its stages early.
        if self.rng.bool() {
            self.rig.reconnect(&mut self.disk);
        } else {
            self.disk = self.rig.disk();
        }
        self.check_medium();
    }
}

#[test]
fn faults_under_load_lose_no_flushed_write_and_hide_no_lost_cache() {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let (first, seeds) = (
        setting("HEARTH_SEED", 0),
        setting("HEARTH_USB_SEEDS", QUICK_SEEDS),
    );
    let (mut successes, mut faults) = (0, 0);
    for seed in (first..).take(seeds as usize) {
        println!("seed {seed}");
        let mut campaign = Campaign::new(seed);
        for tag in 1..=REQUESTS {
            campaign.submit(tag);
            campaign.disturb();
            while campaign.in_flight.len() as u64 > campaign.rng.u64(..DEPTH).min(REQUESTS - tag) {
                campaign.collect();
            }
        }
        successes += campaign.successes;
        faults += campaign.faults;
    }
    println!("{successes} requests succeeded between {faults} faults");
    assert!(successes > seeds * REQUESTS / 2 && faults > 0);
}
