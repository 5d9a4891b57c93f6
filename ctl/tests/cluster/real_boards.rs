//! Runs the `hearth` program against boards with the real pool, volume jobs and replication.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use test_boards::{Boards, DISK_KERNEL, FakeDisk, UdpBoards};

use crate::NAMES;
use crate::boards::{command, hearth};

pub struct RealBoards {
    folder: TempDir,
    pub boards: UdpBoards,
}

impl RealBoards {
    /// Packs and boots the boards of `configuration`, with empty pools. The file `disks` is a kernel that uses its
    /// disk; any other one idles.
    pub fn start(folder: TempDir, configuration: &str) -> Self {
        fs::write(folder.path().join("disks"), DISK_KERNEL).unwrap();
        fs::write(folder.path().join("cluster.toml"), configuration).unwrap();
        let packages = NAMES.map(|name| {
            let file = format!("{name}.cpio");
            let arguments = ["pack", "cluster.toml", "--board", name, "-o", &file];
            let packed = hearth(folder.path(), &arguments);
            assert!(packed.status.success(), "{packed:?}");
            fs::read(folder.path().join(file)).unwrap()
        });
        let boot = || Boards::boot(packages.into(), NAMES.map(|_| FakeDisk::with_pool()).into());
        let boards = UdpBoards::start(NAMES.len() as u8, boot);
        Self { folder, boards }
    }

    /// Adds an empty repository `repository`, and its password.
    pub fn add_repository(&self) {
        test_kit::create_repository(&self.folder().join("repository"));
        let password = self.folder().join("backup.key");
        fs::write(password, test_kit::REPOSITORY_PASSWORD).unwrap();
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// `hearth` against these boards.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = command(self.folder(), arguments);
        let places = NAMES.iter().zip(self.boards.addresses());
        command.args(places.map(|(name, at)| format!("--at={name}={at}")));
        command
    }
}
