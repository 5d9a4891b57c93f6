//! `hearth volume grow`: a volume becomes larger, and keeps what it holds.

use std::fmt;

use el2_hyp::volume::Label;
use hearth_common::report::{Answer, Failure};
use hearth_pack::Size;
use serde::Serialize;

use super::super::reach::Target;
use super::super::session::Session;
use super::super::words::listed;
use super::backup::{guests, is_to_run};
use super::carry_out::{Task, carry_out};
use super::disks::disks;
use super::provision::Growth;
use super::{carry_out_when_free, expected_boards, mib, named};

#[derive(Debug, Serialize)]
struct Grown {
    volume: String,
    bytes: u64,
    boards: Vec<String>,
    /// Boards with a copy that were not asked, or do not answer. Theirs grows when it is next brought up to date.
    later: Vec<String>,
}

impl fmt::Display for Grown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (volume, boards) = (&self.volume, listed(&self.boards, "and"));
        write!(f, "volume {volume} has {} on {boards}", Size(self.bytes))?;
        if !self.later.is_empty() {
            write!(f, ", and later on {}", listed(&self.later, "and"))?;
        }
        write!(
            f,
            ". The file system on it is as large as before: `resize2fs` in the guest, say, changes that"
        )
    }
}

/// Grows a volume that is smaller than its `size`. No guest may run with it.
///
/// # Errors
/// Which board fails, and why.
pub fn to_size(client: &mut Session, growth: &Growth) -> Result<(), Failure> {
    let (view, mib) = (client.view()?, mib(growth.to)?);
    for board in growth.boards.iter() {
        carry_out_when_free(client, &view, (&growth.name, mib, &|| Task::Grow), &[board])?;
    }
    Ok(())
}

/// Has a volume grow to so many bytes: on these boards, or where its guest has it, or wherever it is.
///
/// # Errors
/// Its guest runs, it is larger, or a board has no room.
pub fn grow(
    target: &Target,
    name: &Label,
    bytes: u64,
    boards: &[String],
) -> Result<Answer, Failure> {
    let mib = mib(bytes)?;
    let bytes = u64::from(mib) << 20;
    target.order(|client| {
        let view = client.view()?;
        if let Some((id, ..)) = guests(&view, name).find(|it| is_to_run(&view, it.0)) {
            let guest = view.guest_name(id);
            return Err(Failure::Trouble(format!(
                "{guest} runs with it, or is to: `hearth guest stop {guest} --wait` comes first"
            )));
        }
        let expected = expected_boards(&view.state, name.as_str());
        let asked = match boards {
            [] => expected.clone(),
            _ => named(client, boards)?,
        };
        let mut found = Vec::new();
        for (board, disk) in disks(client, &view, &asked)? {
            match disk.volume(name) {
                Some(it) if it.bytes > bytes => {
                    return Err(Failure::Trouble(format!(
                        "{name} has {} on {} already, and no volume shrinks: --size is what it is to have in all",
                        Size(it.bytes),
                        disk.board
                    )));
                }
                Some(it) if bytes - it.bytes > disk.free_bytes => {
                    return Err(Failure::Trouble(format!(
                        "the disk of {} has no room for that, but {}: `hearth volume list` shows what is on it. Nothing was changed",
                        disk.board,
                        Size(disk.free_bytes)
                    )));
                }
                Some(_) => found.push(board),
                None => {}
            }
        }
        if found.is_empty() {
            return Err(Failure::Trouble(format!(
                "no board that answers has a volume {name}: `hearth volume list` shows what there is"
            )));
        }
        carry_out(client, &view, (name, mib, Task::Grow), &found)?;
        let later = expected.iter().filter(|it| !found.contains(it));
        Ok(Grown {
            volume: name.to_string(),
            bytes,
            boards: found.iter().map(|it| view.board_name(*it)).collect(),
            later: later.map(|it| view.board_name(*it)).collect(),
        }
        .into())
    })
}
