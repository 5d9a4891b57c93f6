//! Who reaches the guest and the volume that hold the cluster's key.

use cluster_proto::ids::{BoardId, GuestId, VolumeId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::jobs::{ExportMode, JobRequest, JobTask, Origin};
use cluster_proto::state::types::{Draft, Operation, VolumeKind, Wanted};
use cluster_proto::wire::codec::{Wire as _, Writer};
use hearth_client::guests::lifecycle::{plan_delete, plan_power};
use hearth_client::key_guard::{
    Authority, is_key_volume, key_volume, new_key_volume, server_guest,
};
use hearth_client::server_guest::plan_remove;
use hearth_client::submit::{commit, submit};
use hearth_client::{
    Client, Code, Plan as _, Result, clone, create, groups, managed, save, volumes,
};
use serde_json::json;

use super::edits::edit;
use super::rig::*;
use super::snapshots::take;

const KEY: &str = "hearth-key-0123456789abcdef";

fn create_with(client: &mut Client, name: &str, volume: &str) -> Result<GuestId> {
    let table = guest_table(name, &format!("volume = '{volume}', size = 1, copies = 2"));
    let origin = client.config().path.with_file_name("guest.toml");
    let plan = create::plan_create(
        client,
        request!("table": table, "origin": origin, "wait": "unlimited"),
    )?;
    Ok(GuestId(plan.execute(client)?.number))
}

/// Creates the guest `hub` with the key's volume.
pub fn install(client: &mut Client) -> GuestId {
    client
        .with_key_volume(|it| create_with(it, "hub", KEY))
        .unwrap()
}

fn operator(rig: &Rig) -> Client {
    let mut client = rig.client();
    client.restrict(Authority::Operator);
    client
}

fn delete(rig: &Rig, client: &mut Client, name: &str) {
    rig.want(
        client.view().unwrap().guest_named(name).unwrap(),
        Wanted::Stopped,
    );
    plan_delete(client, name).unwrap().execute(client).unwrap();
}

/// Sends a job without a plan, as an operation would that has forgotten to check.
fn send_job(client: &mut Client, task: JobTask) -> Result<bool> {
    let mut buffer = [0; 1_024];
    let mut to = Writer::new(&mut buffer);
    JobRequest { id: 1, task }.put(&mut to).unwrap();
    client.send(
        BoardId(0),
        &ServiceMessage::Job {
            incarnation: None,
            request: to.bytes(),
        },
    )
}

fn assert_volume_cannot_be_copied(rig: &Rig, client: &mut Client, code: Code) {
    assert_fails(
        volumes::plan_export(client, request!("name": KEY, "file": rig.path("copy"))),
        code,
    );
    assert_fails(
        volumes::plan_snapshot(client, request!("name": KEY, "snapshot": "copy")),
        code,
    );
    assert_fails(create_with(client, "spy", KEY), code);
    let origin = Origin::Snapshot {
        volume: KEY.try_into().unwrap(),
        id: 1,
    };
    let clone = JobTask::Create {
        name: "copy".try_into().unwrap(),
        volume_id: VolumeId::from_random(1),
        mib: 1,
        is_thin: true,
        origin: Some(origin.clone()),
    };
    assert_fails(send_job(client, clone), code);
    let export = JobTask::Export {
        origin,
        base: None,
        mode: ExportMode::Salvage,
        window: None,
        cluster: 0,
    };
    assert_fails(send_job(client, export), code);
}

#[test]
fn only_an_installation_creates_a_key_volume() {
    let rig = Rig::start();
    let (client, name) = (&mut rig.connect(), new_key_volume().unwrap());
    assert!(is_key_volume(&name) && name != new_key_volume().unwrap());
    assert_fails(create_with(client, "hub", &name), Code::Refused);
    assert_fails(
        volumes::plan_create(client, request!("name": name, "bytes": MIB, "copies": 1)),
        Code::Refused,
    );
    assert_fails(
        create_with(&mut operator(&rig), "hub", &format!("{name}-next")),
        Code::Forbidden,
    );
    assert_eq!(rig.volumes(), VOLUMES);
    create_with(&mut operator(&rig), "other", "hearth-key-store").unwrap();
}

#[test]
fn nobody_copies_the_server_after_a_change_a_rename_or_its_deletion() {
    let rig = Rig::start();
    let admin = &mut rig.connect();
    let id = install(admin);
    rig.settle();
    take(admin, "hub", "before").unwrap();
    edit(
        admin,
        "hub",
        json!({ "set": { "settings": { "memory_mib": 24 } } }),
    )
    .unwrap();
    edit(admin, "hub", json!({ "rename": "main" })).unwrap();
    let state = admin.view().unwrap().state;
    assert_eq!(
        (server_guest(&state), key_volume(&state, id)),
        (Some(id), Some(KEY))
    );
    assert!(state.pending(id).is_some());
    let (guest, expected) = (id, state.guest(id).unwrap().revision);
    for operation in [
        Operation::DiscardChange { guest, expected },
        test_kit::redefine(&state, id, |it| it.vcpus = 2),
    ] {
        assert_fails(operator(&rig).propose(operation), Code::Forbidden);
    }

    let mut clients = [
        (rig.client(), Code::Refused),
        (operator(&rig), Code::Forbidden),
    ];
    for (client, code) in &mut clients {
        assert_fails(
            clone::plan_clone(client, request!("guest": "main", "name": "spy")),
            *code,
        );
        assert_fails(
            save::plan_save(client, request!("guest": "main", "file": rig.path("saved"))),
            *code,
        );
        assert_fails(
            groups::plan_change(client, request!("name": "spies", "from": "main")),
            *code,
        );
        assert_fails(managed::adopt(client, "main"), *code);
        assert_volume_cannot_be_copied(&rig, client, *code);
    }
    delete(&rig, admin, "main");
    for (client, code) in &mut clients {
        assert_volume_cannot_be_copied(&rig, client, *code);
    }
    let remove =
        |client: &mut Client| volumes::plan_remove(client, request!("name": KEY))?.execute(client);
    assert_fails(remove(&mut operator(&rig)), Code::Forbidden);
    remove(admin).unwrap();
    assert_eq!(rig.volumes(), VOLUMES);
}

#[test]
fn an_operator_does_not_reach_a_server_that_takes_a_guests_name_and_number() {
    let rig = Rig::start();
    let (admin, operator) = (&mut rig.connect(), &mut operator(&rig));
    let guest = create_with(operator, "hub", "own").unwrap();
    let plan = plan_power(operator, request!("guest": "hub", "action": "start")).unwrap();
    delete(&rig, admin, "hub");
    assert_eq!(install(admin), guest);

    assert_fails(
        operator.propose(Operation::Restart { guest }),
        Code::Forbidden,
    );
    assert_fails(plan.execute(operator), Code::Forbidden);
    operator.restrict(Authority::Admin);
    operator.reconnect().unwrap();
    let listen = ServiceMessage::Listen { guest, from: 0 };
    assert_fails(
        operator.sibling().unwrap().send(BoardId(0), &listen),
        Code::Forbidden,
    );
    assert_fails(
        operator.propose(Operation::GrantAccess { guest: Some(DB) }),
        Code::Forbidden,
    );
}

#[test]
fn a_new_server_is_marked_by_its_first_log_entry() {
    let rig = Rig::start();
    let (admin, operator) = (&mut rig.connect(), &mut operator(&rig));
    let state = admin.view().unwrap().state;
    let key = test_kit::volume(KEY, VolumeKind::Local, 0);
    let mut hub = test_kit::new_guest("hub", state.definition(DB).kernel);
    hub.settings.wanted = Wanted::Stopped;
    hub.definition.volumes.extend([key.clone()]);
    let change = test_kit::change_of(&state, DB, |it| it.volumes.extend([key]));
    let creation = Draft::Create { guest: hub };
    for draft in [&Draft::Change { change }, &creation] {
        assert_fails(commit(operator, draft), Code::Forbidden);
        assert_fails(commit(admin, draft), Code::Refused);
    }
    submit(operator, Operation::Balance { on: false }).unwrap();
    let guest = GuestId(admin.with_key_volume(|it| commit(it, &creation)).unwrap());
    assert_fails(
        operator.propose(Operation::DeleteGuest { guest }),
        Code::Forbidden,
    );
    plan_remove(admin).unwrap().execute(admin).unwrap();
    assert!(admin.view().unwrap().state.guest(guest).is_none());
}

#[test]
fn the_guard_reads_the_cluster_state_only_after_somebody_elses_change() {
    let rig = Rig::start();
    let (admin, operator) = (&mut rig.connect(), &mut operator(&rig));
    let datagrams = |client: &mut Client| {
        rig.fake.cluster.lock().network.capture = Some(Vec::new());
        submit(client, Operation::Balance { on: false }).unwrap();
        let network = &mut rig.fake.cluster.lock().network;
        let sent = network.capture.take().unwrap();
        sent.iter()
            .filter(|it| !network.endpoints().contains(&it.from))
            .count()
    };
    rig.settle();
    datagrams(operator);
    assert_eq!([datagrams(operator), datagrams(operator)], [2, 2]);
    datagrams(admin);
    assert!(datagrams(operator) > 2);
}
