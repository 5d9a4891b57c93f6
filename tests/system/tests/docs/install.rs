//! The tool as others get it: installed in a place of its own, without a checkout in reach, it starts a cluster.
//!
//! Each way of installing compiles the tool for a release, and so all of this belongs to the long run.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use system::programs::script;
use system::{campaign, paths, saw, slots, uefi};

/// Boots a disk image and a container image. The tool has to find or fetch the firmware and the kernel for them.
const RUN_GUESTS: &str = r#"
    hearth guest create disk --image "$DISK_IMAGE" --memory 256M --size 64M
    hearth lab wait "$(hearth drill owner disk)" --for 'hearth-guest: root is' --timeout 10m
    hearth guest create www --container "$CONTAINER_IMAGE" --memory 128M --size 64M --address 10.7.0.21/24
    hearth guest exec www -- wget -qO- http://127.0.0.1/ | grep 'Welcome to nginx'"#;
/// Each systemd unit, with the program that it starts.
const UNITS: [(&str, &str); 3] = [
    ("hearth.service", "hearth"),
    ("hearth-witness.service", "hearth"),
    ("hearth-operator.service", "hearth-operator"),
];

/// Whether these tests run: they are part of `scripts/test long` alone.
fn is_long(test: &str) -> bool {
    let long = campaign(false, true);
    if !long {
        eprintln!(
            "TEST SKIPPED: it compiles for minutes, so only `scripts/test long {test}` runs it"
        );
    }
    long
}

/// An empty place outside of the project, with a home; dropping it removes it.
struct Place(PathBuf);

impl Place {
    fn new(test: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("hearth-{test}-{}", std::process::id()));
        fs::create_dir_all(folder.join("home/cluster")).expect("an empty place");
        Self(folder)
    }

    fn home(&self) -> PathBuf {
        self.0.join("home")
    }

    /// A program that knows only this home, the system's programs, and those in `folder` before them.
    fn command(&self, program: impl AsRef<Path>, folder: &Path) -> Command {
        let mut path = OsString::from(folder);
        path.push(":/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin");
        let mut command = Command::new(program.as_ref());
        command
            .env_clear()
            .env("HOME", self.home())
            .env("PATH", path)
            .current_dir(self.home().join("cluster"));
        command
    }

    /// Starts the cluster that `hearth` makes in an empty folder, runs the shell script `then` there, and ends the
    /// cluster again. Returns the image that the boards ran.
    fn starts_a_cluster(&self, tool: &Path, then: &str) -> Vec<u8> {
        let _slots = slots::take(slots::HALF);
        let folder = tool.parent().expect("a program's folder");
        let run = |words: &[&str]| {
            let output = self.command(tool, folder).args(words).output();
            output.expect("the installed tool starts")
        };
        let name = self.0.file_name().expect("a folder").to_string_lossy();
        // Under `cargo test`, all tests share one process.
        let lab = format!("{name:.12}-{}", std::process::id());
        let up = run(&["up", "--name", &lab]);
        let status = run(&["status", "--lab", &lab]);
        let script = self
            .command("sh", folder)
            .args(["-exc", then])
            .env("HEARTH_LAB", &lab)
            .env("DISK_IMAGE", uefi::small_disk())
            .env("CONTAINER_IMAGE", paths::material("containers/nginx.tar"))
            .output();
        let down = run(&["down", "--lab", &lab]);
        let said = good(up);
        assert!(said.contains("is up in lab"), "{said}");
        assert!(
            good(status).contains("3 of 3 voters"),
            "the cluster is not whole"
        );
        good(script.expect("a shell"));
        good(down);
        let image = self
            .home()
            .join(format!(".local/state/hearth/lab/{lab}/hearth.img"));
        let image = fs::read(image).expect("the image that the tool had inside");
        fs::remove_dir_all(self.home().join("cluster")).expect("the cluster's folder removed");
        fs::create_dir(self.home().join("cluster")).expect("an empty folder");
        image
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // What is left of it is in the system's folder for such things.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// What a command that succeeded has printed.
#[track_caller]
fn good(output: Output) -> String {
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{complaint}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a command that is to succeed.
#[track_caller]
fn run(command: &mut Command) -> String {
    good(command.output().expect("the command starts"))
}

/// The files below `folder`, without those of dpkg's own.
fn files(folder: &Path) -> String {
    run(Command::new("find").current_dir(folder).args([
        ".", "-path", "./var", "-prune", "-o", "!", "-type", "d", "-print",
    ]))
}

/// Checks that the units unpacked below `prefix` start their programs from `bin`, and that systemd accepts them.
#[track_caller]
fn assert_units_start(place: &Place, prefix: &Path, bin: &str) {
    for (name, program) in UNITS {
        let unit = fs::read_to_string(prefix.join("lib/systemd/system").join(name));
        let unit = unit.expect("a unit");
        let start = format!("\nExecStart={bin}/{program} ");
        assert!(unit.contains(&start), "{unit}");
        // systemd checks that the program exists.
        let unpacked = format!("\nExecStart={}/bin/{program} ", prefix.display());
        let copy = place.0.join(name);
        fs::write(&copy, unit.replace(&start, &unpacked)).expect("a copy of the unit");
        // Without the last option, a warning such as an unknown key would not change the exit code.
        run(Command::new("systemd-analyze")
            .args(["verify", "--man=no", "--recursive-errors=no"])
            .arg(copy));
    }
}

#[test]
fn packages_bring_all_that_a_cluster_needs() {
    const NAME: &str = "packages_bring_all_that_a_cluster_needs";
    if !is_long(NAME) {
        return;
    }
    let project = paths::project();
    run(script("setup").arg("systemd-analyze"));
    let made = run(&mut script("package"));
    let made: Vec<PathBuf> = made.lines().map(|line| project.join(line)).collect();
    let [deb, archive] = &made[..] else {
        panic!("scripts/package made {made:?}");
    };
    let place = Place::new(NAME);

    // A root with nothing in it but a package manager's memory, which has not heard of QEMU.
    let root = place.0.join("root");
    let memory = root.join("var/lib/dpkg");
    for folder in ["updates", "info"] {
        fs::create_dir_all(memory.join(folder)).expect("dpkg's folders");
    }
    fs::write(memory.join("status"), "").expect("dpkg's memory");
    let dpkg = |verb: &str, what: &Path| {
        let mut command = Command::new("dpkg");
        command.arg(format!("--root={}", root.display()));
        run(command
            .args(["--force-depends", "--force-not-root", "--force-bad-path"])
            .args(["--log=/dev/null", verb])
            .arg(what));
    };
    dpkg("--install", deb);
    let brought = files(&root);
    for file in [
        "usr/bin/hearth",
        "usr/share/hearth/hearth-compose.tar",
        "usr/share/hearth/kubernetes/chart/Chart.yaml",
        "usr/share/man/man1/hearth-guest-create.1.gz",
        "usr/share/bash-completion/completions/hearth",
        "usr/share/zsh/vendor-completions/_hearth",
        "usr/share/fish/vendor_completions.d/hearth.fish",
        "usr/lib/systemd/system/hearth.service",
        "usr/lib/systemd/system/hearth-witness.service",
        "usr/lib/sysusers.d/hearth.conf",
        "usr/share/hearth/monitoring/alerts.yml",
        "usr/share/hearth/monitoring/dashboard.json",
    ] {
        assert!(
            brought.contains(&format!("./{file}\n")),
            "no {file} in {brought}"
        );
    }
    assert_units_start(&place, &root.join("usr"), "/usr/bin");
    let image = place.starts_a_cluster(&root.join("usr/bin/hearth"), RUN_GUESTS);
    assert!(
        image == fs::read(paths::image()).expect("the image"),
        "the image inside is another"
    );
    dpkg("--purge", Path::new("hearth"));
    assert_eq!(files(&root), "", "what is left of the package");

    let local = place.home().join(".local");
    fs::create_dir_all(&local).expect("a folder for the archive");
    run(Command::new("tar")
        .args(["--strip-components=1", "-xzf"])
        .arg(archive)
        .arg("-C")
        .arg(&local));
    assert_units_start(&place, &local, "/usr/local/bin");
    place.starts_a_cluster(&local.join("bin/hearth"), "hearth-operator --version");
    saw!(NAME, "a cluster from {made:?}");
}

/// Another user, in another folder, has the tool by `cargo install`: a cluster starts, with the very image that this
/// checkout has.
#[test]
fn cargo_installs_a_tool_with_the_same_image() {
    const NAME: &str = "cargo_installs_a_tool_with_the_same_image";
    if !is_long(NAME) {
        return;
    }
    let place = Place::new(NAME);
    let source = place.0.join("source");
    // The project as it is here, committed or not, in a repository of its own.
    let script = r#"
        set -eu
        cd "$PROJECT"
        tree=$(export GIT_INDEX_FILE="$SOURCE.index" && git add --all && git write-tree)
        git archive "$tree" | tar -C "$SOURCE" -x
        git -C "$SOURCE" init --quiet
        git -C "$SOURCE" add --all
        git -C "$SOURCE" -c user.name=test -c user.email=test@localhost commit --quiet --message 'As it is'
        mkdir "$NEW_CARGO_HOME"
        cp -a --reflink=auto "$OLD_CARGO_HOME/registry" "$NEW_CARGO_HOME/"
        for file in config.toml config; do
            [ ! -e "$OLD_CARGO_HOME/$file" ] || cp "$OLD_CARGO_HOME/$file" "$NEW_CARGO_HOME/"
        done"#;
    fs::create_dir(&source).expect("a folder for the source");
    let home = PathBuf::from(std::env::var_os("HOME").expect("a home"));
    let old = std::env::var_os("CARGO_HOME").map_or_else(|| home.join(".cargo"), PathBuf::from);
    let cargo_home = place.home().join(".cargo");
    run(Command::new("bash")
        .args(["-c", script])
        .env("PROJECT", paths::project())
        .env("SOURCE", &source)
        .env("OLD_CARGO_HOME", &old)
        .env("NEW_CARGO_HOME", &cargo_home));

    // The toolchain is the only thing that both have.
    let sysroot = run(Command::new("rustc").args(["--print", "sysroot"]));
    let toolchain = Path::new(sysroot.trim_end()).join("bin");
    let mut url = OsString::from("file://");
    url.push(std::ffi::OsStr::from_bytes(source.as_os_str().as_bytes()));
    let begun = std::time::Instant::now();
    run(place
        .command("cargo", &toolchain)
        // The optimised tool is tried in its packages. This does not reach the cargo that makes the image.
        .args(["install", "--config=profile.release.opt-level=0", "--git"])
        .arg(url)
        .arg("hearth"));
    let took = begun.elapsed();
    let image = place.starts_a_cluster(&cargo_home.join("bin/hearth"), RUN_GUESTS);
    assert!(
        image == fs::read(paths::image()).expect("the image"),
        "another folder and home make another image"
    );
    saw!(NAME, "installed in {} s", took.as_secs());
}
