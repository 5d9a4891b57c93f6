//! The guest's run: boot, the container, and power-off.

use std::io::{self, Read as _};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use hearth_init_protocol::settings::Settings;
use hearth_init_protocol::{EXIT_PREFIX, FAILURE_PREFIX, OUTPUT_PREFIX};

use crate::agent::{Agent, Reporter, Started};
use crate::compose::Instructions;
use crate::container::spec::Spec;
use crate::container::{Container, health, process};
use crate::log::Log;
use crate::log::mask::{Masker, is_secret};
use crate::shares::Shares;
use crate::storage::data::DataVolume;
use crate::storage::engine;
use crate::storage::root::{REPLACED_VOLUMES, Root, has_replaced_volumes};
use crate::support::{background, lock, print_line, say, warn_on_error};
use crate::{machine, network, storage};

/// The container starts without an address after this time.
const DHCP_TIMEOUT: Duration = Duration::from_secs(10);
/// How much of the container's output is repeated on the console at its end. Boards keep 4 KiB of that.
const LAST_LINES: u32 = 10;
const LAST_LINE_BYTES: usize = 240;

enum Event {
    NetworkReady,
    SharesChanged,
    PowerKey,
    Ended(u8),
}

/// Runs the container until it ends, and powers off. It returns only if that fails.
pub fn run() {
    if let Err(error) = boot() {
        print_line(FAILURE_PREFIX, error);
    }
    machine::power_off();
}

fn boot() -> io::Result<()> {
    machine::prepare()?;
    let (sender, events) = mpsc::channel();
    let (power_key, network_ready) = (sender.clone(), sender.clone());
    background(move || machine::wait_for_power_key().map(|()| post(&power_key, Event::PowerKey)))?;
    network::start(move || post(&network_ready, Event::NetworkReady))?;

    let settings = storage::read_settings()?;
    let data = Arc::new(DataVolume::mount()?);
    machine::remove_boot_files()?;
    let guest = Guest {
        log: Arc::new(Log::load(&Path::new(storage::DATA).join("log"))),
        masker: Masker::new(masked_values(&settings)),
        settings,
        data,
        sender,
        events,
    };
    guest.run_and_report();
    Ok(())
}

fn masked_values(settings: &Settings) -> Vec<String> {
    let secrets = settings.secrets.0.iter().filter(|it| is_secret(it.0, it.1));
    secrets.map(|it| it.1.clone()).collect()
}

fn post(sender: &Sender<Event>, event: Event) {
    // Nobody listens once the guest is powering off.
    let _ = sender.send(event);
}

/// A guest whose data volume is mounted.
struct Guest {
    settings: Settings,
    data: Arc<DataVolume>,
    log: Arc<Log>,
    masker: Masker,
    sender: Sender<Event>,
    events: Receiver<Event>,
}

impl Guest {
    fn run_and_report(&self) {
        let log_start = self.log.end();
        let outcome = self.run_container();
        if !matches!(outcome, Ok(None | Some(0))) {
            if machine::has_run_out_of_memory() {
                self.log.note(
                    "the guest ran out of memory, and a process was killed. Give it more memory",
                );
            }
            if self.data.is_full() {
                self.log.note("the data volume is full. Make it larger");
            }
        }
        warn_on_error(self.log.save());
        warn_on_error(self.data.unmount());
        for line in self.log.last_lines(log_start, LAST_LINES).lines() {
            print_line(
                OUTPUT_PREFIX,
                &line[..line.floor_char_boundary(LAST_LINE_BYTES)],
            );
        }
        match outcome {
            Ok(Some(code)) => print_line(EXIT_PREFIX, code),
            Ok(None) => say("shut down before the container had started"),
            Err(error) => print_line(
                FAILURE_PREFIX,
                self.masker.mask_text(error.to_string().as_bytes()),
            ),
        }
        self.log.wait_for_followers();
    }

    /// Returns the exit code, or `None` if the power button was pressed before the start.
    fn run_container(&self) -> io::Result<Option<u8>> {
        let mut spec = Spec::new(storage::mount_image()?, &self.settings)?;
        let root = Root::assemble(&spec)?;
        let shares = Shares::prepare(
            storage::ROOT.as_ref(),
            &self.settings.shares,
            &mut spec.entrypoint.env,
        )?;
        let shares = Arc::new(shares);
        if spec.is_compose {
            let instructions = Instructions {
                update: self.settings.update.clone(),
                secrets: masked_values(&self.settings),
            };
            engine::prepare(&instructions, &shares)?;
        }
        if has_replaced_volumes() {
            self.log.note(&format!(
                "a path became a volume again, and kept its newer files. The older ones are in {REPLACED_VOLUMES} \
                 until you delete them"
            ));
        }
        let first_event = self.events.recv_timeout(DHCP_TIMEOUT).inspect_err(|_| {
            let text =
                "no DHCP server has answered yet, so the container starts without an address";
            say(text);
            self.log.note(text);
        });
        if first_event
            .into_iter()
            .chain(self.events.try_iter())
            .any(|it| matches!(it, Event::PowerKey))
        {
            return Ok(None);
        }

        let started = Arc::new(OnceLock::new());
        let mut agent = Some(self.agent(
            &started,
            root,
            Reporter::new(shares.clone(), spec.is_compose),
        ));
        self.mount_shares(&shares, spec.is_compose)?;
        // The engine decides for each of its containers.
        while !spec.is_compose && !shares.unmounted().is_empty() {
            agent
                .take()
                .into_iter()
                .try_for_each(|it| self.start_services(it))?;
            if let Ok(Event::PowerKey) = self.events.recv() {
                return Ok(None);
            }
        }

        let (output, writer) = process::pipe()?;
        let (log, masker) = (self.log.clone(), self.masker.clone());
        let collector = background(move || collect(output, masker, &log))?;
        let sender = self.sender.clone();
        let container = Arc::new(Container::start(spec, writer, move |code| {
            post(&sender, Event::Ended(code))
        })?);
        say("the container has started. `hearth guest logs` shows its output");
        let health = health::start(&container, &self.data, &self.masker)?;
        started.get_or_init(|| Started {
            container: container.clone(),
            health,
        });
        warn_on_error(agent.into_iter().try_for_each(|it| self.start_services(it)));
        let code = self.supervise(&container);
        // The end of its PID 1 has ended all writers. The thread has reported any failure itself.
        let _ = collector.join();
        Ok(Some(code))
    }

    fn mount_shares(&self, shares: &Arc<Shares>, is_compose: bool) -> io::Result<()> {
        let (announced, log, sender) = (
            Arc::new(Mutex::new(shares.clone())),
            self.log.clone(),
            self.sender.clone(),
        );
        shares.start(move |news| {
            log.note(news);
            if is_compose {
                warn_on_error(engine::announce_shares(&lock(&announced)));
            }
            post(&sender, Event::SharesChanged);
        })
    }

    fn agent(&self, started: &Arc<OnceLock<Started>>, root: Root, reporter: Reporter) -> Agent {
        Agent {
            started: started.clone(),
            data: self.data.clone(),
            log: self.log.clone(),
            root: Arc::new(root),
            masker: self.masker.clone(),
            reporter,
            commands: Default::default(),
            change_count: None,
        }
    }

    fn start_services(&self, agent: Agent) -> io::Result<()> {
        background(move || agent.serve())?;
        let log = self.log.clone();
        background(move || log.keep_saving())?;
        self.data.start_maintenance()
    }

    /// Waits for the container's exit code, and stops it when the power button is pressed.
    fn supervise(&self, container: &Container) -> u8 {
        let mut stopping_since: Option<Instant> = None;
        loop {
            let timeout = stopping_since.map_or(Duration::MAX, |it| {
                container.spec.stop_timeout.saturating_sub(it.elapsed())
            });
            match self.events.recv_timeout(timeout) {
                Ok(Event::Ended(code)) => return code,
                Ok(Event::NetworkReady | Event::SharesChanged) => {}
                Ok(Event::PowerKey) => {
                    // A container that cannot write would use up its time.
                    self.data.wait_until_thawed();
                    container.entrypoint.signal(container.spec.stop_signal);
                    stopping_since = Some(Instant::now());
                }
                Err(_) => {
                    self.log
                        .note("the container has not stopped in time, and is killed");
                    container.entrypoint.kill();
                    stopping_since = None;
                }
            }
        }
    }
}

/// Copies the container's output into the log until it ends.
fn collect(mut output: io::PipeReader, mut masker: Masker, log: &Log) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    while let length @ 1.. = output.read(&mut buffer)? {
        log.append(&masker.push(&buffer[..length]));
    }
    log.append(&masker.finish());
    Ok(())
}
