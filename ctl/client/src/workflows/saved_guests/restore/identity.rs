//! A restored guest keeps the Ethernet addresses that it was saved with: its drivers have them in memory, and the
//! switch drops frames from any other. In a new cluster, whose addresses are derived from another ID, the guest's entry
//! in the cluster state therefore takes those of the file. The same goes for its firmware, its seed and its UUID.

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::Mac;
use cluster_proto::state::types::{Definition, SEED_SERIAL};
use hearth_pack::{digest, written};

use crate::cluster::images::upload_images;
use crate::cluster::submit::redefine;
use crate::cluster::words::listed;
use crate::operations::firmware::{BootImages, pins};
use crate::operations::lock::{addresses, read_or_rebuild};
use crate::plan::executor::refusal;
use crate::plan::loss::{Loss, LossKind};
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
        let boot = match self.boot_differences(view.state.definition(id)).is_empty() {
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

    fn boot_differences(&self, definition: &Definition) -> Vec<String> {
        self.boot
            .iter()
            .flat_map(|it| it.differences(definition))
            .collect()
    }

    /// Whether a guest has it, as far as the cluster state lists its NICs.
    pub fn is_of(&self, view: &ClusterView, id: GuestId) -> bool {
        let mut pairs = addresses(&view.state, id).into_iter().zip(&self.addresses);
        pairs.all(|(one, other)| one == *other)
            && self.boot_differences(view.state.definition(id)).is_empty()
    }

    /// What a guest loses by taking it. Fails if it is another guest's, or if a group's member would have to change.
    pub fn losses(&self, view: &ClusterView, id: GuestId) -> Result<Vec<Loss>> {
        let (state, name) = (&view.state, view.guest_name(id));
        let mut losses = address_losses(view, id, &self.addresses)?;
        let parts = self.boot_differences(state.newest_definition(id));
        let Some(boot) = self.boot.as_ref().filter(|_| !parts.is_empty()) else {
            return Ok(losses);
        };
        let mut others = state.all_definitions().filter(|it| it.0 != id);
        if let Some((other, _)) = others.find(|it| it.1.machine.uuid == boot.machine.uuid) {
            let why = format!(
                "the saved guest has the UUID of {}, not of {name}: it is not the same guest",
                view.guest_name(other)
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
    for (other, definition) in state.all_definitions().filter(|it| it.0 != id) {
        if let Some(taken) = definition.macs().find(|it| saved.contains(it)) {
            return Err(refusal(
                Code::Conflict,
                format!(
                    "the saved guest has the Ethernet address {}, which is that of {}, not of \
                     {name}: it is not the same guest",
                    written(&taken),
                    view.guest_name(other)
                ),
            ));
        }
    }
    let pairs = state.newest_definition(id).macs().zip(saved);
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

/// Gives a stopped guest this identity.
pub fn set(client: &mut Client, guest: GuestId, wanted: &Identity) -> Result<()> {
    let view = client.view()?;
    let Some(present) = view.state.guest(guest) else {
        return Ok(());
    };
    // Even the images that it has already may be lost, after a power cut.
    if let Some(boot) = &wanted.boot {
        let images = boot.images();
        upload_images(client, &view, present.into(), &Vec::from_iter(&images))?;
    }
    if wanted.is_of(&view, guest) {
        return Ok(());
    }
    let macs = wanted.addresses.iter().map(|it| Mac::new(*it));
    let macs: Result<Vec<_>, _> = macs.collect();
    let macs =
        macs.map_err(|_| Code::Damaged.error("the saved guest has an invalid Ethernet address"))?;
    redefine(client, &view, guest, |definition| {
        for (nic, mac) in definition.nics.iter_mut().zip(macs) {
            nic.mac = mac;
        }
        if let Some(boot) = &wanted.boot {
            (definition.kernel, definition.machine.uuid) =
                (digest(&boot.firmware).0, boot.machine.uuid);
            let mut disks = definition.volumes.iter_mut().filter(|it| !it.is_stored());
            if let Some(seed) = disks.find(|it| it.name == SEED_SERIAL) {
                seed.image = digest(&boot.seed).0;
            }
        }
    })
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
