//! The web page and the API against boards in a lab. `ctl/tests/cluster/server` has the rest, on fake boards.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use system::web::{WebServer, drive_page};
use system::{Cluster, Package, paths, uefi};

/// Three boards with empty disks and no guest, and a server for them.
fn lab_with_server(test: &str) -> (Cluster, WebServer) {
    let cluster = Cluster::with_empty_disks(test, Package::default(), "memory = 512");
    let server = WebServer::start(cluster.command(&["web"]));
    (cluster, server)
}

#[test]
fn a_guest_is_made_in_the_browser_and_outlives_the_plug_of_its_board() {
    let (cluster, server) = lab_with_server("web_first_day");
    let image = uefi::small_disk().display().to_string();
    drive_page("first-day.js", &[&server.link, &image], |order| {
        panic!("{order}")
    });
    cluster.has_booted("nas", 1);
}

#[test]
fn the_curl_lines_of_the_manual_work() {
    let (cluster, server) = lab_with_server("web_curl");
    symlink(uefi::small_disk(), cluster.folder().join("debian.qcow2")).unwrap();
    fs::write(
        cluster.folder().join("id_ed25519.pub"),
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIN0YS2PLMhB5v0sso6W2CWtCBp1gLb2SbODPFYAB+dt1 anna@laptop\n",
    )
    .unwrap();
    let page = fs::read_to_string(paths::project().join("docs/how-to/server.md")).unwrap();
    let blocks = page.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    let script = blocks
        .collect::<String>()
        .replace("http://127.0.0.1:8266", &server.url);
    // A server that has only just started has no status yet.
    let start = format!(
        "hearth() {{ '{}' \"$@\"; }}\n\
         curl --silent --fail --retry 300 --retry-delay 1 --output /dev/null \
         --header \"Authorization: Bearer $(hearth token create probe --role viewer)\" {}/api/v1/status\n",
        paths::tool().display(),
        server.url
    );
    let mut shell = Command::new("bash");
    shell.args(["-euxo", "pipefail", "-c", &(start + &script)]);
    shell
        .env_remove("HEARTH_CLUSTER")
        .current_dir(cluster.folder());
    let output = shell.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{printed}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(printed.contains("\"phase_id\": \"running\""), "{printed}");
    assert!(printed.ends_with("revoked automation\n"), "{printed}");
    assert!(
        !cluster
            .good(&["guest", "snapshot", "nas", "--list"])
            .contains("monday")
    );
}
