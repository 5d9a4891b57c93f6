//! `hearth protect`.

use hearth_client::ids::ProtectionKind;
use hearth_client::protection::{self, ProtectRequest};
use hearth_client::{Result, Wait};
use hearth_common::report::EXIT_CODES;

use super::{Output, Target, WaitOptions, execute};

const ABOUT: &str = "\
Another board, the standby, keeps a copy of the guest. If the guest's board is lost, the guest resumes there instead \
of rebooting. Without an option, the command shows the guest's protection.
--on and --snapshot wait until the standby is ready. If there can be none, they say why, and the exit code is 1. The \
setting stays in effect then, as it does after Ctrl-C: the guest gets a standby as soon as it can.
For a guest of cluster.toml, `hearth guest set GUEST --protect memory` also changes the file. Otherwise `hearth apply` \
undoes this.";

/// Let a guest survive the loss of its board without a reboot.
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
        _ => return target.query(|client| protection::query(client, guest)),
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
