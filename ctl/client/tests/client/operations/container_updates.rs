//! Updates of containers, on real pools.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_proto::state::types::Wanted;
use hearth_client::apply::plan_apply;
use hearth_client::clock::Clock;
use hearth_client::key_guard::Authority;
use hearth_client::update::{UpdateRequest, Updated, plan_update};
use hearth_client::{
    Client, Code, Plan as _, Result, containers, groups, migrate, snapshots, templates, volumes,
};
use hearth_init_protocol::stream::{Changes, Health};
use hearth_pack::container::template_name;
use serde_json::json;
use test_boards::Io;
use test_images::Image;

use super::container_definitions::{orderly_stops, template_names};
use super::container_streams::{APP, MACHINE, MINUTE, start, start_with};
use super::real_boards::RealBoards;
use super::rig::*;

/// Moves the tag to a new image with that verdict, and returns its digest.
fn publish(rig: &Rig<RealBoards>, version: &str, health: Health) -> String {
    let image = Image::tiny(version);
    image.write_archive(&rig.path("app.tar"));
    rig.boards(|it| it.init.health.insert(image.digest(), health));
    image.digest()
}

fn update(client: &mut Client) -> Result<Updated> {
    stored(plan_update(
        client,
        request!("guest": "app", "timeout_s": 20),
    ))
    .execute(client)
}

fn go_back(client: &mut Client) -> Updated {
    stored(stored(plan_update(client, request!("guest": "app", "back": true))).execute(client))
}

fn write(rig: &Rig<RealBoards>, word: &str) {
    rig.boards(|it| it.write("app", 0, word.as_bytes()));
}

#[track_caller]
fn assert_runs(rig: &Rig<RealBoards>, client: &mut Client, version: &str, data: &str) {
    containers::wait_started(client, "app", MINUTE).unwrap();
    let digest = Image::tiny(version).digest();
    assert!(
        fs::read_to_string(rig.path("cluster.lock"))
            .unwrap()
            .contains(&digest)
    );
    assert_eq!(
        containers::status(client, "app").unwrap().digest,
        Some(digest)
    );
    assert!(
        rig.boards(|it| it.io("app", Io::Read(0, 512)))
            .starts_with(data.as_bytes())
    );
}

fn replace_in(file: &Path, old: &str, new: &str) {
    fs::write(file, fs::read_to_string(file).unwrap().replace(old, new)).unwrap();
}

fn snapshot_names(client: &mut Client) -> Vec<String> {
    let list = snapshots::list(client, "app").unwrap();
    list.snapshots.into_iter().map(|it| it.name).collect()
}

#[test]
fn updates_keep_one_way_back_which_needs_no_registry() {
    let (rig, client) = &mut start();
    assert!(!update(client).unwrap().changed);
    assert_fails(
        plan_update(client, request!("guest": "app", "back": true)),
        Code::NotFound,
    );
    write(rig, "one");
    let new = publish(rig, "v2", Health::Healthy);
    let largest = vec![("/root/\x1b[2Jnotes".into(), 2 << 20)];
    rig.boards(|it| {
        it.init.changes = Changes {
            files: 2,
            bytes: 3 << 20,
            largest,
        }
    });
    let plan = stored(plan_update(client, &UpdateRequest::new("app")));
    let shown = format!("{:?}", plan.preview());
    for part in [
        &new,
        &Image::tiny("v1").digest(),
        "pre-update-",
        "within 300 s",
        "during the trial, and keeps that as snapshot failed-update",
        "3 MiB, such as /root/notes (2 MiB)",
    ] {
        assert!(shown.contains(part), "{shown}");
    }
    plan.execute(client).unwrap();
    assert_runs(rig, client, "v2", "one");

    write(rig, "two");
    publish(rig, "v3", Health::Healthy);
    let snapshot = update(client).unwrap().snapshot.unwrap();
    assert_eq!(snapshot_names(client), [snapshot]);
    assert!(
        !rig.volumes()
            .concat()
            .contains(&Image::tiny("v1").digest()[7..19])
    );

    write(rig, "three");
    fs::remove_file(rig.path("app.tar")).unwrap();
    assert_eq!(go_back(client).snapshot.unwrap(), "before-rollback-1");
    assert_runs(rig, client, "v2", "two");
    assert_eq!(apply(&mut rig.connect(), true).unwrap().changes, []);
}

#[test]
fn apply_updates_to_a_changed_image_with_its_other_changes_and_goes_back_if_that_fails() {
    for restart in [false, true] {
        let (rig, client) = &mut start();
        write(rig, "good");
        let name_image = |version: &str| {
            let file = format!("{version}.tar");
            Image::tiny(version).write_archive(&rig.path(&file));
            rig.edit("./app.tar", &file);
        };
        name_image("bad");
        rig.boards(|it| it.init.exits.insert(Image::tiny("bad").digest(), 1));
        let error = apply(client, restart).unwrap_err();
        assert!(
            error.message.contains("is back on its old image and data"),
            "{error}"
        );
        assert_runs(rig, client, "v1", "good");

        name_image("v2");
        rig.edit("size = 32", "size = 32, user = 'www'");
        let plan = stored(plan_apply(client, request!("restart": restart)));
        let shown = format!("{:?}", plan.preview());
        for part in [
            "as snapshot pre-update-",
            "outside its volumes are discarded",
            "other container settings",
        ] {
            assert!(shown.contains(part), "{shown}");
        }
        let stops = orderly_stops(client).len();
        assert!(plan.execute(client).unwrap().applied);
        assert_eq!(orderly_stops(client).len(), stops + 1);
        assert_runs(rig, client, "v2", "good");
        assert_eq!(apply(client, restart).unwrap().changes, []);
        assert!(
            fs::read_to_string(rig.path("cluster.toml"))
                .unwrap()
                .contains("v2.tar")
        );

        write(rig, "later");
        go_back(client);
        assert_runs(rig, client, "v1", "good");
    }
}

#[test]
fn going_back_checks_for_the_image_first_and_restores_its_name() {
    let (rig, client) = &mut start();
    write(rig, "one");
    let next = rig.path("next.tar");
    Image::tiny("v2").write_archive(&next);
    let change = |client: &mut Client, back: bool, image: &Path| {
        stored(plan_update(
            client,
            request!("guest": "app", "back": back, "container": image),
        ))
        .execute(client)
    };
    change(client, false, &next).unwrap();
    // Neither a failed update nor the loss of the local records forgets the name.
    publish(rig, "v3", Health::Unhealthy);
    rig.cancel_at("HEALTHCHECK fails");
    assert_fails(change(client, false, &rig.path("app.tar")), Code::Cancelled);
    client.cancel_token().reset();
    fs::remove_dir_all(rig.path("cluster.firmware")).unwrap();
    rig.settle();
    write(rig, "two");

    let old = publish(rig, "v1", Health::Healthy);
    let volume = format!("app-data-oci-{}", &old[7..19]);
    volumes::plan_remove(client, request!("name": volume))
        .unwrap()
        .execute(client)
        .unwrap();
    let planned = stored(plan_update(client, request!("guest": "app", "back": true)));
    assert!(planned.steps.concat().contains("new image: ./app.tar"));
    stored(templates::plan_delete(
        client,
        request!("name": template_name(&old)),
    ))
    .execute(client)
    .unwrap();
    assert_fails(planned.execute(client), Code::NotFound);
    change(client, true, &next).unwrap_err();
    assert_runs(rig, client, "v2", "two");

    change(client, true, &rig.path("app.tar")).unwrap();
    assert_runs(rig, client, "v1", "one");
    assert_eq!(apply(client, true).unwrap().changes, []);
}

#[test]
fn a_container_with_one_copy_gets_a_second_and_is_updated() {
    let machine = MACHINE.replace("size = 32", "size = 32, copies = 1");
    let (rig, client) = &mut start_with(&format!("[[guest]]\n{machine}"), &Image::tiny("v1"));
    write(rig, "one");
    stored(volumes::plan_copies(
        client,
        request!("name": "app-data", "copies": 2),
    ))
    .execute(client)
    .unwrap();
    rig.edit("copies = 1", "copies = 2");
    assert_eq!(apply(client, false).unwrap().changes, []);
    assert_eq!(rig.volumes().len(), 2 * 2);
    publish(rig, "v2", Health::Healthy);
    update(client).unwrap();
    assert_runs(rig, client, "v2", "one");
    go_back(client);
    assert_runs(rig, client, "v1", "one");
}

#[test]
fn a_container_with_one_copy_goes_back_and_is_updated_after_a_migration() {
    let machine = MACHINE.replace("size = 32", "size = 32, copies = 1");
    let (rig, client) = &mut start_with(&format!("[[guest]]\n{machine}"), &Image::tiny("v1"));
    write(rig, "one");
    publish(rig, "v2", Health::Healthy);
    update(client).unwrap();
    write(rig, "two");
    stored(migrate::plan_migrate(
        client,
        request!("guest": "app", "to": "beta"),
    ))
    .execute(client)
    .unwrap();
    go_back(client);
    assert_runs(rig, client, "v1", "one");
    update(client).unwrap();
    assert_runs(rig, client, "v2", "one");
    assert_eq!(apply(client, false).unwrap().changes, []);
}

/// A clock whose date is two days ahead.
struct Later(Arc<dyn Clock>);

impl Clock for Later {
    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn unix_time(&self) -> Duration {
        self.0.unix_time() + Duration::from_hours(48)
    }

    fn sleep(&self, duration: Duration) {
        self.0.sleep(duration);
    }
}

#[test]
fn cleanup_removes_an_abandoned_template_but_not_the_previous_image() {
    let (rig, client) = &mut start();
    publish(rig, "v2", Health::Healthy);
    update(client).unwrap();
    let [old, present] = ["v1", "v2"].map(|it| template_name(&Image::tiny(it).digest()));
    // Going back removes this volume, and may then be interrupted.
    let volume = format!("app-data-oci-{}", &Image::tiny("v1").digest()[7..19]);
    stored(volumes::plan_remove(client, request!("name": volume)))
        .execute(client)
        .unwrap();
    let abandoned = template_name(&Image::tiny("v3").digest());
    fs::write(rig.path("left.img"), [1; 4096]).unwrap();
    stored(templates::plan_add(
        client,
        request!("name": abandoned, "file": rig.path("left.img")),
    ))
    .execute(client)
    .unwrap();

    let mut environment = rig.environment();
    environment.clock = Arc::new(Later(environment.clock));
    let client = &mut Client::connect(client.config().clone(), environment).unwrap();
    // A repeated update deletes a snapshot, and then needs the template that it pulled days ago.
    super::snapshots::take(client, "app", "brief").unwrap();
    stored(snapshots::plan_delete(
        client,
        request!("guest": "app", "snapshot": "brief"),
    ))
    .execute(client)
    .unwrap();
    assert!(template_names(client).contains(&abandoned));
    apply(client, false).unwrap();
    let names = template_names(client);
    assert_eq!(
        [old, present, abandoned].map(|it| names.contains(&it)),
        [true, true, false]
    );
}

#[test]
fn an_exit_a_timeout_and_cancelling_go_back_with_the_data() {
    let (rig, client) = &mut start();
    write(rig, "good");
    rig.boards(|it| it.init.log = b"starting\nbad schema\n".into());
    let digest = publish(rig, "v2", Health::Unhealthy);
    for code in [Code::Timeout, Code::Cancelled, Code::Failed] {
        let (boards, digest) = (rig.handle(), digest.clone());
        rig.at("HEALTHCHECK fails", move |cancel| {
            boards.with(|it| it.write("app", 0, b"ruin"));
            match code {
                Code::Cancelled => cancel.cancel(),
                Code::Failed => _ = boards.with(|it| it.init.exits.insert(digest, 1)),
                _ => {}
            }
        });
        let error = update(client).unwrap_err();
        client.cancel_token().reset();
        assert!(
            error.code == code && error.message.contains("is back on its old image"),
            "{error}"
        );
        assert_eq!(
            error.message.ends_with("| bad schema"),
            code != Code::Cancelled,
            "{error}"
        );
        assert_runs(rig, client, "v1", "good");
        assert_eq!(snapshot_names(client), ["failed-update"]);
        let kept = rig.boards(|it| {
            let mut datasets = (ALPHA..=GAMMA)
                .flat_map(|board| {
                    it.datasets(board)
                        .into_iter()
                        .map(move |name| (board, name))
                })
                .collect::<Vec<_>>();
            datasets.retain(|it| it.1.ends_with("@failed-update"));
            datasets
                .iter()
                .any(|(board, name)| it.read(*board, name, 4).unwrap() == b"ruin")
        });
        assert!(kept, "what was written during the trial is lost");
    }
}

#[test]
fn an_update_goes_back_although_its_folder_has_become_outdated() {
    let (rig, client) = &mut start();
    hearth_client::kept_config::share(client).unwrap();
    write(rig, "good");
    publish(rig, "v2", Health::Unhealthy);
    let file = rig.path("cluster.toml");
    rig.at("HEALTHCHECK fails", move |_| {
        // Without a known ancestor, any difference counts as a change that the folder lacks.
        replace_in(&file.with_extension("lock"), "kept = \"", "kept = \"0");
        replace_in(&file, "name = 'app'", "name = 'app'\npriority = 7");
    });
    let error = update(client).unwrap_err();
    assert!(error.message.contains("is back on its old"), "{error}");
    assert_runs(rig, client, "v1", "good");
    assert_fails(
        plan_update(client, &UpdateRequest::new("app")),
        Code::Conflict,
    );
}

#[test]
fn the_advice_after_a_killed_update_leads_back() {
    let (rig, client) = &mut start();
    write(rig, "good");
    let digest = publish(rig, "v2", Health::Healthy);
    rig.boards(|it| it.init.exits.insert(digest, 1));
    for step in [
        "taking a snapshot",
        "its new image",
        "going back",
        "rolling app back",
    ] {
        rig.at(step, |_| resume_unwind(Box::new("killed")));
        assert!(
            catch_unwind(AssertUnwindSafe(|| update(client))).is_err(),
            "{step}"
        );
        *client = rig.client();
        let advice = update(client).unwrap().done;
        assert!(
            advice.contains("`hearth guest update app --back`"),
            "{step}: {advice}"
        );
        if go_back(client).done.contains("`hearth guest start app`") {
            rig.want(APP, Wanted::Running);
        }
        assert_runs(rig, client, "v1", "good");
    }
}

#[test]
fn a_stopped_guest_stays_stopped_and_a_restart_loop_is_cured() {
    let old = Image::tiny("v1").config(json!({"Cmd": ["app"], "Volumes": {"/data": {}}}));
    let (rig, client) = &mut start_with(&format!("[[guest]]\n{MACHINE}"), &old);
    rig.want(APP, Wanted::Stopped);
    Image::tiny("v2").write_archive(&rig.path("next.tar"));
    let plan = stored(plan_update(
        client,
        request!("guest": "app", "container": rig.path("next.tar")),
    ));
    assert!(plan.preview().destroys.concat().contains("no VOLUME /data"));
    rig.want(APP, Wanted::Running);
    assert_fails(plan.clone().execute(client), Code::StalePlan);
    rig.want(APP, Wanted::Stopped);
    plan.execute(client).unwrap();
    rig.settle();
    assert!(!rig.runs(APP));

    rig.want(APP, Wanted::Running);
    rig.boards(|it| it.init.exits.insert(Image::tiny("v2").digest(), 1));
    rig.settle();
    Image::tiny("v3").write_archive(&rig.path("next.tar"));
    update(client).unwrap();
    assert!(containers::status(client, "app").unwrap().uptime_s >= Some(10));
    assert_runs(rig, client, "v3", "");
}

#[test]
fn an_operators_plan_opens_nothing_that_only_the_settings_name() {
    let old = Image::tiny("v1").config(json!({"Cmd": ["app"], "Volumes": {"/data": {}}}));
    let (rig, client) = &mut start_with(&format!("[[guest]]\n{MACHINE}"), &old);
    rig.want(APP, Wanted::Stopped);
    Image::tiny("v2").write_archive(&rig.path("next.tar"));
    client.restrict(Authority::Operator);
    let request = request!("guest": "app", "container": rig.path("next.tar"));
    let losses = stored(plan_update(client, request)).preview().destroys;
    assert!(
        losses.concat().contains("VOLUMEs cannot be listed"),
        "{losses:?}"
    );
}

#[test]
fn a_group_is_rolled_and_keeps_its_member_if_the_image_is_broken() {
    let (rig, client) = &mut start_with(
        &format!("[[group]]\nsize = 1\n{MACHINE}"),
        &Image::tiny("v1"),
    );
    let member = |client: &mut Client| {
        rig.connect();
        let name = groups::list(client, None).unwrap().groups[0].members[0]
            .guest
            .clone();
        (
            containers::status(client, &name).unwrap().digest.unwrap(),
            name,
        )
    };
    let good = publish(rig, "v2", Health::Healthy);
    // The server relies on this to refuse an operator whose guest has just given way to a group.
    let planned = stored(plan_update(client, &UpdateRequest::new("app")));
    assert!(planned.request.group);
    let file = rig.path("cluster.toml");
    rig.at("another image", move |_| {
        replace_in(&file, "[[group]]", "[[group]] # mine")
    });
    update(client).unwrap();
    assert_eq!(orderly_stops(client), ["app-1"]);
    let text = fs::read_to_string(rig.path("cluster.toml")).unwrap();
    assert!(text.contains("# mine"), "{text}");
    let (digest, name) = member(client);
    assert!(digest == good && !update(client).unwrap().changed);
    let refusal = plan_update(client, &UpdateRequest::new(name)).unwrap_err();
    assert!(refusal.message.contains("`hearth guest update app`"));

    let broken = publish(rig, "v3", Health::Starting);
    rig.boards(|it| it.init.exits.insert(broken, 5));
    rig.at("left to replace", |_| resume_unwind(Box::new("killed")));
    assert!(catch_unwind(AssertUnwindSafe(|| update(client))).is_err());
    *client = rig.client();
    let error = update(client).unwrap_err();
    assert!(error.message.contains("exited with code 5"), "{error}");
    assert_eq!(member(client).0, good);

    let first = publish(rig, "v1", Health::Healthy);
    go_back(client);
    assert_eq!(member(client).0, first);
    assert_eq!(apply(client, true).unwrap().changes, []);
}

#[test]
fn status_names_the_update_for_an_older_init_unless_the_file_chooses_the_kernel() {
    let table = format!("[[guest]]\n{MACHINE}command_line = 'console=ttyAMA0'\n");
    let (rig, client) = &mut start_with(&table, &Image::tiny("v1"));
    let has_note = |client: &mut Client| {
        let notes = hearth_client::status::query(client).unwrap().notes;
        notes
            .iter()
            .any(|it| it.contains("`hearth guest update app --init-only`"))
    };
    assert!(!has_note(client));
    for key in [
        "kernel = 'disks'",
        "initrd = 'seed.img'",
        "command_line = 'console=ttyAMA0'",
    ] {
        replace_in(&rig.path("cluster.toml"), key, "");
    }
    assert!(has_note(client));
}
