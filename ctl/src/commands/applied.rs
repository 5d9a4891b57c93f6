//! Tells a lab which configuration its cluster has, so that the next `hearth up` applies only later changes.
//!
//! A record that is missing costs nothing but that comparison, so failures are not reported.

use hearth_client::apply::configuration_digest;
use hearth_client::{Client, Result};
use hearth_lab::AppliedConfiguration;

/// Records a completed `apply`.
pub fn record(client: &Client, digest: &str) {
    if let Some(applied) = of(client) {
        _ = applied
            .set(digest)
            .and_then(|()| applied.set_guests(&client.config().path));
    }
}

/// Runs a command that makes the same change to the cluster and to its configuration file.
pub fn saving<T>(client: &mut Client, command: impl FnOnce(&mut Client) -> Result<T>) -> Result<T> {
    if client.network_name().is_none() {
        return command(client);
    }
    let before = configuration_digest(client)?;
    let answer = command(client)?;
    record_edit(client, &before);
    Ok(answer)
}

/// Records that the cluster and its file, which had the digest `before`, have got the same change.
pub fn record_edit(client: &Client, before: &str) {
    if of(client).is_some_and(|it| it.is(before))
        && let Ok(digest) = configuration_digest(client)
    {
        record(client, &digest);
    }
}

/// The record of the client's lab, if it has one.
pub fn of(client: &Client) -> Option<AppliedConfiguration> {
    AppliedConfiguration::of(&client.network_name()?).ok()
}
