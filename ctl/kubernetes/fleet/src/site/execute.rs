//! Carries a task out.

use hearth_backup::transfer;
use hearth_client::managed::{self, BackupReference, PlacementStage, SitePlacement, Subject};
use hearth_client::{Client, Code, Result};

use super::{Action, Task};

impl Task {
    /// Replaces the template's reference to a Secret by the user data that `read` finds under that name. Only this
    /// task has it, so it reaches no placement or status.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn with_user_data(mut self, read: impl FnOnce(&str) -> Result<String>) -> Result<Self> {
        if let Action::Apply { template, .. } | Action::Check(template, _) = &mut self.action
            && let Some(cloud) = &mut template.cloud
            && let Some(secret) = cloud.user_data_secret_ref.take()
        {
            cloud.user_data = Some(read(&secret.name)?);
        }
        Ok(self)
    }
}

/// Records the result of [`SiteOperator::marker`](super::SiteOperator::marker). The next report shows whether another
/// session was faster.
///
/// # Errors
/// The cluster cannot record it.
pub fn record_marker(client: &mut Client, marker: SitePlacement) -> Result<()> {
    match managed::claim(client, marker) {
        Err(error) if error.code == Code::StalePlan => Ok(()),
        result => result,
    }
}

/// Records a task's order, and does what it says. Returns the backup if it has made one. It blocks until then.
///
/// # Errors
/// The site has had a later order, or the step has failed or was cancelled. It can be repeated in any case.
pub fn execute(client: &mut Client, task: &Task) -> Result<Option<BackupReference>> {
    managed::claim_with_moves(client, task.order, task.moves)?;
    // The operator may have lost its Lease while the cluster was slow to answer.
    if client.is_cancelled() {
        return Err(Code::Cancelled.error("cancelled"));
    }
    let (name, is_guest) = (
        task.subject.name(),
        matches!(task.subject, Subject::Guest(_)),
    );
    match &task.action {
        Action::Record => {}
        Action::Adopt => managed::adopt(client, name)?,
        Action::Apply {
            template,
            had_volumes,
            start,
        } => {
            managed::apply_guest(client, name, template, had_volumes)?;
            if *start {
                managed::start(client, name)?;
            }
        }
        Action::Start => managed::start(client, name)?,
        Action::ShutDown(timeout_s) => managed::shut_down(client, name, *timeout_s)?,
        Action::BackUp => return transfer::back_up(client, name).map(Some),
        Action::Check(template, Some(backup)) => {
            transfer::check_restore(client, name, backup)?;
            managed::check_template(client, name, template)?;
        }
        Action::Check(template, None) => managed::check_guest(client, name, template)?,
        Action::Restore(backup) => transfer::restore(client, name, backup)?,
        Action::ApplyService(template, adopt) => {
            managed::apply_service(client, name, template, *adopt)?;
        }
        Action::Remove {
            volumes,
            keep_snapshots,
        } if is_guest => {
            managed::remove_guest(client, name)?;
            // No board checks an order before it removes a volume.
            managed::claim(client, task.order)?;
            managed::remove_volumes(client, volumes, *keep_snapshots)?;
        }
        Action::Remove { .. } => managed::remove_service(client, name, false)?,
        Action::Release if is_guest => drop(managed::release(client, name)?),
        Action::Release => managed::remove_service(client, name, true)?,
    }
    if task.completes && task.order.stage == PlacementStage::Leaving {
        let stage = PlacementStage::Departed;
        managed::claim(
            client,
            SitePlacement {
                stage,
                ..task.order
            },
        )?;
    }
    Ok(None)
}
