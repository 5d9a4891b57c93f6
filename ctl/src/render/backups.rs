//! The answers about backups, and about a configuration that was pulled from its cluster.

use std::fmt;

use hearth_backup::{
    BackedUp, BackupList, BackupProject, FetchedFiles, FileList, GuestBackup, PartVerified, Pruned,
    Repaired, Restored, TrialResult, Tried, Verified, WrittenFiles,
};
use hearth_client::Error;
use hearth_client::guest_files::FileKind;
use hearth_client::kept_config::{Merged, Pulled};
use hearth_client::words::listed;
use hearth_pack::Size;
use serde::Serialize;

use super::time::LocalTime;
use super::{Render, row, table, write_lines};

/// restic abbreviates its IDs to so many digits.
const SHORT_ID_DIGITS: usize = 8;

/// What `hearth backup run --due` has done.
#[derive(Default, Serialize)]
pub struct Scheduled {
    pub backed_up: Option<BackedUp>,
    pub pruned: Option<Pruned>,
    pub prune_error: Option<Error>,
    pub trials: Vec<Tried>,
    pub verified: Option<PartVerified>,
    pub verify_error: Option<Error>,
}

/// It is empty if nothing was due, so that cron sends no mail.
impl Render for Scheduled {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.backed_up.iter().try_for_each(|it| it.render(f))?;
        self.pruned.iter().try_for_each(|it| it.render(f))?;
        write_lines(f, "pruning has FAILED: ", &self.prune_error)?;
        self.trials.iter().try_for_each(|it| it.render(f))?;
        if let Some(it) = &self.verified {
            let (read, since) = (Size(it.read_bytes), LocalTime::now().show(it.since * 1000));
            writeln!(
                f,
                "read {read} of the backups back; {} % are verified since {since}",
                it.percent
            )?;
        }
        write_lines(f, "the verification has FAILED: ", &self.verify_error)
    }
}

fn write_backups(f: &mut fmt::Formatter<'_>, backups: &[GuestBackup]) -> fmt::Result {
    for it in backups {
        let data = Size(it.data_bytes);
        let (read, added) = (Size(it.read_bytes), Size(it.added_bytes));
        let freeze = it.freeze.map(|it| format!("; {it}")).unwrap_or_default();
        writeln!(
            f,
            "backup {} of {} holds {data}: read {read} from the boards, stored {added}{freeze}",
            it.number, it.guest
        )?;
        for disk in &it.ephemeral_disks {
            writeln!(
                f,
                "  it leaves out what was written to the ephemeral disk {disk}"
            )?;
        }
    }
    Ok(())
}

impl Render for Repaired {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_backups(f, &self.guests)?;
        for backup in &self.removed {
            writeln!(f, "{backup} could not be repaired, and was removed")?;
        }
        write_lines(f, "FAILED: ", &self.problems)?;
        match self.problems.is_empty() {
            true => writeln!(f, "the backups are sound"),
            false => Ok(()),
        }
    }
}

impl Render for BackedUp {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_backups(f, &self.guests)?;
        for (name, error) in &self.failed {
            writeln!(f, "the backup of {name} has FAILED: {error}")?;
        }
        for it in &self.left_out {
            let owner = it
                .guest
                .as_ref()
                .map_or("without a guest".into(), |it| format!("of {it}"));
            writeln!(
                f,
                "volume {} {owner} is not backed up: `hearth volume export` copies it",
                it.volume
            )?;
        }
        match self.guests.is_empty() && self.failed.is_empty() {
            true => writeln!(f, "there is no guest to back up"),
            false => Ok(()),
        }
    }
}

impl Render for BackupList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let local = LocalTime::now();
        let mut rows =
            table::headed("GUEST | NUMBER | TAKEN | DATA | FROZEN | RESTIC ID | REPOSITORY | NOTE");
        for backup in &self.backups {
            let Some(guest) = &backup.guest else { continue };
            let newest = self.backups.iter().rfind(|it| {
                !it.inherited && (&it.guest, &it.repository) == (&backup.guest, &backup.repository)
            });
            let note = if backup.inherited {
                format!("of cluster {} (ID {})", backup.cluster, backup.cluster_id)
            } else if newest.is_some_and(|it| it.guest_id != backup.guest_id) {
                "an earlier guest of this name".into()
            } else {
                String::new()
            };
            rows.push(row![
                guest,
                backup.number,
                local.show(backup.time * 1000),
                Size(backup.data_bytes),
                if backup.frozen { "yes" } else { "no" },
                backup.id.get(..SHORT_ID_DIGITS).unwrap_or(&backup.id),
                backup.repository,
                note,
            ]);
        }
        let Some(first) = self.backups.iter().find(|it| it.guest.is_some()) else {
            return writeln!(
                f,
                "found no backup of a guest; `hearth backup run` makes one"
            );
        };
        table::drop_if_all(&mut rows, "REPOSITORY", &first.repository);
        table::drop_if_all(&mut rows, "NOTE", "");
        table::write(f, &rows)
    }
}

impl Render for Verified {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for backup in &self.sound {
            writeln!(f, "{backup} is sound ({})", Size(backup.data_bytes))?;
        }
        write_lines(f, "FAILED: ", &self.problems)?;
        match self.sound.is_empty() && self.problems.is_empty() {
            true => writeln!(f, "the repository is sound, and has no backup"),
            false => Ok(()),
        }
    }
}

impl Render for Pruned {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (removed, kept) = (self.removed.len(), self.kept);
        writeln!(f, "backups removed: {removed}; kept: {kept}")
    }
}

impl Render for Restored {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let local = LocalTime::now();
        for it in &self.guests {
            let (name, time) = (&it.guest, local.show(it.time * 1000));
            let state = match (it.running, it.pending) {
                (true, _) => "runs".into(),
                (_, true) => format!("does not run yet (see `hearth why {name}`)"),
                _ => format!("is stopped: `hearth guest start {name}` starts it"),
            };
            writeln!(
                f,
                "{name} is restored from backup {} ({time}), and {state}",
                it.number
            )?;
            if !it.kept.is_empty() {
                writeln!(f, "its former state is kept as {}", listed(&it.kept, "and"))?;
            }
        }
        self.others
            .iter()
            .try_for_each(|it| writeln!(f, "{it} is restored"))?;
        write_lines(f, "FAILED: ", &self.failed)?;
        match self.guests.is_empty() && self.others.is_empty() && self.failed.is_empty() {
            true => writeln!(f, "the cluster lacks nothing that the backups have"),
            false => Ok(()),
        }
    }
}

impl Render for WrittenFiles {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = LocalTime::now().show(self.backup.time * 1000);
        writeln!(f, "wrote {} ({time}) to", self.backup)?;
        write_lines(f, "  ", self.files.iter().map(|it| it.display()))
    }
}

impl Render for FileList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (local, mut rows) = (LocalTime::now(), table::headed("SIZE | MODIFIED | NAME"));
        writeln!(
            f,
            "{} in {} ({})",
            self.path,
            self.backup,
            local.show(self.backup.time * 1000)
        )?;
        for file in &self.files {
            let name = match (file.kind, &file.target) {
                (FileKind::Folder, _) => format!("{}/", file.name),
                (_, Some(target)) => format!("{} -> {target}", file.name),
                _ => file.name.clone(),
            };
            let size = file.bytes.map_or("-".into(), |it| Size(it).to_string());
            rows.push(row![
                size,
                file.modified.map_or("-".into(), |it| local.show(it * 1000)),
                name
            ]);
        }
        match self.files.is_empty() {
            true => writeln!(f, "the folder is empty"),
            false => table::write(f, &rows),
        }?;
        for BackupProject { name, volumes } in &self.projects {
            write!(f, "--project {name} lists that project's folder")?;
            match volumes.is_empty() {
                true => writeln!(f),
                false => writeln!(f, ", and with --volume {}", listed(volumes, "or")),
            }?;
        }
        write_lines(f, "not included: ", &self.unread)
    }
}

impl Render for FetchedFiles {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = LocalTime::now().show(self.backup.time * 1000);
        let (path, files, size) = (self.path.display(), self.files, Size(self.bytes));
        writeln!(
            f,
            "wrote {path} from {} ({time}); files: {files}, {size}",
            self.backup
        )?;
        write_lines(f, "left out: ", &self.skipped)?;
        write_lines(f, "not included: ", &self.unread)?;
        write_lines(f, "FAILED: ", &self.failed)
    }
}

impl Render for Tried {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.result {
            TrialResult::Passed => "has passed",
            TrialResult::BootedOnly => "has booted only",
            TrialResult::Failed => "has FAILED",
            TrialResult::Skipped => "was skipped",
        };
        let Self { guest, reason, .. } = self;
        let backup = match self.number {
            Some(number) => format!("backup {number} of {guest}"),
            None => guest.clone(),
        };
        writeln!(f, "the trial restore of {backup} {verdict}: {reason}")
    }
}

impl Render for Merged {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_lines(f, "took from the cluster: ", &self.taken)?;
        write_lines(
            f,
            "changed both here and in the cluster, and left as you have it: ",
            &self.conflicts,
        )?;
        let saved = self.saved.iter().map(|it| it.display());
        write_lines(
            f,
            "the other version of a file, with its edits, is saved as ",
            saved,
        )?;
        write_lines(
            f,
            "no board has this file, so put it back yourself: ",
            &self.missing,
        )?;
        writeln!(
            f,
            "the configuration is up to date; `hearth apply` applies your own edits"
        )
    }
}

impl Render for Pulled {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_lines(f, "wrote ", self.files.iter().map(|it| it.display()))?;
        self.missing
            .iter()
            .try_for_each(|it| writeln!(f, "no board has {it}: put it back yourself"))?;
        writeln!(f, "`hearth apply --dry-run` compares it with the cluster")
    }
}
