//! Answers keep the shape that was released.

use hearth_backup::{BackedUp, BackupList};

use super::json::released;

#[test]
fn the_newest_releases_answers_keep_their_keys_and_values() {
    released::<BackupList>("384702d", "backup-list");
    released::<BackedUp>("384702d", "backup-run");
}
