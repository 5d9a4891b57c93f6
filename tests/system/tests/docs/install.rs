//! The tool as others get it: installed in a place of its own, without a checkout in reach, it starts a cluster with a
//! disk image, a container and a Compose project, and makes an SD card. It does so without apt, dpkg or a network.
//!
//! Each way of installing compiles the tool for a release, and so all of this belongs to the long run.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Output};

use system::outside::in_own_network;
use system::programs::script;
use system::{campaign, compose, paths, saw, slots};

/// Boots a disk image, a container image and a Compose project. The last pulls its image through the lab's gateway.
const RUN_GUESTS: &str = r#"
    hearth guest create disk --image "$DISK_IMAGE" --memory 256M --size 64M
    hearth lab wait "$(hearth drill owner disk)" --for 'hearth-guest: root is' --timeout 10m
    hearth guest create www --container "$CONTAINER_IMAGE" --memory 128M --size 64M --address 10.7.0.21/24
    hearth guest exec www -- wget -qO- http://127.0.0.1/ | grep 'Welcome to nginx'
    hearth guest stop disk
    hearth guest stop www
    hearth down
    sed -i 's/^\[lab\]$/&\ngateway = true/' cluster.toml
    hearth up --name "$HEARTH_LAB"
    mkdir shop
    echo "services: {web: {image: '$REGISTRY/web', ports: ['8080:80']}}" >shop/compose.yaml
    echo "{\"insecure-registries\": [\"$REGISTRY\"]}" >daemon.json
    hearth guest create apps --compose shop --file /etc/docker/daemon.json=daemon.json --memory 640M --size 1G \
        --timeout 30m
    hearth compose apps exec web -- sh -c 'for _ in 1 2 3 4 5 6; do wget -qO- http://127.0.0.1/ && break; sleep 5; done' |
        grep 'Welcome to nginx'"#;
/// The keys of a guest of each kind that needs Debian's files, and what the tool calls those files.
const GUESTS: [(&str, &str); 3] = [
    (
        "disk = [{ image = '$DISK_IMAGE', ephemeral = true }]",
        "the UEFI firmware",
    ),
    (
        "container = '$CONTAINER_IMAGE'",
        "the kernel for containers",
    ),
    (
        "container.compose = ['./shop']",
        "the engine that Compose guests run",
    ),
];
/// Makes a card for a Raspberry Pi, as the guide to a home server does.
const FLASH: &str = "
    hearth new home --boards 1 --address 10.7.0.1/24 --guest-address 10.7.0.11 --gateway none
    hearth flash home/cluster.toml --all -o cards";
/// Where the system's programs are.
const SYSTEM_FOLDERS: [&str; 5] = ["/usr/local/bin", "/usr/bin", "/bin", "/usr/sbin", "/sbin"];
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

/// A script that packs a cluster whose guest has these `keys`, for which the tool has to find Debian's files.
fn pack_guest(keys: &str) -> String {
    format!(
        r#"mkdir shop
        echo 'services: {{web: {{image: web}}}}' >shop/compose.yaml
        printf '%s\n' '[cluster]' 'name = "home"' 'standalone = false' '[[board]]' 'name = "alpha"' \
            'address = "10.7.0.1/24"' '[[guest]]' 'name = "one"' "{keys}" >cluster.toml
        hearth pack cluster.toml -o alpha.cpio"#
    )
}

/// Whether the programs that a tool finds include apt and dpkg.
#[derive(Clone, Copy)]
enum System {
    Debian,
    Other,
}

/// An empty place outside of the project, with a home; dropping it removes it.
struct Place(PathBuf);

impl Place {
    /// Runs `install` with this machine's network, and `check` in the same place without any.
    fn with(test: &str, install: impl FnOnce(&Self), check: impl FnOnce(&Self)) {
        let of = |id| Self(std::env::temp_dir().join(format!("hearth-{test}-{id}")));
        let mut kept = None;
        let prepare = || {
            compose::set_up();
            let place = kept.insert(of(process::id()));
            place.empty_working_folder();
            place.link_programs_without_apt();
            install(place);
        };
        in_own_network(prepare, || check(&of(parent_id())));
    }

    fn home(&self) -> PathBuf {
        self.0.join("home")
    }

    fn empty_working_folder(&self) {
        let folder = self.home().join("cluster");
        // The first time, it does not exist.
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(folder).expect("an empty folder");
    }

    fn link_programs_without_apt(&self) {
        let links = self.0.join("programs");
        fs::create_dir(&links).expect("a folder for programs");
        let folders = SYSTEM_FOLDERS.iter().flat_map(fs::read_dir);
        for program in folders.flatten().flatten() {
            let (name, link) = (program.file_name(), links.join(program.file_name()));
            let is_debians =
                name.as_bytes().starts_with(b"apt") || name.as_bytes().starts_with(b"dpkg");
            if !is_debians && !link.is_symlink() {
                symlink(program.path(), link).expect("a link");
            }
        }
    }

    /// A program that knows only this home, the system's programs, and those in `folder` before them.
    fn command(&self, program: &str, folder: &Path, system: System) -> Command {
        let mut path = OsString::from(folder);
        path.push(":");
        match system {
            System::Debian => path.push(SYSTEM_FOLDERS.join(":")),
            System::Other => path.push(self.0.join("programs")),
        }
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("HOME", self.home())
            .env("PATH", path)
            .env("DISK_IMAGE", paths::material("uefi/small.img"))
            .env("CONTAINER_IMAGE", paths::material("containers/nginx.tar"))
            .current_dir(self.home().join("cluster"));
        command
    }

    /// Runs a shell script in an empty folder, with the tool in `bin`.
    fn shell(&self, bin: &Path, system: System, script: &str) -> Output {
        let output = self
            .command("sh", bin, system)
            .args(["-exc", script])
            .output();
        self.empty_working_folder();
        output.expect("a shell")
    }

    /// Checks that the tool in `bin` has, or can fetch, all of Debian's files.
    #[track_caller]
    fn assert_finds_debians_files(&self, bin: &Path, system: System) {
        good(self.shell(bin, system, FLASH));
        for (keys, _) in GUESTS {
            good(self.shell(bin, system, &pack_guest(keys)));
        }
    }

    /// Starts the cluster that the tool in `bin` makes in an empty folder, runs the shell script `then` there, and ends
    /// the cluster again. Returns the image that the boards ran.
    fn starts_a_cluster(&self, bin: &Path, then: &str) -> Vec<u8> {
        let _slots = slots::take(slots::HALF);
        let registry = compose::registry();
        let run = |words: &[&str]| {
            let output = self
                .command("hearth", bin, System::Other)
                .args(words)
                .output();
            output.expect("the installed tool starts")
        };
        let lab = format!("install-{}", process::id());
        let up = run(&["up", "--name", &lab]);
        let status = run(&["status", "--lab", &lab]);
        let script = self
            .command("sh", bin, System::Other)
            .args(["-exc", then])
            .env("HEARTH_LAB", &lab)
            .env("REGISTRY", registry.host())
            .output();
        let down = run(&["down", "--force", "--lab", &lab]);
        let said = good(up);
        assert!(said.contains("is up in lab"), "{said}");
        assert!(
            good(status).contains("3 of 3 voters"),
            "the cluster is not whole"
        );
        good(script.expect("a shell"));
        good(down);
        self.empty_working_folder();
        let image = self
            .home()
            .join(format!(".local/state/hearth/lab/{lab}/hearth.img"));
        fs::read(image).expect("the image that the tool had inside")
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

/// Checks that the package below `prefix` has the notices of Debian's files, and names the sources of those under the
/// GPL: of the bundle's kernel and busybox, and of the engine's iptables.
#[track_caller]
fn assert_credits(prefix: &Path) {
    let credits = prefix.join("share/doc/hearth/debian");
    let read = |name: &str| fs::read_to_string(credits.join(name)).expect(name);
    assert!(read("raspi-firmware/copyright").contains("Broadcom"));
    assert!(read("busybox-static/copyright").contains("common-licenses/GPL-2"));
    assert!(read("common-licenses/GPL-2").contains("Version 2, June 1991"));
    let sources = read("debian-sources");
    for source in ["linux", "busybox", "edk2", "iptables"] {
        assert!(sources.contains(&format!("\n{source} ")), "{sources}");
    }
}

/// Runs dpkg on a root that has no other package, not even the C library.
#[track_caller]
fn dpkg(root: &Path, verb: &str, what: &Path) {
    run(Command::new("dpkg")
        .arg(format!("--root={}", root.display()))
        .args(["--force-depends", "--force-not-root", "--force-bad-path"])
        .args(["--log=/dev/null", verb])
        .arg(what));
}

#[test]
fn packages_bring_all_that_a_cluster_needs() {
    const NAME: &str = "packages_bring_all_that_a_cluster_needs";
    if !is_long(NAME) {
        return;
    }
    Place::with(NAME, install_packages, |place| {
        let root = place.0.join("root");
        place.assert_finds_debians_files(&root.join("usr/bin"), System::Other);
        let image = place.starts_a_cluster(&root.join("usr/bin"), RUN_GUESTS);
        assert!(
            image == fs::read(paths::image()).expect("the image"),
            "the image inside is another"
        );
        dpkg(&root, "--purge", Path::new("hearth"));
        assert_eq!(files(&root), "", "what is left of the package");

        fs::remove_dir_all(place.home().join(".cache")).expect("the cache removed");
        let bin = place.home().join(".local/bin");
        place.assert_finds_debians_files(&bin, System::Other);
        place.starts_a_cluster(&bin, "hearth-operator --version");
        saw!(NAME, "a cluster from each package");
    });
}

/// Installs the Debian package below `root`, and the archive in the home's `.local`.
fn install_packages(place: &Place) {
    let project = paths::project();
    run(script("setup").arg("systemd-analyze"));
    let made = run(&mut script("package"));
    let made: Vec<PathBuf> = made.lines().map(|line| project.join(line)).collect();
    let [deb, archive] = &made[..] else {
        panic!("scripts/package made {made:?}");
    };

    let root = place.0.join("root");
    let memory = root.join("var/lib/dpkg");
    for folder in ["updates", "info"] {
        fs::create_dir_all(memory.join(folder)).expect("dpkg's folders");
    }
    fs::write(memory.join("status"), "").expect("dpkg's memory");
    dpkg(&root, "--install", deb);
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
    assert_units_start(place, &root.join("usr"), "/usr/bin");
    assert_credits(&root.join("usr"));

    let local = place.home().join(".local");
    fs::create_dir_all(&local).expect("a folder for the archive");
    run(Command::new("tar")
        .args(["--strip-components=1", "-xzf"])
        .arg(archive)
        .arg("-C")
        .arg(&local));
    assert_units_start(place, &local, "/usr/local/bin");
    assert_credits(&local);
}

/// Another user, in another folder, has the tool by `cargo install`: a cluster starts, with the very image that this
/// checkout has.
#[test]
fn cargo_installs_a_tool_with_the_same_image() {
    const NAME: &str = "cargo_installs_a_tool_with_the_same_image";
    if !is_long(NAME) {
        return;
    }
    let bin = |place: &Place| place.home().join(".cargo/bin");
    let install = |place: &Place| {
        install_with_cargo(place);
        assert_says_how_to_get_debians_files(place, &bin(place));
        place.assert_finds_debians_files(&bin(place), System::Debian);
    };
    Place::with(NAME, install, |place| {
        let image = place.starts_a_cluster(&bin(place), RUN_GUESTS);
        assert!(
            image == fs::read(paths::image()).expect("the image"),
            "another folder and home make another image"
        );
        saw!(NAME, "a cluster from what the tool has fetched");
    });
}

/// Checks the errors of a tool that has none of those files, on a system that is not Debian.
fn assert_says_how_to_get_debians_files(place: &Place, bin: &Path) {
    let packs = GUESTS.map(|(keys, missing)| (pack_guest(keys), missing));
    for (script, missing) in packs
        .into_iter()
        .chain([(FLASH.into(), "the Raspberry Pi's firmware")])
    {
        let output = place.shell(bin, System::Other, &script);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(missing),
            "{error}"
        );
        assert!(error.contains("release"), "{error}");
    }
}

fn install_with_cargo(place: &Place) {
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
    run(place
        .command("cargo", &toolchain, System::Debian)
        // The optimised tool is tried in its packages. This does not reach the cargo that makes the image.
        .args(["install", "--config=profile.release.opt-level=0", "--git"])
        .arg(url)
        .arg("hearth"));
}
