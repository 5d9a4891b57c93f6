//! The self-test and the bug report, on whole boards.

use std::fs;
use std::time::Duration;

use hearth_client::boards::self_test::CheckVerdict::{self, Fail, Pass, Skip, Warn};
use hearth_client::boards::self_test::{self, CheckId, CheckResult, SelfTestReport};
use hearth_client::bug_report;
use hearth_client::{Client, Code, status};
use test_boards::Boards;

use super::real_boards::{GUESTS, RealBoards};
use super::rig::*;

fn start() -> (Rig<RealBoards>, Client) {
    let rig = Rig::real(GUESTS);
    let client = rig.connect();
    (rig, client)
}

fn test_alpha(client: &mut Client) -> SelfTestReport {
    stored(self_test::run(client, "alpha", &mut |_| {}))
}

fn result(report: &SelfTestReport, check: CheckId) -> &CheckResult {
    report.checks.iter().find(|it| it.check == check).unwrap()
}

fn verdicts(report: &SelfTestReport, check: CheckId) -> Vec<CheckVerdict> {
    let checks = report.checks.iter().filter(|it| it.check == check);
    checks.map(|it| it.verdict).collect()
}

fn during(rig: &Rig<RealBoards>, progress: &'static str, fault: fn(&mut Boards)) {
    let boards = rig.handle();
    rig.at(progress, move |_| boards.with(fault));
}

#[test]
fn a_healthy_board_passes_and_gets_all_its_resources_back() {
    let (rig, mut client) = start();
    let before = (rig.volumes(), rig.boards(|it| it.resources(ALPHA)));
    let report = test_alpha(&mut client);
    assert_eq!(
        report.summary(),
        "alpha has passed the test (skipped: network, temperature, voltage)"
    );
    assert!(result(&report, CheckId::Memory).figures["tested_mib"] > 150.0);
    assert_eq!(
        result(&report, CheckId::Guest).text,
        "null hypercall 125 ns, device read 250 ns"
    );
    assert_eq!(result(&report, CheckId::Link).figures["sent"], 1_000.0);
    assert_eq!(verdicts(&report, CheckId::Link), [Pass, Pass]);
    assert_eq!(
        (rig.volumes(), rig.boards(|it| it.resources(ALPHA))),
        before
    );
    assert!(status::query(&mut client).unwrap().well);
}

#[test]
fn a_cancelled_test_is_cleaned_up_by_the_board() {
    let (rig, mut client) = start();
    let before = rig.boards(|it| it.resources(ALPHA));
    let boards = rig.handle();
    rig.at("disk, ", move |token| {
        boards.with(|it| it.disk(ALPHA).state().stalls.extend([50_000; 1_000]));
        token.cancel();
    });
    assert_fails(
        self_test::run(&mut client, "alpha", &mut |_| {}),
        Code::Cancelled,
    );
    assert_ne!(rig.boards(|it| it.resources(ALPHA)), before);
    rig.fake.sleep(Duration::from_secs(5));
    assert_eq!(rig.boards(|it| it.resources(ALPHA)), before);
}

#[test]
fn a_stall_is_measured_and_a_cut_link_is_told_from_a_peer_that_is_off() {
    let (rig, mut client) = start();
    during(&rig, "disk, ", |it| {
        it.disk(ALPHA).state().stalls.extend([0, 0, 0, 3_000_000]);
        it.turn_off(GAMMA);
        it.isolate(ALPHA);
    });
    let report = test_alpha(&mut client);
    let disk = result(&report, CheckId::Disk);
    assert_eq!((disk.verdict, disk.figures["stalls"]), (Warn, 1.0));
    assert!((2_990.0..3_010.0).contains(&disk.figures["slowest_request_ms"]));
    assert_eq!(verdicts(&report, CheckId::Link), [Fail, Skip]);
    assert!(!report.passed);
}

#[test]
fn a_card_that_keeps_no_writes_fails() {
    let (rig, mut client) = start();
    rig.boards(|it| it.disk(ALPHA).state().drops_writes = true);
    let report = test_alpha(&mut client);
    assert_eq!(
        result(&report, CheckId::Dma).text,
        "what was written does not read back"
    );
    assert_eq!(verdicts(&report, CheckId::Disk), [Fail]);
}

#[test]
fn a_disk_that_goes_during_the_test_is_taken_back() {
    let (rig, mut client) = start();
    during(&rig, "disk, ", |it| {
        it.sleep(Duration::from_millis(100));
        it.disk(ALPHA).state().is_gone = true;
    });
    let report = test_alpha(&mut client);
    assert_eq!(verdicts(&report, CheckId::Disk), [Fail]);
    rig.boards(|it| it.disk(ALPHA).state().is_gone = false);
    rig.fake.sleep(Duration::from_secs(15));
    assert!(status::query(&mut client).unwrap().well);
}

#[test]
fn a_check_is_not_started_again_on_a_board_that_has_restarted() {
    let (rig, mut client) = start();
    during(&rig, "memory, ", |it| it.turn_on(ALPHA));
    let report = test_alpha(&mut client);
    assert_eq!(
        report.summary(),
        "alpha restarted or stopped answering during the check of its memory"
    );
    assert_eq!(report.checks.len(), 1);
}

#[test]
fn a_report_lists_what_it_lacks_and_replaces_no_file_unasked() {
    let (rig, mut client) = start();
    rig.power(GAMMA, false);
    let file = rig.path("report.tar.gz");
    let mut write = |overwrite| {
        let request = request!("output": file, "overwrite": overwrite, "skips_tests": true);
        bug_report::write(&mut client, request)
    };
    let report = stored(write(false));
    assert_eq!(fs::metadata(&file).unwrap().len(), report.bytes);
    assert!(report.contents.contains(&"beta/log.txt".into()));
    let missing = report.missing.join("\n");
    assert!(
        missing.contains("gamma/: gamma does not answer"),
        "{missing}"
    );
    assert!(
        missing.contains("alpha/device-tree.dtb: the board withholds"),
        "{missing}"
    );
    assert_fails(write(false), Code::AlreadyExists);

    rig.power(ALPHA, false);
    rig.power(BETA, false);
    assert_eq!(write(true).unwrap().contents, ["summary.txt"]);
}

#[test]
fn a_report_tests_no_further_board_after_one_has_crashed() {
    let (rig, mut client) = start();
    during(&rig, "memory, ", |it| it.turn_on(ALPHA));
    let request = request!("output": rig.path("report.tar.gz"));
    let report = bug_report::write(&mut client, request).unwrap();
    let of_tests = Vec::from_iter(report.contents.iter().filter(|it| it.contains("test")));
    assert_eq!(
        of_tests,
        [
            "alpha/test.json",
            "alpha/log-after-test.txt",
            "alpha/previous-log-after-test.txt"
        ]
    );
    assert!(
        report
            .missing
            .join("\n")
            .contains("gamma/test.json: it was not tested")
    );
}

#[test]
fn a_cancelled_report_leaves_no_file() {
    let (rig, mut client) = start();
    let files = || fs::read_dir(rig.fake.folder()).unwrap().count();
    let before = files();
    rig.cancel_at("memory, ");
    let request = request!("output": rig.path("report.tar.gz"));
    assert_fails(bug_report::write(&mut client, request), Code::Cancelled);
    assert_eq!(files(), before);
}
