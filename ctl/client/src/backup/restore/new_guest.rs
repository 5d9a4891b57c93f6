//! Creates a guest from a backup. Its volumes are complete before it exists, and no volume is overwritten.

use cluster_proto::ids::{BoardId, GuestId, GuestSet};
use cluster_proto::state::types::{Backends, GuestSpec, Manager, Operation, Phase, Wanted};
use el2_hyp::volume::Label;
use hearth_pack::AddressMap;

use super::blueprint::{Blueprint, PlannedVolume};
use super::placement::Capacity;
use super::{resume, stop};
use crate::backup::scratch::Scratch;
use crate::backup::stored::Stored;
use crate::create::entry::{Purpose, check_addresses, check_new_name};
use crate::create::images::upload_images;
use crate::planned::refusal;
use crate::submit::{rehearse, submit};
use crate::volumes::cleanup::clean_up;
use crate::volumes::disks::{disk_of, disks, is_to_run, mib, name_list};
use crate::volumes::job::{Job, Task, run_when_released};
use crate::volumes::source::users;
use crate::words::listed;
use crate::{Client, ClusterView, Code, Loss, LossKind, Result, lock};

/// A volume is called `NAME-restoring-1` until it takes the place of another.
pub const STAGING_SUFFIX: &str = "restoring";

/// A new guest that has passed all checks.
pub struct NewGuest {
    blueprint: Blueprint,
    view: ClusterView,
    /// The guest of its name, which is deleted.
    replaces: Option<GuestId>,
    transfers: Vec<Transfer>,
}

/// A volume on its way to some boards.
struct Transfer {
    volume: PlannedVolume,
    boards: Vec<BoardId>,
    /// Set if these boards have a volume of that name.
    displaces: Option<Displaced>,
}

/// The names that it takes to put a restored volume in the place of another.
pub struct Displaced {
    /// That of the restored volume until all have arrived.
    pub staged_as: Label,
    /// That of the other volume afterwards.
    pub kept_as: Label,
}

impl Displaced {
    /// Two names that none of the boards has, and that are added to those `taken`.
    pub fn new(name: &Label, capacity: &Capacity, taken: &mut Vec<Label>) -> Self {
        let all = capacity.disks.iter().flat_map(|it| &it.1.volumes);
        taken.extend(all.filter_map(|it| Label::new(&it.name)));
        let [staged_as, kept_as] = [STAGING_SUFFIX, "before"].map(|suffix| {
            let unused = crate::volumes::Disk::default().unused_name(name, suffix, taken);
            taken.push(unused.clone());
            unused
        });
        Self { staged_as, kept_as }
    }

    /// Gives the staged volume the name `name`. The snapshots stay with that name.
    pub fn exchange(
        &self,
        client: &mut Client,
        view: &ClusterView,
        name: &Label,
        board: BoardId,
    ) -> Result<()> {
        let task = || Task::Exchange {
            replacement: self.staged_as.clone(),
            keep_as: self.kept_as.clone(),
        };
        client.uncancellable(|client| {
            run_when_released(client, view, board, || Job::new(name, 0, task()))
        })
    }
}

/// The volumes that a restore has created or begun, and removes if it fails.
#[derive(Default)]
pub struct Imported(Vec<(Label, BoardId)>);

impl Imported {
    /// Sends a backup's volume to boards, where it gets that name and size.
    pub fn import(
        &mut self,
        client: &mut Client,
        stored: &Stored,
        volume: &PlannedVolume,
        (name, bytes): (&Label, u64),
        boards: &[BoardId],
    ) -> Result<()> {
        // Hours may have passed since the plan, and what somebody has given that name meanwhile is not ours to remove.
        let view = client.view()?;
        for (_, disk) in disks(client, &view, boards)? {
            disk.check_creatable(name, 0)?;
        }
        let task = Task::from_image(stored.disk_image(&volume.stored)?, volume.is_thin);
        let result = Job::new(name, mib(bytes)?, task).run(client, &view, boards);
        if !result
            .as_ref()
            .is_err_and(|it| it.code == Code::AlreadyExists)
        {
            self.0.extend(boards.iter().map(|it| (name.clone(), *it)));
        }
        result
    }

    /// Removes them. A cancellation stays in effect.
    pub fn remove(self, client: &mut Client, view: &ClusterView) {
        for (name, board) in self.0 {
            client.uncancellable(|client| clean_up(client, view, &[name], board));
        }
    }
}

/// Gives the cluster the images that a backup has.
pub fn upload(client: &mut Client, stored: &Stored, name: &str) -> Result<()> {
    let scratch = Scratch::new()?;
    let images = stored.fetch_images(scratch.path())?;
    let anywhere = GuestSpec::new(name.try_into().unwrap_or_default(), 0);
    let view = client.view()?;
    upload_images(client, &view, &anywhere, &Vec::from_iter(images.values()))
}

impl NewGuest {
    /// Checks a guest against `capacity`, and takes its share from that.
    pub fn check(
        client: &Client,
        mut blueprint: Blueprint,
        replaces: Option<GuestId>,
        capacity: &mut Capacity,
    ) -> Result<Self> {
        let view = capacity.view.clone();
        if let Some(guest) = replaces {
            blueprint.manager = view.state.manager(guest);
            let state = &mut capacity.view.state;
            state.guests[guest.at()]
                .guest
                .iter_mut()
                .for_each(|it| it.phase = Phase::Unowned);
            rehearse(state, Operation::DeleteGuest { guest })?;
        }
        let state = &capacity.view.state;
        check_new_name(state, blueprint.name())?;
        let taken = AddressMap::of(&client.outline.boards, state);
        check_addresses(&taken, &blueprint.guest)
            .map_err(|why| refusal(Code::AlreadyExists, why))?;
        let boards = capacity.choose(&mut blueprint)?;
        blueprint.set_boards(&boards);
        let transfers = transfers(&blueprint, &boards, capacity)?;
        let is_sent =
            |volume: &&PlannedVolume| transfers.iter().any(|it| it.volume.name == volume.name);
        let present = blueprint
            .volumes
            .iter()
            .filter(|it| !is_sent(it))
            .map(PlannedVolume::shared_text);
        blueprint.changes.extend(Vec::from_iter(present));
        if let [board] = boards[..] {
            capacity.pin(board, blueprint.guest.memory.get());
        }
        blueprint.rehearse(&mut capacity.view.state, Purpose::Stopped)?;
        Ok(Self {
            blueprint,
            view,
            replaces,
            transfers,
        })
    }

    pub fn name(&self) -> &str {
        self.blueprint.name()
    }

    /// True if it ran when it was backed up, or the guest that it replaces is meant to.
    pub fn starts(&self) -> bool {
        self.blueprint.guest.starts || self.replaces_running()
    }

    fn replaces_running(&self) -> bool {
        let present = self.replaces.and_then(|it| self.view.state.guest(it));
        present.is_some_and(|it| it.wanted == Wanted::Running)
    }

    pub fn steps(&self, backup: &str) -> Vec<String> {
        let mut steps = vec![format!("guest {} is created from {backup}", self.name())];
        for Transfer {
            volume,
            boards,
            displaces,
        } in &self.transfers
        {
            let boards = listed(&name_list(&self.view, boards), "and");
            let kept = displaces
                .as_ref()
                .map(|it| format!("; the volume of that name is kept as {}", it.kept_as));
            steps.push(format!(
                "volume {} is restored on {boards}{}",
                volume.name,
                kept.unwrap_or_default()
            ));
        }
        steps.extend(self.blueprint.changes.clone());
        steps
    }

    pub fn losses(&self) -> Vec<Loss> {
        let present = self
            .replaces
            .and_then(|id| Some((id, self.view.state.guest(id)?)));
        let Some((id, guest)) = present else {
            return Vec::new();
        };
        let name = self.name();
        let text = format!(
            "the present guest {name} is deleted, and the backup's takes its place; the volumes that it has are kept"
        );
        let memory = self.view.is_owned(id).then(|| Loss::memory(&guest.spec));
        memory
            .into_iter()
            .chain([Loss::new(LossKind::Guest, name, text)])
            .collect()
    }

    /// Creates the guest, which is stopped. Returns the volumes that were moved aside.
    pub fn run(&self, client: &mut Client, stored: &Stored) -> Result<Vec<String>> {
        let mut imported = Imported::default();
        // A guest that waits for its volumes would start as soon as they are there.
        let stopped = match self.replaces.filter(|it| is_to_run(&self.view, *it)) {
            Some(_) => stop(client, self.name()),
            None => Ok(()),
        };
        let prepared = stopped
            .and_then(|()| self.import_all(client, stored, &mut imported))
            .and_then(|()| upload(client, stored, self.name()));
        if let Err(error) = prepared {
            imported.remove(client, &self.view);
            if self.replaces_running() {
                resume(client, self.name());
            }
            return Err(error);
        }
        client
            .uncancellable(|client| self.install(client))
            .map_err(|error| {
                error.map_message(|why| format!("{why}. No volume was lost; repeat the restore"))
            })
    }

    /// Creates the volumes under their final or staging names.
    pub fn import_all(
        &self,
        client: &mut Client,
        stored: &Stored,
        imported: &mut Imported,
    ) -> Result<()> {
        self.transfers.iter().try_for_each(
            |Transfer {
                 volume,
                 boards,
                 displaces,
             }| {
                let name = displaces.as_ref().map_or(&volume.name, |it| &it.staged_as);
                imported.import(client, stored, volume, (name, volume.stored.bytes), boards)
            },
        )
    }

    /// Adds the guest to the cluster state, where its images must be.
    pub fn create(&self, client: &mut Client) -> Result<GuestId> {
        self.blueprint
            .submit(&mut |it| submit(client, it), Purpose::Stopped)
    }

    fn install(&self, client: &mut Client) -> Result<Vec<String>> {
        if self.replaces.is_some() {
            let guest = client.view()?.guest_named(self.name())?;
            submit(client, Operation::DeleteGuest { guest })?;
        }
        let mut kept = Vec::new();
        for Transfer {
            volume,
            boards,
            displaces,
        } in &self.transfers
        {
            if let Some(displaced) = displaces {
                boards
                    .iter()
                    .try_for_each(|it| displaced.exchange(client, &self.view, &volume.name, *it))?;
                kept.push(format!("volume {}", displaced.kept_as));
            }
        }
        let guest = self.create(client)?;
        self.rejoin_services(client, guest)?;
        if let Err(why) = self.join_start_order(client, guest) {
            client.note(format!(
                "{why}; `hearth apply` sets the order of starts again"
            ));
        }
        if let Err(why) = self.pin_addresses(client) {
            client.note(format!(
                "{why}; `hearth apply` would give {} other Ethernet addresses",
                self.name()
            ));
        }
        Ok(kept)
    }

    /// Deleting the guest of its name has taken that out of its services.
    fn rejoin_services(&self, client: &mut Client, guest: GuestId) -> Result<()> {
        let now = client.view()?;
        for (service, before) in self.view.state.services() {
            let had_it = |guests: GuestSet| self.replaces.is_some_and(|it| guests.has(it));
            let spec = now.state.service(service).map(|it| it.spec.clone());
            if let Some(mut spec) = spec.filter(|it| it.name == before.spec.name)
                && matches!(before.spec.backends, Backends::Guests { guests } if had_it(guests))
                && let Backends::Guests { guests } = &mut spec.backends
            {
                *guests = guests.iter().chain([guest]).collect();
                submit(client, Operation::UpdateService { service, spec })?;
            }
        }
        Ok(())
    }

    /// Has it start after the guests that its backup names, and before those that waited for the guest it replaces.
    fn join_start_order(&self, client: &mut Client, guest: GuestId) -> Result<()> {
        let now = client.view()?;
        let named = |name: &String| now.guest_named(name).ok();
        let after: GuestSet = self.blueprint.after.iter().filter_map(named).collect();
        if !after.is_empty() {
            submit(client, Operation::StartAfter { guest, after })?;
        }
        let before = &self.view;
        let dependents = self
            .replaces
            .iter()
            .flat_map(|it| before.state.dependents(*it).iter());
        for dependent in dependents.filter_map(|it| named(&before.guest_name(it))) {
            let after = now
                .state
                .dependencies(dependent)
                .iter()
                .chain([guest])
                .collect();
            submit(
                client,
                Operation::StartAfter {
                    guest: dependent,
                    after,
                },
            )?;
        }
        Ok(())
    }

    /// Lets the guest keep its Ethernet addresses when the configuration names it.
    fn pin_addresses(&self, client: &mut Client) -> Result<()> {
        let addresses: Vec<_> = self
            .blueprint
            .guest
            .nics
            .iter()
            .map(|it| it.mac.octets())
            .collect();
        if addresses.is_empty() || self.blueprint.manager == Manager::Trial {
            return Ok(());
        }
        let mut lock = lock::read_or_rebuild(client, &self.view)?;
        lock.pin(self.name(), &addresses);
        Ok(lock.write(&client.config().path)?)
    }
}

/// What has to be sent where. Boards that have a volume's name get it separately from those that do not.
fn transfers(
    blueprint: &Blueprint,
    boards: &[BoardId],
    capacity: &mut Capacity,
) -> Result<Vec<Transfer>> {
    let (mut transfers, mut taken) = (Vec::new(), Vec::new());
    for volume in &blueprint.volumes {
        let (mut free, mut occupied) = (Vec::new(), Vec::new());
        for &board in boards {
            let Some(disk) = disk_of(&capacity.disks, board).filter(|it| volume.is_needed_on(it))
            else {
                continue;
            };
            if let Some(user) = users(&capacity.view, &volume.name, board).first() {
                let (name, user) = (&volume.name, capacity.view.guest_name(*user));
                let why = format!(
                    "the volume {name} now belongs to {user}: restore under another name, with --as"
                );
                return Err(refusal(Code::Conflict, why));
            }
            if disk.volume(&volume.name).is_some() {
                &mut occupied
            } else {
                &mut free
            }
            .push(board);
        }
        for (boards, displaces) in [(free, false), (occupied, true)] {
            if !boards.is_empty() {
                let displaces =
                    displaces.then(|| Displaced::new(&volume.name, capacity, &mut taken));
                boards.iter().for_each(|it| capacity.reserve(*it, volume));
                transfers.push(Transfer {
                    volume: volume.clone(),
                    boards,
                    displaces,
                });
            }
        }
    }
    Ok(transfers)
}
