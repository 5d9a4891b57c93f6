//! Seeded histories of all that can happen to a guest's data and its backups.
//!
//! Two things must hold throughout: every backup that is called good restores to the right bytes, and no guest waits
//! for space that a backup's snapshot holds. A long run has many histories, from `HEARTH_SEED` on.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cluster_proto::state::types::Wanted;
use hearth_backup::plan_prune;
use hearth_client::clone::plan_clone;
use hearth_client::guests::lifecycle;
use hearth_client::{Code, snapshots, volumes};
use test_boards::{Boards, FakeDisk, Io};

use super::steps::take;
use super::*;

/// The bytes of one of the guest's writes.
const WRITE_BYTES: usize = 128 << 10;
/// A write that takes longer is waiting for space.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

type Step = (&'static str, fn(&mut Model));

/// Each round takes all of these, in an order of its own.
const STEPS: [Step; 18] = [
    ("write", Model::write),
    ("write", Model::write),
    ("rewrite", Model::rewrite),
    ("rewrite", Model::rewrite),
    ("back up", Model::back_up),
    ("back up", Model::back_up),
    ("back up", Model::back_up),
    ("snapshot", Model::snapshot),
    ("clone", Model::clone_guest),
    ("prune", Model::prune),
    ("restore", Model::restore),
    ("roll back", Model::roll_back),
    ("fail over", Model::fail_over),
    ("force an older copy", Model::force),
    ("put an old card in", Model::old_card),
    ("fill the pools", Model::fill_pools),
    ("fill the repository", Model::fill_repository),
    ("damage the repository", Model::damage_repository),
];

struct Model {
    site: Site,
    dice: Dice,
    /// What the volume of `db` holds.
    present: Vec<u8>,
    /// What it held at each backup, by number, and at each snapshot that was asked for, by name.
    backups: BTreeMap<u32, Vec<u8>>,
    snapshots: BTreeMap<String, Vec<u8>>,
    /// The boards' disks as they were in the beginning.
    old_cards: Vec<FakeDisk>,
    has_clone: bool,
}

/// Passes on what a command returns, unless it was refused for lack of space.
#[track_caller]
fn unless_full<T>(result: Result<T>) -> Option<T> {
    match result {
        Err(error) if error.code == Code::NoSpace => None,
        result => Some(result.unwrap()),
    }
}

impl Model {
    fn new(seed: u64) -> Self {
        let keys =
            "keep_last = 3\nkeep_daily = 0\nkeep_weekly = 0\nkeep_monthly = 0\nschedule = 'manual'";
        let site = Site::with(keys, "");
        let image = |board| site.rig.boards(|it| it.disk(board).image());
        let mut model = Self {
            present: site.bytes(ALPHA, "data"),
            old_cards: [ALPHA, BETA, GAMMA].map(image).into(),
            site,
            dice: Dice(seed),
            backups: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            has_clone: false,
        };
        model.back_up();
        model
    }

    fn write(&mut self) {
        for _ in 0..8 {
            let at = self.dice.below(DATA_BYTES / WRITE_BYTES);
            self.write_at(at * WRITE_BYTES);
        }
    }

    fn rewrite(&mut self) {
        for offset in (0..DATA_BYTES).step_by(WRITE_BYTES) {
            self.write_at(offset);
        }
    }

    fn write_at(&mut self, offset: usize) {
        let bytes = noise(self.dice.next(), WRITE_BYTES);
        self.present[offset..][..WRITE_BYTES].copy_from_slice(&bytes);
        let write = Io::Write(offset as u64 / 512, bytes);
        while !(self.request(write.clone()) && self.request(Io::Flush)) {}
    }

    /// Has the guest carry out a request. Returns false if it has left a full pool instead, and so has rebooted.
    fn request(&mut self, io: Io) -> bool {
        let epoch = |it: &Boards| it.state(|state| state.epoch(DB));
        let (before, ticket) = self
            .site
            .rig
            .boards(|it| (epoch(it), it.drive("db").start(io)));
        let has_ended = |it: &Boards| ticket.answer().is_some() || epoch(it) != before;
        let wait = |site: &Site| site.rig.boards(|it| it.wait(WRITE_TIMEOUT, has_ended));
        if !wait(&self.site) {
            let owner = self.site.owner("db");
            let kept = self.site.snapshots(owner);
            assert!(!kept.iter().any(|it| it.starts_with("auto-")), "{kept:?}");
            self.free_space();
            assert!(wait(&self.site), "{:?}", self.site.status().troubles);
        }
        ticket.answer().map(|it| it.unwrap()).is_some()
            && self.site.rig.boards(|it| epoch(it)) == before
    }

    /// Removes all that the operator has put into the pools. The boards must not have removed a snapshot of theirs.
    fn free_space(&mut self) {
        let client = &mut self.site.client;
        if std::mem::take(&mut self.has_clone) {
            let plan = lifecycle::plan_delete(client, "twin").unwrap();
            plan.execute(client).unwrap();
        }
        for name in ["twin-data", "ballast"] {
            match volumes::plan_remove(client, request!("name": name)) {
                Ok(plan) => drop(plan.execute(client).unwrap()),
                Err(error) => assert_eq!(error.code, Code::NotFound, "{error}"),
            }
        }
        let listed = snapshots::list(client, "db").unwrap().snapshots;
        let names = Vec::from_iter(listed.iter().map(|it| &it.name));
        assert!(
            self.snapshots.keys().all(|it| names.contains(&it)),
            "{names:?}"
        );
        self.snapshots.clear();
        for name in names.iter().filter(|it| !it.starts_with("auto-")) {
            let plan = snapshots::plan_delete(client, request!("guest": "db", "snapshot": name));
            plan.unwrap().execute(client).unwrap();
        }
    }

    /// Waits until both copies are in sync, for which a pool may need space.
    fn recover(&mut self) {
        for _ in 0..3 {
            if self.site.status().well {
                return;
            }
            self.site.rig.settle();
        }
        self.free_space();
        self.site.wait_until_well();
    }

    fn back_up(&mut self) {
        let answer = self.site.run(&["db"]).unwrap();
        for (_, error) in answer.failed {
            assert_eq!(error.code, Code::NoSpace, "{error}");
        }
        self.expect(&answer.guests);
    }

    fn expect(&mut self, made: &[GuestBackup]) {
        for backup in made.iter().filter(|it| it.guest == "db") {
            self.backups.insert(backup.number, self.present.clone());
            self.check_backup(backup.number);
        }
    }

    fn check_backup(&self, number: u32) {
        let file = self.site.home.join("db.img");
        let request = request!("guest": "db", "backup": { "number": number }, "to": file);
        self.site.store().restore_to_files(request).unwrap();
        assert!(
            fs::read(&file).unwrap() == self.backups[&number],
            "backup {number}"
        );
        fs::remove_file(file).unwrap();
    }

    fn snapshot(&mut self) {
        let name = format!("at-{}", self.dice.below(1 << 20));
        if unless_full(take(&mut self.site.client, "db", &name)).is_some() {
            self.snapshots.insert(name, self.present.clone());
        }
    }

    fn clone_guest(&mut self) {
        let client = &mut self.site.client;
        if !self.has_clone {
            let plan = plan_clone(
                client,
                request!("guest": "db", "name": "twin", "stopped": true),
            );
            self.has_clone = unless_full(plan.and_then(|it| it.execute(client))).is_some();
        }
    }

    fn prune(&mut self) {
        let plan = plan_prune(&mut self.site.client, request!()).unwrap();
        plan.execute(&mut self.site.client).unwrap();
    }

    fn restore(&mut self) {
        let all = self.site.backups("db");
        let number = all[self.dice.below(all.len())].number;
        let request = request!("guest": "db", "backup": { "number": number });
        if unless_full(self.site.restore(request)).is_some() {
            self.present.clone_from(&self.backups[&number]);
        }
    }

    fn roll_back(&mut self) {
        if self.snapshots.is_empty() {
            self.snapshot();
            self.write();
        }
        let Some((name, then)) = self.snapshots.first_key_value() else {
            return;
        };
        let client = &mut self.site.client;
        let plan = snapshots::plan_rollback(client, request!("guest": "db", "snapshot": name));
        if unless_full(plan.and_then(|it| it.execute(client))).is_some() {
            self.present.clone_from(then);
        }
    }

    fn fail_over(&mut self) {
        let owner = self.site.owner("db");
        self.site.rig.power(owner, false);
        self.write();
        self.site.rig.power(owner, true);
    }

    /// The other board that has the volume in sync.
    fn replica(&mut self) -> usize {
        let (owner, view) = (self.site.owner("db"), self.site.client.view().unwrap());
        let mut boards = view.state.in_sync(DB).iter().map(|it| it.at());
        boards.find(|it| *it != owner).unwrap()
    }

    fn force(&mut self) {
        let (owner, replica) = (self.site.owner("db"), self.replica());
        let then = self.present.clone();
        self.site.rig.boards(|it| it.turn_off(replica));
        self.write();
        self.site.rig.want(DB, Wanted::Stopped);
        // The board with the current copy would otherwise resync the older one.
        self.site.rig.boards(|it| it.turn_off(owner));
        self.site.rig.power(replica, true);
        let client = &mut self.site.client;
        let plan = volumes::plan_force(client, request!("guest": "db", "board": BOARDS[replica]));
        plan.unwrap().execute(client).unwrap();
        self.site.rig.want(DB, Wanted::Running);
        self.site.rig.power(owner, true);
        self.present = then;
    }

    fn old_card(&mut self) {
        let replica = self.replica();
        let card = self.old_cards[replica].image();
        self.site.rig.boards(|it| it.replace_disk(replica, card));
        self.site.rig.power(replica, true);
    }

    fn fill_pools(&mut self) {
        self.free_space();
        for board in [ALPHA, BETA, GAMMA] {
            self.site.fill(board, 3);
        }
        self.back_up();
        self.rewrite();
    }

    fn fill_repository(&mut self) {
        let (hook, calls) = (self.site.home.join("hook"), self.site.home.join("calls"));
        let (good, call) = (self.site.last_good(), 1 + self.dice.below(5));
        let fail = "{ echo 'write data/1: no space left on device' >&2; exit 1; }";
        fs::write(calls, "").unwrap();
        fs::write(&hook, format!("[ $calls -lt {call} ] || {fail}")).unwrap();
        assert!(self.site.run(&["db"]).unwrap().guests.is_empty());
        fs::remove_file(hook).unwrap();
        assert_eq!(self.site.last_good(), good);
    }

    fn damage_repository(&mut self) {
        self.site.damage_a_pack();
        // The pack may hold only what has been pruned or left unfinished.
        if !self.site.verify() {
            assert_eq!(self.site.last_good(), None);
            self.write();
            let made = self.site.run(&["db"]).unwrap().guests;
            self.expect(&made);
        }
        self.free_space();
        let made = self.site.repair().guests;
        self.expect(&made);
    }

    fn check(&mut self) {
        self.recover();
        let owner = self.site.owner("db");
        assert!(self.site.bytes(owner, "data") == self.present);
    }
}

fn run_history(seed: u64, rounds: usize) {
    let mut model = Model::new(seed);
    for _ in 0..rounds {
        let mut steps = STEPS.to_vec();
        while !steps.is_empty() {
            let (name, step) = steps.swap_remove(model.dice.below(steps.len()));
            println!("HEARTH_SEED={seed}: {name}");
            step(&mut model);
            model.check();
        }
        for backup in model.site.backups("db") {
            model.check_backup(backup.number);
        }
    }
}

/// Runs the long histories with these numbers, from 1. All in one test would take so long that it counted as hung.
fn run_long_histories(numbers: RangeInclusive<u64>) {
    let seed = std::env::var("HEARTH_SEED").map_or(1, |it| it.parse().unwrap());
    numbers.for_each(|number| run_history(seed + number - 1, 2));
}

#[test]
fn good_backups_restore_and_never_hold_up_a_guest() {
    run_history(1, 1);
}

#[test]
fn backups_hold_in_long_histories_1_and_2() {
    run_long_histories(1..=2);
}

#[test]
fn backups_hold_in_long_histories_3_and_4() {
    run_long_histories(3..=4);
}

#[test]
fn backups_hold_in_long_histories_5_and_6() {
    run_long_histories(5..=6);
}

#[test]
fn backups_hold_in_long_histories_7_and_8() {
    run_long_histories(7..=8);
}
