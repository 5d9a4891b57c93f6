//! Counts what is in use, so that no single holder can take all of it.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex};

use crate::threads::lock;

type Counts<K> = Arc<Mutex<HashMap<K, usize>>>;

pub struct Quota<K> {
    total: usize,
    counts: Counts<K>,
}

/// One unit of a quota, which is given back when this is dropped.
pub struct Slot<K: Eq + Hash> {
    holder: K,
    counts: Counts<K>,
}

impl<K: Clone + Eq + Hash> Quota<K> {
    pub fn new(total: usize) -> Self {
        Self {
            total,
            counts: Counts::default(),
        }
    }

    /// Takes a unit, unless all are in use or `holder` has its `share` already.
    pub fn take(&self, holder: K, share: usize) -> Option<Slot<K>> {
        let mut counts = lock(&self.counts);
        let held = counts.get(&holder).copied().unwrap_or(0);
        if held >= share || counts.values().sum::<usize>() >= self.total {
            return None;
        }
        counts.insert(holder.clone(), held + 1);
        Some(Slot {
            holder,
            counts: self.counts.clone(),
        })
    }
}

impl<K: Eq + Hash> Drop for Slot<K> {
    fn drop(&mut self) {
        let mut counts = lock(&self.counts);
        match counts.get_mut(&self.holder) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(counts.remove(&self.holder)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_the_total_and_each_share_hold() {
        let quota = Quota::new(3);
        let anna = [
            quota.take("anna", 2),
            quota.take("anna", 2),
            quota.take("anna", 2),
        ];
        assert_eq!(anna.each_ref().map(Option::is_some), [true, true, false]);
        let otto = [quota.take("otto", 2), quota.take("otto", 2)];
        assert_eq!(otto.each_ref().map(Option::is_some), [true, false]);
        drop((anna, otto));
        assert!(lock(&quota.counts).is_empty());
    }
}
