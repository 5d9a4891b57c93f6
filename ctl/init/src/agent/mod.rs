//! The guest agent. Its thread opens no file on the data volume, so it can always answer the thaw.

mod commands;
mod report;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use hearth_init_protocol::stream::{Changes, Health, Reply, Request, State};
use nix::poll::{PollFd, PollFlags, ppoll};
use serde_json::{Value, json};

use crate::clock;
use crate::container::Container;
use crate::container::health::Verdict;
use crate::log::Log;
use crate::log::mask::Masker;
use crate::machine::{self, DeviceEvents};
use crate::storage::data::DataVolume;
use crate::storage::root::Root;
use crate::support::{Context as _, lock, spawn};
use commands::Commands;
pub use report::Reporter;

const PORT_NAME: &str = "org.qemu.guest_agent.0";
/// How the names of Docker's own interfaces begin. No client reaches their addresses.
const DOCKER_INTERFACES: [&str; 3] = ["docker", "br-", "veth"];
/// A port cannot be waited on while its other end is closed. A board never closes it.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(200);
/// A count of the changes that nobody has fetched for so long is out of date.
const CHANGES_LIFETIME: Duration = Duration::from_secs(5);

/// A container that has started.
pub struct Started {
    pub container: Arc<Container>,
    /// `None` without a HEALTHCHECK.
    pub health: Option<Arc<Mutex<Verdict>>>,
}

pub struct Agent {
    /// Empty while the container waits for its shares.
    pub started: Arc<OnceLock<Started>>,
    pub data: Arc<DataVolume>,
    pub log: Arc<Log>,
    pub root: Arc<Root>,
    pub masker: Masker,
    pub reporter: Reporter,
    pub commands: Commands,
    /// The thread that counts the changes. It also returns when it finished.
    pub change_count: Option<JoinHandle<(io::Result<Changes>, Instant)>>,
}

impl Agent {
    /// Answers the board until the guest powers off.
    pub fn serve(mut self) -> io::Result<()> {
        let mut port = open_port().context("open the agent's port")?;
        let mut parser = wire::Parser::default();
        loop {
            // The port also fails while memory is short. The board repeats what gets no answer.
            if self.serve_once(&mut port, &mut parser).is_err() {
                thread::sleep(RECONNECT_INTERVAL);
            }
        }
    }

    fn serve_once(&mut self, port: &mut File, parser: &mut wire::Parser) -> io::Result<()> {
        let timeout = self.commands.expire(Instant::now());
        if ppoll(
            &mut [PollFd::new(port.as_fd(), PollFlags::POLLIN)],
            timeout.map(Into::into),
            None,
        )? == 0
        {
            return Ok(());
        }
        let mut buffer = [0; 4096];
        match port.read(&mut buffer)? {
            0 => Err(io::ErrorKind::NotConnected.into()),
            length => port.write_all(&parser.receive(&buffer[..length], |name, arguments| {
                self.execute(name, arguments)
            })),
        }
    }

    fn execute(&mut self, name: &str, arguments: &Value) -> io::Result<Value> {
        let number = |key: &str| arguments[key].as_u64().ok_or(io::ErrorKind::InvalidInput);
        match name {
            "guest-network-get-interfaces" => interfaces(),
            // Both return the number of file systems.
            "guest-fsfreeze-freeze" => self.data.freeze().map(|()| json!(1)),
            "guest-fsfreeze-thaw" => self.data.thaw().map(|()| json!(1)),
            "guest-get-time" => Ok(json!(clock::now().as_nanos() as u64)),
            "guest-set-time" => {
                clock::set(Duration::from_nanos(number("time")?)).map(|()| json!({}))
            }
            "hearth-time" => {
                clock::follow(Duration::from_millis(number("unix_ms")?)).map(|()| json!({}))
            }
            // A container that has ended gets no verdict: its guest is about to power off.
            "hearth-health" => Ok(json!(self.state().map_or(Health::Starting, |it| {
                it.health.unwrap_or(Health::Healthy)
            }))),
            "hearth-stream" => {
                let reply = match arguments["data"].as_str().and_then(Request::decode) {
                    Some(request) => self
                        .answer(request)
                        .unwrap_or_else(|it| Reply::Failed(it.to_string())),
                    None => Reply::Failed("the guest's init does not know this request".into()),
                };
                let too_long = || Reply::Failed("the answer is too long".into()).encode();
                Ok(json!(reply.encode().or_else(too_long)))
            }
            _ => Err(io::Error::other("the command is unknown")),
        }
    }

    fn answer(&mut self, request: Request) -> io::Result<Reply> {
        Ok(match request {
            Request::Log(start) => Reply::Log(self.log.read(start)),
            Request::Start(command) => {
                let container = self.started()?.container.clone();
                self.commands
                    .start(command, |command, streams| container.exec(command, streams))?;
                Reply::Done
            }
            Request::Transfer(transfer) => Reply::Output(self.commands.transfer(&transfer)?),
            Request::Close(id) => {
                self.commands.close(id);
                Reply::Done
            }
            Request::Changes => self.changes()?.map_or(Reply::Pending, Reply::Changes),
            Request::State => Reply::State(self.state()?),
            Request::Report => Reply::Report(self.reporter.report(&self.data)),
        })
    }

    /// Starts counting the changes, or returns the result.
    fn changes(&mut self) -> io::Result<Option<Changes>> {
        if let Some(thread) = self.change_count.take_if(|it| it.is_finished())
            && let Ok((changes, finished)) = thread.join()
            && finished.elapsed() < CHANGES_LIFETIME
        {
            let mut changes = changes.context("list the container's files")?;
            for (path, _) in &mut changes.largest {
                *path = self.masker.mask_text(path.as_bytes());
            }
            return Ok(Some(changes));
        }
        if self.change_count.is_none() {
            let root = self.root.clone();
            self.change_count = Some(spawn(move || (root.changes(), Instant::now()))?);
        }
        Ok(None)
    }

    fn started(&self) -> io::Result<&Started> {
        self.started
            .get()
            .ok_or_else(|| io::Error::other("the container has not started yet"))
    }

    fn state(&self) -> io::Result<State> {
        let Started { container, health } = self.started()?;
        if let Some(code) = container.entrypoint.exit_code() {
            return Err(io::Error::other(format!(
                "the container exited with code {code}"
            )));
        }
        let verdict = health.as_deref().map(lock);
        Ok(State {
            digest: container.spec.digest.clone(),
            uptime_ms: container.started.elapsed().as_millis() as u64,
            health: verdict.as_ref().map(|it| it.health),
            health_output: verdict.map(|it| it.output.clone()).unwrap_or_default(),
            volumes: container.spec.volumes.clone(),
        })
    }
}

/// The port gets its name some time after its driver has loaded.
fn open_port() -> io::Result<File> {
    let events = DeviceEvents::subscribe()?;
    loop {
        match machine::find_device("virtio-ports", "name", PORT_NAME) {
            Some(port) => return File::options().read(true).write(true).open(port),
            None => events.wait()?,
        }
    }
}

fn interfaces() -> io::Result<Value> {
    let mut interfaces = BTreeMap::<String, (String, Vec<Value>)>::new();
    let is_internal = |name: &str| DOCKER_INTERFACES.iter().any(|it| name.starts_with(it));
    for entry in nix::ifaddrs::getifaddrs()?.filter(|it| !is_internal(&it.interface_name)) {
        let (mac, addresses) = interfaces.entry(entry.interface_name).or_default();
        let Some(address) = entry.address else {
            continue;
        };
        if let Some(link) = address.as_link_addr() {
            *mac = link.to_string();
        } else if let Some(it) = address.as_sockaddr_in() {
            addresses.push(json!({"ip-address-type": "ipv4", "ip-address": it.ip()}));
        } else if let Some(it) = address.as_sockaddr_in6() {
            addresses.push(json!({"ip-address-type": "ipv6", "ip-address": it.ip()}));
        }
    }
    let describe = |(name, (mac, addresses))| json!({"name": name, "hardware-address": mac, "ip-addresses": addresses});
    Ok(interfaces.into_iter().map(describe).collect())
}
