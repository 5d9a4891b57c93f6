//! Gives the pools the templates of container images. A registry is asked only if no pool has the image.

use std::path::{self, Path};

use cluster_proto::service::jobs::ImportTarget;
use hearth_init_protocol::settings::Settings;
use hearth_pack::DiskImage;
use hearth_pack::container::{EMPTY_TEMPLATE, ENGINE_ARCHIVE, template_name};
use hearth_pack::oci::Reference;

use crate::operations::volumes::disks::{disks, mib, volume_name};
use crate::operations::volumes::import::Import;
use crate::operations::volumes::provision::Provision;
use crate::operations::volumes::temporary::fill_temporary;
use crate::{Client, Code, Error, Result, WithCode as _};

/// The size of [`EMPTY_TEMPLATE`]. Its clones are larger.
const EMPTY_BYTES: u64 = 1 << 20;
/// What a pool must have left beside a template that it may never need. One that does need it gets it later.
const SPARE_BYTES: u64 = 8 << 20;

/// An image whose path, if it is a file, starts in the working directory, as the configuration would name it.
pub(crate) fn reference_text(client: &Client, typed: &str) -> Result<String> {
    let reference = typed.parse::<Reference>().code(Code::InvalidRequest)?;
    // That name stands for the engine that came with the tool.
    let Some(file) = reference
        .path()
        .filter(|it| typed != ENGINE_ARCHIVE || it.exists())
    else {
        return Ok(typed.into());
    };
    let absolute = |it: &Path| path::absolute(it).map_err(|error| Error::file("find", it, error));
    let (file, folder) = (
        absolute(file)?,
        absolute(&client.config().path)?.with_file_name(""),
    );
    Ok(Path::new(".")
        .join(file.strip_prefix(folder).unwrap_or(&file))
        .display()
        .to_string())
}

/// Where an image is that the configuration names so.
pub(crate) fn locate(client: &Client, reference: &str) -> Result<Reference> {
    locate_from(&client.config().path, reference)
}

fn locate_from(file: &Path, reference: &str) -> Result<Reference> {
    let reference = reference.parse::<Reference>().code(Code::InvalidRequest)?;
    Ok(reference.relative_to(file.parent().unwrap_or(Path::new(""))))
}

/// The digest that an image has now.
pub(crate) fn resolve(client: &Client, reference: &str) -> Result<String> {
    Ok(client
        .resolve_container(&locate(client, reference)?)?
        .to_string())
}

/// The paths of an image's VOLUMEs.
pub(crate) fn volumes_of(client: &Client, reference: &str, digest: &str) -> Result<Vec<String>> {
    let digest = digest.parse().code(Code::InvalidRequest)?;
    Ok(client
        .container_config(&locate(client, reference)?, &digest)?
        .volumes)
}

/// Pulls an image and adds its template, unless a pool has that.
pub(crate) fn ensure(client: &mut Client, reference: &str, digest: &str) -> Result<()> {
    pull(client, &locate(client, reference)?, digest)
}

/// Adds the templates of `containers` that `volumes` need and no pool has. Their paths start beside `file`.
pub(crate) fn provide(
    client: &mut Client,
    file: &Path,
    containers: &[Settings],
    volumes: &Provision,
) -> Result<()> {
    for settings in containers
        .iter()
        .filter(|it| volumes.needs_template(&template_name(&it.digest)))
    {
        pull(
            client,
            &locate_from(file, &settings.reference)?,
            &settings.digest,
        )?;
    }
    if volumes.needs_template(EMPTY_TEMPLATE) {
        add(client, EMPTY_TEMPLATE, |_| {
            fill_temporary(EMPTY_BYTES, |to| to.extend(EMPTY_BYTES))
        })?;
    }
    Ok(())
}

fn pull(client: &mut Client, reference: &Reference, digest: &str) -> Result<()> {
    add(client, &template_name(digest), |client| {
        client.step(format!("pulling {reference}"));
        Ok(client
            .build_container(reference, &digest.parse().code(Code::InvalidRequest)?)?
            .disk)
    })
}

/// Sends a new template to every pool with space for it, so that a replica can be rebuilt there without copying it.
fn add(
    client: &mut Client,
    name: &str,
    build: impl FnOnce(&Client) -> Result<DiskImage>,
) -> Result<()> {
    let (name, view) = (volume_name(name)?, client.view()?);
    let mut pools = disks(client, &view, &[])?;
    if pools.iter().any(|it| it.1.template(&name).is_some()) {
        return Ok(());
    }
    let Some((emptiest, disk)) = pools.iter().max_by_key(|it| it.1.free_bytes) else {
        return Err(Code::Unsupported.error(text!(
            "containers need a pool, and no board that answers has one: see `hearth volume list`"
        )));
    };
    let mut image = build(client)?;
    let bytes = image.length();
    disk.check_template_space(&name, bytes)?;
    // Pulling may have taken minutes.
    let view = client.view()?;
    let emptiest = *emptiest;
    pools.retain(|(board, disk)| {
        let has_space = disk
            .check_template_space(&name, bytes + SPARE_BYTES)
            .is_ok();
        view.report(*board).is_some() && (has_space || *board == emptiest)
    });
    let target = ImportTarget::Template {
        time: client.unix_ms() / 1000,
    };
    Import::whole(&name, mib(bytes)?, target, &mut image).run(
        client,
        &view,
        &Vec::from_iter(pools.iter().map(|it| it.0)),
    )
}
