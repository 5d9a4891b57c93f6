//! Encodes a manifest in the lowest version that can express it, as releases up to 0.3.0 did. The result is only
//! hashed, and never stored.

use alloc::vec;
use alloc::vec::Vec;

use cluster_proto::manifest::{
    Board, ConsoleMode, Envelope, Guest, MAX_MANIFEST_BYTES, MachineOptions, Protection,
};
use cluster_proto::state::types::GuestPolicy;
use cluster_proto::wire::codec::{Wire, Writer};
use serde::Serialize;

use super::read::IMPLIED_REJOIN_GRACE_MS;
use super::records::{
    BoardRecord, Extension, GuestRecord, ImageRecord, RulesRecord, SummaryRecord,
};
use super::{
    Contents, FIRST, WITH_EXTENSION, WITH_POLICIES, WITH_PROTECTION, WITH_RULES, WITH_STAYS,
    WITH_UNUSED,
};

/// The most guests, and disks of a guest, in a manifest without the extension.
const MAX_PLAIN_GUESTS: usize = 64;
const MAX_PLAIN_DISKS: usize = 4;

pub fn write(contents: &Contents) -> Option<Vec<u8>> {
    let version = contents.lowest_version();
    let mut buffer = vec![0; MAX_MANIFEST_BYTES];
    let to = &mut Writer::new(&mut buffer);
    contents.put_lists(to)?;
    let stays = contents.set(|it| it.stay);
    let snapshots = contents.set(|it| it.protect == Protection::Snapshot);
    let memory = contents.set(|it| it.protect == Protection::Memory);
    match version {
        WITH_STAYS => put(&stays, to)?,
        WITH_PROTECTION => put(&[stays, snapshots, memory], to)?,
        WITH_EXTENSION.. => contents.put_extension(to)?,
        _ => {}
    }
    if version == WITH_POLICIES {
        contents.summary.rejoin_grace_ms.put(to).ok()?;
        contents.summary.is_cluster_of_one.put(to).ok()?;
        for policy in &contents.policies {
            policy.put(to).ok()?;
        }
    }
    for record in contents.rules() {
        put(&record, to)?;
    }
    let records = to.bytes();
    Some([&Envelope { version, records }.head()[..], records].concat())
}

fn put(record: &impl Serialize, to: &mut Writer<'_>) -> Option<()> {
    let bytes = postcard::to_vec(record).ok()?;
    to.put(&bytes).ok()
}

fn put_wire_list(items: &[impl Wire], to: &mut Writer<'_>) -> Option<()> {
    u8::try_from(items.len()).ok()?.put(to).ok()?;
    items.iter().try_for_each(|it| it.put(to).ok())
}

impl Contents {
    fn lowest_version(&self) -> u32 {
        let any = |has: fn(&Guest) -> bool| self.guests.iter().any(has);
        let needs_policies = self.summary.rejoin_grace_ms != IMPLIED_REJOIN_GRACE_MS
            || self.summary.is_cluster_of_one
            || self.policies.iter().any(|it| *it != GuestPolicy::NONE)
            || any(|it| it.machine.bus.vacant() != 0);
        let needs_extension = !self.groups.is_empty()
            || !self.services.is_empty()
            || self.guests.len() > MAX_PLAIN_GUESTS
            || self.volume_options.iter().any(|it| !it.is_empty())
            || self.after.iter().any(|it| !it.is_empty())
            || any(|it| it.prefer_apart != 0 || it.disks.len() > MAX_PLAIN_DISKS)
            || any(|it| it.machine != MachineOptions::KERNEL)
            || any(|it| it.nics.iter().any(|nic| nic.address.is_some()));
        let needs = [
            (WITH_POLICIES, needs_policies),
            (WITH_EXTENSION, needs_extension),
            (WITH_PROTECTION, any(|it| it.protect != Protection::None)),
            (WITH_STAYS, any(|it| it.stay)),
            (WITH_RULES, self.rules().next().is_some()),
            (WITH_UNUSED, self.boards.iter().any(Board::is_unused)),
        ];
        needs.iter().find(|it| it.1).map_or(FIRST, |it| it.0)
    }

    /// Writes the summary, the boards, the images and the guests.
    fn put_lists(&self, to: &mut Writer<'_>) -> Option<()> {
        let summary = SummaryRecord {
            cluster: self.summary.cluster.clone(),
            board: self.summary.board.0,
            shows_all_consoles: self.summary.console == ConsoleMode::All,
            key: self.summary.key,
            boards: self.boards.len().try_into().ok()?,
            images: self.images.len().try_into().ok()?,
            guests: self.guests.len().try_into().ok()?,
        };
        put(&summary, to)?;
        for board in &self.boards {
            put(&BoardRecord(board.clone()), to)?;
        }
        for image in &self.images {
            put(&ImageRecord(*image), to)?;
        }
        for guest in &self.guests {
            put(&GuestRecord::from(guest), to)?;
        }
        Some(())
    }

    /// Bit *n* is set if guest *n* has the property.
    fn set(&self, has: fn(&Guest) -> bool) -> u64 {
        let numbered = (0..u64::BITS).zip(&self.guests);
        numbered.fold(0, |set, (bit, guest)| set | u64::from(has(guest)) << bit)
    }

    fn put_extension(&self, to: &mut Writer<'_>) -> Option<()> {
        for (at, guest) in self.guests.iter().enumerate() {
            let has_address = guest.nics.iter().any(|it| it.address.is_some());
            let addresses = guest.nics.iter().map(|it| it.address.clone());
            let extension = Extension {
                prefer_apart: guest.prefer_apart,
                addresses: addresses.filter(|_| has_address).collect(),
                stay: guest.stay,
                protect: guest.protect,
                volumes: self.volume_options.get(at)?.clone(),
                machine: guest.machine,
                // A manifest has at most 240 guests.
                after: self.after.get(at)?.iter().map(|it| it.0 as u8).collect(),
            };
            extension.put(to).ok()?;
        }
        put_wire_list(&self.groups, to)?;
        put_wire_list(&self.services, to)
    }

    fn rules(&self) -> impl Iterator<Item = RulesRecord> {
        (0..=u8::MAX).zip(&self.guests).flat_map(|(guest, it)| {
            let nics = (0..=u8::MAX).zip(&it.nics);
            let nics = nics.filter(|(_, it)| !it.rules.is_default());
            nics.map(move |(nic, it)| RulesRecord {
                guest,
                nic,
                rules: it.rules.clone(),
            })
        })
    }
}
