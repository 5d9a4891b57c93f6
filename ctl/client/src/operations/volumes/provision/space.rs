//! The survey's checks of size: whether the boards' disks have space for the volumes that are new or must grow.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::Volume;
use hearth_pack::Size;

use super::missing::{Growth, Missing, Origin, growth_note};
use super::survey::Survey;
use super::types::Configured;
use crate::operations::volumes::disks::Disk;
use crate::operations::volumes::template_copy;
use crate::plan::executor::refusal;
use crate::{Code, Result};

impl Survey<'_> {
    /// Checks that `boards` can create a volume. It is like the one on `holder`, if a board has it already.
    pub fn check_missing(
        &self,
        volume: &Configured,
        boards: BoardSet,
        origin: Origin,
        holder: Option<BoardId>,
    ) -> Result<Missing> {
        let name = &volume.name;
        let existing = holder.and_then(|it| self.copy_on(it, name));
        let disks = || boards.iter().filter_map(|it| self.disk(it));
        let bytes = match &origin {
            Origin::Template(template) => template_copy::check_before_pull(
                &self.disks,
                &Vec::from_iter(boards.iter()),
                template,
                volume.source.size,
            )?,
            Origin::Image(image) => {
                let length = self.client.open_image(image, volume.source.size)?.length();
                let bytes = volume.source.size.unwrap_or(length);
                if length > bytes {
                    return Err(Code::NoSpace.error(format!(
                        "{image} has {}, more than the {} of volume {name}: give a larger size, \
                         or none",
                        Size(length),
                        Size(bytes)
                    )));
                }
                bytes
            }
            _ => existing.map_or(volume.source.bytes, |it| it.bytes),
        };
        let is_thin = existing.map_or(volume.source.thin, |it| it.thin);
        disks().try_for_each(|disk| disk.check_new_volume(name, bytes, is_thin))?;
        let fullest = disks()
            .min_by_key(|it| it.free_bytes)
            .filter(|it| is_thin && bytes > it.free_bytes);
        let note = fullest.map(|disk| text!(
                "volume {name} is thin and may grow to {}, but {} has only {} free: watch `hearth volume list`, \
                 since a guest cannot write to a full pool",
            Size(bytes), disk.board, Size(disk.free_bytes)));
        let is_new = holder.is_none() && self.recorded(volume).is_none();
        Ok(Missing {
            note,
            holder,
            new_for: Vec::from_iter(is_new.then(|| volume.guest.clone())),
            is_image: volume.is_container_image(),
            name: name.clone(),
            boards,
            bytes,
            is_thin,
            origin,
        })
    }

    /// Checks that each pool has space for all new and growing volumes together.
    pub fn check_total_space(&self) -> Result<()> {
        for (board, disk) in &self.disks {
            let new = self
                .found
                .new
                .iter()
                .filter(|it| it.boards.has(*board) && !it.is_thin);
            let new = new.map(|it| it.bytes.saturating_sub(disk.reusable_bytes(&it.name)));
            let small = self.found.small.iter().filter(|it| it.boards.has(*board));
            let growth = small.filter_map(|it| Some(disk.volume(&it.name)?.growth_bytes(it.to)));
            disk.check_space(new.chain(growth).sum(), "for the new and larger volumes")
                .map_err(|error| refusal(error.code, error))?;
        }
        Ok(())
    }

    /// Compares an existing volume with its `size`.
    pub fn check_size(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        present: Option<&Volume>,
    ) -> Result<()> {
        let name = &volume.name;
        // A copy that is behind grows with its resync, unless no other one answers.
        let behind = present.map(|it| self.view.state.incomplete_copies(it.guest));
        let current = Some(boards - behind.unwrap_or_default());
        let current = current
            .filter(|it| !self.holders(*it, name).is_empty())
            .unwrap_or(boards);
        let sizes = || current.iter().filter_map(|it| self.size_on(it, name));
        let recorded = self.recorded(volume);
        let user = recorded.or_else(|| self.other_users(volume, boards).first().copied());
        // After a change of `board`, the guest has another volume of that name than it is to get.
        let user = user.filter(|it| !(self.view.state.boards_of(it) & boards).is_empty());
        let ordered = user.map_or(0, |it| u64::from(it.size_mib) << 20);
        let (Some(to), Some(least)) = (volume.source.size, sizes().min()) else {
            return Ok(());
        };
        if let Some(most) = sizes().max().filter(|it| *it > to) {
            self.found.notes.push(text!(
                "volume {name} has {}, more than its `size` of {}: no volume shrinks, so write `size = {}`",
                Size(most),
                Size(to),
                most >> 20
            ));
        } else if least < to && ordered == to {
            self.found.notes.push(growth_note(name, to));
        } else if least < to || ordered > to {
            // A further copy is created at the size of the others.
            let new = self.found.new.iter().filter(|it| it.name == *name);
            let new = new.fold(BoardSet(0), |all, it| all | it.boards) & boards;
            self.found.small.push(Growth {
                name: name.clone(),
                user: user.map(|it| (it.guest, it.id)),
                boards: self.holders(current, name) | new,
                from: if ordered > to { ordered } else { least },
                to,
            });
            let mut disks = boards.iter().filter_map(|it| self.disk(it));
            let growth = |disk: &Disk| disk.volume(name).map_or(to, |it| it.growth_bytes(to));
            if let Some(disk) = disks.find(|it| growth(it) > it.free_bytes) {
                return Err(refusal(
                    Code::NoSpace,
                    text!(
                        "volume {name} cannot grow to {}: {} has {} free",
                        Size(to),
                        disk.board,
                        Size(disk.free_bytes)
                    ),
                ));
            }
        }
        Ok(())
    }
}
