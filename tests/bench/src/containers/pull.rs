//! The memory that `hearth guest create --container` takes, from a registry on loopback to a board's pool.

use std::time::Instant;

use system::{Cluster, Package};
use test_images::{Encoding, Image, Layer, Registry};

use super::new_cluster;
use crate::measure::Measured;
use crate::{backup, memory};

/// A layer has 100 MB: many small files, and a large one.
const SMALL_FILES: usize = 5000;
/// Their mean size. `mksquashfs` compares all files of one size with each other, so the sizes differ, as real ones do.
const SMALL_FILE_BYTES: usize = 4000;
const LARGE_FILE_BYTES: usize = 80_000_000;
const LAYER_MB: usize = (SMALL_FILES * SMALL_FILE_BYTES + LARGE_FILE_BYTES) / 1_000_000;
const NAME: &str = "bench-pull";

/// Measures `pull_peak_mib`, which is the larger of the peaks for images of 200 MB and of 2 GB.
pub fn peak_memory() -> Measured {
    let cluster = new_cluster(NAME, Package::default().on(&["alpha"]), "");
    cluster.bring_up();
    let [(small, _), (large, seconds)] = [200, 2000].map(|it| create_guest(&cluster, it));
    backup::remove(cluster);
    Measured {
        values: vec![("pull_peak_mib", small.max(large))],
        extra: vec![
            ("pull_peak_mib_200_mb", format!("{small:.0}")),
            ("pull_2_gb_seconds", format!("{seconds:.0}")),
        ],
    }
}

/// Returns the peak in MiB, and the seconds that the command has taken.
fn create_guest(cluster: &Cluster, megabytes: usize) -> (f64, f64) {
    let (registry, name) = (Registry::start(), format!("app-{megabytes}"));
    let reference = registry.push(&format!("{name}:1"), &image(megabytes));
    let started = Instant::now();
    let words = [
        "guest",
        "create",
        &name,
        "--container",
        &reference,
        "--size=64M",
        "--stopped",
    ];
    let mut tool = cluster
        .command(&words)
        .stdout(std::io::stderr())
        .spawn()
        .expect("the tool");
    let peaks = memory::watch(&mut tool);
    assert!(
        tool.wait().expect("its status").success(),
        "{name} was not created"
    );
    assert!(peaks.children_kib > 0, "no child process was seen");
    (peaks.total_mib(), started.elapsed().as_secs_f64())
}

/// An image with layers in gzip's and zstd's formats. A third of each file is random, so it compresses like programs.
fn image(megabytes: usize) -> Image {
    let mut random = fastrand::Rng::with_seed(megabytes as u64);
    let mut contents = |length| {
        let mut bytes = vec![b'x'; length];
        for chunk in bytes.chunks_mut(SMALL_FILE_BYTES) {
            let third = chunk.len() / 3;
            random.fill(&mut chunk[..third]);
        }
        bytes
    };
    (0..megabytes / LAYER_MB).fold(Image::tiny("1"), |image, number| {
        let folder = format!("usr/local/lib/packages/package-{number}");
        let mut layer =
            Layer::new().file(&format!("{folder}/library.so"), contents(LARGE_FILE_BYTES));
        for file in 0..SMALL_FILES {
            let path = format!("{folder}/module-{}/source-{file}.py", file / 20);
            layer = layer.file(&path, contents(SMALL_FILE_BYTES - SMALL_FILES / 2 + file));
        }
        image.tar_layer(
            &layer.into_tar(),
            [Encoding::Gzip, Encoding::Zstd][number % 2],
        )
    })
}
