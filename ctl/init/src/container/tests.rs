use std::time::Duration;

use hearth_init_protocol::image::HealthCheck;
use hearth_init_protocol::stream::{Command, Health};
use proptest::prelude::*;
use serde_json::{Value, from_value, json};

use super::health::Verdict;
use super::spec::{Spec, signal_number};
use super::user::User;

fn spec(settings: Value) -> Spec {
    let image = json!({
        "entrypoint": ["entry"], "command": ["cmd"], "env": ["A=x=y", "B=image", "C=image"], "user": "app",
        "volumes": ["data/"],
    });
    Spec::new(from_value(image).unwrap(), &from_value(settings).unwrap()).unwrap()
}

#[test]
fn settings_replace_entrypoint_and_command_as_in_docker() {
    for (settings, expected) in [
        (json!({}), "entry cmd"),
        (json!({"command": ["own"]}), "entry own"),
        (json!({"entrypoint": ["own"]}), "own"),
        (json!({"entrypoint": [""], "command": ["own"]}), "own"),
    ] {
        assert_eq!(spec(settings).entrypoint.arguments.join(" "), expected);
    }
}

#[test]
fn commands_inherit_the_merged_settings() {
    let spec = spec(
        json!({"secrets": {"B": "file", "C": "file"}, "env": {"C": "own"}, "volumes": ["/data", "/b"]}),
    );
    assert_eq!(spec.volumes, ["/b", "/data"]);
    let program = spec.program_for(Command {
        env: vec!["D=exec".into()],
        ..Command::default()
    });
    assert_eq!(
        ["A", "B", "C", "D"].map(|it| &*program.env[it]),
        ["x=y", "file", "own", "exec"]
    );
    assert_eq!([program.user, program.workdir], ["app", "/"]);
}

#[test]
fn stop_signals_are_read_by_name_or_number() {
    let valid = ["", "SIGQUIT", "winch", "2", "SIGRTMIN+3", "RTMAX"];
    assert_eq!(valid.map(signal_number), [15, 3, 28, 2, 37, 64].map(Some));
    assert_eq!(
        ["SIG", "0", "65", "RTMAX+2147483647"].map(signal_number),
        [None; 4]
    );
}

#[test]
fn users_get_groups_and_home_from_the_image() {
    let passwd = "root:x:0:0::/root:/bin/sh\nbroken\napp:x:70:71::/srv:/bin/sh\n";
    let parse = |text| {
        User::parse(
            text,
            passwd,
            "app:x:71:app\nssl:x:9:other,app\nempty:x:5:\n",
        )
    };
    for (text, uid, groups, home) in [
        ("", 0, vec![0], "/root"),
        ("app", 70, vec![71, 9], "/srv"),
        ("70", 70, vec![71, 9], "/srv"),
        ("app:empty", 70, vec![5], "/srv"),
        ("1000", 1000, vec![0], "/"),
        ("1000:1000", 1000, vec![1000], "/"),
    ] {
        assert_eq!(
            parse(text).unwrap(),
            User {
                uid,
                gid: groups[0],
                groups,
                home: home.into()
            }
        );
    }
    for text in ["nobody", "app:none", "4294967295"] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn health_follows_start_period_and_retries() {
    use Health::{Healthy, Starting, Unhealthy};
    let check = HealthCheck {
        command: Vec::new(),
        interval_ms: 10_000,
        timeout_ms: 1,
        start_period_ms: 60_000,
        retries: 2,
    };
    let history = |runs: [(u64, bool); 4]| {
        let mut verdict = Verdict::new();
        runs.map(|(seconds, has_passed)| {
            verdict.record(&check, has_passed, Duration::from_secs(seconds));
            verdict.health
        })
    };
    assert_eq!(
        history([(2, false), (78, false), (80, false), (90, true)]),
        [Starting, Starting, Unhealthy, Healthy]
    );
    assert_eq!(
        history([(2, false), (4, true), (14, false), (24, false)]),
        [Starting, Healthy, Healthy, Unhealthy]
    );
}

proptest! {
    #[test]
    fn any_user_database_gives_valid_ids(text in "[a1:]{0,3}", database in "((a|1|é|4294967295|)[::,\n]){0,30}") {
        if let Ok(user) = User::parse(&text, &database, &database) {
            prop_assert!(user.uid != u32::MAX && !user.groups.contains(&u32::MAX) && user.groups.contains(&user.gid));
        }
    }
}
