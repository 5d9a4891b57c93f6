//! The server guest from outside, on real pools. The fake init stores deliveries with the server's own code.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::process::Command;
use std::{env, fs, thread};

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Operation;
use hearth_client::boards::drain::plan_drain;
use hearth_client::boards::key;
use hearth_client::guests::lifecycle::{plan_delete, plan_power};
use hearth_client::guests::shutdown::plan_shutdown;
use hearth_client::renumber::renumber_guests;
use hearth_client::server_guest::{self, InstallPlan, Installed, plan_install, plan_remove};
use hearth_client::submit::submit;
use hearth_client::upgrade::plan_upgrade;
use hearth_client::{Client, Code, Plan as _, Result, containers, in_cluster, snapshots, volumes};
use hearth_pack::address_text;
use serde_json::{Value, json};
use test_images::Image;
use test_kit::{CommandResult, FakeCommand};

use super::edits::edit;
use super::real_boards::RealBoards;
use super::rig::*;
use super::shared_config::inside;
use super::upgrade::Host;

const SERVER: GuestId = GuestId(0);

/// Runs a test in a process that has tiny files instead of Debian's kernel and the init.
fn with_tiny_runtime(test: impl FnOnce()) {
    const VARIABLE: &str = "HEARTH_CONTAINER_RUNTIME";
    if env::var_os(VARIABLE).is_some() {
        return test();
    }
    let folder = tempfile::tempdir().unwrap();
    for name in ["Image", "initrd"] {
        fs::write(folder.path().join(name), name.repeat(100)).unwrap();
    }
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", thread::current().name().unwrap()])
        .env(VARIABLE, folder.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("ok. 1 passed"), "{said}");
}

/// Stands in for the tool in a guest whose files are in `folder`.
fn answer(folder: &Path, call: &FakeCommand) -> CommandResult {
    let answer = match call.command.arguments.last().unwrap().as_str() {
        "receive" => {
            in_cluster::receive(&folder.join("cluster.toml"), &call.stdin).map(|()| json!({}))
        }
        "claim" => in_cluster::receive_claim(&folder.join("cluster.key"), &call.stdin, 0)
            .map(|()| json!({})),
        _ if !folder.join("cluster.key").exists() => Err(Code::Busy.error("it has no key")),
        _ => Ok(
            json!({"url": "https://hub", "link": "https://hub/#\u{1b}[2Jonce", "fingerprint": "AB"}),
        ),
    };
    CommandResult {
        exit_code: if answer.is_ok() { 0 } else { 3 },
        stdout: answer.unwrap_or_else(|it| json!(it)).to_string().into(),
        ..CommandResult::default()
    }
}

fn start(boards: usize) -> (Rig<RealBoards>, Client) {
    let mut text =
        "cluster = { name = 'home', failover_timeout = '1500ms', encrypt = true, standalone = false }\n"
            .to_owned();
    for (name, host) in BOARDS.iter().zip(1..=boards) {
        text += &format!("[[board]]\nname = '{name}'\naddress = '10.7.0.{host}/24'\n");
    }
    let rig = Rig::real_from(&text, &BOARDS[..boards]);
    Image::tiny("v1").write_archive(&rig.path("server.tar"));
    let folder = rig.path("inside");
    fs::create_dir(&folder).unwrap();
    let run = move |it: &FakeCommand| it.has_input_ended.then(|| answer(&folder, it));
    rig.boards(|it| it.init.run = Some(Box::new(run)));
    let client = rig.connect();
    (rig, client)
}

fn plan(client: &mut Client, mut request: Value) -> Result<InstallPlan> {
    request["archive"] = json!(client.config().path.with_file_name("server.tar"));
    plan_install(client, &serde_json::from_value(request).unwrap())
}

fn install(client: &mut Client) -> Result<Installed> {
    plan(
        client,
        json!({"address": "10.7.0.30", "gateway": "10.7.0.254", "memory_mib": 128}),
    )?
    .execute(client)
}

#[track_caller]
fn assert_has_same_keys(rig: &Rig<RealBoards>) {
    for name in ["cluster.key", "cluster.key.former"] {
        assert_eq!(
            fs::read(rig.path("inside").join(name)).ok(),
            fs::read(rig.path(name)).ok(),
            "{name}"
        );
    }
}

fn stop(client: &mut Client) {
    let request = request!("guest": "server", "action": "stop", "wait": "unlimited");
    plan_power(client, request)
        .unwrap()
        .execute(client)
        .unwrap();
}

fn network(client: &mut Client) -> String {
    address_text(client.view().unwrap().state.nic_address(SERVER, 0).unwrap())
}

#[test]
fn a_server_is_installed_changed_and_removed() {
    with_tiny_runtime(|| {
        let (rig, client) = &mut start(3);
        let installed = stored(install(client));
        assert_eq!(installed.sign_in.link, "https://hub/#once");
        assert!(installed.advice.concat().contains("heartbeat"));
        assert_has_same_keys(rig);
        assert_eq!(apply(client, true).unwrap().changes, []);
        assert_eq!(stored(server_guest::status(client)).trouble, None);
        assert_eq!(
            rig.volumes()
                .iter()
                .filter(|it| !it.contains("-oci-"))
                .count(),
            2
        );
        assert!(
            plan(client, json!({}))
                .unwrap()
                .preview()
                .destroys
                .is_empty()
        );

        let image = Image::tiny("v2");
        image.write_archive(&rig.path("server.tar"));
        let change = plan(client, json!({"address": "10.7.0.31"})).unwrap();
        assert!(!change.preview().destroys.is_empty());
        change.execute(client).unwrap();
        assert_eq!(
            containers::status(client, "server").unwrap().digest,
            Some(image.digest())
        );
        assert_eq!(
            network(client),
            "10.7.0.31/24, gateway 10.7.0.254, DNS 10.7.0.254"
        );

        assert_eq!(
            renumber_guests(client, request!("to": "10.8.0.0/24")).unwrap(),
            [""; 0]
        );
        assert_eq!(
            network(client),
            "10.8.0.31/24, gateway 10.8.0.254, DNS 10.8.0.254"
        );
        assert_eq!(client.view().unwrap().state.granted_guest, Some(SERVER));

        plan_remove(client).unwrap().execute(client).unwrap();
        assert_eq!(rig.volumes(), [""; 0]);
        assert_fails(server_guest::status(client), Code::NotFound);
    });
}

#[test]
fn installing_again_repairs_a_server_on_a_single_board() {
    with_tiny_runtime(|| {
        let (rig, client) = &mut start(1);
        rig.at("sending the key", |_| resume_unwind(Box::new("killed")));
        assert!(catch_unwind(AssertUnwindSafe(|| install(&mut rig.client()))).is_err());
        assert!(server_guest::status(client).unwrap().trouble.is_some());
        install(client).unwrap();
        assert_has_same_keys(rig);

        submit(client, Operation::GrantAccess { guest: None }).unwrap();
        assert!(
            server_guest::status(client)
                .unwrap()
                .trouble
                .unwrap()
                .contains("no access")
        );
        stop(client);
        key::renew(client.config()).unwrap();
        assert!(
            server_guest::refresh(client)
                .unwrap()
                .contains("`hearth server install`")
        );
        plan_install(client, request!())
            .unwrap()
            .execute(client)
            .unwrap();
        assert_has_same_keys(rig);
        assert_eq!(server_guest::status(client).unwrap().trouble, None);

        let outdated = plan_remove(client).unwrap();
        stop(client);
        plan_delete(client, "server")
            .unwrap()
            .execute(client)
            .unwrap();
        assert!(
            install(client)
                .unwrap()
                .advice
                .concat()
                .contains("an earlier server")
        );
        assert_fails(outdated.execute(client), Code::StalePlan);
        plan_remove(client).unwrap().execute(client).unwrap();
        let left = json!(volumes::list(client).unwrap()).to_string();
        assert!(!left.contains("hearth-key"), "{left}");
    });
}

#[test]
fn a_guest_with_the_mark_but_without_the_grant_is_sent_no_key() {
    with_tiny_runtime(|| {
        let (rig, client) = &mut start(1);
        install(client).unwrap();
        client
            .propose(Operation::GrantAccess { guest: None })
            .unwrap();
        let key = rig.path("inside/cluster.key");
        fs::remove_file(&key).unwrap();
        assert!(server_guest::refresh(client).unwrap().contains("granted"));
        assert!(!key.exists());
        let asked = plan(client, json!({})).unwrap().preview().destroys;
        assert!(asked[0].contains("existing guest server"), "{asked:?}");
    });
}

#[test]
fn a_server_needs_an_address_an_image_and_a_remote_repository() {
    let (rig, client) = &mut start(1);
    assert_fails(plan(client, json!({})), Code::InvalidRequest);
    let error = plan_install(client, request!("address": "10.7.0.30")).unwrap_err();
    assert!(
        error.message.contains("`scripts/package server`"),
        "{error}"
    );
    rig.append("[backup]\nrepository = 'backups'\n");
    let error = install(&mut rig.client()).map(drop).unwrap_err();
    assert!(error.message.contains("is a folder"), "{error}");
}

#[test]
fn a_server_needs_encryption_in_the_file_and_on_the_boards() {
    let rig = Rig::start();
    rig.edit("'home'", "'home', encrypt = false");
    for board in 0..3 {
        let mut cluster = rig.fake.cluster.lock();
        cluster.specs[board].encrypt = false;
        cluster.boot(board);
        cluster.run(cluster_proto::ids::Span::millis(5_000));
    }
    let client = &mut rig.connect();
    assert_fails(install(client).map(drop), Code::Configuration);
    super::key_guard::install(client);
    let error = plan_upgrade(client, request!(), &Host::new(&rig, 0)).unwrap_err();
    assert!(error.message.contains("`hearth server remove`"), "{error}");
    rig.edit(", encrypt = false", "");
    let error = install(&mut rig.client()).map(drop).unwrap_err();
    assert!(error.message.contains("not in effect on alpha"), "{error}");
}

#[test]
fn the_server_moves_but_does_not_stop_itself_and_its_backups_exclude_a_laptops() {
    with_tiny_runtime(|| {
        let (rig, laptop) = &mut start(3);
        install(laptop).unwrap();
        rig.connect();
        let server = &mut inside(rig.environment(), &rig.path("inside/cluster.toml"));
        assert_fails(
            plan_shutdown(server, request!("guest": "server")),
            Code::Refused,
        );
        let take = snapshots::plan_take(server, request!("guest": "server", "snapshot": "now"));
        assert_eq!(
            json!(take.unwrap().execute(server).unwrap())["freeze"],
            "skipped"
        );
        let owner = server.view().unwrap().owner(SERVER).unwrap();
        let drain = plan_drain(
            server,
            request!("board": BOARDS[owner.at()], "wait": {"seconds": 120}),
        );
        drain.unwrap().execute(server).unwrap();
        assert_ne!(server.view().unwrap().owner(SERVER).unwrap(), owner);

        // A rename takes the same lock as a backup, and needs no repository.
        let servers_backup = fs::File::open(rig.path("inside/cluster.key")).unwrap();
        servers_backup.lock().unwrap();
        assert_fails(edit(laptop, "server", json!({"rename": "hub"})), Code::Busy);
        servers_backup.unlock().unwrap();
        edit(laptop, "server", json!({"rename": "hub"})).unwrap();
        assert_eq!(
            fs::read(rig.path("inside/backup.claim")).unwrap(),
            b"null",
            "it is released"
        );
    });
}
