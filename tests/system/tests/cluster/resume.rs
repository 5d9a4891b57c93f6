//! `cluster.toml` is edited while a lab is down, and `hearth up` resumes the cluster from its disks.

use std::fs;
use std::time::Duration;

use system::cluster::BOARDS;
use system::{Cluster, Package, paths};

/// A cluster whose folder has nothing of an earlier run.
fn cluster(test: &str) -> Cluster {
    let _ = fs::remove_dir_all(paths::results().join(test));
    Cluster::new(test, &Package::of([]))
}

fn guest(name: &str, kernel: &str) -> String {
    let kernel = paths::bare_metal(kernel);
    format!("[[guest]]\nname = '{name}'\nmemory = 16\nkernel = {kernel:?}\nnic = [{{}}]\n")
}

/// Writes the file with some of [`BOARDS`], and returns what `hearth up` complains of, if it fails.
fn up(cluster: &Cluster, boards: &[usize], guests: &str) -> Result<(), String> {
    let mut text = String::from("lab = { smp = 1, memory = 384, disk_size = '256M' }\n");
    text += "cluster = { name = 'home', standalone = false }\n";
    for &board in boards {
        let (name, host) = (BOARDS[board], board + 1);
        text += &format!("[[board]]\nname = '{name}'\naddress = '10.7.0.{host}/24'\n");
    }
    fs::write(cluster.folder().join("cluster.toml"), text + guests).unwrap();
    let image = paths::image().display().to_string();
    let output = cluster.run(&["up", "--folder=lab", "--image", &image]);
    let complaint = String::from_utf8_lossy(&output.stderr).into();
    output.status.success().then_some(()).ok_or(complaint)
}

#[test]
fn a_single_board_keeps_a_guest_by_command_when_its_file_changes() {
    let cluster = &cluster("resume_one");
    up(cluster, &[0], &guest("web", "answer")).unwrap();
    // Only the package of `web` has this kernel.
    let kernel = paths::bare_metal("answer").display().to_string();
    cluster.good(&[
        "guest",
        "create",
        "--name=nas",
        "--memory=16",
        "--nic",
        "--kernel",
        &kernel,
        "--wait",
    ]);
    cluster.sleep(Duration::from_secs(3));
    cluster.good(&["down", "--force"]);

    up(cluster, &[0], &guest("mail", "web")).unwrap();
    let list = cluster.good(&["guest", "list"]);
    let running = list.lines().filter(|it| it.contains("running"));
    let mut names = Vec::from_iter(running.filter_map(|it| it.split(' ').next()));
    names.sort_unstable();
    assert_eq!(names, ["mail", "nas"], "{list}");
}

#[test]
fn a_board_whose_removal_was_refused_can_be_put_back() {
    let cluster = &cluster("resume_three");
    let db = guest("db", "answer") + "disk = [{ volume = 'data', size = 4, copies = 2 }]\n";
    up(cluster, &[0, 1, 2], &db).unwrap();
    cluster.good(&["down", "--force"]);
    let refusal = up(cluster, &[1, 2], &db).unwrap_err();
    assert!(
        refusal.contains("alpha still has the volume data"),
        "{refusal}"
    );
    cluster.good(&["down", "--force"]);

    up(cluster, &[0, 1, 2], &db).unwrap();
    cluster.wait_for_line("alpha", "this board remembers what it promised");
}
