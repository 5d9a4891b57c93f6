//! Templates, and clones of guests.

use std::fs;
use std::net::Ipv4Addr;

use cluster_proto::ids::GuestId;
use cluster_proto::service::jobs::JobTask;
use hearth_client::apply::plan_apply;
use hearth_client::clone::{CloneRequest, Cloned, plan_clone};
use hearth_client::templates::{self, TemplateChanged};
use hearth_client::{Client, Code, Plan as _, Result, snapshots, status, volumes};

use super::rig::*;
use super::snapshots::take;

fn clone(client: &mut Client, request: &CloneRequest) -> Result<Cloned> {
    plan_clone(client, request)?.execute(client)
}

fn add_template(rig: &Rig, client: &mut Client, word: &str) -> Result<TemplateChanged> {
    fs::write(rig.path("base.img"), word).unwrap();
    templates::plan_add(
        client,
        request!("name": "base", "file": rig.path("base.img")),
    )?
    .execute(client)
}

#[test]
fn a_clone_has_the_data_on_the_same_boards_and_survives_apply() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    stored(volumes::plan_move(
        client,
        request!("guest": "db", "to": "gamma", "wait": "unlimited"),
    ))
    .execute(client)
    .unwrap();
    take(client, "db", "old").unwrap();
    rig.write(&[ALPHA, GAMMA], "data", "news");
    let cloned = stored(clone(
        client,
        request!("guest": "db", "name": "now", "wait": "unlimited"),
    ));
    assert_eq!(cloned.volumes, ["now-data"]);
    clone(
        client,
        request!("guest": "db", "name": "then", "snapshot": "old", "stopped": true),
    )
    .unwrap();
    for volume in [
        "alpha/now-data: news",
        "gamma/now-data: news",
        "alpha/then-data: rows",
        "gamma/then-data: rows",
    ] {
        assert!(rig.has(volume), "{volume}");
    }
    assert!(rig.disk(GAMMA, |it| it.volumes["now-data"].is_thin));
    assert_eq!(snapshots::list(client, "db").unwrap().snapshots.len(), 1);
    assert_eq!(apply(client, true).unwrap().unmanaged.len(), 2);
    let (id, state) = (GuestId(cloned.created.number), client.view().unwrap().state);
    let mac = |id| state.definition(id).nics[0].mac;
    assert!(rig.runs(id) && mac(id) != mac(DB));
    assert!(state.guest(id).unwrap().settings.allowed.is_empty());
    assert_eq!(state.in_sync(id), state.in_sync(DB));
    assert!(state.volumes_of(id).all(|it| it.options.is_thin));
}

#[test]
fn a_clone_never_has_the_originals_ip_addresses() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.edit("nic = [{}]", "nic = [{ address = '10.7.0.254/24' }]\ncommand_line = 'quiet ip=10.8.0.5::10.8.0.6:255.255.0.0'");
    apply(client, true).unwrap();
    let cloned = clone(client, request!("guest": "db", "name": "one")).unwrap();
    assert_eq!(
        cloned.ips,
        [[10, 7, 0, 4], [10, 8, 0, 7]].map(Ipv4Addr::from)
    );
    let state = client.view().unwrap().state;
    assert_eq!(
        state
            .definition(GuestId(cloned.created.number))
            .command_line,
        "quiet ip=10.8.0.7::10.8.0.6:255.255.0.0"
    );
    rig.fake
        .cluster
        .lock()
        .script
        .switches
        .addresses
        .insert("db", [10, 7, 0, 77].into());
    for (addresses, code) in [
        (&["10.7.0.77"][..], Code::AlreadyExists),
        (&["10.7.0.254"], Code::AlreadyExists),
        (&["10.7.0.9", "10.8.0.7"], Code::AlreadyExists),
        (&["10.7.0.255"], Code::InvalidRequest),
        (&["10.7.0.9", "10.8.0.9", "10.9.0.9"], Code::InvalidRequest),
    ] {
        assert_fails(
            clone(
                client,
                request!("guest": "db", "name": "two", "addresses": addresses),
            ),
            code,
        );
    }
}

#[test]
fn a_clone_that_is_refused_cancelled_or_fails_leaves_nothing() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.put(BETA, "kept-data", "mine", 1);
    let before = rig.volumes();
    for (name, code) in [
        ("files", Code::AlreadyExists),
        ("kept", Code::AlreadyExists),
        (&"x".repeat(60), Code::InvalidRequest),
    ] {
        assert_fails(clone(client, request!("guest": "db", "name": name)), code);
    }
    let request = request!("guest": "db", "name": "test");
    rig.cancel_at("cloning");
    assert_fails(clone(client, request), Code::Cancelled);
    rig.pool(BETA, |it| {
        it.fails = Some(|task| matches!(task, JobTask::Create { .. }))
    });
    assert_fails(clone(client, request), Code::DiskFailed);
    assert_eq!(snapshots::list(client, "db").unwrap().snapshots, []);
    assert_eq!(rig.volumes(), before);
    assert_eq!(client.view().unwrap().state.guests().count(), 2);
}

#[test]
fn a_guest_is_cloned_while_a_board_with_a_copy_is_off() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.power(BETA, false);
    clone(client, request!("guest": "db", "name": "test")).unwrap();
    assert!(rig.volumes().contains(&"alpha/test-data: rows".to_owned()));
    assert!(rig.runs(cluster_proto::ids::GuestId(2)));
}

#[test]
fn a_template_reaches_a_board_that_was_away_and_its_volumes_outlive_it() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.power(BETA, false);
    assert_eq!(stored(add_template(&rig, client, "root")).without, ["beta"]);
    rig.power(BETA, true);
    let client = &mut rig.connect();
    assert_eq!(stored(templates::list(client)).images[0].missing, ["beta"]);
    let request = request!("name": "new", "template": "base", "boards": ["alpha", "beta"]);
    let notes = status::query(client).unwrap().notes;
    assert!(
        notes
            .iter()
            .any(|it| it.starts_with("template base is missing on beta")),
        "{notes:?}"
    );
    assert_fails(add_template(&rig, client, "else"), Code::AlreadyExists);
    assert_eq!(add_template(&rig, client, "root").unwrap().boards.len(), 3);

    let plan = stored(volumes::plan_create(client, request));
    rig.pool(BETA, |it| it.templates[0].id ^= 1);
    assert_fails(plan.clone().execute(client), Code::Conflict);
    rig.pool(BETA, |it| it.templates[0].id ^= 1);
    assert_eq!(plan.execute(client).unwrap().bytes, Some(1 << 20));
    stored(templates::plan_delete(client, request!("name": "base")))
        .execute(client)
        .unwrap();
    assert_eq!(templates::list(client).unwrap().images, []);
    assert!(rig.has("alpha/new: root") && rig.has("beta/new: root"));
}

#[test]
fn apply_makes_thin_volumes_and_clones_templates_but_never_twice() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.add_guest(
        "one",
        "volume = 'root', template = 'base', size = 2, copies = 2",
    );
    rig.add_guest(
        "two",
        "volume = 'big', image = 'seed.img', size = 70, thin = true",
    );
    assert_fails(apply(client, false), Code::NotFound);
    assert_eq!(rig.volumes(), VOLUMES);
    add_template(&rig, client, "root").unwrap();
    apply(client, false).unwrap();
    assert!(
        rig.has("alpha/root: root") && rig.has("beta/root: root") && rig.has("alpha/big: seed")
    );
    assert!(rig.disk(BETA, |it| it.volumes["root"].is_thin
        && it.volumes["root"].bytes.len() == 2 * MIB));
    assert!(apply(client, false).unwrap().changes.is_empty());
    for board in [ALPHA, BETA] {
        rig.disk(board, |it| it.volumes.remove("root"));
    }
    assert_eq!(apply(client, false).unwrap().lost_volumes, ["root"]);
}

#[test]
fn a_group_needs_its_template() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.append("[[group]]\nname = 'app'\nsize = 1\nmemory = 16\nkernel = 'count.elf'\n");
    rig.append("disk = [{ volume = 'root', template = 'base', copies = 1 }]\n");
    assert_fails(apply(client, false), Code::NotFound);
    add_template(&rig, client, "root").unwrap();
    stored(plan_apply(client, request!("wait": false)))
        .execute(client)
        .unwrap();
    assert_eq!(
        stored(plan_apply(client, request!())).preview().steps,
        [""; 0]
    );
    rig.pool(BETA, |it| it.templates.clear());
    assert_eq!(
        stored(plan_apply(client, request!())).preview().steps,
        ["template base: copied to beta"]
    );
    add_template(&rig, client, "root").unwrap();
    rig.edit(
        "template = 'base', copies = 1",
        "template = 'base', size = 2, copies = 2",
    );
    let steps = stored(plan_apply(client, request!())).preview().steps;
    assert!(
        steps[0].contains("size in MiB 0 -> 2; copies 1 -> 2"),
        "{steps:?}"
    );
    assert_fails(
        templates::plan_delete(client, request!("name": "base")),
        Code::Conflict,
    );
}
