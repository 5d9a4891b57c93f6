//! The tag by which a backup follows its guest to another name.
//!
//! Each of restic's snapshots keeps its tags and files, and gets one more tag, `renamed=NAME:SHIFT:TIME`. The catalog
//! lists it under that name, with its number and series raised by the shift, so that they follow those of an earlier
//! guest of that name. `TIME` is in milliseconds since 1970.

use cluster_proto::manifest::Name;

use super::Backup;

/// The key of that tag.
pub const TAG: &str = "renamed";

/// A name that a backup's guest has given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormerName {
    pub name: String,
    /// When, in seconds since 1970.
    pub until: u64,
}

impl Backup {
    /// Follows the value of one tag. Returns `None` if that is malformed.
    pub(super) fn renamed(mut self, tag: &str) -> Option<Self> {
        let [name, shift, unix_ms] = Vec::from_iter(tag.split(':')).try_into().ok()?;
        let shift: u32 = shift.parse().ok()?;
        self.former_names.push(FormerName {
            name: self.guest.replace(Name::new(name).ok()?.to_string())?,
            until: unix_ms.parse::<u64>().ok()? / 1000,
        });
        self.number = self.number.checked_add(shift)?;
        self.series = self.series.checked_add(shift)?;
        Some(self)
    }
}
