//! The self-test of booted boards, and what the archive for a bug report must not contain.

use std::fs;
use std::process::Command;

use hearth_client::boards::self_test::{CheckId, CheckVerdict, SelfTestReport};
use hearth_client::bug_report::BugReport;
use hearth_client::status::ClusterStatus;
use system::campaign::some;
use system::{Cluster, Guest, Package, paths, saw};

/// Versions of the GIC, and cores. A GICv2 for one core does not tell that core's number.
const MACHINES: [(u8, usize); 3] = [(2, 1), (2, 2), (3, 2)];
const SEEDS: [&str; 2] = ["rng-seed", "kaslr-seed"];
/// On the guest's command line, and so in its memory.
const IN_GUEST_MEMORY: &str = "only-the-guest-knows";
const ON_GUEST_CONSOLE: &str = "COUNT ";
const IN_CONFIGURATION: &str = "a-password";

fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    haystack.windows(needle.len()).any(|it| it == needle)
}

/// The names of a flattened tree's properties. It fails if any byte of the tree is unaccounted for.
fn property_names(tree: &[u8]) -> Vec<String> {
    let word = |at: usize| u32::from_be_bytes(tree[at..at + 4].try_into().unwrap()) as usize;
    let string = |at: usize| tree[at..].split(|it| *it == 0).next().unwrap();
    let (mut at, strings, mut names) = (word(8), word(12), Vec::new());
    assert_eq!([word(4), strings + word(32)], [tree.len(); 2]);
    loop {
        at += match word(at) {
            1 => 4 + (string(at + 4).len() + 1).next_multiple_of(4),
            2 | 4 => 4,
            3 => {
                names.push(String::from_utf8_lossy(string(strings + word(at + 8))).into());
                12 + word(at + 4).next_multiple_of(4)
            }
            9 => break,
            other => panic!("token {other:#x} at {at}"),
        };
    }
    assert!(tree[at + 4..strings].iter().all(|it| *it == 0));
    names
}

#[test]
fn boards_pass_their_test_and_the_report_has_no_secret() {
    for &(gic, cores) in some(&MACHINES, 1) {
        test_and_report(&format!("diagnostics_{gic}_{cores}"), gic, cores);
    }
}

fn test_and_report(test: &str, gic: u8, cores: usize) {
    let guest = Guest::bare_metal("count", 1)
        .memory(16)
        .with(&format!("ticks=0 mib=1 kib=4 {IN_GUEST_MEMORY}=1"))
        .key(&format!(
            "check = 'http:80/?token={IN_CONFIGURATION}'\ncheck_startup = '1h'"
        ))
        .nic();
    let tables = format!(
        "smp = {cores}\nmemory = 192\ndisk_size = '64M'\n\
         [backup]\nrepository = 'backups/{IN_CONFIGURATION}'\npassword_file = 'backup.key'\n"
    );
    let package = Package::of([guest])
        .on(&["alpha", "beta"])
        .encrypted()
        .in_lab(&tables);
    // An earlier run may have left its disks and its token.
    let _ = fs::remove_dir_all(paths::results().join(test));
    let cluster = Cluster::new(test, &package);
    let image = format!("--image={}", paths::image().display());
    let gic = format!("--gic={gic}");
    cluster.good(&["lab", "up", "cluster.toml", "--folder=lab", &image, &gic]);
    cluster.good(&[
        "drill",
        "until",
        "count",
        "--running",
        "--members=2",
        "--timeout=90s",
    ]);
    let owner = cluster.owner("count");
    cluster.wait_for_line(owner, ON_GUEST_CONSOLE);
    let token = cluster.good(&["token", "create", "anna", "--role=admin"]);

    let printed = cluster.good(&["board", "test", "alpha"]);
    assert!(printed.contains("\npass  core 0 "), "{printed}");
    let report: BugReport = cluster.query(&["report"]);
    assert_eq!(report.missing, [""; 0]);
    let unpack = |member: &str| {
        let mut tar = Command::new("tar");
        tar.arg("-xzOf").arg(cluster.folder().join(&report.file));
        let output = tar.arg(format!("hearth-report/{member}")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    for board in ["alpha", "beta"] {
        let results: SelfTestReport =
            serde_json::from_slice(&unpack(&format!("{board}/test.json"))).unwrap();
        let ran = results
            .checks
            .iter()
            .filter(|it| it.verdict != CheckVerdict::Skip);
        let ran = Vec::from_iter(ran.map(|it| it.check.as_str())).join(" ");
        assert_eq!(
            ran,
            format!(
                "memory {}guest cipher dma disk link alerts",
                "core ".repeat(cores)
            )
        );
        assert!(results.passed, "{results:#?}");
        let guest = results
            .checks
            .iter()
            .find(|it| it.check == CheckId::Guest)
            .unwrap();
        assert!(guest.figures["hypercall_ns"] > 0.0, "{guest}");
        assert!(contains(&unpack(&format!("{board}/log.txt")), b"] Hearth "));

        let tree = unpack(&format!("{board}/device-tree.dtb"));
        let names = property_names(&tree);
        assert!(names.contains(&"stdout-path".into()));
        for name in SEEDS {
            // The name that remains among the strings proves that the loader gave this seed.
            assert!(
                contains(&tree, name.as_bytes()) && !names.contains(&name.into()),
                "{name}"
            );
        }
    }
    let status: ClusterStatus = serde_json::from_slice(&unpack("status.json")).unwrap();
    assert_eq!(status.guests[0].name, "count");

    let key = fs::read_to_string(cluster.folder().join("cluster.key")).unwrap();
    let raw_key =
        Vec::from_iter((0..32).map(|at| u8::from_str_radix(&key[2 * at..][..2], 16).unwrap()));
    let everything = unpack("");
    assert!(!contains(&everything, &raw_key));
    for secret in [
        key.trim(),
        token.trim(),
        IN_GUEST_MEMORY,
        ON_GUEST_CONSOLE,
        IN_CONFIGURATION,
    ] {
        assert!(
            !contains(&everything, secret.as_bytes()),
            "the archive has {secret}"
        );
    }
    let log = cluster.log(owner);
    assert_eq!(log.matches("guest count starts").count(), 1, "{log}");
    // The guest checks its own memory before each line.
    let next = cluster.numbers(owner, ON_GUEST_CONSOLE).last().unwrap() + 2;
    cluster.wait_for_line(owner, &format!("{ON_GUEST_CONSOLE}{next}"));
    saw!(
        test,
        "{} files in {} bytes",
        report.contents.len(),
        report.bytes
    );
}
