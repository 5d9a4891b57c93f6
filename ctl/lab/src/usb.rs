//! A board's USB disks: its own with `disk_bus = "usb"`, and the further one that `ssd_size` gives it.

use std::path::{Path, PathBuf};

use hearth_common::report::Failure;
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::plan::{Emulated, serial};

/// QEMU's names for the drive of a board's disk, and for that of its SSD.
const DISK: &str = "disk";
const SSD: &str = "ssd";

/// How a board's disk is attached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum DiskBus {
    /// By virtio, which stands for an SD card.
    #[default]
    Virtio,
    /// By USB, as on a board that has everything on an SSD.
    Usb,
}

/// Returns the file of a board's SSD, which is created blank if it is missing.
pub fn make_ssd(folder: &Path, board: &str, bytes: u64) -> Result<PathBuf, Failure> {
    let path = folder.join(format!("{board}.ssd.img"));
    if !path.exists() {
        Disk::make(&path, bytes.max(Disk::MIN_BYTES))?;
    }
    Ok(path)
}

impl Emulated {
    /// True if its own disk is attached by USB.
    pub fn has_usb_disk(&self) -> bool {
        self.disk.is_some() && self.machine.disk_bus == DiskBus::Usb
    }

    /// The file that has its pool and journal.
    pub fn data_disk(&self) -> Option<&PathBuf> {
        let has_moved = |path: &PathBuf| {
            Disk::open(path, Access::Read, VolumeRegion::Found).is_ok_and(|it| it.has_moved())
        };
        let ssd = self
            .ssd
            .as_ref()
            .filter(|_| self.disk.as_ref().is_some_and(has_moved));
        ssd.or(self.disk.as_ref())
    }

    fn usb_drives(&self) -> impl Iterator<Item = &'static str> {
        self.has_usb_disk()
            .then_some(DISK)
            .into_iter()
            .chain(self.ssd.as_ref().map(|_| SSD))
    }

    /// QEMU's options for the controller, for its disks, and for the drive of the SSD.
    pub fn usb_options(&self, name: &str) -> Vec<(&'static str, String)> {
        let mut options = Vec::from_iter(
            self.usb_drives()
                .next()
                .map(|_| ("-device", "qemu-xhci,id=xhci".into())),
        );
        options.extend(self.ssd.as_ref().map(|path| {
            let (file, cache) = (
                path.display().to_string().replace(',', ",,"),
                &self.machine.cache,
            );
            (
                "-drive",
                format!("file={file},if=none,id={SSD},format=raw,cache={cache},discard=unmap"),
            )
        }));
        for drive in self.usb_drives() {
            // Unlike `usb-storage`, this can be unplugged without losing its drive.
            let serial = serial(name);
            options.push((
                "-device",
                format!("usb-bot,bus=xhci.0,id=usb-{drive},serial={serial}-{drive}"),
            ));
            options.push((
                "-device",
                format!("scsi-hd,bus=usb-{drive}.0,drive={drive}"),
            ));
        }
        options
    }

    /// The kernel's command line, which gives a board its USB disk.
    pub fn command_line(&self, name: &str) -> Option<String> {
        let disk = self
            .has_usb_disk()
            .then(|| format!("hearth.disk=usb:{}-{DISK}", serial(name)));
        self.append
            .clone()
            .into_iter()
            .chain(disk)
            .reduce(|all, next| format!("{all} {next}"))
    }

    /// The commands for QEMU that plug all its USB disks in, or unplug them. There are none without such a disk.
    pub fn plug_commands(&self, is_plugged: bool) -> String {
        let command = |drive| {
            let path = format!("/machine/peripheral/usb-{drive}");
            let arguments = json!({ "path": path, "property": "attached", "value": is_plugged });
            json!({ "execute": "qom-set", "arguments": arguments }).to_string()
        };
        self.usb_drives().map(command).collect()
    }
}
