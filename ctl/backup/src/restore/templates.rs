//! Restores the templates in a site's backup, so that its guests can share them again.

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::ImportTarget;
use hearth_client::toolkit::transfers::Import;
use hearth_client::toolkit::volumes::{mib, name_list};
use hearth_client::words::listed;
use hearth_client::{Client, Code, Result, Text};
use hearth_pack::Size;

use super::placement::Capacity;
use crate::contents::StoredVolume;
use crate::stored::Stored;

/// Where a template goes.
struct TemplatePlaces {
    /// The pools that lack it, and have space for it.
    boards: Vec<BoardId>,
    /// What it takes of each.
    bytes: u64,
    /// Says which pools have no space for it.
    shortage: Option<String>,
}

/// Tells `capacity` what is in those of the boards' templates that the backup has.
pub fn describe(stored: &Stored, capacity: &mut Capacity) {
    for template in &stored.contents.volumes {
        for (board, disk) in capacity.disks.clone() {
            if disk.template(&template.label()).map(|it| it.id) == template.template_id {
                let source = Some(stored.source(template));
                capacity.add_template(board, &template.name, template.bytes, source);
            }
        }
    }
}

fn place(
    stored: &Stored,
    template: &StoredVolume,
    capacity: &mut Capacity,
) -> Result<TemplatePlaces> {
    let (source, name) = (stored.source(template), template.label());
    let disks = capacity.disks.iter();
    let lacking = Vec::from_iter(disks.filter(|it| it.1.template(&name).is_none()));
    capacity.bases.is_exact |= lacking
        .iter()
        .any(|it| it.1.free_bytes < template.data_bytes());
    let bytes = match lacking.is_empty() {
        true => 0,
        false => capacity.bases.data_bytes(&source)?,
    };
    let (mut boards, mut full) = (Vec::new(), Vec::new());
    for (board, disk) in lacking {
        match bytes <= disk.free_bytes {
            true => boards.push(*board),
            false => full.push(capacity.view.board_name(*board)),
        }
    }
    Ok(TemplatePlaces {
        boards,
        bytes,
        shortage: (!full.is_empty())
            .then(|| format!("its {} do not fit on {}", Size(bytes), listed(&full, "and"))),
    })
}

/// The plan's steps for a template. Its space is taken from `capacity`.
pub fn plan(
    stored: &Stored,
    template: &StoredVolume,
    capacity: &mut Capacity,
) -> Result<Vec<Text>> {
    let (name, places) = (&template.name, place(stored, template, capacity)?);
    for (board, disk) in &mut capacity.disks {
        if places.boards.contains(board) {
            disk.free_bytes -= places.bytes;
        }
    }
    for board in &places.boards {
        capacity.add_template(*board, name, template.bytes, Some(stored.source(template)));
    }
    let boards = name_list(&capacity.view, &places.boards);
    let restored = (!boards.is_empty())
        .then(|| text!("template {name} is restored on {}", listed(&boards, "and")));
    let shortage = places
        .shortage
        .map(|why| text!("template {name} cannot be restored: {why}"));
    Ok(restored.into_iter().chain(shortage).collect())
}

/// Gives a template to the pools that lack it, and returns whether any did.
pub fn restore(client: &mut Client, stored: &Stored, template: &StoredVolume) -> Result<bool> {
    let capacity = &mut Capacity::query(client)?;
    let TemplatePlaces {
        boards, shortage, ..
    } = place(stored, template, capacity)?;
    if !boards.is_empty() {
        let name = template.label();
        let (mib, time) = (mib(template.bytes)?, stored.backup.time);
        stored.source(template).with_image(false, |image| {
            Import::whole(&name, mib, ImportTarget::Template { time }, image).run(
                client,
                &capacity.view,
                &boards,
            )
        })?;
    }
    shortage.map_or(Ok(!boards.is_empty()), |why| Err(Code::NoSpace.error(why)))
}
