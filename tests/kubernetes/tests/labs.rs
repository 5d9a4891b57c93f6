//! What only booted boards show: the how-to, and a guest with firmware.

use std::fs;

use kubernetes::{ControlPlane, Fleet, Process, results};
use serde_json::json;
use system::cluster::BOARDS;
use system::console::Console;
use system::pages::follow;
use system::uefi::{self, path_option};
use system::{Cluster, Package, paths};

const VARIABLE: &str = "/sys/firmware/efi/efivars/Hearth-cfc8fc79-be2e-4ddc-97f0-9f98bfe298a0";
const MOUNT: &str =
    "mount -t efivarfs none /sys/firmware/efi/efivars && mount -t vfat /dev/vda1 /data";
/// The serial number has cloud-init's instance ID and host name.
const READ_IDENTITY: &str =
    "cat /sys/class/dmi/id/product_uuid /sys/class/dmi/id/product_serial /sys/class/net/e*/address";

/// A site whose boards are a lab's, and its operator. That ends first.
struct LabSite {
    _operator: Process,
    cluster: Cluster,
}

impl LabSite {
    /// Boots three boards, and adds them to a fleet that shares one backup repository. `earlier` is
    /// a site that the test has already.
    fn start(fleet: &mut Fleet, name: &str, earlier: Option<&Self>) -> Self {
        let test = format!("kubernetes_{name}");
        let _ = fs::remove_dir_all(paths::results().join(&test));
        let package = Package::default()
            .on(&BOARDS)
            .in_lab("smp = 1\nmemory = 512\ndisk_size = '1G'\n");
        let cluster = match earlier {
            Some(earlier) => earlier.cluster.sibling(&test, &package),
            None => Cluster::new(&test, &package),
        };
        let backup = format!(
            "[backup]\nrepository = {:?}\npassword_file = {:?}\nschedule = 'manual'\n",
            fleet.folder.join("backups"),
            fleet.folder.join("backup.key")
        );
        let configuration = package.configuration().replacen("tests", name, 1) + &backup;
        fs::write(cluster.folder().join("cluster.toml"), configuration).unwrap();
        cluster.good(&[
            "up",
            "cluster.toml",
            "--folder=lab",
            &path_option("image", &paths::image()),
        ]);

        fleet.values["sites"][name] = json!({});
        fleet.install();
        let kubeconfig = cluster.folder().join("kubeconfig");
        fleet
            .api
            .write_kubeconfig(&format!("site {name}"), &kubeconfig);
        let mut operator = fleet.program(cluster.folder());
        operator.args(["site", name, "--lab", cluster.lab()]);
        let log = fleet.folder.join(format!("{name}.log"));
        Self {
            _operator: Process::start(&mut operator, &log),
            cluster,
        }
    }
}

#[test]
fn the_guide_leads_from_two_labs_to_a_guest_at_each() {
    let api = ControlPlane::new(&results("guide"));
    let prelude = format!(
        r#"export KUBECONFIG={:?}
        unset HEARTH_LAB XDG_CACHE_HOME
        trap 'kill $(jobs -p) 2>/dev/null || true' EXIT"#,
        api.kubeconfig()
    );
    follow("kubernetes", "docs/how-to/kubernetes.md", &prelude);
}

#[test]
fn a_guest_from_a_disk_image_is_the_same_machine_at_its_new_site() {
    let mut fleet = Fleet::new("firmware", &[]);
    let first = LabSite::start(&mut fleet, "narvik", None);
    let second = LabSite::start(&mut fleet, "tromso", Some(&first));
    let (narvik, tromso) = (&first.cluster, &second.cluster);
    fleet.values["userDataSecrets"] = json!(["till"]);
    fleet.api.install(&fleet.values);
    for site in ["narvik", "tromso"] {
        let namespace = format!("--namespace=hearth-site-{site}");
        let data = "--from-literal=userdata=#cloud-config\ntimezone: Europe/Oslo\n";
        let create = ["create", "secret", "generic", "till", data, &namespace];
        fleet.api.try_kubectl(&create, "").unwrap();
    }
    let _placer = fleet.start_placer(&[]);
    let image = fleet
        .images
        .add("disk", &fs::read(uefi::small_disk()).unwrap());
    let template = json!({
        "memory": "256Mi",
        "kernel": null,
        "cloud": { "userDataSecretRef": { "name": "till" } },
        "nics": [{ "address": "10.7.0.21/24" }],
        "disks": [{ "name": "root", "image": image, "size": "64Mi", "copies": 2 }],
    });
    let spec = json!({ "site": "narvik", "rollout": { "settleSeconds": 0 } });
    let mut guest = fleet.guest("till", &spec, &template);
    fleet.apply(&guest);
    fleet.expect("guest till", "True Running: at narvik");
    let mut shell = Console::of_shell(narvik, "till");
    let identity = shell.run(narvik, READ_IDENTITY);
    assert!(identity.contains("h=till"), "{identity}");
    // Only an orderly shutdown writes the note out.
    shell.run(
        narvik,
        &format!(r"{MOUNT} && echo sales >/data/note && printf '\7\0\0\0kept' >{VARIABLE}"),
    );

    guest["spec"]["site"] = "tromso".into();
    fleet.apply(&guest);
    fleet.expect("guest till", "True Running: at tromso");
    let mut shell = Console::of_shell(tromso, "till");
    assert_eq!(shell.run(tromso, READ_IDENTITY), identity);
    assert_eq!(
        shell.run(tromso, &format!("{MOUNT} && cat /data/note")),
        "sales"
    );
    assert_eq!(
        shell.run(tromso, &format!("cat {VARIABLE} | tail -c +5")),
        "kept"
    );
    shell.run(tromso, "grep -q Europe/Oslo /dev/vdb");
    let objects = fleet
        .api
        .kubectl("get hearth,events --all-namespaces --output=yaml");
    assert!(!objects.contains("Europe/Oslo"), "{objects}");
    fleet
        .api
        .kubectl("wait placement till --namespace=hearth-site-narvik --for=delete --timeout=5m");
    let volumes = narvik.good(&["volume", "list"]);
    assert!(!volumes.contains("till"), "{volumes}");
}
