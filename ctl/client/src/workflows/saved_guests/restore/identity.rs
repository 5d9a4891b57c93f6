//! A restored guest keeps the Ethernet addresses that it was saved with: its drivers have them in memory, and the
//! switch drops frames from any other. In a new cluster, whose addresses are derived from another ID, the guest's entry
//! in the cluster state therefore takes those of the file. The same goes for its firmware, its seed and its UUID.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Volume, VolumeKind, Wanted};
use hearth_pack::{digest, written};

use super::matching::device_spec;
use crate::cluster::connection::successor_name;
use crate::cluster::submit::submit;
use crate::cluster::words::listed;
use crate::operations::firmware::{BootImages, is_seed, pins};
use crate::operations::lock::{addresses, read_or_rebuild};
use crate::plan::executor::refusal;
use crate::plan::loss::{Loss, LossKind};
use crate::workflows::create::images::upload_images;
use crate::workflows::saved_guests::file::Contents;
use crate::{Client, ClusterView, Code, Error, Result};

/// What a guest takes from the file, besides its memory and its volumes.
pub struct Identity {
    addresses: Vec<[u8; 6]>,
    boot: Option<BootImages>,
}

impl Identity {
    pub fn saved(contents: &Contents) -> Self {
        Self {
            addresses: contents.devices.addresses.clone(),
            boot: contents.boot.clone(),
        }
    }

    /// What a guest would give up for this. Its images are read now, because boards drop those that no guest needs.
    pub fn replaced(&self, client: &mut Client, view: &ClusterView, id: GuestId) -> Result<Self> {
        let boot = match self.boot_differences(view, id).is_empty() {
            true => None,
            false => match BootImages::download(client, view, id) {
                Err(error) if error.code == Code::NotFound => None,
                downloaded => downloaded?,
            },
        };
        Ok(Self {
            addresses: addresses(&view.state, id),
            boot,
        })
    }

    fn boot_differences(&self, view: &ClusterView, id: GuestId) -> Vec<String> {
        self.boot
            .iter()
            .flat_map(|it| it.differences(&view.state, id))
            .collect()
    }

    /// Whether a guest has it, as far as the cluster state lists its NICs.
    pub fn is_of(&self, view: &ClusterView, id: GuestId) -> bool {
        let mut pairs = addresses(&view.state, id).into_iter().zip(&self.addresses);
        pairs.all(|(one, other)| one == *other) && self.boot_differences(view, id).is_empty()
    }

    /// What a guest loses by taking it. Fails if it is another guest's, or if a group's member would have to change.
    pub fn losses(&self, view: &ClusterView, id: GuestId) -> Result<Vec<Loss>> {
        let (state, name) = (&view.state, view.guest_name(id));
        let newest = state.successor(id).unwrap_or(id);
        let mut losses = address_losses(view, id, &self.addresses)?;
        let parts = self.boot_differences(view, newest);
        let Some(boot) = self.boot.as_ref().filter(|_| !parts.is_empty()) else {
            return Ok(losses);
        };
        let mut others = state.guests().filter(|it| it.0 != id && it.0 != newest);
        if let Some((.., other)) =
            others.find(|it| state.machine_options(it.0).uuid == boot.machine.uuid)
        {
            let why = format!(
                "the saved guest has the UUID of {}, not of {name}: it is not the same guest",
                other.spec.name
            );
            return Err(refusal(Code::Conflict, why));
        }
        let parts = listed(&parts, "and");
        if state.group_of(id).is_some() {
            return Err(member_cannot_take(&name, &parts));
        }
        let text = format!("guest {name} takes the {parts} that it was saved with");
        losses.push(Loss::new(LossKind::Firmware, &name, text));
        Ok(losses)
    }
}

/// One loss for each address that guest `id` would exchange for a `saved` one. Fails if another guest has one of those,
/// since the file is then probably that guest's, or if a group's member would need other addresses.
fn address_losses(view: &ClusterView, id: GuestId, saved: &[[u8; 6]]) -> Result<Vec<Loss>> {
    let (state, name) = (&view.state, view.guest_name(id));
    let newest = state.successor(id).unwrap_or(id);
    for (other, ..) in state.guests().filter(|it| it.0 != id && it.0 != newest) {
        if let Some(taken) = addresses(state, other).iter().find(|it| saved.contains(it)) {
            return Err(refusal(
                Code::Conflict,
                format!(
                    "the saved guest has the Ethernet address {}, which is that of {}, not of \
                     {name}: it is not the same guest",
                    written(taken),
                    view.guest_name(other)
                ),
            ));
        }
    }
    let pairs = addresses(state, newest).into_iter().zip(saved);
    let changed = pairs.filter(|(now, saved)| now != *saved);
    let loss = |(now, saved): ([u8; 6], &[u8; 6])| {
        let (now, saved) = (written(&now), written(saved));
        let text = format!(
            "guest {name} takes the Ethernet address that it was saved with: {now} -> {saved}"
        );
        Loss::new(LossKind::MacAddress, &name, text)
    };
    let losses: Vec<_> = changed.map(loss).collect();
    if !losses.is_empty() && state.group_of(id).is_some() {
        return Err(member_cannot_take(&name, "Ethernet addresses"));
    }
    Ok(losses)
}

fn member_cannot_take(name: &str, what: &str) -> Error {
    let why = format!(
        "{name} is a group's member, and cannot take the saved guest's {what}: restore the file to a [[guest]] with \
         the group's keys"
    );
    refusal(Code::Conflict, why)
}

/// Gives a stopped guest this identity, by replacing it with a guest that differs in nothing else.
pub fn set(client: &mut Client, guest: GuestId, wanted: &Identity) -> Result<()> {
    let view = client.view()?;
    let Some(present) = view.state.guest(guest) else {
        return Ok(());
    };
    // Even the images that it has already may be lost, after a power cut.
    if let Some(boot) = &wanted.boot {
        let images = boot.images();
        upload_images(client, &view, &present.spec, &Vec::from_iter(&images))?;
    }
    if wanted.is_of(&view, guest) {
        return Ok(());
    }
    let mut spec = present.spec.clone();
    let name = successor_name(&spec.name);
    if let Ok(leftover) = view.guest_named(&name) {
        submit(client, Operation::DeleteGuest { guest: leftover })?;
    }
    spec.mac = wanted.addresses.first().copied().unwrap_or_default();
    spec.wanted = Wanted::Stopped;
    let mut machine = view.state.machine_options(guest);
    if let Some(boot) = &wanted.boot {
        (spec.kernel, machine.uuid) = (digest(&boot.firmware).0, boot.machine.uuid);
    }
    spec.name = name.as_str().try_into().unwrap_or_default();
    let by = GuestId(submit(client, Operation::create_guest(spec, machine))?);
    let replaced = replace(client, &view, guest, by, wanted);
    if replaced.is_err() {
        // This may fail for the same reason; the next attempt then removes the leftover.
        let _ = submit(client, Operation::DeleteGuest { guest: by });
    }
    replaced
}

/// Gives `by` the disks and devices of `guest`, with the `wanted` seed and further addresses, and swaps it in.
fn replace(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    by: GuestId,
    wanted: &Identity,
) -> Result<()> {
    let volumes = view.state.volumes.iter().flatten();
    for volume in volumes.filter(|it| it.guest == guest) {
        // A local volume that has moved is still configured with its first board.
        let home = view.state.extensions[guest.at()].described_home;
        let home = home.filter(|_| volume.kind == VolumeKind::Local);
        let boot = wanted
            .boot
            .as_ref()
            .filter(|_| is_seed(&view.state, volume));
        let volume = Volume {
            image: boot.map_or(volume.image, |it| digest(&it.seed).0),
            guest: by,
            board: home.unwrap_or(volume.board),
            ..volume.clone()
        };
        submit(client, Operation::CreateVolume { volume })?;
    }
    let unknown =
        || Code::Unreachable.error("no board reports which devices the guest has: try again");
    let mut devices = device_spec(client, view, guest)?.ok_or_else(unknown)?;
    devices.cards = wanted.addresses.iter().skip(1).copied().collect();
    submit(client, Operation::Equip { guest: by, devices })?;
    let options = view.state.options[guest.at()].volumes.clone();
    if !options.is_empty() {
        submit(client, Operation::SetVolumeOptions { guest: by, options })?;
    }
    let configured = view.state.nic_addresses(guest);
    if configured.iter().any(Option::is_some) {
        let keep = Operation::SetAddresses {
            guest: by,
            addresses: configured.iter().cloned().collect(),
            replaces: Some(guest),
        };
        submit(client, keep)?;
    }
    let now = false;
    submit(client, Operation::Replace { guest, by, now }).map(drop)
}

/// Records a guest's identity in the lock, so that `hearth apply` does not change it back.
pub fn pin(client: &mut Client, id: GuestId) -> Result<()> {
    let view = client.view()?;
    let mut lock = read_or_rebuild(client, &view)?;
    lock.pin(&view.guest_name(id), &addresses(&view.state, id));
    lock.write(&client.config().path)?;
    pins::record(client, &view)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::Plan as _;
    use crate::fake::Fake;
    use crate::workflows::create::{CreateGuestRequest, plan_create};

    #[test]
    fn a_guest_takes_the_saved_firmware_seed_and_uuid_and_can_get_its_own_back() {
        let fake = Fake::example();
        let client = &mut fake.connect();
        crate::workflows::startup::wait_until_up(client, None).unwrap();
        fs::write(fake.folder.path().join("new.fd"), [1; 4096]).unwrap();
        let request = CreateGuestRequest {
            table: "[[guest]]\nname = 'nas'\nmemory = 16\nfirmware = 'new.fd'\ncloud = {}".into(),
            origin: fake.folder.path().join("nas.toml"),
            stopped: true,
            wait: None,
        };
        let id = GuestId(
            plan_create(client, &request)
                .unwrap()
                .execute(client)
                .unwrap()
                .number,
        );
        let machine = cluster_proto::manifest::MachineOptions::uefi([7; 16]);
        let boot = Some(BootImages {
            machine,
            firmware: vec![2; 50_000],
            seed: vec![3; 512],
        });
        let (saved, view) = (
            Identity {
                addresses: Vec::new(),
                boot,
            },
            client.view().unwrap(),
        );
        assert!(
            saved.losses(&view, id).unwrap()[0]
                .text
                .contains("firmware, cloud-init seed and UUID")
        );
        let own = saved.replaced(client, &view, id).unwrap();
        for identity in [saved, own] {
            set(client, id, &identity).unwrap();
            let view = client.view().unwrap();
            assert_eq!(
                BootImages::download(client, &view, id).unwrap(),
                identity.boot
            );
        }
    }
}
