//! A restored guest keeps the Ethernet addresses that it was saved with: its drivers have them in memory, and the
//! switch drops frames from any other. In a new cluster, whose addresses are derived from another ID, the guest's entry
//! in the cluster state therefore takes those of the file.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Volume, VolumeKind, Wanted};
use hearth_pack::written;

use super::matching::device_spec;
use crate::connection::successor_name;
use crate::lock::{addresses, read_or_rebuild};
use crate::planned::{Loss, LossKind, refusal};
use crate::submit::submit;
use crate::{Client, ClusterView, Code, Result};

/// One loss for each address that guest `id` would exchange for a `saved` one. Fails if another guest has one of those,
/// since the file is then probably that guest's, or if a group's member would need other addresses.
pub fn losses(view: &ClusterView, id: GuestId, saved: &[[u8; 6]]) -> Result<Vec<Loss>> {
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
        return Err(refusal(
            Code::Conflict,
            format!(
                "{name} is a group's member, and cannot take the saved guest's Ethernet \
                 addresses: restore the file to a [[guest]] with the group's keys"
            ),
        ));
    }
    Ok(losses)
}

/// Whether a guest has these addresses, as far as the cluster state lists its NICs.
pub fn has(view: &ClusterView, id: GuestId, wanted: &[[u8; 6]]) -> bool {
    let present = addresses(&view.state, id);
    present.iter().zip(wanted).all(|(one, other)| one == other)
}

/// Gives a stopped guest these addresses, by replacing it with a guest that differs in nothing else.
pub fn set(client: &mut Client, guest: GuestId, wanted: &[[u8; 6]]) -> Result<()> {
    let view = client.view()?;
    let (Some(present), Some((first, others))) = (view.state.guest(guest), wanted.split_first())
    else {
        return Ok(());
    };
    if has(&view, guest, wanted) {
        return Ok(());
    }
    let mut spec = present.spec.clone();
    let name = successor_name(&spec.name);
    if let Ok(leftover) = view.guest_named(&name) {
        submit(client, Operation::DeleteGuest { guest: leftover })?;
    }
    (spec.mac, spec.wanted) = (*first, Wanted::Stopped);
    spec.name = name.as_str().try_into().unwrap_or_default();
    let by = GuestId(submit(client, Operation::CreateGuest { spec })?);
    let replaced = replace(client, &view, guest, by, others);
    if replaced.is_err() {
        // This may fail for the same reason; the next attempt then removes the leftover.
        let _ = submit(client, Operation::DeleteGuest { guest: by });
    }
    replaced
}

/// Gives `by` the disks and devices of `guest`, with `addresses` for all NICs but the first, and swaps it in.
fn replace(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    by: GuestId,
    addresses: &[[u8; 6]],
) -> Result<()> {
    let volumes = view.state.volumes.iter().flatten();
    for volume in volumes.filter(|it| it.guest == guest) {
        // A local volume that has moved is still configured with its first board.
        let home = view.state.outfits[guest.at()].described_home;
        let home = home.filter(|_| volume.kind == VolumeKind::Local);
        let volume = Volume {
            guest: by,
            board: home.unwrap_or(volume.board),
            ..volume.clone()
        };
        submit(client, Operation::CreateVolume { volume })?;
    }
    let unknown =
        || Code::Unreachable.error("no board reports which devices the guest has: try again");
    let mut gear = device_spec(client, view, guest)?.ok_or_else(unknown)?;
    gear.cards = addresses.iter().copied().collect();
    submit(client, Operation::Equip { guest: by, gear })?;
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

/// Records a guest's addresses in the lock, so that `hearth apply` does not change them back.
pub fn pin(client: &mut Client, id: GuestId) -> Result<()> {
    let view = client.view()?;
    let mut lock = read_or_rebuild(client, &view)?;
    lock.pin(&view.guest_name(id), &addresses(&view.state, id));
    Ok(lock.write(&client.config().path)?)
}
