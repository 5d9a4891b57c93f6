//! Uploads lost images again, and warns of those that a power cut would lose.

use cluster_proto::state::types::{Digest, Image};
use hearth_pack as pack;
use hearth_pack::{FoundImage, FullClusterState};

use super::step::{Change, Step};
use crate::cluster::images::{is_held, upload_again};
use crate::cluster::pools::view_after_loading;
use crate::operations::firmware::pins;
use crate::operations::guests::lost_images::is_durable;
use crate::operations::load::load_configuration;
use crate::{Client, ClusterView, Phrase, Result, Text};

/// The images that the cluster state needs, that no board holds, and that this machine has.
fn replacements(client: &Client, now: &FullClusterState, plan: &pack::Plan) -> Vec<FoundImage> {
    let is_lost =
        |it: &&FoundImage| now.names_image(&it.image.digest.0) && !is_held(now, &it.image.digest.0);
    let stored = pins::lost_images(client, now).into_iter();
    let others = stored.filter(|stored| plan.images.iter().all(|it| it.image != stored.image));
    let own = plan.images.iter().filter(is_lost);
    own.cloned().chain(others).collect()
}

/// An upload for each lost image.
pub fn lost(client: &Client, now: &FullClusterState, plan: &pack::Plan) -> Vec<Change> {
    let change = |found: FoundImage| {
        let (name, digest) = (found.path.display().to_string(), found.image.digest.0);
        let text = format!("image {name} is on no board, and is uploaded again");
        Step::Upload { digest }.on(&name, text)
    };
    Vec::from_iter(replacements(client, now, plan).into_iter().map(change))
}

/// Uploads an image, if it is still lost.
pub fn upload(client: &mut Client, plan: &pack::Plan, digest: &Digest) -> Result<()> {
    let now = client.view()?.state;
    let found = replacements(client, &now, plan)
        .into_iter()
        .find(|it| it.image.digest.0 == *digest);
    found.map_or(Ok(()), |it| upload_again(client, &it))
}

/// Uploads all lost images that this machine has.
pub fn upload_lost(client: &mut Client) -> Result<()> {
    let (plan, _) = load_configuration(client)?;
    let now = view_after_loading(client)?.state;
    replacements(client, &now, &plan)
        .iter()
        .try_for_each(|it| upload_again(client, it))
}

/// What to do about images that have been uploaded since `before` and are in no package or pool, if there are any.
pub fn unpackaged(before: &FullClusterState, now: &ClusterView) -> Option<Text> {
    static ADVICE: Phrase = Phrase::new(|| {
        text!(
            "the uploaded images are only in the boards' memory: `hearth upgrade` makes \
        them survive a power cut"
        )
    });
    let is_uploaded = |it: &Image| !it.holders().is_empty() && !is_held(before, &it.digest);
    let is_needed = |it: &Image| now.state.configuration() != Some(&it.digest);
    let is_at_risk = |it: &Image| is_uploaded(it) && is_needed(it) && !is_durable(now, &it.digest);
    now.state
        .images
        .iter()
        .any(is_at_risk)
        .then(|| Text::from(&ADVICE))
}
