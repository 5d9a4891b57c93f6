//! A whole Debian from a cloud image, reached by OpenSSH. The tutorial's test covers a session that outlives its board.

use std::process::Command;

use system::replicas::{GUEST, WHOLE};
use system::uefi::{self, path_option};
use system::{Cluster, Package};

const INSTANCE: &str =
    "cat /var/lib/cloud/data/instance-id /etc/hostname /etc/ssh/ssh_host_ed25519_key.pub";

#[track_caller]
fn ssh(cluster: &Cluster, guest: &str, command: &str) -> String {
    cluster
        .good(&[
            "guest",
            "ssh",
            guest,
            "--",
            "-i",
            "key",
            "-oUserKnownHostsFile=known_hosts",
            command,
        ])
        .trim()
        .to_owned()
}

#[test]
fn a_cloud_image_is_set_up_updated_frozen_and_cloned() {
    let image = path_option("image", &uefi::cloud_image());
    let cluster = &Cluster::with_empty_disks("firmware_cloud", Package::default(), "memory = 1024");
    let mut keygen = Command::new("ssh-keygen");
    keygen
        .args(["-q", "-t", "ed25519", "-N", "", "-f"])
        .arg(cluster.folder().join("key"));
    assert!(keygen.status().expect("ssh-keygen starts").success());
    cluster.good(&[
        "guest",
        "create",
        GUEST,
        &image,
        "--memory=512M",
        "--size=4G",
        "--ssh-key=key.pub",
    ]);

    assert_eq!(
        ssh(cluster, GUEST, "systemctl is-system-running --wait"),
        "running"
    );
    assert_eq!(
        ssh(cluster, GUEST, "df -BG --output=size / | tail -n 1"),
        "4G"
    );
    let instance = ssh(cluster, GUEST, INSTANCE);
    assert_eq!(instance.lines().nth(1), Some(GUEST));

    let change = "echo GRUB_CMDLINE_LINUX=hearth.changed | sudo tee -a /etc/default/grub && sudo update-grub";
    ssh(cluster, GUEST, change);
    cluster.good(&["guest", "reboot", GUEST]);
    ssh(cluster, GUEST, "grep hearth.changed /proc/cmdline");
    assert_eq!(ssh(cluster, GUEST, INSTANCE), instance);

    // Only the agent knows this address.
    ssh(
        cluster,
        GUEST,
        "sudo ip address add 192.0.2.7/32 dev $(ls /sys/class/net | grep ^e)",
    );
    assert!(cluster.until(WHOLE, || {
        cluster.good(&["why", GUEST]).contains("192.0.2.7")
    }));

    // Freezing writes the file out, and the second command would hang without the thaw.
    cluster.is_in_sync();
    ssh(cluster, GUEST, "echo unflushed >note");
    cluster.good(&["guest", "clone", GUEST, "twin"]);
    ssh(cluster, GUEST, "echo later >note && sync");
    cluster.good(&["guest", "shutdown", GUEST]);
    assert_eq!(ssh(cluster, "twin", "cat note"), "unflushed");
    for (twin, original) in ssh(cluster, "twin", INSTANCE).lines().zip(instance.lines()) {
        assert_ne!(twin, original);
    }
}
