//! Creates a guest from a backup. Its volumes are complete before it exists, and no volume is overwritten.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, GuestSet, VolumeId};
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::service::jobs::Origin;
use cluster_proto::state::types::{Manager, Operation, Phase};
use hearth_client::executor::refusal;
use hearth_client::submit::{rehearse, submit};
use hearth_client::toolkit::creation::{
    Recipient, check_addresses, check_new_name, create_guest, fixed_addresses, refuse_if_in_use,
    upload_images,
};
use hearth_client::toolkit::guests::record_timeouts;
use hearth_client::toolkit::volumes::{
    adopt, adopt_as_new, disk_of, is_to_run, name_list, users, wire_name,
};
use hearth_client::words::listed;
use hearth_client::{Client, ClusterView, Code, Loss, LossKind, Result, Text, lock};
use hearth_pack::AddressMap;
use storage::VolumeName;

use super::blueprint::{Blueprint, PlannedVolume};
use super::placement::Capacity;
use super::services::{rejoin, served_by};
use super::sharing::Base;
use super::transfer::{Displaced, Imported, Transfer};
use super::{is_meant_to_run, resume, stop_for_restore};
use crate::scratch::Scratch;
use crate::stored::Stored;

/// A new guest that has passed all checks.
pub struct NewGuest {
    blueprint: Blueprint,
    view: ClusterView,
    /// The guest of its name, which is deleted.
    replaces: Option<GuestId>,
    /// The boards of its volumes.
    boards: BoardSet,
    transfers: Vec<Transfer>,
}

/// Gives the cluster the images that a backup has.
pub fn upload(client: &mut Client, stored: &Stored, name: &str) -> Result<()> {
    let scratch = Scratch::new()?;
    let images = stored.fetch_images(scratch.path())?;
    let view = client.view()?;
    upload_images(
        client,
        &view,
        Recipient::anywhere(name),
        &Vec::from_iter(images.values()),
    )
}

impl NewGuest {
    /// Checks a guest against `capacity`, and takes its share from that.
    pub fn check(
        client: &mut Client,
        mut blueprint: Blueprint,
        replaces: Option<GuestId>,
        capacity: &mut Capacity,
    ) -> Result<Self> {
        let view = capacity.view.clone();
        if let Some(guest) = replaces {
            blueprint.manager = view.state.manager(guest);
            // The services may have changed since the backup.
            blueprint.services =
                served_by(view.state.services().map(|it| &it.1.spec), guest).collect();
            let described = view.state.definition(guest).described_home;
            blueprint.described_home = described.or(pinned_by_volume(&view.state, guest));
            let state = &mut capacity.view.state;
            if let Some(present) = &mut state.guests[guest.at()].guest {
                present.phase = Phase::Unowned;
            }
            rehearse(state, Operation::DeleteGuest { guest })?;
        }
        let state = &capacity.view.state;
        check_new_name(state, blueprint.name())?;
        let taken = AddressMap::of(&client.outline.boards, state);
        check_addresses(&taken, &blueprint.guest)
            .map_err(|why| refusal(Code::AlreadyExists, why))?;
        refuse_if_in_use(
            client,
            &view,
            fixed_addresses(&blueprint.guest),
            replaces.into_iter().collect(),
        )?;
        capacity.release_begun(&blueprint.volumes);
        if capacity.is_thin {
            blueprint.make_thin();
        }
        let boards = match capacity.fit(|it| it.choose(&mut blueprint)) {
            // A trial decides that by itself.
            Err(error)
                if error.code == Code::NoSpace
                    && blueprint.manager != Manager::Trial
                    && blueprint.make_thin() =>
            {
                capacity.choose(&mut blueprint)
            }
            chosen => chosen,
        }?;
        blueprint.set_boards(&boards);
        let transfers = transfers(&blueprint, &boards, capacity)?;
        for volume in &mut blueprint.volumes {
            let mut its = transfers.iter().filter(|it| it.volume.name == volume.name);
            if its.clone().next().is_none() {
                blueprint.changes.push(volume.shared_text());
            }
            // Boards would wait for a template that they lack.
            let is_shared = |it: &Transfer| match &it.base {
                Some(Origin::Template { name }) => {
                    Some(name.as_str()) == volume.template.as_deref()
                }
                _ => false,
            };
            if !its.any(is_shared) {
                volume.template = None;
            }
        }
        if let [board] = boards[..] {
            capacity.pin(board, blueprint.guest.memory.get());
        }
        settle_home(&mut blueprint, &boards, capacity);
        blueprint.rehearse(&mut capacity.view.state)?;
        for Transfer { volume, boards, .. } in &transfers {
            capacity.bases.all.push(Base {
                origin: Origin::Volume {
                    name: wire_name(&volume.name),
                },
                boards: boards.iter().copied().collect(),
                bytes: volume.stored.bytes,
                template: volume.template.clone(),
                source: Some(volume.source.clone()),
            });
        }
        Ok(Self {
            blueprint,
            view,
            replaces,
            boards: boards.into_iter().collect(),
            transfers,
        })
    }

    pub fn name(&self) -> &str {
        self.blueprint.name()
    }

    /// True if it takes over a dataset of this name and ID that an interrupted restore has left on `board`.
    pub fn takes_over(&self, board: BoardId, name: &VolumeName, id: VolumeId) -> bool {
        let mut transfers = self.transfers.iter();
        transfers.any(|it| {
            it.boards.contains(&board) && it.name() == name && it.volume.arrival_id() == id
        })
    }

    pub fn volumes(&self) -> &[PlannedVolume] {
        &self.blueprint.volumes
    }

    /// True if it ran when it was backed up, or the guest that it replaces is meant to.
    pub fn starts(&self) -> bool {
        self.blueprint.guest.starts || self.replaces_running()
    }

    fn replaces_running(&self) -> bool {
        self.replaces
            .is_some_and(|it| is_meant_to_run(&self.view, it))
    }

    pub fn steps(&self, backup: &str) -> Vec<Text> {
        let mut steps = vec![text!("guest {} is created from {backup}", self.name())];
        for transfer in &self.transfers {
            let boards = listed(&name_list(&self.view, &transfer.boards), "and");
            let mut step = text!("volume {} is restored on {boards}", transfer.volume.name);
            step += &match &transfer.base {
                Some(Origin::Template { name }) => {
                    text!(", and shares what it can with template {name}")
                }
                Some(Origin::Volume { name }) => {
                    text!(", and shares what it can with volume {name}")
                }
                _ => Text::default(),
            };
            if let Some(displaced) = &transfer.displaces {
                step += &format!("; the volume of that name is kept as {}", displaced.kept_as);
            }
            steps.push(step);
        }
        let services = self.blueprint.services.iter();
        steps.extend(services.map(|it| text!("{} returns to service {it}", self.name())));
        steps.extend(self.blueprint.changes.clone());
        steps
    }

    pub fn losses(&self) -> Vec<Loss> {
        let Some(id) = self.replaces else {
            return Vec::new();
        };
        let name = self.name();
        let text = format!(
            "the present guest {name} is deleted, and the backup's takes its place; the volumes that it has are kept"
        );
        let memory = self.view.is_owned(id).then(|| Loss::memory(&self.view, id));
        Vec::from_iter(
            memory
                .into_iter()
                .chain([Loss::new(LossKind::Guest, name, text)]),
        )
    }

    /// Creates the guest, which is stopped. `record` is called as soon as it exists. Returns the volumes that were
    /// moved aside.
    pub fn run(
        &self,
        client: &mut Client,
        stored: &Stored,
        record: &dyn Fn(&mut Client) -> Result<()>,
    ) -> Result<Vec<String>> {
        let mut imported = Imported::default();
        // A guest that waits for its volumes would start as soon as they are there.
        let stopped = match self.replaces.filter(|it| is_to_run(&self.view, *it)) {
            Some(_) => stop_for_restore(client, self.name()),
            None => Ok(()),
        };
        let prepared = stopped
            .and_then(|()| self.import_all(client, &mut imported))
            .and_then(|()| upload(client, stored, self.name()));
        if let Err(error) = prepared {
            let error = imported.keep_or_remove(client, &self.view, error);
            if self.replaces_running() {
                resume(client, self.name());
            }
            return Err(error);
        }
        client
            .uncancellable(|client| self.install(client, record))
            .map_err(|error| {
                error.map_message(|why| text!("{why}. No volume was lost; repeat the restore"))
            })
    }

    /// Creates the volumes under their final or staging names.
    pub fn import_all(&self, client: &mut Client, imported: &mut Imported) -> Result<()> {
        let mut transfers = self.transfers.iter();
        transfers.try_for_each(|it| imported.import(client, it))
    }

    /// Adds the guest to the cluster state, where its images must be, and then calls `record`.
    pub fn create(
        &self,
        client: &mut Client,
        record: &dyn Fn(&mut Client) -> Result<()>,
    ) -> Result<GuestId> {
        let guest = create_guest(client, self.blueprint.build()?)?;
        record(client).map_err(|error| {
            error.map_message(|why| {
                text!(
                    "{why}. {0} is restored, and `hearth guest start {0}` starts it",
                    self.name()
                )
            })
        })?;
        record_timeouts(client, GuestSet::of(guest));
        Ok(guest)
    }

    fn install(
        &self,
        client: &mut Client,
        record: &dyn Fn(&mut Client) -> Result<()>,
    ) -> Result<Vec<String>> {
        if self.replaces.is_some() {
            let guest = client.view()?.guest_named(self.name())?;
            submit(client, Operation::DeleteGuest { guest })?;
        }
        let mut kept = Vec::new();
        for transfer in &self.transfers {
            if let Some(displaced) = &transfer.displaces {
                for board in &transfer.boards {
                    displaced.exchange(client, &self.view, &transfer.volume.name, *board)?;
                }
                adopt_as_new(
                    client,
                    &displaced.kept_as,
                    transfer.boards.iter().copied().collect(),
                )?;
                kept.push(format!("volume {}", displaced.kept_as));
            }
        }
        for PlannedVolume { name, .. } in self.volumes() {
            let transfers = self.transfers.iter().filter(|it| it.volume.name == *name);
            let restored: BoardSet = transfers.flat_map(|it| it.boards.iter().copied()).collect();
            // A board that has got nothing has a volume that the guest shares.
            match restored == self.boards {
                true => adopt_as_new(client, name, self.boards)?,
                false => adopt(client, name, self.boards)?,
            }
        }
        if let Err(why) = self.pin_addresses(client) {
            client.note(text!(
                "{why}; `hearth apply` would give {} other Ethernet addresses",
                self.name()
            ));
        }
        let guest = self.create(client, record)?;
        if let Some(board) = self.blueprint.described_home {
            submit(client, Operation::DescribeHome { guest, board })?;
        }
        rejoin(client, self.name(), &self.blueprint.services);
        if let Err(why) = self.join_start_order(client, guest) {
            client.note(text!(
                "{why}; `hearth apply` sets the order of starts again"
            ));
        }
        Ok(kept)
    }

    /// Has it start after the guests that its backup names, and before those that waited for the guest it replaces.
    fn join_start_order(&self, client: &mut Client, guest: GuestId) -> Result<()> {
        let now = client.view()?;
        let named = |name: &String| now.guest_named(name).ok();
        let after: GuestSet = self.blueprint.after.iter().filter_map(named).collect();
        if !after.is_empty() {
            submit(client, Operation::StartAfter { guest, after })?;
        }
        let dependents = self.replaces.map(|it| self.view.state.dependents(it));
        let names = dependents.unwrap_or_default().iter();
        for dependent in names.filter_map(|it| named(&self.view.guest_name(it))) {
            let after = now.state.dependencies(dependent) | GuestSet::of(guest);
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
        let nics = &self.blueprint.guest.nics;
        let addresses = Vec::from_iter(nics.iter().map(|it| it.mac.octets()));
        if addresses.is_empty() || self.blueprint.manager == Manager::Trial {
            return Ok(());
        }
        let mut lock = lock::read_or_rebuild(client, &self.view)?;
        lock.pin(self.name(), &addresses);
        Ok(lock.write(&client.config().path)?)
    }
}

/// What has to be sent where. Boards get a volume together if they have the same base, and all or none have its name.
fn transfers(
    blueprint: &Blueprint,
    boards: &[BoardId],
    capacity: &mut Capacity,
) -> Result<Vec<Transfer>> {
    let (mut transfers, mut taken) = (Vec::<Transfer>::new(), Vec::new());
    for volume in &blueprint.volumes {
        let first = transfers.len();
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
            let is_taken = disk.any_volume(&volume.name).is_some();
            let cost = capacity.bases.cost(volume, board)?;
            let is_alike =
                |it: &&mut Transfer| (it.displaces.is_some(), &it.base) == (is_taken, &cost.base);
            match transfers[first..].iter_mut().find(is_alike) {
                Some(transfer) => transfer.boards.push(board),
                None => transfers.push(Transfer {
                    volume: volume.clone(),
                    boards: vec![board],
                    displaces: is_taken.then(|| Displaced::new(&volume.name, capacity, &mut taken)),
                    base: cost.base,
                }),
            }
            capacity.reserve(board, volume, cost.bytes);
        }
    }
    Ok(transfers)
}

/// Keeps `hearth apply` from sending a guest back to its configured board, if its local volumes are restored on
/// another. The configured one may have an old or empty volume of the same name.
fn settle_home(blueprint: &mut Blueprint, boards: &[BoardId], capacity: &Capacity) {
    let is_local = boards.len() == 1 && blueprint.manager != Manager::Kubernetes;
    blueprint
        .described_home
        .take_if(|it| !is_local || *it == boards[0]);
    let Some(home) = blueprint.described_home else {
        return;
    };
    let (view, name) = (&capacity.view, blueprint.name().to_owned());
    let there = view.board_name(home);
    let disk = disk_of(&capacity.disks, home);
    for PlannedVolume {
        name: volume,
        stored,
        ..
    } in &blueprint.volumes
    {
        if !stored.shared && disk.is_some_and(|it| it.volume(volume).is_some()) {
            blueprint.changes.push(text!(
                "{there} keeps its volume {volume}, which {name} no longer uses; `hearth volume remove {volume} \
                 --board {there}` removes it"
            ));
        }
    }
}
