//! What the cluster itself changes about services and groups, and what follows for them from every log entry.

use super::ClusterState;
use super::backends::BackendChange;
use super::checks::CheckReport;
use crate::ids::{BoardId, BoardSet, Epoch, GroupId, GuestId, Index, ServiceId};
use crate::wire::codec::tagged;

tagged! {
    /// A fact about services or groups that a board has established. One that is out of date changes nothing.
    #[derive(Copy)]
    ServiceChange {
        /// A back end's health has changed, or it has drained.
        0 => Backend {
            /// The service.
            service: ServiceId,
            /// The service's revision at that time.
            revision: Index,
            /// The back end.
            guest: GuestId,
            /// Its ownership epoch at that time.
            epoch: Epoch,
            /// What has changed.
            change: BackendChange,
        },
        /// A board has stopped announcing the addresses that were revoked from it.
        1 => Released {
            /// The board.
            board: BoardId,
            /// The newest revocation that it has applied.
            applied: Index,
        },
        /// Clients cannot reach these boards, although they are in.
        2 => Unreachable {
            /// Those that are cut off from the guests' network, or disarmed and away.
            boards: BoardSet,
        },
        /// A group's load calls for another size.
        3 => Resize {
            /// The group.
            group: GroupId,
            /// The size at which the load was measured.
            from: u8,
            /// The new size.
            to: u8,
        },
        /// A member without a health check has run for `WARM_UP_S`.
        4 => Warm {
            /// The member.
            guest: GuestId,
            /// Its ownership epoch at that time.
            epoch: Epoch,
        },
        /// An owner has news about a guest's own check.
        5 => Check {
            /// The guest.
            guest: GuestId,
            /// Its ownership epoch at that time.
            epoch: Epoch,
            /// The check's revision at that time.
            revision: u8,
            /// The news.
            report: CheckReport,
        },
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// True if applying `change` would alter the cluster state.
    pub(crate) fn is_altered_by(&self, change: ServiceChange) -> bool {
        match change {
            ServiceChange::Backend {
                service,
                revision,
                guest,
                epoch,
                change,
            } => {
                self.service(service)
                    .is_some_and(|it| it.revision == revision)
                    && self.epoch(guest) == epoch
                    && self.alters_backend(service, guest, change)
            }
            ServiceChange::Released { board, applied } => self
                .announcements
                .iter()
                .any(|it| it.is_released_by(board, applied)),
            ServiceChange::Unreachable { boards } => {
                self.has_services() && boards != self.unreachable
            }
            ServiceChange::Resize { group, from, to } => self.group(group).is_some_and(|it| {
                it.size == from
                    && to != from
                    && !it.deleting
                    && (it.spec.min..=it.spec.max).contains(&to)
            }),
            ServiceChange::Warm { guest, epoch } => {
                self.epoch(guest) == epoch && self.warming_members().has(guest)
            }
            ServiceChange::Check {
                guest,
                epoch,
                revision,
                report,
            } => self.epoch(guest) == epoch && self.alters_check(guest, revision, report),
        }
    }

    pub(super) fn apply_service_change(&mut self, change: ServiceChange) {
        if !self.is_altered_by(change) {
            return;
        }
        match change {
            ServiceChange::Backend {
                service,
                guest,
                change,
                ..
            } => self.change_backend(service, guest, change),
            ServiceChange::Released { board, applied } => {
                self.announcements
                    .retain(|it| !it.is_released_by(board, applied));
            }
            ServiceChange::Unreachable { boards } => self.unreachable = boards,
            ServiceChange::Resize { group, to, .. } => self.resize_group(group, to),
            ServiceChange::Check { guest, report, .. } => self.apply_check_report(guest, report),
            ServiceChange::Warm { guest, .. } => {
                if let Some(group) = self.group_of(guest).and_then(|id| self.group_mut(id)) {
                    group.warm.set(guest, true);
                }
            }
        }
    }

    /// Brings back ends, groups and announcers in line with the rest of the cluster state.
    pub(super) fn reconcile(&mut self) {
        self.reconcile_backends();
        // A shutdown ends members, and a group must not react to that.
        if !self.is_shutting_down() {
            GroupId::all().for_each(|id| self.reconcile_group(id));
        }
        self.reconcile_announcers();
        self.reconcile_checks();
    }
}
