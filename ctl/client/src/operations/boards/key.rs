//! Rotates the cluster's key. Both keys are valid until every board has been repacked with the new one.

use cluster_proto::ids::BoardId;
use cluster_proto::node::FrameKey;
use cluster_proto::state::types::Operation;
use hearth_pack::secret;
use sha2::{Digest as _, Sha256};

use crate::cluster::submit::submit;
use crate::plan::executor::{Effects, Request, impl_plan, stale_plan};
use crate::{Client, ClusterConfig, Code, ConfigSource, Done, Loss, LossKind, Planned, Result};

const NOTHING_TO_DO: &str = "there is no former key: nothing to do";

/// Makes a key in place of a missing one. Returns `None` if the key is there.
///
/// # Errors
/// The configuration has mistakes, or the file cannot be read or written.
pub fn replace_missing(source: &ConfigSource) -> Result<Option<Done>> {
    let file = source.key_file(&source.outline()?);
    Ok(secret::read_or_make(&file)?.made.then(|| {
        Done::new(text!(
            "{} was missing, and is new. Existing boards do not accept it until you rewrite their SD cards with \
             `hearth flash --update`, or restart their lab",
            file.display()
        ))
    }))
}

/// Writes a new key file, and keeps the former key beside it.
///
/// # Errors
/// A rotation is already in progress, or the files cannot be written.
pub fn renew(config: &ClusterConfig) -> Result<Done> {
    secret::renew(&config.key_file)?;
    Ok(Done::new(text!(
        "{} is new. `hearth upgrade` repacks all boards, one after another; `hearth status` says who is missing",
        config.key_file.display()
    )))
}

/// The removal of the former key, which ends a rotation.
#[derive(Debug)]
pub struct FinishRotationPlan(Planned<FinishRotation>);

#[derive(Debug)]
struct FinishRotation {
    /// The boards that do not answer under the new key; `None` if there is no former key.
    locked_out: Option<Vec<String>>,
    /// The SHA-256 of the former key that the plan is about.
    former_key: Option<[u8; 32]>,
}

impl FinishRotation {
    fn effects(&self) -> Effects {
        let Some(boards) = &self.locked_out else {
            return Effects::default();
        };
        let steps = boards
            .iter()
            .map(|it| format!("lock {it} out until it is repacked"));
        let text = "the former key is removed";
        Effects::steps(steps).losing([Loss::new(LossKind::File, "the former key", text)])
    }
}

fn digest(key: Option<[u8; 32]>) -> Option<[u8; 32]> {
    key.map(|it| Sha256::digest(it).into())
}

/// Plans to remove the former key.
///
/// # Errors
/// A board or witness does not answer under the new key, unless `force` accepts that it is locked out.
pub fn plan_finish(client: &Client, force: bool) -> Result<FinishRotationPlan> {
    match client.without_new_key()? {
        Some(silent) if !silent.is_empty() && !force => Err(Code::Unreachable.error(text!(
            "{}: no answer under the new key. Run `hearth upgrade` first, which repacks and restarts boards; --force \
             leaves them outside until then",
            silent.join(", ")
        ))),
        locked_out => {
            let former_key = digest(client.config().former_key);
            let request = FinishRotation { locked_out, former_key };
            Ok(FinishRotationPlan(request.effects().into_plan(request)))
        }
    }
}

/// Has the boards refuse the key with that cluster `tag`, which their boot packages still have. Returns false if that
/// would cost them their quorum.
fn retire(client: &Client, tag: u32) -> Result<bool> {
    let client = &mut client.under_new_key()?;
    let view = match client.view() {
        Err(error) if error.code == Code::Unreachable => return Ok(false),
        view => view?,
    };
    let voters = view.state.membership.boards();
    // A board on trial may go back to a package that has only the former key.
    let keeps_new_key = |it: &BoardId| view.report(*it).is_some_and(|it| !it.is_unconfirmed());
    if view.era.is_blank() || 2 * voters.iter().filter(keeps_new_key).count() <= voters.len() {
        return Ok(false);
    }
    submit(client, Operation::RetireKey { tag }).map(|_| true)
}

impl_plan!(FinishRotationPlan => Done);

impl Request for FinishRotation {
    type Found = ();
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, ())> {
        // After another rotation has begun, the former key is the only one that the boards have.
        let former_key = digest(secret::read_former(&client.config().key_file)?);
        if former_key.is_some() && former_key != self.former_key {
            return Err(stale_plan("the key has been renewed again"));
        }
        Ok((self.effects(), ()))
    }

    fn run(&self, client: &mut Client, (): (), _: &Effects) -> Result<Done> {
        let Some(former) = self.locked_out.as_ref().and(client.config().former_key) else {
            return Ok(Done::new(NOTHING_TO_DO));
        };
        let tag = FrameKey::new(former, client.outline.cluster.as_str()).cluster;
        // After a renewal that was cut short, the former key is the one in use.
        let is_replaced = former != client.config().key;
        let is_retired = is_replaced && retire(client, tag)?;
        if is_replaced && !is_retired {
            client.note(
                text!(
                    "no quorum of voters has the new key, so a board may accept the former one until `hearth upgrade` \
                     or `hearth flash --update` has repacked it"),
            );
        }
        let is_removed = secret::forget_former(&client.config().key_file)?;
        if client.key().cluster == tag && is_retired {
            client.reconnect()?;
        }
        Ok(Done::new(match is_removed {
            true => {
                "the former key is removed; what is packed from now on does not have it any more"
            }
            false => NOTHING_TO_DO,
        }))
    }
}
