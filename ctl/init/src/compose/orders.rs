//! What the tool asks by `exec`. Progress goes to standard error, and the result or the error to standard output.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use hearth_init_protocol::project::{
    FileChanges, MAX_ORDER_BYTES, MISTAKE, NOTHING_NEW, Order, Source,
};

use super::docker::{Docker, Run};
use super::store::{INSTALLED, RUNNING};
use super::{Engine, variables};
use crate::support::Context as _;

/// Carries out the order on standard input, and returns the exit code.
pub fn obey(engine: &Engine<impl Docker>) -> u8 {
    let mut input = Vec::new();
    let read = io::stdin()
        .take(MAX_ORDER_BYTES as u64)
        .read_to_end(&mut input);
    let order = read.and_then(|_| Order::decode(&input).map_err(io::Error::other));
    order
        .and_then(|it| engine.obey(it, &mut io::stdout()))
        .unwrap_or_else(|error| {
            // The tool may have gone.
            let _ = writeln!(io::stdout(), "{}", engine.output.mask(&error.to_string()));
            if error.kind() == io::ErrorKind::InvalidInput {
                MISTAKE
            } else {
                1
            }
        })
}

impl<D: Docker> Engine<D> {
    pub(super) fn obey(
        &self,
        order: Order,
        result: &mut (impl io::Write + Send),
    ) -> io::Result<u8> {
        match order {
            Order::Up(bundle) => self.change(|| self.up(bundle, &FileChanges::default()))?,
            Order::Change(bundle, approved) => self.change(|| self.up(bundle, &approved))?,
            Order::Preview(bundle) => serde_json::to_writer(result, &self.file_changes(bundle)?)?,
            Order::Down { project, with_data } => self.change(|| self.down(&project, with_data))?,
            Order::Restart(project, service) => self.change(|| {
                self.require(&project, &RUNNING)?;
                let mut arguments = vec!["restart", "--"];
                arguments.extend(service.as_deref());
                self.compose(&self.store.folder(&project), &arguments)
            })?,
            Order::Stage {
                id,
                timeout_s,
                bundles,
            } => {
                let _lock = self.lock_for_change()?;
                let news = self
                    .stage(id, timeout_s, bundles)
                    .inspect_err(|_| self.tidy())?;
                news.iter().try_for_each(|it| writeln!(result, "{it}"))?;
                return Ok(if news.is_empty() { NOTHING_NEW } else { 0 });
            }
            Order::Measure(project) => writeln!(result, "{}", self.measure(&project)?)?,
            Order::Show(project) => serde_json::to_writer(result, &self.source(&project)?)?,
            Order::Logs {
                project,
                service,
                tail,
                follow,
            } => {
                let mut print = |line: &str| writeln!(result, "{}", self.output.mask(line));
                self.logs(&project, service.as_deref(), tail, follow, &mut print)?;
            }
        }
        Ok(0)
    }

    fn lock_for_change(&self) -> io::Result<impl Sized> {
        if self.trial()?.is_some() {
            return Err(io::Error::other(
                "an update of this guest is being tried. Wait until it has ended, or undo it with `hearth guest \
                 update GUEST --back`",
            ));
        }
        let lock = self.lock()?;
        self.finish_down()?;
        // A staged update describes the projects as they were.
        self.discard_update()?;
        Ok(lock)
    }

    fn change(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _lock = self.lock_for_change()?;
        let result = work();
        self.tidy();
        result
    }

    /// What this leaves undone, the daemon or the next order does.
    fn tidy(&self) {
        for result in [
            self.discard_update(),
            self.store.flush(),
            self.publish().map(drop),
        ] {
            result.unwrap_or_else(|it| self.output.say(&format!("warning: {it}")));
        }
    }

    fn source(&self, name: &str) -> io::Result<Source> {
        self.require(name, &INSTALLED)?;
        let files = self.installed_files(name)?;
        let (file, text) = variables::compose_file(&files).unwrap_or_default();
        Ok(Source {
            file: file.into(),
            text,
            variables: variables::names(&files),
        })
    }

    pub(super) fn logs(
        &self,
        name: &str,
        service: Option<&str>,
        tail: Option<u32>,
        follows: bool,
        print: &mut (dyn FnMut(&str) -> io::Result<()> + Send),
    ) -> io::Result<()> {
        let project = self.require(name, &RUNNING)?;
        let tail = format!("--tail={}", tail.map_or("all".into(), |it| it.to_string()));
        let mut arguments = vec!["--project-name", &project.compose_name, "logs", &tail];
        arguments.extend(follows.then_some("--follow"));
        arguments.extend(
            service
                .into_iter()
                .flat_map(|it| ["--no-log-prefix", "--", it]),
        );
        // Compose clears each line for a terminal, even if there is none.
        let mut print = |line: &str| print(line.trim_start_matches("\x1b[2K"));
        self.docker.compose(
            &self.store.private(""),
            &arguments,
            &self.output,
            &mut print,
        )
    }
}

/// Becomes `docker exec`. The `arguments` are its options, `--`, and the command.
pub fn exec(
    engine: &Engine<impl Docker>,
    name: &str,
    service: &str,
    arguments: &[&str],
) -> io::Result<u8> {
    let containers = engine.containers_of(&engine.require(name, &RUNNING)?)?;
    let container = containers
        .iter()
        .find(|it| it.service == service && matches!(it.run, Run::Running(_)));
    let container =
        container.ok_or_else(|| io::Error::other(format!("{name}/{service} does not run")))?;
    let mut arguments = arguments.iter();
    let error = Command::new("docker")
        .args(["exec", "--interactive"])
        .args(io::stdin().is_terminal().then_some("--tty"))
        .args(arguments.by_ref().take_while(|it| **it != "--"))
        .arg(&container.id)
        .args(arguments)
        .exec();
    Err(error).context("run docker")
}
