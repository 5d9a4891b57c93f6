//! One board on this machine with a full volume, a repository, and the tool with the server guest's settings.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use hearth_client::in_cluster;
use serde_json::Value;
use system::outside::OutsideServer;
use system::{json, paths};
use tempfile::TempDir;
use test_boards::{Boards, DISK_KERNEL, FakeDisk, UdpBoards, log_to_stderr};

/// The file that is fetched, and its size.
pub const PHOTO: (&str, u64) = ("srv/photos/2026/beach.jpg", 3_000_000);
const CONFIGURATION: &str = "\
cluster = { name = 'home', standalone = false, encrypt = false }
board = [{ name = 'alpha', address = '10.7.0.1/24' }]
[[guest]]
name = 'db'
memory = 16
kernel = 'disks'
wanted = 'stopped'
nic = [{}]
disk = [{ volume = 'data', copies = 1 }]
";
/// As a container's init formats its volume. What is free keeps its random bytes, so every segment is full.
const FORMAT: &str = "mke2fs -q -F -t ext4 -b 4096 -I 256 -i 16384 -O meta_bg,^resize_inode \
                      -E nodiscard,lazy_itable_init,lazy_journal_init -d files data.img";
/// Stands in for restic, and logs its command.
const WRAPPER: &str =
    "#!/bin/sh\necho $1 >>\"${0%/*}/calls\"\nPATH=${PATH#*:} exec restic \"$@\"\n";
/// Runs a command, and then shows what the kernel has counted for all of its processes.
const ACCOUNTED: &str = r#""$@" >answer || exit; cat /proc/$$/stat /proc/$$/io"#;
/// By the board's virtual clock.
const BOOT_TIME: Duration = Duration::from_secs(20);
const TICKS_PER_SECOND: f64 = 100.0;

pub struct Site {
    pub boards: UdpBoards,
    pub server: OutsideServer,
    folder: TempDir,
    /// It is in memory, so that the writes to the disk are only the others.
    cache: TempDir,
}

/// What a command and its children have cost.
pub struct Cost {
    pub cpu_seconds: f64,
    pub written_bytes: f64,
    pub answer: Vec<u8>,
}

fn shell(folder: &Path, script: &str) {
    let mut command = Command::new("sh");
    command
        .args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin; {script}")])
        .env("hearth", crate::web::tool());
    let output = command.current_dir(folder).output().expect("a shell");
    assert!(output.status.success(), "{output:?}");
}

fn write_random(path: &Path, bytes: u64) {
    fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
    let mut random = File::open("/dev/urandom")
        .expect("random bytes")
        .take(bytes);
    io::copy(&mut random, &mut File::create(path).expect("a file")).expect("space");
}

impl Site {
    /// The guest `db` is stopped. Its thin volume has `gib` GiB, which are also in the file `data.img`.
    pub fn new(gib: u64) -> Self {
        let folder = tempfile::tempdir_in(paths::results()).expect("a folder");
        let path = |name: &str| folder.path().join(name);
        write_random(&path("data.img"), gib << 30);
        write_random(&path("files").join(PHOTO.0), PHOTO.1);
        for (name, text) in [
            ("cluster.toml", CONFIGURATION.as_bytes()),
            ("disks", DISK_KERNEL),
            ("backup.key", test_kit::REPOSITORY_PASSWORD.as_bytes()),
            ("restic", WRAPPER.as_bytes()),
        ] {
            fs::write(path(name), text).expect("a file");
        }
        fs::set_permissions(path("restic"), fs::Permissions::from_mode(0o755)).expect("a mode");
        shell(
            folder.path(),
            &format!(
                "{FORMAT}; mkdir {} {}
             $hearth pack cluster.toml --board alpha -o alpha.cpio
             $hearth volume init alpha.img --format=pool --size={}G
             $hearth volume create alpha.img data --from=data.img --thin",
                in_cluster::HOME,
                in_cluster::SCRATCH,
                gib + 2
            ),
        );
        let package = fs::read(path("alpha.cpio")).expect("the package");
        let disk = File::options()
            .read(true)
            .write(true)
            .open(path("alpha.img"))
            .expect("the disk");
        let site = Self {
            boards: UdpBoards::start(1, || {
                log_to_stderr();
                Boards::boot(vec![package], vec![FakeDisk::in_file(disk)])
            }),
            server: OutsideServer::start_at(&path("repository"), "127.0.0.1"),
            cache: tempfile::tempdir_in("/dev/shm").expect("a folder in memory"),
            folder,
        };
        let table = format!("[backup]\nrepository = '{}'\n", site.server.repository());
        fs::write(site.path("cluster.toml"), CONFIGURATION.to_owned() + &table).expect("a file");
        site.empty_repository();
        site.boards.with(|it| it.sleep(BOOT_TIME));
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Replaces the repository by a new one, with the key and the compression that users get.
    pub fn empty_repository(&self) {
        shell(
            self.folder.path(),
            "rm -rf repository/config repository/*/*",
        );
        self.restic(&["init"]);
        self.forget_cache();
        self.take_restic_calls();
    }

    pub fn forget_cache(&self) {
        shell(self.cache.path(), "rm -rf ./*");
    }

    /// The commands that restic has had since the last call.
    pub fn take_restic_calls(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.path("calls")).unwrap_or_default();
        fs::write(self.path("calls"), "").expect("a file");
        calls.lines().map(String::from).collect()
    }

    /// The bytes that the board has sent since the last call, with their frames' headers.
    pub fn take_sent_bytes(&self) -> f64 {
        self.boards.with(|it| it.take_sent_bytes(0)) as f64
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let path = format!(
            "{}:{}",
            self.folder.path().display(),
            std::env::var("PATH").expect("PATH")
        );
        let mut command = Command::new(program);
        command
            .current_dir(self.folder.path())
            .envs(in_cluster::variables(self.folder.path()))
            .envs([
                ("PATH", path),
                ("RESTIC_REPOSITORY", self.server.repository()),
            ])
            .env("RESTIC_PASSWORD_FILE", self.path("backup.key"))
            .env("RESTIC_CACHE_DIR", self.cache.path())
            .env("no_proxy", "*")
            .stdin(Stdio::null());
        command
    }

    fn tool_options(&self) -> [String; 2] {
        [
            "--json".into(),
            format!("--at=alpha={}", self.boards.addresses()[0]),
        ]
    }

    pub fn tool_command(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(crate::web::tool());
        command
            .args(arguments)
            .args(self.tool_options())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command
    }

    fn accounted(&self, command: &mut Command) -> Cost {
        let output = command.output().expect("a shell");
        let answer = fs::read(self.path("answer")).expect("its answer");
        assert!(
            output.status.success(),
            "{:?}: {output:?} {}",
            command.get_args(),
            answer.escape_ascii()
        );
        let text = String::from_utf8_lossy(&output.stdout);
        let number = |it: &str| it.parse::<f64>().expect("a number");
        // The user and system times of the children are the 16th and 17th fields.
        let ticks: f64 = text.split(' ').skip(15).take(2).map(number).sum();
        let written = text.lines().find_map(|it| it.strip_prefix("write_bytes: "));
        Cost {
            cpu_seconds: ticks / TICKS_PER_SECOND,
            written_bytes: number(written.expect("I/O accounting")),
            answer,
        }
    }

    pub fn tool(&self, arguments: &[&str]) -> Cost {
        let mut command = self.command("sh");
        command
            .args(["-c", ACCOUNTED, "sh"])
            .arg(crate::web::tool());
        self.accounted(command.args(arguments).args(self.tool_options()))
    }

    pub fn restic(&self, arguments: &[&str]) -> Cost {
        self.accounted(
            self.command("sh")
                .args(["-c", ACCOUNTED, "sh", "restic"])
                .args(arguments),
        )
    }

    pub fn restic_json(&self, arguments: &[&str]) -> Value {
        json::parse(self.restic(arguments).answer)
    }
}
