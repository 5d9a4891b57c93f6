//! Whether a guest of the cluster is the one in a file, and which boards could have it go on.

use std::path::Path;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::ledger::types::{Class, Denied};
use cluster_proto::placement::verdict_in_class;
use el2_hyp::record::header::{Header, VERSIONS};
use el2_hyp::volume::Label;
use hearth_common::report::Failure;

use super::saved::Contents;
use super::session::Look;
use super::volumes::names_of;
use super::words;

/// Digests before those of disks.
const BEFORE_DISKS: usize = 2;

/// The class of the board on which a guest was saved.
pub fn class(header: &Header) -> Class {
    let identity = &header.identity;
    Class {
        // The upper half of the register is zero.
        processor: identity.midr as u32,
        features: identity.features(),
        gic: header.gic.number(),
        priorities: header.priority_registers,
        frequency: header.frequency,
        format: VERSIONS,
    }
}

/// Whether guest `id` is described as the one in the file at `path` was.
///
/// # Errors
/// What is not the same.
pub fn fits(look: &Look, id: GuestId, contents: &Contents, path: &Path) -> Result<(), Failure> {
    let Some(guest) = look.ledger.guest(id) else {
        return Err(Failure::Trouble("there is no such guest any more".into()));
    };
    let (spec, header) = (&guest.spec, &contents.header);
    let (name, path) = (&spec.name, path.display());
    let volumes = look.ledger.volumes.iter().flatten();
    let disks = volumes.filter(|it| it.guest == id);
    let mut disks: Vec<_> = disks.map(|disk| disk.image).collect();
    let own = contents.images.get(..BEFORE_DISKS).unwrap_or_default();
    let mut its = contents
        .images
        .get(BEFORE_DISKS..)
        .unwrap_or_default()
        .to_vec();
    // Which disk is in which slot is the board's to compare.
    disks.sort_unstable();
    its.sort_unstable();
    let volumes = names_of(&look.ledger, id);
    let ram_mib = header.ram >> 20;
    let what = if u16::from(header.vcpus) != spec.vcpus {
        format!("has {} vCPUs, and {name} has {}", header.vcpus, spec.vcpus)
    } else if ram_mib > spec.memory_mib.into() {
        format!(
            "has {ram_mib} MiB of memory, and {name} has {}",
            spec.memory_mib
        )
    } else if own != [spec.kernel, spec.initrd] {
        format!("was started from another kernel or initrd than {name} is")
    } else if !volumes
        .iter()
        .map(Label::as_str)
        .eq(contents.volumes.iter().map(|it| &it.name))
    {
        format!("has other volumes than {name}")
    } else if disks != its {
        format!("has other disks, or of other images, than {name}")
    } else {
        return Ok(());
    };
    Err(Failure::Trouble(format!(
        "the guest in {path} {what}: it is not the same guest"
    )))
}

/// Why the cluster does not have guest `id` go on from a file, of that class and on that board if one was named, and what to do.
pub fn refusal(
    look: &Look,
    id: GuestId,
    (class, to): (Class, Option<BoardId>),
    why: Denied,
) -> String {
    let name = look.guest_name(id);
    match why {
        Denied::Running => format!(
            "{name} runs, or is to: `hearth guest stop {name} --wait` stops it, and what it has in memory is lost then"
        ),
        Denied::NoBoard => {
            let asked = look
                .ledger
                .boards()
                .filter(|(board, entry)| !entry.witness && to.is_none_or(|to| to == *board));
            let judged = asked.map(|(board, _)| {
                let verdict = verdict_in_class(&look.ledger, id, &class, board);
                look.judgement(board, &verdict)
            });
            let judged: Vec<_> = judged.collect();
            format!(
                "no board can take {name} as it was saved: {}",
                judged.join("; ")
            )
        }
        other => words::denied(other).into(),
    }
}
