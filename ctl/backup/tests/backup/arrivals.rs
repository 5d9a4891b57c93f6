//! A guest that Kubernetes moves here from another cluster.

use cluster_proto::state::types::{BackupRecord, Operation, Wanted};
use hearth_backup::transfer;
use hearth_backup::{RestoreRequest, Restored, Selection, plan_restore, plan_restore_site};
use hearth_client::managed::{self, PlacementStage, SitePlacement};

use super::*;

#[test]
fn a_repeated_arrival_replaces_its_own_copy_and_keeps_any_other() {
    let mut site = Site::new();
    let backup = transfer::back_up(&mut site.client, "db").unwrap();
    let delete = |site: &Site| {
        site.rig.want(DB, Wanted::Stopped);
        site.rig.submit(Operation::DeleteGuest { guest: DB });
    };
    let count = |site: &Site| {
        site.rig
            .volumes()
            .iter()
            .filter(|it| it.contains("/data"))
            .count()
    };
    delete(&site);
    for board in [ALPHA, BETA] {
        site.lose_snapshots(board, "data");
        site.rig.boards(|it| it.delete(board, "data"));
    }
    for _ in 0..2 {
        transfer::restore(&mut site.client, "db", &backup).unwrap();
        assert_eq!(count(&site), 2);
        delete(&site);
    }

    transfer::restore(&mut site.client, "db", &backup).unwrap();
    site.rig.want(DB, Wanted::Running);
    site.write(SEGMENT, "written since");
    delete(&site);
    transfer::restore(&mut site.client, "db", &backup).unwrap();
    assert_eq!(count(&site), 4);
    assert!(site.bytes(ALPHA, "data-before-1")[SEGMENT..].starts_with(b"written since"));
}

#[test]
fn a_backup_from_an_earlier_stay_is_restored_only_by_its_number() {
    let mut site = Site::new();
    site.run(&[]).unwrap();
    // It has been away, and has come back from another cluster's backup.
    for board in [ALPHA, BETA] {
        site.lose_snapshots(board, "data");
    }
    let record = BackupRecord {
        succeeded_at: 1,
        ..BackupRecord::NONE
    };
    site.rig
        .submit(Operation::RecordBackup { guest: DB, record });
    managed::adopt(&mut site.client, "db").unwrap();
    let plan = |site: &mut Site, number| {
        let request = RestoreRequest {
            guest: "db".into(),
            backup: Selection {
                number,
                before: None,
            },
            ..RestoreRequest::default()
        };
        plan_restore(&mut site.client, &request).map(drop)
    };

    let refusal = plan(&mut site, None).unwrap_err().message;
    assert!(refusal.contains("`--number 1` chooses it"), "{refusal}");
    plan(&mut site, Some(1)).unwrap();
    let whole = plan_restore_site(&mut site.client, request!()).unwrap();
    assert_eq!(
        whole.execute(&mut site.client).unwrap(),
        Restored::default()
    );
    site.back_up("db");
    plan(&mut site, None).unwrap();
}

#[test]
fn the_backup_with_which_a_guest_has_left_is_not_chosen_over_a_newer_one() {
    let mut site = Site::new();
    site.run(&[]).unwrap();
    managed::adopt(&mut site.client, "db").unwrap();
    let order = SitePlacement {
        key: SitePlacement::guest_key("db"),
        generation: 1,
        revision: 1,
        stage: PlacementStage::Held,
    };
    managed::claim(&mut site.client, order).unwrap();
    site.rig.want(DB, Wanted::Stopped);
    let handed_over = transfer::back_up(&mut site.client, "db").unwrap();
    let unnamed = site.run(&[]).unwrap().guests;
    assert!(unnamed.iter().all(|it| it.guest != "db"), "{unnamed:?}");
    assert_eq!(handed_over.number, 2);
    managed::remove_guest(&mut site.client, "db").unwrap();
    plan_restore(&mut site.client, request!("guest": "db")).unwrap();

    site.shell(
        "restic backup --host=oslo --time='2100-01-01 00:00:00' env \
         --tag=hearth,complete,guest=db,number=1,series=1,source=0,bytes=0,key=0",
    );
    let advice =
        "newer ones of that name from oslo. `hearth backup restore db --from-cluster SITE`";
    let refusal = plan_restore(&mut site.client, request!("guest": "db")).unwrap_err();
    assert!(refusal.message.contains(advice), "{refusal}");
    let whole = plan_restore_site(&mut site.client, request!()).unwrap();
    assert!(whole.steps[0].contains(advice), "{:?}", whole.steps);
    let chosen = RestoreRequest {
        guest: "db".into(),
        backup: Selection {
            number: Some(2),
            before: None,
        },
        ..RestoreRequest::default()
    };
    plan_restore(&mut site.client, &chosen).unwrap();
}

#[test]
fn a_backup_with_a_lower_move_count_is_restored_only_by_its_number() {
    let mut site = Site::new();
    managed::adopt(&mut site.client, "db").unwrap();
    let order = SitePlacement {
        key: SitePlacement::guest_key("db"),
        generation: 1,
        revision: 1,
        stage: PlacementStage::Active,
    };
    managed::claim_with_moves(&mut site.client, order, 1).unwrap();
    site.run(&[]).unwrap();
    site.shell("restic snapshots --tag guest=db,moves=1 | grep -q '^1 snapshots'");
    site.rig.want(DB, Wanted::Stopped);
    managed::remove_guest(&mut site.client, "db").unwrap();

    // The other site's clock is far behind.
    site.shell(
        "restic backup --host=oslo --time='2001-01-01 00:00:00' env \
         --tag=hearth,complete,guest=db,number=1,series=1,source=0,bytes=0,key=0,moves=2",
    );
    let reason = "has run at oslo since";
    let refusal = plan_restore(&mut site.client, request!("guest": "db")).unwrap_err();
    assert!(refusal.message.contains(reason), "{refusal}");
    let later = site.client.unix_ms() / 1000 + 1;
    for request in [request!(), request!("before": later)] {
        let steps = plan_restore_site(&mut site.client, request).unwrap().steps;
        assert!(steps.iter().any(|it| it.contains(reason)), "{steps:?}");
    }
    let chosen = request!("guest": "db", "backup": { "number": 1 });
    plan_restore(&mut site.client, chosen).unwrap();
}
