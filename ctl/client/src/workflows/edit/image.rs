//! Gives a container guest or a group another image, in a way that can be reversed.

use cluster_proto::ids::{BoardId, GuestId};
use hearth_common::source::Source;
use hearth_init_protocol::settings::PreviousImage;
use hearth_pack::container::{
    KnownContainer, RuntimePin, data_volume_of, is_clone_of, template_name,
};
use hearth_pack::{FirmwareStore, FoundImage};
use toml_edit::{DocumentMut, TableLike};

use super::EditWithBackups;
use super::container::ContainerTable;
use super::request::{Edit, EditRequest, Settings};
use crate::cluster::images::{is_held, upload_images};
use crate::cluster::wait::{DISK_WAIT, Waited, wait_until};
use crate::operations::containers::{definition, templates};
use crate::operations::firmware::download::fetch_available;
use crate::operations::load::{check_known, document_of, load_configuration, record_pins};
use crate::operations::replicas::{boards_of, change_obstacle};
use crate::operations::volumes::cleanup::remove_when_released;
use crate::operations::volumes::disks::{disks, expected_boards, volume_name};
use crate::plan::executor::{Request as _, refusal};
use crate::workflows::apply::one_group;
use crate::workflows::create::configuration::{self, has, tables};
use crate::workflows::kept_config;
use crate::{Client, ClusterView, Code, Result, Text};

pub(crate) use crate::operations::containers::has_own_runtime;
use crate::operations::containers::names_runtime;
pub(crate) use crate::operations::load::newest_runtime;

/// What an update exchanges.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ImageVersion {
    /// The image as the configuration names it.
    pub reference: String,
    pub digest: String,
    /// `None` for this tool's kernel and initrd.
    pub runtime: Option<RuntimePin>,
    pub previous: Option<PreviousImage>,
    /// The staged update of its Compose projects that the guest may try.
    pub trial: Option<String>,
}

impl ImageVersion {
    /// What a guest, or a group's template, has now.
    pub fn of(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Self> {
        let KnownContainer { pin, settings, .. } = require_container(client, view, guest)?;
        Ok(Self {
            reference: pin.image,
            digest: pin.digest,
            runtime: pin.runtime,
            trial: settings.update,
            previous: settings.previous,
        })
    }

    /// Changes a container. A kernel or initrd that its table in the file names stays.
    fn apply_to(&self, known: &mut KnownContainer, table: Option<&dyn TableLike>) {
        if known.pin.digest != self.digest {
            known.pin.image_volume = None;
        }
        (known.pin.image, known.pin.digest) = (self.reference.clone(), self.digest.clone());
        known.settings.reference.clone_from(&self.reference);
        known.settings.previous.clone_from(&self.previous);
        known.settings.update.clone_from(&self.trial);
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
    definition::known(client, view, guest, view.state.definition(guest))?.ok_or_else(|| {
        refusal(
            Code::Conflict,
            format!("{} runs no container", view.guest_name(guest)),
        )
    })
}

/// An edit that changes nothing by itself.
fn request(guest: &str) -> EditWithBackups {
    let edit = Edit::Set {
        settings: Settings::default(),
        kernel: None,
        initrd: None,
        env_file: None,
    };
    EditWithBackups::without_access(EditRequest {
        guest: guest.into(),
        edit,
        restart: false,
    })
}

/// Makes the checks of [`swap_image`]. The guest may still run.
pub(crate) fn check_swap(client: &mut Client, guest: &str, version: &ImageVersion) -> Result<()> {
    if super::is_in_file(client, guest)? {
        kept_config::require_current(client)?;
    }
    let view = client.view()?;
    if let Some(why) = change_obstacle(&view, view.guest_named(guest)?) {
        return Err(refusal(Code::Conflict, why));
    }
    request(guest).prepare(client, Some(version)).map(drop)
}

/// Gives a stopped guest this version, also in the configuration. Its former image stays in the pools.
pub(crate) fn swap_image(client: &mut Client, guest: &str, version: &ImageVersion) -> Result<()> {
    let view = client.view()?;
    let id = view.guest_named(guest)?;
    let present = require_container(client, &view, id)?.pin;
    if present.digest != version.digest {
        provide_image(client, &view, id, version)?;
    }
    if present.runtime != version.runtime {
        exchange_runtime(client, &view, id, version)?;
    }
    let request = request(guest);
    let (effects, prepared) = request.prepare(client, Some(version))?;
    request.run(client, prepared, &effects)?;
    // The guest would start with its present image while the change is pending.
    let mut obstacle = |view: &ClusterView| Vec::from_iter(change_obstacle(view, id));
    match wait_until(client, Some(DISK_WAIT), &mut obstacle)? {
        Waited::Complete => Ok(()),
        Waited::Cancelled(left) => Err(Code::Cancelled.error(Text::join(&left, ""))),
        Waited::TimedOut(left) => Err(Code::Timeout.error(Text::join(&left, ""))),
    }
}

/// What the pools have of an image that a guest is to get.
pub(crate) struct StoredImage {
    /// A restored guest's image has none.
    has_template: bool,
    /// The volumes from which the guest has run it before. Without a template, only those on its boards count.
    former_volumes: Vec<(BoardId, String)>,
}

impl StoredImage {
    pub fn find(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        digest: &str,
    ) -> Result<Self> {
        let data = require_container(client, view, guest)?.pin.volume;
        let disks = disks(client, view, &[])?;
        let template = volume_name(&template_name(digest))?;
        let volumes = disks
            .iter()
            .flat_map(|(board, disk)| disk.volumes.iter().map(|it| (*board, it.name.clone())));
        let former = volumes.filter(|(_, name)| {
            data_volume_of(name) == data.as_deref()
                && is_clone_of(name, template.as_str())
                && expected_boards(&view.state, name).is_empty()
        });
        let has_template = disks.iter().any(|it| it.1.template(&template).is_some());
        let boards = boards_of(&view.state, guest);
        Ok(Self {
            has_template,
            former_volumes: former
                .filter(|it| has_template || boards.has(it.0))
                .collect(),
        })
    }

    pub fn is_missing(&self) -> bool {
        !self.has_template && self.former_volumes.is_empty()
    }
}

/// Makes sure that a guest can get the image. If it has had that before, a new clone of the template is better than the
/// old volume, whose copies would have to be compared.
fn provide_image(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    version: &ImageVersion,
) -> Result<()> {
    let stored = StoredImage::find(client, view, guest, &version.digest)?;
    if stored.is_missing() {
        // Only an image that a request names is pulled. An earlier one is named by a settings disk, which an operator
        // can make point anywhere.
        let why = format!("no board that answers has the image {}", version.digest);
        return Err(Code::NotFound.error(why));
    }
    if stored.has_template {
        for (board, name) in &stored.former_volumes {
            remove_when_released(client, view, &volume_name(name)?, *board)?;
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
    fetch_available(client, view, view.state.images_of(guest).copied())?;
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
        Some(guest) => upload_images(client, view, guest.into(), &Vec::from_iter(&dropped)),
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
        record_pins(client)?;
        kept_config::keep(client);
        Ok(())
    })
}
