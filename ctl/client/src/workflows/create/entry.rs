//! Adds a guest to the cluster state, or to a private copy of it. That takes several log commands.

use cluster_proto::guest_from_manifest::{
    default_device_spec, device_spec_of, guest_spec, guest_volume, replica_rules,
};
use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::manifest::{Guest, Image, ImageNumber, addresses_of};
use cluster_proto::state::types::{
    self, Digest, GuestPolicy, GuestSpec, Manager, Name, Operation, Protection, ReplicaRules,
    Volume, VolumeOptionList, Wanted,
};
use hearth_pack::{AddressMap, Claim, FullClusterState, GuestFiles, is_member_name};

use crate::cluster::connection::successor_name;
use crate::cluster::key_guard::is_key_volume;
use crate::cluster::submit::{rehearse, submit};
use crate::operations::volumes::provision::ChosenBoards;
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Result};

/// What a guest is created for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To start at once.
    Running,
    /// To be started later.
    Stopped,
    /// To take the place of this guest.
    Successor(GuestId),
    /// To become a group's template.
    Template,
}

/// Checks that nobody else has the addresses of a guest's NICs.
pub fn check_addresses(taken: &AddressMap, guest: &Guest) -> Result<(), String> {
    for nic in &guest.nics {
        if let Some(address) = &nic.address {
            taken.check(&Claim::guest(guest.name.as_str(), address, nic.rules.vlan))?;
        }
    }
    Ok(())
}

/// Checks that a new guest's name is not one that a group gives its members.
pub fn check_name(state: &FullClusterState, name: &str) -> Result<(), String> {
    let mut groups = state.groups().map(|it| &it.1.spec.name);
    match groups.find(|it| is_member_name(it, name)) {
        Some(group) => Err(format!(
            "the name {name} belongs to group {group}: choose another"
        )),
        None => Ok(()),
    }
}

/// Checks that neither a guest nor a group has a claim to this name.
pub fn check_new_name(state: &FullClusterState, name: &str) -> Result<()> {
    check_name(state, name).map_err(|why| refusal(Code::AlreadyExists, why))?;
    if state.guests().any(|it| it.2.spec.name == name) {
        return Err(Code::AlreadyExists.error(format!(
            "there is a guest {name} already: choose another name, or remove it with `hearth guest stop {name}` and \
             `hearth guest delete {name}`"
        )));
    }
    Ok(())
}

/// Deletes the half-made guest that an interrupted creation of `name` has left, and returns a view without it.
pub fn view_without_leftover(client: &mut Client, name: &str) -> Result<ClusterView> {
    let view = client.view()?;
    match view.guest_named(&successor_name(name)) {
        Ok(guest) if !view.state.is_successor(guest) => {
            submit(client, Operation::DeleteGuest { guest })?;
            client.view()
        }
        _ => Ok(view),
    }
}

/// Creates a guest in a private copy of the cluster state.
pub fn rehearse_guest(
    goal: &mut FullClusterState,
    files: &GuestFiles,
    purpose: Purpose,
) -> Result<GuestId> {
    for found in files.all() {
        assume_image(goal, &found.image);
    }
    GuestEntry::of(files).submit(&mut |it| rehearse(goal, it), purpose)
}

/// Enters an image that is not uploaded yet into a private copy of the cluster state.
pub fn assume_image(goal: &mut FullClusterState, image: &Image) {
    let (digest, size, held) = (image.digest.0, image.length.into(), BoardSet(0));
    if !goal.images.iter().any(|it| it.digest == digest) {
        // If the table is full, creating the guest fails.
        let _ = goal.images.push(types::Image { digest, size, held });
    }
}

pub fn spec_of(files: &GuestFiles) -> Result<GuestSpec> {
    GuestEntry::of(files).spec()
}

/// What the cluster state records about a new guest.
pub struct GuestEntry<'a> {
    /// The guest, as a manifest has it.
    pub guest: &'a Guest,
    /// The digests of its images, by number.
    pub images: Vec<Digest>,
    /// Where its volumes are. The default is its `board` and the next ones by number.
    pub boards: Option<ChosenBoards>,
    /// Who changes it from now on.
    pub manager: Manager,
    /// The options of its volumes.
    pub volume_options: VolumeOptionList,
    /// Its failover delay and its check.
    pub policy: GuestPolicy,
}

impl<'a> GuestEntry<'a> {
    pub(crate) fn of(files: &'a GuestFiles) -> Self {
        Self {
            guest: &files.guest,
            images: files.images.iter().map(|it| it.image.digest.0).collect(),
            boards: None,
            manager: Manager::File,
            volume_options: files.volume_options(),
            policy: GuestPolicy::NONE,
        }
    }

    fn digest(&self, number: ImageNumber) -> Option<Digest> {
        self.images.get(usize::from(number.0)).copied()
    }

    /// Its specification in the cluster state.
    pub fn spec(&self) -> Result<GuestSpec> {
        let spec = guest_spec(self.guest, &|number| self.digest(number));
        spec.ok_or_else(|| Code::InvalidRequest.error("an image of the guest is missing"))
    }

    fn key_volume(&self) -> Option<Name> {
        let volume = |disk| guest_volume(self.guest, disk, GuestId(0), &|it| self.digest(it));
        let volumes = self.guest.disks.iter().filter_map(volume);
        let stored = volumes.filter(|it| it.kind != types::VolumeKind::Ephemeral);
        stored.map(|it| it.name).find(|it| is_key_volume(it))
    }

    /// Creates a guest and its volumes through `submit`. If any operation fails, the guest is deleted again.
    pub fn submit(
        &self,
        submit: &mut dyn FnMut(Operation) -> Result<u16>,
        purpose: Purpose,
    ) -> Result<GuestId> {
        let mut spec = self.spec()?;
        let hidden_name = successor_name(&spec.name);
        let hidden_name: Name = hidden_name.as_str().try_into().unwrap_or_default();
        let stays_hidden = matches!(purpose, Purpose::Successor(_) | Purpose::Template);
        if stays_hidden {
            spec.name = hidden_name.clone();
        }
        // Volumes can be added only while the guest has no owner.
        spec.wanted = Wanted::Stopped;
        let staged_name = match self.manager {
            // A controller that is killed here must find a whole guest under that name, or none.
            Manager::Kubernetes => Some(hidden_name),
            // This name keeps operators away from a new server guest until it has its volume.
            _ => self.key_volume().filter(|_| !stays_hidden),
        };
        let is_revised = self.guest.stay || self.boards.is_some() || staged_name.is_some();
        let revised = is_revised.then(|| spec.clone());
        spec.name = staged_name.unwrap_or(spec.name);
        // The cluster puts replicas on allowed boards, so at first no others are allowed.
        spec.allowed = self.boards.map_or(spec.allowed, |it| it.all);
        let guest = GuestId(submit(Operation::create_guest(spec, self.guest.machine))?);
        let mut finish = || {
            self.equip(submit, guest, purpose)?;
            if let Some(spec) = revised.clone() {
                submit(Operation::revise(guest, spec, self.guest.stay))?;
            }
            if purpose == Purpose::Running {
                let wanted = Wanted::Running;
                submit(Operation::Want { guest, wanted })?;
            }
            Ok(guest)
        };
        finish().inspect_err(|_| {
            // This may fail for the same reason; the first error is the one to report.
            let _ = submit(Operation::DeleteGuest { guest });
        })
    }

    /// Gives a guest that was just created its volumes, devices and settings.
    fn equip(
        &self,
        submit: &mut dyn FnMut(Operation) -> Result<u16>,
        guest: GuestId,
        purpose: Purpose,
    ) -> Result<()> {
        // A successor inherits protection, policy and `prefer_apart`, and may have the same addresses.
        let replaces = match purpose {
            Purpose::Successor(of) => Some(of),
            _ => None,
        };
        let digest = |number| self.digest(number);
        let disks = self.guest.disks.iter();
        let volumes = disks.map(|disk| guest_volume(self.guest, disk, guest, &digest));
        let volumes: Option<Vec<Volume>> = volumes.collect();
        let volumes =
            volumes.ok_or_else(|| Code::InvalidRequest.error("an image of a disk is missing"))?;
        let devices = device_spec_of(self.guest);
        let has_usual_devices = devices == default_device_spec(&volumes);
        let described_home = BoardId(self.guest.first_board().0);
        for mut volume in volumes {
            if let Some(boards) = self
                .boards
                .filter(|_| volume.kind != types::VolumeKind::Ephemeral)
            {
                volume.board = boards.home;
            }
            submit(Operation::CreateVolume { volume })?;
        }
        // Otherwise `apply` would look for its local volumes on the board that the configuration implies.
        if self
            .boards
            .is_some_and(|it| it.all.len() == 1 && it.home != described_home)
        {
            submit(Operation::DescribeHome {
                guest,
                board: described_home,
            })?;
        }
        if !has_usual_devices {
            submit(Operation::Equip { guest, devices })?;
        }
        if let Some(rules) = replica_rules(self.guest).filter(|it| *it != ReplicaRules::DEFAULT) {
            submit(Operation::SetRules { guest, rules })?;
        }
        if !self.volume_options.is_empty() {
            let options = self.volume_options.clone();
            submit(Operation::SetVolumeOptions { guest, options })?;
        }
        let (wanted, manager) = (self.guest.protect, self.manager);
        if wanted != Protection::None && replaces.is_none() {
            submit(Operation::Protect { guest, wanted })?;
        }
        let (addresses, set) = (addresses_of(&self.guest.nics), self.guest.prefer_apart);
        if !addresses.is_empty() {
            submit(Operation::SetAddresses {
                guest,
                addresses,
                replaces,
            })?;
        }
        if set != 0 && replaces.is_none() {
            submit(Operation::PreferApart { guest, set })?;
        }
        if self.policy != GuestPolicy::NONE && replaces.is_none() {
            let policy = self.policy.clone();
            submit(Operation::SetPolicy { guest, policy })?;
        }
        if manager != Manager::File {
            submit(Operation::SetManager { guest, manager })?;
        }
        Ok(())
    }
}
