//! The init of all container guests, as a test has scripted it.

use std::collections::BTreeMap;

use cluster_proto::ids::Micros;
use hearth_init_protocol::project::PROGRAM;
use hearth_init_protocol::report::Report;
use hearth_init_protocol::settings::Settings;
use hearth_init_protocol::stream::{
    Changes, Command, Health, LogPage, LogStart, MAX_DATA_BYTES, Output, Reply, Request, State,
    Transfer,
};
use hearth_init_protocol::{EXIT_PREFIX, OUTPUT_PREFIX};

use crate::FakeCompose;

/// How many lines of the log an ending container repeats on its console.
const LAST_LINES: u32 = 20;

type Runner<'a> = dyn FnMut(&FakeCommand) -> Option<CommandResult> + Send + 'a;
type Run = Box<Runner<'static>>;

/// How containers behave. The keys of its maps are guests' names or images' digests.
#[derive(Default)]
pub struct FakeInit {
    /// What every container has printed.
    pub log: Vec<u8>,
    /// The verdicts of the containers that have a HEALTHCHECK.
    pub health: BTreeMap<String, Health>,
    /// The exit codes of the containers that end as soon as they run.
    pub exits: BTreeMap<String, u8>,
    /// What every container has written outside its volumes.
    pub changes: Changes,
    /// What the inits report, by their guests' names.
    pub reports: BTreeMap<String, Report>,
    /// The projects of all Compose guests.
    pub compose: FakeCompose,
    /// True while no init has opened its port.
    pub is_absent: bool,
    /// Is called at each transfer until it ends the command. Without it, every command behaves like `cat`.
    pub run: Option<Run>,
    /// All commands that have been started.
    pub commands: Vec<FakeCommand>,
}

/// A command that a tool has started.
#[derive(Clone, Debug, Default)]
pub struct FakeCommand {
    /// The guest's name.
    pub guest: String,
    /// The command, with its terminal's latest size.
    pub command: Command,
    /// Its input so far.
    pub stdin: Vec<u8>,
    /// True once no more input follows.
    pub has_input_ended: bool,
    /// True once the tool has closed it.
    pub is_closed: bool,
    result: Option<CommandResult>,
}

/// How a command ends.
#[derive(Clone, Debug, Default)]
pub struct CommandResult {
    /// All of its standard output.
    pub stdout: Vec<u8>,
    /// All of its standard error.
    pub stderr: Vec<u8>,
    /// Its exit code.
    pub exit_code: u8,
}

/// A container guest that runs.
pub struct FakeContainer {
    name: String,
    settings: Settings,
    started_at: Micros,
}

impl FakeContainer {
    /// A guest that has just started. An unreadable settings disk stands for the defaults.
    #[must_use]
    pub fn new(name: &str, settings_disk: &[u8], now: Micros) -> Self {
        Self {
            name: name.into(),
            settings: Settings::from_disk(settings_disk).unwrap_or_default(),
            started_at: now,
        }
    }

    fn entry<T: Copy>(&self, map: &BTreeMap<String, T>) -> Option<T> {
        map.get(&self.name)
            .or(map.get(&self.settings.digest))
            .copied()
    }
}

impl FakeInit {
    /// The answer to `hearth-health`.
    #[must_use]
    pub fn verdict(&self, container: &FakeContainer) -> &'static str {
        match container.entry(&self.health) {
            Some(Health::Starting) => "starting",
            Some(Health::Unhealthy) => "unhealthy",
            Some(Health::Healthy) | None => "healthy",
        }
    }

    /// What the guest prints on its console before it powers off; `None` if its container keeps running.
    #[must_use]
    pub fn exit_output(&self, container: &FakeContainer) -> Option<String> {
        let fails_trial = self
            .compose
            .fails_trial(&container.name, &container.settings);
        let code = container.entry(&self.exits).or(fails_trial.then_some(1))?;
        let tail = String::from_utf8_lossy(&self.log[self.tail_offset(LAST_LINES)..]);
        let lines = String::from_iter(tail.lines().flat_map(|it| [OUTPUT_PREFIX, it, "\r\n"]));
        Some(format!("{lines}{EXIT_PREFIX}{code}\r\n"))
    }

    /// The answer to `hearth-stream`.
    pub fn answer(&mut self, container: &FakeContainer, message: &str, now: Micros) -> String {
        let reply = match Request::decode(message).expect("a request") {
            Request::Report => Reply::Report(Report {
                engine: container
                    .settings
                    .is_compose
                    .then(|| self.compose.report(&container.name)),
                ..self
                    .reports
                    .get(&container.name)
                    .cloned()
                    .unwrap_or_default()
            }),
            Request::Log(start) => Reply::Log(self.log_page(start)),
            Request::Start(command) => {
                if self.commands.iter().all(|it| it.command.id != command.id) {
                    self.commands.push(FakeCommand {
                        guest: container.name.clone(),
                        command,
                        ..FakeCommand::default()
                    });
                }
                Reply::Done
            }
            Request::Transfer(transfer) => match self
                .commands
                .iter_mut()
                .find(|it| it.command.id == transfer.id && !it.is_closed)
            {
                Some(command) if command.command.arguments == [PROGRAM, "order"] => {
                    let mut obey = |it: &FakeCommand| {
                        it.has_input_ended
                            .then(|| self.compose.obey(&it.guest, &it.stdin))
                    };
                    Reply::Output(command.transfer(&transfer, Some(&mut obey)))
                }
                Some(command) => Reply::Output(
                    command.transfer(&transfer, self.run.as_mut().map(|it| it.as_mut() as _)),
                ),
                None => Reply::Failed("there is no such command".into()),
            },
            Request::Close(id) => {
                self.commands
                    .iter_mut()
                    .for_each(|it| it.is_closed |= it.command.id == id);
                Reply::Done
            }
            Request::Changes => Reply::Changes(self.changes.clone()),
            Request::State => Reply::State(State {
                digest: container.settings.digest.clone(),
                uptime_ms: now.since(container.started_at).0 / 1_000,
                health: container.entry(&self.health),
                health_output: String::new(),
                volumes: container.settings.volumes.clone(),
            }),
        };
        reply.encode().expect("the reply fits")
    }

    fn tail_offset(&self, lines: u32) -> usize {
        let last = self
            .log
            .split_inclusive(|it| *it == b'\n')
            .rev()
            .take(lines as usize);
        self.log.len() - last.map(<[u8]>::len).sum::<usize>()
    }

    fn log_page(&self, start: LogStart) -> LogPage {
        let end = self.log.len() as u64;
        let offset = match start {
            LogStart::Offset(offset) => offset.min(end),
            LogStart::Tail(lines) => self.tail_offset(lines) as u64,
        };
        LogPage {
            offset,
            bytes: part(&self.log, offset, MAX_DATA_BYTES),
            end,
        }
    }
}

impl FakeCommand {
    fn transfer(&mut self, transfer: &Transfer, run: Option<&mut Runner<'_>>) -> Output {
        let known = (self.stdin.len() as u64).checked_sub(transfer.input_offset);
        self.stdin.extend(part(
            &transfer.input,
            known.expect("the input has no gap"),
            usize::MAX,
        ));
        self.has_input_ended |= transfer.input_ends;
        self.command.terminal = transfer.terminal.or(self.command.terminal);
        let is_cat = run.is_none();
        if let (Some(run), None) = (run, &self.result) {
            self.result = run(self);
        }
        let (stdout, stderr, exit_code): (&[u8], &[u8], _) = match &self.result {
            Some(result) => (&result.stdout, &result.stderr, Some(result.exit_code)),
            None if is_cat => (&self.stdin, &[], self.has_input_ended.then_some(0)),
            None => (&[], &[], None),
        };
        let stdout = part(stdout, transfer.stdout_offset, MAX_DATA_BYTES);
        let stderr = part(
            stderr,
            transfer.stderr_offset,
            MAX_DATA_BYTES - stdout.len(),
        );
        Output {
            input_offset: self.stdin.len() as u64,
            exit_code: exit_code.filter(|_| stdout.len() + stderr.len() < MAX_DATA_BYTES),
            stdout,
            stderr,
        }
    }
}

fn part(bytes: &[u8], offset: u64, limit: usize) -> Vec<u8> {
    let rest = bytes.get(offset as usize..).unwrap_or_default();
    rest[..rest.len().min(limit)].to_vec()
}
