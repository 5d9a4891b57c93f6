//! Service addresses on booted boards. The drills `service-*` have the other losses.

use hearth_client::services::ServiceList;
use system::cluster::BOARDS;
use system::console::Console;
use system::{Cluster, Guest, Package, json, saw};

const SMALL_BOARDS: [&str; 2] = ["--smp=1", "--memory=512"];

#[track_caller]
fn hearth(cluster: &Cluster, line: &str) -> String {
    cluster.good(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_service_outlives_the_board_that_announces_it() {
    const NAME: &str = "service";
    let cluster = Cluster::from_file(NAME, "scripts/drills/service.toml", "www", &SMALL_BOARDS);
    let hearth = |line: &str| hearth(&cluster, line);
    hearth("drill until www --members 3 --led --running --healthy 3");
    // All guests may have started on the board that joined first, and one has to survive the kill.
    if cluster.owner("web-1") == cluster.owner("www") {
        hearth("migrate web-1 --wait --timeout 60");
    }
    assert!(hearth("lab ping www").contains("10.7.0.50"));
    hearth("drill watch www --service 10.7.0.50:80 --connections 60 --every 50ms");
    let list = hearth("service list --json");
    let backends = &json::parse::<ServiceList>(&list).services[0].backends;
    assert!(
        backends.len() == 3 && backends.iter().all(|it| it.accepted > Some(0)),
        "{list}"
    );

    let announcer = cluster.owner("www");
    let backends = ["web-1", "web-2", "web-3"].map(|guest| cluster.owner(guest));
    let lost = backends.iter().filter(|board| **board == announcer).count();
    hearth(&format!("lab kill {announcer}"));
    hearth(&format!(
        "drill until www --not-owner {announcer} --members 2 --healthy 3"
    ));
    hearth("lab sleep 2s");
    let verdict = hearth(&format!(
        "drill judge --stall 4s --failover 700ms --lost {lost}"
    ));
    saw!(NAME, "{}", verdict.trim_end());

    hearth("service delete www");
    let ping = ["lab", "ping", "10.7.0.50", "--timeout", "1s"];
    assert!(cluster.until(system::replicas::WHOLE, || {
        !cluster.run(&ping).status.success()
    }));
}

/// Boots a Debian's shell into the VLAN by DHCP; returns it with the lease's values.
fn join(cluster: &Cluster, guest: &str) -> (Console, String) {
    let mut shell = Console::of(cluster, guest);
    shell.shows(cluster, " # ");
    shell.run(
        cluster,
        r"printf '#!/bin/sh\n[ $1 = bound ] || exit\n' >/lease; chmod +x /lease",
    );
    shell.run(
        cluster,
        "echo 'ip address add $ip/$mask dev eth0; echo $hostname $ip/$mask $router $dns' >>/lease",
    );
    let lease = shell.run(cluster, "ip address flush dev eth0; udhcpc -q -n -s /lease");
    (shell, lease)
}

/// Linux offloads checksums and segmentation, fragments datagrams and sends ICMP errors; bare-metal guests do not.
#[test]
fn debian_guests_use_a_service_in_their_vlan() {
    let debian = |name, host: u8| {
        let nic = format!(
            "vlan = 20\naddress = '10.20.0.{host}/24'\ngateway = '10.20.0.1'\ndns = '10.20.0.2'"
        );
        Guest::debian_web(name)
            .quick()
            .memory(192)
            .key_of_device(&nic)
    };
    let package = Package::of([debian("web", 21), debian("client", 22)]);
    let cluster = Cluster::up("service_debian", package, "web", &SMALL_BOARDS);
    let hearth = |line: &str| hearth(&cluster, line);
    cluster.settles("client");
    let (mut web, lease) = join(&cluster, "web");
    assert!(
        lease.contains("web 10.20.0.21/24 10.20.0.1 10.20.0.2"),
        "{lease}"
    );
    let (mut client, lease) = join(&cluster, "client");
    assert!(lease.contains("client 10.20.0.22/24"), "{lease}");

    web.run(&cluster, r"cd /www; printf '#!/bin/sh\necho\necho $REMOTE_ADDR\n' >cgi-bin/peer; chmod +x cgi-bin/peer");
    let digest = web.run(
        &cluster,
        "echo ok >health; head -c 4194304 /dev/urandom | tee large | md5sum",
    );
    hearth(
        "service create www 10.20.0.50 --port 8080:80 --port 5001:9/udp --to web --vlan 20 --http /health --wait",
    );
    let untagged = cluster.run(&["lab", "ping", "www", "--timeout", "1s"]);
    assert!(
        !untagged.status.success(),
        "the service answers outside its VLAN"
    );

    let uses_service = |shell: &mut Console, seen_as: &str| {
        shell.run(&cluster, "ping -c 1 10.20.0.50");
        let peer = shell.run(&cluster, "wget -qO- 10.20.0.50:8080/cgi-bin/peer");
        assert!(peer.contains(seen_as), "{peer}");
        assert_eq!(
            shell.run(&cluster, "wget -qO- 10.20.0.50:8080/large | md5sum"),
            digest
        );
        assert_eq!(shell.run(&cluster, "wget -qO- 10.20.0.21/health"), "ok");
        // Three fragments to port 5001. Nobody listens behind it, so the back end answers with an ICMP error.
        let route = shell.run(
            &cluster,
            "traceroute -n -q 1 -f 9 -m 9 -p 5000 10.20.0.50 4000",
        );
        assert!(route.contains("9  10.20.0.50"), "{route}");
    };
    uses_service(&mut web, "10.20.0.50");
    // The client is on the announcer, on the back end's board, and on neither.
    for board in BOARDS {
        if cluster.owner("client") != board {
            hearth(&format!("migrate client --to {board} --wait"));
        }
        uses_service(&mut client, "10.20.0.22");
    }
    // Linux counts a datagram under NoPorts only if it is complete and its checksum is right.
    let datagrams = web.run(&cluster, "awk '/^Udp: [0-9]/ { print $3 }' /proc/net/snmp");
    assert_eq!(datagrams, "4");
}
