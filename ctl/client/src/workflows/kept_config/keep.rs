//! Gives the cluster the configuration that was applied.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use cluster_proto::limits::CONFIGURATION_BYTES;
use cluster_proto::manifest::Backing;
use cluster_proto::state::types::{GuestSpec, Operation};
use hearth_common::source::{Source, resolve};
use hearth_pack::{FoundImage, Size};

use super::references::{self, Role};
use super::{Bundle, FORMAT, KeptFile};
use crate::cluster::connection::require_services;
use crate::cluster::submit::submit;
use crate::operations::guests::lost_images::is_held;
use crate::operations::load::check_configuration;
use crate::workflows::create::images::upload_images;
use crate::{Client, Code, Error, Result};

/// Has the cluster keep the client's configuration. The cluster works without that, so a failure is only a note.
pub fn keep(client: &mut Client) {
    match try_keep(client) {
        // An upgrade is in flight, and says enough.
        Err(error) if error.code == Code::Unsupported => {}
        Err(error) => client.note(format!(
            "the cluster has no copy of this configuration for `hearth config pull`: {error}"
        )),
        Ok(()) => {}
    }
}

fn try_keep(client: &mut Client) -> Result<()> {
    let view = client.view()?;
    require_services(&view, "copies of the configuration")?;
    let bytes = serde_json::to_vec(&bundle(client)?).expect("it has only strings");
    let most = Size(CONFIGURATION_BYTES.into());
    if bytes.len() > CONFIGURATION_BYTES as usize {
        return Err(Code::NoSpace.error(format!(
            "with its lock and cloud-init files it exceeds {most}"
        )));
    }
    let image = FoundImage::made("the configuration", bytes);
    let digest = image.image.digest.0;
    if view.state.configuration() == Some(&digest) && is_held(&view.state, &digest) {
        return Ok(());
    }
    let anywhere = GuestSpec::new(Default::default(), 0);
    upload_images(client, &view, &anywhere, &[&image]).map_err(|error| match error.code {
        Code::NoSpace => Code::NoSpace.error("no board has memory to spare for it"),
        _ => error,
    })?;
    submit(client, Operation::KeepConfiguration { digest }).map(drop)
}

fn bundle(client: &Client) -> Result<Bundle> {
    let source = Source::read(&client.config().path)?;
    let (plan, _) = check_configuration(client, &source)?;
    let folder = source.path.parent().unwrap_or(Path::new(""));
    let mut document = source
        .text
        .parse()
        .map_err(|why| Error::file("read", &source.path, why))?;
    let mut files = BTreeMap::new();
    references::for_each(&mut document, |position, role, value| {
        let path = value.as_str().unwrap_or_default();
        let guest = plan.machines().nth(position);
        let number = guest.and_then(|it| match role {
            Role::Kernel => Some(it.guest.kernel),
            Role::Initrd => it.guest.initrd,
            Role::Disk(at) => match it.guest.disks.get(at)?.backing {
                Backing::Ephemeral { image, .. } => Some(image),
                Backing::Local { .. } | Backing::Replicated { .. } => None,
            },
            Role::Text => None,
        });
        let file = match number {
            Some(number) => Some(KeptFile::Image(
                plan.images.image(number).digest.to_string(),
            )),
            None if role == Role::Text => fs::read_to_string(resolve(folder, path))
                .ok()
                .map(KeptFile::Text),
            None => None,
        };
        files.extend(file.map(|it| (path.to_owned(), it)));
    });
    Ok(Bundle {
        format: FORMAT,
        lock: fs::read_to_string(hearth_pack::lock_path(&source.path)).ok(),
        configuration: source.text,
        files,
    })
}
