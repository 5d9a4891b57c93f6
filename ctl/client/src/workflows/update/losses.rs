//! What a container loses with its image.

use std::path::Path;

use cluster_proto::ids::GuestId;
use hearth_common::plural::counted;
use hearth_init_protocol::stream::Changes;
use hearth_pack::Size;

use super::ImageChange;
use crate::operations::containers::definition::settings_in;
use crate::operations::containers::{ask_changes, ask_state, plain_line, templates};
use crate::workflows::edit::image::ImageVersion;
use crate::{Client, ClusterView, Loss, LossKind, Result};

/// The most files that a plan names.
const MAX_NAMED_FILES: usize = 10;

/// The files outside the volumes, and the VOLUMEs that the new image lacks. The container keeps writing until it is
/// shut down, so the first of these is a loss even while there are none.
pub(super) fn of_new_image(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    images: &ImageChange,
) -> Result<Vec<Loss>> {
    if images.old.digest == images.new.digest {
        return Ok(Vec::new());
    }
    let name = view.guest_name(guest);
    let files = match ask_changes(client, view, guest) {
        Some(changes) => describe_files(&changes),
        None => "its container does not answer, so they cannot be listed".into(),
    };
    let mut texts = vec![text!(
        "the files that {name} has written outside its volumes are discarded: {files}"
    )];

    let mut kept = volumes_of(client, &images.new)?;
    let newest = view.state.newest_definition(guest);
    kept.extend(
        settings_in(client, view, newest)?
            .into_iter()
            .flat_map(|it| it.volumes),
    );
    let present = match ask_state(client, view, guest) {
        Some(state) => Some(state.volumes),
        None if client.may_follow_references() => volumes_of(client, &images.old).ok(),
        None => None,
    };
    match present {
        Some(present) => texts.extend(present.iter().filter(|it| !has_path(&kept, it)).map(|path| {
            text!(
                "the new image has no VOLUME {}, so the container no longer sees those files, unless that path is \
                 first added with `hearth guest set {name} --volume PATH`",
                plain_line(path)
            )
        })),
        None => texts.push(text!(
            "the old image's VOLUMEs cannot be listed. The new container sees only these: {}",
            if kept.is_empty() { "none".into() } else { plain_line(&kept.join(", ")) }
        )),
    }
    Ok(Vec::from_iter(
        texts
            .into_iter()
            .map(|it| Loss::new(LossKind::Rollback, &name, it)),
    ))
}

/// Whether one of the `volumes` is `path`, or has it inside. Images spell a path with or without its first slash.
fn has_path(volumes: &[String], path: &str) -> bool {
    let root = Path::new("/");
    volumes
        .iter()
        .any(|it| root.join(path).starts_with(root.join(it)))
}

fn volumes_of(client: &Client, image: &ImageVersion) -> Result<Vec<String>> {
    templates::volumes_of(client, &image.reference, &image.digest)
}

fn describe_files(changes: &Changes) -> String {
    if changes.files == 0 {
        return "there are none so far".into();
    }
    let largest = changes.largest.iter().take(MAX_NAMED_FILES);
    let named = Vec::from_iter(
        largest.map(|(path, bytes)| format!("{} ({})", plain_line(path), Size(*bytes))),
    );
    format!(
        "{} with {}, {} {}",
        counted(changes.files, "file"),
        Size(changes.bytes),
        if changes.files > named.len() as u64 {
            "such as"
        } else {
            "namely"
        },
        named.join(", ")
    )
}
