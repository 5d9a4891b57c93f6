//! Tells a plan's guests, groups and services from others that have taken their names since.

use cluster_proto::ids::Uid;

use super::loss::{Loss, LossKind};
use crate::{Client, ClusterView, Code, Result};

impl Loss {
    /// Records the ID that its subject has in `view`.
    pub(super) fn identify(&mut self, view: &ClusterView) {
        self.subject_id = subject_id(view, self).map(|it| format!("{:016x}", it.0));
    }

    /// True if `planned` has a loss of the same kind and name, and only for another guest, group or service.
    pub(super) fn has_other_subject(&self, planned: &[Self]) -> bool {
        let mut namesakes = planned.iter().filter(|it| it.covers(self));
        self.subject_id.is_some() && namesakes.all(|it| it.subject_id != self.subject_id)
    }
}

/// `None` for what has an ID or a fingerprint of its own, or is not in the cluster.
fn subject_id(view: &ClusterView, loss: &Loss) -> Option<Uid> {
    let name = &loss.subject;
    match loss.kind {
        LossKind::Volume
        | LossKind::Snapshot
        | LossKind::Template
        | LossKind::Backup
        | LossKind::File => None,
        LossKind::Group => Some(view.group_named(name).ok()?.1.uid),
        LossKind::Service => Some(view.service_named(name).ok()?.1.uid),
        LossKind::Replica
        | LossKind::Rollback
        | LossKind::Memory
        | LossKind::MacAddress
        | LossKind::Firmware
        | LossKind::Guest => view.guest_uid(name),
    }
}

impl Client {
    /// Fails if a guest may have been replaced or started since `planned_in`. An execution checks that by itself for
    /// what it destroys; this is for a caller who has had any other change reviewed.
    ///
    /// # Errors
    /// [`Code::StalePlan`] if so, or no board answers.
    pub fn require_same_guest(&mut self, name: &str, planned_in: &ClusterView) -> Result<()> {
        match self.view()?.has_new_instance(name, planned_in) {
            false => Ok(()),
            true => Err(Code::StalePlan.error(format!(
                "{name} may have been started or replaced since the plan was made: repeat the request"
            ))),
        }
    }
}
