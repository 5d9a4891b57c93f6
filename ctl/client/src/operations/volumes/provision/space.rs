//! Checks that the boards' disks have space for the volumes that are new or must grow.

use cluster_proto::ids::BoardSet;
use cluster_proto::state::types::Volume;
use hearth_pack::Size;

use super::missing::{Growth, Missing, Origin, growth_note};
use super::planner::Planner;
use super::types::Configured;
use crate::operations::volumes::disks::Disk;
use crate::operations::volumes::template_copy;
use crate::plan::executor::refusal;
use crate::{Code, Result};

impl Planner<'_> {
    /// Checks that `boards` can create a volume.
    pub fn check_missing(
        &self,
        volume: &Configured,
        boards: BoardSet,
        origin: Origin,
    ) -> Result<Missing> {
        let name = &volume.name;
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
            Origin::Resync { bytes } => *bytes,
            Origin::Zeros | Origin::BootEntry(_) => volume.source.bytes,
        };
        let is_thin = volume.source.thin;
        disks().try_for_each(|disk| disk.check_new_volume(name, bytes, is_thin))?;
        let fullest = disks()
            .min_by_key(|it| it.free_bytes)
            .filter(|it| is_thin && bytes > it.free_bytes);
        let note = fullest.map(|disk| text!(
                "volume {name} is thin and may grow to {}, but {} has only {} free: watch `hearth volume list`, \
                 since a guest cannot write to a full pool",
            Size(bytes), disk.board, Size(disk.free_bytes)));
        let is_new = self.view.state.attached_on(name.as_str(), boards).is_none();
        Ok(Missing {
            note,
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
                .plan
                .new
                .iter()
                .filter(|it| it.boards.has(*board) && !it.is_thin);
            let new = new.map(|it| it.bytes.saturating_sub(disk.reusable_bytes(&it.name)));
            let small = self.plan.small.iter().filter(|it| it.boards.has(*board));
            let growth = small.filter_map(|it| Some(disk.volume(&it.name)?.growth_bytes(it.to)));
            disk.check_space(new.chain(growth).sum(), "for the new and larger volumes")
                .map_err(|error| refusal(error.code, error))?;
        }
        Ok(())
    }

    /// Compares the current `copies` of a volume with its `size`. `user` is the volume as a guest has it.
    pub fn check_size(
        &mut self,
        volume: &Configured,
        copies: BoardSet,
        user: Option<&Volume>,
    ) -> Result<()> {
        let name = &volume.name;
        let sizes = || {
            copies
                .iter()
                .filter_map(|it| Some(self.dataset(it, name)?.bytes))
        };
        let ordered = user.map_or(0, |it| u64::from(it.size_mib) << 20);
        let (Some(to), Some(least)) = (volume.source.size, sizes().min()) else {
            return Ok(());
        };
        if let Some(most) = sizes().max().filter(|it| *it > to) {
            self.plan.notes.push(text!(
                "volume {name} has {}, more than its `size` of {}: no volume shrinks, so write `size = {}`",
                Size(most),
                Size(to),
                most >> 20
            ));
        } else if least < to && ordered == to {
            self.plan.notes.push(growth_note(name, to));
        } else if least < to || ordered > to {
            self.plan.small.push(Growth {
                name: name.clone(),
                user: user.map(|it| (it.guest, it.id)),
                boards: copies,
                from: if ordered > to { ordered } else { least },
                to,
            });
            let boards = user.map_or(copies, |it| self.view.state.boards_of(it));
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
