//! Findings that other threads hand to the reporter.

use std::sync::Mutex;

use super::findings::Finding;
use crate::threads::lock;

/// The findings that wait, as they do while the cluster is out of reach. A further one is dropped.
const CAPACITY: usize = 256;

#[derive(Default)]
pub struct Inbox(Mutex<Vec<Finding>>);

impl Inbox {
    pub fn add(&self, finding: Finding) {
        let mut waiting = lock(&self.0);
        if waiting.len() < CAPACITY {
            waiting.push(finding);
        }
    }

    pub(super) fn take(&self) -> Vec<Finding> {
        std::mem::take(&mut lock(&self.0))
    }
}
