//! The version of the cluster state, on which the meaning of some commands depends.

use super::ClusterState;
use super::events::EventKind;
use crate::journal::frozen::frame::{SERVICES_SINCE, VERSION_6, VERSION_8, VERSION_9};

impl ClusterState {
    /// True once something of version 8 has been used. From then on every board that applies the log knows it.
    pub fn is_version_8(&self) -> bool {
        self.terms.version >= VERSION_8
    }

    /// Keeps boards of version 7 out from here on: they would lose what is about to be recorded.
    pub(crate) fn require_version_8(&mut self) {
        self.terms.version = self.terms.version.max(VERSION_8);
    }

    /// True once the cluster uses version 9, with its keepers and creation IDs.
    pub fn is_version_9(&self) -> bool {
        self.terms.version >= VERSION_9
    }

    /// Keeps boards of an earlier version than this one out from here on.
    pub fn require_version(&mut self, version: u8) {
        let was_version_9 = self.is_version_9();
        self.terms.version = self.terms.version.max(version);
        if self.is_version_9() && !was_version_9 {
            self.record_existing_lives();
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
