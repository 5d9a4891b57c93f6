//! What grows with a volume: passes, their interruption, giving way, restores by difference, and verification.

use std::sync::mpsc::channel;

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::TrialOutcome;
use hearth_backup::{
    TrialResult, plan_prune, plan_scheduled_backups, plan_scheduled_trial,
    plan_scheduled_verification,
};
use hearth_client::backup_schedule;
use hearth_client::{CancelToken, Code};

use super::*;

/// The segments with data, of 35 and a short one. Between them are single segments of zeros, and a whole run.
const FILLED: [usize; 12] = [0, 1, 3, 4, 5, 6, 7, 8, 9, 10, 32, 34];
const FILLED_BYTES: u64 = (FILLED.len() * SEGMENT) as u64;
/// The progress of a backup that has read six of them.
const HALF_READ: &str = "percent: 50,";

/// A site with more data than a backup reads without a pass.
fn large_site(keys: &str) -> Site {
    let site = Site::thin(keys, 141);
    for number in FILLED {
        site.write(number * SEGMENT + MIB, format!("segment {number}"));
    }
    site
}

impl Site {
    /// The numbers of complete backups and of passes that `db` has in the repository.
    fn restic_snapshots(&self) -> (usize, usize) {
        let listed: Vec<serde_json::Value> =
            serde_json::from_slice(&self.shell("restic snapshots --json --tag guest=db")).unwrap();
        let complete = listed
            .iter()
            .filter(|it| it["tags"].to_string().contains("complete"))
            .count();
        (complete, listed.len() - complete)
    }

    fn prune(&mut self, forget: &[&str]) {
        plan_prune(&mut self.client, request!("forget": forget))
            .unwrap()
            .execute(&mut self.client)
            .unwrap();
    }

    /// Has a backup of `db` lose the boards with its copies when it has read half.
    fn interrupt_backup(&mut self) {
        let boards = self.rig.handle();
        self.rig.at(HALF_READ, move |_| {
            for board in [ALPHA, BETA] {
                boards.with(|it| it.turn_off(board));
            }
        });
        assert!(self.run(&["db"]).unwrap().failed.contains_key("db"));
        for board in [ALPHA, BETA] {
            self.rig.power(board, true);
        }
        self.wait_until_well();
    }
}

#[test]
fn a_backup_of_several_passes_is_one_snapshot_that_cat_restores() {
    for has_fuse in [true, false] {
        let site = &mut large_site("");
        if !has_fuse {
            site.turn_off_fuse();
        }
        // This segment has chunks, and turns out to be zeros only when it is read.
        site.write(12 * SEGMENT, "gone");
        site.write(12 * SEGMENT, "\0\0\0\0");
        assert_eq!(
            site.back_up_and_compare().data_bytes / SEGMENT as u64,
            FILLED.len() as u64
        );
        assert_eq!(site.restic_snapshots(), (1, 0));
    }
}

#[test]
fn an_interrupted_backup_outlasts_a_prune_and_continues_with_the_guests_present_data() {
    let site = &mut large_site("");
    site.interrupt_backup();
    site.prune(&[]);
    assert_eq!(site.restic_snapshots(), (0, 1));
    site.write(MIB, "written since");
    assert_eq!(
        site.back_up_and_compare().read_bytes,
        FILLED_BYTES / 2 + SEGMENT as u64
    );
    assert_eq!(
        (site.restic_snapshots(), site.snapshots(ALPHA).len()),
        ((1, 0), 1)
    );
    site.shell("restic check --read-data");
}

#[test]
fn an_unfinished_backup_can_be_forgotten() {
    let site = &mut large_site("");
    site.interrupt_backup();
    site.prune(&["db"]);
    assert_eq!(site.restic_snapshots(), (0, 0));
    assert_eq!(site.back_up_and_compare().read_bytes, FILLED_BYTES);
}

#[test]
fn a_cancelled_backup_ends_although_restic_waits_for_a_file() {
    let site = &mut large_site("");
    site.rig.cancel_at(HALF_READ);
    assert_fails(site.run(&["db"]), Code::Cancelled);
    site.client.cancel_token().reset();
    site.back_up_and_compare();
}

#[test]
fn a_long_backup_lets_the_guests_that_are_due_go_first() {
    let site = &mut large_site("");
    let boards = site.rig.handle();
    site.rig.at(HALF_READ, move |_| {
        boards.with(|it| it.sleep(Duration::from_mins(11)))
    });
    let plan = plan_scheduled_backups(&mut site.client, vec!["db".into()]).unwrap();
    let made = plan.execute(&mut site.client).unwrap().guests;
    assert_eq!(
        Vec::from_iter(made.iter().map(|it| &it.guest)),
        ["files", "db"]
    );
    assert_eq!(made[1].read_bytes, FILLED_BYTES / 2);
    assert!(site.by_restic(&site.backups("db")[0]) == site.bytes(ALPHA, "data"));
}

#[test]
fn a_backup_gives_way_to_a_restore_and_continues_afterwards() {
    use nix::fcntl::{FcntlArg, fcntl};
    use nix::libc;

    let site = &mut large_site("");
    // The test stands in for the restore's process, since two clients cannot share the virtual time.
    let (key, (sender, waiter)) = (
        fs::File::open(&site.client.config().key_file).unwrap(),
        channel(),
    );
    let signal = |file: &fs::File, kind| {
        let lock = libc::flock {
            l_type: kind as i16,
            l_whence: 0,
            l_start: 3,
            l_len: 1,
            l_pid: 0,
        };
        fcntl(file, FcntlArg::F_OFD_SETLK(&lock)).unwrap();
    };
    site.rig.at(HALF_READ, move |_| {
        signal(&key, libc::F_RDLCK);
        let restore = move || key.lock().map(|()| signal(&key, libc::F_UNLCK)).is_ok();
        sender.send(std::thread::spawn(restore)).unwrap();
    });
    assert_eq!(site.back_up_and_compare().read_bytes, FILLED_BYTES / 2);
    assert!(waiter.try_recv().unwrap().join().unwrap());
}

#[test]
fn backups_leave_a_resync_the_snapshot_that_it_is_sending() {
    let site = &mut Site::new();
    let follower = 1 - site.owner("db");
    site.rig.power(follower, false);
    site.write(0, noise(1, DATA_BYTES));
    site.back_up("db");
    site.rig.boards(|it| {
        it.turn_on(follower);
        it.disk(follower).state().stalls.extend([100_000; 5_000]);
    });
    while site
        .client
        .view()
        .unwrap()
        .report(BoardId(follower as u8))
        .is_none()
    {
        site.rig.fake.sleep(Duration::from_millis(500));
    }
    let mut backups = 0;
    while !site.snapshots(follower).contains(&"auto-backup-1".into()) {
        site.back_up("db");
        let kept = site.snapshots(1 - follower);
        assert!(kept.len() <= 3 && backups < 100, "{kept:?}");
        assert!(
            kept[0] == "auto-backup-1" || !site.snapshots(follower).is_empty(),
            "{kept:?}"
        );
        backups += 1;
    }
    assert!(backups > 1, "the resync has not overlapped the backups");
    site.rig
        .boards(|it| it.disk(follower).state().stalls.clear());
    site.wait_until_well();
    site.back_up("db");
    assert_eq!([ALPHA, BETA].map(|it| site.snapshots(it).len()), [1, 1]);
}

/// A large site with two backups, of which the second has other bytes in these segments; and what the first holds.
fn changed_in(segments: &[usize]) -> (Site, Vec<u8>) {
    let mut site = large_site("");
    site.back_up("db");
    let then = site.bytes(ALPHA, "data");
    for number in segments {
        site.write(number * SEGMENT + MIB, "a mistake");
    }
    site.back_up("db");
    (site, then)
}

fn first_backup() -> RestoreRequest {
    serde_json::from_value(serde_json::json!({ "guest": "db", "backup": { "number": 1 } })).unwrap()
}

impl Site {
    #[track_caller]
    fn assert_restored(&mut self, expected: &[u8]) {
        self.wait_until_well();
        assert!(
            [ALPHA, BETA]
                .iter()
                .all(|it| self.bytes(*it, "data") == expected)
        );
        assert!(
            !self
                .snapshots(ALPHA)
                .join(" ")
                .contains("auto-backup-restore")
        );
    }

    /// The number of times that restic has dumped a file since the last call.
    fn take_dumps(&self) -> usize {
        let calls = fs::read_to_string(self.home.join("calls")).unwrap();
        fs::write(self.home.join("calls"), "").unwrap();
        calls.matches("dump").count()
    }
}

#[test]
fn a_restore_in_place_fetches_and_needs_space_for_only_what_differs() {
    let (site, then) = &mut changed_in(&[3, 20]);
    for board in [ALPHA, BETA] {
        site.fill(board, 8);
    }
    let plan = plan_restore(&mut site.client, &first_backup()).unwrap();
    assert!(
        plan.steps.iter().any(|it| it.starts_with("4 MiB differ")),
        "{:?}",
        plan.steps
    );
    plan.execute(&mut site.client).unwrap();
    site.assert_restored(then);
    assert!(
        site.bytes(BETA, "data@before-restore-1")[20 * SEGMENT + MIB..].starts_with(b"a mistake")
    );
    assert_eq!(site.back_up_and_compare().read_bytes, 2 * SEGMENT as u64);
}

#[test]
fn an_interrupted_restore_leaves_the_guest_alone_and_continues() {
    let (site, then) = &mut changed_in(&[3, 4, 5, 6]);
    let present = site.bytes(ALPHA, "data");
    site.rig.at("percent: 100,", CancelToken::interrupt);
    assert_fails(site.restore(&first_backup()), Code::Cancelled);
    site.client.cancel_token().reset();
    assert!(site.rig.runs(DB) && site.bytes(ALPHA, "data") == present);

    site.write(MIB, "later");
    site.back_up("db");

    // Without FUSE, each of a few segments is a dump of its own.
    site.turn_off_fuse();
    let plan = plan_restore(&mut site.client, &first_backup()).unwrap();
    let lists = site.take_dumps().min(2);
    plan.execute(&mut site.client).unwrap();
    assert_eq!(site.take_dumps(), lists + 1);
    site.assert_restored(then);
}

#[test]
fn without_a_backups_snapshot_a_restore_compares_the_volume_itself() {
    let (site, then) = &mut changed_in(&[3]);
    for board in [ALPHA, BETA] {
        site.lose_snapshots(board, "data");
    }
    site.restore(&first_backup()).unwrap();
    site.assert_restored(then);
}

#[test]
fn a_restore_replaces_a_damaged_block_that_the_backups_snapshot_shares() {
    let (site, then) = &mut changed_in(&[]);
    for board in [ALPHA, BETA] {
        site.rig.boards(|it| it.rot(board, b"segment 32"));
    }
    let full = plan_backup(&mut site.client, request!("guests": ["db"], "full": true)).unwrap();
    assert!(!full.execute(&mut site.client).unwrap().failed.is_empty());
    site.restore(&first_backup()).unwrap();
    let owner = site.owner("db");
    assert!(site.bytes(owner, "data") == *then);
}

#[test]
fn a_scheduled_trial_beyond_the_budget_is_partial_and_a_manual_one_is_not() {
    let site = &mut Site::on(Rig::roomy(GUESTS), "verify_budget = '8M'");
    for number in 0..4 {
        site.write(number * SEGMENT, format!("segment {number}"));
    }
    site.back_up("db");
    let plan = plan_scheduled_trial(&mut site.client, "db".into()).unwrap();
    let tried = plan.execute(&mut site.client).unwrap();
    assert!(
        tried.result == TrialResult::Passed
            && tried.reason.contains("partial: it fetched")
            && tried.reason.contains(" of 13 MiB"),
        "{tried:?}"
    );
    let is_noted = |site: &mut Site| {
        site.status()
            .notes
            .iter()
            .any(|it| it.contains("was partial"))
    };
    assert!(is_noted(site));
    assert!(!site.try_restore("db").reason.contains("partial") && !is_noted(site));

    for board in [ALPHA, BETA] {
        site.lose_snapshots(board, "data");
    }
    let plan = plan_scheduled_trial(&mut site.client, "db".into()).unwrap();
    assert!(
        plan.execute(&mut site.client)
            .unwrap()
            .reason
            .contains("verify_budget")
    );
    assert_eq!(
        site.client.view().unwrap().state.backup_record(DB).trial,
        TrialOutcome::Skipped
    );
}

#[test]
fn the_schedule_reads_the_repository_back_and_the_status_says_how_much() {
    const DAY_S: u64 = 86_400;
    let verify = |site: &mut Site| {
        plan_scheduled_verification(&mut site.client)
            .unwrap()
            .execute(&mut site.client)
    };
    let is_due_in = |site: &mut Site, seconds| {
        let (view, now) = (site.client.view().unwrap(), site.client.unix_ms() / 1000);
        backup_schedule::is_verification_due(&view, &site.client.outline.backup, now + seconds)
    };
    let site = &mut Site::with("verify_budget = '7M'", "");
    site.write(0, noise(1, 3 * MIB));
    site.back_up("db");
    assert!(!is_due_in(site, 0) && is_due_in(site, DAY_S));
    assert_eq!(verify(site).unwrap().percent, 25);
    assert!(!is_due_in(site, DAY_S - 60) && is_due_in(site, DAY_S));
    let notes = site.status().notes;
    assert!(
        notes
            .iter()
            .any(|it| it.starts_with("25 % of the backups' data")),
        "{notes:?}"
    );

    let site = &mut Site::new();
    site.write(0, noise(1, 3 * MIB));
    site.back_up("db");
    site.damage_a_pack();
    assert_fails(verify(site), Code::Damaged);
    assert!(
        site.status()
            .trouble_ids
            .contains(&TroubleId::BackupDamaged)
            && !is_due_in(site, DAY_S)
    );
}
