//! The items of a snapshot that came with version 8. They stand in the head's section, from [`FIRST_ITEM`] on.
//!
//! An item that has its default is left out. Each one also counts in [`size`](super::size).

use super::ClusterState;
use super::checks::CheckStatus;
use super::page_v7::{self, get_valid, put_unless};
use super::policy::GuestPolicy;
use crate::ids::{GuestId, GuestSet};
use crate::limits::{REJOIN_GRACE_MAX_MS, REJOIN_GRACE_MS, SITE_PLACEMENTS};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer};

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
/// Behind the last item.
pub(super) const END: usize = GRANT + 1;

const _: () = assert!(page_v7::FIRST_OPTIONS + GuestSet::SLOTS <= FIRST_ITEM as usize);

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    pub(super) fn put_v8_item(&self, item: usize, to: &mut Writer<'_>) -> Result<(), Full> {
        match item {
            REJOIN_GRACE => put_unless(Some(&self.rejoin_grace_ms), &REJOIN_GRACE_MS, to),
            BACKUP_DAMAGE => put_unless(Some(&self.backup_damage_at), &0, to),
            FIRST_POLICY..FIRST_CHECK => {
                let policy = self.policies.get(item - FIRST_POLICY);
                put_unless(policy, &GuestPolicy::NONE, to)
            }
            FIRST_CHECK..FIRST_MOVES => {
                put_unless(self.checks.get(item - FIRST_CHECK), &CheckStatus::NONE, to)
            }
            FIRST_MOVES..GRANT => {
                let run = self
                    .placements
                    .moves
                    .chunks(MOVES_RUN)
                    .nth(item - FIRST_MOVES);
                let run = run.filter(|it| it.iter().any(|count| *count > 0));
                run.into_iter()
                    .flatten()
                    .try_for_each(|count| count.put(to))
            }
            GRANT => self.granted_guest.map_or(Ok(()), |it| it.put(to)),
            _ => Ok(()),
        }
    }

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
            GRANT => self.granted_guest = Some(get_valid(from, |it: &GuestId| it.at() < G)?),
            _ => return Err(Malformed::Range),
        }
        Ok(())
    }
}
