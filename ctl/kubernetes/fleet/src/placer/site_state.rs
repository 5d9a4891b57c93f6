//! What the placer knows of one site, and whether that can be believed.

use std::collections::BTreeSet;
use std::time::Duration;

use hearth_client::managed::Subject;

use super::room::Room;
use crate::resources::{Site, SiteSpec, SiteStatus};

/// The duration of a Lease that has not been seen.
const DEFAULT_LEASE: Duration = Duration::from_secs(30);
/// A site could keep itself from ever being Unknown with a longer one.
const LONGEST_LEASE: Duration = Duration::from_secs(600);
/// A site is out of reach after so many durations of its Lease. One passes before the standby takes over.
const LEASES_OF_SILENCE: u32 = 2;

/// The Lease of a site's operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseState {
    /// The session of its holder.
    pub session: String,
    /// How long it lasts without a renewal.
    pub duration: Duration,
    /// False for the one that was there when the placer began. That may come from an old copy of the store.
    pub is_renewal: bool,
}

/// Whether a site answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    /// It did according to the API server, and has not renewed its Lease since the placer began.
    #[default]
    Awaited,
    Reachable,
    /// Its operator or its boards have been silent since then.
    Unreachable(Duration),
}

/// One site.
#[derive(Clone, Debug, Default)]
pub struct SiteState {
    /// It is missing if only a placement or a Lease names the site.
    pub object: Option<Site>,
    pub lease: Option<LeaseState>,
    /// When the placer learned of it.
    pub first_sign: Duration,
    /// When its Lease was last renewed, or else when the placer learned of the site.
    pub last_sign: Duration,
    /// True once its status is known to be from this life of the API server. Until then it may have guests, and may
    /// have had orders, of which the API server knows nothing.
    pub has_reported: bool,
    pub reach: Reach,
    /// The highest placement generation that it is known to have been sent.
    pub generation: u32,
    /// What it has placements of.
    pub subjects: BTreeSet<Subject>,
    /// What it has left once all those are carried out.
    pub room: Room,
}

impl SiteState {
    pub fn status(&self) -> Option<&SiteStatus> {
        self.object.as_ref().map(|it| &it.status)
    }

    fn spec(&self) -> Option<&SiteSpec> {
        self.object.as_ref().map(|it| &it.spec)
    }

    pub fn is_lost(&self) -> bool {
        self.spec().is_some_and(|it| it.lost)
    }

    /// True if it was lost before it could report. The store may be old, so its placements say nothing for certain.
    pub fn is_lost_unheard(&self) -> bool {
        self.is_lost() && !self.has_reported
    }

    /// True if it gets no new guests, and nothing waits for it.
    pub fn is_cordoned(&self) -> bool {
        self.spec().is_some_and(|it| it.cordoned || it.lost)
    }

    pub fn is_reachable(&self) -> bool {
        self.reach == Reach::Reachable
    }

    pub fn is_unreachable(&self) -> bool {
        matches!(self.reach, Reach::Unreachable(_))
    }

    /// True if a new generation for it is known to be higher than any that it has had, or if that no longer matters.
    pub fn takes_orders(&self) -> bool {
        self.has_reported && self.generation < u32::MAX || self.is_lost()
    }

    /// How long a site that is well can go without a sign.
    pub fn patience(&self) -> Duration {
        let duration = self.lease.as_ref().map_or(DEFAULT_LEASE, |it| it.duration);
        LEASES_OF_SILENCE * duration.min(LONGEST_LEASE)
    }

    /// True if its operator has not renewed its Lease for too long.
    pub fn is_silent(&self, now: Duration) -> bool {
        now >= self.last_sign + self.patience()
    }

    /// Judges it again. Returns true if the verdict has changed.
    pub fn judge(&mut self, now: Duration) -> bool {
        let before = (self.has_reported, self.reach);
        let status = self.status().filter(|it| it.is_known());
        let renewed = self.lease.as_ref().filter(|it| it.is_renewal);
        let is_current = status
            .zip(renewed)
            .is_some_and(|it| it.0.session == it.1.session);
        // Only a site that lies has used up its generations.
        let is_exhausted = self.generation == u32::MAX;
        let is_out = status.is_none() || self.is_silent(now) || self.is_lost() || is_exhausted;
        // What a lost site remembers is ignored, so its report vouches for nothing.
        self.has_reported |= is_current && !self.is_lost();
        self.reach = match self.reach {
            Reach::Unreachable(since) if is_out => Reach::Unreachable(since),
            _ if is_out => Reach::Unreachable(now),
            _ if self.has_reported => Reach::Reachable,
            _ => Reach::Awaited,
        };
        before != (self.has_reported, self.reach)
    }
}
