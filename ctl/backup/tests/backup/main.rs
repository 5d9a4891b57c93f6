//! Backups of boards with the real pool and volume jobs, by the real restic.

mod answers;
mod arrivals;
mod connections;
mod containers;
mod damage;
mod faults;
mod files;
mod large;
mod model;
mod owners;
mod repetitions;
mod restores;
mod runs;
mod space;
mod stale_plans;
mod steps;

// The client's tests have the fake boards, and use more of them.
#[path = "../../../client/tests/client/fake.rs"]
#[allow(dead_code)]
mod fake;
#[path = "../../../client/tests/client/json.rs"]
mod json;
#[path = "../../../client/tests/client/operations/real_boards.rs"]
#[allow(dead_code)]
mod real_boards;
#[path = "../../../client/tests/client/operations/rig.rs"]
#[allow(dead_code)]
mod rig;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use hearth_backup::{
    BackedUp, Backup, Creation, GuestBackup, RestoreRequest, Restored, Store, list, plan_backup,
    plan_restore,
};
use hearth_client::ids::TroubleId;
use hearth_client::status::{self, ClusterStatus};
use hearth_client::{Client, Plan as _, Result, startup};

use self::real_boards::{GUESTS, RealBoards};
use self::rig::*;

const SEGMENT: usize = 4 * MIB;
/// The size of the volume `data`.
const DATA_BYTES: usize = 13 * MIB;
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
    rig: Rig<RealBoards>,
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
        let site = Self::empty(keys, &[GUESTS, tables].concat());
        site.write(3 * SEGMENT + 70_000, "tail");
        site
    }

    /// The same without the usual guests.
    fn empty(keys: &str, tables: &str) -> Self {
        Self::on(Rig::real(tables), keys)
    }

    fn on(rig: Rig<RealBoards>, keys: &str) -> Self {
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
        Self::attach(rig, home, keys)
    }

    /// Gives a cluster the repository at `home`.
    fn attach(rig: Rig<RealBoards>, home: PathBuf, keys: &str) -> Self {
        let folder = home.display();
        rig.append(&format!(
            "[backup]\nrepository = '{folder}/repository'\npassword_file = '{folder}/password'\n\
             environment_file = '{folder}/env'\n{keys}\n"
        ));
        // The guests answer no health check, so a site with services is never up.
        let mut client = rig.client();
        startup::wait_until_up(&mut client, Some(Duration::from_secs(10))).unwrap();
        rig.settle();
        Self { rig, client, home }
    }

    /// A site whose volume `data` is thin, and has `mib` MiB.
    fn thin(keys: &str, mib: usize) -> Self {
        Self::empty(
            keys,
            &GUESTS.replace("size = 13", &format!("size = {mib}, thin = true")),
        )
    }

    fn turn_off_fuse(&self) {
        self.shell("echo HEARTH_NO_FUSE=1 >>env");
    }

    /// Has `db` write to its volume.
    #[track_caller]
    fn write(&self, offset: usize, bytes: impl AsRef<[u8]>) {
        self.rig.boards(|it| it.write("db", offset, bytes.as_ref()));
    }

    fn bytes(&self, board: usize, dataset: &str) -> Vec<u8> {
        let read = self.rig.boards(|it| it.read(board, dataset, usize::MAX));
        read.unwrap()
    }

    fn status(&mut self) -> ClusterStatus {
        status::query(&mut self.client).unwrap()
    }

    /// Waits until the status names no trouble, except that backups are due.
    #[track_caller]
    fn wait_until_well(&mut self) {
        for _ in 0..40 {
            if self
                .status()
                .trouble_ids
                .iter()
                .all(|it| *it == TroubleId::BackupOverdue)
            {
                return;
            }
            self.rig.settle();
        }
        panic!("the cluster is not well: {:?}", self.status().troubles);
    }

    fn restore(&mut self, request: &RestoreRequest) -> Result<Restored> {
        stored(Ok(plan_restore(&mut self.client, request)?)).execute(&mut self.client)
    }

    /// The board that runs a guest.
    fn owner(&mut self, guest: &str) -> usize {
        let view = self.client.view().unwrap();
        view.owner(view.guest_named(guest).unwrap()).unwrap().at()
    }

    /// The names of the snapshots of `data` on a board, once the boards are idle.
    fn snapshots(&self, board: usize) -> Vec<String> {
        self.rig.settle();
        let datasets = self.rig.boards(|it| it.datasets(board));
        let names = datasets.iter().filter_map(|it| it.strip_prefix("data@"));
        names.map(String::from).collect()
    }

    fn fill(&self, board: usize, free_mib: u32) {
        self.rig.boards(|it| it.fill(board, free_mib));
    }

    /// Deletes the snapshots of a volume behind the board's back.
    fn lose_snapshots(&self, board: usize, volume: &str) {
        self.rig.boards(|it| {
            let (all, prefix) = (it.datasets(board), format!("{volume}@"));
            for snapshot in all.iter().filter(|it| it.starts_with(&prefix)) {
                it.delete(board, snapshot);
            }
        });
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
        let client = &mut self.rig.client();
        list(client, Some(guest)).unwrap().backups
    }

    /// What a refused plan has to leave alone: the guests, the pools, and the volume and backups of `db`. The log's
    /// index would not do, since it also advances on whole boards that are left alone.
    fn state(&mut self) -> impl PartialEq + std::fmt::Debug + use<> {
        self.rig.settle();
        let datasets = [ALPHA, BETA, GAMMA].map(|board| self.rig.boards(|it| it.datasets(board)));
        let state = self.client.view().unwrap().state;
        let guests = Vec::from_iter(state.guests().map(|(id, _, guest)| {
            // Boards change the keeper and the in-sync set by themselves.
            let mut guest = guest.clone();
            let (keeping, set) = (&mut guest.keeping, &mut guest.replicas);
            (
                keeping.keeper,
                keeping.epochs,
                keeping.revision,
                keeping.refused,
            ) = Default::default();
            (set.generation, set.in_sync, set.sizes) = Default::default();
            (guest, state.definition(id).clone(), state.run_epoch(id))
        }));
        let data = hearth_pack::digest(&self.bytes(ALPHA, "data")).to_string();
        (guests, datasets, data, self.backups("db"))
    }

    fn store(&self) -> Store {
        Store::offline(&self.client)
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

    /// Overwrites a part of a volume's data in the largest pack. restic may put small files at either end.
    fn damage_a_pack(&self) {
        self.shell(
            "pack=$(ls -S repository/data/*/* | head -n 1); chmod u+w $pack; \
             printf rotten | dd of=$pack bs=1 seek=$(($(wc -c <$pack) / 4)) conv=notrunc",
        );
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

/// Bytes that neither repeat nor compress.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut dice = Dice(seed);
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        bytes.extend_from_slice(&dice.next().to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }
}
