//! Applying a configuration.

use std::fs;
use std::time::Duration;

use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::apply::{plan_apply, plan_replace_board};
use hearth_client::create::plan_create;
use hearth_client::{Code, LossKind, Plan as _};

use super::rig::*;

#[test]
fn apply_makes_only_the_planned_changes() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let lock = || fs::read(rig.path("cluster.lock")).unwrap();
    let before = lock();
    rig.edit("memory = 32", "memory = 48");
    let plan = stored(plan_apply(client, request!("restart": true)));
    assert_eq!(plan.destroys[0].kind, LossKind::Memory);
    rig.edit("memory = 48", "memory = 64");
    assert_fails(plan.clone().execute(client), Code::StalePlan);
    rig.edit("memory = 64", "memory = 48");

    // The file does not have this guest, so `apply` would delete it.
    let table = "[[guest]]\nname = 'web'\nmemory = 16\nkernel = 'count.elf'";
    stored(plan_create(
        client,
        request!("table": table, "origin": rig.path("web.toml")),
    ))
    .execute(client)
    .unwrap();
    assert_fails(plan.clone().execute(client), Code::StalePlan);
    assert_eq!(lock(), before);
    let plan = stored(plan_apply(client, &plan.request));
    assert!(
        plan.destroys
            .iter()
            .any(|it| it.kind == LossKind::Guest && it.subject == "web")
    );
    assert!(stored(plan.execute(client)).applied);
    assert_eq!(stored(plan_apply(client, request!())).report.changes, []);
}

#[test]
fn a_cancelled_apply_restarts_no_further_guest_and_can_be_repeated() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.edit("memory = ", "memory = 1");
    let plan = stored(plan_apply(client, request!("restart": true)));
    let memory = || [DB, FILES].map(|it| rig.fake.cluster.lock().state().definition(it).memory_mib);
    rig.cancel_at("guest files: memory");
    assert_fails(plan.clone().execute(client), Code::Cancelled);
    assert_eq!(memory(), [116, 32]);
    client.cancel_token().reset();
    stored(plan_apply(client, &plan.request))
        .execute(client)
        .unwrap();
    assert_eq!(memory(), [116, 132]);
}

#[test]
fn copies_are_compared_again_before_an_old_plan_attaches_them() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "old", "june", 1);
    rig.settle();
    adopt(client, "old").unwrap();
    rig.put(BETA, "old", "june", 1);
    rig.fake.cluster.sleep(Duration::from_secs(3));
    adopt(client, "old").unwrap();
    rig.edit("'data'", "'old'");
    let plan = plan_apply(client, request!("restart": true)).unwrap();
    rig.put(BETA, "old", "july", 1);
    rig.fake.cluster.sleep(Duration::from_secs(11));
    assert_fails(plan.execute(client), Code::Conflict);
    assert!(rig.has("beta/old: july"));
}

#[test]
fn a_volume_that_begins_like_a_qcow2_file_is_copied_as_it_is() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let mut bytes = vec![0; MIB];
    bytes[..4].copy_from_slice(b"QFI\xfb");
    rig.fake.cluster.lock().boards[ALPHA]
        .disk
        .as_mut()
        .unwrap()
        .put("raw", bytes.clone());
    adopt(client, "raw").unwrap();
    rig.edit("'data'", "'raw'");
    stored(plan_apply(client, request!()))
        .execute(client)
        .unwrap();
    let second_copy =
        hearth_client::volumes::plan_create(client, request!("name": "raw", "bytes": MIB));
    second_copy.unwrap().execute(client).unwrap();
    assert!(
        rig.fake.cluster.lock().boards[BETA]
            .disk
            .as_ref()
            .unwrap()
            .volumes["raw"]
            .bytes
            == bytes
    );
}

#[test]
fn a_board_that_has_come_back_is_not_replaced() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.want(FILES, Wanted::Stopped);
    rig.fake
        .cluster
        .lock()
        .submit(Operation::DeleteGuest { guest: FILES });
    rig.fake.cluster.lock().turn_off(GAMMA);
    rig.fake.cluster.sleep(Duration::from_secs(10));
    let plan = stored(plan_replace_board(client, request!("board": "gamma")));
    rig.fake.cluster.lock().boot(GAMMA);
    rig.fake.cluster.sleep(Duration::from_secs(10));
    let error = plan.execute(client).unwrap_err();
    assert!(error.message.starts_with("gamma answers"), "{error}");
}

#[test]
fn there_is_no_plan_to_replace_a_board_that_holds_a_volume() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.fake.cluster.lock().turn_off(BETA);
    let error = plan_replace_board(client, request!("board": "beta")).unwrap_err();
    assert!(
        error.message.starts_with("beta still has the volume data"),
        "{error}"
    );
}

#[test]
fn apply_spares_a_guest_that_takes_the_slot_of_one_it_was_to_delete() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.want(FILES, Wanted::Stopped);
    rig.edit("'files'", "'nas'");
    let plan = stored(plan_apply(client, request!()));
    let cluster = rig.fake.cluster.clone();
    rig.at("guest files is stopped and removed", move |_| {
        let mut cluster = cluster.lock();
        let kernel = cluster.state().definition(FILES).kernel;
        cluster.submit(Operation::DeleteGuest { guest: FILES });
        cluster.submit(test_kit::create(test_kit::new_guest("other", kernel)));
    });
    assert_fails(plan.execute(client), Code::StalePlan);
    assert_eq!(client.view().unwrap().guest_name(FILES), "other");
}

#[test]
fn a_dead_board_with_a_local_volume_is_replaced_as_the_refusal_advises() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.power(GAMMA, false);
    let request = request!("board": "gamma");
    let error = plan_replace_board(client, request).unwrap_err();
    assert!(
        error
            .message
            .contains("`hearth guest stop files --wait` and `hearth guest delete files`"),
        "{error}"
    );
    rig.want(FILES, Wanted::Stopped);
    rig.fake
        .cluster
        .lock()
        .submit(Operation::DeleteGuest { guest: FILES });
    rig.fake.cluster.sleep(Duration::from_secs(1));
    stored(stored(plan_replace_board(client, request)).execute(client));
}
