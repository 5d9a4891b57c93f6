//! Runs the tool inside the server guest. That goes through its board, so it needs neither the server's network nor
//! the key that the server has.

use std::time::Duration;

use serde::de::{DeserializeOwned, IgnoredAny};

use super::find;
use crate::base::ids::EncryptionId;
use crate::cluster::words::listed;
use crate::operations::containers::{ExecRequest, plain_line, run_command};
use crate::queries::status::encryption;
use crate::workflows::in_cluster::{self, Delivery, SignIn};
use crate::{Client, ClusterView, Code, Error, Result};

/// How long one command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// Gives the server the client's keys and time zone, and the configuration that the cluster keeps.
pub fn deliver(client: &mut Client) -> Result<()> {
    let view = client.view()?;
    require_encryption(client, &view)?;
    // The mark is no proof, since an earlier release has let any operator choose that name for a volume.
    if view.state.granted_guest != Some(find(&view)?) {
        return Err(Code::Refused.error("no installation has granted it access to the boards"));
    }
    let delivery = Delivery::new(client)?.to_bytes();
    call::<IgnoredAny>(client, &in_cluster::command("receive"), &delivery).map(drop)
}

/// Makes a link that signs in once. The error is [`Code::Busy`] until the server listens.
pub fn link(client: &mut Client) -> Result<SignIn> {
    let mut sign_in: SignIn = call(client, &in_cluster::command("link"), &[])?;
    for text in [
        &mut sign_in.url,
        &mut sign_in.link,
        &mut sign_in.fingerprint,
    ] {
        *text = plain_line(text);
    }
    Ok(sign_in)
}

/// Checks that the boards answer the server, which takes its grant, its address and its key.
pub fn probe(client: &mut Client) -> Result<()> {
    let answer = call::<IgnoredAny>(client, &["hearth", "guest", "list", "--json"], &[]);
    answer.map(drop).map_err(|error| {
        error.map_message(|why| text!("the server cannot query the cluster ({why})"))
    })
}

/// Refuses if replication or a migration could send the key over the network in the clear.
pub fn require_encryption(client: &Client, view: &ClusterView) -> Result<()> {
    const REASON: &str =
        "the server holds the cluster's key, so its memory and volume must be encrypted in transit";
    if !client.outline.encrypt {
        return Err(Code::Configuration.error(text!(
            "{REASON}. Remove `encrypt = false` from {}, and run `hearth upgrade`",
            client.config().path.display()
        )));
    }
    let hosts = view.state.boards().filter(|it| !it.1.witness);
    let in_the_clear = hosts.filter(|it| {
        let support = encryption::of_board(view, it.0);
        !matches!(support, EncryptionId::Streams | EncryptionId::Unknown)
    });
    match &Vec::from_iter(in_the_clear.map(|it| it.1.name.to_string()))[..] {
        [] => Ok(()),
        names => Err(Code::Conflict.error(text!(
            "{REASON}, and encryption is not in effect on {}. Run `hearth upgrade`",
            listed(names, "and")
        ))),
    }
}

/// The guest is looked up by its mark each time, since its name may have passed to another.
fn call<T: DeserializeOwned>(client: &mut Client, command: &[&str], input: &[u8]) -> Result<T> {
    let view = client.view()?;
    let name = view.guest_name(find(&view)?);
    let request = ExecRequest::new(&name, command.iter().copied());
    let output = run_command(client, &request, input, COMMAND_TIMEOUT)?;
    let answer = match output.exit_code {
        0 => serde_json::from_str(&output.stdout).map(Ok),
        _ => serde_json::from_str(&output.stdout)
            .map(|it: Error| Err(it.code.error(plain_line(it.message.as_str())))),
    };
    answer.unwrap_or_else(|_| {
        Err(Code::Failed.error(format!(
            "guest {name} does not answer like a server (exit code {}: {}). Check that its image is \
             hearth-server.tar",
            output.exit_code,
            plain_line(&output.stderr)
        )))
    })
}
