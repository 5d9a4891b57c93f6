//! What version 9 of the manifest adds behind the extension of version 8: the rejoin grace in milliseconds (u32),
//! whether a single board is a cluster (u8), and one [`GuestPolicy`] for each guest, in the cluster state's encoding.

use super::extension::take_list;
use crate::limits::{REJOIN_GRACE_MAX_MS, REJOIN_GRACE_MS};
use crate::state::types::GuestPolicy;
use crate::wire::codec::{Full, Reader, Wire as _, Writer};

/// An upper bound on the encoding, in bytes.
pub(super) const POLICIES_BYTES: usize =
    size_of::<u32>() + size_of::<bool>() + super::MAX_GUESTS * size_of::<GuestPolicy>();

/// How a cluster reacts to trouble.
#[derive(Clone, Copy, Debug)]
pub struct Policies<'a> {
    /// The cluster's rejoin grace, in milliseconds.
    pub rejoin_grace_ms: u32,
    /// True if the only board is a cluster with one voter, and not standalone.
    pub is_cluster_of_one: bool,
    /// Each guest's failover delay and check. Guests beyond the end have neither.
    pub guests: &'a [GuestPolicy],
}

impl Policies<'_> {
    /// What earlier versions of the manifest imply.
    pub const DEFAULT: Self = Self {
        rejoin_grace_ms: REJOIN_GRACE_MS,
        is_cluster_of_one: false,
        guests: &[],
    };

    pub(super) fn is_default(&self) -> bool {
        self.rejoin_grace_ms == REJOIN_GRACE_MS
            && !self.is_cluster_of_one
            && self.guests.iter().all(|it| *it == GuestPolicy::NONE)
    }

    pub(super) fn put(&self, guest_count: usize, to: &mut Writer<'_>) -> Result<(), Full> {
        self.rejoin_grace_ms.put(to)?;
        self.is_cluster_of_one.put(to)?;
        (0..guest_count)
            .try_for_each(|at| self.guests.get(at).unwrap_or(&GuestPolicy::NONE).put(to))
    }
}

/// The checked policies of a manifest.
#[derive(Clone, Copy, Debug)]
pub(super) struct PoliciesView<'a> {
    pub rejoin_grace_ms: u32,
    pub is_cluster_of_one: bool,
    pub guests: &'a [u8],
}

impl<'a> PoliciesView<'a> {
    pub const DEFAULT: Self = Self {
        rejoin_grace_ms: REJOIN_GRACE_MS,
        is_cluster_of_one: false,
        guests: &[],
    };

    /// Checks and takes the policies of a manifest with so many guests.
    pub fn take(from: &mut Reader<'a>, guest_count: u8) -> Option<Self> {
        Some(Self {
            rejoin_grace_ms: u32::get(from)
                .ok()
                .filter(|it| *it <= REJOIN_GRACE_MAX_MS)?,
            is_cluster_of_one: bool::get(from).ok()?,
            guests: take_list(from, guest_count, GuestPolicy::is_valid)?,
        })
    }
}
