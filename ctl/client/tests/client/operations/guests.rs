//! Creating, migrating, saving and restoring a guest.

mod stops;

use std::fs;
use std::time::Duration;

use cluster_proto::service::guest_health::Symptom;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::create::plan_create;
use hearth_client::guests::console::{Console, read};
use hearth_client::guests::shutdown::plan_shutdown;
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
    let mac = || rig.fake.cluster.lock().state().definition(DB).nics[0].mac;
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

#[test]
fn an_image_is_uploaded_over_a_lossy_path_as_a_stream_or_by_pieces() {
    // Pieces do not fit into packets of 1,280 bytes, so only a stream can get through there.
    for (has_streams, mtu) in [(true, 1_280), (false, 1_500)] {
        let rig = Rig::start();
        let client = &mut rig.connect();
        let image: Vec<u8> = (0..MIB).map(|at| (at % 251) as u8).collect();
        fs::write(rig.path("web.img"), &image).unwrap();
        let table = format!("{WEB}\ndisk = [{{ image = 'web.img', ephemeral = true }}]");
        let (origin, wait) = (rig.path("web.toml"), Wait::Seconds(30));
        let plan = plan_create(
            client,
            request!("table": table, "origin": origin, "wait": wait),
        )
        .unwrap();
        {
            let mut cluster = rig.fake.cluster.lock();
            (cluster.network.mtu, cluster.network.loss_per_mille) = (mtu, 20);
            if has_streams {
                (ALPHA..=GAMMA).for_each(|board| cluster.enable_image_streams(board));
            }
        }
        assert_eq!(plan.execute(client).unwrap().complete, Some(true));
        let cluster = rig.fake.cluster.lock();
        let mut held = cluster.boards.iter().flat_map(|it| it.images.values());
        assert!(held.any(|it| it.is_complete && it.bytes == image));
    }
}

#[test]
fn a_thin_volume_is_restored_as_one() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.disk(ALPHA, |it| {
        it.volumes.get_mut("data").unwrap().is_thin = true
    });
    let plan = plan_restore(
        client,
        request!("guest": "db", "file": rig.path("db.hearth"), "force": true),
    )
    .unwrap();
    let cluster = rig.fake.cluster.clone();
    rig.at("are those of the file", move |cancel| {
        assert!(cluster.lock().boards[ALPHA].disk.as_ref().unwrap().volumes["data"].is_thin);
        cancel.cancel();
    });
    assert!(matches!(
        plan.execute(client),
        Ok(Cancellable::Cancelled(_))
    ));
}

#[test]
fn a_volume_that_has_grown_keeps_its_size_in_a_restore() {
    const GROWN: usize = 6 << 20;
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.disk(ALPHA, |it| {
        it.volumes.get_mut("data").unwrap().bytes.resize(GROWN, 7)
    });
    let request = request!("guest": "db", "file": rig.path("db.hearth"), "force": true);
    let plan = plan_restore(client, request).unwrap();
    let cluster = rig.fake.cluster.clone();
    rig.at("are those of the file", move |cancel| {
        let cluster = cluster.lock();
        let bytes = &cluster.boards[ALPHA].disk.as_ref().unwrap().volumes["data"].bytes;
        assert_eq!((bytes.len(), bytes.last()), (GROWN, Some(&0)));
        cancel.cancel();
    });
    assert!(matches!(
        plan.execute(client),
        Ok(Cancellable::Cancelled(_))
    ));
}

#[test]
fn a_restore_without_its_guest_says_how_to_get_one() {
    let rig = Rig::start();
    let request = request!("guest": "gone", "file": rig.path("db.hearth"));
    let error = plan_restore(&mut rig.connect(), request).unwrap_err();
    assert!(
        error.code == Code::NotFound && error.message.contains("[[guest]]"),
        "{error}"
    );
}

#[test]
fn the_console_of_a_guest_that_keeps_failing_shows_its_next_start() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.fake.cluster.lock().script.start_error = Some("it cannot start");
    client.propose(Operation::Restart { guest: FILES }).unwrap();
    rig.fake.cluster.sleep(Duration::from_secs(20));
    let error = read(client, "files").unwrap_err();
    assert!(
        error.message.contains("waits for its next start"),
        "{error}"
    );
    let mut console = Console::open(client, "files").unwrap();
    rig.fake.cluster.lock().script.start_error = None;
    let deadline = client.deadline(Duration::from_secs(60));
    while console.poll(client).unwrap().output.is_empty() {
        assert!(!deadline.has_passed());
        client.sleep(console.poll_delay());
    }
}

#[test]
fn a_shutdown_of_a_panicked_guest_says_that_it_cannot_react() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    client
        .propose(Operation::SetRejoinGrace { grace_ms: 0 })
        .unwrap();
    let panic = Symptom::KernelPanic;
    rig.fake.cluster.lock().script.symptoms.insert(FILES, panic);
    rig.cancel_at("its kernel has panicked. `hearth guest stop files --force` pulls its plug");
    let plan = plan_shutdown(client, request!("guest": "files"));
    plan.unwrap().execute(client).unwrap();
    assert!(client.cancel_token().is_cancelled());
}
