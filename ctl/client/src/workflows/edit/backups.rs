//! How a rename reaches a guest's backups. They are in repositories, which only `hearth-backup` can open.

use cluster_proto::state::types::BackupRecord;

use crate::plan::executor::refusal;
use crate::{Client, Code, Result};

/// The backups of a cluster's guests. A guest's record tells its own from those of an earlier guest of its name.
pub trait Backups: Sync {
    /// How many backups the guest of that name has.
    ///
    /// # Errors
    /// They cannot be reached.
    fn count(&self, client: &mut Client, name: &str, record: BackupRecord) -> Result<usize>;

    /// Gives them the second of these names instead of the first. It can be repeated. The caller has excluded other
    /// backups.
    ///
    /// # Errors
    /// Not all of them could be renamed.
    fn rename(&self, client: &mut Client, names: (&str, &str), record: BackupRecord) -> Result<()>;
}

/// Refuses a rename that would leave backups behind under the old name.
pub(super) struct NoAccess;

impl Backups for NoAccess {
    fn count(&self, client: &mut Client, name: &str, record: BackupRecord) -> Result<usize> {
        if record == BackupRecord::NONE || client.outline.backup.repositories().is_empty() {
            return Ok(0);
        }
        let why = text!(
            "{name} has backups, which this program cannot rename. Use `hearth guest rename`"
        );
        Err(refusal(Code::Unsupported, why))
    }

    fn rename(
        &self,
        client: &mut Client,
        (old, _): (&str, &str),
        record: BackupRecord,
    ) -> Result<()> {
        self.count(client, old, record).map(drop)
    }
}
