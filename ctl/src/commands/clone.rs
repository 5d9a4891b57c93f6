//! `hearth guest clone`.

use std::net::Ipv4Addr;

use hearth_client::clone::CloneRequest;
use hearth_client::{Planned, Result};
use hearth_common::report::EXIT_CODES;

use super::execute::run_plan;
use super::{Output, Target, WaitOptions};

/// Make a new guest from an existing one, without copying data.
///
/// The clone has its own name and addresses, and thin volumes on those of the same boards that are online. It boots
/// from them as after a power cut. What is stored inside them, such as SSH host keys or a static address, is the same
/// as in the original. `hearth apply` leaves the clone alone.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// The original, which may be running.
    guest: String,
    /// The clone's name. Its volumes' names begin with it.
    name: String,
    /// Start from this snapshot instead of the present state.
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// Replaces an IPv4 address of the original, once for each; otherwise the next that the cluster does not use.
    #[arg(long = "address", value_name = "ADDRESS")]
    addresses: Vec<Ipv4Addr>,
    /// Do not have qemu-guest-agent freeze the guest's file systems for the snapshot.
    #[arg(long)]
    no_freeze: bool,
    /// Do not start it yet.
    #[arg(long)]
    stopped: bool,
    /// Start it even if it has the original's writable shares, secrets or Compose projects.
    #[arg(long, conflicts_with = "stopped")]
    start: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

pub fn run(arguments: &Arguments) -> Result<Output> {
    let request = CloneRequest {
        guest: arguments.guest.clone(),
        name: arguments.name.clone(),
        snapshot: arguments.snapshot.clone(),
        addresses: arguments.addresses.clone(),
        stopped: arguments.stopped,
        start: arguments.start,
        no_freeze: arguments.no_freeze,
        wait: arguments.wait.given(),
    };
    arguments.target.change(|client| {
        let cloned = run_plan(client, Planned::lossless(request))?;
        Ok(Output::of(&cloned).failed_if(cloned.created.complete == Some(false)))
    })
}
