//! Checks that a saved guest matches a guest of the cluster, and that some board can resume it.

use std::fmt::Display;
use std::path::Path;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::{Verdict, verdict_in_class};
use cluster_proto::state::types::{BootMethod, Class, Definition, Denied, VolumeKind};
use el2_hyp::device::virtio::DeviceId;
use el2_hyp::device::virtio::block::Serial;
use el2_hyp::record::header::{Header, VERSIONS};
use hearth_pack::Size;

use crate::cluster::words;
use crate::operations::firmware::is_seed;
use crate::operations::replicas::{names_in, verdict_text};
use crate::operations::volumes::disks::hosts;
use crate::workflows::saved_guests::file::Contents;
use crate::workflows::saved_guests::file::devices::SavedDisk;
use crate::{ClusterView, Code, Result, Text};

/// The cluster state has the sizes of disks in whole MiB, and a record in sectors of 512 bytes.
pub const SECTORS_PER_MIB: u64 = 2048;

/// A record lists the digests of the kernel and the initrd, and then those of the disks.
const FIRST_DISK_DIGEST: usize = 2;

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

/// Checks that guest `id` can take the file at `path` once it is stopped, and returns the file's disks with the serials
/// that the guest has now. Its name, its disks' serials and its `Identity` may differ from the file's.
pub fn check_matches(
    view: &ClusterView,
    id: GuestId,
    contents: &Contents,
    path: &Path,
) -> Result<Vec<SavedDisk>> {
    // A change that waits for the guest's next start takes effect when it stops.
    let (pending, newest) = (view.state.pending(id), view.state.newest_definition(id));
    let mut differences = basic_differences(newest, contents);
    differences.extend(device_differences(newest, contents));
    differences.extend(disk_differences(newest, contents));
    if !differences.is_empty() {
        let pending = pending.map_or("", |_| ", with the change that waits for its next start");
        return Err(Code::Conflict.error(format!(
            "the guest in {} differs from {}{pending}, so it is not the same guest: {}. \
             Nothing was changed",
            path.display(),
            view.guest_name(id),
            differences.join("; ")
        )));
    }
    let mut disks = contents.devices.disks.clone();
    for (saved, present) in disks.iter_mut().zip(&newest.volumes) {
        saved.serial = Serial::new(&present.serial);
    }
    Ok(disks)
}

fn difference<T: PartialEq + Display>(what: &str, saved: T, present: T) -> Option<String> {
    (saved != present).then(|| format!("{what} is {saved} in the file and {present} now"))
}

/// How vCPUs, images and the list of volumes differ.
fn basic_differences(definition: &Definition, contents: &Contents) -> Vec<String> {
    let image = |at: usize, present: &[u8; 32], what: &str| {
        let differs = contents.images.get(at) != Some(present);
        differs.then(|| format!("it was started from another {what}"))
    };
    let list = |names: Vec<String>| format!("[{}]", names.join(", "));
    let saved = list(contents.volumes.iter().map(|it| it.name.clone()).collect());
    let present = list(
        names_in(definition)
            .iter()
            .map(ToString::to_string)
            .collect(),
    );
    let differences = [
        difference("`vcpus`", contents.header.vcpus.into(), definition.vcpus),
        image(0, &definition.kernel, "kernel").filter(|_| contents.boot.is_none()),
        image(1, &definition.initrd, "initrd"),
        difference("the list of volumes", saved, present),
    ];
    differences.into_iter().flatten().collect()
}

/// How memory and devices differ.
fn device_differences(definition: &Definition, contents: &Contents) -> Vec<String> {
    let (header, saved) = (&contents.header, &contents.devices);
    let (machine, memory_mib) = (definition.machine, definition.ram_mib());
    let [ram, memory] = [header.ram, u64::from(memory_mib) << 20].map(|it| Size(it).to_string());
    let nics = definition.nics.len();
    let (profile, disks) = (&header.profile, definition.volumes.len());
    let has = |device| header.slots.contains(&device);
    let (has_firmware, has_console) = (machine.has_firmware(), definition.virtio_console);
    let has_acpi = machine.boot == BootMethod::UefiAcpi;
    let has_pci = machine.bus.is_pci();
    // Only a guest with firmware is saved with its options.
    let vacant = contents.boot.as_ref().map(|it| it.machine.bus.vacant());
    let differences = [
        difference("`memory`", ram, memory),
        difference("the number of NICs", saved.addresses.len(), nics),
        difference("the number of disks", saved.disks.len(), disks),
        difference("`virtio_console`", has(DeviceId::Console), has_console),
        difference("`entropy`", has(DeviceId::Entropy), definition.entropy),
        difference("starting by firmware", profile.has_firmware, has_firmware),
        difference("`acpi`", profile.has_acpi, has_acpi),
        difference("`virtio = \"pci\"`", profile.has_pci, has_pci),
        vacant
            .filter(|it| *it != machine.bus.vacant())
            .map(|_| "its devices have other `pci` numbers".into()),
        difference("`agent`", has(DeviceId::AgentPort), machine.has_agent_port),
    ];
    differences.into_iter().flatten().collect()
}

/// How each saved disk differs from the guest's disk at the same position.
fn disk_differences(definition: &Definition, contents: &Contents) -> Vec<String> {
    let disks = &contents.devices.disks;
    let mut differences = Vec::new();
    for (at, (saved, volume)) in disks.iter().zip(&definition.volumes).enumerate() {
        let disk = format!("disk {}", volume.serial);
        let key = format!("`read_only` of {disk}");
        differences.push(difference(&key, saved.read_only, volume.read_only));
        if contents.images.get(FIRST_DISK_DIGEST + at) != Some(&volume.image)
            && !(is_seed(definition, volume) && saved.serial == Serial::new(&volume.serial))
        {
            differences.push(Some(format!("{disk} was made from another image")));
        } else if volume.kind == VolumeKind::Ephemeral {
            let mib = saved.sectors.div_ceil(SECTORS_PER_MIB);
            let key = format!("`size` of {disk}");
            differences.push(difference(&key, mib, volume.size_mib.into()));
        }
    }
    differences.into_iter().flatten().collect()
}

/// Checks that a board can take the guest as it was saved, before the guest is stopped for that.
pub fn check_placeable(
    view: &ClusterView,
    id: GuestId,
    class: Class,
    to: Option<BoardId>,
) -> Result<()> {
    let mut boards = view
        .state
        .boards()
        .map(|it| it.0)
        .filter(|it| to.is_none_or(|to| to == *it));
    // Too few cores are an obstacle only until the restore has raised the cluster's version.
    let can = |board| {
        let verdict = verdict_in_class(&view.state, id, &class, board);
        matches!(verdict, Verdict::Fits { .. })
    };
    match boards.any(can) {
        true => Ok(()),
        false => Err(Code::Refused.error(refusal(view, id, class, to, Denied::NoBoard))),
    }
}

/// What keeps the saved guest from the board `to`, or from each one.
pub fn verdicts(
    view: &ClusterView,
    id: GuestId,
    class: &Class,
    to: Option<BoardId>,
) -> Vec<(BoardId, Verdict)> {
    let mut asked = hosts(view);
    asked.retain(|it| to.is_none_or(|to| to == *it));
    let judge = |it| (it, verdict_in_class(&view.state, id, class, it));
    asked.into_iter().map(judge).collect()
}

/// Explains why the cluster refuses to restore guest `id`, which was saved on a board of `class`.
pub fn refusal(
    view: &ClusterView,
    id: GuestId,
    class: Class,
    to: Option<BoardId>,
    why: Denied,
) -> Text {
    let name = view.guest_name(id);
    match why {
        Denied::Running => text!(
            "{name} runs, or is about to: `hearth guest stop {name} --wait` stops it, \
             and its memory is lost"
        ),
        Denied::NoBoard => {
            let verdicts = verdicts(view, id, &class, to).into_iter();
            let verdicts = Vec::from_iter(verdicts.map(|it| verdict_text(view, id, it.0, &it.1)));
            text!(
                "no board can take {name} as it was saved: {}",
                Text::join(verdicts, "; ")
            )
        }
        Denied::NoData => {
            text!("its board has yet to create the volumes of {name}: see `hearth why {name}`")
        }
        other => words::denied(other),
    }
}
