//! Carries a guest from one cluster to another, through a backup repository that both have in their configuration.

use hearth_client::managed::BackupReference;
use hearth_client::{Client, Code, Plan as _, Planned, Result};

use crate::restore::Arrival;
use crate::{BackupRequest, RestoreRequest, Selection, list};

/// Backs a guest up. After the first time, only what has changed is read.
///
/// # Errors
/// The configuration has no repository for it, or the backup fails.
pub fn back_up(client: &mut Client, name: &str) -> Result<BackupReference> {
    let request = BackupRequest {
        guests: vec![name.into()],
        full: false,
    };
    let mut answer = Planned::lossless(request).execute(client)?;
    if let Some(error) = answer.failed.remove(name) {
        return Err(error);
    }
    let made = answer.guests.first().map(|it| (it.number, it.time));
    let mut all = list(client, Some(name))?.backups.into_iter();
    let backup = all
        .rfind(|it| Some((it.number, it.time)) == made)
        .ok_or_else(|| Code::Failed.error("the repository does not list the new backup"))?;
    Ok(BackupReference {
        cluster: backup.cluster,
        number: backup.number,
        id: backup.id,
    })
}

/// Checks that [`restore`] would accept a backup.
///
/// # Errors
/// Those of [`restore`].
pub fn check_restore(client: &mut Client, name: &str, backup: &BackupReference) -> Result<()> {
    prepare(client, name, backup).map(drop)
}

/// Creates a stopped guest from another cluster's backup. It has its name only once it is complete.
///
/// # Errors
/// No configured repository has that backup, the guest's name or address is taken, or the boards have no space.
pub fn restore(client: &mut Client, name: &str, backup: &BackupReference) -> Result<()> {
    prepare(client, name, backup)?.run(client)
}

fn prepare(client: &mut Client, name: &str, backup: &BackupReference) -> Result<Arrival> {
    let request = RestoreRequest {
        guest: name.into(),
        backup: Selection {
            number: Some(backup.number),
            before: None,
        },
        from_cluster: Some(backup.cluster.clone()),
        ..RestoreRequest::default()
    };
    Arrival::prepare(client, &request, &backup.id)
}
