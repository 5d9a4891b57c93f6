//! Random operations, carried out on a pool and on a map of what it should hold after each of them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use storage::*;

use crate::host::{Host, SELF_CHECKSUMMED, Value, properties};

/// The blocks in use: a volume's first, and some around the ends of the first node of each level but the root's.
const AREAS: [Range<u32>; 4] = [0..48, 720..752, 125_104..125_136, 21_270_384..21_270_416];
const MAX_DATASETS: usize = 7;

#[derive(Clone)]
pub struct Dataset {
    properties: Properties,
    position: u64,
    /// Each block's value, and the position at which it got that.
    blocks: Rc<BTreeMap<u32, (Value, u64)>>,
}

impl Dataset {
    fn value(&self, block: u32) -> Value {
        self.blocks.get(&block).map_or(Some(0), |it| it.0)
    }

    fn values(&self, blocks: Range<u32>) -> Vec<Value> {
        blocks.map(|block| self.value(block)).collect()
    }

    fn copy(&self, name: &str, kind: Kind) -> Self {
        Self {
            properties: Properties {
                name: name.try_into().unwrap(),
                kind,
                ..self.properties.clone()
            },
            ..self.clone()
        }
    }
}

type State = BTreeMap<Name, Dataset>;

#[derive(Clone)]
pub struct Model {
    states: BTreeMap<Lsn, State>,
    /// The source of values, positions and names.
    counter: u32,
    /// A scrub runs beside everything else, and across restarts.
    pub scrub: Option<ScrubCursor>,
    /// Whether a read may fail, because the disk has been damaged.
    pub tolerates_errors: bool,
}

impl Model {
    pub fn new(host: &Host) -> Self {
        Self {
            states: [(host.pool.end(), State::new())].into(),
            counter: 0,
            scrub: Some(ScrubCursor::default()),
            tolerates_errors: false,
        }
    }

    /// A model that writes only blocks with one and the same checksum.
    pub fn self_checksummed(host: &Host) -> Self {
        Self {
            counter: SELF_CHECKSUMMED,
            ..Self::new(host)
        }
    }

    /// Checks that no block passes for older than it is. All operations must be visible.
    pub fn verify_last_changes(&self, host: &mut Host) {
        for (name, dataset) in &self.states[&host.pool.end()] {
            let id = host.id(name);
            for (&block, &(_, position)) in dataset.blocks.iter() {
                let found = host
                    .retry(|pool, io| pool.last_change(io, id, block))
                    .unwrap();
                assert!(
                    (position..=dataset.position).contains(&found),
                    "block {block} of {name}"
                );
            }
        }
    }

    /// The model of a pool whose only volume is full of `value`. It grows the volume, and starts no scrub.
    pub fn of_volume(host: &mut Host, name: &str, value: u32) -> Self {
        let old = host.pool.find(name).unwrap();
        let volume = Dataset {
            properties: properties(name, Kind::Thin, AREAS[3].end),
            position: old.position,
            blocks: Rc::new(
                (0..old.properties.blocks)
                    .map(|it| (it, (Some(value), old.position)))
                    .collect(),
            ),
        };
        host.pool.update(old.id, volume.properties.clone()).unwrap();
        host.sync();
        let state = [(volume.properties.name.clone(), volume)].into();
        Self {
            states: [(host.pool.end(), state)].into(),
            scrub: None,
            ..Self::new(host)
        }
    }

    /// Forgets the operations that a restart has lost.
    pub fn rewind(&mut self, host: &Host) {
        self.states.retain(|lsn, _| *lsn == host.pool.end());
    }

    pub fn act(&mut self, host: &mut Host) {
        assert_eq!(host.io.overlaps, 0);
        self.counter += CHUNK_BLOCKS;
        let (before, mut state) = (host.pool.end(), self.states[&host.pool.end()].clone());
        let picked = state
            .values()
            .nth(host.rng.usize(..state.len().max(1)))
            .cloned();
        let volumes: Vec<_> = state
            .values_mut()
            .filter(|it| it.properties.kind != Kind::Snapshot)
            .collect();
        let result = match (host.rng.choice(volumes), host.rng.u32(..100)) {
            (Some(volume), 0..60) => self.write(host, volume),
            (Some(volume), 60..64) => {
                let (id, metadata) = (
                    host.id(&volume.properties.name),
                    &mut volume.properties.metadata,
                );
                metadata[host.rng.usize(..METADATA_BYTES)..].fill(host.rng.u8(..));
                host.retry(|pool, _| pool.set_metadata(id, metadata))
            }
            (Some(_), 64) if !self.tolerates_errors => {
                return self.verify_walks(host, &picked.unwrap());
            }
            (Some(_), 64..75) => return self.read(host, &picked.unwrap().properties.name),
            (Some(_), 75..85) => return host.pool.sync(before),
            (Some(_), 85..87) => return host.pool.apply(before),
            _ => self.change(host, &mut state, picked),
        };
        match result {
            Ok(()) => drop(self.states.insert(host.pool.end(), state)),
            Err(Error::Full | Error::DiskFailed) => assert_eq!(host.pool.end(), before),
            Err(error) => panic!("{error}"),
        }
        for _ in 0..host.rng.u32(..12) {
            host.step();
            self.scrub(host);
        }
    }

    fn scrub(&mut self, host: &mut Host) {
        let Some(cursor) = &mut self.scrub else {
            return;
        };
        match host.pool.scrub(&mut host.io, cursor, &|_| true) {
            Ok(Scrubbed::Finished) => *cursor = host.pool.start_scrub(ScrubScope::Everything),
            Ok(Scrubbed::Damaged { dataset, blocks }) if !self.tolerates_errors => {
                let name = &host.pool.get(dataset).unwrap().properties.name;
                assert!(
                    self.states[&host.pool.visible()][name]
                        .values(blocks)
                        .iter()
                        .all(Option::is_none)
                );
            }
            _ => {}
        }
    }

    fn write(&self, host: &mut Host, volume: &mut Dataset) -> Result<()> {
        let (id, position) = (host.id(&volume.properties.name), u64::from(self.counter));
        let area = host.rng.choice(AREAS).unwrap();
        let start = host.rng.u32(area.clone());
        let range = match host.rng.u32(..3) {
            0 => start / 16 * 16..start / 16 * 16 + 16,
            _ => start..area.end.min(start + host.rng.u32(1..4)),
        };
        let blocks = Rc::make_mut(&mut volume.blocks);
        volume.position = position;
        match host.rng.u32(..40) {
            0 => {
                let write = host.retry(|pool, io| {
                    pool.begin_write(io, id, range.start, &vec![0; range.len()], position)
                })?;
                blocks.extend(
                    range
                        .take(write.blocks() as usize)
                        .map(|it| (it, (None, position))),
                );
                host.pool.finish_write(write, Err(DiskError));
            }
            kind @ 1..7 => {
                let range = range.start..range.end.max(if kind < 3 {
                    host.rng.choice(AREAS).unwrap().end
                } else {
                    0
                });
                host.retry(|pool, _| pool.discard(id, range.clone(), position))?;
                let written = blocks.range_mut(range).filter(|it| it.1.0 != Some(0));
                written.for_each(|it| *it.1 = (Some(0), position));
            }
            _ => {
                let values: Vec<_> = (self.counter..).take(range.len()).collect();
                let count = host.start_write(id, range.start, &values)?;
                blocks.extend(
                    range
                        .zip(values)
                        .take(count as usize)
                        .map(|it| (it.0, (Some(it.1), position))),
                );
            }
        }
        Ok(())
    }

    fn read(&self, host: &mut Host, name: &Name) {
        let (id, area) = (host.id(name), host.rng.choice(AREAS).unwrap());
        let start = host.rng.u32(area.clone());
        let extent = host
            .retry(|pool, io| pool.begin_read(io, id, start..area.end))
            .unwrap();
        let expected = |count| self.states[&host.pool.visible()][name].values(start..start + count);
        match extent {
            Extent::Zeros(count) => assert_eq!(expected(count), vec![Some(0); count as usize]),
            Extent::Lost(count) => {
                assert!(self.tolerates_errors || expected(count) == vec![None; count as usize])
            }
            Extent::Data(read) if self.tolerates_errors => host.pool.finish_read(read),
            Extent::Data(read) => {
                let expected = expected(read.checksums().len() as u32);
                host.slow_reads.push((read, expected));
            }
        }
    }

    fn change(&self, host: &mut Host, state: &mut State, picked: Option<Dataset>) -> Result<()> {
        let name = format!("d{}", self.counter);
        let Some(mut picked) = picked else {
            let properties = properties(&name, Kind::Thin, AREAS[3].end);
            host.retry(|pool, _| pool.create(properties.clone(), None))?;
            state.insert(
                properties.name.clone(),
                Dataset {
                    properties,
                    position: 0,
                    blocks: Rc::default(),
                },
            );
            return Ok(());
        };
        let id = host.id(&picked.properties.name);
        let volume = state
            .values()
            .find(|it| it.properties.kind != Kind::Snapshot);
        let added = match (picked.properties.kind, host.rng.u32(..8), volume) {
            (_, choice, _) if choice == 0 || state.len() >= MAX_DATASETS => {
                state.remove(&picked.properties.name);
                return host.retry(|pool, _| pool.delete(id));
            }
            (Kind::Snapshot, 1..4, Some(volume)) => {
                let keep = Snapshot {
                    volume: host.id(&volume.properties.name),
                    name: name.parse().unwrap(),
                    metadata: volume.properties.metadata,
                };
                host.retry(|pool, _| {
                    pool.rollback(&[Rollback {
                        keep: keep.clone(),
                        target: id,
                        blocks: 0,
                        metadata: picked.properties.metadata,
                    }])
                })?;
                vec![
                    volume.copy(&name, Kind::Snapshot),
                    picked.copy(&volume.properties.name, Kind::Thin),
                ]
            }
            (Kind::Snapshot, ..) => {
                let clone = picked.copy(&name, Kind::Thin);
                host.retry(|pool, _| pool.create(clone.properties.clone(), Some(id)))?;
                vec![clone]
            }
            (_, 3, Some(volume)) if volume.properties.name != picked.properties.name => {
                let pairs = [[&picked, volume], [volume, &picked]];
                let exchanged =
                    pairs.map(|[it, other]| it.copy(&other.properties.name, Kind::Thin));
                let ids = [id, host.id(&volume.properties.name)];
                let updates = [0, 1].map(|at| Update {
                    id: ids[at],
                    properties: exchanged[at].properties.clone(),
                });
                host.retry(|pool, _| pool.update_all(&updates))?;
                // Reads look names up in the visible state.
                host.run_until(Pool::visible);
                exchanged.into()
            }
            (_, 1..3, _) => {
                picked.properties.blocks += 5;
                picked.properties.metadata.fill(host.rng.u8(..));
                host.retry(|pool, _| pool.update(id, picked.properties.clone()))?;
                vec![picked]
            }
            _ => host
                .snapshot(id, &name)
                .map(|_| vec![picked.copy(&name, Kind::Snapshot)])?,
        };
        state.extend(added.into_iter().map(|it| (it.properties.name.clone(), it)));
        Ok(())
    }

    /// Compares everything, and returns how many blocks were tolerated as errors.
    pub fn verify(&self, host: &mut Host) -> usize {
        host.run_until(Pool::visible);
        let state = &self.states[&host.pool.end()];
        assert_eq!(host.pool.datasets().count(), state.len());
        let mut errors = 0;
        for (name, expected) in state {
            let DatasetInfo {
                id,
                properties,
                position,
                ..
            } = host.pool.find(name).unwrap();
            assert_eq!(
                (properties, position),
                (&expected.properties, expected.position)
            );
            for area in AREAS {
                for (found, expected) in host
                    .read(id, area.clone())
                    .into_iter()
                    .zip(expected.values(area.clone()))
                {
                    assert!(
                        found == expected || found.is_none() && self.tolerates_errors,
                        "{name} has {found:?} for {expected:?} in {area:?}"
                    );
                    errors += usize::from(found != expected);
                }
            }
        }
        errors
    }

    /// Applies the log, and compares the trees, their space and their record of changes.
    pub fn verify_trees(&self, host: &mut Host) {
        host.settle();
        assert_eq!(
            (host.pool.applied(), host.audit()),
            (host.pool.end(), Audit::default())
        );
        self.verify(host);
        for (name, expected) in &self.states[&host.pool.end()] {
            let stored = expected.blocks.iter().filter(|it| it.1.0 > Some(0));
            let chunks: BTreeMap<_, _> = stored.map(|it| (it.0 / CHUNK_BLOCKS, ())).collect();
            assert_eq!(
                host.pool.find(name).unwrap().mapped_bytes,
                (chunks.len() * CHUNK_BYTES) as u64
            );
            self.verify_walks(host, expected);
        }
    }

    /// Checks the changes since a random position, and the difference from a random dataset.
    fn verify_walks(&self, host: &mut Host, expected: &Dataset) {
        host.run_until(Pool::visible);
        let name = &expected.properties.name;
        let check = |changes: Vec<Changed>, is_unchanged: &dyn Fn(u32) -> bool| {
            for block in AREAS.into_iter().flatten() {
                let is_right = match changes.iter().find(|it| it.blocks().contains(&block)) {
                    Some(Changed::ToZeros(_)) => expected.value(block) == Some(0),
                    change => change.is_some() || is_unchanged(block),
                };
                assert!(is_right, "{name} {block} {changes:?}");
            }
        };
        let since = host.rng.u64(1..=expected.position + 1);
        check(host.changes(name, since), &|block| {
            expected.blocks.get(&block).is_none_or(|it| it.1 < since)
        });
        let (from, other) = host.rng.choice(&self.states[&host.pool.end()]).unwrap();
        check(host.difference(from, name), &|block| {
            other.value(block) == expected.value(block)
        });
    }
}
