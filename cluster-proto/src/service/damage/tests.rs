//! The damage log.

use std::collections::BTreeSet;
use std::vec::Vec;

use super::*;
use crate::limits::{MAX_FRAME, PATH_FRAME};
use crate::wire::codec::{Wire as _, Writer, whole};
use crate::wire::frame::MAX_BODY;

const NOW: Micros = Micros(1);

/// All findings, read page by page as a tool does.
fn findings(log: &DamageLog) -> Vec<Finding> {
    let mut all: Vec<Finding> = Vec::new();
    loop {
        let page = log.page(NOW, all.last().map_or(0, |it| it.number + 1));
        all.extend(page.findings);
        if !page.has_more {
            return all;
        }
    }
}

fn blocks(log: &DamageLog, volume: &str, outcome: Outcome) -> BTreeSet<u64> {
    let all = findings(log);
    let its = all
        .iter()
        .filter(|it| it.is(Subject::Blocks, volume, outcome));
    its.flat_map(Finding::blocks).collect()
}

fn totals(log: &DamageLog) -> (u64, u64, u64) {
    let totals = log.page(NOW, 0).totals;
    (totals.found, totals.repaired, totals.unlisted)
}

#[test]
fn repeated_reports_of_a_block_are_one() {
    let mut log = DamageLog::new();
    assert!(log.block_damaged(NOW, "data", 40));
    assert!(!log.block_damaged(NOW, "data", 40));
    assert!(log.block_damaged(NOW, "other", 40));
    log.block_repaired(NOW, "data", 40);
    assert_eq!(blocks(&log, "data", Outcome::Unrepaired), [].into());
    assert_eq!(blocks(&log, "data", Outcome::Repaired), [40].into());
    assert_eq!(blocks(&log, "other", Outcome::Unrepaired), [40].into());
    assert_eq!(totals(&log), (2, 1, 0));
}

#[test]
fn an_erase_block_is_one_finding_before_and_after_its_repair() {
    let mut log = DamageLog::new();
    (0..1024).for_each(|block| _ = log.block_damaged(NOW, "data", block));
    assert_eq!(findings(&log).len(), 1);
    (0..1024).for_each(|block| _ = log.block_repaired(NOW, "data", block));
    assert_eq!(findings(&log).len(), 1);
    assert!(!log.has_damaged_blocks());
    assert_eq!(totals(&log), (1024, 1024, 0));
}

#[test]
fn the_unrepaired_blocks_are_exactly_those_of_a_model() {
    let (mut log, mut model) = (DamageLog::new(), BTreeSet::new());
    let mut random = 1u64;
    for _ in 0..5_000 {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        let block = (random >> 33) % MAX_FINDINGS as u64;
        match random >> 62 {
            0 => {
                log.block_repaired(NOW, "data", block);
                model.remove(&block);
            }
            1 => {
                log.supersede(NOW, "data", block..block + 3);
                model.retain(|it| !(block..block + 3).contains(it));
            }
            _ => assert_eq!(log.block_damaged(NOW, "data", block), model.insert(block)),
        }
        assert_eq!(blocks(&log, "data", Outcome::Unrepaired), model);
    }
}

#[test]
fn a_full_log_never_drops_unrepaired_damage() {
    let mut log = DamageLog::new();
    log.metadata_damaged(NOW, Subject::TableCopy, true);
    for run in 0..MAX_FINDINGS as u64 {
        (0..3).for_each(|block| _ = log.block_damaged(NOW, "data", 10 * run + block));
    }
    let listed = blocks(&log, "data", Outcome::Unrepaired);
    assert_eq!(listed.len(), 3 * MAX_FINDINGS);
    log.block_damaged(NOW, "data", 5);
    log.supersede(NOW, "data", 1..2);
    assert_eq!(blocks(&log, "data", Outcome::Unrepaired), listed);
    log.supersede(NOW, "data", 0..u64::MAX);
    assert!(!log.has_damaged_blocks());
    assert_eq!(totals(&log).2, 1);
}

#[test]
fn damage_follows_the_bytes_when_volumes_are_exchanged() {
    let mut log = DamageLog::new();
    log.block_damaged(NOW, "data", 1);
    log.block_damaged(NOW, "restored", 2);
    log.exchange("data", "restored", "before");
    assert_eq!(blocks(&log, "before", Outcome::Unrepaired), [1].into());
    assert_eq!(blocks(&log, "data", Outcome::Unrepaired), [2].into());
}

#[test]
fn the_largest_page_passes_a_tunnel() {
    let mut log = DamageLog::new();
    let name = "x".repeat(crate::manifest::Name::MAX_BYTES);
    (0..20).for_each(|block| _ = log.block_damaged(NOW, &name, 2 * block));
    let (page, mut room) = (log.page(NOW, 0), [0; MAX_BYTES]);
    let mut to = Writer::new(&mut room);
    page.put(&mut to).unwrap();
    assert_eq!(to.used(), MAX_BYTES);
    assert!(to.used() + 8 <= PATH_FRAME - (MAX_FRAME - MAX_BODY));
    assert_eq!(whole(to.bytes()), Ok(page));
}
