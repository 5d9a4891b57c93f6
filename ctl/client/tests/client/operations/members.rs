//! Groups whose members have volumes.

use hearth_client::apply::plan_apply;
use hearth_client::{Code, Plan as _, Text, groups};
use test_kit::Snapshot;

use super::rig::*;

const GROUP: &str = "\
[[group]]
name = 'web'
size = 1
memory = 16
kernel = 'count.elf'
disk = [{ volume = 'root', template = 'base' }]
";

/// Clones new members' volumes, as their boards would.
fn provide_volumes(rig: &Rig) {
    let state = Box::new(rig.fake.cluster.lock().state().clone());
    for volume in state.volumes().filter(|it| it.name.starts_with("web-")) {
        rig.put(volume.board.at(), &volume.name, "base", 1);
        rig.disk(volume.board.at(), |it| {
            it.volumes.get_mut(volume.name.as_str()).unwrap().id = volume.id
        });
    }
    rig.fake.cluster.sleep(std::time::Duration::from_secs(3));
}

#[test]
fn plans_name_the_volumes_that_go_with_members() {
    let rig = Rig::start();
    for board in [ALPHA, BETA, GAMMA] {
        rig.pool(board, |it| {
            it.templates.push(Snapshot {
                name: "base".into(),
                id: 1,
                time: 0,
                bytes: vec![0; 1 << 20],
            })
        });
    }
    let client = &mut rig.connect();
    let without_group = std::fs::read(rig.path("cluster.toml")).unwrap();
    rig.append(GROUP);
    plan_apply(client, request!("wait": false))
        .unwrap()
        .execute(client)
        .unwrap();
    provide_volumes(&rig);
    assert_eq!(
        plan_apply(client, request!()).unwrap().preview().steps,
        [""; 0]
    );

    let restart = groups::plan_change(client, request!("name": "web", "restart": true)).unwrap();
    let shrink = groups::plan_change(
        client,
        request!("name": "web", "size": { "min": 0, "max": 1 }),
    )
    .unwrap();
    let scale = groups::plan_change(
        client,
        request!("name": "web", "size": { "min": 1, "max": 3 }),
    )
    .unwrap();
    rig.append(
        &GROUP
            .replace("'web'", "'app'")
            .replace("size = 1", "size = '1..2'")
            .replace("template", "disposable = true, template"),
    );
    for preview in [
        scale.preview(),
        plan_apply(client, request!()).unwrap().preview(),
    ] {
        assert!(
            preview
                .destroys
                .iter()
                .any(|it| it.contains("shrinks by itself")),
            "{preview:?}"
        );
    }
    let delete = groups::plan_delete(client, request!("name": "web")).unwrap();
    std::fs::write(rig.path("cluster.toml"), without_group).unwrap();
    let remove = plan_apply(client, request!()).unwrap();
    for preview in [
        restart.preview(),
        shrink.preview(),
        scale.preview(),
        delete.preview(),
        remove.preview(),
    ] {
        let names_it =
            |it: &Text| it.starts_with("volume web-1-root-") && it.contains("(1 MiB) is deleted");
        assert!(preview.destroys.iter().any(names_it), "{preview:?}");
    }

    let grow = groups::plan_change(
        client,
        request!("name": "web", "size": { "min": 2, "max": 2 }),
    )
    .unwrap();
    assert!(grow.preview().destroys.is_empty());
    grow.execute(client).unwrap();
    provide_volumes(&rig);
    assert_fails(delete.execute(client), Code::StalePlan);
}
