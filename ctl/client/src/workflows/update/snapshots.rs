//! The snapshots of updates. Each has its image's digest in its name, so the way back needs no other record, and is
//! there before anything has changed.

use data_encoding::{BASE32_DNSSEC, HEXLOWER};

use crate::operations::snapshots::{self, DeleteSnapshotRequest, GuestSnapshot, plan_delete};
use crate::{Client, Code, Loss, LossKind, Plan as _, Result, SnapshotName, VolumeSize};

/// The digest follows in Base32, since its hexadecimal form is too long for a name.
const PREFIX: &str = crate::operations::containers::UPDATE_SNAPSHOT_PREFIX;
const ALGORITHM: &str = "sha256:";
const DIGEST_BYTES: usize = 32;
/// Keeps what a new container wrote before its update went back.
pub(super) const FAILED: &str = "failed-update";

/// The name of the snapshot with the data that belongs to an image.
pub(super) fn name_for(digest: &str) -> Result<String> {
    let bytes = digest
        .strip_prefix(ALGORITHM)
        .and_then(|it| HEXLOWER.decode(it.as_bytes()).ok());
    let bytes =
        bytes.ok_or_else(|| Code::Damaged.error("the guest's settings have an invalid digest"))?;
    Ok(format!("{PREFIX}{}", BASE32_DNSSEC.encode(&bytes)))
}

fn digest_of(name: &str) -> Option<String> {
    let bytes = BASE32_DNSSEC
        .decode(name.strip_prefix(PREFIX)?.as_bytes())
        .ok()?;
    (bytes.len() == DIGEST_BYTES).then(|| format!("{ALGORITHM}{}", HEXLOWER.encode(&bytes)))
}

/// The snapshots that earlier updates of a guest have left, oldest first.
pub(super) struct EarlierSnapshots(Vec<GuestSnapshot>);

impl EarlierSnapshots {
    pub fn list(client: &mut Client, guest: &str) -> Result<Self> {
        let mut all = snapshots::list(client, guest)?.snapshots;
        all.retain(|it| it.name == FAILED || digest_of(&it.name).is_some());
        Ok(Self(all))
    }

    /// The digest of the image before the last update.
    pub fn previous_digest(&self) -> Option<String> {
        self.0.iter().rev().find_map(|it| digest_of(&it.name))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|it| it.name.as_str())
    }

    pub fn losses(&self, client: &Client, guest: &str) -> impl Iterator<Item = Loss> {
        self.0.iter().map(move |it| {
            let text = format!(
                "the snapshot that an update took of {} at {} is deleted",
                VolumeSize::list(&it.volumes),
                client.clock.format(it.time.saturating_mul(1000))
            );
            Loss {
                snapshots: vec![SnapshotName {
                    name: it.name.clone(),
                    id: it.id,
                }],
                ..Loss::new(LossKind::Snapshot, guest, text).of(&it.volumes)
            }
        })
    }
}

pub(super) fn delete(client: &mut Client, guest: &str, snapshot: &str) -> Result<()> {
    let request = DeleteSnapshotRequest {
        guest: guest.into(),
        snapshot: snapshot.into(),
    };
    plan_delete(client, &request)?.execute(client).map(drop)
}

/// Like [`delete`], but a failure is only a note.
pub(super) fn discard(client: &mut Client, guest: &str, snapshot: &str) {
    if let Err(why) = client.uncancellable(|client| delete(client, guest, snapshot)) {
        client.note(text!(
            "{why}. `hearth guest snapshot {guest} {snapshot} --delete` frees its space"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::volumes::volume_name;

    #[test]
    fn a_name_holds_a_whole_digest() {
        let digest = format!("sha256:{}", "0f1e".repeat(16));
        let name = name_for(&digest).unwrap();
        assert!(volume_name(&name).is_ok(), "{name}");
        assert_eq!(digest_of(&name), Some(digest));
        assert_eq!(digest_of("pre-update-20270101"), None);
    }
}
