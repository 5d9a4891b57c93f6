//! Upgrades from 0.3.0. The disks are that release's own, and from their trial on the boards run today's code.

mod card;
mod earlier;
mod identity;
mod site;

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::ops::Range;
use std::process::Command;
use std::thread;
use std::time::Duration;

use cluster_proto::ids::{Index, StorageId, Term};
use cluster_proto::state::types::Wanted;
use cluster_proto::wire::codec::{Reader, Wire as _};
use hearth_client::upgrade::{DowntimeKind, UpgradePlan, UpgradeRequest, Upgraded, plan_upgrade};
use hearth_client::{Code, Result};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::rig::{ALPHA, BETA, BOARDS, GAMMA, request, stored};
use card::{BOARD_SECTION, HEAD_SECTION};
use site::{Fault, Tool, release_file, with_site};

/// Three boards with pools.
const POOLS: &str = "384702d";
/// Two boards with extents, and a witness.
const EXTENTS: &str = "384702d/state-5";
const WITNESS: usize = 2;
/// What is compared of each volume. All but a thin one are shorter.
const VOLUME_BYTES: usize = 4 << 20;

fn plan(tool: &Tool) -> Result<UpgradePlan> {
    plan_upgrade(&mut tool.client(), &UpgradeRequest::default(), tool)
}

/// Runs the command, and accepts its plan.
fn upgrade(tool: &Tool) -> Result<Upgraded> {
    let client = &mut tool.client();
    let plan = stored(Ok(plan_upgrade(client, &UpgradeRequest::default(), tool)?));
    match plan.report.complete {
        true => Ok(plan.report),
        false => plan.execute(client, tool),
    }
}

fn wait(seconds: u64) {
    with_site(|it| it.sleep(Duration::from_secs(seconds)));
}

fn downtime(plan: &UpgradePlan) -> Vec<(DowntimeKind, Option<&str>)> {
    let all = plan.report.boards.iter().flat_map(|it| &it.downtime);
    all.map(|it| (it.kind, it.guest.as_deref())).collect()
}

fn released_answer(site: &str, name: &str) -> Value {
    serde_json::from_slice(&fs::read(release_file(site, &format!("answers/{name}.json"))).unwrap())
        .unwrap()
}

/// Checks that the cluster has the guests that 0.3.0 had, and runs those that it ran. Returns the checksum of each copy
/// of a volume that 0.3.0 had, after checking those that it has recorded.
#[track_caller]
fn contents(site: &str) -> BTreeMap<String, String> {
    with_site(|it| {
        for guest in released_answer(site, "guest-list")["guests"]
            .as_array()
            .unwrap()
        {
            let (name, runs) = (
                guest["name"].as_str().unwrap(),
                guest["wanted"] == "running",
            );
            let wanted = it.boards.state(|state| {
                state
                    .guests()
                    .find(|it| it.2.name == name)
                    .map(|it| it.2.wanted)
            });
            assert_eq!(wanted.map(|it| it == Wanted::Running), Some(runs), "{name}");
            let has_started = it
                .boards
                .wait(Duration::from_secs(if runs { 60 } else { 0 }), |it| {
                    it.owner(name).is_some()
                });
            assert_eq!(has_started, runs, "{name}");
        }
        let (recorded, mut sums) = (
            fs::read_to_string(release_file(site, "SHA256SUMS")).unwrap(),
            BTreeMap::new(),
        );
        for (board, listed) in released_answer(site, "volume-list")["boards"]
            .as_array()
            .unwrap()
            .iter()
            .enumerate()
        {
            for volume in listed["volumes"].as_array().unwrap() {
                let name = volume["name"].as_str().unwrap();
                let bytes = it.boards.read(board, name, VOLUME_BYTES).unwrap();
                let sum = data_encoding::HEXLOWER.encode(&Sha256::digest(bytes));
                let line = recorded
                    .lines()
                    .find(|it| it.ends_with(&format!("  {name}.img")));
                assert!(
                    line.is_none_or(|it| it.starts_with(&sum)),
                    "{name} has changed"
                );
                sums.insert(format!("{}/{name}", BOARDS[board]), sum);
            }
        }
        sums
    })
}

#[track_caller]
fn assert_untouched(boards: usize) {
    with_site(|site| {
        assert!(site.runs_earlier_guests() && site.cluster.shutdown.is_none());
        for board in 0..boards {
            assert!(site.runs_earlier(board) && !site.has_kept(board));
            assert!(site.cards[board].spare_package().is_empty());
        }
    });
}

#[test]
fn the_guests_stop_once_and_return_with_their_volumes() {
    let tool = Tool::start(POOLS);
    let refused = tool.client().view().err().unwrap();
    assert!(refused.message.contains("`hearth upgrade`"), "{refused}");
    let planned = plan(&tool).unwrap();
    assert_eq!(downtime(&planned), [(DowntimeKind::ClusterRestart, None)]);
    assert!(planned.preview().destroys[0].starts_with("all guests shut down"));
    assert_untouched(3);

    let report = upgrade(&tool).unwrap();

    assert!(report.complete, "{report:?}");
    assert_eq!(report.upgraded, BOARDS);
    assert_eq!(with_site(|it| it.cluster.shutdowns), 1);
    assert_eq!(contents(POOLS).len(), 13);
    let again = plan(&tool).unwrap();
    assert!(again.report.complete, "{again:?}");
}

#[test]
fn a_trial_that_fails_on_one_board_takes_all_back() {
    let tool = Tool::start(POOLS);
    with_site(|it| it.hanging = Some(GAMMA));

    let report = upgrade(&tool).unwrap();

    assert!(!report.complete && report.upgraded.is_empty());
    assert!(
        report.done.starts_with("gamma came back with 0.3.0"),
        "{report:?}"
    );
    assert_untouched(3);
    with_site(|it| it.hanging = None);
    assert!(upgrade(&tool).unwrap().complete);
    contents(POOLS);
}

#[test]
fn a_late_board_that_fails_its_trial_leaves_the_cluster_running() {
    let tool = Tool::start(POOLS);
    with_site(|it| it.turn_off(GAMMA));
    upgrade(&tool).unwrap();
    with_site(|it| {
        it.hanging = Some(GAMMA);
        it.turn_on(GAMMA);
    });
    wait(10);

    let report = upgrade(&tool).unwrap();

    assert!(!report.complete && report.next.is_empty(), "{report:?}");
    assert!(tool.client().view().unwrap().leader.is_some());
}

#[test]
fn an_absent_voter_is_left_out_and_upgraded_when_it_returns() {
    let tool = Tool::start(POOLS);
    let with_all = plan(&tool).unwrap();
    with_site(|it| it.turn_off(BETA));
    let error = with_all.execute(&mut tool.client(), &tool).unwrap_err();
    assert_eq!(error.code, Code::StalePlan, "{error}");
    assert!(downtime(&plan(&tool).unwrap()).contains(&(DowntimeKind::Reform, None)));

    let report = upgrade(&tool).unwrap();
    assert_eq!(
        (report.complete, &report.upgraded[..]),
        (false, &["alpha".into(), "gamma".into()][..])
    );
    assert!(report.next[0].starts_with("beta is left out"), "{report:?}");

    let era = tool.client().view().unwrap().era;
    with_site(|it| it.turn_on(BETA));
    wait(10);
    assert!(!with_site(|it| it.runs_earlier_guests()));
    let epochs = || {
        with_site(|it| {
            it.boards
                .state(|state| Vec::from_iter(state.guests().map(|it| it.1)))
        })
    };
    let before = epochs();
    assert_eq!(downtime(&plan(&tool).unwrap()), []);
    let report = upgrade(&tool).unwrap();
    assert_eq!(
        (report.complete, &report.upgraded[..]),
        (true, &["beta".into()][..])
    );
    assert_eq!((tool.client().view().unwrap().era, epochs()), (era, before));
    assert_eq!(with_site(|it| it.cluster.shutdowns), 1);
    contents(POOLS);
}

#[test]
fn a_witness_of_0_3_0_is_named_and_waited_for() {
    let tool = Tool::start(EXTENTS);
    let steps = plan(&tool).unwrap().preview().steps.join("\n");
    assert!(
        steps.contains("restart the witness desk with this tool"),
        "{steps}"
    );

    let report = upgrade(&tool).unwrap();
    assert!(
        !report.complete && report.done.contains("`hearth witness desk`"),
        "{report:?}"
    );

    with_site(|it| it.turn_off(WITNESS));
    assert_eq!(
        downtime(&plan(&tool).unwrap()),
        [(DowntimeKind::Reform, None)]
    );
    assert_eq!(upgrade(&tool).unwrap().upgraded, ["alpha", "beta"]);
    contents(EXTENTS);
}

#[test]
fn what_would_be_lost_or_could_not_end_is_refused() {
    let tool = Tool::start(POOLS);
    let refusal = |text: &str| {
        let error = plan(&tool).unwrap_err();
        assert!(
            error.message.contains(text) && error.message.ends_with("Nothing was changed"),
            "{error}"
        );
    };
    let only_beta = plan_upgrade(&mut tool.client(), request!("board": "beta"), &tool);
    assert_eq!(only_beta.unwrap_err().code, Code::InvalidRequest);

    with_site(|it| it.cluster.disk = (1, Some(1)));
    refusal(
        "the extents on the disk of alpha cannot be converted in place: that needs 45 MiB free in one piece",
    );

    let configuration = fs::read_to_string(tool.path("cluster.toml")).unwrap();
    with_site(|it| it.cluster.disk = (0, None));
    fs::write(
        tool.path("cluster.toml"),
        configuration.replace("name = \"rom\"", "name = \"other\""),
    )
    .unwrap();
    refusal("no voter has a journal that works");
    fs::write(tool.path("cluster.toml"), &configuration).unwrap();

    with_site(|it| it.cluster.disk = (2, None));
    assert_untouched(3);
    with_site(|it| [BETA, GAMMA].map(|board| it.turn_off(board)));
    refusal("the cluster state may be only on beta and gamma");
}

/// Changes the state that the boards of 0.3.0 show, for what no stored site has. See [`card::Card::edit_items`].
fn edit_state(edit: impl Fn(u8, u16, &mut Vec<u8>)) {
    with_site(|site| {
        for board in 0..site.cards.len() {
            site.cards[board].edit_items(&edit);
            site.turn_on(board);
        }
    });
    wait(2);
}

#[test]
fn the_plan_names_the_kubernetes_operator_if_that_manages_a_guest() {
    /// The items with the guests' options, which begin with their addresses, `prefer_apart`, and their manager.
    const OPTIONS: Range<u16> = 0x8052..0x9000;
    const PLAIN: [u8; 4] = [0; 4];
    const OF_KUBERNETES: [u8; 4] = [0, 0, 0, 4];
    let tool = Tool::start(POOLS);
    let names_operator = || {
        let steps = plan(&tool).unwrap().preview().steps.join("\n");
        steps.contains("replace this cluster's Kubernetes operator")
    };
    assert!(!names_operator());

    edit_state(|section, item, bytes| {
        if section == HEAD_SECTION && OPTIONS.contains(&item) && bytes.starts_with(&PLAIN) {
            bytes[..PLAIN.len()].copy_from_slice(&OF_KUBERNETES);
        }
    });

    assert!(names_operator());
}

#[test]
fn an_upgrade_without_the_sole_voter_is_refused() {
    /// A voter's board and storage ID.
    const VOTER_BYTES: usize = 1 + size_of::<StorageId>();
    let tool = Tool::start(EXTENTS);
    // Without their witness, only the first of two boards votes.
    let configuration = fs::read_to_string(tool.path("cluster.toml")).unwrap();
    let witness = "[[witness]]\nname = \"desk\"\naddress = \"10.7.0.9/24\"\n";
    fs::write(
        tool.path("cluster.toml"),
        configuration.replace(witness, ""),
    )
    .unwrap();
    edit_state(|section, item, bytes| match (section, usize::from(item)) {
        (HEAD_SECTION, 0) => {
            let mut from = Reader::new(bytes);
            Index::get(&mut from).unwrap();
            Term::get(&mut from).unwrap();
            let count = bytes.len() - from.left();
            assert_eq!(bytes[count..][..2], [3, ALPHA as u8]);
            bytes[count] = 1;
            let second = count + 1 + VOTER_BYTES;
            bytes.drain(second..second + 2 * VOTER_BYTES);
        }
        (BOARD_SECTION, BETA) => {
            // Its name is followed by whether it votes.
            assert!(bytes.starts_with(b"\x04\0beta\x01"));
            bytes[6] = 0;
        }
        (BOARD_SECTION, WITNESS) => bytes.clear(),
        _ => {}
    });
    with_site(|it| it.turn_off(WITNESS));
    assert_eq!(
        downtime(&plan(&tool).unwrap()),
        [(DowntimeKind::ClusterRestart, None)]
    );

    with_site(|it| it.turn_off(ALPHA));
    let error = plan(&tool).unwrap_err();

    let why = "the cluster state may be only on alpha, which does not answer";
    assert!(error.message.contains(why), "{error}");
    assert!(error.message.ends_with("Nothing was changed"), "{error}");
}

#[test]
fn the_plan_names_a_guest_whose_image_is_only_in_memory() {
    let tool = Tool::start(POOLS);
    fs::write(tool.path("web.bin"), "another kernel than the cluster has").unwrap();
    let lost_image = (DowntimeKind::ImageLoss, Some("web"));
    assert!(!downtime(&plan(&tool).unwrap()).contains(&lost_image));
    with_site(|it| it.cluster.lacks_images = true);
    assert!(downtime(&plan(&tool).unwrap()).contains(&lost_image));
}

/// Upgrades a site, whose witness is off, with a fault after that write. Returns the writes of the first run, and the
/// volumes at the end.
fn upgrade_despite(site: &str, fault: Option<(usize, Fault)>) -> (usize, String) {
    let tool = Tool::start(site);
    if site == EXTENTS {
        with_site(|it| it.turn_off(WITNESS));
    }
    if let Some((write, fault)) = fault {
        with_site(|it| it.fail_after(write, fault));
    }
    let first = upgrade(&tool);
    let writes = with_site(|it| it.writes());
    println!("the first run has ended with {first:?}");
    if fault.is_some() {
        // This is enough for halted boards to wake.
        wait(10);
        if !has_returned(&tool) {
            let second = upgrade(&tool).unwrap();
            assert!(!second.upgraded.is_empty(), "{second:?}");
        }
    }
    assert!(has_returned(&tool));
    (writes, format!("{:?}", contents(site)))
}

/// Whether all boards have kept the image, and are in one cluster.
fn has_returned(tool: &Tool) -> bool {
    tool.client().view().is_ok_and(|view| {
        let mut hosts = view.state.boards().filter(|it| !it.1.witness);
        let is_in = |board| view.state.tenure(board).0 != 0 && view.answers(board);
        view.leader.is_some()
            && hosts.all(|it| is_in(it.0) && with_site(|site| site.has_kept(it.0.at())))
    })
}

/// Has `fault` follow every `stride`th write, and checks that one more run of the command finishes the upgrade.
fn sweep(site: &str, fault: Fault, stride: usize) {
    const CASE: &str = "HEARTH_FAULT_AFTER";
    if let Ok(case) = env::var(CASE) {
        let (write, expected) = case.split_once(' ').unwrap();
        return assert_eq!(
            upgrade_despite(site, Some((write.parse().unwrap(), fault))).1,
            expected
        );
    }
    let (writes, expected) = upgrade_despite(site, None);
    assert!(writes >= 20, "{writes}");
    println!("an upgrade has {writes} writes");
    for write in (1..=writes).step_by(stride) {
        // The rig never frees a board, so each case runs this test in a process of its own.
        let mut test = Command::new(env::current_exe().unwrap());
        test.args(["--exact", thread::current().name().unwrap()]);
        let output = test
            .env(CASE, format!("{write} {expected}"))
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            printed.contains("ok. 1 passed"),
            "{fault:?} after write {write}: {printed}"
        );
    }
}

#[test]
fn a_power_cut_after_some_writes_loses_nothing() {
    sweep(EXTENTS, Fault::PowerCut, 5);
}

mod after_every_write {
    use super::*;

    #[test]
    fn a_power_cut_loses_nothing() {
        sweep(POOLS, Fault::PowerCut, 1);
    }

    #[test]
    fn a_power_cut_loses_nothing_on_extents_with_a_voter_away() {
        sweep(EXTENTS, Fault::PowerCut, 1);
    }

    #[test]
    fn the_reset_of_one_board_loses_nothing() {
        sweep(POOLS, Fault::BoardReset, 1);
    }

    #[test]
    fn ctrl_c_loses_nothing() {
        sweep(POOLS, Fault::CtrlC, 1);
    }

    #[test]
    fn a_killed_tool_loses_nothing() {
        sweep(POOLS, Fault::KilledTool, 1);
    }
}
