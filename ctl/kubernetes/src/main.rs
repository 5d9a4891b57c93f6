//! `hearth-operator`: the operator of one site, or the placer of a fleet.

#[cfg(feature = "lab")]
mod lab;

use std::error::Error;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, value_parser};
use hearth_client::{ClusterConfig, Code, ConfigSource, Environment, parse_board_address};
use hearth_fleet::placer::Settings;
use hearth_operator::{ApiServer, Candidate, placer, site};
use tokio::signal::unix::{SignalKind, signal};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Steers many Hearth clusters from one Kubernetes API server.
///
/// Run either command twice, on two machines, and the second stands by. Guests go on without them.
#[derive(Parser)]
#[command(version)]
struct Options {
    #[command(subcommand)]
    command: Command,
    /// The API server and the credentials; by default those of kubectl, or of the pod's service account.
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The namespace of the guests, into which the chart was installed.
    #[arg(
        long,
        global = true,
        value_name = "NAMESPACE",
        default_value = "hearth",
        env = "HEARTH_FLEET"
    )]
    fleet: String,
    /// How long the standby waits for a leader that has fallen silent. A site is Unknown after twice as long.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30, value_parser = value_parser!(u64).range(3..=600))]
    lease_seconds: u64,
    /// Also log what is sent to the boards.
    #[arg(short, long, global = true)]
    verbose: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Carry out the placements of one site, and report on it. This runs at the site, beside its cluster.toml.
    Site(SiteOptions),
    /// Decide which sites have which guests. This runs once for the fleet, and needs no cluster's key.
    Placer {
        /// How long a site must be Unknown before its guests with allowDuplicates are replaced elsewhere.
        #[arg(long, value_name = "SECONDS", default_value_t = 300)]
        replace_after_seconds: u32,
    },
}

#[derive(Args)]
struct SiteOptions {
    /// The name of the Site.
    #[arg(env = "HEARTH_SITE")]
    name: String,
    /// The cluster's configuration. Its folder must be writable, since the lock and firmware are kept there.
    #[arg(
        long,
        value_name = "FILE",
        env = "HEARTH_CLUSTER",
        default_value = "cluster.toml"
    )]
    cluster: PathBuf,
    /// The name that the cluster must have; by default the site's.
    #[arg(long, value_name = "NAME", env = "HEARTH_CLUSTER_NAME")]
    cluster_name: Option<String>,
    /// The cluster's key; by default the one that the configuration names, or cluster.key beside it.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// The lab that runs the boards; by default they are on this machine's network.
    #[cfg(feature = "lab")]
    #[arg(long, value_name = "LAB", env = "HEARTH_LAB")]
    lab: Option<String>,
    /// Override the configured address of a board or witness; may be given several times.
    #[arg(long, value_name = "BOARD=ADDRESS[:PORT]", value_parser = parse_board_address)]
    at: Vec<(String, SocketAddrV4)>,
}

impl SiteOptions {
    fn settings(self, fleet: String) -> hearth_client::Result<site::Settings> {
        let source = ConfigSource {
            cluster: self.cluster,
            key: self.key,
            at: self.at,
        };
        // A standby would find a mistake only on the day that it is needed.
        let cluster = ClusterConfig::load(&source)?.outline.cluster;
        // With another site's cluster it would report that site's guests as duplicates, and then remove them.
        if cluster.as_str() != self.cluster_name.as_ref().unwrap_or(&self.name) {
            return Err(Code::Configuration.error(format!(
                "{} describes the cluster {cluster}. If that is the one of site {}, add --cluster-name {cluster}",
                source.cluster.display(),
                self.name
            )));
        }
        #[cfg(feature = "lab")]
        let environment = self.lab.map_or_else(Environment::default, lab::environment);
        #[cfg(not(feature = "lab"))]
        let environment = Environment::default();
        Ok(site::Settings {
            fleet,
            site: self.name,
            source,
            environment,
        })
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = Options::parse();
    let (own, others) = match options.verbose {
        true => (Level::DEBUG, Level::DEBUG),
        false => (Level::INFO, Level::ERROR),
    };
    let filter = Targets::new()
        .with_default(others)
        .with_target("kube_client", None::<Level>);
    let format = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    tracing_subscriber::registry()
        .with(format.with_target(false))
        .with(filter.with_target("hearth_operator", own))
        .init();
    match run(options).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hearth-operator: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(options: Options) -> Result<(), Box<dyn Error>> {
    let api = ApiServer::connect(options.kubeconfig.as_deref()).await?;
    let candidate = Candidate::new(Duration::from_secs(options.lease_seconds));
    let (mut interrupt, mut terminate) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
    );
    let stop = async {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    match options.command {
        Command::Site(site) => {
            site::run(api, site.settings(options.fleet)?, candidate, stop).await?
        }
        Command::Placer {
            replace_after_seconds,
        } => {
            let settings = Settings {
                namespace: options.fleet,
                replace_after: Duration::from_secs(replace_after_seconds.into()),
            };
            placer::run(api, settings, candidate, stop).await;
        }
    }
    Ok(())
}
