//! Every refusal says what is wrong, and where.

use hearth_common::source::{Problem, Source};

use super::*;
use crate::progress::Progress;

/// A valid configuration with every kind of table and disk, one key a line.
const EVERYTHING: &str = "[cluster]; name = 'home'; console = 'all'; failover_timeout = '1s'; gateway = '10.7.0.254'
[[board]]; name = 'alpha'; address = '10.7.0.1/24'; memory = 1024; mac = '02:00:00:00:00:01'
[[board]]; name = 'beta'; address = '10.7.0.2/24'
[[witness]]; name = 'desk'
[[guest]]; name = 'db'; memory = 16; vcpus = 2; kernel = 'flat.bin'; initrd = 'initrd'; command_line = 'quiet'
board = 'alpha'; allowed = ['alpha', 'beta']; priority = 1; wanted = 'running'; stay = true; protect = 'memory'
failover_delay = '1s'; check = 'tcp:22'; check_startup = '1m'; check_interval = '1s'; check_failures = 2
[[guest.nic]]; mac = '02:00:00:00:00:02'; macs = 'any'; xdp = true; vlan = 2; trunk = false; address = '10.7.0.9/24'
[[guest.disk]]; image = 'initrd'; volume = 'data'; copies = 2; size = 2; read_only = false; raw = true
[[guest.disk]]; name = 'root'; image = 'initrd'; size = 2; overlay = 2; ephemeral = true
[[guest]]; name = 'nas'; memory = 128; firmware = 'initrd'
[[guest.disk]]; volume = 'nas'; template = 'base'; thin = true
[[guest.disk]]; iso = 'initrd'; volume = 'installer'; name = 'iso'; raw = true
[[group]]; name = 'app'; size = 2; memory = 16; kernel = 'flat.bin'; addresses = '10.7.0.21-10.7.0.29/24'
[[group.nic]]
[[group.disk]]; image = 'initrd'; ephemeral = true
[[group.disk]]; volume = 'root'; template = 'base'
[[service]]; name = 'www'; address = '10.7.0.50:80'; to = 'group:app'; http = '/'";

fn problems(folder: &TempDir, text: &str) -> Option<Vec<Problem>> {
    let source = Source {
        path: folder.path().join("cluster.toml"),
        text: text.into(),
    };
    crate::config::plan::plan(
        &source,
        Some("alpha"),
        &Lock::default(),
        Progress::default(),
    )
    .err()
}

#[test]
fn an_invalid_volume_name_is_named_whatever_the_volume_is_made_of() {
    for source in [
        "image = 'initrd'",
        "image = 'gone'",
        "iso = 'initrd'",
        "template = 'base'",
        "size = 1",
    ] {
        let lines =
            format!("memory = 16\nkernel = 'flat.bin'\n[[guest.disk]]\nvolume = 'Data'\n{source}");
        assert_eq!(
            guest_mistake(&lines),
            (7, "\"Data\" cannot be a volume's name".into())
        );
    }
}

#[test]
fn any_wrong_or_missing_value_gets_a_true_diagnostic() {
    let (folder, lines) = (folder(), Vec::from_iter(EVERYTHING.split([';', '\n'])));
    assert_eq!(problems(&folder, &lines.join("\n")), None);
    let long = format!("'{}'", "a".repeat(63));
    let values = [
        "'Data'",
        "''",
        "'é'",
        &long,
        "0",
        "-1",
        "3",
        "4000000000",
        "true",
        "[1]",
        "{}",
    ];
    for (at, line) in lines.iter().enumerate() {
        let Some((key, _)) = line.split_once('=') else {
            continue;
        };
        for changed in values
            .iter()
            .map(|it| format!("{key}= {it}"))
            .chain([String::new()])
        {
            let text = [&lines[..at], &[&changed], &lines[at + 1..]]
                .concat()
                .join("\n");
            let Some(found) = problems(&folder, &text) else {
                continue;
            };
            assert!(!found.is_empty(), "{line} -> {changed}");
            // A reader that gives up early would take the keys that it has not read for unknown ones.
            let is_false = |it: &Problem| it.message.contains("has no key") && !changed.is_empty();
            let is_vague = |it: &Problem| it.message.contains("has an invalid value");
            assert!(
                !found.iter().any(|it| is_false(it) || is_vague(it)),
                "{line} -> {changed}: {found:?}"
            );
        }
    }
}
