//! Tells a plan's guests, groups and services from others that have taken their names since.
//!
//! A plan keeps the log index at which it was made in [`Loss::planned_at`], to compare with [`ClusterView::named_at`].

use super::loss::{Loss, LossKind};
use crate::{Client, ClusterView, Code, Result};

/// What a view knows about the age of the subjects of some losses.
pub(super) struct Identity {
    /// The view's log index.
    seen_at: u64,
    /// The latest log index at which one of them may have got its name, and that name.
    newest: Option<(u64, String)>,
}

impl Identity {
    pub fn of(view: &ClusterView, losses: &[Loss]) -> Self {
        let names = losses
            .iter()
            .filter(|it| is_known_by_name(it))
            .map(|it| &it.subject);
        Self {
            seen_at: view.state.index.0,
            newest: names
                .filter_map(|it| Some((view.named_at(it)?, it.clone())))
                .max(),
        }
    }

    /// Notes in a plan's losses when the plan was made.
    pub fn record_in(&self, losses: &mut [Loss]) {
        for loss in losses.iter_mut().filter(|it| is_known_by_name(it)) {
            loss.planned_at = Some(self.seen_at);
        }
    }

    /// The name of a subject that may be younger than the plan with these losses.
    pub fn replaced_since(&self, planned: &[Loss]) -> Option<&str> {
        let planned_at = planned.iter().filter_map(|it| it.planned_at).max()?;
        let (created_at, name) = self.newest.as_ref()?;
        (*created_at > planned_at).then_some(name)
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

/// False for what has an ID or a fingerprint of its own, or is not in the cluster.
fn is_known_by_name(loss: &Loss) -> bool {
    !matches!(
        loss.kind,
        LossKind::Volume
            | LossKind::Snapshot
            | LossKind::Template
            | LossKind::Backup
            | LossKind::File
    )
}
