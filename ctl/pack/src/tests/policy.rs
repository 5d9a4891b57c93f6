//! `failover_delay`, `check` and `rejoin_grace`.

use cluster_proto::ids::Span;
use cluster_proto::state::types::GuestCheck;

use super::*;
use crate::config::guest::policy::{probe, probe_text};

/// Two boards and a guest, whose further `lines` begin at line 7.
fn cluster(settings: &str, lines: &str) -> String {
    let boards = "board = [{ name = 'alpha', address = '10.7.0.1/24' }, { name = 'beta', address = '10.7.0.2/24' }]";
    let guest = "[[guest]]\nname = 'web'\nmemory = 16\nkernel = 'flat.bin'";
    format!("cluster = {{ name = 'home'{settings} }}\n{boards}\n{guest}\n{lines}\n")
}

fn planned(text: &str) -> Plan {
    let folder = folder();
    pack(&folder, text, Some("alpha")).unwrap();
    whole(&folder.path().join("cluster.toml")).unwrap().0
}

#[test]
fn the_settings_reach_the_first_cluster_state_and_a_groups_members() {
    let keys = "failover_delay = '1.5s'\ncheck = 'http:/up'\ncheck_startup = '5m'\ncheck_interval = '2s'\n\
                check_failures = 7\nnic = [{ vlan = 2 }]";
    let group = "[[group]]\nname = 'app'\nsize = 2\nmemory = 16\nkernel = 'flat.bin'";
    let plan = planned(&cluster(
        ", rejoin_grace = 0",
        &format!("{keys}\n{group}\n{keys}"),
    ));
    let state = plan.first_cluster_state().unwrap();
    assert_eq!((state.rejoin_grace(), state.guests().count()), (Span(0), 4));
    let check = GuestCheck {
        probe: probe("http:80/up").unwrap(),
        startup_s: 300,
        interval_s: 2,
        failures: 7,
    };
    for (id, ..) in state.guests() {
        assert_eq!(
            (state.failover_delay(id), state.guest_check(id)),
            (Span::millis(1_500), Some(&check))
        );
    }
}

#[test]
fn defaults_that_are_written_out_leave_the_package_as_it_is() {
    let explicit = planned(&cluster(", rejoin_grace = '15s'", "failover_delay = '0s'"));
    assert_eq!(
        explicit.manifest(None),
        planned(&cluster("", "")).manifest(None)
    );
}

#[test]
fn mistakes_are_refused_with_their_line() {
    for (lines, message) in [
        ("failover_delay = 10", "a time with its unit"),
        ("failover_delay = '11m'", "out of range"),
        ("check = 'tcp:22'", "needs a NIC"),
        ("check = 'agent'", "needs a port for the guest agent"),
        ("check = 'container'", "only for container guests"),
        ("check = 22", "is not a check"),
        ("check = 'tcp:0'", "is not a check"),
        ("check = 'http://web/up'", "not a URL"),
        ("check = 'http:/a b'", "is not a path"),
        ("check_failures = 2", "cannot have `check_failures`"),
        (
            "check_interval = '0s'\ncheck = 'agent'\nagent = true",
            "out of range",
        ),
    ] {
        let mut found = mistakes(&cluster("", lines));
        // The other mistake is that no board was chosen.
        found.retain(|it| it.0.is_some());
        assert!(
            matches!(&found[..], [(Some(7), text)] if text.contains(message)),
            "{lines}: {found:?}"
        );
    }
}

#[test]
fn a_single_board_says_what_it_cannot_do() {
    let guest = "memory = 16\nkernel = 'flat.bin'";
    assert_eq!(
        guest_mistake(&format!("{guest}\ncheck = 'tcp:22'")),
        (6, "a standalone board runs no `check`".into())
    );
    let text =
        format!("cluster.name = 'home'\n[[guest]]\nname = 'web'\n{guest}\nfailover_delay = '10s'");
    assert!(
        pack(&folder(), &text, None).unwrap().notes()[0].contains("no effect on a single board")
    );
}

#[test]
fn one_setting_makes_a_single_board_a_cluster() {
    let text = |setting: &str, boards: &str| {
        format!("cluster = {{ name = 'home', standalone = {setting} }}\nboard = [{boards}]\n")
    };
    let (alpha, beta) = (
        "{ name = 'alpha', address = '10.7.0.1/24' }",
        "{ name = 'beta', address = '10.7.0.2/24' }",
    );
    assert!(pack(&folder(), &text("false", alpha), None).is_ok());
    let cases = [
        (
            text("false", "{ name = 'alpha' }"),
            "a cluster's board needs an address",
        ),
        (
            text("true", &format!("{alpha}, {beta}")),
            "only a single board can be standalone",
        ),
    ];
    for (text, message) in cases {
        assert!(mistakes(&text).iter().any(|it| it.1 == message), "{text}");
    }
}

#[test]
fn turning_spectre_mitigations_off_is_a_setting_that_boards_report() {
    let [default, on, off] = [
        "",
        ", spectre_mitigations = true",
        ", spectre_mitigations = false",
    ]
    .map(|setting| planned(&cluster(setting, "")));
    let digest = |plan: &Plan| plan.settings_digest(cluster_proto::ids::BoardId(0));
    assert!(default.settings.spectre_mitigations);
    assert!(!off.settings.spectre_mitigations);
    assert_eq!(digest(&default), digest(&on));
    assert_ne!(digest(&default), digest(&off));
    assert_eq!(default.manifest(None), off.manifest(None));
}

#[test]
fn probes_are_printed_as_they_are_parsed() {
    for text in ["tcp:22", "http:8080/a:b?c=/d", "agent"] {
        assert_eq!(probe_text(&probe(text).unwrap()), text);
    }
    assert!(probe("none").unwrap_err().contains("leave `check` out"));
    assert_eq!(probe("http"), probe("http:80/"));
    assert_eq!(probe("http:8080"), probe("http:8080/"));
}
