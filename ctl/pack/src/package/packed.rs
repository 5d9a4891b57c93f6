//! The report of what a boot package contains.

use std::fmt;
use std::path::{Path, PathBuf};

use cluster_proto::manifest::{ImageNumber, ManifestView};
use el2_hyp::image::KernelKind;
use hearth_common::size::Size;
use serde::Serialize;

use crate::config::guest::PlannedGuest;
use crate::config::images::Images;
use crate::config::planned::Plan;
use crate::formats::content::Use;
use crate::package::balancing::Balancing;
use crate::package::devices::Devices;
use crate::secret;

/// What was packed.
#[derive(Debug, Serialize)]
pub struct Packed {
    pub(crate) package: PathBuf,
    pub(crate) bytes: u64,
    /// The cluster's name.
    pub cluster: String,
    /// Whose package it is.
    pub board: String,
    /// Whether that is a witness.
    pub witness: bool,
    /// The key's file.
    pub key: PathBuf,
    /// Whether the key was made just now.
    pub key_made: bool,
    /// Whether others than its owner can read the key's file.
    key_open: bool,
    /// Whether the loss of one of two boards stops both.
    lone_vote: bool,
    /// What the operator should know of the files.
    notes: Vec<String>,
    #[serde(skip)]
    package_notes: Vec<String>,
    guests: Vec<PackedGuest>,
    #[serde(flatten)]
    balancing: Balancing,
}

/// Why two boards want a witness.
const LONE_VOTE: &str = "one of two boards has the only vote: when it is lost, the other one's guests are paused. \
A witness (`[[witness]]`, and `hearth witness` on any machine) or a third board changes that";

/// A guest that was packed.
#[derive(Debug, Serialize)]
struct PackedGuest {
    name: String,
    vcpus: u8,
    memory_mib: u32,
    priority: u8,
    command_line: String,
    kernel_kind: &'static str,
    kernel: PackedImage,
    initrd: Option<PackedImage>,
    #[serde(flatten)]
    devices: Devices,
    /// Where it starts.
    board: String,
}

/// An image that was packed.
#[derive(Debug, Serialize)]
struct PackedImage {
    path: PathBuf,
    /// What it was taken out of, if it does not stand in the file as it is.
    unpacked: Option<String>,
    bytes: u32,
    sha256: String,
    crc32c: String,
}

impl PackedImage {
    fn new(images: &Images, number: ImageNumber, path: &Path, used: Use) -> Self {
        let image = images.image(number);
        Self {
            path: path.to_path_buf(),
            unpacked: images.wrapping(path, used),
            bytes: image.length,
            sha256: image.digest.to_string(),
            crc32c: format!("{:08x}", image.crc32c),
        }
    }
}

impl Packed {
    /// What the operator should know of the files.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// The notes without those on volumes' missing images, which matter only if the volumes are missing too.
    pub fn package_notes(&self) -> &[String] {
        &self.package_notes
    }

    /// All that the operator should know, a line each.
    pub fn remarks(&self) -> Vec<String> {
        let key = self.key.display();
        let made = self.key_made.then(|| {
            format!(
                "made the cluster's key, {key}: keep it, every board is packed with it, and who has it commands the cluster"
            )
        });
        let lone = self.lone_vote.then(|| format!("note: {LONE_VOTE}"));
        let open = self
            .key_open
            .then(|| format!("note: others than you can read {key}: `chmod 600 {key}`"));
        let notes = self.notes.iter().map(|note| format!("note: {note}"));
        [made, lone, open]
            .into_iter()
            .flatten()
            .chain(notes)
            .collect()
    }
}

impl fmt::Display for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cluster, board, guests) = (&self.cluster, &self.board, &self.guests);
        let (package, size) = (self.package.display(), Size(self.bytes));
        let role = if self.witness { "witness" } else { "board" };
        for remark in self.remarks() {
            writeln!(f, "{remark}")?;
        }
        writeln!(
            f,
            "packed {package} ({size}) for {role} {board} of cluster {cluster}:"
        )?;
        for guest in guests {
            let vcpus = if guest.vcpus == 1 { "vCPU" } else { "vCPUs" };
            let is_template = self.balancing.is_template(&guest.name);
            let kind = if is_template { "template" } else { "guest" };
            write!(
                f,
                "  {kind} {}: {} {vcpus}, {} MiB",
                guest.name, guest.vcpus, guest.memory_mib
            )?;
            let (path, size) = (guest.kernel.path.display(), Size(guest.kernel.bytes.into()));
            write!(
                f,
                ", {} {path} ({}",
                guest.devices.boot(),
                guest.kernel_kind
            )?;
            if let Some(wrapping) = &guest.kernel.unpacked {
                write!(f, " out of {wrapping}")?;
            }
            write!(f, ", {size})")?;
            if let Some(initrd) = &guest.initrd {
                write!(
                    f,
                    ", initrd {} ({})",
                    initrd.path.display(),
                    Size(initrd.bytes.into())
                )?;
            }
            if guest.board != *board && !is_template {
                write!(f, ", starts on {}", guest.board)?;
            }
            writeln!(f)?;
            for line in guest.devices.to_string().lines() {
                writeln!(f, "  {line}")?;
            }
        }
        for line in self.balancing.to_string().lines() {
            writeln!(f, "  {line}")?;
        }
        if guests.is_empty() {
            writeln!(f, "  no guests")?;
        }
        Ok(())
    }
}

/// Describes the package of `bytes` bytes that was written to `package`.
pub fn summary(
    package: &Path,
    bytes: u64,
    plan: &Plan,
    key: PathBuf,
    secret: &secret::Secret,
) -> Result<Packed, String> {
    let manifest = plan.manifest(None)?;
    let manifest = ManifestView::parse(&manifest).map_err(|error| error.to_string())?;
    let name = |number: usize| plan.boards.get(number).map(|board| board.name.to_string());
    let image = |number, path: &Path, used| PackedImage::new(&plan.images, number, path, used);
    let guest = |planned: &PlannedGuest| {
        let guest = &planned.guest;
        let initrd = guest.initrd.zip(planned.initrd_path.as_ref());
        PackedGuest {
            name: guest.name.to_string(),
            vcpus: guest.vcpus.get(),
            memory_mib: guest.memory.get(),
            priority: guest.priority.0,
            command_line: guest.command_line.as_str().to_string(),
            kernel_kind: match planned.kind {
                _ if guest.machine.has_firmware() => "UEFI",
                KernelKind::Image => "arm64 Image",
                KernelKind::Flat => "flat binary",
            },
            kernel: image(guest.kernel, &planned.kernel_path, Use::Kernel),
            initrd: initrd.map(|(number, path)| image(number, path, Use::Initrd)),
            devices: Devices::of(guest, |place| planned.disk_image(place, &plan.images)),
            board: name(guest.first_board().0.into()).unwrap_or_default(),
        }
    };
    let missing = plan.images.missing.iter().map(|image| {
        format!("{image} is not there: where no board has the volume yet, it cannot be made")
    });
    Ok(Packed {
        package: package.to_path_buf(),
        bytes,
        cluster: plan.summary.cluster.to_string(),
        board: name(plan.summary.board.0.into()).unwrap_or_default(),
        witness: plan.is_for_witness(),
        key,
        key_made: secret.made,
        key_open: secret.open,
        lone_vote: {
            let used = || plan.boards.iter().filter(|board| !board.is_unused());
            used().count() == 2 && used().all(|board| !board.witness)
        },
        notes: plan.images.notes().iter().cloned().chain(missing).collect(),
        package_notes: plan.images.notes().to_vec(),
        guests: plan.machines().map(guest).collect(),
        balancing: Balancing::of(&manifest),
    })
}
