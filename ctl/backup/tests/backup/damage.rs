//! A backup that is called good restores, whatever has been damaged on the boards or in the repository.

use cluster_proto::state::types::{Operation, TrialOutcome, Wanted};
use hearth_backup::{Repaired, VerifyRequest, plan_prune, plan_repair, plan_restore_site};
use hearth_client::{Code, Planned};

use super::*;

impl Site {
    /// Verifies all backups, and returns whether they are sound.
    pub(super) fn verify(&mut self) -> bool {
        let request: &VerifyRequest = request!("all": true);
        let verified = Planned::lossless(request.clone()).execute(&mut self.client);
        verified.unwrap().problems.is_empty()
    }

    #[track_caller]
    pub(super) fn repair(&mut self) -> Repaired {
        let plan = plan_repair(&mut self.client).unwrap();
        let repaired = stored(plan.execute(&mut self.client));
        assert_eq!(repaired.problems, [""; 0]);
        repaired
    }

    /// Overwrites all packs but their headers, so that restic can read no tree.
    fn damage_all_trees(&self) {
        self.shell(
            "rm -rf cache; for pack in repository/data/*/*; do chmod u+w $pack; \
             header=$(tail -c 4 $pack | od -An -tu4); \
             dd if=/dev/zero of=$pack bs=$(($(wc -c <$pack) - header - 4)) count=1 conv=notrunc; done",
        );
    }

    /// The time of the backup of `db` that the status calls good.
    pub(super) fn last_good(&mut self) -> Option<u64> {
        let db = self.status().guests.into_iter().find(|it| it.name == "db");
        db.unwrap().last_backup?.time
    }
}

#[test]
fn a_failed_verify_stays_in_the_status_until_the_repository_is_repaired() {
    let site = &mut Site::new();
    site.write(0, noise(1, MIB));
    site.back_up("db");
    site.damage_a_pack();
    assert!(!site.verify());
    assert!(
        site.status()
            .trouble_ids
            .contains(&TroubleId::BackupDamaged)
    );

    let pruning = plan_prune(&mut site.client, request!()).unwrap();
    assert_fails(pruning.execute(&mut site.client), Code::Damaged);

    // restic would reuse the damaged data.
    let plan = plan_backup(&mut site.client, request!("guests": ["db"], "full": true));
    let failed = plan.unwrap().execute(&mut site.client).unwrap().failed;
    assert!(
        failed["db"].message.contains("`hearth backup repair`"),
        "{failed:?}"
    );
    assert_eq!((site.last_good(), site.backups("db").len()), (None, 1));

    // The guest still has the data, so the first backup is mended too.
    let repaired = site.repair();
    assert_eq!((repaired.guests.len(), repaired.removed.len()), (1, 0));
    assert!(site.verify() && site.last_good().is_some());
    assert!(
        !site
            .status()
            .trouble_ids
            .contains(&TroubleId::BackupDamaged)
    );
    for backup in site.backups("db") {
        assert!(site.by_restic(&backup) == site.bytes(ALPHA, "data"));
    }
}

#[test]
fn a_repair_names_and_removes_only_the_backup_that_it_cannot_mend() {
    let site = &mut Site::new();
    site.back_up("db");
    site.write(SEGMENT, noise(1, MIB));
    site.back_up("db");
    site.damage_a_pack();
    site.write(SEGMENT, noise(2, MIB));
    let destroys = plan_repair(&mut site.client).unwrap().preview().destroys;
    assert!(
        destroys.len() == 1 && destroys[0].contains("backup 2 of db"),
        "{destroys:?}"
    );
    assert_eq!(site.repair().removed.len(), 1);
    let numbers = Vec::from_iter(site.backups("db").iter().map(|it| it.number));
    assert!(numbers == [1, 3] && site.verify(), "{numbers:?}");
}

#[test]
fn a_repair_keeps_the_backups_that_need_only_the_sound_part_of_a_pack() {
    let site = &mut Site::new();
    let (first, second) = (noise(1, 100_000), noise(2, 100_000));
    site.write(0, &first);
    site.write(SEGMENT, &second);
    site.back_up("db");
    let mut expected = Vec::new();
    // Each of these needs one of the two, and the guest no longer has either.
    for (kept, lost) in [(&first, SEGMENT), (&second, 0)] {
        site.write(SEGMENT - lost, kept);
        site.write(lost, [0; 100_000]);
        expected.push((site.back_up("db").number, site.bytes(ALPHA, "data")));
    }
    site.write(SEGMENT, [0; 100_000]);
    site.damage_a_pack();
    // The first attempt fails after it has taken the pack out.
    let hook = site.home.join("hook");
    fs::write(
        &hook,
        r#"[ "$(tail -n 1 "$here/calls")$when" != rebuild-indexafter ] || exit 1"#,
    )
    .unwrap();
    let plan = plan_repair(&mut site.client).unwrap();
    assert_fails(plan.execute(&mut site.client), Code::Failed);
    fs::remove_file(hook).unwrap();
    site.repair();
    let left = site.backups("db");
    let is_left = |(number, bytes): &&(u32, Vec<u8>)| {
        let found = left.iter().find(|it| it.number == *number);
        found.is_some_and(|it| site.by_restic(it) == *bytes)
    };
    assert!(expected.iter().any(|it| is_left(&it)) && site.verify());
}

#[test]
fn a_repair_on_a_new_site_removes_no_backup_of_the_lost_one() {
    let old = &mut Site::new();
    old.write(0, noise(1, MIB));
    old.back_up("db");
    old.damage_a_pack();
    let new = &mut Site::attach(Rig::real(GUESTS), old.home.clone(), "");
    let plan = plan_repair(&mut new.client).unwrap();
    let warning = plan.preview().destroys.remove(0);
    assert!(warning.contains("It stays"), "{warning}");
    new.shell(&format!(
        "{} || true; test -s FOLDER/backup.json",
        warning.split('`').nth(1).unwrap()
    ));
    let repaired = plan.execute(&mut new.client).unwrap();
    assert!(repaired.removed.is_empty() && new.backups("db").len() == 1);

    let advice = repaired.problems[0].split('`').nth(1).unwrap();
    new.shell(advice);
    new.repair();
    assert!(!new.status().trouble_ids.contains(&TroubleId::BackupDamaged));
}

/// As a prune does after it has removed the lock of a running backup.
#[test]
fn a_backup_whose_packs_are_deleted_before_it_ends_does_not_count() {
    let site = &mut Site::new();
    site.back_up("db");
    site.write(SEGMENT, noise(1, MIB));
    let hook = r#"[ "$(tail -n 1 "$here/calls")$when" != backupafter ] || {
        rm "$here/hook" "$(ls -S "$here"/repository/data/*/* | head -n 1)"
        restic rebuild-index >&2
    }"#;
    fs::write(site.home.join("hook"), hook).unwrap();
    site.run(&["db"]).unwrap();
    let good = site.backups("db").into_iter().skip(1);
    let present = site.bytes(ALPHA, "data");
    assert!(good.into_iter().all(|it| site.by_restic(&it) == present));
    assert!(!site.home.join("hook").exists());
    assert!(
        site.status()
            .trouble_ids
            .contains(&TroubleId::BackupDamaged)
    );
    site.repair();
    assert!(site.verify());
}

#[test]
fn a_backup_that_cannot_read_its_parent_records_the_damage_even_after_a_failed_trial() {
    for trial in [TrialOutcome::None, TrialOutcome::Failed] {
        let site = &mut Site::new();
        site.back_up("db");
        let mut record = site.client.view().unwrap().state.backup_record(DB);
        record.trial = trial;
        site.rig
            .submit(Operation::RecordBackup { guest: DB, record });
        // `restic check` does not notice this, since no pack changes its size.
        let id = &site.backups("db")[0].id;
        site.shell(&format!(
            r#"blob=$(restic cat blob $(restic cat snapshot {id} | sed -n 's/.*"tree": "\(.*\)".*/\1/p') |
                sed 's/.*"name":"backup.json"[^[]*\["\([0-9a-f]*\)".*/\1/')
            pack=$(restic find --blob $blob --show-pack-id | sed -n 's/.*belongs to pack //p')
            pack=$(ls repository/data/*/$pack); chmod u+w $pack
            header=$(tail -c 4 $pack | od -An -tu4)
            dd if=/dev/zero of=$pack bs=$(($(wc -c <$pack) - header - 4)) count=1 conv=notrunc"#
        ));
        site.run(&["db"]).unwrap();
        let troubles = site.status().trouble_ids;
        assert!(troubles.contains(&TroubleId::BackupDamaged), "{trial:?}");
        let present = site.bytes(ALPHA, "data");
        let new = site.backups("db").into_iter().skip(1);
        assert!(new.into_iter().all(|it| site.by_restic(&it) == present));
        site.repair();
        assert!(site.verify() && site.last_good().is_some());
    }
}

#[test]
fn an_older_backup_is_not_restored_unasked_while_a_snapshot_is_unreadable() {
    let site = &mut Site::new();
    site.back_up("db");
    site.write(0, "news");
    site.rig.settle();
    site.back_up("db");
    let id = site.backups("db").pop().unwrap().id;
    site.shell(&format!(
        "rm -rf cache repository/snapshots/{id}; seq 99 >repository/snapshots/{id}"
    ));
    let refusal = plan_restore(&mut site.client, request!("guest": "db")).unwrap_err();
    assert!(
        refusal.code == Code::Damaged && refusal.message.contains("`--number 1`"),
        "{refusal}"
    );
    let chosen = request!("guest": "db", "backup": { "number": 1 });
    plan_restore(&mut site.client, chosen).unwrap();
    site.repair();
    plan_restore(&mut site.client, request!("guest": "db")).unwrap();
    assert!(site.backups("db").iter().all(|it| it.series == 1));
}

#[test]
fn planning_a_site_records_the_damage_that_it_meets() {
    let site = &mut Site::new();
    site.back_up("db");
    site.damage_all_trees();
    assert_fails(
        plan_restore_site(&mut site.client, request!()),
        Code::Damaged,
    );
    assert!(
        site.status()
            .trouble_ids
            .contains(&TroubleId::BackupDamaged)
    );
}

#[test]
fn one_repair_suffices_when_a_later_backup_shares_a_sound_tree_of_the_damaged_pack() {
    let site = &mut Site::new();
    site.back_up("db");
    let first = site.backups("db").pop().unwrap();
    let (id, field) = (
        &first.id,
        r#"grep -o '"tree": *"[0-9a-f]*' | grep -o '[0-9a-f]*$'"#,
    );
    // The root is the last tree in its pack, and no other backup has it.
    let pack = site.shell(&format!(
        "root=$(restic cat snapshot {id} | {field}); for index in $(restic list index); do restic cat index $index; done \
         | tr -d ' \n' | sed 's/\"id\":\"\\([0-9a-f]*\\)\",\"blobs\"/\\n\\1/g' | grep $root | cut -c 1-64"
    ));
    let pack = String::from_utf8(pack).unwrap();
    site.write(0, noise(1, MIB));
    site.back_up("db");
    site.shell(&format!(
        "pack=$(ls repository/data/*/{}); chmod u+w $pack; header=$(tail -c 4 $pack | od -An -tu4); \
         printf rotten | dd of=$pack bs=1 seek=$(($(wc -c <$pack) - header - 24)) conv=notrunc",
        pack.trim()
    ));
    // The new backup's trees then differ from the lost ones, as they do when the mount has another device number.
    site.turn_off_fuse();
    site.repair();
    assert!(site.verify());
}

#[test]
fn a_forced_prune_that_cannot_read_a_tree_has_a_way_out_without_a_repair() {
    let site = &mut Site::new();
    site.back_up("db");
    site.damage_all_trees();
    let store = site.store();
    let prune = || store.prune(&store.plan_prune(request!())?);
    let refusal = prune().unwrap_err().message;
    assert!(refusal.contains("backup 1 of db"), "{refusal}");
    let mut commands = refusal.split('`');
    site.shell(commands.find(|it| it.contains(" forget ")).unwrap());
    prune().unwrap();
    assert_eq!(site.shell("find repository/data -type f"), b"");
}

#[test]
fn the_environment_file_neither_hides_backups_nor_needs_a_cache() {
    let site = &mut Site::new();
    site.back_up("db");
    let variables = fs::read_to_string(site.home.join("env")).unwrap();
    let more = "RESTIC_HOST=elsewhere\nRESTIC_CACHE_DIR=/dev/null/cache\n";
    fs::write(site.home.join("env"), variables + more).unwrap();
    fs::write(site.home.join("hook"), "[ -z \"$RESTIC_HOST\" ] || exit 1").unwrap();
    assert_eq!(site.back_up("db").number, 2);
}

#[test]
fn two_copies_with_different_bad_blocks_give_a_whole_backup() {
    for wanted in [Wanted::Running, Wanted::Stopped] {
        let site = &mut Site::new();
        site.write(8192, "first marker");
        site.write(MIB, "second marker");
        let expected = site.bytes(ALPHA, "data");
        site.rig.want(DB, wanted);
        site.rig.boards(|it| it.rot(ALPHA, b"first marker"));
        site.rig.boards(|it| it.rot(BETA, b"second marker"));
        site.back_up("db");
        assert!(site.by_restic(&site.backups("db")[0]) == expected);

        let check = hearth_client::volumes::plan_check(&mut site.client, request!("name": "data"));
        check.unwrap().execute(&mut site.client).unwrap();
        assert!(site.bytes(ALPHA, "data") == expected && site.bytes(BETA, "data") == expected);
    }
}
