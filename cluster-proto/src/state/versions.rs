//! Which protocol version the cluster state needs, and what readers of an earlier version get for values that they
//! cannot decode. Every new [`Reason`] needs a line here. Kinds of event and refusals are covered by their numbers.

use super::ClusterState;
use super::events::EventKind;
use super::records::{Denied, Reason};
use crate::wire::frame::{SERVICES_SINCE, VERSION_6, VERSION_8, VERSION_9, VERSION_10};

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// True once something of version 8 has been used. From then on every board that applies the log knows it.
    #[must_use]
    pub fn is_version_8(&self) -> bool {
        self.terms.version >= VERSION_8
    }

    /// Keeps boards of version 7 out from here on: they would lose what is about to be recorded.
    pub(crate) fn require_version_8(&mut self) {
        self.terms.version = self.terms.version.max(VERSION_8);
    }

    /// True once the cluster uses version 9, with its keepers and creation IDs.
    #[must_use]
    pub fn is_version_9(&self) -> bool {
        self.terms.version >= VERSION_9
    }

    /// True once groups and checks ask every guest to shut down. Log entries before that keep their meaning.
    #[must_use]
    pub fn is_version_10(&self) -> bool {
        self.terms.version >= VERSION_10
    }

    /// Keeps boards of an earlier version than this one out from here on.
    pub(super) fn require_version(&mut self, version: u8) {
        let was_version_9 = self.is_version_9();
        self.terms.version = self.terms.version.max(version);
        if self.is_version_9() && !was_version_9 {
            self.record_existing_lives();
        }
    }
}

impl Reason {
    /// What boards and tools of that version are told.
    pub(super) fn for_version(self, version: u8) -> Self {
        match self {
            Self::Reset if version < VERSION_8 => Self::Crashed,
            Self::CheckFailed if version < VERSION_8 => Self::Hung,
            Self::DiskFailed if version < VERSION_8 => Self::Drained,
            Self::PoolFull if version < Self::POOL_FULL_SINCE => Self::StartFailed,
            Self::PoweredOff if version < SERVICES_SINCE => Self::Crashed,
            Self::ShutDown if version < SERVICES_SINCE => Self::Operator,
            Self::Balanced | Self::Needed | Self::OldVolumes | Self::NoVolume if version < 6 => {
                Self::Operator
            }
            known => known,
        }
    }
}

impl EventKind {
    /// Whether boards and tools of that version know it. They get no event of another kind.
    pub(super) fn is_known(self, version: u8) -> bool {
        match version {
            ..VERSION_6 => (self as u8) < Self::Admitted as u8,
            VERSION_6 => (self as u8) < Self::ServiceCreated as u8,
            SERVICES_SINCE => self as u8 <= Self::ClusterResumed as u8,
            VERSION_8.. => true,
        }
    }
}

impl Denied {
    /// What tools of that version are told.
    pub(super) fn for_version(self, version: u8) -> Self {
        let is_known = match version {
            ..SERVICES_SINCE => (self as u8) < Self::AddressTaken as u8,
            SERVICES_SINCE => self as u8 <= Self::Held as u8,
            VERSION_8.. => true,
        };
        if is_known { self } else { Self::Invalid }
    }
}
