//! Uploads lost images again, and warns of those that a power cut would lose.

use cluster_proto::state::types::{Digest, Image};
use hearth_pack as pack;
use hearth_pack::{FullClusterState, GuestFiles};

use super::step::{Change, Step};
use crate::create::images::upload_images;
use crate::guests::lost_images::is_held;
use crate::{Client, Result};

/// An upload for each image of the configuration that the cluster state needs and no board holds.
pub fn lost(now: &FullClusterState, plan: &pack::Plan) -> Vec<Change> {
    let (mut changes, mut seen) = (Vec::new(), Vec::new());
    for (machine, files) in (0..).map_while(|at| plan.files(at)).enumerate() {
        for found in files.all() {
            let digest = found.image.digest.0;
            if now.names_image(&digest) && !is_held(now, &digest) && !seen.contains(&digest) {
                seen.push(digest);
                let name = found.path.display().to_string();
                changes.push(Change {
                    step: Step::Upload { machine, digest },
                    text: format!("image {name} is on no board, and is uploaded again"),
                    name,
                });
            }
        }
    }
    changes
}

/// Uploads one of a guest's images.
pub fn upload(client: &mut Client, mut files: GuestFiles, digest: &Digest) -> Result<()> {
    // Other guests may need it while this one's boards are down. Boards fetch it from each other.
    files.guest.allowed = 0;
    let mut images = files.all();
    images.retain(|it| it.image.digest.0 == *digest);
    let view = client.view()?;
    upload_images(client, &view, &files, &images)
}

/// What to do about images that have been uploaded since `before` and are in no board's package, if there are any.
pub fn unpackaged(before: &FullClusterState, now: &FullClusterState) -> Option<String> {
    const ADVICE: &str = "the uploaded images are only in the boards' memory: `hearth upgrade` makes \
        them survive a power cut";
    let is_packaged = |image: &Image| {
        image
            .holders()
            .iter()
            .any(|board| image.memory_mib(board) == 0)
    };
    let mut uploaded = now
        .images
        .iter()
        .filter(|it| !it.holders().is_empty() && !is_held(before, &it.digest));
    uploaded.any(|it| !is_packaged(it)).then(|| ADVICE.into())
}
