//! `hearth-compose`: the init under another name, inside a Compose guest's engine (`docs/internals/compose.md`).
//!
//! - `daemon` is the engine's entrypoint. It runs Docker, and keeps the projects started.
//! - `orders` carries out what the tool asks.
//! - Both use an [`Engine`], whose work is in `checks` and `changes` (new files, and what they cost), `projects`
//!   (starting), `down`, `resources` (the volumes and networks that a project owns), `update`, `pins` (the images of a
//!   project that is down) and `services` (their state).
//! - `store` keeps the projects' records, `files` writes their folders, and `variables` finds their secrets.
//! - `docker` talks to Docker and Compose, and `gate` keeps a container from starting without its share.

mod changes;
mod checks;
mod containerd;
mod daemon;
mod docker;
mod down;
#[cfg(test)]
mod fake_docker;
mod files;
mod gate;
mod orders;
mod output;
mod pins;
mod projects;
mod resources;
mod services;
mod store;
#[cfg(test)]
mod tests;
mod update;
mod variables;

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, io};

use hearth_init_protocol::project::PROGRAM;
use serde::{Deserialize, Serialize};

use crate::support::Context as _;
use docker::{Daemon, Docker};
use output::Output;
use store::Store;

/// The folder in the engine's `/run` that it shares with the init.
pub const SHARED_FOLDER: &str = "hearth";
/// In that: the init under its other names, its [`Instructions`], the paths of the shares that are not mounted, and the
/// engine's report.
pub const PROGRAM_FOLDER: &str = "bin";
pub const INSTRUCTIONS_FILE: &str = "instructions";
pub const UNMOUNTED_FILE: &str = "unmounted";
pub const REPORT_FILE: &str = "report";
/// The name under which Docker calls the `gate`.
pub const RUNTIME: &str = "runc";

const PROJECTS: &str = "/projects";

/// What the engine needs of the guest's settings.
#[derive(Default, Serialize, Deserialize)]
pub struct Instructions {
    /// The staged update that is to be tried.
    pub update: Option<String>,
    /// The values to mask, besides those of the projects.
    pub secrets: Vec<String>,
}

/// The projects of a guest, and the Docker that runs them. Several processes have one each, and share its files.
struct Engine<D> {
    docker: D,
    store: Store,
    /// The [`SHARED_FOLDER`], which is empty after a boot.
    shared: PathBuf,
    instructions: Instructions,
    output: Output,
}

impl<D: Docker> Engine<D> {
    fn open(docker: D, projects: &Path, shared: &Path) -> io::Result<Self> {
        let instructions: Instructions =
            serde_json::from_slice(&fs::read(shared.join(INSTRUCTIONS_FILE))?)?;
        let engine = Self {
            docker,
            store: Store::new(projects),
            shared: shared.into(),
            output: Output::default(),
            instructions,
        };
        engine.learn_secrets()?;
        Ok(engine)
    }

    /// Has the output mask the secrets of the guest, and of the projects that it has by now.
    fn learn_secrets(&self) -> io::Result<()> {
        self.output.hide(&self.instructions.secrets);
        for project in self.store.projects()? {
            self.output.hide(&project.secrets);
        }
        Ok(())
    }

    /// Takes the right to change projects and images, if it is free. It ends with the file, or with this process.
    fn try_lock(&self) -> io::Result<Option<File>> {
        let file = File::create(self.shared.join("lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error).context("lock the projects"),
        }
    }

    /// Waits for that right.
    fn lock(&self) -> io::Result<File> {
        self.try_lock()?.map_or_else(
            || {
                self.output
                    .say("waiting until other work on the projects has ended");
                let file = File::create(self.shared.join("lock"))?;
                file.lock().map(|()| file)
            },
            Ok,
        )
    }
}

fn shared_folder() -> PathBuf {
    Path::new("/run").join(SHARED_FOLDER)
}

/// Runs as the program that this process is named after, if that is not the init.
pub fn run_by_name() -> Option<ExitCode> {
    let arguments = Vec::from_iter(env::args_os().map(|it| it.to_string_lossy().into_owned()));
    let (name, arguments) = arguments.split_first()?;
    let result = match Path::new(name).file_name()?.to_str()? {
        RUNTIME => gate::run(arguments),
        PROGRAM => run_command(arguments),
        _ => return None,
    };
    Some(result.map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        ExitCode::from,
    ))
}

fn run_command(arguments: &[String]) -> io::Result<u8> {
    let engine = Engine::open(Daemon, PROJECTS.as_ref(), &shared_folder())?;
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["serve"] => daemon::serve(engine),
        ["check"] => engine.check().map(|()| 0),
        ["accept"] if engine.trial()?.is_some() => engine.accept().map(|()| 0),
        ["accept"] => Err(io::Error::other("no update is being tried")),
        ["order"] => Ok(orders::obey(&engine)),
        ["exec", project, service, ref rest @ ..] => orders::exec(&engine, project, service, rest),
        _ => Err(io::Error::other(
            "this program is for `hearth compose`. In the guest, use `docker compose` in /projects/NAME",
        )),
    }
}
