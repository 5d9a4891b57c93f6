//! `hearth service`: one address that several guests serve.
//!
//! This file has the command line. [`operations`] plans changes, [`view`] works out the status, and [`text`] prints it.
//! [`recheck`] waits for the result of a changed health check.

pub mod operations;
pub mod recheck;
pub mod text;
pub mod view;

use clap::{Args, Subcommand, value_parser};
use cluster_proto::manifest::VLAN_MAX;
use cluster_proto::state::types::{CheckPath, Name, ServicePort};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::parse::{self, Endpoint};
use hearth_pack::{AddressMap, print_notes};
use lab_clock::Instant;

use super::addresses::LearnedAddressTable;
use super::naming::parse_name;
use super::orders::{Done, Waited, wait_asking};
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::waiting::{self, WaitOptions};
use operations::{ServiceRequest, plan_create, plan_delete};
use recheck::Recheck;
use text::ServiceList;
use view::{BackendState, ServiceReports, ServiceStatus};

const CREATE: &str = "\
Examples:
  hearth service create www 192.168.1.50:80 --to web-1,web-2
  hearth service create www 192.168.1.50 --port 80,443:8443 --to group:web --http /health

Choose an unused address in the guests' subnet, outside the range of your DHCP server. The guests need no set-up. \
--wait waits for an announcer and a healthy back end. `hearth apply` leaves such a service alone.";

/// Create, list and delete services: addresses that several guests serve.
#[derive(Args)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Spread the connections to an address over several guests.
    #[command(after_long_help = format!("{CREATE}\n\n{EXIT_CODES}"))]
    Create(Box<Create>),
    /// Show services with their announcers, back ends, health and connections.
    #[command(after_long_help = EXIT_CODES)]
    List {
        /// Only this service.
        name: Option<String>,
        #[command(flatten)]
        reach: Target,
    },
    /// Delete a service. Its connections break; its guests keep running.
    #[command(after_long_help = EXIT_CODES)]
    Delete {
        /// The service.
        name: String,
        #[command(flatten)]
        reach: Target,
    },
}

#[derive(Args)]
struct Create {
    /// The service's name.
    #[arg(value_parser = parse_name)]
    name: Name,
    /// Its IPv4 address, with a port unless --port is given.
    #[arg(value_name = "ADDRESS[:PORT]", value_parser = parse::endpoint)]
    endpoint: Endpoint,
    /// Its back ends: guests, separated by commas, or group:NAME.
    #[arg(long, value_name = "GUESTS", required = true, value_delimiter = ',')]
    to: Vec<String>,
    /// A port, such as 80, 53/udp, or 443:8443 if the guests listen on 8443; may be given several times.
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',', value_parser = parse::port)]
    ports: Vec<ServicePort>,
    /// The VLAN of the address. Each back end needs a NIC in it.
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=i64::from(VLAN_MAX)))]
    vlan: Option<u16>,
    /// Send all connections of a client to the same back end.
    #[arg(long)]
    sticky: bool,
    /// Check health by an HTTP request for this path, instead of a TCP connection.
    #[arg(long, value_name = "PATH", value_parser = parse::http_path)]
    http: Option<CheckPath>,
    /// The guests' TCP port to check, instead of the first one that they serve.
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    check_port: Option<u16>,
    /// If the service exists, give it these settings.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    reach: Target,
}

/// Runs a subcommand.
///
/// # Errors
/// A check fails, the cluster refuses, or nobody answers.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let target = match &arguments.command {
        Command::Create(options) => &options.reach,
        Command::List { reach: target, .. } | Command::Delete { reach: target, .. } => target,
    };
    target.require_several_boards("service")?;
    match &arguments.command {
        Command::Create(options) => target.order(|client| create(client, options)),
        Command::List { name, .. } => list(&mut target.connect()?, name.as_deref()),
        Command::Delete { name, .. } => target.order(|client| {
            let done = plan_delete(&client.view()?, name)?.execute(client)?;
            Ok(Done::new(done).into())
        }),
    }
}

fn list(client: &mut Session, name: Option<&str>) -> Result<Answer, Failure> {
    let view = client.view()?;
    let mut services = ServiceStatus::all(&view, &ServiceReports::ask(client, &view)?);
    if let Some(name) = name {
        view.service_named(name)?;
        services.retain(|it| it.name == name);
    }
    Ok(ServiceList { services }.into())
}

fn create(client: &mut Session, options: &Create) -> Result<Answer, Failure> {
    let request = ServiceRequest {
        name: options.name.clone(),
        address: options.endpoint.address,
        vlan: options.vlan,
        ports: options
            .endpoint
            .port
            .iter()
            .chain(&options.ports)
            .copied()
            .collect(),
        to: options.to.clone(),
        sticky: options.sticky,
        http: options.http.clone(),
        check_port: options.check_port,
        replace: options.replace,
    };
    let view = client.view()?;
    let learned = LearnedAddressTable::ask(client, &view)?;
    let done = plan_create(&client.outline, &view, &learned, &request)?.execute(client)?;
    let known = AddressMap::of(&client.outline.boards, &view.state);
    print_notes(known.subnet_note(&request.name, request.address, request.vlan));
    if !options.wait.waits(false) {
        return Ok(Done::new(done).into());
    }
    let name = &request.name;
    let (interrupt, timeout, started) =
        (Interrupt::catch()?, options.wait.timeout(), Instant::now());
    let check = request.check()?;
    let mut waited = match Recheck::of(&view.state, name, &check) {
        Some(mut recheck) => recheck.wait(client, &interrupt, timeout)?,
        None => Waited::Complete,
    };
    if waited == Waited::Complete {
        let left = timeout.map(|it| it.saturating_sub(started.elapsed()));
        waited = wait_asking(client, &interrupt, left, &mut |client, view| {
            missing(client, view, name)
        })?;
    }
    waiting::answer(&done, &format!("{name} is serving"), waited)
}

/// What a service still lacks before clients can use it.
fn missing(client: &mut Session, view: &ClusterView, name: &str) -> Result<Vec<String>, Failure> {
    let service = ServiceStatus::named(view, &ServiceReports::ask(client, view)?, name);
    let service =
        service.ok_or_else(|| Failure::Trouble(format!("service {name} was deleted meanwhile")))?;
    let Some(trouble) = service.trouble() else {
        return Ok(Vec::new());
    };
    let backends = service
        .backends
        .iter()
        .filter(|it| it.state != BackendState::Healthy)
        .map(|it| format!("{} is {}", it.guest, text::health(it)));
    Ok([trouble].into_iter().chain(backends).collect())
}
