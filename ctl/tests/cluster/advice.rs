//! Provokes each trouble with storage and backups, and does what `hearth status` says until all is well.

use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use cluster_proto::state::types::Operation;
use serde_json::Value;
use test_boards::{Boards, FakeDisk};

use crate::boards::TIMEOUT;
use crate::real_boards::RealBoards;

const ALPHA: usize = 0;
const BETA: usize = 1;
const GAMMA: usize = 2;
const CLUSTER: &str = "\
cluster = { name = 'home', patience = 1500 }
board = [
  { name = 'alpha', address = '10.7.0.1/24' },
  { name = 'beta', address = '10.7.0.2/24' },
  { name = 'gamma', address = '10.7.0.3/24' },
]
[[guest]]
name = 'db'
memory = 8
kernel = 'disks'
nic = [{}]
disk = [{ image = 'rows.img', volume = 'data', copies = 2 }]
[[guest]]
name = 'files'
memory = 8
kernel = 'disks'
board = 'gamma'
nic = [{}]
disk = [{ image = 'mail.img', volume = 'store', size = 12, copies = 1 }]
[backup]
repository = 'repository'
schedule = 'manual'
";
/// What each guest has written to its first block.
const ROWS: &str = "rows of the database";
const MAIL: &str = "mail of the file server";

fn complaints(status: &Value) -> String {
    format!("{} {}", status["troubles"], status["notes"])
}

struct Site(RealBoards);

impl Site {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("rows.img"), "seed").unwrap();
        fs::write(folder.path().join("mail.img"), "seed").unwrap();
        let site = Self(RealBoards::start(folder, CLUSTER));
        site.0.add_repository();
        site.boards(|it| it.sleep(Duration::from_secs(3)));
        site.run("apply", 0);
        site.wait_until_well();
        site.boards(|it| {
            it.write("db", 0, ROWS.as_bytes());
            it.write("files", 0, MAIL.as_bytes());
        });
        site
    }

    #[track_caller]
    fn boards(&self, action: impl FnOnce(&mut Boards) + Send + 'static) {
        self.0.boards.with(action);
    }

    /// Runs a command, and confirms it if it asks. Returns its exit code and output.
    fn hearth(&self, line: &str) -> (i32, String) {
        let words = Vec::from_iter(line.split(' '));
        let output = self.0.command(&words).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        match text.contains("cannot ask without a terminal") {
            true => self.hearth(&format!("{line} --yes")),
            false => (output.status.code().unwrap(), text),
        }
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let ended = self.hearth(line);
        assert_eq!(ended.0, code, "{line}: {}", ended.1);
        ended.1
    }

    fn edit(&self, old: &str, new: &str) {
        let path = self.0.folder().join("cluster.toml");
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
    }

    fn flip_bit_in_packs(&self) {
        let packs = fs::read_dir(self.0.folder().join("repository/data")).unwrap();
        for pack in packs.flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap()) {
            let path = pack.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            bytes[20] ^= 1;
            fs::remove_file(&path)
                .and_then(|()| fs::write(&path, bytes))
                .unwrap();
        }
    }

    /// The status, after the boards have had some time.
    fn status(&self) -> Value {
        self.boards(|it| it.sleep(Duration::from_secs(3)));
        let output = self.0.command(&["status", "--json"]).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Repeats `lacks` until it has nothing to complain about.
    #[track_caller]
    fn wait(&self, lacks: impl Fn() -> Option<String>) {
        let begun = Instant::now();
        while let Some(complaint) = lacks() {
            assert!(begun.elapsed() < TIMEOUT, "{complaint}");
        }
    }

    #[track_caller]
    fn wait_until_well(&self) {
        self.wait(|| {
            Some(self.status())
                .filter(|it| it["well"] != true)
                .map(|it| complaints(&it))
        });
    }

    /// Waits until the status advises this command, and runs it.
    #[track_caller]
    fn follow(&self, command: &str, code: i32) {
        self.wait(|| {
            let (status, line) = (self.status(), format!("hearth {command}"));
            let mut advice = status["advice"].as_array().unwrap().iter();
            let is_advised = status["well"] != true && advice.any(|it| it["command"] == line);
            (!is_advised).then(|| format!("`{command}` is not advised: {}", complaints(&status)))
        });
        self.run(command, code);
    }

    /// All is well, and both guests read what they have written.
    #[track_caller]
    fn ends_well(&self) {
        self.wait_until_well();
        self.run("status --check", 0);
        self.boards(|it| {
            for (guest, text) in [("db", ROWS), ("files", MAIL)] {
                let read = it.io(guest, test_boards::Io::Read(0, 512));
                assert!(read.starts_with(text.as_bytes()), "{guest}");
            }
        });
    }
}

/// Defines a test for each trouble: what provokes it, and the advised commands with their exit codes.
macro_rules! troubles {
    ($($name:ident: $provoke:expr => $advice:expr;)*) => {$(
        #[test]
        fn $name() {
            let (site, provoke): (_, fn(&Site)) = (Site::start(), $provoke);
            provoke(&site);
            for (command, code) in $advice {
                site.follow(command, code);
            }
            site.ends_well();
        }
    )*};
}

troubles! {
    backups_are_overdue: |site| site.edit("'manual'", "'every 24h'")
        => [("backup run db", 0), ("backup run files", 0)];

    a_repository_is_damaged: |site| {
        site.run("backup run db", 0);
        site.flip_bit_in_packs();
        assert!(site.run("backup verify", 1).contains("`hearth backup repair`"));
        site.run("drain beta --wait", 0);
        site.run("undrain beta", 0);
    } => [("backup repair", 0)];

    a_trial_has_failed: |site| {
        let keys = "trial_line = 'never printed'\ntrial_timeout = '1s'\nschedule";
        site.edit("schedule", keys);
        site.run("backup run db", 0);
        site.run("backup try db", 1);
        site.edit(keys, "schedule");
    } => [("backup try db", 0)];

    a_backup_finds_one_copy_damaged: |site| {
        site.boards(|it| {
            let replica = ALPHA + BETA - it.owner("db").unwrap();
            it.rot(replica, ROWS.as_bytes());
        });
        site.run("backup run db", 0);
    } => [("volume check data", 1)];

    both_copies_are_damaged: |site| {
        site.run("backup run db", 0);
        site.boards(|it| [ALPHA, BETA].into_iter().for_each(|board| it.rot(board, ROWS.as_bytes())));
        site.run("volume check data", 1);
    } => [
        ("volume check data", 1),
        ("backup restore db", 0),
        ("guest snapshot db auto-backup-1 --delete", 0),
        ("guest snapshot db before-restore-1 --delete", 0),
    ];

    only_a_snapshot_is_damaged: |site| {
        site.boards(|it| it.write("files", 8192, b"written on monday"));
        site.run("guest snapshot files monday", 0);
        site.boards(|it| {
            it.write("files", 8192, &[1; 4096]);
            it.rot(GAMMA, b"written on monday");
        });
        site.run("volume check store", 1);
    } => [("guest snapshot files monday --delete", 0)];

    an_unused_volume_is_damaged: |site| {
        site.boards(|it| {
            it.put(GAMMA, "old", b"left over", 1);
            it.rot(GAMMA, b"left over");
        });
        site.run("volume check old", 1);
    } => [("volume export old FILE --salvage --board gamma", 1), ("volume remove old --board gamma", 0)];

    a_card_is_lost: |site| {
        site.run("backup run files", 0);
        // Otherwise the board would make the volume anew from its image.
        site.edit("image = 'mail.img', ", "");
        site.run("apply --restart", 0);
        site.boards(|it| {
            it.replace_disk(GAMMA, FakeDisk::with_pool());
            it.turn_on(GAMMA);
        });
    } => [("backup restore files", 0)];

    a_snapshot_fills_a_pool: |site| {
        site.boards(|it| it.write("files", 4096, &vec![1; 8 << 20]));
        site.run("guest snapshot files monday", 0);
        site.boards(|it| {
            it.fill(GAMMA, 4);
            let drive = it.drive("files");
            for at in 1..64 {
                drive.start(test_boards::Io::Write(at * 256, vec![2; 128 << 10]));
            }
        });
    } => [("volume remove ballast --board gamma", 0)];
}

#[test]
fn a_damaged_repository_is_pruned_only_by_force() {
    let site = Site::start();
    site.run("backup run db", 0);
    site.run("backup run files", 0);
    site.flip_bit_in_packs();
    site.run("backup verify", 1);
    assert!(
        site.run("backup prune --forget files", 3)
            .contains("`hearth backup prune --force`")
    );
    assert!(site.run("backup list", 0).contains("files"));
    // Whether restic can prune depends on which blobs are hit. The cluster still knows of the damage without them.
    site.flip_bit_in_packs();
    site.run("backup prune --forget files --force", 0);
    let left = site.run("backup list", 0);
    assert!(left.contains("db") && !left.contains("files"), "{left}");
}

/// Gives `db` a pending disk with the volume of a deleted guest, and then beta a card with an older copy of that.
fn revive_old_copy(is_deleted_first: bool) -> Site {
    const LOGGER: &str = "[[guest]]\nname = 'logger'\nmemory = 8\nkernel = 'disks'\nallowed = ['alpha', 'beta']\n\
                          nic = [{}]\ndisk = [{ volume = 'logs', size = 1, copies = 2 }]\n[backup]";
    thread_local! {
        static OLD_CARD: Cell<Option<FakeDisk>> = const { Cell::new(None) };
    }
    let site = Site::start();
    site.edit("[backup]", LOGGER);
    site.run("apply", 0);
    site.wait_until_well();
    site.boards(|it| {
        it.write("logger", 0, b"monday");
        OLD_CARD.set(Some(it.disk(BETA).image()));
        it.write("logger", 0, b"tuesday");
    });
    site.edit(LOGGER, "[backup]");
    if is_deleted_first {
        site.run("apply", 0);
    }
    site.edit(
        "copies = 2 }]",
        "copies = 2 }, { volume = 'logs', size = 1, copies = 2 }]",
    );
    // The guest has to run on alpha, so that the change stays pending while beta restarts.
    site.hearth("migrate db --to alpha");
    site.run("apply", 0);
    site.boards(|it| {
        assert_eq!(it.owner("db"), Some(ALPHA));
        it.replace_disk(BETA, OLD_CARD.take().unwrap());
        it.turn_on(BETA);
        it.sleep(Duration::from_secs(10));
    });
    site
}

#[test]
fn an_old_copy_of_a_kept_volume_that_a_guest_is_to_get_is_foreign() {
    let site = revive_old_copy(true);
    let refusal = site.run("apply --restart", 3);
    assert!(
        refusal.contains("beta has a foreign volume logs"),
        "{refusal}"
    );
    site.run("volume remove logs --board beta", 0);
    site.run("apply --restart", 0);
    site.ends_well();
    site.boards(|it| {
        for board in [ALPHA, BETA] {
            assert!(it.read(board, "logs", 512).unwrap().starts_with(b"tuesday"));
        }
    });
}

#[test]
fn an_old_copy_of_a_volume_that_passes_to_a_guest_is_resynced() {
    let site = revive_old_copy(false);
    site.run("migrate db --to beta", 0);
    site.run("guest restart db", 0);
    site.ends_well();
    site.boards(|it| {
        for board in [ALPHA, BETA] {
            assert!(it.read(board, "logs", 512).unwrap().starts_with(b"tuesday"));
        }
    });
}

#[test]
fn a_growth_that_waits_for_space_is_shown() {
    let site = Site::start();
    site.boards(|it| {
        it.fill(GAMMA, 4);
        let store = it.state(|state| state.all_volumes().find(|it| it.name == "store").cloned());
        let (guest, volume) = store.map(|it| (it.guest, it.id)).unwrap();
        it.submit(Operation::GrowVolume {
            guest,
            volume,
            mib: 32,
        });
    });
    let is_shown = || {
        site.status()["notes"]
            .to_string()
            .contains("store has yet to grow to 32 MiB on gamma")
    };
    assert!(is_shown());
    site.run("volume remove ballast --board gamma", 0);
    site.wait(|| is_shown().then(|| "the volume does not grow".into()));
    site.ends_well();
}
