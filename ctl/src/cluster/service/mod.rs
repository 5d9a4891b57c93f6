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
use hearth_pack::{AddressMap, tell};
use lab_clock::Instant;

use super::addresses::Learned;
use super::naming::new_name;
use super::orders::{Done, Waited, wait_asking};
use super::reach::Reach;
use super::session::{Look, Session};
use super::waiting::{self, WaitOptions};
use operations::{ServiceRequest, plan_create, plan_delete};
use recheck::Recheck;
use text::ServiceList;
use view::{BackendState, Reports, ServiceView};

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
        reach: Reach,
    },
    /// Delete a service. Its connections break; its guests keep running.
    #[command(after_long_help = EXIT_CODES)]
    Delete {
        /// The service.
        name: String,
        #[command(flatten)]
        reach: Reach,
    },
}

#[derive(Args)]
struct Create {
    /// The service's name.
    #[arg(value_parser = new_name)]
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
    reach: Reach,
}

/// Runs a subcommand.
///
/// # Errors
/// A check fails, the cluster refuses, or nobody answers.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let reach = match &arguments.command {
        Command::Create(options) => &options.reach,
        Command::List { reach, .. } | Command::Delete { reach, .. } => reach,
    };
    reach.require_several_boards("service")?;
    match &arguments.command {
        Command::Create(options) => reach.order(|session| create(session, options)),
        Command::List { name, .. } => list(&mut reach.open()?, name.as_deref()),
        Command::Delete { name, .. } => reach.order(|session| {
            let done = plan_delete(&session.look()?, name)?.execute(session)?;
            Ok(Done::new(done).into())
        }),
    }
}

fn list(session: &mut Session, name: Option<&str>) -> Result<Answer, Failure> {
    let look = session.look()?;
    let mut services = ServiceView::all(&look, &Reports::ask(session, &look)?);
    if let Some(name) = name {
        look.service_called(name)?;
        services.retain(|it| it.name == name);
    }
    Ok(ServiceList { services }.into())
}

fn create(session: &mut Session, options: &Create) -> Result<Answer, Failure> {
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
    let look = session.look()?;
    let learned = Learned::ask(session, &look)?;
    let done = plan_create(&session.outline, &look, &learned, &request)?.execute(session)?;
    let known = AddressMap::of(&session.outline.boards, &look.ledger);
    tell(known.subnet_note(&request.name, request.address, request.vlan));
    if !options.wait.waits(false) {
        return Ok(Done::new(done).into());
    }
    let name = &request.name;
    let (interrupt, timeout, begun) = (Interrupt::catch()?, options.wait.timeout(), Instant::now());
    let check = request.check()?;
    let mut waited = match Recheck::of(&look.ledger, name, &check) {
        Some(mut recheck) => recheck.wait(session, &interrupt, timeout)?,
        None => Waited::Complete,
    };
    if waited == Waited::Complete {
        let left = timeout.map(|it| it.saturating_sub(begun.elapsed()));
        waited = wait_asking(session, &interrupt, left, &mut |session, look| {
            missing(session, look, name)
        })?;
    }
    waiting::answer(&done, &format!("{name} is serving"), waited)
}

/// What a service still lacks before clients can use it.
fn missing(session: &mut Session, look: &Look, name: &str) -> Result<Vec<String>, Failure> {
    let service = ServiceView::named(look, &Reports::ask(session, look)?, name);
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
