//! The answers of `hearth volume` in a running cluster.

use std::fmt;

use hearth_client::volumes::VolumeRole;
use hearth_client::volumes::{
    CheckReport, Difference, Disk, Exported, Grown, VolumeChanged, VolumeInfo, VolumeList,
};
use hearth_client::words::listed;
use hearth_pack::Size;

use super::{Render, row, table, write_lines};

/// The units in which a check counts what differs, and what cannot be read.
const BLOCK_BYTES: u64 = 4 << 10;
const SEGMENT_BYTES: u64 = 64 << 10;
const IN_PROGRESS: &str = "`hearth volume list` shows when that is done";
const ESTIMATED: &str =
    "used and free space are estimates: `hearth volume list --wait` counts the latest changes";

impl Render for VolumeList {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for disk in &self.boards {
            let (all, free) = (Size(disk.bytes), Size(disk.free_bytes));
            let summary = format!("{}: {all}, space for a volume of {free}", disk.board);
            writeln!(f, "{summary}; {} used", Size(disk.used_bytes))?;
            write_pool(f, disk)?;
            if disk.is_estimated() {
                writeln!(f, "  {ESTIMATED}")?;
            }
        }
        if !self.without.is_empty() {
            let boards = listed(&self.without, "and");
            writeln!(f, "no answer, or no disk with volumes: {boards}")?;
        }
        Ok(())
    }
}

fn size(bytes: Option<u64>) -> String {
    table::or_dash(bytes.map(Size))
}

/// Lists what a pool holds.
fn write_pool(f: &mut fmt::Formatter<'_>, disk: &Disk) -> fmt::Result {
    let volume_row = |it: &VolumeInfo, state: &str| {
        let flags = [
            (!state.is_empty(), state),
            (it.thin, "thin"),
            (it.read_only, "read-only"),
        ];
        let flags: Vec<_> = flags.iter().filter(|it| it.0).map(|it| it.1).collect();
        row![
            "",
            it.name,
            Size(it.bytes),
            Size(it.used_bytes),
            it.snapshots.len(),
            size(it.snapshot_bytes),
            flags.join(", ")
        ]
    };
    let mut rows = table::headed("| VOLUME | SIZE | USED | SNAPSHOTS | ONLY IN SNAPSHOTS");
    rows.extend(disk.volumes.iter().map(|it| volume_row(it, state(it))));
    for it in &disk.interrupted {
        rows.push(volume_row(it, "import interrupted"));
    }
    for it in &disk.deleting {
        rows.push(volume_row(it, "is being deleted"));
    }
    for it in &disk.templates {
        let (size, used) = (Size(it.bytes), Size(it.used_bytes));
        rows.push(row!["", it.name, size, used, "-", "-", "template"]);
    }
    match rows.len() {
        1 => writeln!(f, "  no volumes"),
        _ => table::write(f, &rows),
    }
}

fn state(volume: &VolumeInfo) -> &'static str {
    match volume.role {
        _ if !volume.ready => "is being created",
        _ if volume.used => "",
        VolumeRole::Former => "unused, former copy",
        VolumeRole::Foreign => "unused, foreign",
        _ => "unused",
    }
}

impl Render for VolumeChanged {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, boards) = (&self.volume, listed(&self.boards, "and"));
        match self.bytes.map(Size) {
            Some(size) if self.pending => write!(
                f,
                "creating volume {volume} of {size} on {boards}: {IN_PROGRESS}"
            ),
            Some(size) => write!(f, "made volume {volume} of {size} on {boards}"),
            None => write!(f, "removed volume {volume} from {boards}"),
        }?;
        self.freeze.iter().try_for_each(|it| write!(f, "\n{it}"))
    }
}

impl Render for Grown {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, boards) = (&self.volume, listed(&self.boards, "and"));
        if self.pending {
            return write!(
                f,
                "growing volume {volume} to {} on {boards}: {IN_PROGRESS}",
                Size(self.bytes)
            );
        }
        write!(f, "volume {volume} has {} on {boards}", Size(self.bytes))?;
        if !self.later.is_empty() {
            write!(f, ", and later on {}", listed(&self.later, "and"))?;
        }
        write!(
            f,
            ". Its file system still has the old size: grow that in the guest, such as with `resize2fs`"
        )
    }
}

impl Render for Exported {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, board, file) = (&self.volume, &self.board, self.file.display());
        let size = Size(self.bytes);
        let snapshot = self
            .snapshot
            .as_ref()
            .map_or_else(String::new, |it| format!("snapshot {it} of "));
        write!(
            f,
            "wrote {snapshot}volume {volume} of {board} to {file} ({size})"
        )?;
        let Some(damage) = &self.damage else {
            return Ok(());
        };
        write!(
            f,
            "\nit has blocks that fail their checksums, or zeros where the disk could not be read"
        )?;
        damage
            .iter()
            .try_for_each(|it| write!(f, "\n  {}", it.location()))
    }
}

impl Render for Difference {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            volume, from, to, ..
        } = self;
        if self.ranges.is_empty() {
            return writeln!(f, "no block of {volume} has changed from {from} to {to}");
        }
        let mut rows = table::headed("OFFSET | BYTES | NOW");
        for it in &self.ranges {
            let now = if it.zero { "zeros" } else { "data" };
            rows.push(row![it.offset, it.bytes, now]);
        }
        table::write(f, &rows)?;
        let changed = Size(self.changed_bytes);
        writeln!(f, "{changed} of {volume} have changed from {from} to {to}")
    }
}

impl Render for CheckReport {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_lines(f, "", self.scrubs.iter().map(|it| it.text()))?;
        if self.board.is_empty() {
            return Ok(());
        }
        let (volumes, board, guest) = (self.volumes.join(", "), &self.board, &self.guest);
        if self.pending {
            return write!(
                f,
                "{board} is comparing {volumes}: `hearth board log {board}` will show the result"
            );
        }
        let (repaired, lost, unreadable) =
            (self.right_blocks, self.wrong_blocks, self.unreadable_pieces);
        let undecided = self
            .differing_blocks
            .saturating_sub(repaired)
            .saturating_sub(lost);
        let (both, copy) = match self.other_boards.len() {
            1 => ("both", "copy"),
            _ => ("all three", "copies"),
        };
        let amount =
            |blocks: u32| format!("{} of {volumes}", Size(u64::from(blocks) * BLOCK_BYTES));
        if unreadable > 0 {
            writeln!(
                f,
                "the disk of {board} cannot read {} of {volumes}: run `hearth migrate {guest}`, and replace that disk",
                Size(u64::from(unreadable) * SEGMENT_BYTES)
            )?;
        }
        if repaired > 0 {
            writeln!(
                f,
                "the disk of {} had lost {}: they were repaired from a good copy",
                listed(&self.differing_on, "and that of"),
                amount(repaired)
            )?;
        }
        if lost > 0 {
            writeln!(
                f,
                "the disk of {board} has lost {}, and no copy in sync has them: {guest} gets \
                 an error when it reads them, and `hearth status` says where they are. Write \
                 them again, or restore a backup.",
                amount(lost)
            )?;
        }
        match undecided {
            0 if [unreadable, repaired, lost] == [0; 3] => {
                write!(f, "{both} copies of {volumes} are the same")
            }
            0 => write!(f, "all else is the same on {both} boards"),
            _ if self.repaired => write!(
                f,
                "{} differed, and now match the copy on {board}",
                amount(undecided)
            ),
            _ => write!(
                f,
                "{} differ, and no checksum shows which is right: one of the disks has lost \
                 something. {guest} sees what {board} has. --repair makes the other {copy} the same; if \
                 another one is right, run `hearth migrate {guest} --wait` first",
                amount(undecided)
            ),
        }
    }
}
