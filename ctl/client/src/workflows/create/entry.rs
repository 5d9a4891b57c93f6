//! Builds what the cluster state records about a guest. `apply`, `create`, clones, restores and Kubernetes all do that
//! here, and one log entry then commits it.

use cluster_proto::guest_from_manifest::new_guest;
use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::manifest::{Guest, Image, ImageNumber, NicAddress};
use cluster_proto::state::types::{
    self, Digest, Draft, GuestPolicy, Manager, NewGuest, VolumeOptionList, Wanted,
};
use hearth_pack::{AddressMap, Claim, FullClusterState, GuestFiles, is_member_name};

use crate::cluster::submit::{commit, rehearse_draft};
use crate::operations::guests::stopping::allowance_s;
use crate::operations::volumes::provision::{ChosenBoards, VolumeChoices};
use crate::plan::executor::refusal;
use crate::{Client, Code, Result};

/// Checks that nobody else has the addresses of a guest's NICs.
pub fn check_addresses(taken: &AddressMap, guest: &Guest) -> Result<(), String> {
    fixed_addresses(guest).try_for_each(|(address, vlan)| {
        taken.check(&Claim::guest(guest.name.as_str(), address, vlan))
    })
}

/// The addresses that a guest's NICs are configured with, each with its VLAN.
pub fn fixed_addresses(guest: &Guest) -> impl Iterator<Item = (&NicAddress, Option<u16>)> {
    guest
        .nics
        .iter()
        .filter_map(|it| Some((it.address.as_ref()?, it.rules.vlan)))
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
    if state.guests().any(|it| it.2.name == name) {
        return Err(Code::AlreadyExists.error(text!(
            "there is a guest {name} already: choose another name, or remove it with `hearth guest stop {name}` and \
             `hearth guest delete {name}`"
        )));
    }
    Ok(())
}

/// Enters an image that is not uploaded yet into a private copy of the cluster state.
pub fn assume_image(goal: &mut FullClusterState, image: &Image) {
    let (digest, size, held) = (image.digest.0, image.length.into(), BoardSet(0));
    if !goal.images.iter().any(|it| it.digest == digest) {
        // If the table is full, the upload fails.
        let _ = goal.images.push(types::Image { digest, size, held });
    }
}

/// Adds a guest to the cluster, where its images must be.
pub fn create_guest(client: &mut Client, guest: NewGuest) -> Result<GuestId> {
    commit(client, &Draft::Create { guest }).map(GuestId)
}

/// Adds a guest to a private copy of the cluster state.
pub fn rehearse_guest(goal: &mut FullClusterState, guest: NewGuest) -> Result<GuestId> {
    rehearse_draft(goal, &Draft::Create { guest }).map(GuestId)
}

/// A guest as a command or a configuration describes it.
pub struct GuestEntry<'a> {
    /// The guest, as a manifest has it.
    pub guest: &'a Guest,
    /// The digests of its images, by number.
    pub images: Vec<Digest>,
    /// Where its volumes are, and which of them the boards create.
    pub volumes: VolumeChoices,
    /// Who changes it from now on.
    pub manager: Manager,
    /// The options of its volumes.
    pub volume_options: VolumeOptionList,
    /// Its failover delay and its check.
    pub policy: GuestPolicy,
    /// Its own time to shut down, in seconds; zero for the default.
    pub stop_timeout_s: u16,
}

impl<'a> GuestEntry<'a> {
    pub(crate) fn of(files: &'a GuestFiles) -> Self {
        Self {
            guest: &files.guest,
            images: files.images.iter().map(|it| it.image.digest.0).collect(),
            volumes: VolumeChoices::default(),
            manager: Manager::File,
            volume_options: files.volume_options(),
            policy: GuestPolicy::NONE,
            stop_timeout_s: files
                .container()
                .map_or(0, |it| allowance_s(it.stop_timeout_ms)),
        }
    }

    /// The guest for the cluster state. It starts at once if it is configured to run.
    pub fn build(&self) -> Result<NewGuest> {
        let digest = |number: ImageNumber| self.images.get(usize::from(number.0)).copied();
        let new = new_guest(self.guest, &self.volume_options, &digest);
        let mut new =
            new.ok_or_else(|| Code::InvalidRequest.error("an image of the guest is missing"))?;
        (new.manager, new.policy) = (self.manager, self.policy.clone());
        new.first_copy = self.volumes.first_copy;
        let definition = &mut new.definition;
        definition.stop_timeout_s = self.stop_timeout_s;
        for volume in definition.volumes.iter_mut().filter(|it| it.is_stored()) {
            volume.is_upload = self.volumes.uploads.contains(volume.name.as_str());
            if let Some(mib) = self.volumes.blank.get(volume.name.as_str()) {
                (volume.is_blank, volume.size_mib) = (true, *mib);
            }
        }
        if let Some(ChosenBoards { home, all }) = self.volumes.boards {
            new.replicas.among = all;
            let stored = definition.volumes.iter_mut().filter(|it| it.is_stored());
            stored.for_each(|it| it.board = home);
            // Otherwise `apply` would look for its local volumes on the board that the configuration implies.
            let described = BoardId(self.guest.first_board().0);
            let has_moved = definition.local_board().is_some_and(|it| it != described);
            definition.described_home = has_moved.then_some(described);
        }
        Ok(new)
    }

    /// The same for a guest that stays stopped until it is started, or until a configuration that has it is applied.
    pub fn build_stopped(&self) -> Result<NewGuest> {
        let mut new = self.build()?;
        new.settings.wanted = Wanted::Stopped;
        Ok(new)
    }
}
