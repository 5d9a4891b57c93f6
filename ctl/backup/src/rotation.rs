//! Reads the repositories back over time, within a budget of bytes.
//!
//! A *round* reads all packs, in 256 parts by the first byte of their IDs. Each day the schedule checks the
//! repositories' structure, and reads as many parts as the budget allows. The cluster state has the position.

use cluster_proto::state::types::{Operation, Verification, VerificationOutcome};
use hearth_client::backup_schedule::CLOCK_TOLERANCE_S;
use hearth_client::executor::{self, Effects, Request};
use hearth_client::submit::submit;
use hearth_client::{Client, Code, Planned, Result, impl_plan};
use hearth_common::source;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::record::{self, record_damage};
use super::restic::Restic;
use super::store::Store;
use crate::Scope;

const DAY_S: u64 = 86_400;
/// The budget is for this time. A round begins no more often.
const WEEK_S: u64 = 7 * DAY_S;

/// Asks for the day's verification.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledVerification {}

/// What one day's verification has done. It has found no damage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PartVerified {
    /// About how much it has read.
    pub read_bytes: u64,
    /// How much of the repositories the current round has read by now, from 0 to 100.
    pub percent: u16,
    /// When that round began, in seconds since 1970.
    pub since: u64,
}

/// Plans the verification that [is due](hearth_client::backup_schedule::is_verification_due).
///
/// # Errors
/// No repository is configured.
pub fn plan_scheduled_verification(client: &mut Client) -> Result<Planned<ScheduledVerification>> {
    executor::plan(client, ScheduledVerification {})
}

/// The configuration's `verify_budget`, in bytes.
pub fn weekly_budget(client: &Client) -> u64 {
    hearth_pack::backup::verify_budget(&source::read(&client.config().path).unwrap_or_default())
}

impl_plan!(Planned<ScheduledVerification> => PartVerified);

impl Request<Scope> for ScheduledVerification {
    type Found = ();
    type Output = PartVerified;

    fn check(&self, client: &mut Client) -> Result<(Effects, ())> {
        Store::offline(client).repositories()?;
        Ok((Effects::step("a part of the backups is read back"), ()))
    }

    fn run(&self, client: &mut Client, (): (), _: &Effects) -> Result<PartVerified> {
        let (before, now) = (client.view()?.state.verification(), record::now(client));
        let verified = verify(client, before, now);
        if client.cancel.is_interrupted() {
            return Err(Code::Cancelled.error("interrupted: the verification stays due"));
        }
        let mut record = verified.as_ref().map_or(before, |it| it.0);
        record.attempted_at = now;
        record.outcome = match &verified {
            Ok(_) => VerificationOutcome::Sound,
            Err(error) if error.code == Code::Damaged => VerificationOutcome::Damaged,
            Err(_) => VerificationOutcome::Incomplete,
        };
        if record.outcome == VerificationOutcome::Damaged {
            record_damage(client);
        }
        let recorded =
            client.uncancellable(|client| submit(client, Operation::RecordVerification { record }));
        let read_bytes = verified?.1;
        recorded.map(|_| PartVerified {
            read_bytes,
            percent: record.parts * 100 / Verification::PARTS,
            since: record.round_began_at.into(),
        })
    }
}

/// Returns the new record, and about how many bytes it has read.
fn verify(client: &Client, record: Verification, now: u32) -> Result<(Verification, u64)> {
    let store = Store::offline(client);
    let open = |location| store.restic(location);
    let all = Result::<Vec<_>>::from_iter(
        store
            .repositories()?
            .into_iter()
            .map(|it| open(&it.location)),
    )?;
    let sizes = Result::<Vec<_>>::from_iter(all.iter().map(stored_bytes))?;
    let bytes = sizes.into_iter().fold(0, u64::saturating_add);
    let mut record = continued(record, now);
    let parts = parts_to_read(&record, now, bytes, weekly_budget(client));
    let (subset, read_bytes) = (
        subset(record.parts, parts),
        bytes / u64::from(Verification::PARTS) * u64::from(parts),
    );
    client.step(format!(
        "checking the backups, and reading about {} of them",
        Size(read_bytes)
    ));
    let arguments = Vec::from_iter(["check"].into_iter().chain(subset.as_deref()));
    for restic in all {
        restic.without_cache().run(&arguments)?;
    }
    record.parts += parts;
    record.mib = record
        .mib
        .saturating_add(read_bytes.div_ceil(1 << 20).try_into().unwrap_or(u32::MAX));
    if record.parts == Verification::PARTS {
        record.complete_since = record.round_began_at;
    }
    Ok((record, read_bytes))
}

/// The size of all that a repository's snapshots need.
fn stored_bytes(restic: &Restic) -> Result<u64> {
    #[derive(Deserialize)]
    struct Stats {
        total_size: u64,
    }
    let output = restic.run(&["stats", "--mode", "raw-data", "--json"])?;
    let mut lines = output.split(|it| *it == b'\n');
    let stats = lines.find_map(|it| serde_json::from_slice::<Stats>(it).ok());
    stats
        .map(|it| it.total_size)
        .ok_or_else(|| Code::Failed.error("restic does not say how large the repository is"))
}

/// The record with the round that is current at `now`.
fn continued(mut record: Verification, now: u32) -> Verification {
    let (began, now_s) = (u64::from(record.round_began_at), u64::from(now));
    let is_over = record.parts == Verification::PARTS && now_s >= began + WEEK_S;
    if began == 0 || is_over || began > now_s + CLOCK_TOLERANCE_S {
        (record.round_began_at, record.parts, record.mib) = (now, 0, 0);
    }
    record
}

/// The number of parts for today, in repositories of that many `bytes`: a power of two, or none. A part that is larger
/// than a day's share of the `budget` waits until the round has saved up for it.
fn parts_to_read(record: &Verification, now: u32, bytes: u64, budget: u64) -> u16 {
    let (daily, part_bytes) = (
        budget / (WEEK_S / DAY_S),
        bytes / u64::from(Verification::PARTS),
    );
    let days = u64::from(now.saturating_sub(record.round_began_at)) / DAY_S + 1;
    let saved = daily
        .saturating_mul(days)
        .saturating_sub(u64::from(record.mib) << 20);
    let fits = |parts: &u16| {
        let limit = if *parts == 1 { saved } else { saved.min(daily) };
        record.parts.is_multiple_of(*parts) && part_bytes * u64::from(*parts) <= limit
    };
    let counts = (0..=Verification::PARTS.ilog2()).rev().map(|it| 1 << it);
    counts
        .filter(|_| record.parts < Verification::PARTS)
        .find(fits)
        .unwrap_or(0)
}

/// restic's option for so many `parts` from `first` on. Its subset n/t has the packs whose first byte is n - 1
/// modulo t. With the bits of a part's number reversed, that is a run of parts whatever t is.
fn subset(first: u16, parts: u16) -> Option<String> {
    let remainder = (first as u8).reverse_bits();
    let count = Verification::PARTS.checked_div(parts)?;
    Some(format!(
        "--read-data-subset={}/{count}",
        u16::from(remainder) + 1
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    /// How often a round reads the packs with each first byte, its days, and the bytes that it reads.
    fn round(bytes_on: impl Fn(u64) -> u64, budget: u64) -> ([u32; 256], u64, u64) {
        let (mut record, mut counts, mut days) = (Verification::NONE, [0; 256], 0);
        while record.parts < Verification::PARTS {
            let (now, bytes) = (1_800_000_000 + (days * DAY_S) as u32, bytes_on(days));
            record = continued(record, now);
            let parts = parts_to_read(&record, now, bytes, budget);
            if let Some(option) = subset(record.parts, parts) {
                let (n, t) = option.split_once('=').unwrap().1.split_once('/').unwrap();
                let [n, t] = [n, t].map(|it| it.parse::<usize>().unwrap());
                assert!(n <= t);
                counts
                    .iter_mut()
                    .skip(n - 1)
                    .step_by(t)
                    .for_each(|it| *it += 1);
            }
            record.parts += parts;
            record.mib += ((bytes / 256 * u64::from(parts)) >> 20) as u32;
            days += 1;
        }
        (counts, days, u64::from(record.mib) << 20)
    }

    #[test]
    fn a_round_reads_each_pack_once_and_keeps_to_the_budget_while_the_repository_changes() {
        for (first_gib, budget_gib) in [(1, 20), (30, 20), (500, 20), (500, 1), (4_000, 500)] {
            let bytes_on = |day| (first_gib + day % 7 * first_gib / 3) * GIB;
            let (counts, days, bytes) = round(bytes_on, budget_gib * GIB);
            assert_eq!(counts, [1; 256]);
            assert!(bytes <= budget_gib * GIB * days / 7, "{first_gib} GiB");
        }
        assert_eq!(
            [GIB, 500 * GIB].map(|bytes| round(|_| bytes, 20 * GIB).1),
            [1, 256]
        );
    }

    #[test]
    fn a_complete_round_is_repeated_after_a_week_or_a_wrong_clock() {
        let mut record = Verification::NONE;
        (record.round_began_at, record.parts) = (1_800_000_000, Verification::PARTS);
        let parts = |day: i32| {
            let now = record.round_began_at.wrapping_add_signed(day * 86_400);
            parts_to_read(&continued(record, now), now, GIB, 20 * GIB)
        };
        assert_eq!([6, 7, -1].map(parts), [0, 256, 256]);
    }
}
