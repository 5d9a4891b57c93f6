//! Finds the segments in which a dataset of the owner and a follower's volume may differ, if both are in pools.
//!
//! Those are the segments that either side has changed since a common ancestor, unless both have a hole there. Without
//! a common ancestor, everything counts as changed. Both sides walk their trees in step, so no bitmap is needed.

use core::task::Poll;

use heapless::Vec;

use super::SEGMENT_SECTORS;
use super::fault::{Fault, Mutation};
use super::lineage::History;
use super::pool::{Dataset, Filter, PoolVolumes, Stretch};
use super::pool_messages::MAX_STRETCHES;

/// A common ancestor, as the filters that select what each side has changed since.
#[derive(Clone, Copy)]
struct Ancestor {
    own: Filter,
    theirs: Filter,
}

/// Why the next stretch is not known yet.
pub(super) enum Blocked {
    /// This board's pool is busy.
    Pool,
    /// The follower has to be asked for the stretches of this filter.
    Follower(Filter),
}

/// The latest results of one walk on each side.
#[derive(Default)]
struct Walks {
    own: Stretch,
    theirs: Vec<Stretch, MAX_STRETCHES>,
}

/// One pass over a dataset, in ascending order.
pub(super) struct Difference {
    source: Dataset,
    ancestor: Option<Ancestor>,
    /// A closer ancestor that an interrupted resync has left for the sectors below `resumed_below`.
    resumed: Option<Ancestor>,
    resumed_below: u64,
    changed: Walks,
    allocated: Walks,
}

impl Difference {
    /// Finds the common ancestor among the histories of the follower's volume. `shared` is a snapshot that both sides
    /// have, which serves if there is none.
    pub fn new(
        pool: &mut dyn PoolVolumes,
        source: Dataset,
        histories: &mut dyn Iterator<Item = History>,
        shared: Option<u64>,
        fault: Fault,
    ) -> Self {
        let shared = shared.map(|snapshot| Filter::DiffersFrom { snapshot });
        let mut difference = Self {
            source,
            ancestor: shared.map(|own| Ancestor { own, theirs: own }),
            resumed: None,
            resumed_below: 0,
            changed: Walks::default(),
            allocated: Walks::default(),
        };
        for theirs in histories {
            let Some(mut ancestor) = common_ancestor(pool, source, &theirs, fault) else {
                continue;
            };
            if fault.is(Mutation::FollowerChangesIgnored) {
                ancestor.theirs = Filter::StampedSince { stamp: u64::MAX };
            }
            let Some(limit) = theirs
                .limit()
                .filter(|_| !fault.is(Mutation::ResumeLimitIgnored))
            else {
                difference.ancestor = Some(ancestor);
                break;
            };
            if limit > difference.resumed_below {
                (difference.resumed, difference.resumed_below) = (Some(ancestor), limit);
            }
        }
        difference
    }

    /// Takes the follower's stretches for the filter that [`next`](Self::next) has asked for.
    pub fn on_stretches(&mut self, filter: Filter, stretches: Vec<Stretch, MAX_STRETCHES>) {
        match filter {
            Filter::Allocated {} => self.allocated.theirs = stretches,
            _ => self.changed.theirs = stretches,
        }
    }

    /// The first sector from `sector` on that may have to be compared. If that is `sector` itself, its segment has to.
    #[inline(never)]
    pub fn next(&mut self, pool: &mut dyn PoolVolumes, sector: u64) -> Result<u64, Blocked> {
        if sector >= self.resumed_below && self.resumed.take().is_some() {
            self.changed = Walks::default();
        }
        let limit = self.resumed.map_or(u64::MAX, |_| self.resumed_below);
        let empty = Ancestor {
            own: Filter::Allocated {},
            theirs: Filter::Allocated {},
        };
        let changed = self.resumed.or(self.ancestor);
        for (walks, ancestor) in [
            (&mut self.changed, changed),
            (&mut self.allocated, Some(empty)),
        ] {
            let Some(ancestor) = ancestor else { continue };
            if walks.own.end <= sector {
                let Poll::Ready(own) = pool.walk(self.source, ancestor.own, sector) else {
                    return Err(Blocked::Pool);
                };
                walks.own = own;
            }
            if walks.own.is_selected {
                continue;
            }
            let theirs = walks.theirs.iter().find(|it| it.end > sector);
            let theirs = theirs.ok_or(Blocked::Follower(ancestor.theirs))?;
            if !theirs.is_selected {
                // A stretch ends within a segment only where its dataset does.
                let end = walks.own.end.min(theirs.end).min(limit);
                return Ok((end - end % SEGMENT_SECTORS).max(sector));
            }
        }
        Ok(sector)
    }
}

/// The last point that `source` shares with one of the follower's histories.
fn common_ancestor(
    pool: &mut dyn PoolVolumes,
    source: Dataset,
    theirs: &History,
    fault: Fault,
) -> Option<Ancestor> {
    let since = |history: &History, reach| Filter::StampedSince {
        stamp: history.stamp(reach),
    };
    let snapshot = Some(theirs.id);
    if pool.state(Dataset { snapshot, ..source }).is_some() {
        return Some(Ancestor {
            own: Filter::DiffersFrom {
                snapshot: theirs.id,
            },
            theirs: since(theirs, 0),
        });
    }
    let state = pool.state(source)?;
    let mut histories = state.lineage.histories(state.stamp);
    let own = histories.find(|it| it.id == theirs.id && it.limit().is_none())?;
    let reach = match fault.is(Mutation::ShorterReachIgnored) {
        true => own.reach.max(theirs.reach),
        false => own.reach.min(theirs.reach),
    };
    Some(Ancestor {
        own: since(&own, reach),
        theirs: since(theirs, reach),
    })
}
