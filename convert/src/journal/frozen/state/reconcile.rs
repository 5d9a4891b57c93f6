//! What the cluster itself changes about services and groups, and what follows for them from every log entry.

use cluster_proto::ids::{BoardId, BoardSet, Epoch, GroupId, GuestId, Index, ServiceId};

use super::ClusterState;
use super::backends::BackendChange;
use super::checks::CheckReport;
use crate::journal::frozen::codec::tagged;
use crate::journal::frozen::frame::SERVICES_SINCE;
use crate::journal::frozen::limits::GROUPS;

tagged! {
    /// A fact about services or groups that a board has established. One that is out of date changes nothing.
    #[derive(Copy)]
    ServiceChange {
        0 => Backend {
            service: ServiceId,
            revision: Index,
            guest: GuestId,
            epoch: Epoch,
            change: BackendChange,
        },
        1 => Released {
            board: BoardId,
            applied: Index,
        },
        2 => Unreachable {
            boards: BoardSet,
        },
        3 => Resize {
            group: GroupId,
            from: u8,
            to: u8,
        },
        4 => Warm {
            guest: GuestId,
            epoch: Epoch,
        },
        5 => Check {
            guest: GuestId,
            epoch: Epoch,
            revision: u8,
            report: CheckReport,
        },
    }
}

impl ClusterState {
    /// False while nothing of version 7 has been used, so that such a cluster does not pay for it.
    pub(crate) fn is_version_7(&self) -> bool {
        self.terms.version >= SERVICES_SINCE
    }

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
        if !self.is_version_7() {
            return;
        }
        self.reconcile_backends();
        // A shutdown ends members, and a group must not react to that.
        if !self.is_shutting_down() {
            (0..GROUPS as u8)
                .map(GroupId)
                .for_each(|id| self.reconcile_group(id));
        }
        self.reconcile_announcers();
        if self.is_version_8() {
            self.reconcile_checks();
        }
    }
}
