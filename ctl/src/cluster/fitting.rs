//! Whether a guest of the cluster is the one in a file, and which boards could have it go on.

use std::fmt::Display;
use std::path::Path;

use cluster_proto::from_manifest::usual_gear;
use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::ledger::types::{Class, Denied, DiskGear, Gear, GuestSpec, VolumeKind};
use cluster_proto::placement::{Verdict, verdict_in_class};
use el2_hyp::device::virtio::DeviceId;
use el2_hyp::device::virtio::block::Serial;
use el2_hyp::record::header::{Header, VERSIONS};
use el2_hyp::volume::table::UNIT_SECTORS;
use hearth_common::report::Failure;
use hearth_pack::{FullLedger, Size};

use super::saved::Contents;
use super::saved::devices::Disk;
use super::session::{Look, Session};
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

/// What a guest has beyond its entry in the cluster state.
///
/// # Errors
/// The way to the boards is broken.
pub fn gear(session: &mut Session, look: &Look, id: GuestId) -> Result<Gear, Failure> {
    if let Some(gear) = look.ledger.gear(id) {
        return Ok(gear.clone());
    }
    let volumes = look.ledger.volumes.iter().flatten();
    let usual = || usual_gear(volumes.filter(|it| it.guest == id));
    Ok(session.gear(look.source, id)?.unwrap_or_else(usual))
}

/// Checks that guest `id` can take the file at `path` once it is stopped, and returns the file's disks with the serials
/// that the guest has now. Its name, its disks' serials and its Ethernet addresses may differ from the file's.
///
/// # Errors
/// Everything else that differs.
pub fn fits(
    session: &mut Session,
    look: &Look,
    id: GuestId,
    (contents, path): (&Contents, &Path),
) -> Result<Vec<Disk>, Failure> {
    // A change that waits for the guest's next start takes effect when it stops.
    let pending = look.ledger.successor(id);
    let newest = pending.unwrap_or(id);
    let Some(guest) = look.ledger.guest(newest) else {
        return Err(Failure::Trouble("there is no such guest any more".into()));
    };
    let gear = gear(session, look, newest)?;
    let mut differences = machine_differences(&guest.spec, &gear, contents);
    differences.extend(disk_differences(&look.ledger, newest, &gear, contents));
    if !differences.is_empty() {
        let pending = pending.map_or("", |_| ", with the change that waits for its next start");
        return Err(Failure::Trouble(format!(
            "the guest in {} differs from {}{pending}, so it is not the same guest: {}. Nothing was changed",
            path.display(),
            look.guest_name(id),
            differences.join("; ")
        )));
    }
    let renamed = |(saved, present): (&Disk, &DiskGear)| Disk {
        serial: Serial::new(&present.serial),
        ..saved.clone()
    };
    let disks = contents.devices.disks.iter().zip(&gear.disks);
    Ok(disks.map(renamed).collect())
}

fn differ<T: PartialEq + Display>(what: &str, saved: T, present: T) -> Option<String> {
    (saved != present).then(|| format!("{what} is {saved} in the file and {present} now"))
}

/// How everything but the disks differs.
fn machine_differences(spec: &GuestSpec, gear: &Gear, contents: &Contents) -> Vec<String> {
    let header = &contents.header;
    let overlays: u32 = gear.disks.iter().filter_map(|it| it.overlay_mib).sum();
    let memory = u64::from(spec.memory_mib.saturating_sub(overlays)) << 20;
    let nics = usize::from(spec.mac != [0; 6]) + gear.cards.len();
    let has = |device| header.slots.contains(&device);
    let image = |at, present, what| {
        (contents.images.get(at) != Some(present))
            .then(|| format!("it was started from another {what}"))
    };
    let differences = [
        differ("`vcpus`", header.vcpus.into(), spec.vcpus),
        differ(
            "`memory`",
            Size(header.ram).to_string(),
            Size(memory).to_string(),
        ),
        image(0, &spec.kernel, "kernel"),
        image(1, &spec.initrd, "initrd"),
        differ("the number of NICs", contents.devices.addresses.len(), nics),
        differ(
            "`virtio_console`",
            has(DeviceId::Console),
            gear.virtio_console,
        ),
        differ("`entropy`", has(DeviceId::Entropy), gear.entropy),
    ];
    differences.into_iter().flatten().collect()
}

/// How the disks differ.
fn disk_differences(
    ledger: &FullLedger,
    id: GuestId,
    gear: &Gear,
    contents: &Contents,
) -> Vec<String> {
    let list = |names: Vec<String>| format!("[{}]", names.join(", "));
    let saved = contents.volumes.iter().map(|it| it.name.clone());
    let present = names_of(ledger, id).into_iter().map(|it| it.to_string());
    let disks = &contents.devices.disks;
    let mut differences = vec![
        differ("the number of disks", disks.len(), gear.disks.len()),
        differ(
            "the list of volumes",
            list(saved.collect()),
            list(present.collect()),
        ),
    ];
    let volumes = ledger.volumes.iter().flatten().filter(|it| it.guest == id);
    for (at, ((saved, present), volume)) in disks.iter().zip(&gear.disks).zip(volumes).enumerate() {
        let disk = format!("disk {}", present.serial);
        differences.push(differ(
            &format!("`read_only` of {disk}"),
            saved.read_only,
            present.read_only,
        ));
        if contents.images.get(BEFORE_DISKS + at) != Some(&volume.image) {
            differences.push(Some(format!("{disk} was made from another image")));
        } else if volume.kind == VolumeKind::Ephemeral {
            let mib = saved.sectors.div_ceil(UNIT_SECTORS);
            differences.push(differ(
                &format!("`size` of {disk}"),
                mib,
                volume.size_mib.into(),
            ));
        }
    }
    differences.into_iter().flatten().collect()
}

/// Checks that a board can take the guest as it was saved, before the guest is stopped for that.
///
/// # Errors
/// What keeps it from each board.
pub fn has_board(
    look: &Look,
    id: GuestId,
    (class, to): (Class, Option<BoardId>),
) -> Result<(), Failure> {
    let mut boards = look
        .ledger
        .boards()
        .map(|it| it.0)
        .filter(|it| to.is_none_or(|to| to == *it));
    // Too few cores are an obstacle only until the restore has raised the cluster's version.
    let can = |board| {
        let verdict = verdict_in_class(&look.ledger, id, &class, board);
        matches!(verdict, Verdict::Fits { .. } | Verdict::Cores { .. })
    };
    match boards.any(can) {
        true => Ok(()),
        false => Err(Failure::Trouble(refusal(
            look,
            id,
            (class, to),
            Denied::NoBoard,
        ))),
    }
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
