//! Runs the program `restic` on one repository.
//!
//! Secrets reach it by its environment and by files, never by its arguments, and are removed from what it reports.

mod errors;
mod locks;
mod mount;
mod process;
mod runs;
pub mod ssh;

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{self, Path, PathBuf};
use std::process::{ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::guest_files::fuse::WORKING_DIRECTORY;
use hearth_client::in_cluster::require_remote;
use hearth_client::{Code, Environment, Error, Progress, Result};
use hearth_common::private;
use hearth_common::shell::quoted;
use hearth_pack::backup::RepositoryConfig;

use self::errors::{Place, diagnose, has_ended_early, summarize, unwrap_fatal_error};
use self::locks::LockWatch;
use self::process::{MAX_POLL_INTERVAL, Wait, cannot_run};

pub use self::errors::NO_SPACE_ADVICE;
pub use self::mount::Mounted;
pub use self::process::Running;

/// How long to wait for another program's lock on the repository.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How much of restic's standard error is read.
const MAX_ERROR_BYTES: u64 = 1 << 20;
/// The most that is read of its standard output.
const MAX_OUTPUT_BYTES: u64 = 256 << 20;
/// The length of a SHA-256 in hexadecimal.
const ID_DIGITS: usize = 64;
/// Shorter values of the environment file, such as a region or a number, are left in errors.
const MIN_SECRET_BYTES: usize = 6;
/// What would override the repository or its password, hide other hosts' snapshots, or add progress lines to the
/// output. restic gets none of them from this program's environment or from the environment file.
const IGNORED_VARIABLES: [&str; 7] = [
    "RESTIC_HOST",
    "RESTIC_PASSWORD",
    "RESTIC_PASSWORD_COMMAND",
    "RESTIC_PASSWORD_FILE",
    "RESTIC_PROGRESS_FPS",
    "RESTIC_REPOSITORY",
    "RESTIC_REPOSITORY_FILE",
];

/// If this is set, in the environment or the environment file, backups and restores do without FUSE.
const NO_FUSE_VARIABLE: &str = "HEARTH_NO_FUSE";
/// restic abbreviates an ID to no fewer digits, and names a mounted snapshot's folder with so many.
pub const SHORT_ID_DIGITS: usize = 8;
/// The snapshots, packs or trees that one command line names.
pub const ID_BATCH: usize = 500;
/// restic's exit code for a snapshot that lacks some of its files.
const PARTIAL_EXIT_CODE: i32 = 3;

/// One repository.
#[derive(Clone)]
pub struct Restic {
    pub config: RepositoryConfig,
    pub environment: Environment,
    /// The lines of the environment file.
    variables: Vec<(String, String)>,
    has_cache: bool,
    /// Set once there is a reason to think that the repository is damaged. All clones share it.
    is_in_doubt: Arc<AtomicBool>,
    /// Set once this program has seen damage itself. All clones share it.
    has_seen_damage: Arc<AtomicBool>,
}

/// How a command has ended.
pub struct Ended {
    /// Its standard output.
    pub output: Result<Vec<u8>>,
    /// The same if it has failed only because it could not read some files, and has saved a snapshot of the others.
    pub partial_output: Option<Vec<u8>>,
    /// Its standard error, in which restic also reports some failures that leave its exit code at 0.
    pub errors: String,
}

impl Restic {
    /// Reads the files with the secrets. The repository is not touched yet.
    pub fn open(config: &RepositoryConfig, environment: &Environment) -> Result<Self> {
        if environment.is_inside_cluster() {
            require_remote(&config.location)?;
            if config.location.starts_with("sftp:") {
                ssh::prepare()?;
            }
        }
        let password = &config.password_file;
        let has_password =
            hearth_common::source::read_bytes(password).map(|it| !it.trim_ascii().is_empty());
        if !has_password.as_ref().is_ok_and(|it| *it) {
            let why = has_password.map_or_else(|it| it.to_string(), |_| "it is empty".into());
            return Err(Code::File.error(text!(
                "cannot read the backups' password from {}: {why}. Put it back, or name it with `password_file` or \
                 --password-file; for a new repository, `hearth backup \
                 init` makes one",
                password.display()
            )));
        }
        let variables = config.environment_file.as_deref().map(read_variables);
        let variables = variables.transpose()?.unwrap_or_default();
        let is_other =
            |it: &(String, String)| it.0 == "RESTIC_REPOSITORY" && it.1 != config.location;
        if variables.iter().any(is_other) {
            environment.note(format!(
                "`environment_file` sets RESTIC_REPOSITORY, which is ignored: the repository is {}",
                config.location
            ));
        }
        Ok(Self {
            config: config.clone(),
            environment: environment.clone(),
            has_cache: has_writable_cache(&variables),
            variables,
            is_in_doubt: Arc::default(),
            has_seen_damage: Arc::default(),
        })
    }

    /// The same repository as another machine would read it. The cache can have sound copies of damaged files.
    pub fn without_cache(&self) -> Self {
        Self {
            has_cache: false,
            ..self.clone()
        }
    }

    /// False if the operator has turned FUSE off.
    pub fn may_use_fuse(&self) -> bool {
        std::env::var_os(NO_FUSE_VARIABLE).is_none()
            && self.variables.iter().all(|it| it.0 != NO_FUSE_VARIABLE)
    }

    pub fn check_cancelled(&self) -> Result<()> {
        match self.environment.is_cancelled() {
            true => Err(Code::Cancelled.error("cancelled")),
            false => Ok(()),
        }
    }

    /// The usual [`Wait`].
    fn sleep(&self, duration: Duration) -> Result<()> {
        thread::sleep(duration);
        self.check_cancelled()
    }

    /// The repository's folder, if it is on this machine.
    pub fn folder(&self) -> Option<&Path> {
        let location = self.config.location.as_str();
        let path = Path::new(location.strip_prefix("local:").unwrap_or(location));
        path.is_absolute().then_some(path)
    }

    /// The start of a shell command for restic on this repository.
    pub fn command_line(&self) -> String {
        let password = self.config.password_file.to_string_lossy();
        let variables = self.config.environment_file.as_ref();
        let variables =
            variables.map(|it| format!("set -a; . {}; ", quoted(&it.to_string_lossy())));
        format!(
            "{}restic -r {} -p {}",
            variables.unwrap_or_default(),
            quoted(&self.config.location),
            quoted(&password)
        )
    }

    /// True if a warning about a snapshot is due to its file, and not to the way there.
    pub fn shows_bad_snapshot(&self, warning: &str) -> bool {
        errors::shows_damage(warning) || self.folder().is_some_and(|it| it.join("config").exists())
    }

    /// Notes that the repository may be damaged.
    pub fn doubt(&self) {
        self.is_in_doubt.store(true, Ordering::Relaxed);
    }

    /// Remembers if `result` shows damage, since its error may be retried or reach the operator as another one.
    pub fn note_damage<T>(&self, result: Result<T>) -> Result<T> {
        if result.as_ref().is_err_and(|it| it.code == Code::Damaged) {
            self.has_seen_damage.store(true, Ordering::Relaxed);
            self.doubt();
        }
        result
    }

    pub fn has_seen_damage(&self) -> bool {
        self.has_seen_damage.load(Ordering::Relaxed)
    }

    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Ordering::Relaxed)
    }

    /// Runs a command to its end, and returns its standard output. It waits while another program has the
    /// repository's lock.
    pub fn run(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        self.run_in(None, arguments).output
    }

    /// The first 64 bits of the repository's ID, which are never zero.
    pub fn repository_id(&self) -> Result<u64> {
        let config: serde_json::Value =
            serde_json::from_slice(&self.run(&["cat", "config", "--no-lock"])?).unwrap_or_default();
        let id = config["id"]
            .as_str()
            .filter(|it| is_id(it))
            .and_then(|it| u64::from_str_radix(&it[..16], 16).ok());
        id.map(|it| it.max(1))
            .ok_or_else(|| Code::Failed.error("restic does not say which ID the repository has"))
    }

    /// The IDs of the repository's files of one kind, such as `packs`.
    pub fn list(&self, kind: &str) -> Result<Vec<String>> {
        let output = self.run_once(None, &["list", kind, "--no-lock"]).output?;
        let text = String::from_utf8_lossy(&output);
        let ids = text.lines().filter(|it| is_id(it));
        Ok(ids.map(String::from).collect())
    }

    /// Like [`Self::run`], in a working directory.
    pub fn run_in(&self, folder: Option<&Path>, arguments: &[&str]) -> Ended {
        self.run_serving(folder, arguments, &mut |it| self.sleep(it))
    }

    /// Like [`Self::run_in`], and calls `wait` for as long as restic runs.
    pub fn run_serving(
        &self,
        folder: Option<&Path>,
        arguments: &[&str],
        wait: &mut Wait<'_>,
    ) -> Ended {
        let (started, mut watch) = (Instant::now(), None);
        loop {
            let ended = self.attempt(folder, arguments, wait);
            let is_locked = ended.output.as_ref().is_err_and(|it| it.code == Code::Busy);
            if !is_locked || started.elapsed() >= LOCK_TIMEOUT {
                return ended;
            }
            let watch = watch.get_or_insert_with(|| {
                let text = "another program is using the repository".into();
                (self.environment.progress)(Progress::Waiting { text });
                LockWatch::default()
            });
            let resume_at = Instant::now() + LOCK_RETRY_INTERVAL;
            while Instant::now() < resume_at && !self.environment.is_cancelled() {
                thread::sleep(MAX_POLL_INTERVAL);
            }
            if let Err(error) = watch.remove_abandoned(self) {
                let output = Err(error);
                return Ended { output, ..ended };
            }
        }
    }

    /// Runs a command once. It fails with [`Code::Busy`] if the repository is locked.
    pub fn run_once(&self, folder: Option<&Path>, arguments: &[&str]) -> Ended {
        self.attempt(folder, arguments, &mut |it| self.sleep(it))
    }

    fn attempt(&self, folder: Option<&Path>, arguments: &[&str], wait: &mut Wait<'_>) -> Ended {
        let (mut errors, mut partial_output) = (String::new(), None);
        let mut run = || {
            let mut output = tempfile::tempfile().map_err(temporary_file)?;
            let copy = output.try_clone().map_err(temporary_file)?;
            let mut running = self.spawn(folder, arguments, copy.into())?;
            let status = running.wait(wait)?;
            errors = self.read_errors(&mut running.errors);
            let mut bytes = Vec::new();
            output.rewind().map_err(temporary_file)?;
            output
                .take(MAX_OUTPUT_BYTES)
                .read_to_end(&mut bytes)
                .map_err(temporary_file)?;
            if status.success() && !has_ended_early(&errors) {
                return Ok(bytes);
            }
            partial_output = (status.code() == Some(PARTIAL_EXIT_CODE)).then_some(bytes);
            Err(self.failure(&mut running.errors, status))
        };
        let output = run();
        Ended {
            output,
            partial_output,
            errors,
        }
    }

    /// Runs a command once, with a file as its standard output.
    pub fn run_into(&self, folder: Option<&Path>, arguments: &[&str], output: File) -> Result<()> {
        self.finish(self.spawn(folder, arguments, output.into())?)
    }

    /// Starts a command whose output the caller reads. [`Self::finish`] says how it has ended.
    pub fn stream(&self, arguments: &[&str]) -> Result<(Running, ChildStdout)> {
        let mut running = self.spawn(None, arguments, Stdio::piped())?;
        let output = running.child.stdout.take().expect("it is piped");
        Ok((running, output))
    }

    /// Waits for a command's end.
    pub fn finish(&self, mut running: Running) -> Result<()> {
        match running.wait(&mut |it| self.sleep(it))? {
            status
                if status.success() && !has_ended_early(&self.read_errors(&mut running.errors)) =>
            {
                Ok(())
            }
            status => Err(self.failure(&mut running.errors, status)),
        }
    }

    fn spawn(&self, folder: Option<&Path>, arguments: &[&str], output: Stdio) -> Result<Running> {
        tracing::debug!(?arguments, "running restic");
        let password = path::absolute(&self.config.password_file).map_err(cannot_run)?;
        let errors = tempfile::tempfile().map_err(temporary_file)?;
        let mut command = Command::new("restic");
        command.envs(self.variables.iter().map(|it| (&it.0, &it.1)));
        for name in IGNORED_VARIABLES {
            command.env_remove(name);
        }
        if let Some(folder) = folder {
            command.current_dir(folder).env("PWD", WORKING_DIRECTORY);
        }
        let is_inside = self.environment.is_inside_cluster();
        let child = command
            .args(arguments)
            .args((!self.has_cache).then_some("--no-cache"))
            // Nobody else would remove the caches of former repositories from the server guest's volume.
            .args((self.has_cache && is_inside).then_some("--cleanup-cache"))
            .env("RESTIC_REPOSITORY", &self.config.location)
            .env("RESTIC_PASSWORD_FILE", password)
            // It takes `--time` as local time.
            .env("TZ", "UTC")
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors.try_clone().map_err(temporary_file)?)
            .spawn();
        let child = child.map_err(cannot_run)?;
        Ok(Running {
            _record: is_inside.then(|| runs::record(child.id())).flatten(),
            child,
            errors,
        })
    }

    fn read_errors(&self, errors: &mut File) -> String {
        let mut bytes = Vec::new();
        // Without its words, the error still has the exit status.
        let _ = errors
            .rewind()
            .and_then(|()| errors.take(MAX_ERROR_BYTES).read_to_end(&mut bytes));
        let mut text = unwrap_fatal_error(&String::from_utf8_lossy(&bytes));
        let secrets = self.variables.iter().map(|it| &it.1);
        for secret in secrets.filter(|it| it.len() >= MIN_SECRET_BYTES) {
            text = text.replace(secret, "***");
        }
        text
    }

    fn failure(&self, errors: &mut File, status: ExitStatus) -> Error {
        let text = self.read_errors(errors);
        if self.environment.is_inside_cluster()
            && let Some(error) = ssh::explain(&self.config.location, &text, ssh::server_ssh_key)
        {
            return error;
        }
        let (code, advice) = diagnose(&text, self.folder().map_or(Place::Remote, Place::Folder));
        let advice = match code {
            Code::Damaged => text!("{advice}. {REPAIR_ADVICE}"),
            _ => advice,
        };
        let summary = summarize(&text).unwrap_or_else(|| status.to_string());
        let location = &self.config.location;
        code.error(text!("restic failed on {location} ({summary}){advice}"))
    }
}

/// Tells damage from other failures, which are passed on.
pub fn is_damaged<T>(result: Result<T>) -> Result<bool> {
    match result {
        Err(error) if error.code == Code::Damaged => Ok(true),
        result => result.map(|_| false),
    }
}

/// Whether a text is the whole ID of one of restic's files.
pub fn is_id(text: &str) -> bool {
    text.len() == ID_DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Whether restic can write to the folder that it would choose for its cache. From version 0.19 on it fails otherwise.
fn has_writable_cache(variables: &[(String, String)]) -> bool {
    let variable = |name: &str| {
        let own = variables.iter().rfind(|it| it.0 == name);
        let value = own
            .map(|it| it.1.clone().into())
            .or_else(|| std::env::var_os(name));
        value.filter(|it| !it.is_empty()).map(PathBuf::from)
    };
    let in_home = if cfg!(target_os = "macos") {
        "Library/Caches/restic"
    } else {
        ".cache/restic"
    };
    let folder = variable("RESTIC_CACHE_DIR")
        .or_else(|| Some(variable("XDG_CACHE_HOME")?.join("restic")))
        .or_else(|| Some(variable("HOME")?.join(in_home)));
    // A relative one would end up among the files that are backed up.
    folder.is_some_and(|it| {
        it.is_absolute()
            && private::create_subfolder(&it).is_ok()
            && tempfile::tempfile_in(&it).is_ok()
    })
}

/// Reads `NAME=value` lines as systemd and shells have them. An error names a line by its number only.
fn read_variables(path: &Path) -> Result<Vec<(String, String)>> {
    let text = hearth_common::source::read(path).map_err(|why| Error::file("read", path, why))?;
    let lines = (1..).zip(text.lines().map(str::trim));
    let settings = lines.filter(|it| !it.1.is_empty() && !it.1.starts_with('#'));
    let parse = |(number, line): (usize, _)| {
        let path = path.display();
        let why = format!("line {number} of {path} is not of the form NAME=value");
        parse_variable(line).ok_or_else(|| Code::File.error(why))
    };
    settings.map(parse).collect()
}

fn parse_variable(line: &str) -> Option<(String, String)> {
    let (name, value) = line
        .strip_prefix("export ")
        .unwrap_or(line)
        .split_once('=')?;
    let (name, value) = (name.trim(), value.trim());
    let is_name = !name.is_empty()
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || it == '_');
    let unquote = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    let value = unquote('"').or_else(|| unquote('\'')).unwrap_or(value);
    (is_name && !value.contains('\0')).then(|| (name.into(), value.into()))
}

fn temporary_file(error: io::Error) -> Error {
    Error::file("write to", &std::env::temp_dir(), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_read_as_people_write_them() {
        let pair = |name: &str, value: &str| Some((name.into(), value.into()));
        assert_eq!(
            parse_variable("export KEY = \"a=b c\""),
            pair("KEY", "a=b c")
        );
        assert_eq!(parse_variable("KEY='x'"), pair("KEY", "x"));
        assert_eq!(parse_variable("KEY=\""), pair("KEY", "\""));
        assert_eq!(
            [parse_variable("secret"), parse_variable("a b=c")],
            [None, None]
        );
    }
}
