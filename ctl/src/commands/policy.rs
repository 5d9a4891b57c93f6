//! The options that `hearth guest set` and `hearth guest create` share.

use hearth_client::policy::{NO_CHECK, Policy};
use hearth_common::units::Unit;

/// The options that say how the cluster reacts to a guest's trouble.
#[derive(clap::Args)]
#[command(next_help_heading = "Failover and checks")]
pub struct PolicyOptions {
    /// How long it waits for its lost board before it restarts elsewhere. A new guest has 10s with --image, --iso
    /// or --container, otherwise 0. A bare number is seconds.
    #[arg(long, value_name = "TIME", value_parser = milliseconds)]
    failover_delay: Option<u32>,
    /// Restart it when this keeps failing: tcp:PORT, http:PORT/PATH, agent, container or none.
    #[arg(long, value_name = "PROBE", value_parser = check)]
    check: Option<String>,
    /// How long after a boot failures of the check do not count. A new guest has 2m.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    check_startup: Option<u16>,
    /// The time between two probes. A new guest has 10s.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    check_interval: Option<u16>,
    /// How many probes in a row must fail. A new guest has 3.
    #[arg(long, value_name = "N")]
    check_failures: Option<u8>,
}

impl PolicyOptions {
    pub fn given(&self) -> Policy {
        Policy {
            failover_delay_ms: self.failover_delay,
            check: self.check.clone(),
            check_startup_s: self.check_startup,
            check_interval_s: self.check_interval,
            check_failures: self.check_failures,
        }
    }
}

fn check(text: &str) -> Result<String, String> {
    if text != NO_CHECK {
        hearth_pack::policy::probe(text)?;
    }
    Ok(text.into())
}

fn seconds(text: &str) -> Result<u16, String> {
    Unit::SECONDS.parse_option(text)
}

/// Parses a time into milliseconds. A bare number is seconds, as in the other options.
fn milliseconds(text: &str) -> Result<u32, String> {
    match text.parse::<u64>() {
        Ok(_) => Unit::MILLISECONDS.parse_option(&format!("{text}s")),
        Err(_) => Unit::MILLISECONDS.parse_option(text),
    }
}
