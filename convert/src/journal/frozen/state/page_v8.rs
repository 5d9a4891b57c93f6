//! The items of a snapshot that came with version 8. They stand in the head's section, from `FIRST_ITEM` on.

use cluster_proto::ids::{GuestId, GuestSet};

use super::ClusterState;
use super::page_v7::get_valid;
use super::policy::GuestPolicy;
use crate::journal::frozen::codec::{Malformed, Reader, Wire};
use crate::journal::frozen::limits::{GUESTS, REJOIN_GRACE_MAX_MS, SITE_PLACEMENTS};

/// Beyond all items of version 7.
pub(super) const FIRST_ITEM: u16 = 0x9000;

const REJOIN_GRACE: usize = FIRST_ITEM as usize;
const BACKUP_DAMAGE: usize = REJOIN_GRACE + 1;
const FIRST_POLICY: usize = BACKUP_DAMAGE + 1;
const FIRST_CHECK: usize = FIRST_POLICY + GuestSet::SLOTS;
/// A table of guests has a number for every possible slot, whatever the capacity for guests.
const FIRST_MOVES: usize = FIRST_CHECK + GuestSet::SLOTS;
/// Move counts in one item.
pub(super) const MOVES_RUN: usize = 16;
const GRANT: usize = FIRST_MOVES + SITE_PLACEMENTS.div_ceil(MOVES_RUN);

impl ClusterState {
    pub(super) fn read_v8_item(
        &mut self,
        item: usize,
        from: &mut Reader<'_>,
    ) -> Result<(), Malformed> {
        match item {
            REJOIN_GRACE => {
                self.rejoin_grace_ms = get_valid(from, |ms| *ms <= REJOIN_GRACE_MAX_MS)?;
            }
            BACKUP_DAMAGE => self.backup_damage_at = Wire::get(from)?,
            FIRST_POLICY..FIRST_CHECK => {
                let slot = self.policies.get_mut(item - FIRST_POLICY);
                *slot.ok_or(Malformed::Range)? = get_valid(from, GuestPolicy::is_valid)?;
            }
            FIRST_CHECK..FIRST_MOVES => {
                let slot = self.checks.get_mut(item - FIRST_CHECK);
                *slot.ok_or(Malformed::Range)? = Wire::get(from)?;
            }
            FIRST_MOVES..GRANT => {
                let run = self
                    .placements
                    .moves
                    .chunks_mut(MOVES_RUN)
                    .nth(item - FIRST_MOVES);
                for count in run.ok_or(Malformed::Range)? {
                    *count = Wire::get(from)?;
                }
            }
            GRANT => self.granted_guest = Some(get_valid(from, |it: &GuestId| it.at() < GUESTS)?),
            _ => return Err(Malformed::Range),
        }
        Ok(())
    }
}
