//! Restores that are interrupted and repeated, or that meet a smaller or changed cluster.

use cluster_proto::state::types::{Backends, BackupRecord, Operation, Wanted};
use hearth_backup::plan_restore_site;
use hearth_client::Code;

use super::*;

const SHOP: &str = "[[guest]]\nname = 'shop'\nmemory = 16\nkernel = 'count.elf'\nnic = [{ address = '10.7.0.11/24' }]\n\
                    [[service]]\nname = 'till'\naddress = '10.7.0.50:81'\nto = ['shop']\n";

#[test]
fn a_restore_into_a_new_guest_continues_where_the_connection_was_lost() {
    let site = &mut Site::thin("", 24);
    site.write(0, noise(1, 24 * MIB));
    site.back_up("db");
    let expected = site.bytes(ALPHA, "data");
    let site = &mut Site::attach(Rig::real(""), site.home.clone(), "");
    let cut = r#"case "$4" in /volumes/*) restic "$@" | head -c 22000000; echo connection lost >&2; exit 1; esac"#;
    fs::write(
        site.home.join("restic"),
        WRAPPER.replace("\nrestic ", &format!("\n{cut}\nrestic ")),
    )
    .unwrap();
    let request = request!("guest": "db");
    let error = site.restore(request).unwrap_err();
    assert!(
        error.code == Code::Unreachable && error.message.contains("continues from there"),
        "{error}"
    );
    assert!(
        !site
            .status()
            .trouble_ids
            .contains(&TroubleId::BackupDamaged)
    );

    let (sender, notes) = std::sync::mpsc::channel();
    site.rig
        .at("continuing an interrupted transfer after 16", move |_| {
            sender.send(()).unwrap()
        });
    site.restore(request).unwrap();
    notes.try_recv().unwrap();
    let copies =
        [ALPHA, BETA, GAMMA].map(|board| site.rig.boards(|it| it.read(board, "data", usize::MAX)));
    assert_eq!(
        copies
            .iter()
            .flatten()
            .filter(|it| **it == expected)
            .count(),
        2
    );
}

#[test]
fn a_volume_that_has_arrived_whole_is_not_fetched_again() {
    let site = &mut Site::new();
    site.back_up("db");
    site.rig.want(DB, Wanted::Stopped);
    site.rig.submit(Operation::DeleteGuest { guest: DB });
    let fail_on = |folder: &str| {
        let cut = format!(r#"case "$4" in /{folder}/*) echo connection lost >&2; exit 1; esac"#);
        fs::write(
            site.home.join("restic"),
            WRAPPER.replace("\nrestic ", &format!("\n{cut}\nrestic ")),
        )
        .unwrap();
    };
    fail_on("images");
    let attempt =
        |client: &mut Client| plan_restore(client, request!("guest": "db"))?.execute(client);
    assert_fails(attempt(&mut site.client), Code::Unreachable);
    fail_on("volumes");
    assert!(attempt(&mut site.client).unwrap().guests[0].running);
    assert!(site.rig.has("alpha/data: rows") && !site.rig.volumes().concat().contains("restoring"));
}

#[test]
fn a_repeated_restore_starts_the_guest_that_the_first_has_stopped() {
    let site = &mut Site::new();
    site.back_up("db");
    let plan = plan_restore(&mut site.client, request!("guest": "db", "stopped": true)).unwrap();
    assert!(
        plan.steps[0].ends_with("is left stopped"),
        "{:?}",
        plan.steps
    );

    // This is what the cluster knows at the step at which the first is killed.
    let (mut other, (sender, seen)) = (
        site.rig.client(),
        std::sync::mpsc::channel::<BackupRecord>(),
    );
    site.rig.at("rolling", move |_| {
        sender
            .send(other.view().unwrap().state.backup_record(DB))
            .unwrap()
    });
    assert!(!plan.execute(&mut site.client).unwrap().guests[0].running);
    assert!(
        !site
            .client
            .view()
            .unwrap()
            .state
            .backup_record(DB)
            .awaits_start
    );
    let record = seen.try_recv().unwrap();
    site.rig
        .submit(Operation::RecordBackup { guest: DB, record });
    assert!(
        site.status()
            .notes
            .concat()
            .contains("`hearth guest start db`")
    );
    assert!(site.restore(request!("guest": "db")).unwrap().guests[0].running);
}

#[test]
fn a_site_comes_back_on_smaller_disks_if_its_data_fits() {
    let old = &mut Site::new();
    old.run(&[]).unwrap();
    let new = &mut Site::attach(Rig::real(""), old.home.clone(), "");
    for board in [ALPHA, BETA, GAMMA] {
        new.fill(board, 10);
    }
    let plan = plan_restore_site(&mut new.client, request!()).unwrap();
    assert!(
        plan.steps.concat().contains("volume data becomes thin"),
        "{:?}",
        plan.steps
    );
    let restored = plan.execute(&mut new.client).unwrap();
    assert_eq!((restored.guests.len(), restored.failed), (2, vec![]));
    let owner = new.owner("db");
    assert!(new.bytes(owner, "data") == old.bytes(ALPHA, "data"));
}

#[test]
fn a_deleted_guest_returns_to_its_service() {
    let site = &mut Site::with("", SHOP);
    site.back_up("shop");
    let guest = site.client.view().unwrap().guest_named("shop").unwrap();
    site.rig.want(guest, Wanted::Stopped);
    site.rig.submit(Operation::DeleteGuest { guest });
    site.restore(request!("guest": "shop")).unwrap();
    let view = site.client.view().unwrap();
    let (shop, till) = (
        view.guest_named("shop").unwrap(),
        view.state.services().next().unwrap().1,
    );
    assert!(matches!(till.spec.backends, Backends::Guests { guests } if guests.has(shop)));
}
