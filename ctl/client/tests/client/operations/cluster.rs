//! Applying a configuration, and upgrading boards.

use std::cell::RefCell;
use std::fs::{self, File};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use cluster_proto::service::datasets::ConvertObstacle;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::apply::{plan_apply, plan_replace_board};
use hearth_client::create::plan_create;
use hearth_client::upgrade::{
    Loader, OutdatedBoard, UpgradeHost, UpgradeReason, plan_convert, plan_upgrade,
};
use hearth_client::{Client, Code, LossKind, Plan as _, Result};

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
    let memory = || {
        [DB, FILES].map(|it| {
            rig.fake
                .cluster
                .lock()
                .state()
                .guest(it)
                .unwrap()
                .spec
                .memory_mib
        })
    };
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
    rig.put(BETA, "old", "june", 1);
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
    rig.edit("'data'", "'raw'");
    stored(plan_apply(client, request!()))
        .execute(client)
        .unwrap();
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
        let kernel = cluster.state().guest(FILES).unwrap().spec.kernel;
        cluster.submit(Operation::DeleteGuest { guest: FILES });
        cluster.submit(Operation::CreateGuest {
            spec: test_kit::guest_spec("other", kernel),
        });
    });
    assert_fails(plan.execute(client), Code::StalePlan);
    assert_eq!(client.view().unwrap().guest_name(FILES), "other");
}

/// Restarts gamma, and records the loader's calls.
struct Host<'a> {
    rig: &'a Rig,
    /// Fake boards always run image 0. Any other one hangs.
    image: u64,
    calls: RefCell<Vec<&'static str>>,
}

impl<'a> Host<'a> {
    fn new(rig: &'a Rig, image: u64) -> Self {
        Self {
            rig,
            image,
            calls: RefCell::default(),
        }
    }
}

impl UpgradeHost for Host<'_> {
    fn image_id(&self) -> u64 {
        self.image
    }

    fn reads_pools(&self) -> bool {
        self.image == 0
    }

    fn pack(&self, board: &str, to: &Path) -> Result<()> {
        pack_board(&self.rig.path("cluster.toml"), board, to)
    }

    fn check_package(&self, _: u64) -> Result<()> {
        Ok(())
    }

    fn check_firmware(&self) -> Result<Option<String>> {
        unreachable!("fake boards have no SD card")
    }

    fn write_boot_partition(&self, _: &File, _: u64, _: &str, _: &Path) -> Result<u64> {
        unreachable!("fake boards have no SD card")
    }

    fn external_loader(&self) -> Option<Box<dyn Loader + '_>> {
        Some(Box::new(self))
    }
}

impl Loader for &Host<'_> {
    fn start_trial(
        &mut self,
        _: &mut Client,
        _: &OutdatedBoard,
        _: &Path,
        _: Duration,
    ) -> Result<()> {
        self.calls.borrow_mut().push("trial");
        let mut cluster = self.rig.fake.cluster.lock();
        cluster.turn_off(GAMMA);
        if self.image == 0 {
            cluster.boot(GAMMA);
        }
        Ok(())
    }

    fn commit(&mut self, _: &mut Client, _: &OutdatedBoard) -> Result<()> {
        self.calls.borrow_mut().push("commit");
        Ok(())
    }

    fn roll_back(&mut self, _: &mut Client, _: &OutdatedBoard) -> Result<()> {
        self.calls.borrow_mut().push("roll back");
        self.rig.fake.cluster.lock().boot(GAMMA);
        Ok(())
    }
}

#[test]
fn an_upgrade_is_committed_or_rolled_back_and_the_board_undrained() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let (good, hanging) = (Host::new(&rig, 0), Host::new(&rig, 1));
    let request = request!("board": "gamma", "all": true);
    assert_fails(plan_upgrade(client, request, &good), Code::Conflict);
    rig.want(FILES, Wanted::Stopped);
    let plan = stored(plan_upgrade(client, request, &good));
    assert_fails(plan.clone().execute(client, &hanging), Code::StalePlan);
    assert_eq!(stored(plan.execute(client, &good)).upgraded, ["gamma"]);
    assert_eq!(good.calls.take(), ["trial", "commit"]);

    let plan = stored(plan_upgrade(client, request, &hanging));
    assert_eq!(plan.report.boards[0].why_ids, [UpgradeReason::OtherImage]);
    rig.cancel_at("gamma is not in the cluster yet");
    let report = stored(plan.execute(client, &hanging));
    assert!(
        !report.complete
            && report
                .done
                .starts_with("interrupted: it runs its old image"),
        "{report:?}"
    );
    assert_eq!(hanging.calls.take(), ["trial", "roll back"]);
    assert!(
        rig.fake
            .cluster
            .lock()
            .state()
            .boards()
            .all(|it| !it.1.drained)
    );
}

#[test]
fn a_second_upgrade_is_told_of_the_first_and_not_of_its_missing_board() {
    let rig = Arc::new(Rig::start());
    let (mut first, mut second) = (rig.connect(), rig.connect());
    rig.want(FILES, Wanted::Stopped);
    let hanging = Host::new(&rig, 1);
    let plan = stored(plan_upgrade(
        &mut first,
        request!("board": "gamma"),
        &hanging,
    ));
    let (shared, (sender, receiver)) = (rig.clone(), mpsc::channel());
    rig.at("gamma is not in the cluster yet", move |cancel| {
        shared.fake.cluster.sleep(Duration::from_secs(5));
        let plan = plan_upgrade(&mut second, request!(), &Host::new(&shared, 1));
        sender.send(plan).unwrap();
        cancel.cancel();
    });
    plan.execute(&mut first, &hanging).unwrap();
    let error = receiver.try_recv().unwrap().unwrap_err();
    assert!(error.message.starts_with("somebody else"), "{error}");
}

#[test]
fn a_conversion_restarts_a_drained_board_and_ends_the_way_back() {
    let rig = Arc::new(Rig::start());
    let client = &mut rig.connect();
    let request = request!("boards": ["gamma"]);
    let set_obstacle = |it| {
        rig.fake.cluster.lock().boards[GAMMA]
            .disk
            .as_mut()
            .unwrap()
            .convert_obstacle = it
    };
    assert_fails(plan_convert(client, request), Code::Conflict);
    rig.want(FILES, Wanted::Stopped);
    set_obstacle(Some(ConvertObstacle::NoSpace));
    assert_fails(plan_convert(client, request), Code::NoSpace);
    let without_gamma = stored(plan_convert(client, request!()));
    set_obstacle(None);
    assert_fails(without_gamma.execute(client), Code::StalePlan);
    let up_to_date = stored(plan_upgrade(client, request!(), &Host::new(&rig, 0)));
    assert!(up_to_date.report.next[0].contains("hearth volume convert"));

    for succeeds in [false, true] {
        let shared = rig.clone();
        rig.at("gamma is not in the cluster yet", move |_| {
            let mut cluster = shared.fake.cluster.lock();
            assert_eq!(
                cluster.state().boards().filter(|it| it.1.drained).count(),
                1
            );
            let disk = cluster.boards[GAMMA].disk.as_mut().unwrap();
            assert!(std::mem::take(&mut disk.wants_conversion));
            disk.pool = succeeds.then(Default::default);
            cluster.boot(GAMMA);
        });
        let report = stored(stored(plan_convert(client, request)).execute(client));
        assert_eq!(
            (report.complete, report.converted.len()),
            (succeeds, succeeds.into()),
            "{report:?}"
        );
        assert!(
            rig.fake
                .cluster
                .lock()
                .state()
                .boards()
                .all(|it| !it.1.drained)
        );
    }
    assert!(stored(plan_convert(client, request)).report.complete);
    assert_fails(
        plan_upgrade(client, request!(), &Host::new(&rig, 1)),
        Code::Unsupported,
    );
}
