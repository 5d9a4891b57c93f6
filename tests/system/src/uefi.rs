//! Material for guests that boot by UEFI, and clusters with room for them.

use std::fs;
use std::path::{Path, PathBuf};

use crate::cluster::{BOARDS, Cluster};
use crate::programs::script;
use crate::{Package, paths};

/// A disk with shim, GRUB, Linux and busybox (`scripts/lib/boot-disk`).
pub fn small_disk() -> PathBuf {
    paths::material("uefi/small.img")
}

/// An ISO with Debian's installer, which is made on first use.
pub fn installer() -> PathBuf {
    set_up("installer", "uefi/installer.iso")
}

/// Debian with systemd, cloud-init and OpenSSH. The first use takes a quarter of an hour to install it.
pub fn cloud_image() -> PathBuf {
    set_up("cloud-image", "uefi/debian.qcow2")
}

/// The EDK2 of Debian unstable, which is fetched on first use.
pub fn newest_firmware() -> PathBuf {
    set_up("uefi-sid", "uefi/QEMU_EFI-sid.fd")
}

/// Runs a part of `scripts/setup`, and returns a file that it makes.
///
/// # Panics
/// If that fails.
pub fn set_up(part: &str, file: &str) -> PathBuf {
    let output = script("setup").arg(part).output();
    let output = output.expect("the script starts");
    assert!(output.status.success(), "{output:?}");
    paths::material(file)
}

/// `--NAME=PATH`.
pub fn path_option(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

impl Cluster {
    /// Runs `hearth up` on boards with empty disks of 8 GiB, which creates the guests' volumes. `lab` has further lines
    /// for the table `[lab]`.
    ///
    /// # Panics
    /// If the cluster does not come up.
    #[track_caller]
    pub fn with_empty_disks(test: &str, package: Package, lab: &str) -> Self {
        // An earlier run has left its disks.
        let _ = fs::remove_dir_all(paths::results().join(test));
        let lab = format!("smp = 1\ndisk_size = \"8G\"\n{lab}\n");
        let cluster = Self::new(test, &package.on(&BOARDS).in_lab(&lab));
        cluster.bring_up();
        cluster
    }

    /// Runs `hearth up` in its folder.
    #[track_caller]
    pub fn bring_up(&self) {
        self.good(&[
            "up",
            "cluster.toml",
            "--folder=lab",
            &path_option("image", &paths::image()),
        ]);
    }

    /// Kills all boards, and then restarts them.
    #[track_caller]
    pub fn power_cycle(&self) {
        for verb in ["kill", "restart"] {
            for board in BOARDS {
                self.good(&["lab", verb, board]);
            }
        }
    }
}
