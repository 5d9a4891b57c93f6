//! Disks with extents become pools under a guest that writes. In a long run, release `d9584c5` has written them.

use std::fs;

use system::cluster::BOARDS;
use system::cluster_disks::{Disks, Format};
use system::programs::release_image;
use system::replicas::{GUEST, WHOLE};
use system::writer::Writer;
use system::{Cluster, campaign, json, paths, saw, seed};

fn export(cluster: &Cluster, volume: &str) -> Vec<u8> {
    cluster.good(&["volume", "export", volume, "out.img", "--force"]);
    fs::read(cluster.folder().join("out.img")).expect("it was written")
}

fn upgrades(writer: &Writer) {
    let image = format!("--image={}", paths::image().display());
    for board in BOARDS {
        writer.bears(|cluster| {
            cluster.good(&["drain", board, "--wait", "--timeout=120"]);
            cluster.loses_power(&[board], seed());
            cluster.good(&["lab", "restart", board, &image]);
            cluster.is_in_sync();
            cluster.settles(GUEST);
            cluster.good(&["undrain", board]);
        });
        writer.settles();
    }
}

#[test]
fn extents_become_pools_though_the_power_fails_half_way() {
    let name = "takeover";
    let release = campaign(None, Some("d9584c5")).map(release_image);
    let disks = Disks {
        release: release.as_deref(),
        ..Disks::holding(240, Format::Extents)
    };
    let cluster = Cluster::with_volume(name, Writer::guest().volume_on_two("data"), 640, 32, disks);
    let writer = Writer { cluster };
    let cluster = &writer.cluster;
    writer.settles();
    cluster.good(&["volume", "snapshot", "data", "monday"]);
    let monday = export(cluster, "monday");
    if release.is_some() {
        assert_eq!(
            cluster.run(&["volume", "convert", "--yes"]).status.code(),
            Some(3),
            "the boards are old"
        );
        upgrades(&writer);
    }

    let disk = cluster.disk("alpha");
    cluster.good(&["drain", "alpha", "--wait", "--timeout=120"]);
    cluster.good(&["volume", "convert", "--board=alpha", "--yes"]);
    cluster.good(&["lab", "kill", "alpha"]);
    // The conversion lies between the board's request to itself and the pool's labels.
    let [request, labels] = [b"HEARTHCV", b"HEARTHLB"].map(|magic| disk.requests_before(magic));
    disk.rewinds_to(request.midpoint(labels));
    let offline = cluster.good(&["volume", "list", &disk.image(), "--json"]);
    assert_eq!(json::field::<String>(offline, "/format"), "extents");
    cluster.good(&["lab", "restart", "alpha"]);
    cluster.good(&["undrain", "alpha"]);
    writer.settles();
    assert_eq!(
        cluster.listed_disk("alpha")["format"],
        "pool",
        "the board tries again by itself"
    );

    writer.bears(|it| _ = it.good(&["volume", "convert", "--yes"]));
    for (index, board) in BOARDS.iter().enumerate() {
        assert_eq!(cluster.listed_disk(board)["format"], "pool");
        let key = format!("/boards/{index}/storage/unverified_bytes");
        let is_summed = || json::field::<u64>(cluster.run(&["status", "--json"]).stdout, &key) == 0;
        assert!(
            cluster.until(WHOLE, is_summed),
            "{}",
            cluster.good(&["status"])
        );
    }
    assert!(
        export(cluster, "monday") == monday,
        "the snapshot has changed"
    );
    writer.settles();
    cluster.good(&["guest", "snapshot", GUEST, "converted"]);
    let files = writer.outlives(|cluster| {
        cluster.loses_power(&BOARDS, seed());
        BOARDS
            .iter()
            .for_each(|it| _ = cluster.good(&["lab", "restart", it]));
    });
    writer.settles();
    fs::remove_file(cluster.ends_with_equal_copies()).expect("it was made");
    saw!(
        name,
        "the power failed after half of {} requests; {files} files are on both pools",
        labels - request
    );
}
