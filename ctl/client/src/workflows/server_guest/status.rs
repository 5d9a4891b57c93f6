//! Whether the server works, and what would make it more dependable.

use cluster_proto::ids::GuestId;
use hearth_common::source::Source;
use hearth_pack::notify::Channel;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{REPAIR, find, remote};
use crate::cluster::key_guard::key_volume;
use crate::operations::load::document_of;
use crate::operations::replicas::boards_of;
use crate::operations::volumes::disks::hosts;
use crate::operations::why;
use crate::workflows::in_cluster::SignIn;
use crate::{Client, ClusterView, Result, Text};

/// The state of the server guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServerStatus {
    /// The guest's name.
    pub guest: String,
    /// Where it runs, or why it does not, in words.
    pub state: Text,
    /// The address of its page, if it works.
    pub url: Option<String>,
    /// The SHA-256 of its certificate, if it works.
    pub fingerprint: Option<String>,
    /// Why it does not work, and what to do.
    pub trouble: Option<Text>,
    /// What would make it more dependable.
    pub advice: Vec<Text>,
}

/// Checks that the server runs, listens and reaches the boards.
///
/// # Errors
/// There is no server guest, or no board answers.
pub fn status(client: &mut Client) -> Result<ServerStatus> {
    let view = client.view()?;
    let guest = find(&view)?;
    let working = match view.state.granted_guest == Some(guest) {
        true => sign_in(client).map_err(|it| it.message),
        false => Err(text!("the server has no access to the boards. {REPAIR}")),
    };
    let working = working.and_then(|it| match remote::probe(client) {
        Ok(()) => Ok((it.url, it.fingerprint)),
        Err(why) => Err(text!("{why}. {REPAIR}")),
    });
    let trouble = working.clone().err();
    let (url, fingerprint) = working.ok().unzip();
    Ok(ServerStatus {
        guest: view.guest_name(guest),
        state: why::explain(&view, guest).map_or_else(Text::default, |it| it.in_short()),
        url,
        fingerprint,
        trouble,
        advice: advice(client, &view, guest),
    })
}

/// Makes a link that signs in once, as an admin.
///
/// # Errors
/// There is no server guest, or it does not listen.
pub fn sign_in(client: &mut Client) -> Result<SignIn> {
    find(&client.view()?)?;
    remote::link(client).map_err(|error| {
        error.map_message(|why| {
            text!("{why}. If that lasts, run `hearth server install`. `hearth web` works without the server")
        })
    })
}

pub fn advice(client: &Client, view: &ClusterView, guest: GuestId) -> Vec<Text> {
    let mut channels = client.outline.notify.targets.iter().map(|it| &it.channel);
    let nic = view.state.nic_address(guest, 0);
    let mut all = Vec::new();
    if nic.is_some_and(|it| it.gateway.is_none()) {
        all.push(
            text!("the server has no router, so backups, alerts and downloads cannot leave its subnet. Repeat \
             `hearth server install` with --gateway"),
        );
    }
    if let Some(volume) = key_volume(&view.state, guest)
        && boards_of(&view.state, guest).len() == 1
        && hosts(view).len() > 1
    {
        all.push(text!(
            "the server's volume has one copy, so it cannot fail over. `hearth volume copies {volume} 2` adds one"
        ));
    }
    if !channels.any(|it| matches!(it, Channel::Heartbeat(..))) {
        all.push(
            "without quorum or power, the server cannot report anything. Add a [[notify]] of the kind \"heartbeat\", \
             so that a service outside notices its silence"
                .into(),
        );
    }
    if !has_time_source(client) {
        all.push(
            text!(
                "after a power cut the boards' clocks are behind until you run `hearth status`, so backups get wrong \
                 dates and HTTPS may fail. Set `ntp` under [cluster], and run `hearth upgrade`"),
        );
    }
    all
}

fn has_time_source(client: &Client) -> bool {
    let source = Source::read(&client.config().path).ok();
    let document = source.and_then(|it| document_of(&it).ok());
    let ntp = document
        .as_ref()
        .and_then(|it| it.get("cluster")?.get("ntp"));
    ntp.is_some() || client.outline.used().any(|it| it.witness)
}
