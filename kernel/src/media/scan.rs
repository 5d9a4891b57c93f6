//! Lists the attached disks for a tool. A scan writes nothing.

use alloc::format;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::Cell;

use cluster_proto::service::media::{AttachedDisk, DiskRole, PoolSource, Reply};
use el2_hyp::volume::SECTOR_BYTES;
use storage::label::{MIN_DISK_BYTES, PoolLabel};

use super::change::Change;
use super::contents::{Contents, inspect};
use super::usb::SpareDisk;
use super::{Disks, Fallible, UsbDevice, clipped, sleep_us};
use crate::disk::{BoardDisk, DiskDriver, DiskState};
use crate::pool::checksum;
use crate::time::{self, Ticks};

/// How long disks get to connect after the first scan has powered the ports.
const POWER_UP_US: u64 = 3_000_000;
/// How long a tool may take to fetch a listing. Other tools get the same one meanwhile.
const READING_US: u64 = 1_000_000;
const UNKNOWN_FORMAT: &str = "a newer release has written it: install that release again";
const UNFINISHED: &str = "what is left of an unfinished move of this board";

/// A disk of a listing.
pub struct Found<D> {
    pub disk: AttachedDisk,
    /// `None` if the board has a driver for it: it is the card, or the board's disk.
    pub usb: Option<Rc<UsbDevice<D>>>,
}

/// The result of a scan.
pub struct Listing<D> {
    found: Vec<Found<D>>,
    needed_bytes: Option<u64>,
    usb_error: Option<String>,
    read_until: Cell<Ticks>,
}

impl<D> Listing<D> {
    pub fn is_being_read(&self) -> bool {
        time::now() < self.read_until.get()
    }

    pub fn page(&self, index: u8) -> Reply {
        if let Some(found) = self.found.get(usize::from(index)) {
            return Reply::Disk {
                index,
                disk: found.disk.clone(),
            };
        }
        self.read_until.set(time::now());
        Reply::End {
            needed_bytes: self.needed_bytes,
            usb_error: self.usb_error.as_deref().map(clipped),
        }
    }

    pub fn find(&self, fingerprint: u64) -> Option<&Found<D>> {
        self.found
            .iter()
            .find(|it| it.disk.fingerprint == fingerprint)
    }
}

fn entry(
    [name, model, serial]: [&str; 3],
    bytes: u64,
    (role, contents): (DiskRole, &str),
    digest: u32,
) -> AttachedDisk {
    let identity = checksum(format!("{name}/{model}/{serial}/{bytes}/{contents}").as_bytes());
    AttachedDisk {
        name: clipped(name),
        model: clipped(model),
        serial: clipped(serial),
        bytes,
        is_boot: false,
        discard: false,
        role,
        contents: clipped(contents),
        fingerprint: u64::from(identity) << u32::BITS | u64::from(digest),
    }
}

fn own_role(disk: &BoardDisk<impl DiskDriver>) -> (DiskRole, &'static str) {
    match disk.state() {
        DiskState::UnknownFormat => (DiskRole::Unusable, UNKNOWN_FORMAT),
        _ if disk.is_lost() => (
            DiskRole::Own,
            "unknown contents: it has failed or was replaced",
        ),
        DiskState::Pool => (DiskRole::InUse, "the board's volumes and journal"),
        DiskState::Extents => (
            DiskRole::Extents,
            "extents, which `hearth volume convert` turns into a pool",
        ),
        DiskState::Blank | DiskState::Damaged => {
            (DiskRole::Own, "no volumes that the board can read")
        }
    }
}

impl<D: DiskDriver> Disks<D> {
    /// The label of the board's pool, if that can be read.
    pub(super) fn readable_pool(&self) -> Option<PoolLabel> {
        let queue = self.pool.lock().filter(|it| !it.is_disk_lost())?;
        Some(queue.pool().label())
    }

    fn describe_card(&self, card: &BoardDisk<D>) -> AttachedDisk {
        let role = match self.redirect {
            None => own_role(card),
            Some(_) if card.is_lost() => (DiskRole::Unusable, "it has failed"),
            Some(_) => (
                DiskRole::Leftover,
                "no volumes: they have moved to a USB disk",
            ),
        };
        AttachedDisk {
            is_boot: true,
            ..entry(["card", "", ""], card.sectors() * SECTOR_BYTES, role, 0)
        }
    }

    fn classify(&self, contents: &Contents) -> (DiskRole, String) {
        let Contents {
            label,
            mark,
            summary,
            ..
        } = contents;
        let is_copy = match label {
            Some(label) => self.readable_pool().is_some_and(|it| it.has_id_of(label)),
            None => summary.is_none(),
        };
        let is_own = |id| {
            (self.is_missing || self.disk.is_none_or(BoardDisk::is_lost))
                && self.redirect.as_ref().is_some_and(|it| it.id == id)
        };
        match (label, mark, summary) {
            (_, Some(mark), _) if is_own(mark.id) => (
                DiskRole::Own,
                "the board's volumes and journal, which it does not use yet".into(),
            ),
            (_, Some(mark), _) if mark.is_new && mark.owner == self.owner && is_copy => {
                (DiskRole::Leftover, UNFINISHED.into())
            }
            (Some(_), Some(mark), _) => (
                DiskRole::Pool,
                format!(
                    "{}{}",
                    cluster_proto::service::media::MARKED_POOL,
                    mark.owner
                ),
            ),
            (Some(_), None, _) => (
                DiskRole::Pool,
                summary.as_deref().unwrap_or("a damaged pool").into(),
            ),
            (None, _, _) if contents.has_volumes => (
                DiskRole::Extents,
                summary.as_deref().unwrap_or("Hearth volumes").into(),
            ),
            (None, _, Some(summary)) => (DiskRole::Foreign, summary.clone()),
            (None, _, None) => (DiskRole::Blank, "no partitions or known file system".into()),
        }
    }

    /// Opens a disk that no driver has, and says what is on it.
    pub(super) async fn probe(
        &self,
        device: &Rc<UsbDevice<D>>,
    ) -> Fallible<(SpareDisk<D>, AttachedDisk)> {
        let mut disk = SpareDisk::open(device.clone(), self.hooks).await?;
        if disk.bytes() < MIN_DISK_BYTES {
            return Err("it is too small for a pool".into());
        }
        if disk.is_read_only() {
            return Err("it is write-protected".into());
        }
        let contents = inspect(&mut disk).await?;
        if contents.has_unknown_format {
            return Err(UNKNOWN_FORMAT.into());
        }
        let (role, text) = self.classify(&contents);
        // What a move has left changes while the move goes on.
        let digest = if role == DiskRole::Leftover {
            0
        } else {
            contents.digest
        };
        let mut described = entry(device.identity(), disk.bytes(), (role, &text), digest);
        described.discard = contents.mark.is_some_and(|it| it.discard);
        Ok((disk, described))
    }

    async fn describe(&self, device: Rc<UsbDevice<D>>, change: Option<&Change>) -> Found<D> {
        let plain = |role| entry(device.identity(), device.bytes, role, 0);
        let change = change
            .filter(|it| device.is_open && it.has_target.get() && it.disk.name == *device.name);
        let disk = match (
            change,
            self.disk.filter(|_| device.is_open && self.uses_usb()),
        ) {
            (Some(change), _) if change.wanted.source == PoolSource::Existing => {
                change.disk.clone()
            }
            (Some(_), _) => plain((DiskRole::Leftover, UNFINISHED)),
            (None, Some(own)) => {
                let disk = AttachedDisk {
                    is_boot: self.boots_from_usb,
                    discard: self.discard,
                    ..plain(own_role(own))
                };
                return Found { disk, usb: None };
            }
            (None, None) => match self.probe(&device).await {
                Ok((_, disk)) => disk,
                Err(why) => entry(
                    device.identity(),
                    device.bytes,
                    (DiskRole::Unusable, &why),
                    0,
                ),
            },
        };
        Found {
            disk,
            usb: Some(device),
        }
    }
}

impl<D> UsbDevice<D> {
    fn identity(&self) -> [&str; 3] {
        [&self.name, &self.model, &self.serial]
    }
}

/// Lists the disks. A running `change` may have one of them open.
pub(super) async fn scan<D: DiskDriver>(
    disks: Rc<Disks<D>>,
    change: Option<Rc<Change>>,
    is_first: bool,
) -> Listing<D> {
    let mut found = Vec::from_iter(disks.card.map(|it| Found {
        disk: disks.describe_card(it),
        usb: None,
    }));
    if is_first && !disks.uses_usb() && disks.usb.scan().await.is_ok() {
        sleep_us(POWER_UP_US).await;
    }
    let (devices, usb_error) = match disks.usb.scan().await {
        Ok(devices) => (devices, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    for device in devices {
        found.push(disks.describe(Rc::new(device), change.as_deref()).await);
    }
    Listing {
        found,
        needed_bytes: disks.readable_pool().map(|it| it.min_disk_bytes()),
        usb_error,
        read_until: Cell::new(time::after_us(READING_US)),
    }
}
