//! From the first instruction to nginx's first answer: as a container on Hearth, and from an initramfs without it.

use std::path::Path;

use hearth_pack::container_runtime::COMMAND_LINE;
use system::uefi::path_option;
use system::{Package, paths};

use super::{material, new_cluster};
use crate::counter::Counter;
use crate::measure::{LIMIT, Measured, add_details, number};
use crate::{backup, bare};

const NAME: &str = "bench-container-start";
/// What `first-answer` prints before the microseconds since the guest's first instruction.
const ANSWERED: &str = "exerciser: counter ";
/// The first start formats the data volume. The median of the others counts.
const STARTS: usize = 4;

/// Measures `start_ratio`.
pub fn ratio() -> Measured {
    let material = material();
    let [compressed, uncompressed] =
        ["bare.cpio.zst", "bare.cpio"].map(|it| without_hypervisor(&material.path().join(it)));
    let [first, mut later @ ..] = on_hearth(&material.path().join("image"));
    later.sort_by(f64::total_cmp);
    let usual = later[later.len() / 2];
    let mut measured = Measured {
        values: vec![("start_ratio", usual / compressed)],
        extra: vec![
            (
                "start_uncompressed_ratio",
                format!("{:.2}", usual / uncompressed),
            ),
            ("first_start_ratio", format!("{:.2}", first / compressed)),
        ],
    };
    add_details(
        &mut measured,
        "start_us",
        &[("hearth", usual), ("bare", compressed)],
    );
    measured
}

/// The container ends after its answer. So the init copies its output to the console, and the cluster starts it again.
fn on_hearth(image: &Path) -> [f64; STARTS] {
    let counter = Counter::new(NAME);
    let package = Package::default().on(&["alpha"]).mitigated();
    let cluster = new_cluster(NAME, package, &format!("qemu = {:?}", counter.arguments()));
    cluster.bring_up();
    let image = path_option("container", image);
    cluster.good(&[
        "guest",
        "create",
        "www",
        &image,
        "--address=10.7.0.21/24",
        "--stopped",
        "--",
        "/first-answer",
    ]);
    counter.make_disk_instant();
    cluster.good(&["guest", "start", "www", "--no-wait"]);
    let times = || cluster.numbers("alpha", ANSWERED);
    assert!(
        cluster.until(LIMIT, || times().len() >= STARTS),
        "nginx does not answer"
    );
    let times = times();
    eprintln!("{NAME}: {times:?} us");
    backup::remove(cluster);
    std::array::from_fn(|it| times[it] as f64)
}

fn without_hypervisor(initrd: &Path) -> f64 {
    let kernel = paths::material("containers/runtime/Image");
    let mut qemu = bare::linux(NAME, &kernel, initrd, COMMAND_LINE);
    qemu.args(["-global", "virtio-mmio.force-legacy=false"])
        .args(["-netdev", "hubport,id=net,hubid=0"])
        .args([
            "-device",
            "virtio-net-device,netdev=net,bus=virtio-mmio-bus.0",
        ]);
    number(&bare::run_until(qemu, ANSWERED, || {}), ANSWERED)
}
