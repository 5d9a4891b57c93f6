//! Takes the server along when the cluster's key, addresses or release change. None of that may depend on the server,
//! so most functions here return what is left for the operator, instead of an error.

use std::path::{self, Path};
use std::time::Duration;

use super::{BUILD_ARCHIVE, remote};
use crate::cluster::key_guard::server_guest;
use crate::operations::containers::{templates, wait_started};
use crate::plan::executor::refusal;
use crate::workflows::edit::image::ImageVersion;
use crate::workflows::update::{UpdateRequest, plan_update};
use crate::{Client, ClusterView, Code, Error, Planned, Result, Text};

/// How long a server that has just been restarted may take to boot.
const BOOT_TIMEOUT: Duration = Duration::from_secs(90);

/// Gives the server guest, if there is one, the keys that the client's files hold now, and the boards' addresses.
/// Returns what to do if that has failed.
pub fn refresh(client: &mut Client) -> Option<Text> {
    let name = name(client)?;
    let sent = wait_started(client, &name, BOOT_TIMEOUT).and_then(|()| remote::deliver(client));
    let Err(why) = sent else {
        client.step(text!("guest {name} has the current key and addresses"));
        return None;
    };
    Some(text!(
        "guest {name} may lack the current key or addresses ({why}). `hearth server install` sends them"
    ))
}

/// Plans to give the server guest the image in `archive`; `None` if it has that already, or if there is no such guest.
///
/// # Errors
/// There is a server guest and no archive, or the guest cannot be updated now.
pub fn plan_image_update(
    client: &mut Client,
    archive: Option<&Path>,
) -> Result<Option<Planned<UpdateRequest>>> {
    match (name(client), archive) {
        (None, _) => Ok(None),
        (Some(name), Some(archive)) => image_update(client, &name, archive),
        (Some(_), None) => {
            Err(Code::File.error(text!("hearth-server.tar was not found. {BUILD_ARCHIVE}")))
        }
    }
}

pub fn image_update(
    client: &mut Client,
    name: &str,
    archive: &Path,
) -> Result<Option<Planned<UpdateRequest>>> {
    let (view, reference) = (client.view()?, reference(archive)?);
    let digest = templates::resolve(client, &reference)?;
    // The same image under another path, as on a second machine, is no reason for a restart.
    if ImageVersion::of(client, &view, view.guest_named(name)?)?.digest == digest {
        return Ok(None);
    }
    let request = UpdateRequest {
        container: Some(reference),
        digest: Some(digest),
        ..UpdateRequest::new(name)
    };
    plan_update(client, &request).map(Some)
}

/// An archive's path in a form that cannot be taken for the name of an image in a registry.
pub fn reference(archive: &Path) -> Result<String> {
    let path = path::absolute(archive).map_err(|error| Error::file("find", archive, error))?;
    Ok(path.display().to_string())
}

/// Refuses boot packages with `encrypt = false` while a guest holds the key.
pub fn refuse_unencrypted_upgrade(client: &Client, view: &ClusterView) -> Result<()> {
    match server_guest(&view.state).filter(|_| !client.outline.encrypt) {
        Some(guest) => Err(refusal(
            Code::Conflict,
            text!(
                "guest {} holds the cluster's key, so [cluster] cannot have `encrypt = false`. Remove that, or run \
                 `hearth server remove` first",
                view.guest_name(guest)
            ),
        )),
        None => Ok(()),
    }
}

/// The name of the server guest, if the cluster answers and has one.
pub fn name(client: &mut Client) -> Option<String> {
    let view = client.view().ok()?;
    Some(view.guest_name(server_guest(&view.state)?))
}
