//! The key `container`, which expands into a kernel, an initrd and their disks (`docs/internals/containers.md`).
//!
//! `settings`, `env_file` and `extras` make the settings disk, and `disks` adds the volumes. `pin` is what a guest
//! keeps although its table leaves it open.

mod disks;
mod env_file;
mod extras;
pub(crate) mod pin;
mod settings;

use std::path::{self, PathBuf};

use cluster_proto::manifest::{CommandLine, MemoryMib, Name};
use hearth_common::source::Problem;
use hearth_init_protocol::settings::Settings;
use toml::de::DeTable;

use crate::config::cluster_table::CLUSTER_OF_ONE;
use crate::config::guest::Shared;
use crate::config::guest::disks::{Owner, PlannedDisk, Volumes};
use crate::config::guest::start::{Start, load_kernel, read_command_line};
use crate::config::images::Images;
use crate::config::pins::FirmwareStore;
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::formats::container_runtime;

pub use crate::formats::compose_engine::{ARCHIVE as ENGINE_ARCHIVE, packaged_archive};
pub(crate) use disks::modules_disk;
pub use disks::{
    DATA_SERIAL, DEFAULT_DATA_MIB, EMPTY_TEMPLATE, IMAGE_SERIAL, data_volume_of, is_clone_of,
    is_container_template, is_image_volume, template_name,
};
pub use env_file::{env_file_warning, parse_env_file, read_env_file};
pub use extras::read_supplied_file;
pub use pin::{ContainerPin, KnownContainer, RuntimePin};
pub use settings::SETTINGS_NAME;
pub(crate) use settings::settings_image;

/// The memory of a container guest unless it says otherwise, in MiB.
pub const DEFAULT_MEMORY_MIB: u32 = 256;
/// The memory and the size of the data volume of a Compose guest unless it says otherwise, in MiB.
pub const COMPOSE_DEFAULTS_MIB: (u32, u32) = (1 << 10, 16 << 10);
/// The least memory in which Debian's kernel and the init start, in MiB.
pub const MIN_MEMORY_MIB: u32 = 128;

/// A guest's `container`, and what is known about it from earlier.
pub(crate) struct Container<'i> {
    table: Checked<Located<DeTable<'i>>>,
    /// The newest comes first. A new guest has none.
    pins: Vec<ContainerPin>,
    /// The settings that the guest has had so far, if they are at hand.
    earlier: Option<Settings>,
    store: Option<FirmwareStore>,
}

impl<'i> Container<'i> {
    /// Finds the key in the table of the guest `name`, and refuses the keys that do not go with it.
    pub(crate) fn find(
        keys: &mut Keys<'_, '_, 'i>,
        name: Option<&Name>,
        former: Option<&Name>,
        shared: &Shared<'_>,
    ) -> Option<Self> {
        let table = keys.table_or_shorthand("container", "image", "container = \"postgres:17\"");
        let mut table = keys.optional("container", table).transpose()?;
        keys.refuse(
            "disk",
            "a container keeps its data on one volume: list further paths in its `volumes`",
        );
        for key in ["firmware", "acpi", "uuid", "cloud", "virtio"] {
            keys.refuse(key, "remove it; it does not apply to a container");
        }
        if shared.is_standalone {
            table = Err(keys.table_problem(
                "a container needs a cluster, and this board is standalone",
                CLUSTER_OF_ONE,
            ));
        }
        let known = shared.images.known_container.as_ref();
        let known = known.filter(|it| Some(it.guest.as_str()) == name.map(Name::as_str));
        let (pins, earlier) = match (known, &shared.firmware) {
            (Some(known), _) => (vec![known.pin.clone()], Some(known.settings.clone())),
            (None, Some(store)) => {
                let mut all = shared.lock.containers();
                let pins = shared
                    .lock
                    .pin_names(name, former)
                    .find_map(|it| all.remove(it.as_str()));
                let pins = pins.unwrap_or_default();
                let earlier = pins
                    .first()
                    .and_then(|it| store.container_settings(&it.settings));
                (pins, earlier)
            }
            (None, None) => (Vec::new(), None),
        };
        Some(Self {
            table,
            pins,
            earlier,
            store: shared.firmware.clone(),
        })
    }

    fn is_compose(&self) -> bool {
        self.table
            .as_ref()
            .is_ok_and(|it| it.value.contains_key("compose"))
    }

    /// Its memory and the size of its data volume unless it says otherwise, in MiB.
    pub(crate) fn defaults_mib(&self) -> (u32, u32) {
        match self.is_compose() {
            true => COMPOSE_DEFAULTS_MIB,
            false => (DEFAULT_MEMORY_MIB, DEFAULT_DATA_MIB),
        }
    }

    fn runtime(&self) -> Option<&RuntimePin> {
        self.pins.first()?.runtime.as_ref()
    }

    /// The guest's own command line, or else the pinned one, or else this tool's.
    pub(crate) fn read_command_line(&self, keys: &mut Keys<'_, '_, '_>) -> Checked<CommandLine> {
        read_command_line(
            keys,
            self.runtime()
                .map_or(container_runtime::COMMAND_LINE, |it| &it.command_line),
        )
    }

    /// The same for its kernel and initrd.
    pub(crate) fn read_kernel(
        &self,
        keys: &mut Keys<'_, '_, '_>,
        shared: &mut Shared<'_>,
        memory: Option<&Located<MemoryMib>>,
    ) -> Checked<Start> {
        let kernel = keys.optional_text("kernel", "kernel = \"Image\"");
        let initrd = keys.optional_text("initrd", "initrd = \"initrd\"");
        let span = &self.table.as_ref().map_err(|it| *it)?.span;
        let (kernel, initrd) = match (kernel?, initrd?) {
            (Some(kernel), Some(initrd)) => {
                return load_kernel(keys, shared, memory, Ok(kernel), Ok(Some(initrd)));
            }
            named => named,
        };
        if let Some(memory) = memory.filter(|it| it.value.get() < MIN_MEMORY_MIB) {
            let message = format!("a container needs at least {MIN_MEMORY_MIB} MiB");
            return Err(keys.problem(memory.span.clone(), message, "give the guest more memory"));
        }
        let files = self
            .runtime_files(&mut shared.images)
            .map_err(|why| keys.error(span.clone(), &why))?;
        let files = files.map(|it| it.display().to_string());
        let [usual_kernel, usual_initrd] = files
            .each_ref()
            .map(|it| Located::new(it.as_str(), span.clone()));
        load_kernel(
            keys,
            shared,
            memory,
            Ok(kernel.unwrap_or(usual_kernel)),
            Ok(initrd.or(Some(usual_initrd))),
        )
    }

    /// The absolute paths of the kernel and the initrd. They come as a pair, since the initrd has the kernel's modules.
    fn runtime_files(&self, images: &mut Images) -> Result<[PathBuf; 2], String> {
        if let Some((pin, store)) = self.runtime().zip(self.store.as_ref()) {
            let find = |sha256: &String| {
                let path = path::absolute(store.path(sha256)).ok()?;
                let is_known = images.held(&path).is_some() || images.paths().any(|it| it == path);
                (is_known || store.has(sha256)).then_some(path)
            };
            if let [Some(kernel), Some(initrd)] = [&pin.kernel, &pin.initrd].map(find) {
                return Ok([kernel, initrd]);
            }
            images.note(
                "a container's pinned kernel or initrd is missing or damaged, so this tool's are used instead. While \
                 a board has them, `hearth apply --dry-run` fetches them again",
            );
        }
        container_runtime::locate(images.progress.observer()).map(|it| [it.kernel, it.initrd])
    }

    /// Reads the table, and returns the disks for the data, the image and the settings.
    pub(crate) fn read_disks(
        &self,
        owner: &Owner<'_>,
        (images, volumes): (&mut Images, &mut Volumes),
        problems: &mut Vec<Problem>,
    ) -> Checked<Vec<PlannedDisk>> {
        let table = self.table.as_ref().map_err(|it| *it)?;
        let mut keys = Keys::new(
            &table.value,
            table.span.clone(),
            owner.role.container_heading(),
            problems,
        );
        let settings = self.read_settings(&mut keys, owner, images);
        let data = disks::read_data(
            &mut keys,
            owner,
            self.pins.first(),
            self.defaults_mib().1,
            volumes,
        );
        let all = settings.and_then(|settings| {
            let data = data?;
            let image = disks::image_disk(&data, &settings.digest, &self.pins);
            let image = image.ok_or_else(|| {
                keys.table_problem(
                    "the image's volume has no valid name",
                    "name another `volume`",
                )
            })?;
            Ok(vec![
                data,
                image,
                settings::disk(&mut keys, &settings, images)?,
            ])
        });
        keys.finish();
        all
    }
}
