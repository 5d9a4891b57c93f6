//! Rolling restarts: upgrades, and the growth of pools.

use std::cell::RefCell;
use std::fs::{self, File};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use cluster_proto::service::guest_health::Symptom;
use cluster_proto::state::types::{BackupRecord, Operation, TrialOutcome, Wanted};
use hearth_client::boards::drain::{plan_drain, undrain};
use hearth_client::boards::failover::set_armed;
use hearth_client::create::plan_create;
use hearth_client::ids::TroubleId;
use hearth_client::upgrade::{
    DowntimeKind, Loader, OutdatedBoard, UpgradeHost, UpgradePlan, UpgradeReason, plan_grow_pool,
    plan_upgrade,
};
use hearth_client::volumes::convert::confirm_pools;
use hearth_client::{Client, Code, Plan as _, Result, status};
use test_kit::BoardSpec;

use super::rig::*;

/// Restarts gamma, and records the loader's calls.
pub struct Host<'a> {
    rig: &'a Rig,
    /// Fake boards always run image 0. Any other one hangs.
    image: u64,
    calls: RefCell<Vec<&'static str>>,
}

impl<'a> Host<'a> {
    pub fn new(rig: &'a Rig, image: u64) -> Self {
        Self {
            rig,
            image,
            calls: RefCell::default(),
        }
    }

    /// Gives a board the package for its next boot.
    fn install(&self, board: usize, package: &Path) {
        let mut cluster = self.rig.fake.cluster.lock();
        let mut spec = BoardSpec::from_package(&fs::read(package).unwrap());
        spec.setup.capacity.class = cluster.specs[board].setup.capacity.class;
        cluster.specs[board] = spec;
    }
}

impl UpgradeHost for Host<'_> {
    fn image_id(&self) -> u64 {
        self.image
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
        package: &Path,
        _: Duration,
    ) -> Result<()> {
        self.install(GAMMA, package);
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
fn damaged_backups_and_failed_trials_hold_up_no_upgrade() {
    let rig = Rig::start();
    rig.append("[backup]\nrepository = 'repository'\n");
    let client = &mut rig.connect();
    rig.want(FILES, Wanted::Stopped);
    let record = BackupRecord {
        trial: TrialOutcome::Failed,
        ..BackupRecord::NONE
    };
    for operation in [
        Operation::RecordBackup { guest: DB, record },
        Operation::RecordBackupDamage { found_at: 1 },
    ] {
        rig.fake.cluster.lock().submit(operation);
        rig.settle();
    }
    let troubles = status::query(client).unwrap().trouble_ids;
    let expected = [TroubleId::BackupDamaged, TroubleId::TrialFailed];
    assert!(
        expected.iter().all(|it| troubles.contains(it)),
        "{troubles:?}"
    );
    let host = Host::new(&rig, 0);
    let plan = plan_upgrade(client, request!("board": "gamma", "all": true), &host);
    assert_eq!(
        plan.unwrap().execute(client, &host).unwrap().upgraded,
        ["gamma"]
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
fn a_pool_grows_while_its_drained_board_restarts() {
    const ADVICE: &str = "`hearth board grow gamma`";
    let rig = Arc::new(Rig::start());
    let (client, request) = (&mut rig.connect(), request!("board": "gamma"));
    let is_advised = |client: &mut Client| {
        let notes = status::query(client).unwrap().notes;
        notes.iter().any(|it| it.contains(ADVICE))
    };
    let nothing_to_do = stored(plan_grow_pool(client, request));
    assert!(nothing_to_do.report.complete && !is_advised(client));
    rig.disk(GAMMA, |it| it.pool.report.growth.bytes = 1 << 30);
    assert!(is_advised(client));
    assert_fails(nothing_to_do.execute(client), Code::StalePlan);
    let losses = stored(plan_grow_pool(client, request)).preview().destroys;
    assert!(losses[0].starts_with("guest files"), "{losses:?}");
    rig.want(FILES, Wanted::Stopped);

    for succeeds in [false, true] {
        let shared = rig.clone();
        rig.at("gamma is not in the cluster yet", move |_| {
            let mut cluster = shared.fake.cluster.lock();
            assert!(cluster.state().boards().any(|it| it.1.drained));
            let disk = cluster.boards[GAMMA].disk.as_mut().unwrap();
            assert!(std::mem::take(&mut disk.wants_growth));
            if succeeds {
                disk.grown_bytes = std::mem::take(&mut disk.pool.report.growth.bytes);
            }
            cluster.boot(GAMMA);
        });
        let report = stored(stored(plan_grow_pool(client, request)).execute(client));
        assert_eq!(
            (report.complete, report.bytes > 1 << 30),
            (succeeds, succeeds),
            "{report:?}"
        );
        assert_eq!(is_advised(client), !succeeds);
        assert!(
            rig.fake
                .cluster
                .lock()
                .state()
                .boards()
                .all(|it| !it.1.drained)
        );
    }

    assert_fails(
        plan_grow_pool(client, request!("board": "delta")),
        Code::NotFound,
    );
}

#[test]
fn a_request_to_convert_running_boards_says_that_they_have_pools() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let report = stored(confirm_pools(client, request!("boards": ["gamma"])));
    assert_eq!((report.complete, &*report.done), (true, "gamma has a pool"));
    assert_fails(
        confirm_pools(client, request!("boards": ["delta"])),
        Code::NotFound,
    );
}

fn downtime(plan: &UpgradePlan) -> Vec<(&str, DowntimeKind, Option<&str>)> {
    let boards = plan.report.boards.iter();
    boards
        .flat_map(|board| {
            board
                .downtime
                .iter()
                .map(|it| (&*board.name, it.kind, it.guest.as_deref()))
        })
        .collect()
}

fn cluster_downtime(plan: &UpgradePlan) -> Vec<(&str, DowntimeKind, Option<&str>)> {
    Vec::from_iter(downtime(plan).into_iter().filter(|it| it.2.is_none()))
}

#[track_caller]
fn completes(plan: UpgradePlan, client: &mut Client, host: &Host<'_>) {
    let report = stored(plan.execute(client, host));
    assert!(report.complete, "{report:?}");
}

#[test]
fn a_guest_that_cannot_leave_is_restarted_only_if_the_plan_says_so() {
    let rig = Rig::start();
    let (client, host) = (&mut rig.connect(), Host::new(&rig, 0));
    let request = request!("board": "gamma", "all": true);
    rig.want(FILES, Wanted::Stopped);
    let harmless = stored(plan_upgrade(client, request, &host));
    assert_eq!(downtime(&harmless), []);
    rig.want(FILES, Wanted::Running);
    assert_fails(harmless.execute(client, &host), Code::StalePlan);

    let plan = stored(plan_upgrade(client, request, &host));
    assert_eq!(
        downtime(&plan),
        [("gamma", DowntimeKind::GuestRestart, Some("files"))]
    );
    assert!(plan.preview().destroys[0].contains("up to 120 s"));
    completes(plan, client, &host);
    assert!(rig.runs(FILES));
}

#[test]
fn troubles_that_a_restart_does_not_make_worse_block_nothing() {
    let rig = Rig::founded_with("[[guest]]\nname = 'huge'\nmemory = 4000\nkernel = 'count.elf'\n");
    rig.fake.cluster.sleep(Duration::from_secs(20));
    let (client, host) = (&mut rig.client(), Host::new(&rig, 0));
    set_armed(client, request!("armed": false)).unwrap();
    rig.fake.cluster.sleep(Duration::from_secs(1));
    assert!(status::query(client).unwrap().troubles.len() >= 2);
    let plan = stored(plan_upgrade(
        client,
        request!("board": "gamma", "all": true),
        &host,
    ));
    completes(plan, client, &host);
}

#[test]
fn a_missing_voter_costs_a_pause_that_the_plan_must_name() {
    let rig = Rig::start();
    let (client, host) = (&mut rig.connect(), Host::new(&rig, 0));
    let request = request!("board": "gamma", "all": true);
    let without_pause = stored(plan_upgrade(client, request, &host));
    assert_eq!(cluster_downtime(&without_pause), []);
    rig.power(BETA, false);
    assert_fails(without_pause.execute(client, &host), Code::StalePlan);

    let plan = stored(plan_upgrade(client, request!("all": true), &host));
    assert_eq!(
        cluster_downtime(&plan),
        ["alpha", "gamma"].map(|it| (it, DowntimeKind::ClusterPause, None))
    );

    // Without a journal it would come back without its votes, and only a reform could bring the quorum back.
    rig.fake.cluster.lock().boards[GAMMA].has_lost_journal = true;
    rig.settle();
    let error = plan_upgrade(client, request, &host).unwrap_err();
    assert!(
        error.message.contains("Bring beta back, or remove"),
        "{error}"
    );
}

#[test]
fn a_voter_that_fails_during_the_drain_stops_the_upgrade() {
    let rig = Rig::start();
    let (client, host) = (&mut rig.connect(), Host::new(&rig, 0));
    rig.want(FILES, Wanted::Stopped);
    let request = request!("board": "gamma", "all": true);
    let plan = stored(plan_upgrade(client, request, &host));
    let cluster = rig.fake.cluster.clone();
    rig.at("its guests leave", move |_| {
        cluster.lock().turn_off(BETA);
        cluster.sleep(Duration::from_secs(5));
    });
    let report = stored(plan.execute(client, &host));
    assert!(report.done.contains("all guests pause"), "{report:?}");
    assert!(host.calls.take().is_empty());
}

#[test]
fn two_boards_pause_for_an_upgrade_or_found_their_cluster_again() {
    let rig = Rig::start();
    rig.connect();
    let (host, request) = (Host::new(&rig, 0), request!("all": true));
    rig.power(GAMMA, false);
    rig.edit("  { name = 'gamma', address = '10.7.0.3/24' },\n", "");
    let text = fs::read_to_string(rig.path("cluster.toml")).unwrap();
    rig.edit(&text[text.rfind("[[guest]]").unwrap()..], "");
    let error = plan_upgrade(&mut rig.client(), request, &host).unwrap_err();
    assert!(
        error.message.contains("gamma is still in the cluster"),
        "{error}"
    );
    apply(&mut rig.client(), false).unwrap();
    let plan = stored(plan_upgrade(&mut rig.client(), request, &host));
    assert_eq!(
        cluster_downtime(&plan),
        ["alpha", "beta"].map(|it| (it, DowntimeKind::ClusterPause, None))
    );

    // Boards without disks keep no journal.
    for board in [ALPHA, BETA] {
        rig.fake.cluster.lock().boards[board].disk = None;
    }
    rig.settle();
    let plan = stored(plan_upgrade(&mut rig.client(), request, &host));
    assert_eq!(
        cluster_downtime(&plan),
        ["alpha", "beta"].map(|it| (it, DowntimeKind::ClusterReset, None))
    );
    assert!(plan.preview().destroys[0].contains("founded again"));

    let client = &mut rig.client();
    let table = "[[guest]]\nname = 'extra'\nmemory = 16\nkernel = 'count.elf'";
    let extra = plan_create(
        client,
        request!("table": table, "origin": rig.path("new.toml")),
    );
    extra.unwrap().execute(client).unwrap();
    let error = plan_upgrade(client, request, &host).unwrap_err();
    assert!(
        error
            .message
            .contains("found the cluster again, without guest extra"),
        "{error}"
    );
}

#[test]
fn an_upgrade_does_not_wait_for_a_panicked_guest_to_shut_down() {
    let rig = Rig::start();
    let (client, host) = (&mut rig.connect(), Host::new(&rig, 0));
    client
        .propose(Operation::SetRejoinGrace { grace_ms: 0 })
        .unwrap();
    {
        let script = &mut rig.fake.cluster.lock().script;
        script.symptoms.insert(FILES, Symptom::KernelPanic);
        script.power_button = test_kit::PowerButton::Dead;
    }
    let plan = stored(plan_upgrade(
        client,
        request!("board": "gamma", "all": true),
        &host,
    ));
    completes(plan, client, &host);
    // A wait would repeat the press.
    assert_eq!(rig.fake.cluster.lock().script.presses, 1);
}

#[test]
fn a_guest_that_is_stranded_during_the_drain_stops_the_upgrade_and_keeps_running() {
    let rig = Rig::start();
    let (client, host) = (&mut rig.connect(), Host::new(&rig, 0));
    let owner = rig.fake.cluster.lock().owner(DB).unwrap();
    let [own, spare] = [owner, ALPHA + BETA - owner].map(|it| ["alpha", "beta"][it]);
    let plan = stored(plan_upgrade(
        client,
        request!("board": own, "all": true),
        &host,
    ));
    let mut other = rig.client();
    rig.at("its guests leave", move |_| {
        let drain = plan_drain(&mut other, request!("board": spare));
        drain.unwrap().execute(&mut other).unwrap();
    });
    let report = stored(plan.execute(client, &host));
    assert!(
        report.done.contains("no other board can run guest db"),
        "{report:?}"
    );
    assert!(rig.runs(DB) && host.calls.take().is_empty());

    // No plan offers to shut it down, since it could not start on the restarted board.
    let request = request!("board": own, "all": true);
    let error = plan_upgrade(client, request, &host).unwrap_err();
    assert!(
        error.message.contains("`hearth volume copies data 1`"),
        "{error}"
    );
    undrain(client, spare).unwrap();
    assert_eq!(downtime(&stored(plan_upgrade(client, request, &host))), []);
}

#[test]
fn boards_that_cannot_found_a_cluster_are_repacked() {
    let rig = Rig::start();
    let (host, package) = (Host::new(&rig, 0), rig.path("boot.cpio"));
    let lock = fs::read(rig.path("cluster.lock")).unwrap();
    let more = "10.7.0.3/24' }, { name = 'd', address = '10.7.0.4/24' }, { name = 'e', address = '10.7.0.5/24";
    rig.edit("10.7.0.3/24", more);
    host.pack("gamma", &package).unwrap();
    host.install(GAMMA, &package);
    rig.edit(more, "10.7.0.3/24");
    fs::write(rig.path("cluster.lock"), lock).unwrap();
    rig.power(GAMMA, true);
    let client = &mut rig.client();
    assert!(!status::query(client).unwrap().founded);
    completes(
        stored(plan_upgrade(client, request!(), &host)),
        client,
        &host,
    );
    assert!(status::query(&mut rig.connect()).unwrap().well);
}
