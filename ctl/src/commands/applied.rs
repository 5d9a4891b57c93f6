//! Tells a lab which configuration its cluster has, so that the next `hearth up` resumes the cluster.

use hearth_client::apply::configuration_digest;
use hearth_client::{Client, Code, Result};
use hearth_lab::AppliedConfiguration;
use hearth_pack::print_notes;

/// Records a completed `apply`. The cluster has changed by now, so a failure is only noted.
pub fn record(client: &Client, digest: &str) {
    note_failure(update(client, |applied| Ok(applied.set(digest)?)));
}

/// Warns, in a lab, that a failed `apply` is not recorded.
pub fn note_unfinished(client: &Client) {
    note_failure(update(client, |_| {
        Err(Code::Failed.error("the change is not complete"))
    }));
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
    note_failure(update(client, |applied| match applied.is(before) {
        true => Ok(applied.set(&configuration_digest(client)?)?),
        false => Err(Code::Conflict.error("the file has other changes too")),
    }));
}

fn update(client: &Client, change: impl FnOnce(AppliedConfiguration) -> Result<()>) -> Result<()> {
    client
        .network_name()
        .map_or(Ok(()), |lab| change(AppliedConfiguration::of(&lab)?))
}

fn note_failure(result: Result<()>) {
    print_notes(result.err().map(|why| {
        format!("{why}: run `hearth apply` before `hearth down`, or the next `hearth up` founds the cluster again")
    }));
}
