//! `hearth protect`.

use hearth_client::ids::ProtectionKind;
use hearth_client::protection::{self, ProtectRequest};
use hearth_client::{Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, WaitOptions, execute};

const ABOUT: &str = "\
Another board, the guest's backup, keeps a copy of it. If the guest's board is lost, the guest goes on there instead of booting anew. Without an option this tells how the guest stands.

--on and --snapshot wait until the backup is ready. If there can be none as things are, they say why, and the exit code is 1. The order stands then, and after Ctrl-C, too: the guest gets a backup as soon as it can.

Write `protect = \"memory\"` or `\"snapshot\"` under its [[guest]] in cluster.toml, too: `hearth apply` sets what the description says.";

/// Have a guest resume on a standby board, with its memory, when its own board is lost.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(mut_group("WaitOptions", |it| it.requires("kind")))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// Protect its memory: it loses nothing, and keeps its connections. Its output waits for the standby.
    #[arg(long, group = "kind")]
    on: bool,
    /// Copy it every few seconds: a failover loses those seconds, and no output waits. For guests without volumes.
    #[arg(long, group = "kind")]
    snapshot: bool,
    /// Do not protect it: it reboots elsewhere when its board is lost.
    #[arg(long, group = "kind")]
    off: bool,
    #[command(flatten)]
    wait: WaitOptions,
    #[command(flatten)]
    target: Target,
}

/// Shows or changes a guest's protection.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let Arguments { guest, target, .. } = arguments;
    let kind = match arguments {
        Arguments { on: true, .. } => ProtectionKind::Memory,
        Arguments { snapshot: true, .. } => ProtectionKind::Snapshot,
        Arguments { off: true, .. } => ProtectionKind::None,
        _ => {
            return Ok(Output::of(&protection::query(
                &mut target.connect()?,
                guest,
            )?));
        }
    };
    let request = ProtectRequest {
        guest: guest.clone(),
        kind,
        wait: arguments.wait.resolve(Wait::Unlimited),
    };
    target.change(|client| {
        let plan = protection::plan_protect(client, &request)?;
        let report = execute(client, plan, request.wait)?;
        Ok(Output::of(&report).failed_if(report.done.complete == Some(false)))
    })
}
