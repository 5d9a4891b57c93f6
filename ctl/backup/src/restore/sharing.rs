//! Lets a restored volume share its equal chunks with a template, or with a volume that was restored before it.
//!
//! The boards compare the bytes themselves, so any *base* gives the right result. What is known here of a base only
//! serves to choose one, and to predict the space.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::jobs::Origin;
use cluster_proto::service::volume_stream::CHUNK;
use cluster_proto::service::volume_stream::is_zero;
use hearth_client::Result;

use super::blueprint::PlannedVolume;
use crate::contents::StoredVolume;
use crate::stored::VolumeSource;

/// The share of a base's data that a volume must have too. A clone keeps all of its base's data in the pool, so a
/// chance resemblance would cost more than it saves.
const MIN_EQUAL_PERCENT: u64 = 25;

/// A dataset that restored volumes can be clones of.
#[derive(Clone)]
pub struct Base {
    pub origin: Origin,
    pub boards: BoardSet,
    pub bytes: u64,
    /// The template that it is, or that it was cloned from.
    pub template: Option<String>,
    /// What it holds, if a backup has that.
    pub source: Option<VolumeSource>,
}

/// How a volume is stored on one board.
pub struct Cost {
    /// What it takes of the pool, at most.
    pub bytes: u64,
    pub base: Option<Origin>,
}

/// The bytes of a volume's data that its base lacks, and those that it has.
#[derive(Clone, Copy, Default)]
struct Overlap {
    own: u64,
    shared: u64,
}

/// The ID of a backup, and the name of a volume in it.
type SourceKey = (String, String);
/// The overlap of each volume with each base, where `None` stands for having no base.
type Overlaps = BTreeMap<(SourceKey, Option<SourceKey>), Overlap>;

/// The bases of all boards.
#[derive(Clone, Default)]
pub struct Bases {
    pub all: Vec<Base>,
    /// Count chunk by chunk, which reads the backups. Otherwise a segment counts as a whole if its digest differs.
    pub is_exact: bool,
    /// What has been counted so.
    counted: Rc<RefCell<Overlaps>>,
}

impl Bases {
    /// Keeps what has been counted, for another plan with these bases.
    pub fn restart(self, all: Vec<Base>) -> Self {
        Self { all, ..self }
    }

    /// What a thin volume or a template takes without a base.
    pub fn data_bytes(&self, source: &VolumeSource) -> Result<u64> {
        match self.is_exact {
            true => Ok(self.count(source, None)?.own),
            false => Ok(source.volume.data_bytes()),
        }
    }

    /// Chooses a volume's base on a board, and says what it takes there.
    pub fn cost(&self, volume: &PlannedVolume, board: BoardId) -> Result<Cost> {
        if let Some(difference) = &volume.difference {
            return Ok(Cost {
                bytes: difference.data_bytes(),
                base: None,
            });
        }
        let base = self.choose(volume, board);
        let known = base.and_then(|it| it.source.as_ref());
        let overlap = match self.is_exact && (volume.is_thin || known.is_some()) {
            true => self.count(&volume.source, known)?,
            false => Overlap {
                own: volume.stored.data_bytes()
                    - known.map_or(0, |it| equal_bytes(&volume.stored, &it.volume)),
                shared: 0,
            },
        };
        Ok(Cost {
            bytes: match volume.is_thin {
                true => overlap.own,
                false => volume.stored.bytes - overlap.shared,
            },
            base: base.map(|it| it.origin.clone()),
        })
    }

    /// A volume that reserves its space shares only its own template, as it did: it needs more to overwrite the rest.
    fn choose(&self, volume: &PlannedVolume, board: BoardId) -> Option<&Base> {
        let merit = |base: &Base| {
            let is_related = volume.template.is_some() && base.template == volume.template;
            let is_its_template = is_related && matches!(base.origin, Origin::Template { .. });
            let known = base.source.as_ref().map(|it| &it.volume);
            let equal = known.map_or(0, |it| equal_bytes(&volume.stored, it));
            let held = known.map_or(0, StoredVolume::data_bytes);
            let is_similar = equal > 0 && equal * 100 >= held * MIN_EQUAL_PERCENT;
            let is_usable = is_its_template || volume.is_thin && (is_related || is_similar);
            is_usable.then_some((is_its_template, equal))
        };
        let present = self
            .all
            .iter()
            .filter(|it| it.boards.has(board) && it.bytes <= volume.stored.bytes);
        // Of equal ones the first wins, so that clones do not form a chain.
        let usable = present.rev().filter_map(|it| Some((merit(it)?, it)));
        usable.max_by_key(|it| it.0).map(|it| it.1)
    }

    fn count(&self, volume: &VolumeSource, base: Option<&VolumeSource>) -> Result<Overlap> {
        let key_of = |it: &VolumeSource| (it.backup.id.clone(), it.volume.name.clone());
        let key = (key_of(volume), base.map(key_of));
        if let Some(known) = self.counted.borrow().get(&key) {
            return Ok(*known);
        }
        let overlap = compare(volume, base)?;
        self.counted.borrow_mut().insert(key, overlap);
        Ok(overlap)
    }
}

/// The size of the segments that both have in the same place.
fn equal_bytes(volume: &StoredVolume, base: &StoredVolume) -> u64 {
    let equal = volume
        .segments
        .iter()
        .filter(|it| base.segments.get(it.0) == Some(it.1));
    equal.map(|it| volume.segment_bytes(*it.0)).sum()
}

fn compare(volume: &VolumeSource, base: Option<&VolumeSource>) -> Result<Overlap> {
    let meter = volume
        .environment()
        .meter(format!("measuring {}", volume.volume.name));
    let (mut ours, mut theirs) = (volume.segments(), base.map(VolumeSource::segments));
    let mut next_of_base = || theirs.as_mut().map_or(Ok(None), |it| it.next());
    let (mut overlap, mut other) = (Overlap::default(), next_of_base()?);
    while let Some((number, segment)) = ours.next()? {
        while other.as_ref().is_some_and(|it| it.0 < number) {
            other = next_of_base()?;
        }
        let same_place = other.as_ref().filter(|it| it.0 == number);
        let mut chunks_of_base = same_place.into_iter().flat_map(|it| it.1.chunks(CHUNK));
        for chunk in segment.chunks(CHUNK) {
            match chunks_of_base.next() == Some(chunk) {
                _ if is_zero(chunk) => {}
                true => overlap.shared += CHUNK as u64,
                false => overlap.own += CHUNK as u64,
            }
        }
        meter.show_part(number.into(), volume.volume.segment_count().into());
    }
    Ok(overlap)
}
