//! `hearth key`.

use hearth_client::boards::key;
use hearth_client::{Done, Plan as _, Result, server_guest};

use super::{Output, Target};

const ABOUT: &str = "\
Anyone who has the key controls the cluster. If it may have leaked, change it:
  hearth key renew             a new cluster.key; the former one is kept beside it
  hearth upgrade               repacks and restarts the boards, one at a time
  hearth status                says who is still missing
  hearth key done              removes the former key
Both keys count until the last board has the new one, so the cluster is never without protection, and never without a leader.
A server guest gets the new key too. `hearth key done` deletes its snapshots, which hold the former one.";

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
        Command::Done { force, target } => {
            let mut client = target.connect()?;
            let plan = key::plan_finish(&client, *force)?;
            // This comes first, since the command can be repeated only while the former key exists.
            let mut remarks = server_guest::delete_snapshots(&mut client);
            let done = plan.execute(&mut client)?;
            remarks.extend(server_guest::refresh(&mut client));
            with_remarks(done, remarks)
        }
    };
    Ok(Output::done(&done))
}

/// This also works out of the boards' reach. `upgrade` and `key done` send a server guest the key again.
fn renew(target: &Target) -> Result<Done> {
    let config = target.config()?;
    let may_have_server = config.outline.encrypt;
    let client = may_have_server.then(|| target.connect().ok()).flatten();
    let done = key::renew(&config)?;
    let remark = client.and_then(|mut it| server_guest::refresh(&mut it));
    Ok(with_remarks(done, remark))
}

fn with_remarks(mut done: Done, remarks: impl IntoIterator<Item = String>) -> Done {
    let lines = remarks.into_iter().map(|it| format!("\n{it}"));
    done.done.extend(lines);
    done
}
