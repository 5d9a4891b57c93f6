//! Keeps the end of a container guest's console after the guest has ended, since it has the exit code and last lines.

use alloc::vec::Vec;

use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::service::LAST_OUTPUT_BYTES;
use cluster_proto::state::types::Name;

use super::host::MemberHost;
use crate::limits::{BoardClusterState, MAX_BOARD_GUESTS};

struct LastOutput {
    guest: GuestId,
    epoch: Epoch,
    /// The guest's name in the cluster state, from the end of the agent's turn on.
    name: Option<Name>,
    bytes: Vec<u8>,
}

/// The output of up to [`MAX_BOARD_GUESTS`] guests, the oldest first.
pub(super) struct LastOutputs(Vec<LastOutput>);

impl LastOutputs {
    pub const NONE: Self = Self(Vec::new());

    /// Copies the console of the guest that has just ended in `slot`, if it is a container guest.
    #[cold]
    pub fn keep(&mut self, host: &impl MemberHost, slot: usize, guest: GuestId, epoch: Epoch) {
        self.0.retain(|it| it.guest != guest);
        let is_container = host
            .guests()
            .find(slot)
            .is_some_and(|it| it.source().guest.is_container());
        let mut bytes = Vec::new();
        if !is_container || bytes.try_reserve_exact(LAST_OUTPUT_BYTES).is_err() {
            return;
        }
        // No checkpoint will cover what a protected guest has printed last.
        let read = |from, to: &mut [u8]| {
            host.consoles()
                .read_with_withheld(slot, from, to)
                .unwrap_or_default()
        };
        let (end, _) = read(u64::MAX, &mut []);
        bytes.resize(LAST_OUTPUT_BYTES, 0);
        let (_, length) = read(end.saturating_sub(LAST_OUTPUT_BYTES as u64), &mut bytes);
        bytes.truncate(length);
        if self.0.len() == MAX_BOARD_GUESTS {
            self.0.remove(0);
        }
        self.0.push(LastOutput {
            guest,
            epoch,
            name: None,
            bytes,
        });
    }

    /// Forgets deleted guests. A board that catches up from a snapshot sees only that a slot has another name.
    pub fn prune(&mut self, cluster: &BoardClusterState) {
        self.0.retain_mut(|kept| {
            let name = cluster.guest(kept.guest).map(|it| &it.name);
            name.is_some_and(|it| kept.name.get_or_insert_with(|| it.clone()) == it)
        });
    }

    pub fn find(&self, guest: GuestId) -> Option<(Epoch, &[u8])> {
        let kept = self.0.iter().find(|it| it.guest == guest)?;
        Some((kept.epoch, &kept.bytes))
    }
}
