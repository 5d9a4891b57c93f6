//! Creates a guest from a disk image, and does the same for `from_container`. All of its volumes are new, so a request
//! that fails can remove them again.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{GuestPolicy, Manager, Operation};
use hearth_common::source::Source;
use hearth_pack::container::KnownContainer;
use hearth_pack::{GuestFiles, Lock, boot};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use toml_edit::Table;

use super::begun::BegunVolumes;
use super::configuration::{self, with_guest};
use super::defaults::Defaults;
use super::entry::{GuestEntry, check_new_name, create_guest};
use super::image_table::{ImageGuestRequest, TableBuilder};
use super::{Created, check_guest, volumes_for};
use crate::cluster::images::upload_images;
use crate::cluster::key_guard::holds_key;
use crate::cluster::submit::submit;
use crate::cluster::wait::wait_until;
use crate::cluster::words::listed;
use crate::operations::containers;
use crate::operations::firmware::pins;
use crate::operations::guests::lost_images::is_durable;
use crate::operations::load::{check_known, load_guest};
use crate::operations::policy::{Policy, default_delay};
use crate::operations::replicas::board_names;
use crate::operations::volumes::disks::{Disk, disks, expected_boards, volume_name};
use crate::operations::volumes::provision::Provision;
use crate::plan::executor::{self, Effects, Request, impl_plan, refusal, refuse_if_cancelled};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Text, Wait, Waited};

/// How long the boards of a cluster that is starting may take to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A guest that was created from a disk image or a container image.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreatedFromImage {
    /// The same as for any new guest.
    #[serde(flatten)]
    pub created: Created,
    /// Its `[[guest]]` table, with everything that was chosen for it.
    pub table: String,
    /// Whether that was added to the configuration file.
    pub saved: bool,
}

/// Plans a guest from a disk image, which is fetched and unpacked for that if need be.
///
/// # Errors
/// The image cannot boot, the name of the guest or of a volume is taken, or the boards lack memory or space.
pub fn plan_from_image(
    client: &mut Client,
    request: &ImageGuestRequest,
) -> Result<Planned<ImageGuestRequest>> {
    wait_for_boards(client)?;
    executor::plan(client, request.clone())
}

/// Waits for a cluster that is starting, since the defaults depend on its boards. Those that are lost are not awaited.
pub(super) fn wait_for_boards(client: &mut Client) -> Result<()> {
    let waited = wait_until(client, Some(JOIN_TIMEOUT), &mut |view| {
        let boards = view.state.boards();
        let out = boards.filter(|it| !it.1.witness && it.1.tenure.0 == 0);
        let expected = out.filter(|it| it.1.fenced_at.0 == 0 || view.report(it.0).is_some());
        let leader = view.leader.is_none().then(|| "waits for a leader".into());
        expected
            .map(|it| text!("{} has not joined yet", it.1.name))
            .chain(leader)
            .collect()
    })?;
    match waited {
        Waited::Cancelled(_) => Err(refusal(Code::Cancelled, "cancelled")),
        Waited::TimedOut(_) if client.view()?.leader.is_none() => Err(refusal(
            Code::Unreachable,
            text!("the cluster has no leader: `hearth status` says why"),
        )),
        _ => Ok(()),
    }
}

impl_plan!(Planned<ImageGuestRequest> => CreatedFromImage);

impl Request for ImageGuestRequest {
    type Found = Prepared;
    type Output = CreatedFromImage;

    fn check(&self, client: &mut Client) -> Result<(Effects, Prepared)> {
        let build = |defaults: &Defaults<'_>, policy: &Policy| {
            TableBuilder {
                request: self,
                policy,
                defaults,
            }
            .build()
        };
        let mut prepared = Prepared::new(client, &self.name, &self.policy, self.save, None, build)?;
        if let Some(source) = prepared
            .files
            .new_volumes
            .first()
            .and_then(|it| it.image_source())
            && boot::inspect(&mut client.open_image(&source, None)?).is_iso
        {
            return Err(refusal(
                Code::InvalidRequest,
                format!(
                    "{source} is an ISO: give it with --iso, and the guest gets an empty disk to install on"
                ),
            ));
        }
        if self.iso.is_none() && self.ssh_keys.is_empty() && self.user_data.is_none() {
            prepared.volumes.notes.push(
                "without --ssh-key or --user-data, nobody can log in to a cloud image".into(),
            );
        }
        Ok((prepared.effects(), prepared))
    }

    fn run(
        &self,
        client: &mut Client,
        prepared: Prepared,
        _: &Effects,
    ) -> Result<CreatedFromImage> {
        prepared.run(client, self.wait)
    }
}

/// A request that has passed all checks.
pub(crate) struct Prepared {
    view: ClusterView,
    table: Table,
    /// The table as a file of its own.
    text: String,
    files: GuestFiles,
    policy: GuestPolicy,
    volumes: Provision,
    /// Says which failover delay was chosen, if the request has none.
    delay_step: Option<String>,
    /// Whether the table is added to the configuration file.
    save: bool,
}

impl Prepared {
    /// Checks the guest whose table `build` writes.
    pub(super) fn new(
        client: &mut Client,
        name: &str,
        policy: &Policy,
        save: bool,
        container: Option<&KnownContainer>,
        build: impl FnOnce(&Defaults<'_>, &Policy) -> Result<Table>,
    ) -> Result<Self> {
        let mut policy = policy.clone();
        let (view, path) = (client.view()?, client.config().path.clone());
        check_new_name(&view.state, volume_name(name)?.as_str())?;
        let disks = disks(client, &view, &[])?;
        let mut delay_step = None;
        if policy.failover_delay_ms.is_none() {
            let (delay_ms, step) = default_delay(name);
            policy.failover_delay_ms = Some(delay_ms);
            delay_step = Some(step);
        }
        let defaults = Defaults {
            client,
            view: &view,
            disks: &disks,
        };
        let table = build(&defaults, &policy)?;
        let extended = with_guest(Source::read(&path)?, &table)?;
        let empty = Source {
            path: path.with_file_name("the new guest"),
            text: String::new(),
        };
        let alone = with_guest(empty, &table)?;
        let (files, policy, notes) = load_guest(client, alone.clone(), container)?;
        check_guest(client, &view, &files.guest)?;
        refuse_existing(&view, &disks, &files)?;
        if save {
            crate::workflows::kept_config::check_current(client, &view)?;
            let lock = Lock::read(&path)?.unwrap_or_default();
            check_known(client, &extended, &lock, &view.state, container)?;
        }
        let mut volumes = volumes_for(client, &view, &files, &alone.text)?;
        if volumes.new.len() != files.new_volumes.len() {
            return Err(refusal(
                Code::Unreachable,
                text!(
                    "a board for the guest's volumes does not answer or has no disk (see `hearth volume list`): bring \
                     it back, or choose another --board or fewer --copies"
                ),
            ));
        }
        volumes.notes.extend(notes.into_iter().map(Text::from));
        Ok(Self {
            view,
            table,
            text: alone.text,
            policy,
            files,
            volumes,
            delay_step,
            save,
        })
    }

    pub(super) fn effects(&self) -> Effects {
        let mut steps = vec![text!("guest {} is new:", self.files.guest.name)];
        // The random values are drawn again when the plan is executed.
        let is_shown =
            |it: &&str| !it.is_empty() && !it.starts_with("uuid =") && !it.starts_with("mac =");
        steps.extend(self.text.lines().filter(is_shown).map(|it| text!("  {it}")));
        steps.extend(
            self.files
                .container()
                .map(|it| text!("its image is pinned to {}", it.digest)),
        );
        steps.extend(self.volumes.new.iter().map(|it| it.describe(&self.view)));
        steps.extend(self.delay_step.as_ref().map(Text::from));
        steps.extend(self.volumes.effects.iter().map(|it| it.text.clone()));
        Effects::steps(steps).losing_in(&self.view, self.volumes.losses.clone())
    }

    pub(super) fn run(
        mut self,
        client: &mut Client,
        wait: Option<Wait>,
    ) -> Result<CreatedFromImage> {
        client.notes(&self.volumes.notes);
        let mut begun = BegunVolumes::default();
        let guest = self.create(client, &mut begun).inspect_err(|_| {
            begun.remove_unused(client);
            if let Some(container) = self.files.container() {
                containers::cleanup::remove_pulled(client, &container.digest);
            }
        })?;
        let name = &self.files.guest.name;
        client
            .uncancellable(|client| self.finish(client, guest))
            .and_then(|()| self.volumes.await_blanks(client))
            .map_err(|error| {
                error.map_message(|why| text!("guest {name} is created, but {why}"))
            })?;
        let done = format!("guest {name} is created (number {guest})");
        Ok(CreatedFromImage {
            created: Created::after_waiting(client, done, guest, self.files.guest.starts, wait)?,
            table: self.text,
            saved: self.save,
        })
    }

    /// Creates the volumes and the guest, which starts as it would after `apply`.
    fn create(&mut self, client: &mut Client, begun: &mut BegunVolumes) -> Result<GuestId> {
        let (files, path) = (&self.files, client.config().path.clone());
        containers::templates::provide(client, &path, files.container().as_slice(), &self.volumes)?;
        files.keep_boot_images(&path)?;
        begun.create(client, std::mem::take(&mut self.volumes.new))?;
        let name = files.guest.name.as_str();
        let entry = GuestEntry {
            volumes: self.volumes.choices(name),
            manager: Manager::Command,
            policy: self.policy.clone(),
            ..GuestEntry::of(files)
        };
        let (view, new) = (client.view()?, entry.build()?);
        upload_images(client, &view, (&new).into(), &files.all())?;
        refuse_if_cancelled(client)?;
        client.uncancellable(|client| create_guest(client, new))
    }

    /// Records the guest beside or in the configuration.
    fn finish(&self, client: &mut Client, guest: GuestId) -> Result<()> {
        let (view, path) = (client.view()?, client.config().path.clone());
        pins::record(client, &view)?;
        if self.save {
            // The file may have been edited while the volumes were filled.
            configuration::write(&with_guest(Source::read(&path)?, &self.table)?)?;
            containers::pins::record(client, &view)?;
            let manager = Manager::File;
            submit(client, Operation::SetManager { guest, manager })?;
            // Otherwise a configuration that is pulled would remove this guest.
            crate::workflows::kept_config::keep(client);
        }
        let (name, path) = (&self.files.guest.name, path.display());
        let mut images = view.state.images_of(guest);
        let is_durable = images.all(|it| is_durable(&view, it));
        // The server guest does not belong in the file.
        if is_durable && holds_key(&view.state, guest) {
            return Ok(());
        }
        client.note(match self.save {
            true if is_durable => text!("{name} is added to {path}"),
            false if is_durable => text!("{name} is not in {path} (--save adds a new guest)"),
            true => text!(
                "{name} is added to {path}. Its firmware is only in the boards' memory: on real boards, `hearth \
                 upgrade` makes it survive a power cut"
            ),
            false => text!(
                "{name} is not in {path} (--save adds a new guest). After all boards were off, it waits until `hearth \
                 apply` uploads its firmware again"
            ),
        });
        Ok(())
    }
}

/// Refuses if any board or guest has a volume with one of the new names.
fn refuse_existing(
    view: &ClusterView,
    disks: &[(BoardId, Disk)],
    files: &GuestFiles,
) -> Result<()> {
    let mut taken = Vec::new();
    for volume in &files.new_volumes {
        let name = volume_name(volume.name.as_str())?;
        let mut copies = disks.iter().filter_map(|it| it.1.volume(&name));
        if copies.any(|it| !it.ready) {
            return Err(refusal(
                Code::AlreadyExists,
                text!(
                    "volume {name} is still being created. If that was interrupted, repeat this in a minute, and if it \
                     is still there, remove it with `hearth volume remove {name}`"
                ),
            ));
        }
        let holders = disks.iter().filter(|it| it.1.volume(&name).is_some());
        let expected = expected_boards(&view.state, name.as_str());
        let boards: BoardSet = holders.map(|it| it.0).chain(expected).collect();
        if !boards.is_empty() {
            taken.push(format!("{name} (on {})", board_names(view, boards)));
        }
    }
    let table = if files.guest.is_container() {
        "[guest.container]"
    } else {
        "[[guest.disk]]"
    };
    match taken.is_empty() {
        true => Ok(()),
        false => Err(refusal(
            Code::AlreadyExists,
            text!(
                "the guest needs new volumes, and the cluster has {} already. To get a guest back on them, add a \
                 [[guest]] to the configuration whose {table} has `volume = \"{}\"` and its `copies`, and \
                 run `hearth apply`. For a new guest, choose another name, or delete the data with `hearth volume \
                 remove`",
                listed(&taken, "and"),
                files.new_volumes.first().map_or("", |it| it.name.as_str())
            ),
        )),
    }
}
