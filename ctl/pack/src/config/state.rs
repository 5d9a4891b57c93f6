//! Whether the cluster's cluster state can hold what is packed: boards begin with it, and it is their first state.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use cluster_proto::ids::GuestId;
use cluster_proto::initial_state::{InitialStateError, initial_state};
use cluster_proto::limits::{BOARD_REPLICAS, GUESTS, VOLUMES};
use cluster_proto::manifest::{
    Board, BoardNumber, Group, Guest, Image, MAX_MANIFEST_BYTES, ManifestView, Summary, Workload,
    encode,
};
use cluster_proto::package::MAX_SETTINGS_BYTES;
use cluster_proto::state::types::ClusterSettings;
use hearth_common::report::Failure;
use hearth_common::source::Problem;
use hearth_convert::manifest::earlier_encoding;

use crate::config::disk_pins::DiskPin;
use crate::config::full_state::{FullClusterState, configuration_digest};
use crate::config::guest::container::ContainerPin;
use crate::config::guest::disks::new_volume::volume_options;
use crate::config::images::digest;
use crate::config::lock::Lock;
use crate::config::pins::{Pin, seed_image};
use crate::config::planned::Plan;

impl Plan {
    /// The manifest of the package, the key's checksum in it.
    ///
    /// # Errors
    /// There is too much in it.
    pub fn manifest(&self, key: Option<u32>) -> Result<Vec<u8>, String> {
        self.encode(&Summary {
            key,
            ..self.summary.clone()
        })
    }

    fn encode(&self, summary: &Summary) -> Result<Vec<u8>, String> {
        let guests: Vec<Guest> = self.machines().map(|it| it.guest.clone()).collect();
        let templates = (0..=u16::MAX).map(GuestId).skip(self.guests.len());
        let specs = self.groups.iter().map(|it| it.spec.clone());
        let groups: Vec<_> = specs
            .zip(templates)
            .map(|(spec, template)| Group { spec, template })
            .collect();
        let options = self
            .machines()
            .map(|it| volume_options(&it.guest, &it.new_volumes));
        let workload = Workload {
            volume_options: &options.collect::<Vec<_>>(),
            after: &Vec::from_iter(self.guests.iter().map(|it| it.after)),
            policies: &Vec::from_iter(self.machines().map(|it| it.policy.clone())),
            guests: &guests,
            groups: &groups,
            services: &self.services,
        };
        let images: Vec<Image> = self.images.iter().map(|found| found.image).collect();
        let mut buffer = vec![0; MAX_MANIFEST_BYTES];
        let bytes = encode(summary, &self.boards, &images, workload, &mut buffer);
        Ok(bytes.map_err(|error| error.to_string())?.to_vec())
    }

    /// The cluster state with which a cluster of this configuration begins.
    ///
    /// # Errors
    /// It does not hold all of it.
    pub fn first_cluster_state(&self) -> Result<Box<FullClusterState>, String> {
        let manifest = self.manifest(None)?;
        let view = ManifestView::parse(&manifest).map_err(|error| error.to_string())?;
        let mut state = Box::new(FullClusterState::new());
        state.settings = ClusterSettings::first(self.settings.pace);
        initial_state(&view, &mut state).map_err(|error| error.to_string())?;
        Ok(state)
    }

    /// Takes note in `lock`, which is kept beside `configuration`, of what is described here, and in the package of
    /// which edition it is. A cluster whose lock nobody has made counts none.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn keep(&mut self, lock: &mut Lock, configuration: &Path) -> Result<(), Failure> {
        let before = lock.clone();
        self.count(lock)?;
        if !lock.machines.is_empty() || !lock.containers().is_empty() {
            self.keep_boot_images(configuration)?;
        }
        if *lock != before {
            lock.write(configuration)?;
        }
        Ok(())
    }

    /// Copies the guests' pinned images to the store beside `configuration`.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn keep_boot_images(&self, configuration: &Path) -> Result<(), Failure> {
        let guests = self.machines().enumerate().filter(|it| {
            it.1.guest.machine.has_firmware() || self.container(&it.1.guest).is_some()
        });
        guests
            .filter_map(|it| self.files(it.0))
            .try_for_each(|it| it.keep_boot_images(configuration))
    }

    /// As [`Self::keep`], but changes no file.
    ///
    /// # Errors
    /// There is too much in the configuration.
    pub fn count(&mut self, lock: &mut Lock) -> Result<(), Failure> {
        if *lock == Lock::default() {
            return Ok(());
        }
        lock.allow(self.settings.pace);
        for planned in &self.guests {
            let name = planned.guest.name.as_str();
            if let (Some(former), None) = (&planned.former, lock.names.get(name)) {
                let first = lock.seed(former.as_str()).to_string();
                lock.names.insert(name.into(), first);
                if let Some(pinned) = lock.addresses.get(former.as_str()).cloned() {
                    lock.addresses.insert(name.into(), pinned);
                }
            }
        }
        self.pin_machines(lock);
        let package = self.first_cluster_state().map_err(Failure::Trouble)?;
        self.number_edition(lock, &package)
            .map_err(Failure::Trouble)?;
        self.pin_containers(lock, &package);
        self.pin_disks(lock, &package);
        self.settings.edition = lock.edition;
        self.settings.former_pace = lock.pace();
        Ok(())
    }

    /// Gives the configuration the next number, unless it is the lock's newest. `state` is the one with which the
    /// cluster begins.
    fn number_edition(&self, lock: &mut Lock, state: &FullClusterState) -> Result<(), String> {
        // Every board's package is of the same edition.
        let manifest = self.encode(&Summary {
            board: BoardNumber(0),
            key: None,
            ..self.summary.clone()
        })?;
        let mut settings = [0; MAX_SETTINGS_BYTES];
        let length = self.settings.without_history().encode(&mut settings);
        let digest_of =
            |manifest: &[u8]| digest(&[manifest, &settings[..length]].concat()).to_string();
        let name = |board: &Board| match board.is_unused() {
            true => String::new(),
            false => board.name.to_string(),
        };
        let boards = self.boards.iter().map(name).collect();

        // A new number for an unchanged configuration would let an outdated copy pass for the one that was applied.
        let view = ManifestView::parse(&manifest).map_err(|error| error.to_string())?;
        if earlier_encoding(&view).is_some_and(|it| digest_of(&it) == lock.digest) {
            lock.boards = boards;
            return Ok(());
        }
        lock.follow(digest_of(&manifest), boards);
        lock.package = Some(configuration_digest(state));
        Ok(())
    }

    /// Records what the container guests keep. `state` is the one with which the cluster begins.
    fn pin_containers(&self, lock: &mut Lock, state: &FullClusterState) {
        let pins = (0..)
            .map(GuestId)
            .zip(self.machines())
            .filter_map(|(id, planned)| {
                let pin = ContainerPin::of(
                    state,
                    id,
                    state.definition(id),
                    &self.container(&planned.guest)?,
                )?;
                Some((planned.guest.name.to_string(), vec![pin]))
            });
        lock.set_containers(&pins.collect());
    }

    /// Records what the guests keep of their disks. `state` is the one with which the cluster begins.
    fn pin_disks(&self, lock: &mut Lock, state: &FullClusterState) {
        // Only the cluster can say which guests of an earlier release's configuration exist.
        if lock.disk_pins().is_none() && !self.is_standalone() {
            return;
        }
        let guests = (0..).map(GuestId).zip(self.machines());
        let pins = guests
            .filter_map(|(id, it)| Some((it.guest.name.to_string(), DiskPin::of(state, id)?)));
        lock.set_disk_pins(&pins.collect());
        lock.set_unusable_boards(Vec::new());
    }

    /// Records what the guests with firmware keep.
    fn pin_machines(&self, lock: &mut Lock) {
        let (pinned_before, mut seeds) = (lock.machines.len(), BTreeMap::new());
        for guest in self.machines().map(|it| &it.guest) {
            let pin = Pin::of(guest, self.images.image(guest.kernel).digest);
            lock.machines
                .extend(pin.map(|it| (guest.name.to_string(), it)));
            if let Some(seed) = seed_image(guest) {
                let sha256 = self.images.image(seed).digest.to_string();
                seeds.insert(guest.name.to_string(), vec![sha256]);
            }
        }
        // In a lock without the table of seeds, a new pin would pass for an earlier release's.
        if !seeds.is_empty() || lock.machines.len() > pinned_before {
            lock.pin_cloud_seeds(seeds);
        }
    }
}

/// What the cluster state does not hold of `plan`, whose guests, groups and services stand at `tables`, in that order.
pub fn check_cluster_state(plan: &Plan, tables: &[Range<usize>]) -> Option<Problem> {
    let manifest = match plan.manifest(None) {
        Ok(manifest) => manifest,
        Err(error) => return Some(Problem::in_arguments(error, "describe a smaller cluster")),
    };
    let view = ManifestView::parse(&manifest);
    let made = match &view {
        Ok(view) => initial_state(view, &mut Box::new(FullClusterState::new())),
        Err(error) => {
            let help = "this is a mistake of hearth's own; please report it with cluster.toml";
            return Some(Problem::in_arguments(format!("the manifest {error}"), help));
        }
    };
    let error = made.err()?;
    let (table, help) = match error {
        InitialStateError::Disk(guest, _) => (
            Some(usize::from(guest)),
            format!(
                "a board has copies of at most {BOARD_REPLICAS} guests' volumes; give this guest another `board`"
            ),
        ),
        InitialStateError::Guest(guest, _) | InitialStateError::NoImage(guest) => (
            Some(usize::from(guest)),
            "describe it otherwise".to_string(),
        ),
        InitialStateError::Group(group, _) => (
            Some(plan.guests.len() + usize::from(group)),
            format!("lower its `size`: a cluster has at most {GUESTS} guests and {VOLUMES} disks"),
        ),
        InitialStateError::Service(service, _) => (
            Some(plan.machines().count() + usize::from(service)),
            "give it another name or address".into(),
        ),
        InitialStateError::Boards | InitialStateError::Image(_) => {
            (None, "describe a smaller cluster".into())
        }
    };
    let message = format!("the cluster state cannot hold this: {error}");
    let span = table.and_then(|at| tables.get(at));
    Some(match span {
        Some(span) => Problem::at(span.clone(), message, help),
        None => Problem::in_arguments(message, help),
    })
}
