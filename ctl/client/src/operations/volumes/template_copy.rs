//! Finds a template on the boards, and copies it to those that lack it by way of this machine.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::service::jobs::{ExportMode, ImportTarget};
use hearth_pack::container::is_container_template;
use hearth_pack::{DiskImage, Size};
use storage::VolumeName;

use super::disks::{Disk, VolumeCopy, disk_of, disks, mib, name_list, no_disk, volume_name};
use super::download::{Dataset, Download};
use super::import::Import;
use super::import::summarize;
use super::inventory::TemplateInfo;
use super::temporary::fill_temporary;
use crate::cluster::words::listed;
use crate::{Client, ClusterView, Code, Result};

/// The template of that name. All `disks` that have one must have the same.
pub fn find<'a>(disks: &'a [(BoardId, Disk)], name: &VolumeName) -> Result<&'a TemplateInfo> {
    let mut all = disks.iter().filter_map(|it| it.1.template(name));
    let first = all.next().ok_or_else(|| {
        Code::NotFound.error(text!(
            "no board that answers has a template {name}: `hearth image add {name} FILE` adds it"
        ))
    })?;
    match all.all(|it| it.id == first.id) {
        true => Ok(first),
        false => Err(Code::Conflict.error(text!(
            "boards have different templates called {name}, as after an old card was put back. Run `hearth image \
             delete {name}`, and then `hearth image add {name} FILE`"
        ))),
    }
}

/// True for a container's template that no board has. The tool adds it before it creates the volumes.
pub fn is_to_be_pulled(disks: &[(BoardId, Disk)], name: &VolumeName) -> bool {
    is_container_template(name.as_str()) && disks.iter().all(|it| it.1.template(name).is_none())
}

/// Like [`check`], for a template that may have yet [to be pulled](is_to_be_pulled). Its size then counts as zero.
pub fn check_before_pull(
    disks: &[(BoardId, Disk)],
    boards: &[BoardId],
    name: &VolumeName,
    wanted: Option<u64>,
) -> Result<u64> {
    match is_to_be_pulled(disks, name) {
        true => Ok(wanted.unwrap_or(0)),
        false => check(disks, boards, name, wanted),
    }
}

/// Checks that `boards` have a template or can get it, and returns the size of a volume made from it: `wanted`, or else
/// the template's.
pub fn check(
    disks: &[(BoardId, Disk)],
    boards: &[BoardId],
    name: &VolumeName,
    wanted: Option<u64>,
) -> Result<u64> {
    let mut chosen = boards.iter().filter_map(|it| disk_of(disks, *it));
    let template = find(disks, name)?;
    chosen.try_for_each(|it| it.check_template_space(name, template.used_bytes))?;
    match wanted {
        Some(bytes) if bytes < template.bytes => Err(Code::InvalidRequest.error(format!(
            "template {name} has {}, more than the {} of the volume: give a larger size, or none",
            Size(template.bytes),
            Size(bytes)
        ))),
        _ => Ok(wanted.unwrap_or(template.bytes)),
    }
}

/// Copies each of these templates to those of its boards that lack it.
pub fn provide_all(
    client: &mut Client,
    view: &ClusterView,
    templates: &BTreeMap<String, BoardSet>,
) -> Result<()> {
    if templates.is_empty() {
        return Ok(());
    }
    let disks = disks(client, view, &[])?;
    templates.iter().try_for_each(|(name, boards)| {
        provide(
            client,
            view,
            &disks,
            &volume_name(name)?,
            &Vec::from_iter(boards.iter()),
        )
    })
}

/// Copies a template from one of `disks` to those of `boards` that lack it.
pub fn provide(
    client: &mut Client,
    view: &ClusterView,
    disks: &[(BoardId, Disk)],
    name: &VolumeName,
    boards: &[BoardId],
) -> Result<()> {
    let mut lacking = Vec::new();
    for &board in boards {
        let disk = disk_of(disks, board).ok_or_else(|| no_disk(view, board))?;
        lacking.extend(disk.template(name).is_none().then_some(board));
    }
    if lacking.is_empty() {
        return Ok(());
    }
    let template = find(disks, name)?;
    client.note(format!(
        "copying template {name} to {}",
        listed(&name_list(view, &lacking), "and")
    ));
    for (board, disk) in disks.iter().filter(|it| it.1.template(name).is_some()) {
        match fetch(client, *board, name, template) {
            Err(error) if error.code == Code::DiskFailed => {
                client.note(format!("template {name} is damaged on {}", disk.board));
            }
            image => {
                let target = ImportTarget::Template {
                    time: template.time,
                };
                return Import::whole(name, mib(template.bytes)?, target, &mut image?)
                    .run(client, view, &lacking);
            }
        }
    }
    Err(Code::Damaged.error(text!(
        "no board that answers has a good copy of template {name}: run `hearth image add {name} FILE`"
    )))
}

fn fetch(
    client: &mut Client,
    board: BoardId,
    name: &VolumeName,
    template: &TemplateInfo,
) -> Result<DiskImage> {
    let download = Download {
        name,
        copy: VolumeCopy {
            board,
            bytes: template.bytes,
        },
        dataset: Dataset::Template,
        base: None,
        mode: ExportMode::Verified,
    };
    let mut image = fill_temporary(template.bytes, |to| {
        download.run(client, Some(&to)).map(drop)
    })?;
    match summarize(client, &mut image)?.id == template.id {
        true => Ok(image),
        false => {
            Err(Code::StalePlan.error(format!("template {name} has changed meanwhile: try again")))
        }
    }
}
