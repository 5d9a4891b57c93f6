//! An upper bound on the encoding of the cluster state, for checking at compile time that it fits a journal.
//!
//! `cluster-proto/tests/limits` compares it with guests and volumes that are as long as they can be.

use super::announcers::Announcement;
use super::backups::Verification;
use super::cluster_shutdown::ClusterShutdown;
use super::drafts::DraftPart;
use super::groups::Group;
use super::machine_options::MachineOptions;
use super::page::{ITEM_HEAD, RUN};
use super::records::{Board, CompletedRequest, Digest};
use super::services::Service;
use super::timestamps::LogTimestamp;
use crate::limits::{
    ANSWERS, BOARDS, DNS_SERVERS, EVENTS, GROUPS, IMAGES, REPLICAS, SERVICES, SITE_PLACEMENTS,
    STAGED_PARTS,
};
use crate::values::devices::{MAX_DISKS, MAX_NIC_RULES, MAX_NICS, Serial};
use crate::values::{CommandLine, Name};

/// The items that a state has once.
const HEAD_BYTES: usize =
    256 + size_of::<Digest>() + item_bytes::<ClusterShutdown>() + item_bytes::<Verification>();
/// A name with its length.
const NAME_BYTES: usize = 2 + Name::MAX_BYTES;
/// A guest's slot, with every list full and every option set.
const GUEST_BYTES: usize = NAME_BYTES + 462;
/// A definition without its lists: memory, vCPUs, images, command line, machine, two flags, timeout and board.
const DEFINITION_HEAD_BYTES: usize =
    4 + 2 + 2 * size_of::<Digest>() + 2 + CommandLine::MAX_BYTES + size_of::<MachineOptions>() + 6;
/// A NIC: its MAC address, its rules, and its IPv4 address with prefix, gateway and name servers.
const NIC_BYTES: usize = 6 + MAX_NIC_RULES + 1 + 4 + 1 + 5 + 2 + 4 * DNS_SERVERS;
/// A definition's three items, with the names of its volumes' templates but without the volumes.
const DEFINITION_BYTES: usize =
    3 * ITEM_HEAD + DEFINITION_HEAD_BYTES + 2 + MAX_NICS * NIC_BYTES + 2 + MAX_DISKS * NAME_BYTES;
/// An event: its index, kind, reason, board, guest, name, epoch, service, size and cap.
const EVENT_BYTES: usize = 8 + 1 + 1 + 2 + 3 + 2 + Name::MAX_BYTES + 8 + 3 + 2 + 2;
/// A volume's first fields: its ID, name, guest, kind, board, size, `complete_on` and three flags.
const VOLUME_HEAD_BYTES: usize = 8 + NAME_BYTES + 2 + 1 + 1 + 4 + REPLICAS + 3;
/// A volume, which also has an image, `read_only`, an overlay, a serial number and options.
const VOLUME_BYTES: usize =
    VOLUME_HEAD_BYTES + size_of::<Digest>() + 1 + 5 + 2 + Serial::MAX_BYTES + 6;
/// A detached volume's item: its ID, name, fate and two sets of boards. It takes the place of a guest's volume.
const _: () = assert!(ITEM_HEAD + 8 + NAME_BYTES + 1 + 2 * 8 <= VOLUME_BYTES);
/// An image: its digest, size and holders.
const IMAGE_BYTES: usize = size_of::<Digest>() + 8 + 8;
/// A site placement: its key, generation, revision and stage.
const PLACEMENT_BYTES: usize = 8 + 4 + 4 + 1;

/// Lengths and options can take more bytes in the encoding than in memory, but not an eighth of any record.
const fn item_bytes<T>() -> usize {
    ITEM_HEAD + size_of::<T>() + size_of::<T>() / 8
}

/// `count` records of `bytes` each, of which `run` share an item.
const fn table_bytes(count: usize, run: usize, bytes: usize) -> usize {
    count.div_ceil(run) * ITEM_HEAD + count * bytes
}

/// The most bytes that the pages of a state with so many guests and volumes can have.
#[must_use]
pub const fn max_encoded_bytes(guests: usize, volumes: usize) -> usize {
    HEAD_BYTES
        + guests * (ITEM_HEAD + GUEST_BYTES + DEFINITION_BYTES)
        + volumes * VOLUME_BYTES
        + STAGED_PARTS * item_bytes::<DraftPart>()
        + BOARDS * item_bytes::<Board>()
        + table_bytes(IMAGES, 1, IMAGE_BYTES)
        + EVENTS * (ITEM_HEAD + EVENT_BYTES + item_bytes::<LogTimestamp>())
        + ANSWERS * item_bytes::<CompletedRequest>()
        + SERVICES * (item_bytes::<Service>() + item_bytes::<Announcement>())
        + GROUPS * item_bytes::<Group>()
        + table_bytes(SITE_PLACEMENTS, RUN, PLACEMENT_BYTES)
        + table_bytes(SITE_PLACEMENTS, RUN, size_of::<u32>())
}
