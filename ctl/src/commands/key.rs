//! `hearth key`.

use hearth_client::boards::key;
use hearth_client::{Done, Plan as _, Result};

use super::{Output, Target};

const ABOUT: &str = "\
Anyone who has the key controls the cluster. If it may have leaked, change it:
  hearth key renew             a new cluster.key; the former one is kept beside it
  hearth upgrade               repacks and restarts the boards, one at a time
  hearth status                says who is still missing
  hearth key done              removes the former key
Both keys count until the last board has the new one, so the cluster is never without protection, and never without a leader.";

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
        Command::Renew { target } => key::renew(&target.config()?)?,
        // This case needs no network.
        Command::Done { target, .. } if target.config()?.former_key.is_none() => {
            Done::new("there is no former key: nothing to do")
        }
        Command::Done { force, target } => {
            let mut client = target.connect()?;
            key::plan_finish(&client, *force)?.execute(&mut client)?
        }
    };
    Ok(Output::done(&done))
}
