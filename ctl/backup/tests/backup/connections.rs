//! Every use of restic, over an SFTP connection that is cut.

use hearth_backup::{
    BrowseRequest, TrialResult, plan_prune, plan_repair, plan_scheduled_verification,
};
use hearth_client::Code;
use hearth_client::status::VerificationId;

use super::*;

/// Stands in for ssh. Once the file `cut` exists, the connection of each restic command that it names ends when so many
/// bytes have come back.
const SSH: &str = r#"#!/bin/sh
here=$(dirname "$0")/..
limit=$(sed -n "s/^$(tail -n 1 "$here/calls") //p" "$here/cut" 2>/dev/null)
[ -n "$limit" ] || exec /usr/lib/openssh/sftp-server
exec 3<&0
/usr/lib/openssh/sftp-server <&3 | { stdbuf -o0 head -c "$limit"; kill $$; }
"#;

/// A site with two backups of `db`, whose connection ends in `command` after so many `bytes`.
fn cut_in(command: &str, bytes: usize) -> Site {
    let mut site = Site::with(
        "keep_last = 1\nkeep_daily = 0\nkeep_weekly = 0\nkeep_monthly = 0",
        "",
    );
    fs::write(site.home.join("ssh"), SSH).unwrap();
    site.shell(r#"mkdir bin; chmod +x ssh; mv ssh bin; sed -i "1s|:|:$PWD/bin:|" env"#);
    site.rig
        .edit("repository = '", "repository = 'sftp:nas.invalid:");
    site.client.reconnect().unwrap();
    for seed in 1..=2 {
        site.write(0, noise(seed, MIB));
        site.back_up("db");
    }
    site.shell(&format!("rm -rf cache; echo {command} {bytes} >cut"));
    site
}

impl Site {
    /// Checks that neither the cluster nor restic holds anything against the repository, once it is back.
    fn assert_unharmed(mut self) {
        self.shell("rm cut; restic unlock --remove-all; restic check --read-data");
        assert!(
            !self
                .status()
                .trouble_ids
                .contains(&TroubleId::BackupDamaged)
        );
        self.back_up_and_compare();
    }
}

#[test]
fn a_listing_that_is_cut_is_not_taken_for_an_empty_or_damaged_one() {
    let mut site = cut_in("snapshots", 3_000);
    assert_fails(site.store().list(None), Code::Unreachable);
    assert_eq!(
        site.run(&["db"]).unwrap().failed["db"].code,
        Code::Unreachable
    );
    assert!(
        site.status().guests[0]
            .last_backup
            .as_ref()
            .unwrap()
            .time
            .is_some()
    );
    site.assert_unharmed();
}

#[test]
fn a_verification_that_is_cut_is_incomplete() {
    let mut site = cut_in("check", 500_000);
    let plan = plan_scheduled_verification(&mut site.client).unwrap();
    assert_fails(plan.execute(&mut site.client), Code::Unreachable);
    assert_eq!(
        site.status().backup_verification.unwrap().outcome,
        Some(VerificationId::Incomplete)
    );
    site.assert_unharmed();
}

#[test]
fn a_repair_that_is_cut_blames_no_pack() {
    let mut site = cut_in("check", 500_000);
    assert_fails(plan_repair(&mut site.client).map(drop), Code::Unreachable);
    site.assert_unharmed();
}

#[test]
fn a_trial_or_verification_whose_data_is_cut_proves_nothing() {
    let mut site = cut_in("dump", 500_000);
    assert_eq!(site.try_restore("db").result, TrialResult::Skipped);
    assert_fails(
        site.store().verify(request!("guest": "db")),
        Code::Unreachable,
    );
    site.assert_unharmed();
}

#[test]
fn a_file_whose_data_is_cut_is_not_called_damaged() {
    let site = cut_in("dump", 500_000);
    site.turn_off_fuse();
    assert_fails(
        site.store()
            .list_files(&BrowseRequest::new("db", "/".as_ref())),
        Code::Unreachable,
    );
    site.assert_unharmed();
}

#[test]
fn a_backup_that_is_cut_does_not_count() {
    for command in ["backup", "check", "tag"] {
        let mut site = cut_in(command, 3_000);
        assert_eq!(
            site.run(&["db"]).unwrap().failed["db"].code,
            Code::Unreachable,
            "{command}"
        );
        site.assert_unharmed();
    }
}

#[test]
fn pruning_that_is_cut_finds_no_damage() {
    for command in ["forget", "prune"] {
        let mut site = cut_in(command, 3_000);
        let plan = plan_prune(&mut site.client, request!()).unwrap();
        assert_fails(plan.execute(&mut site.client), Code::Unreachable);
        site.assert_unharmed();
    }
}
