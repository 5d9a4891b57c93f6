//! A guest of a backup, adapted to the cluster and the name that it is to have.

use std::net::Ipv4Addr;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Uid, VolumeId};
use cluster_proto::manifest::{Backing, BoardNumber, Guest, Image, NicRules, Priority};
use cluster_proto::service::volume_stream::content_id;
use cluster_proto::state::types::{
    Backends, GuestPolicy, Manager, NewGuest, Protection, VolumeKind, VolumeOptionList,
    VolumeOptions,
};
use hearth_client::toolkit::creation::{
    GuestEntry, assume_image, detach, new_identity, random_mac, rehearse_guest, replace_addresses,
};
use hearth_client::toolkit::volumes::{ChosenBoards, VolumeChoices, hosts};
use hearth_client::volumes::volume_name;
use hearth_client::{Client, ClusterView, Code, Result, Text, WithCode as _};
use hearth_pack::FullClusterState;
use storage::VolumeName;

use super::difference::Difference;
use super::services::served_by;
use crate::contents::StoredVolume;
use crate::site::images_of;
use crate::stored::{Stored, VolumeSource};

/// The position of a container's image among its disks.
const IMAGE_DISK: usize = 1;

/// A guest that is not in the cluster state yet.
pub struct Blueprint {
    pub guest: Guest,
    /// Its volumes, each once, in the order of its disks.
    pub volumes: Vec<PlannedVolume>,
    pub manager: Manager,
    /// The names of the guests that it starts after.
    pub after: Vec<String>,
    /// The names of the cluster's services that it has been a back end of.
    pub services: Vec<String>,
    /// Where the configuration has had to be changed, a sentence each.
    pub changes: Vec<Text>,
    /// The board that a configuration is likely to name for its local volumes.
    pub described_home: Option<BoardId>,
    /// The site's images, by number.
    images: Vec<Image>,
    /// A group's template names the templates of its volumes here.
    options: VolumeOptionList,
    replica_boards: Option<BoardSet>,
    policy: GuestPolicy,
}

/// A volume of a backup, and what it becomes.
#[derive(Clone)]
pub struct PlannedVolume {
    pub name: VolumeName,
    pub is_thin: bool,
    pub stored: StoredVolume,
    pub source: VolumeSource,
    /// The template that its configuration has named.
    pub template: Option<String>,
    /// Set if only this is fetched, into a clone of the original's snapshot.
    pub difference: Option<Difference>,
    /// The cluster that it is restored in.
    cluster: Option<Uid>,
}

impl PlannedVolume {
    /// The ID that its datasets have until the guest is created. A foreign one with this ID holds the backup's
    /// contents, so a repeated restore need not fetch it again. To a later cluster, one that was adopted and used is
    /// foreign too.
    pub fn arrival_id(&self) -> VolumeId {
        let cluster = self.cluster.unwrap_or_default().0.to_le_bytes();
        let identity = [
            &self.stored.digest()[..],
            &cluster,
            self.name.as_str().as_bytes(),
        ]
        .concat();
        VolumeId::from_random(content_id(&hearth_pack::digest(&identity).0))
    }
}

impl Blueprint {
    /// The guest or template at that position of the backup's site. Boards are matched by name.
    pub fn of(stored: &Stored, position: usize, view: &ClusterView) -> Result<Self> {
        let site = &stored.site;
        let mut guest = site.guests[position].clone();
        let here = |number: usize| {
            let name = &site.boards.get(number)?.name;
            hosts(view)
                .into_iter()
                .find(|it| view.board_name(*it) == name.as_str())
        };
        let was_allowed = (0..site.boards.len()).filter(|it| guest.allowed >> it & 1 != 0);
        let allowed: BoardSet = was_allowed.filter_map(here).collect();
        let is_any_up = allowed.iter().any(|it| view.report(it).is_some());
        let allowed = if is_any_up { allowed } else { BoardSet(0) };
        let mut changes = Vec::new();
        if guest.allowed != 0 && allowed.is_empty() {
            changes.push(text!(
                "{} may run on any board, since none that it was allowed answers",
                guest.name
            ));
        }
        // A cluster has at most 16 boards.
        guest.allowed = allowed.0 as u16;
        guest.board = guest
            .board
            .and_then(|it| here(it.0.into()))
            .map(|it| BoardNumber(it.0));
        let mut volumes: Vec<PlannedVolume> = Vec::new();
        // A site's backup has templates instead, from which members get their volumes.
        for name in volume_names(&guest).filter(|_| stored.backup.guest.is_some()) {
            let volume = stored.contents.volume(name);
            let lacks = || Code::Damaged.error(text!("{} lacks the volume {name}", stored.backup));
            let volume = volume.ok_or_else(lacks)?;
            let mut options = guest.disks.iter().zip(&site.volume_options[position]);
            let options = options.find(|it| volume_of(&it.0.backing) == Some(name));
            if volumes.iter().all(|it| it.stored.name != name) {
                let source = stored.source(volume);
                let template = options.and_then(|it| it.1.template.as_deref());
                let mut stored = volume.clone();
                stored.shared |= is_shared_now(&guest, name, view);
                volumes.push(PlannedVolume {
                    name: volume.label(),
                    is_thin: volume.thin,
                    stored,
                    source,
                    difference: None,
                    cluster: view.state.cluster_id,
                    template: template.map(String::from),
                });
            }
        }
        let policy = match stored.contents.policies.get(guest.name.as_str()) {
            Some(stored) => stored.applied_to(&GuestPolicy::NONE).code(Code::Damaged)?,
            None => GuestPolicy::NONE,
        };
        let after = site.after[position].iter();
        let after = after.filter_map(|it| Some(site.guests.get(it.at())?.name.to_string()));
        let services = served_by(site.services.iter(), GuestId(position as u16));
        let takes_guests = |name: &String| {
            let mut present = view.state.services().map(|it| &it.1.spec);
            present.any(|it| {
                it.name == name.as_str() && matches!(it.backends, Backends::Guests { .. })
            })
        };
        Ok(Self {
            services: services.filter(takes_guests).collect(),
            described_home: guest.board.map(|it| BoardId(it.0)),
            guest,
            volumes,
            manager: Manager::Command,
            after: after.collect(),
            changes,
            images: site.images.clone(),
            options: site.volume_options[position].clone(),
            replica_boards: None,
            policy,
        })
    }

    pub fn name(&self) -> &str {
        self.guest.name.as_str()
    }

    /// Returns true if it is a container, and this volume has its image.
    pub fn is_container_image(&self, volume: &VolumeName) -> bool {
        let image = self.guest.disks.get(IMAGE_DISK).filter(|it| it.read_only);
        self.guest.is_container()
            && image.and_then(|it| volume_of(&it.backing)) == Some(volume.as_str())
    }

    /// How many copies its volumes have.
    pub fn copies(&self) -> usize {
        cluster_proto::guest_from_manifest::replica_rules(&self.guest)
            .map_or(1, |it| it.copies.into())
    }

    /// Makes it a guest that can run beside the original, as a clone can.
    pub fn rename(
        &mut self,
        client: &mut Client,
        view: &ClusterView,
        name: &VolumeName,
        wanted: &[Ipv4Addr],
    ) -> Result<()> {
        let old: Vec<_> = self.volumes.iter().map(|it| it.name.clone()).collect();
        let new = new_identity(&mut self.guest, &old, name)?;
        self.set_names(name, new)?;
        let given = replace_addresses(client, view, &mut self.guest, wanted)?;
        let changes = given.iter().map(|it| text!("{name} gets the address {it}"));
        self.changes.extend(changes);
        Ok(())
    }

    /// Makes it a guest that reaches nobody and displaces nobody. It keeps its UUID and IPv4 addresses, so that it
    /// boots as the original would.
    pub fn isolate(&mut self, name: &VolumeName) -> Result<()> {
        let numbered = (1..=self.volumes.len()).map(|it| volume_name(&format!("{name}-{it}")));
        self.set_names(name, numbered.collect::<Result<_>>()?)?;
        for nic in &mut self.guest.nics {
            nic.mac = random_mac()?;
            nic.rules = NicRules {
                vlan: Some(NicRules::NOWHERE),
                ..NicRules::default()
            };
        }
        (self.guest.priority, self.guest.board, self.guest.stay) = (Priority(0), None, true);
        self.manager = Manager::Trial;
        self.after.clear();
        self.policy = GuestPolicy::NONE;
        self.set_copies(1);
        Ok(())
    }

    fn set_names(&mut self, name: &VolumeName, volumes: Vec<VolumeName>) -> Result<()> {
        let old: Vec<_> = self.volumes.iter().map(|it| it.name.clone()).collect();
        detach(&mut self.guest, name, &old, &volumes)?;
        self.described_home = None;
        self.services.clear();
        for (volume, name) in self.volumes.iter_mut().zip(volumes) {
            (volume.name, volume.stored.shared) = (name, false);
        }
        Ok(())
    }

    /// Lets its volumes take only the space of their data. Returns false if they do so already.
    pub fn make_thin(&mut self) -> bool {
        let reserved = Vec::from_iter(self.volumes.iter_mut().filter(|it| !it.is_thin));
        let names = Vec::from_iter(reserved.iter().map(|it| it.name.to_string()));
        reserved.into_iter().for_each(|it| it.is_thin = true);
        self.changes.extend(names.iter().map(|name| {
            text!(
                "volume {name} becomes thin, since the pools cannot reserve its whole size. If it is in cluster.toml, \
                 set `thin = true` there"
            )
        }));
        !names.is_empty()
    }

    /// Lowers the number of copies. A single one cannot be protected.
    pub fn set_copies(&mut self, copies: u8) {
        for disk in &mut self.guest.disks {
            match &mut disk.backing {
                Backing::Replicated { volume, .. } if copies == 1 => {
                    disk.backing = Backing::Local {
                        volume: volume.clone(),
                    };
                    self.guest.protect = Protection::None;
                }
                Backing::Replicated { rules, .. } => {
                    (rules.copies, rules.min_copies) = (copies, rules.min_copies.min(copies));
                }
                _ => {}
            }
        }
    }

    /// Sets the boards of its volumes. The first one's copy counts at first.
    pub fn set_boards(&mut self, boards: &[BoardId]) {
        self.guest.board = boards.first().map(|it| BoardNumber(it.0));
        self.replica_boards = (boards.len() > 1).then(|| boards.iter().copied().collect());
    }

    /// Adds it to a private copy of the cluster state, which may lack its images.
    pub fn rehearse(&self, state: &mut FullClusterState) -> Result<GuestId> {
        for image in images_of(&self.guest).filter_map(|it| self.images.get(usize::from(it.0))) {
            assume_image(state, image);
        }
        rehearse_guest(state, self.build()?)
    }

    /// It as a group's template.
    pub fn build_template(&self) -> Result<NewGuest> {
        self.entry(self.options.clone()).build_stopped()
    }

    /// It as a stopped guest.
    pub fn build(&self) -> Result<NewGuest> {
        let is_single_copy_chosen = self.options.iter().any(|it| it.is_single_copy_chosen);
        let options = |disk: &cluster_proto::manifest::Disk| {
            let mut volumes = self.volumes.iter();
            let volume = volumes.find(|it| volume_of(&disk.backing) == Some(it.name.as_str()));
            VolumeOptions {
                is_thin: volume.is_some_and(|it| it.is_thin),
                is_single_copy_chosen: is_single_copy_chosen
                    && matches!(disk.backing, Backing::Local { .. }),
                template: volume.and_then(|it| it.template.as_deref()?.try_into().ok()),
                ..VolumeOptions::default()
            }
        };
        self.entry(self.guest.disks.iter().map(options).collect())
            .build_stopped()
    }

    fn entry(&self, volume_options: VolumeOptionList) -> GuestEntry<'_> {
        GuestEntry {
            guest: &self.guest,
            images: self.images.iter().map(|it| it.digest.0).collect(),
            volumes: VolumeChoices::on(self.replica_boards.map(|all| ChosenBoards {
                home: BoardId(self.guest.first_board().0),
                all,
            })),
            manager: self.manager,
            volume_options,
            policy: self.policy.clone(),
            stop_timeout_s: 0,
        }
    }
}

/// True if the guest only reads that volume, and another guest has it.
fn is_shared_now(guest: &Guest, volume: &str, view: &ClusterView) -> bool {
    let disks = guest.disks.iter();
    let mut disks = disks.filter(|it| volume_of(&it.backing) == Some(volume));
    let all = view.state.all_volumes();
    let mut users = all.filter(|it| it.name == volume && it.kind == VolumeKind::Local);
    disks.all(|it| it.read_only) && users.any(|it| view.guest_name(it.guest) != guest.name.as_str())
}

pub fn volume_of(backing: &Backing) -> Option<&str> {
    match backing {
        Backing::Local { volume } | Backing::Replicated { volume, .. } => Some(volume.as_str()),
        Backing::Ephemeral { .. } => None,
    }
}

fn volume_names(guest: &Guest) -> impl Iterator<Item = &str> {
    guest.disks.iter().filter_map(|it| volume_of(&it.backing))
}
