//! Gives a container guest or a group another image, in a way that can be reversed.

use cluster_proto::ids::GuestId;
use hearth_common::source::Source;
use hearth_pack::container::{
    KnownContainer, RuntimePin, data_volume_of, is_clone_of, template_name,
};
use hearth_pack::{FirmwareStore, FoundImage};
use toml_edit::{DocumentMut, TableLike};

use super::container::ContainerTable;
use super::request::{Edit, EditRequest, Settings};
use crate::operations::containers::{definition, pins, templates};
use crate::operations::guests::lost_images::is_held;
use crate::operations::load::{check_known, document_of, load_configuration};
use crate::operations::volumes::cleanup::remove_when_released;
use crate::operations::volumes::disks::{disks, expected_boards, volume_name};
use crate::plan::executor::{Request as _, refusal};
use crate::workflows::apply::one_group;
use crate::workflows::create::configuration::{self, has, tables};
use crate::workflows::create::images::upload_images;
use crate::workflows::kept_config;
use crate::{Client, ClusterView, Code, Result};

pub(crate) use crate::operations::load::newest_runtime;

/// What an update exchanges.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ImageVersion {
    /// The image as the configuration names it.
    pub reference: String,
    pub digest: String,
    /// `None` for this tool's kernel and initrd.
    pub runtime: Option<RuntimePin>,
}

impl ImageVersion {
    /// What a guest, or a group's template, has now.
    pub fn of(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Self> {
        let pin = require_container(client, view, guest)?.pin;
        Ok(Self {
            reference: pin.image,
            digest: pin.digest,
            runtime: pin.runtime,
        })
    }

    /// Changes a container. A kernel or initrd that its table in the file names stays.
    fn apply_to(&self, known: &mut KnownContainer, table: Option<&dyn TableLike>) {
        if known.pin.digest != self.digest {
            known.pin.image_volume = None;
        }
        (known.pin.image, known.pin.digest) = (self.reference.clone(), self.digest.clone());
        known.settings.reference.clone_from(&self.reference);
        if !table.is_some_and(names_runtime) {
            known.pin.runtime.clone_from(&self.runtime);
        }
    }

    pub(super) fn apply_to_guest(&self, client: &Client, known: &mut KnownContainer) -> Result<()> {
        let mut document = document_of(&Source::read(&client.config().path)?)?;
        let table = find_table(&mut document, "guest", &known.guest);
        self.apply_to(known, table.as_deref());
        Ok(())
    }
}

fn names_runtime(table: &dyn TableLike) -> bool {
    ["kernel", "initrd", "command_line"]
        .iter()
        .any(|it| table.contains_key(it))
}

/// True if the file chooses the kernel or initrd of this guest or group, so that updates keep them.
pub(crate) fn has_own_runtime(client: &Client, name: &str) -> Result<bool> {
    let mut document = document_of(&Source::read(&client.config().path)?)?;
    Ok(["guest", "group"]
        .iter()
        .any(|list| find_table(&mut document, list, name).is_some_and(|it| names_runtime(it))))
}

fn find_table<'a>(
    document: &'a mut DocumentMut,
    list: &str,
    name: &str,
) -> Option<&'a mut dyn TableLike> {
    tables(document.get_mut(list))
        .into_iter()
        .find(|it| has(*it, "name", name))
}

fn require_container(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
) -> Result<KnownContainer> {
    definition::known(client, view, guest)?.ok_or_else(|| {
        refusal(
            Code::Conflict,
            format!("{} runs no container", view.guest_name(guest)),
        )
    })
}

/// An edit that changes nothing by itself.
fn request(guest: &str) -> EditRequest {
    let edit = Edit::Set {
        settings: Settings::default(),
        kernel: None,
        initrd: None,
        env_file: None,
    };
    EditRequest {
        guest: guest.into(),
        edit,
        restart: false,
    }
}

/// Makes the checks of [`swap_image`]. The guest may still run.
pub(crate) fn check_swap(client: &mut Client, guest: &str, version: &ImageVersion) -> Result<()> {
    if super::is_in_file(client, guest)? {
        kept_config::require_current(client)?;
    }
    request(guest).prepare(client, Some(version)).map(drop)
}

/// Gives a stopped guest this version, also in the configuration. Its former image stays in the pools.
pub(crate) fn swap_image(client: &mut Client, guest: &str, version: &ImageVersion) -> Result<()> {
    let view = client.view()?;
    let id = view.guest_named(guest)?;
    let present = require_container(client, &view, id)?.pin;
    if present.digest != version.digest {
        provide_image(client, &view, present.volume.as_deref(), version)?;
    }
    if present.runtime != version.runtime {
        exchange_runtime(client, &view, id, version)?;
    }
    let request = request(guest);
    let (effects, prepared) = request.prepare(client, Some(version))?;
    request.run(client, prepared, &effects).map(drop)
}

/// Makes sure that the guest with the volume `data` can get the image. If it has had that before, a new clone of the
/// template is better than the old volume, whose copies would have to be compared. A restored guest has no template.
fn provide_image(
    client: &mut Client,
    view: &ClusterView,
    data: Option<&str>,
    version: &ImageVersion,
) -> Result<()> {
    let (disks, template) = (
        disks(client, view, &[])?,
        volume_name(&template_name(&version.digest))?,
    );
    let volumes = disks
        .iter()
        .flat_map(|(board, disk)| disk.volumes.iter().map(|it| (*board, &it.name)));
    let former = Vec::from_iter(volumes.filter(|(_, name)| {
        data_volume_of(name) == data
            && is_clone_of(name, template.as_str())
            && expected_boards(&view.state, name).is_empty()
    }));
    if former.is_empty() {
        return templates::ensure(client, &version.reference, &version.digest);
    }
    if disks.iter().any(|it| it.1.template(&template).is_some()) {
        for (board, name) in former {
            remove_when_released(client, view, &volume_name(name)?, board)?;
        }
    }
    Ok(())
}

/// Boards drop a kernel that no guest has. So the present one is stored for the way back, on which it is uploaded.
fn exchange_runtime(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    version: &ImageVersion,
) -> Result<()> {
    pins::store_images(client, view, &[guest])?;
    let store = FirmwareStore::beside(&client.config().path);
    let digests = version
        .runtime
        .iter()
        .flat_map(|it| [&it.kernel, &it.initrd]);
    let stored = digests.filter_map(|it| FoundImage::plain(&store.path(it)).ok());
    let is_in_use = |it: &FoundImage| {
        view.state.names_image(&it.image.digest.0) && is_held(&view.state, &it.image.digest.0)
    };
    let dropped = Vec::from_iter(stored.filter(|it| !is_in_use(it)));
    match view.state.guest(guest).filter(|_| !dropped.is_empty()) {
        Some(guest) => upload_images(client, view, &guest.spec, &Vec::from_iter(&dropped)),
        None => Ok(()),
    }
}

/// Gives a group of the configuration this version. Its members become outdated, and are left to the caller.
pub(crate) fn swap_group_image(
    client: &mut Client,
    group: &str,
    version: &ImageVersion,
) -> Result<()> {
    let (plan, lock) = load_configuration(client)?;
    let view = client.view()?;
    one_group::require_applied(&view, &plan, group)?;
    let template = view.group_named(group)?.1.template;
    let before = ContainerTable::new(require_container(client, &view, template)?);
    templates::ensure(client, &version.reference, &version.digest)?;
    exchange_runtime(client, &view, template, version)?;

    let edited = |client: &Client| -> Result<_> {
        let (old, mut after) = (Source::read(&client.config().path)?, before.clone());
        let mut document = document_of(&old)?;
        if let Some(table) = find_table(&mut document, "group", group) {
            version.apply_to(&mut after.known, Some(table));
            after.carry(&before, table);
        }
        Ok((configuration::with_text(&old, document.to_string()), after))
    };
    let (new, after) = edited(client)?;
    let plan = check_known(client, &new, &lock, &view.state, Some(&after.known))?;
    one_group::set(client, &plan, group)?;
    client.uncancellable(|client| {
        // The file may have been edited while the boards got the template.
        configuration::write(&edited(client)?.0)?;
        let view = client.view()?;
        pins::record(client, &view)?;
        if view.state.configuration().is_some() {
            kept_config::keep(client);
        }
        Ok(())
    })
}
