//! `hearth metrics`.

use std::io::{Write as _, stdout};
use std::net::SocketAddr;

use hearth_client::{Result, metrics};
use hearth_common::report::EXIT_CODES;
use hearth_server::Exporter;

use super::{Output, Target};

/// Print the cluster's metrics, or serve them to Prometheus.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// Serve http://ADDRESS/metrics until Ctrl-C; port 0 picks a free one.
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    target: Target,
}

/// Prints the metrics, or serves them over HTTP.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let target = &arguments.target;
    let Some(address) = arguments.listen else {
        return target.query(metrics::query);
    };
    // Mistakes in the configuration go to the operator now, rather than to Prometheus later.
    target.config()?;
    let exporter = Exporter::bind(address)?;
    let own = exporter.address();
    // A closed output must not stop the command.
    let _ =
        writeln!(stdout(), "metrics are at http://{own}/metrics").and_then(|()| stdout().flush());
    let mut kept = None;
    exporter.run(|| {
        let mut client = kept.take().map_or_else(|| target.connect(), Ok)?;
        let page = metrics::query(&mut client)?;
        // After an error the client is dropped, so the next scrape reads the configuration again.
        kept = Some(client);
        Ok(page.to_string())
    })
}
