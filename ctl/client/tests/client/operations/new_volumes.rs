//! Creating and filling volumes in pools.

use std::fs;

use hearth_client::apply::plan_apply;
use hearth_client::{Code, Plan as _, templates, volumes};

use super::rig::*;

#[test]
fn what_would_fill_a_pool_is_refused_before_anything_changes() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "ballast", "full", 60);
    rig.put(ALPHA, "old", "mine", 8);
    rig.disk(ALPHA, |it| {
        it.volumes.get_mut("old").unwrap().is_thin = true
    });
    let (before, file, mut image) = (rig.volumes(), rig.path("big.img"), vec![1; 4 * MIB]);
    for expected in [Some(Code::NoSpace), None] {
        fs::write(&file, &image).unwrap();
        let errors = [
            templates::plan_add(client, request!("name": "big", "file": file)).err(),
            volumes::plan_create(
                client,
                request!("name": "big", "image": file, "thin": true, "boards": ["alpha"]),
            )
            .err(),
            volumes::plan_import(client, request!("name": "old", "image": file)).err(),
        ];
        assert_eq!(errors.map(|it| Some(it?.code)), [expected; 3]);
        image[MIB..].fill(0);
    }
    for name in ["one", "two"] {
        rig.add_guest(
            name,
            &format!("volume = '{name}', image = 'seed.img', size = 2"),
        );
        rig.append("board = 'alpha'\n");
    }
    assert_fails(apply(client, false), Code::NoSpace);
    assert_eq!(rig.volumes(), before);
}

#[test]
fn a_size_alone_makes_an_empty_volume_but_never_replaces_a_lost_one() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let size = |name| rig.disk(ALPHA, |it| Some(it.volumes.get(name)?.bytes.len()));
    rig.add_guest("nas", "volume = 'blank', size = 2, thin = true, copies = 1");
    apply(client, false).unwrap();
    assert!(rig.has("alpha/blank: \0\0\0\0"));
    rig.edit("size = 2", "size = 3");
    apply(client, false).unwrap();
    assert_eq!(size("blank"), Some(3 * MIB));
    rig.disk(ALPHA, |it| it.volumes.remove("blank"));
    assert_eq!(apply(client, false).unwrap().lost_volumes, ["blank"]);
    stored(volumes::plan_create(
        client,
        request!("name": "blank", "bytes": 3 * MIB),
    ))
    .execute(client)
    .unwrap();
    assert!(rig.disk(ALPHA, |it| it.volumes["blank"].is_thin));

    rig.add_guest("web", "volume = 'root', size = 2, image = 'gone.img'");
    stored(plan_apply(client, request!("wait": false)))
        .execute(client)
        .unwrap();
    assert_eq!(size("root"), None);
}

#[test]
fn a_cancelled_import_keeps_the_old_contents_and_leaves_nothing_else() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "old", "mine", 1);
    rig.put(BETA, "old", "mine", 2);
    let before = rig.volumes();
    let request = request!("name": "old", "image": rig.path("seed.img"));
    let plan = stored(volumes::plan_import(client, request));
    // The upload is labelled with the image's bare path.
    rig.cancel_at("label: \"/");
    let error = plan.execute(client).unwrap_err();
    assert!(error.message.contains("keeps its old contents"), "{error}");
    assert_eq!(rig.volumes(), before);

    client.cancel_token().reset();
    volumes::plan_import(client, request)
        .unwrap()
        .execute(client)
        .unwrap();
    let replaced = before.iter().map(|it| it.replace("mine", "seed"));
    assert_eq!(rig.volumes(), Vec::from_iter(replaced));
}

#[test]
fn an_import_is_refused_unless_both_contents_fit() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "old", "mine", 40);
    let request = request!("name": "old", "image": rig.path("seed.img"));
    let error = volumes::plan_import(client, request).unwrap_err();
    assert_eq!(error.code, Code::NoSpace);
    assert!(
        error
            .message
            .contains("`hearth volume remove old --board alpha`"),
        "{error}"
    );
}

#[test]
fn an_import_does_not_replace_what_has_changed_during_the_upload() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "old", "mine", 1);
    let plan = stored(volumes::plan_import(
        client,
        request!("name": "old", "image": rig.path("seed.img")),
    ));
    let cluster = rig.fake.cluster.clone();
    rig.at("label: \"/", move |_| {
        let bytes = [b"new!".to_vec(), vec![0; 2 * MIB - 4]].concat();
        cluster.lock().boards[ALPHA]
            .disk
            .as_mut()
            .unwrap()
            .put("old", bytes);
    });
    assert_fails(plan.execute(client), Code::StalePlan);
    assert!(rig.has("alpha/old: new!") && !rig.volumes().concat().contains("importing"));
}

#[test]
fn an_import_that_cannot_finish_keeps_the_old_contents() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "old", "mine", 4);
    let image = rig.path("cut.qcow2");
    fs::write(&image, test_kit::truncated_qcow2()).unwrap();
    let plan = stored(volumes::plan_import(
        client,
        request!("name": "old", "image": image),
    ));
    plan.execute(client).unwrap_err();
    assert!(rig.has("alpha/old: mine"));
    rig.power(BETA, false);
    let both = request!("name": "old", "image": rig.path("seed.img"), "boards": ["alpha", "beta"]);
    assert_fails(volumes::plan_import(client, both), Code::Unreachable);
}

#[test]
fn growth_and_new_volumes_must_fit_together() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.edit("copies = 2", "copies = 2, size = 40");
    rig.add_guest("nas", "volume = 'blank', size = 40");
    assert_fails(plan_apply(client, request!()), Code::NoSpace);
}

#[test]
fn no_guest_gets_a_volume_that_is_still_being_written() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(ALPHA, "half", "part", 1);
    rig.pool(ALPHA, |it| it.unfinished = ["half".into()].into());
    rig.add_guest("nas", "volume = 'half', image = 'seed.img'");
    assert_fails(apply(client, false), Code::Busy);
    rig.pool(ALPHA, |it| it.unfinished.clear());
    adopt(client, "half").unwrap();
    apply(client, false).unwrap();
}
