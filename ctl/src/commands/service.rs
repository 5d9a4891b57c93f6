//! `hearth service`.

use clap::{Args, Subcommand, value_parser};
use cluster_proto::manifest::VLAN_MAX;
use cluster_proto::state::types::{CheckPath, Name, ServicePort};
use hearth_client::connection::parse_name;
use hearth_client::services::{self, Port, ServiceRequest};
use hearth_client::{Client, Plan as _, Result, Wait};
use hearth_common::report::EXIT_CODES;
use hearth_pack::parse::{self, Endpoint};

use super::{Output, Target, WaitOptions, execute};

const CREATE: &str = "\
Examples:
  hearth service create www 192.168.1.50:80 --to web-1,web-2
  hearth service create www 192.168.1.50 --port 80,443:8443 --to group:web --http /health

Choose an unused address in the guests' subnet, outside the range of your DHCP server. The guests need no set-up. \
--wait waits for an announcer and a healthy back end. `hearth apply` leaves such a service alone.";

/// Manage services: addresses that several guests serve.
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
        target: Target,
    },
    /// Delete a service. Its connections break; its guests keep running.
    #[command(after_long_help = EXIT_CODES)]
    Delete {
        /// The service.
        name: String,
        #[command(flatten)]
        target: Target,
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
    target: Target,
}

/// Runs a subcommand.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let target = match &arguments.command {
        Command::Create(options) => &options.target,
        Command::List { target, .. } | Command::Delete { target, .. } => target,
    };
    target.source().require_cluster()?;
    match &arguments.command {
        Command::Create(options) => target.change(|client| create(client, options)),
        Command::List { name, .. } => target.query(|it| services::list(it, name.as_deref())),
        Command::Delete { name, .. } => target.change(|client| {
            let plan = services::plan_delete(client, name)?;
            Ok(Output::done(&plan.execute(client)?))
        }),
    }
}

fn create(client: &mut Client, options: &Create) -> Result<Output> {
    let ports = options.endpoint.port.iter().chain(&options.ports);
    let request = ServiceRequest {
        name: options.name.to_string(),
        address: options.endpoint.address,
        vlan: options.vlan,
        ports: ports.map(Port::from).collect(),
        to: options.to.clone(),
        sticky: options.sticky,
        http: options.http.as_ref().map(ToString::to_string),
        check_port: options.check_port,
        replace: options.replace,
        wait: options.wait.resolve(Wait::No),
    };
    let plan = services::plan_create(client, &request)?;
    Ok(Output::done(&execute(client, plan, request.wait)?))
}
