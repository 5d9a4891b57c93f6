//! Maps the guests of 0.3.0, each of which was spread over six tables and that of the volumes.
//!
//! A pending change was a second guest, its *successor*. That becomes a field of the guest, and frees its slot.

use alloc::boxed::Box;

use cluster_proto::guest_from_manifest;
use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::EVENTS;
use cluster_proto::manifest::{ImageNumber, Mac, ManifestView};
use cluster_proto::state::ClusterState;
use cluster_proto::state::types::{
    CopyBoards, Definition, DefinitionSlot, EventKind, Guest, GuestSettings, Nic, PendingChange,
    ReplicaPlan, Replicas, Volume, VolumeKind,
};
use cluster_proto::wire::codec::Malformed;

use super::{Pass, backups, old, require, transcode};

/// Ends the name of a successor, and of a guest that a tool had not finished. Configured names have no dot.
const UNFINISHED_SUFFIX: &str = ".next";

impl Pass {
    pub(super) fn map_guests<const B: usize, const G: usize, const D: usize>(
        self,
        old: &old::ClusterState,
        manifest: Option<&ManifestView<'_>>,
        state: &mut ClusterState<B, G, D>,
    ) -> Result<(), Malformed> {
        require(old.guests().all(|(id, ..)| id.at() < G) && old.volumes.all().count() <= D)?;
        // An empty slot keeps its epoch, so that its next guest repeats none.
        for id in (0..).map(GuestId).take(old.guest_slots().min(G)) {
            if self.writes {
                state.use_guest_slot(id);
                state.guests[id.at()].epoch = old.epoch(id);
            }
        }
        // A successor's definition takes the slot with the number of that guest, which is free too.
        for (id, ..) in old.guests().filter(|it| !old.is_successor(it.0)) {
            let guest = map_guest(old, id, state)?;
            let present = map_definition(old, id, manifest)?;
            let successor = old.successor(id).filter(|it| old.guest(*it).is_some());
            let pending = successor.map(|it| Ok((it, map_definition(old, it, None)?)));
            let pending = pending.transpose()?;
            if !self.writes {
                continue;
            }
            state.store_definition(guest.definition, id, &present);
            state.guests[id.at()].guest = Some(*guest);
            if let Some((successor, mut next)) = pending {
                state.follow_local_volumes(id, &mut next);
                let keeps_set = next.shares_volume(&present, VolumeKind::Replicated);
                let change = map_change(old, successor, &next, keeps_set)?;
                for volume in next.volumes.iter_mut().filter(|_| keeps_set) {
                    volume.complete_on = CopyBoards::new(old.additions[successor.at()].provided_on);
                }
                state.store_definition(change.definition, id, &next);
                state.guest_mut(id).ok_or(Malformed::Range)?.pending = Some(change);
            }
        }
        if self.writes {
            fill_in_runs(state);
            remove_unfinished(state);
            state.identify_inherited_volumes();
        }
        Ok(())
    }
}

#[inline(never)]
fn map_guest<const B: usize, const G: usize, const D: usize>(
    old: &old::ClusterState,
    id: GuestId,
    state: &ClusterState<B, G, D>,
) -> Result<Box<Guest>, Malformed> {
    let (guest, at) = (old.guest(id).ok_or(Malformed::Range)?, id.at());
    let (spec, outfit, options) = (&guest.spec, &old.outfits[at], &old.options[at]);
    let additions = &old.additions[at];
    let settings = GuestSettings {
        priority: spec.priority,
        apart: spec.apart,
        prefer_apart: options.prefer_apart,
        allowed: spec.allowed,
        wanted: transcode(&spec.wanted)?,
        stay: outfit.stay,
    };
    let (uid, slot) = (state.new_uid(&spec.name), DefinitionSlot { at: id.0 });
    Ok(Box::new(Guest {
        created_at: additions.life.created_at,
        manager: transcode(&options.manager)?,
        policy: transcode(&old.policies[at])?,
        after: transcode(&options.after)?,
        share: transcode(&guest.share)?,
        limits: transcode(&outfit.limits)?,
        wanted: transcode(&guest.wanted)?,
        phase: transcode(&guest.phase)?,
        owner: guest.owner,
        tenure: guest.tenure,
        has_run: additions.life.has_run,
        failures: guest.failures,
        reason: transcode(&guest.reason)?,
        origin: transcode(&guest.origin)?,
        shutdown: transcode(&options.shutdown)?,
        check: transcode(&old.checks[at])?,
        moving: transcode(&guest.moving)?,
        stays: guest.stays,
        stay: transcode(&guest.stay)?,
        moves: transcode(&outfit.moves)?,
        strain: transcode(&outfit.strain)?,
        protection: transcode(&outfit.shelter)?,
        replicas: transcode(&outfit.replicas)?,
        keeping: transcode(&additions.keeping)?,
        vacated: additions.vacated,
        backup: backups::map_record(&options.backup)?,
        ..Guest::new(uid, transcode(&spec.name)?, settings, slot)
    }))
}

fn map_change(
    old: &old::ClusterState,
    successor: GuestId,
    next: &Definition,
    keeps_set: bool,
) -> Result<PendingChange, Malformed> {
    let set: Replicas = transcode(&old.outfits[successor.at()].replicas)?;
    let plan = ReplicaPlan {
        boards: set.boards,
        first: set.first,
        rules: set.rules,
    };
    Ok(PendingChange {
        definition: DefinitionSlot { at: successor.0 },
        replicas: (!keeps_set && next.replicated().next().is_some()).then_some(plan),
    })
}

#[inline(never)]
fn map_definition(
    old: &old::ClusterState,
    id: GuestId,
    manifest: Option<&ManifestView<'_>>,
) -> Result<Box<Definition>, Malformed> {
    let spec = &old.guest(id).ok_or(Malformed::Range)?.spec;
    let (gear, options) = (old.device_spec(id), &old.options[id.at()]);
    let mut definition = Box::new(Definition {
        vcpus: spec.vcpus,
        kernel: spec.kernel,
        initrd: spec.initrd,
        command_line: transcode(&spec.command_line)?,
        machine: transcode(&options.machine)?,
        virtio_console: gear.is_some_and(|it| it.virtio_console),
        entropy: gear.is_none_or(|it| it.entropy),
        described_home: old.outfits[id.at()].described_home,
        ..Definition::new(spec.memory_mib)
    });
    let further = gear.into_iter().flat_map(|it| &it.cards);
    for mac in [&spec.mac]
        .into_iter()
        .chain(further)
        .filter(|it| **it != [0; 6])
    {
        let mac = Mac::new(*mac).map_err(|_| Malformed::Range)?;
        let pushed = definition.nics.push(Nic::from(mac));
        pushed.map_err(|_| Malformed::Range)?;
    }
    for (at, volume) in old.volumes_of(id).enumerate() {
        let mut new = Volume {
            size_mib: volume.size_mib,
            image: volume.image,
            ..Volume::new(
                transcode(&volume.name)?,
                transcode(&volume.kind)?,
                volume.board,
            )
        };
        new.overlay_mib = (!new.is_stored()).then(|| new.size_mib.saturating_add(new.size_mib % 2));
        if let Some(disk) = gear.and_then(|it| it.disks.get(at)) {
            (new.read_only, new.overlay_mib) = (disk.read_only, disk.overlay_mib);
            new.serial = transcode(&disk.serial)?;
        }
        // A group's placeholder stands for a volume on a disk.
        if new.image == [0; 32] && new.size_mib == 0 {
            new.overlay_mib = None;
        }
        if let Some(options) = options.volumes.get(at) {
            new.options = transcode(options)?;
        }
        definition.volumes.push(new).map_err(|_| Malformed::Range)?;
    }
    if let Some(manifest) = manifest {
        take_packaged_devices(&mut definition, &spec.name, gear, manifest);
    }
    for (at, nic) in definition.nics.iter_mut().enumerate() {
        let rules = gear.and_then(|it| it.rules.get(at));
        nic.rules = rules.map_or(Ok(Default::default()), transcode)?;
        nic.address = options.addresses.get(at).map_or(Ok(None), transcode)?;
    }
    require(definition.is_valid())?;
    Ok(definition)
}

/// A board of 0.3.0 started a guest as its package had it, as long as the state agreed with that. The state had no
/// `gear` in a cluster that 0.1.0 had founded, and listed a volume only once even if two disks read it.
#[inline(never)]
fn take_packaged_devices(
    definition: &mut Definition,
    name: &str,
    gear: Option<&old::settings::DeviceSpec>,
    manifest: &ManifestView<'_>,
) {
    let digest = |number: ImageNumber| Some(manifest.images().nth(number.0.into())?.digest.0);
    let Some(guest) = manifest.guests().find(|it| it.name.as_str() == name) else {
        return;
    };
    let Some(packaged) = &mut guest_from_manifest::definition(&guest, &digest) else {
        return;
    };
    let lacks_devices = gear.is_none_or(|it| {
        it.disks.len() == packaged.volumes.len() && it.disks.len() > definition.volumes.len()
    });
    if !lacks_devices || !is_same_guest(definition, packaged) {
        return;
    }
    for volume in &mut packaged.volumes {
        let own = definition.volumes.iter().find(|it| it.name == volume.name);
        volume.options = own.map(|it| it.options.clone()).unwrap_or_default();
    }
    definition.volumes.clone_from(&packaged.volumes);
    if gear.is_none() {
        definition.nics.clone_from(&packaged.nics);
        (definition.virtio_console, definition.entropy) =
            (packaged.virtio_console, packaged.entropy);
    }
}

/// Whether two definitions agree in all that 0.1.0 recorded.
fn is_same_guest(one: &Definition, other: &Definition) -> bool {
    fn recorded(it: &Volume) -> (&str, VolumeKind, BoardId, u32, [u8; 32]) {
        (&it.name, it.kind, it.board, it.size_mib, it.image)
    }
    let covers = |all: &Definition, some: &Definition| {
        let has = |volume| {
            all.volumes
                .iter()
                .any(|it| recorded(it) == recorded(volume))
        };
        some.volumes.iter().all(has)
    };
    (one.memory_mib, one.vcpus) == (other.memory_mib, other.vcpus)
        && (one.kernel, one.initrd) == (other.kernel, other.initrd)
        && one.command_line == other.command_line
        && one.machine.is_same_machine(&other.machine)
        && one.macs().next() == other.macs().next()
        && covers(one, other)
        && covers(other, one)
}

/// Records whether the guests from before version 9 have run, as 0.3.0 judged that by the events. In doubt one has, so
/// that its volumes are not created again.
fn fill_in_runs<const B: usize, const G: usize, const D: usize>(state: &mut ClusterState<B, G, D>) {
    for id in (0..).map(GuestId).take(state.guest_slots()) {
        let own = state.events.iter().filter(|it| it.guest == Some(id));
        let last = own
            .map(|it| it.what)
            .filter(|it| matches!(it, EventKind::Ran | EventKind::Created))
            .last();
        let may_be_forgotten = state.run_epoch(id).0 != 0 && state.events.len() == EVENTS;
        if let Some(guest) = state.guest_mut(id).filter(|it| it.created_at.0 == 0) {
            guest.has_run |= last.map_or(may_be_forgotten, |it| it == EventKind::Ran);
        }
    }
}

/// Removes the guests that an interrupted tool has left half made, as the next run of that tool would have. They have
/// never run, and the volumes that they name stay on their disks.
fn remove_unfinished<const B: usize, const G: usize, const D: usize>(
    state: &mut ClusterState<B, G, D>,
) {
    for id in (0..).map(GuestId).take(state.guest_slots()) {
        if state
            .guest(id)
            .is_some_and(|it| it.name.ends_with(UNFINISHED_SUFFIX))
        {
            state.forget_guest(id);
        }
    }
}
