//! Backups of a Debian guest on real boards, which Debian's restic reads too.

use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use system::cluster::BOARDS;
use system::cluster_disks::Disks;
use system::console::Console;
use system::replicas::{GUEST, WHOLE};
use system::{Cluster, Guest, Package, paths, saw, seed};

const MIB: u64 = 1 << 20;
/// What the guest's shell prints when it is up.
const TRIAL_LINE: &str = "trial_line = 'starts it again'";

/// Starts a shell whose `/dev/vdb` is the volume `data`, of 32 MiB and two copies.
fn start(test: &str) -> (Cluster, Console) {
    let guest = Guest::debian_on("fio.ext4", GUEST, "shell").quick().nic();
    let guest = guest.with_volumes_on("alpha").volume_on("data", 2);
    let cluster = Cluster::with_volume(test, guest, 768, 32, Disks::holding(128));
    let shell = Console::of_shell(&cluster, GUEST);
    cluster.is_in_sync();
    (cluster, shell)
}

/// Writes one random MiB at that offset in MiB.
fn write(at: u64) -> String {
    format!("dd if=/dev/urandom of=/dev/vdb bs=1M count=1 seek={at} conv=fsync")
}

fn digest(cluster: &Cluster, shell: &mut Console) -> String {
    shell.run(cluster, "head -c 16777216 /dev/vdb | md5sum")
}

/// Backs the idle guest up, and checks that restic restores what its boards have. Returns the MiB that were read.
#[track_caller]
fn backs_up_the_same_bytes(cluster: &Cluster) -> u64 {
    let read_bytes = cluster.backs_up(GUEST).read_bytes;
    cluster.good(&["guest", "snapshot", GUEST, "now"]);
    cluster.good(&[
        "volume",
        "export",
        "data",
        "now.img",
        "--snapshot=now",
        "--force",
    ]);
    cluster.good(&["guest", "snapshot", GUEST, "now", "--delete", "--yes"]);
    cluster.restic_restores(GUEST, "data", &cluster.folder().join("now.img"));
    read_bytes / MIB
}

#[test]
fn a_backup_is_incremental_across_a_failover_and_comes_back() {
    let (cluster, mut shell) = start("backup");
    let cluster = &cluster;
    cluster.gets_repository(TRIAL_LINE);
    shell.run(cluster, &format!("{} && {}", write(1), write(13)));
    let first = digest(cluster, &mut shell);
    assert_eq!(backs_up_the_same_bytes(cluster), 8);

    let owner = cluster.owner(GUEST);
    shell = Console::after_boot(cluster, GUEST, || _ = cluster.loses_power(&[owner], seed()));
    shell.run(cluster, &write(14));
    assert_eq!(backs_up_the_same_bytes(cluster), 4);
    cluster.good(&["lab", "restart", owner]);
    cluster.is_in_sync();

    let restore = ["backup", "restore", GUEST, "--number=1", "--yes"];
    shell = Console::after_boot(cluster, GUEST, || _ = cluster.good(&restore));
    assert_eq!(digest(cluster, &mut shell), first);
    cluster.is_in_sync();
    backs_up_the_same_bytes(cluster);
    let snapshots = cluster.good(&["guest", "snapshot", GUEST, "--list"]);
    assert!(
        snapshots.contains("before-restore-1") && snapshots.matches("auto-backup").count() == 1,
        "{snapshots}"
    );

    let tried = cluster.good(&["backup", "try", GUEST]);
    assert!(!cluster.good(&["volume", "list"]).contains("trial"));
    cluster.with_restic("restic check --read-data");
    fs::remove_file(cluster.ends_with_equal_copies()).expect("it was made");
    saw!("backup", "{}", tried.trim());
}

#[test]
fn a_backup_gives_way_to_its_guest_and_a_damaged_one_is_repaired() {
    const FILL: &str = "dd if=/dev/urandom of=/dev/vdb bs=1M count=16 conv=fsync";
    let (cluster, mut shell) = start("backup_repair");
    let cluster = &cluster;
    cluster.gets_repository("");
    shell.run(cluster, FILL);
    cluster.backs_up(GUEST);
    BOARDS
        .into_iter()
        .for_each(|it| cluster.nearly_fills_pool(it));
    let owner = cluster.owner(GUEST);
    shell.run(cluster, FILL);
    let snapshots = cluster.good(&["guest", "snapshot", GUEST, "--list"]);
    assert!(!snapshots.contains("auto-backup"), "{snapshots}");
    assert_eq!(cluster.owner(GUEST), owner);

    cluster.with_restic(
        "for pack in $(find $RESTIC_REPOSITORY/data -type f -size +1M); do chmod u+w $pack; \
         printf rotten | dd of=$pack bs=1 seek=500000 conv=notrunc; done",
    );
    assert_eq!(cluster.run(&["backup", "verify"]).status.code(), Some(1));
    let status = cluster.run(&["status"]).stdout;
    assert!(String::from_utf8_lossy(&status).contains("`hearth backup repair`"));
    cluster.good(&["backup", "repair", "--yes"]);
    cluster.good(&["backup", "verify", "--all"]);
    backs_up_the_same_bytes(cluster);
}

#[test]
fn a_backup_follows_a_discard_a_rollback_a_migration_a_forced_copy_and_a_reform() {
    let (cluster, mut shell) = start("backup_history");
    let cluster = &cluster;
    cluster.gets_repository("");
    shell.run(cluster, &format!("{} && {}", write(1), write(9)));
    cluster.good(&["guest", "snapshot", GUEST, "first"]);
    backs_up_the_same_bytes(cluster);
    shell.run(
        cluster,
        &format!(
            "busybox blkdiscard -o 0 -l 4194304 /dev/vdb && {}",
            write(21)
        ),
    );
    assert_eq!(backs_up_the_same_bytes(cluster), 8);

    let rollback = ["guest", "rollback", GUEST, "first", "--yes"];
    shell = Console::after_boot(cluster, GUEST, || _ = cluster.good(&rollback));
    cluster.is_in_sync();
    assert_eq!(backs_up_the_same_bytes(cluster), 8);
    cluster.good(&["migrate", GUEST, "--wait"]);
    cluster.good(&["volume", "grow", "data", "--size", "41M"]);
    shell.run(
        cluster,
        &format!(
            "until grep -qx 83968 /sys/block/vdb/size; do sleep 0.1; done; {}",
            write(40)
        ),
    );
    assert_eq!(backs_up_the_same_bytes(cluster), 5);

    // A copy that has missed a backup and its writes is made the one that counts.
    let owner = cluster.owner(GUEST);
    let other = BOARDS[usize::from(owner == BOARDS[0])];
    cluster.loses_power(&[other], seed());
    shell.run(cluster, &write(17));
    assert_eq!(backs_up_the_same_bytes(cluster), 4);
    cluster.good(&["guest", "stop", GUEST, "--wait"]);
    cluster.good(&["lab", "restart", other]);
    cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
    cluster.good(&["volume", "force", GUEST, "--board", other, "--yes"]);
    shell = Console::after_boot(cluster, GUEST, || {
        _ = cluster.good(&["guest", "start", GUEST, "--wait"])
    });
    cluster.is_in_sync();
    backs_up_the_same_bytes(cluster);

    shell.run(cluster, &write(25));
    let owner = cluster.owner(GUEST);
    let others: Vec<_> = BOARDS.into_iter().filter(|it| *it != owner).collect();
    cluster.loses_power(&others, seed());
    let reform = ["reform", owner, "--lost", others[0], others[1]];
    assert!(
        cluster.until(WHOLE, || cluster.run(&reform).status.success()),
        "{:?}",
        cluster.run(&reform)
    );
    for board in others {
        cluster.gets_disk(board, Disks::holding(128));
        cluster.good(&["lab", "restart", board]);
    }
    // The other copy is gone, so only the operator can say that this one counts.
    cluster.good(&["guest", "stop", GUEST, "--wait"]);
    cluster.good(&["volume", "force", GUEST, "--board", owner, "--yes"]);
    cluster.good(&["guest", "start", GUEST, "--wait"]);
    cluster.settles(GUEST);
    cluster.is_in_sync();
    assert_eq!(backs_up_the_same_bytes(cluster), 4);
    cluster.good(&["backup", "verify", "--all"]);
    assert_eq!(
        cluster
            .good(&["backup", "list"])
            .matches("earlier guest")
            .count(),
        0
    );
}

/// SeaweedFS as an S3 server on loopback.
struct S3Server(Child);

impl Drop for S3Server {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_backup_goes_to_s3_and_comes_back() {
    let guest = Guest::bare_metal("dirty", 1)
        .named(GUEST)
        .stopped()
        .with_volumes_on("alpha")
        .volume("data");
    let cluster = &Cluster::on_disks(
        "backup_s3",
        &Package::of([guest]).on(&BOARDS),
        512,
        Disks::holding(64),
    );
    let (data, image) = (
        cluster.folder().join("s3"),
        cluster.folder().join("data.img"),
    );
    let _ = fs::remove_dir_all(&data);
    fs::create_dir(&data).unwrap();
    let identity = r#"{"identities": [{"name": "hearth", "actions": ["Admin"],
        "credentials": [{"accessKey": "hearth-id", "secretKey": "hearth-secret"}]}]}"#;
    fs::write(data.join("s3.json"), identity).unwrap();
    let listeners = [(); 8].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
    let ports = listeners.map(|it| it.local_addr().unwrap().port());
    let mut weed = Command::new(paths::material("seaweedfs/bin/weed"));
    weed.args([
        "server",
        "-dir=.",
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-s3",
        "-s3.config=s3.json",
    ]);
    weed.args([
        "-master.volumeSizeLimitMB=64",
        "-master.telemetry=false",
        "-s3.port.iceberg=0",
    ]);
    for (part, ports) in ["s3", "master", "volume", "filer"]
        .iter()
        .zip(ports.chunks(2))
    {
        weed.args([
            format!("-{part}.port={}", ports[0]),
            format!("-{part}.port.grpc={}", ports[1]),
        ]);
    }
    let mut server = S3Server(
        weed.current_dir(&data)
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let started = Instant::now();
    while std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, ports[0])).is_err() {
        assert!(
            server.0.try_wait().unwrap().is_none() && started.elapsed() < WHOLE,
            "SeaweedFS does not start"
        );
        thread::sleep(Duration::from_millis(200));
    }

    let location = format!("s3:http://127.0.0.1:{}/backups", ports[0]);
    cluster.uses_repository(
        &location,
        "AWS_ACCESS_KEY_ID=hearth-id\nAWS_SECRET_ACCESS_KEY=hearth-secret",
        "",
    );
    cluster.with_restic("head -c 9437184 /dev/urandom > data.img");
    cluster.good(&["drill", "until", GUEST, "--led", "--members", "3"]);
    cluster.good(&["volume", "create", "data", "--from=data.img"]);
    cluster.good(&["backup", "init"]);
    assert_eq!(
        [(); 2].map(|()| cluster.backs_up(GUEST).read_bytes),
        [9 * MIB, 0]
    );
    cluster.good(&["backup", "prune", "--yes"]);
    cluster.good(&["backup", "verify", "--all"]);
    cluster.restic_restores(GUEST, "data", &image);
    cluster.good(&["backup", "restore", GUEST, "--as=copy", "--stopped"]);
    cluster.good(&["volume", "export", "copy-data", "copy.img", "--force"]);
    cluster.with_restic("restic check --read-data; cmp data.img copy.img");
}
