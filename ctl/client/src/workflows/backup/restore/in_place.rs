//! Gives a guest's volumes the contents of a backup, and keeps their present state as a snapshot.
//!
//! The guest keeps running until all has arrived on one board. That copy is then declared the one that counts, and the
//! others are resynced from it. A board before version 9 cannot [patch](super::patching), so it gets whole volumes
//! beside the guest's, and exchanges them one by one.

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::{Operation, Wanted};
use cluster_proto::wire::frame::VERSION_9;
use storage::VolumeName;

use super::blueprint::{Blueprint, PlannedVolume};
use super::patching::Patching;
use super::placement::Capacity;
use super::transfer::{Displaced, Imported, Transfer};
use super::{resume, stop};
use crate::cluster::submit::submit;
use crate::operations::lock;
use crate::operations::snapshots::copies::GuestVolumes;
use crate::operations::snapshots::take::{check_not_started, take};
use crate::operations::volumes::cleanup::clean_up;
use crate::operations::volumes::disks::disk_of;
use crate::plan::executor::{refusal, stale_plan};
use crate::workflows::backup::stored::Stored;
use crate::{Client, Code, Loss, LossKind, Result, VolumeSize};

/// A restore in place that has passed all checks.
pub struct InPlace {
    guest: GuestVolumes,
    /// The board that gets the volumes.
    board: BoardId,
    /// The present sizes, which stay, since the copies on other boards cannot shrink.
    sizes: Vec<VolumeSize>,
    /// `None` for a board that gets whole `volumes` instead.
    patching: Option<Patching>,
    volumes: Vec<Transfer>,
    /// The snapshot that keeps the present state.
    keep_as: VolumeName,
    /// What the plan says of the volumes that are not restored.
    remarks: Vec<String>,
}

impl InPlace {
    /// Returns `None` if the guest of that name is another machine, or has no current copy of the backup's volumes.
    pub fn check(
        client: &mut Client,
        stored: &Stored,
        blueprint: &Blueprint,
        capacity: &mut Capacity,
    ) -> Result<Option<Self>> {
        let guest = GuestVolumes::query(client, blueprint.name())?;
        let state = &guest.view.state;
        let (nics, macs) = (&blueprint.guest.nics, lock::addresses(state, guest.guest));
        // It may have gained or lost NICs since.
        let has_nic = nics.iter().any(|it| macs.contains(&it.mac.octets()));
        let is_same_machine = state.machine_options(guest.guest).uuid
            == blueprint.guest.machine.uuid
            && (has_nic || nics.is_empty() || macs.is_empty());
        let volumes = blueprint.volumes.iter();
        // A container's image belongs to its configuration, which it keeps.
        let is_former_image = |it: &&PlannedVolume| {
            blueprint.is_container_image(&it.name) && !guest.volumes.contains(&it.name)
        };
        let has_newer_image = volumes
            .clone()
            .any(|it| is_former_image(&it) && !it.stored.shared);
        let volumes = volumes.filter(|it| it.stored.shared || !is_former_image(it));
        let (shared, own): (Vec<_>, Vec<_>) = volumes.partition(|it| it.stored.shared);
        if !is_same_machine
            || own.is_empty()
            || !own.iter().all(|it| guest.volumes.contains(&it.name))
        {
            return Ok(None);
        }
        // A guest that waits for its fenced board may do so for ever, and its backup is the way out.
        let runs = guest.view.is_owned(guest.guest) && !state.awaits_board(guest.guest);
        let current = match guest.current(None) {
            Err(error) if error.code == Code::Unsupported || runs => {
                return Err(error);
            }
            Err(_) => return Ok(None),
            Ok(current) => current,
        };
        if state.successor(guest.guest).is_some() {
            let why = format!(
                "{0} has pending changes: run `hearth guest restart {0}` or `hearth guest revert {0}` first",
                guest.name
            );
            return Err(refusal(Code::Conflict, why));
        }
        let (board, keep_as) = (current.primary, guest.unused_name("before-restore"));
        guest.check_forceable(current)?;
        guest.check_new_snapshot(board, &keep_as)?;
        let can_patch = guest.view.supports(board, VERSION_9);
        let (mut volumes, mut taken, mut sizes) = (Vec::new(), Vec::new(), Vec::new());
        for &volume in &own {
            let present = guest
                .disk(board)?
                .volume(&volume.name)
                .expect("the current copy has them all");
            if present.bytes < volume.stored.bytes {
                return Ok(None);
            }
            sizes.push(VolumeSize::new(&volume.name, Some(present.bytes)));
            if can_patch {
                continue;
            }
            let mut planned = volume.clone();
            planned.is_thin = present.thin;
            planned.stored.bytes = present.bytes;
            let cost = capacity.fit(|capacity| {
                let disk = disk_of(&capacity.disks, board).unwrap_or(guest.disk(board)?);
                let cost = capacity.bases.cost(&planned, board)?;
                let purpose = "beside the guest's present volumes, which are kept";
                disk.check_space(cost.bytes, purpose).map(|()| cost)
            })?;
            capacity.reserve(board, &planned, cost.bytes);
            planned.stored.bytes = volume.stored.bytes;
            volumes.push(Transfer {
                volume: planned,
                bytes: present.bytes,
                boards: vec![board],
                displaces: Some(Displaced::new(&volume.name, capacity, &mut taken)),
                base: cost.base,
            });
        }
        let sources = own.iter().map(|it| it.source.clone()).collect();
        let patching = can_patch
            .then(|| Patching::check(client, stored, (&guest, board), sources, capacity))
            .transpose()?;
        let mut remarks = Vec::from_iter(patching.iter().map(Patching::step));
        remarks.extend(shared.iter().map(|it| it.shared_text()));
        remarks.extend(has_newer_image.then(|| {
            format!(
                "{} keeps its present image, although the backup has another. --as restores both beside it",
                guest.name
            )
        }));
        Ok(Some(Self {
            guest,
            board,
            sizes,
            patching,
            volumes,
            keep_as,
            remarks,
        }))
    }

    pub fn name(&self) -> &str {
        &self.guest.name
    }

    pub fn steps(&self, backup: &str) -> Vec<String> {
        let name = self.name();
        let then = if self.starts() {
            "boots again"
        } else {
            "stays stopped"
        };
        let step = format!("{name} returns to {backup}, keeps its configuration, and {then}");
        [&[step], &self.remarks[..]].concat()
    }

    /// True if the guest is meant to run.
    pub fn starts(&self) -> bool {
        let guest = self.guest.view.state.guest(self.guest.guest);
        guest.is_some_and(|it| it.wanted == Wanted::Running)
    }

    pub fn losses(&self) -> Vec<Loss> {
        let (view, guest, name) = (&self.guest.view, self.guest.guest, self.name());
        let text = format!(
            "what {name} has written to {} since the backup is rolled back, and kept as snapshot {}",
            VolumeSize::list(&self.sizes),
            self.keep_as
        );
        let mut losses = Vec::from_iter(view.is_owned(guest).then(|| Loss::memory(view, guest)));
        losses.push(Loss::new(LossKind::Rollback, name, text).of(&self.sizes));
        losses
    }

    /// Restores the volumes, and leaves the guest stopped. Returns what keeps its former state.
    pub fn run(&self, client: &mut Client, stored: &Stored) -> Result<Vec<String>> {
        match &self.patching {
            Some(patching) => self.patch(client, patching)?,
            None => self.replace_volumes(client, stored)?,
        }
        Ok(vec![format!("snapshot {}", self.keep_as)])
    }

    fn patch(&self, client: &mut Client, patching: &Patching) -> Result<()> {
        let name = self.name();
        let arrived = patching.send(client, name)?;
        if self.starts() {
            client.step(format!("stopping {name}"));
        }
        let restored = stop(client, name).and_then(|()| {
            client.uncancellable(|client| patching.roll_back(client, name, arrived, &self.keep_as))
        });
        if restored.is_err() && self.starts() {
            resume(client, name);
        }
        restored
    }

    fn replace_volumes(&self, client: &mut Client, stored: &Stored) -> Result<()> {
        let (view, name) = (&self.guest.view, self.name());
        let (mut imported, mut has_stopped) = (Imported::default(), false);
        let prepared = self
            .volumes
            .iter()
            .try_for_each(|it| imported.import(client, stored, it))
            .and_then(|()| {
                has_stopped = true;
                client.step(format!("stopping {name}"));
                stop(client, name)
            })
            .and_then(|()| self.keep_present_state(client));
        if let Err(error) = prepared {
            imported.remove(client, view);
            if has_stopped && self.starts() {
                resume(client, name);
            }
            return Err(error);
        }
        client.uncancellable(|client| self.exchange_all(client))
    }

    /// Makes the board's copy the one that counts, and takes the snapshot there.
    fn keep_present_state(&self, client: &mut Client) -> Result<()> {
        let guest = GuestVolumes::query(client, self.name())?;
        let mut current = guest.current(None)?;
        let is_current = current.targets.has(self.board)
            || guest.view.state.in_sync(guest.guest).has(self.board);
        if guest.view.is_owned(guest.guest) || !is_current {
            return Err(stale_plan(
                "the guest's current copy is now on another board",
            ));
        }
        guest.check_forceable(current)?;
        let board = self.board;
        if guest.view.state.replicas(guest.guest).is_some() {
            let guest = guest.guest;
            submit(client, Operation::Force { guest, board })?;
        }
        current.primary = board;
        if !current.targets.has(board) {
            current.targets = BoardSet::of(board);
        }
        take(client, &guest, current, &self.keep_as, true)?;
        check_not_started(client, &guest)
    }

    fn exchange_all(&self, client: &mut Client) -> Result<()> {
        let (view, name, kept) = (&self.guest.view, self.name(), &self.keep_as);
        let exchanges = self.volumes.iter();
        let exchanges = exchanges.filter_map(|it| Some((&it.volume, it.displaces.as_ref()?)));
        for (volume, displaced) in exchanges.clone() {
            displaced.exchange(client, view, &volume.name, self.board).map_err(|error| {
                error.map_message(|why| format!(
                    "{why}. Only some volumes of {name} may be restored, so it stays stopped: repeat the restore, or \
                     undo it with `hearth guest rollback {name} {kept}`"
                ))
            })?;
        }
        // The snapshot has their contents.
        let displaced: Vec<_> = exchanges.map(|it| it.1.kept_as.clone()).collect();
        clean_up(client, view, &displaced, self.board);
        Ok(())
    }
}
