//! The alert rules in `ctl/monitoring/`, evaluated on what `hearth metrics` really prints.

use std::fs;
use std::path::Path;
use std::process::Command;

use cluster_proto::ids::Micros;
use cluster_proto::service::alerts::Kind;
use serde_json::json;

use super::boards::Boards;
use super::{NAMES, THREE};

/// Checks which alerts fire once the cluster's present metrics have lasted for an hour.
#[track_caller]
fn assert_firing(boards: &Boards, alerts: &[&str]) {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = boards.says(0, &["metrics"]);
    let samples = page.lines().filter(|it| it.starts_with("hearth_"));
    let series = samples.chain(["up{job=\"hearth\"} 1"]).map(|line| {
        let (series, value) = line.rsplit_once(' ').unwrap();
        json!({ "series": series, "values": format!("{value}+0x60") })
    });
    let expected = alerts
        .iter()
        .map(|it| json!({ "labels": format!("{{alertname=\"{it}\"}}"), "value": 1 }));
    let test = json!({
        "rule_files": [project.join("ctl/monitoring/alerts.yml")],
        "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{
                "expr": "group by (alertname) (ALERTS{alertstate=\"firing\"})",
                "eval_time": "1h",
                "exp_samples": expected.collect::<Vec<_>>(),
            }],
        }],
    });
    let file = boards.path("test.yml");
    fs::write(&file, test.to_string()).unwrap();
    let mut promtool = Command::new(project.join(".guests/promtool"));
    let output = promtool.args(["test", "rules"]).arg(file).output();
    let output = output.expect("promtool, which `scripts/setup metrics` installs");
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}{page}",
        String::from_utf8_lossy(&text)
    );
}

#[test]
fn alerts_follow_the_status() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    assert_firing(&boards, &[]);

    boards.says(0, &["disarm"]);
    boards.heat(85_000);
    boards.full(Some(3));
    boards.consoles(|it| {
        it.alerts
            .raise(Kind::Journal, Micros(1), format_args!("it has failed"))
    });
    boards.eventually(&["status"], |it| it["disarmed"] == true);
    assert_firing(
        &boards,
        &[
            "HearthDisarmed",
            "HearthBoardHot",
            "HearthBoardUnderpowered",
            "HearthOverlayFull",
            "HearthBoardFailure",
        ],
    );
}

#[test]
fn an_overdue_backup_raises_an_alert_and_holds_up_no_upgrade_or_drain() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    boards.well();
    let backed_up = format!("{THREE}[backup]\nrepository = 'repository'\n");
    fs::write(boards.path("cluster.toml"), backed_up).unwrap();
    let status = boards.eventually(&["status"], |it| it["well"] == false);
    assert_eq!(status["trouble_ids"], json!(vec!["backup_overdue"; 3]));
    assert_firing(&boards, &["HearthBackupOverdue"]);

    // It gets past its checks, and as far as finding that these boards have no SD card.
    let upgrade = boards.says(
        3,
        &[
            "upgrade",
            "--image",
            &super::upgrade::image(&boards),
            "--yes",
        ],
    );
    assert!(upgrade.contains("over the network"), "{upgrade}");
    boards.says(0, &["drain", "alpha", "--wait"]);
}
