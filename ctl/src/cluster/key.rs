//! `hearth key`: another key for a cluster that runs.

use hearth_common::report::{Answer, Failure};
use hearth_pack::secret;

use super::orders::Done;
use super::reach::Target;

const ABOUT: &str = "\
Who has the key commands the cluster. If others may have it, change it:
  hearth key renew             a new cluster.key; the former one is kept beside it
  hearth upgrade               packs every board anew, and restarts one after another
  hearth status                says who is still missing
  hearth key done              removes the former key
Both keys count until the last board has the new one, so the cluster is never without protection, and never without a leader.";

/// Change the cluster's key while it runs.
#[derive(clap::Args)]
#[command(after_help = ABOUT)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Make a new key, and keep the former one until all boards have the new one
    Renew {
        #[command(flatten)]
        reach: Target,
    },
    /// Remove the former key, when all boards and witnesses have the new one
    Done {
        /// Even if some do not answer under the new one; they stay outside until they are packed anew.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        reach: Target,
    },
}

/// Makes a new key, or removes the former one.
///
/// # Errors
/// The key cannot be changed now.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    match &arguments.verb {
        Command::Renew { reach: target } => {
            let key = target.config()?.key_file;
            secret::renew(&key)?;
            Ok(Done::new(format!(
                "{} is new. `hearth upgrade` packs all boards anew, one after another; `hearth status` says who is missing",
                key.display()
            ))
            .into())
        }
        Command::Done {
            force,
            reach: target,
        } => {
            let silent = target.without_new_key()?.unwrap_or_default();
            if !silent.is_empty() && !force {
                return Err(Failure::Trouble(format!(
                    "{}: no answer under the new key. Pack and start them anew first; --force leaves them outside until then",
                    silent.join(", ")
                )));
            }
            let is_removed = secret::forget_former(&target.config()?.key_file)?;
            Ok(Done::new(match is_removed {
                true => {
                    "the former key is removed; what is packed from now on does not have it any more"
                }
                false => "there is no former key: nothing to do",
            })
            .into())
        }
    }
}
