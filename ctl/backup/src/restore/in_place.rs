//! Gives a guest's volumes the contents of a backup, and keeps their present state as a snapshot.
//!
//! The guest keeps running until all has arrived on one board. That copy is then declared the one that counts, and the
//! others are resynced from it.

use hearth_client::executor::refusal;
use hearth_client::toolkit::snapshots::GuestVolumes;
use hearth_client::{Client, Code, Loss, LossKind, Result, Text, VolumeSize, lock};
use storage::VolumeName;

use super::blueprint::{Blueprint, PlannedVolume};
use super::patching::Patching;
use super::placement::Capacity;
use super::services::rejoin;
use super::{is_meant_to_run, resume, stop_for_restore};
use crate::stored::Stored;

/// A restore in place that has passed all checks.
pub struct InPlace {
    guest: GuestVolumes,
    /// The present sizes, which stay, since the copies on other boards cannot shrink.
    sizes: Vec<VolumeSize>,
    patching: Patching,
    /// The snapshot that keeps the present state.
    keep_as: VolumeName,
    /// What the plan says of the volumes that are not restored.
    remarks: Vec<Text>,
    /// The services that it has yet to return to, if an interrupted restore has created it.
    services: Vec<String>,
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
        let runs = guest.view.is_active(guest.guest);
        let current = match guest.current(None) {
            Err(error) if runs => return Err(error),
            Err(_) => return Ok(None),
            Ok(current) => current,
        };
        if state.pending(guest.guest).is_some() {
            let why = text!(
                "{0} has pending changes: run `hearth guest restart {0}` or `hearth guest revert {0}` first",
                guest.name
            );
            return Err(refusal(Code::Conflict, why));
        }
        let (board, keep_as) = (current.primary, guest.unused_name("before-restore"));
        guest.check_forceable(current)?;
        let mut sizes = Vec::new();
        for &volume in &own {
            let present = guest
                .disk(board)?
                .volume(&volume.name)
                .expect("the current copy has them all");
            if present.bytes < volume.stored.bytes {
                return Ok(None);
            }
            sizes.push(VolumeSize::new(&volume.name, Some(present.bytes)));
        }
        let sources = own.iter().map(|it| it.source.clone()).collect();
        let patching = Patching::check(client, stored, (&guest, board), sources, capacity)?;
        guest.check_new_snapshot(board, &keep_as)?;
        let mut remarks = vec![patching.step()];
        remarks.extend(shared.iter().map(|it| it.shared_text()));
        remarks.extend(has_newer_image.then(|| {
            text!(
                "{} keeps its present image, although the backup has another. --as restores both beside it",
                guest.name
            )
        }));
        let services = match state.backup_record(guest.guest).awaits_start {
            true => blueprint.services.clone(),
            false => Vec::new(),
        };
        Ok(Some(Self {
            services,
            guest,
            sizes,
            patching,
            keep_as,
            remarks,
        }))
    }

    pub fn name(&self) -> &str {
        &self.guest.name
    }

    pub fn steps(&self, backup: &str, may_start: bool) -> Vec<Text> {
        let name = self.name();
        let then = match (self.starts(), may_start) {
            (true, true) => "boots again",
            (true, false) => "is left stopped",
            (false, _) => "stays stopped",
        };
        let step = text!("{name} returns to {backup}, keeps its configuration, and {then}");
        [&[step], &self.remarks[..]].concat()
    }

    /// True if the guest is meant to run.
    pub fn starts(&self) -> bool {
        is_meant_to_run(&self.guest.view, self.guest.guest)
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
    pub fn run(&self, client: &mut Client) -> Result<Vec<String>> {
        let (name, patching) = (self.name(), &self.patching);
        let arrived = patching.send(client, name)?;
        let restored = stop_for_restore(client, name).and_then(|()| {
            client.uncancellable(|client| patching.roll_back(client, name, arrived, &self.keep_as))
        });
        if restored.is_err() && self.starts() {
            resume(client, name);
        }
        restored?;
        rejoin(client, name, &self.services);
        Ok(vec![format!("snapshot {}", self.keep_as)])
    }
}
