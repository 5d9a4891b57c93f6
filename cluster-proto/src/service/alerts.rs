//! Alerts: what only a board itself can know and its operator has to, such as a disk that has failed.
//!
//! They are not in the cluster state, since a board in trouble may be unable to have anything agreed. A tool asks each
//! board. An alert carries its own text and severity, so a tool can show kinds that it does not know.

use core::fmt::{self, Write};

use heapless::String;

use crate::ids::Micros;
use crate::wire::codec::record;

/// The longest name of a kind, and the longest text, in bytes. A longer text is cut.
const KIND_BYTES: usize = 16;
const TEXT_BYTES: usize = 240;
/// The most bytes of an encoded [`AlertPage`].
pub const MAX_BYTES: usize = 8 + 1 + (2 + KIND_BYTES) + 1 + (2 + TEXT_BYTES) + 8 + 9;
/// How many alerts a board can have: one of each kind.
pub const MAX_ALERTS: usize = Kind::Services as usize + 1;
/// Begins the kind of the alert that says why a board restarted; the reason's name follows. That alert has ended when
/// it is raised, so it is an event and no trouble.
pub const RESTART_PREFIX: &str = "restart_";

/// What an alert is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Another board has the same identity.
    CopiedCard,
    /// The boot package is damaged.
    Package,
    /// The disk cannot be used.
    Disk,
    /// Votes and the cluster state can no longer be written to the disk.
    Journal,
    /// A NIC has failed.
    Nic,
    /// The disk has had errors, and is still in use.
    DiskErrors,
    /// Replicated volumes have no checksums.
    NoChecksums,
    /// The cluster's own link is missing or wired wrongly.
    Cabling,
    /// A device, a core or the firmware does not work as it should, and the board does without.
    Hardware,
    /// The journal lacked what the board had acknowledged, and was dropped.
    OldJournal,
    /// The board had committed entries that the leader's history lacks, and gave them up.
    LostHistory,
    /// The board has no source of random numbers, and therefore no vote.
    Random,
    /// The pool's last flush before this boot was torn or has rotted, and its writes were dropped.
    DroppedWrites,
    /// The pool had damaged blocks before this boot.
    EarlierDamage,
    /// A guest has started on this board's copy, although another had later writes.
    OlderCopy,
    /// Another copy may have had writes that this board's lacks, and is kept as a snapshot.
    DivergedCopy,
    /// This board's pool has no space for such a snapshot, so the copy's resync waits.
    ResyncWaits,
    /// Another board of the cluster speaks another protocol version.
    OtherVersion,
    /// The journal is damaged or missing, and the board has found no cluster to join.
    LostJournal,
    /// The board has no memory for the connection tables of services.
    Services,
}

impl Kind {
    /// Its name for programs, and whether the cluster is not well while it lasts.
    const fn describe(self) -> (&'static str, bool) {
        match self {
            Self::CopiedCard => ("copied_card", true),
            Self::Package => ("package", true),
            Self::Disk => ("disk", true),
            Self::Journal => ("journal", true),
            Self::Nic => ("nic", true),
            Self::DiskErrors => ("disk_errors", false),
            Self::NoChecksums => ("no_checksums", false),
            Self::Cabling => ("cabling", false),
            Self::Hardware => ("hardware", false),
            Self::OldJournal => ("old_journal", false),
            Self::LostHistory => ("lost_history", true),
            Self::Random => ("random", false),
            Self::DroppedWrites => ("dropped_writes", false),
            Self::EarlierDamage => ("earlier_damage", false),
            Self::OlderCopy => ("older_copy", false),
            Self::DivergedCopy => ("diverged_copy", false),
            Self::ResyncWaits => ("resync_waits", true),
            Self::OtherVersion => ("other_version", true),
            Self::LostJournal => ("lost_journal", true),
            Self::Services => ("services", true),
        }
    }
}

record! {
    /// One alert.
    Alert {
        /// The name of its [`Kind`].
        kind: String<KIND_BYTES>,
        /// Whether the cluster is not well while it lasts.
        is_failure: bool,
        /// What is wrong, for the operator.
        text: String<TEXT_BYTES>,
        /// When it began, by the board's clock.
        raised_at: Micros,
        /// When it ended, if it has.
        cleared_at: Option<Micros>,
    }
}

record! {
    /// A board's answer to a request for one of its alerts.
    AlertPage {
        /// The board's clock.
        now: Micros,
        /// The alert; none behind the last.
        alert: Option<Alert>,
    }
}

/// Writes as much as fits.
struct Truncating<'a>(&'a mut String<TEXT_BYTES>);

impl Write for Truncating<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut letters = text.chars();
        letters.try_for_each(|it| self.0.push(it).map_err(|_| fmt::Error))
    }
}

impl Alert {
    /// An alert that lasts.
    #[must_use]
    pub fn new(kind: Kind, raised_at: Micros, message: fmt::Arguments<'_>) -> Self {
        let (name, is_failure) = kind.describe();
        let mut text = String::new();
        // An error only means that the text was cut.
        let _ = Truncating(&mut text).write_fmt(message);
        Self {
            kind: name.try_into().expect("the names of kinds are short"),
            is_failure,
            text,
            raised_at,
            cleared_at: None,
        }
    }
}

/// The newest alert of each kind, in the order in which they were raised.
#[derive(Debug, Default)]
pub struct Alerts(heapless::Vec<Alert, MAX_ALERTS>);

impl Alerts {
    /// No alerts.
    #[must_use]
    pub const fn new() -> Self {
        Self(heapless::Vec::new())
    }

    /// Raises an alert, unless one of that kind still lasts: the first names the cause.
    pub fn raise(&mut self, kind: Kind, now: Micros, message: fmt::Arguments<'_>) {
        (self.0).retain(|it| it.kind != kind.describe().0 || it.cleared_at.is_none());
        if self.0.iter().all(|it| it.kind != kind.describe().0) {
            let has_space = self.0.push(Alert::new(kind, now, message)).is_ok();
            assert!(has_space, "there is a slot for each kind");
        }
    }

    /// Ends the alert of that kind, if there is one.
    pub fn clear(&mut self, kind: Kind, now: Micros) {
        if let Some(alert) = self.0.iter_mut().find(|it| it.kind == kind.describe().0) {
            alert.cleared_at.get_or_insert(now);
        }
    }

    /// The alert with that index.
    #[must_use]
    pub fn get(&self, index: u8) -> Option<Alert> {
        self.0.get(usize::from(index)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec::{Wire as _, Writer, whole};

    #[test]
    fn the_first_alert_of_each_kind_is_kept() {
        let mut alerts = Alerts::new();
        for (at, kind) in (1..).zip([Kind::Disk, Kind::Disk, Kind::NoChecksums]) {
            alerts.raise(kind, Micros(at), format_args!("number {at}"));
        }
        let told = [0, 1].map(|it| alerts.get(it).unwrap());
        let told = told.each_ref().map(|it| (it.text.as_str(), it.is_failure));
        assert_eq!(told, [("number 1", true), ("number 3", false)]);
        assert_eq!(alerts.get(2), None);
    }

    #[test]
    fn a_cleared_alert_stays_until_its_kind_is_raised_again() {
        let mut alerts = Alerts::new();
        alerts.raise(Kind::Disk, Micros(1), format_args!("first"));
        alerts.clear(Kind::Disk, Micros(2));
        alerts.clear(Kind::Disk, Micros(3));
        assert_eq!(alerts.get(0).unwrap().cleared_at, Some(Micros(2)));
        alerts.raise(Kind::Disk, Micros(4), format_args!("second"));
        let alert = alerts.get(0).unwrap();
        assert_eq!((alert.text.as_str(), alert.cleared_at), ("second", None));
        assert_eq!(alerts.get(1), None);
    }

    #[test]
    fn a_long_text_is_cut_and_fits_its_message() {
        let mut alert = Alert::new(Kind::Disk, Micros(1), format_args!("{:é<300}", ""));
        assert_eq!(alert.text.len(), TEXT_BYTES);
        alert.kind = "sixteen-letters-".try_into().unwrap();
        alert.cleared_at = Some(Micros(2));
        let (now, alert) = (Micros(3), Some(alert));
        let (page, mut buffer) = (AlertPage { now, alert }, [0; MAX_BYTES]);
        let mut to = Writer::new(&mut buffer);
        page.put(&mut to).unwrap();
        assert_eq!(whole(to.bytes()), Ok(page));
    }
}
