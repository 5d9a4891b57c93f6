//! Backups of fake boards, with the real restic.

mod arrivals;
mod faults;
mod restores;
mod runs;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use hearth_client::backup::{BackedUp, Backup, GuestBackup, Store, list, plan_backup};
use hearth_client::{Client, Plan as _, Result};

use super::rig::*;

const SEGMENT: usize = 4 * MIB;
/// Stands in for restic. It counts its calls in the file `calls`, and runs the script `hook` before and after each.
const WRAPPER: &str = r#"#!/bin/sh
here=$(dirname "$0")
PATH=${PATH#*:}
echo "$1" >> "$here/calls"
hook() { [ ! -e "$here/hook" ] || . "$here/hook"; }
calls=$(wc -l < "$here/calls") when=before
hook
restic "$@" || exit
when=after
hook
"#;

/// A cluster with a repository. The volume `data` of `db` has 13 MiB, with something in its first and last segment.
struct Site {
    rig: Rig,
    client: Client,
    /// Where the repository and its files are. It may be another site's.
    home: PathBuf,
}

impl Site {
    fn new() -> Self {
        Self::with("", "")
    }

    /// `keys` go into `[backup]`, and `tables` into the boot packages.
    fn with(keys: &str, tables: &str) -> Self {
        let rig = Rig::founded_with(tables);
        let home = rig.path("backups");
        test_kit::create_repository(&home.join("repository"));
        fs::write(home.join("password"), test_kit::REPOSITORY_PASSWORD).unwrap();
        fs::write(home.join("restic"), WRAPPER).unwrap();
        fs::set_permissions(home.join("restic"), fs::Permissions::from_mode(0o755)).unwrap();
        let (path, folder) = (std::env::var("PATH").unwrap(), home.display());
        fs::write(
            home.join("env"),
            format!("PATH={folder}:{path}\nRESTIC_CACHE_DIR={folder}/cache\n"),
        )
        .unwrap();
        for board in [ALPHA, BETA] {
            rig.put(board, "data", "rows", 13);
        }
        let site = Self::attach(rig, home, keys);
        site.write(3 * SEGMENT + 70_000, "tail");
        site
    }

    /// Gives a cluster the repository at `home`.
    fn attach(rig: Rig, home: PathBuf, keys: &str) -> Self {
        let folder = home.display();
        rig.append(&format!(
            "[backup]\nrepository = '{folder}/repository'\npassword_file = '{folder}/password'\n\
             environment_file = '{folder}/env'\n{keys}\n"
        ));
        Self {
            client: rig.connect(),
            rig,
            home,
        }
    }

    /// Writes to both copies of `data`, as its guest would.
    fn write(&self, offset: usize, text: &str) {
        for board in [ALPHA, BETA] {
            self.rig.disk(board, |it| {
                it.volumes.get_mut("data").unwrap().bytes[offset..][..text.len()]
                    .copy_from_slice(text.as_bytes())
            });
        }
    }

    fn bytes(&self, board: usize, volume: &str) -> Vec<u8> {
        self.rig.disk(board, |it| it.volumes[volume].bytes.clone())
    }

    /// The board that runs a guest.
    fn owner(&mut self, guest: &str) -> usize {
        let view = self.client.view().unwrap();
        view.owner(view.guest_named(guest).unwrap()).unwrap().at()
    }

    /// The names of the snapshots of `data` on a board, once the boards are idle.
    fn snapshots(&self, board: usize) -> Vec<String> {
        self.rig.volumes();
        self.rig.disk(board, |it| {
            it.volumes["data"]
                .snapshots
                .iter()
                .map(|it| it.name.clone())
                .collect()
        })
    }

    fn run(&mut self, guests: &[&str]) -> Result<BackedUp> {
        plan_backup(&mut self.client, request!("guests": guests))?.execute(&mut self.client)
    }

    #[track_caller]
    fn back_up(&mut self, guest: &str) -> GuestBackup {
        let mut answer = stored(self.run(&[guest]));
        assert!(answer.failed.is_empty(), "{:?}", answer.failed);
        answer.guests.remove(0)
    }

    fn backups(&self, guest: &str) -> Vec<Backup> {
        list(&self.client, Some(guest)).unwrap().backups
    }

    fn store(&self) -> Store {
        Store::of(&self.client)
    }

    /// Runs a shell command in which `restic` is the real one, on this repository.
    #[track_caller]
    fn shell(&self, line: &str) -> Vec<u8> {
        let output = Command::new("sh")
            .args(["-ec", line])
            .current_dir(&self.home)
            .env("RESTIC_REPOSITORY", "repository")
            .env("RESTIC_PASSWORD_FILE", "password")
            .env("RESTIC_CACHE_DIR", "cache")
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    }

    /// What restic and cat make of the volume `data` in a backup.
    fn by_restic(&self, backup: &Backup) -> Vec<u8> {
        let id = &backup.id;
        self.shell(&format!(
            "rm -rf out; restic restore {id} --no-lock --target out >&2; cat out/volumes/data/*/*"
        ))
    }

    /// Backs `db` up, and checks that restic restores the bytes that its board has.
    #[track_caller]
    fn back_up_and_compare(&mut self) -> GuestBackup {
        let (made, owner) = (self.back_up("db"), self.owner("db"));
        assert!(self.by_restic(&self.backups("db").pop().unwrap()) == self.bytes(owner, "data"));
        made
    }
}
