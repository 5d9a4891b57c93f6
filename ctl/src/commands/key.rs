//! `hearth key`.

use hearth_client::boards::key;
use hearth_client::{Done, Plan as _, Result, server_guest};

use super::execute::{accepts_losses, declined};
use super::{Output, Target};

const ABOUT: &str = "\
Anyone who has the key controls the cluster. If it may have leaked, change it:
  hearth key renew             a new cluster.key; the former one is kept beside it
  hearth upgrade               repacks and restarts the boards, one at a time
  hearth status                says who is still missing
  hearth key done              removes the former key
Both keys count until the last board has the new one, so the cluster is never without protection, and never without a leader.
A server guest gets the new key too. `hearth key done` asks to delete its snapshots, which hold the former one.";

/// Change the cluster's key while it runs.
#[derive(clap::Args)]
#[command(after_help = ABOUT)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Make a new key, and keep the former one until all boards have the new one
    Renew {
        #[command(flatten)]
        target: Target,
    },
    /// Remove the former key, when all boards and witnesses have the new one
    Done {
        /// Remove it even if some do not answer under the new key; they are locked out until they are repacked.
        #[arg(long)]
        force: bool,
        /// Do not ask before deleting a server guest's snapshots.
        #[arg(long, short)]
        yes: bool,
        #[command(flatten)]
        target: Target,
    },
}

/// Makes a new key, or removes the former one.
pub fn run(arguments: &Arguments) -> Result<Output> {
    let done = match &arguments.command {
        Command::Renew { target } => renew(target)?,
        // This case needs no network.
        Command::Done { target, .. } if target.config()?.former_key.is_none() => {
            Done::new("there is no former key: nothing to do")
        }
        Command::Done { force, yes, target } => {
            let mut client = target.connect()?;
            let plan = server_guest::plan_rotation_end(&mut client, *force)?;
            if plan.deletes_snapshots() && !accepts_losses(&plan, "Remove the former key?", *yes)? {
                return Ok(declined());
            }
            plan.execute(&mut client)?
        }
    };
    Ok(Output::done(&done))
}

/// This also works out of the boards' reach. `upgrade` and `key done` send a server guest the key again.
fn renew(target: &Target) -> Result<Done> {
    if let Some(done) = key::replace_missing(&target.source())? {
        return Ok(done);
    }
    let config = target.config()?;
    let may_have_server = config.outline.encrypt;
    let client = may_have_server.then(|| target.connect().ok()).flatten();
    let mut done = key::renew(&config)?;
    let remark = client.and_then(|mut it| server_guest::refresh(&mut it));
    done.done.extend(remark.map(|it| format!("\n{it}")));
    Ok(done)
}
