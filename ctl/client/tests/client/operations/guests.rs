//! Creating, migrating, saving and restoring a guest.

use std::fs;

use cluster_proto::state::types::Wanted;
use hearth_client::create::plan_create;
use hearth_client::migrate::{MigrationOutcome, plan_migrate};
use hearth_client::restore::plan_restore;
use hearth_client::save::plan_save;
use hearth_client::{Cancellable, Code, LossKind, Plan as _, Wait};

use super::rig::*;

const WEB: &str = "[[guest]]\nname = 'web'\nmemory = 16\nkernel = 'count.elf'";

#[test]
fn a_guest_is_created_and_a_cancelled_save_leaves_no_file() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    assert_fails(
        plan_create(client, request!("table": "[[guest]]")),
        Code::Configuration,
    );
    let (origin, wait) = (rig.path("web.toml"), Wait::Seconds(30));
    let plan = stored(plan_create(
        client,
        request!("table": WEB, "origin": origin, "wait": wait),
    ));
    assert_eq!(stored(plan.clone().execute(client)).complete, Some(true));
    assert_fails(plan.execute(client), Code::AlreadyExists);

    let (file, files) = (rig.path("web.hearth"), rig.file_count());
    let plan = stored(plan_save(
        client,
        request!("guest": "web", "file": file, "overwrite": true),
    ));
    rig.fake.cluster.lock().script.is_busy = true;
    rig.cancel_at("Transfer");
    assert!(matches!(
        stored(plan.clone().execute(client)),
        Cancellable::Cancelled(_)
    ));
    assert_eq!(rig.file_count(), files);
    client.cancel_token().reset();
    fs::write(&file, "somebody else's").unwrap();
    assert_fails(plan.execute(client), Code::StalePlan);
}

#[test]
fn a_local_volume_migrates_with_its_guest() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let plan = stored(plan_migrate(
        client,
        request!("guest": "files", "to": "beta"),
    ));
    assert_eq!(rig.volumes(), VOLUMES);
    assert_eq!(
        stored(plan.execute(client)).outcome,
        MigrationOutcome::Moved
    );
    assert_eq!(rig.volumes()[2..], ["beta/store: mail"]);
}

#[test]
fn a_restore_stops_no_guest_that_was_started_after_the_plan() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let file = rig.path("db.hearth");
    assert_fails(
        plan_restore(client, request!("guest": "db", "file": file)),
        Code::Conflict,
    );
    rig.want(DB, Wanted::Stopped);
    let plan = plan_restore(client, request!("guest": "db", "file": file, "force": true)).unwrap();
    rig.want(DB, Wanted::Running);
    assert_fails(plan.clone().execute(client), Code::StalePlan);
    fs::write(&file, "cut").unwrap();
    assert_fails(plan.execute(client), Code::Damaged);
    assert!(rig.runs(DB));
}

#[test]
fn a_cancelled_restore_puts_volumes_and_addresses_back() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let mac = || rig.fake.cluster.lock().state().guest(DB).unwrap().spec.mac;
    let (before, file) = (mac(), rig.path("db.hearth"));
    let plan = stored(plan_restore(
        client,
        request!("guest": "db", "file": file, "force": true),
    ));
    let kinds: Vec<_> = plan.planned.destroys.iter().map(|it| it.kind).collect();
    assert_eq!(
        kinds,
        [LossKind::Memory, LossKind::MacAddress, LossKind::Rollback]
    );
    rig.cancel_at("are those of the file");
    assert!(matches!(
        stored(plan.execute(client)),
        Cancellable::Cancelled(_)
    ));
    assert_eq!(rig.volumes(), VOLUMES);
    assert_eq!((mac(), rig.runs(DB)), (before, false));
}
