//! A cluster's guests, groups and services, in the form of a boot package's manifest.
//!
//! Every later release converts that format, and its decoder checks every value.

use std::collections::BTreeMap;

use cluster_proto::guest_from_state::{ManifestGuest, manifest_guest};
use cluster_proto::ids::{GroupId, GuestId, GuestSet};
use cluster_proto::manifest::{
    self, Backing, Board, BoardNumber, Group, Guest, Image, ImageNumber, MAX_MANIFEST_BYTES,
    ManifestView, Summary, Workload,
};
use cluster_proto::state::types::{Backends, Digest, ServiceSpec, VolumeOptionList, Wanted};
use data_encoding::HEXLOWER;
use hearth_client::backup_schedule::is_backed_up;
use hearth_client::replicas::boards_of;
use hearth_client::{Client, ClusterView, Code, Error, Result};
use hearth_convert::manifest::convert;
use hearth_pack::FullClusterState;

/// What a cluster runs. Guests, groups and boards refer to each other by their positions here.
#[derive(Default)]
pub struct Site {
    pub boards: Vec<Board>,
    /// Their checksums are not recorded: the digests do that job.
    pub images: Vec<Image>,
    /// The guests, and the groups' templates.
    pub guests: Vec<Guest>,
    /// One list for each guest.
    pub volume_options: Vec<VolumeOptionList>,
    /// For each guest, those that it starts after.
    pub after: Vec<GuestSet>,
    pub groups: Vec<Group>,
    pub services: Vec<ServiceSpec>,
}

/// The numbers of the images that a guest starts from.
pub fn images_of(guest: &Guest) -> impl Iterator<Item = ImageNumber> {
    let disks = guest.disks.iter().filter_map(|disk| match disk.backing {
        Backing::Ephemeral { image, .. } => Some(image),
        Backing::Local { .. } | Backing::Replicated { .. } => None,
    });
    disks.chain(guest.initrd).chain([guest.kernel])
}

impl Site {
    /// Describes the cluster as it is.
    pub fn of(client: &Client, view: &ClusterView) -> Result<Self> {
        let state = &view.state;
        let groups: Vec<_> = view.state.groups().filter(|it| !it.1.deleting).collect();
        let guests = view.state.guests().map(|it| it.0);
        let guests = guests.filter(|id| is_backed_up(&view.state, *id));
        let ids: Vec<_> = guests
            .chain(groups.iter().map(|it| it.1.template))
            .collect();
        let mut site = Self {
            boards: boards(client, view)?,
            ..Self::default()
        };
        for &id in &ids {
            site.add_guest(state, id)?;
        }
        // The lists are no longer than the cluster state's tables.
        let position = |id| Some(GuestId(ids.iter().position(|it| *it == id)? as u16));
        let dependencies = |id: &GuestId| state.dependencies(*id).iter().filter_map(position);
        site.after = ids.iter().map(|it| dependencies(it).collect()).collect();
        for (_, group) in &groups {
            let (spec, template) = (group.spec.clone(), position(group.template));
            site.groups
                .extend(template.map(|template| Group { spec, template }));
        }
        for (_, service) in view.state.services() {
            let backends = match service.spec.backends {
                Backends::Guests { guests } => Some(Backends::Guests {
                    guests: guests.iter().filter_map(position).collect::<GuestSet>(),
                }),
                Backends::Group { group } => {
                    let at = groups.iter().position(|it| it.0 == group);
                    at.map(|at| Backends::Group {
                        group: GroupId(at as u8),
                    })
                }
            };
            site.services.extend(backends.map(|backends| ServiceSpec {
                backends,
                ..service.spec.clone()
            }));
        }
        Ok(site)
    }

    fn add_guest(&mut self, state: &FullClusterState, id: GuestId) -> Result<()> {
        let ManifestGuest {
            mut guest,
            kernel,
            initrd,
            disks,
            ..
        } = manifest_guest(state, id, state.definition(id))
            .map_err(|why| cannot_describe(format!("{why:?}")))?;
        guest.kernel = self.image_number(state, kernel);
        guest.initrd = initrd.map(|it| self.image_number(state, it));
        for (disk, digest) in guest.disks.iter_mut().zip(disks) {
            if let (Backing::Ephemeral { image, .. }, Some(digest)) = (&mut disk.backing, digest) {
                *image = self.image_number(state, digest);
            }
        }
        let hosts = (0..).zip(&self.boards).filter(|it| !it.1.witness);
        let hosts = hosts.fold(0u16, |all, it| all | 1 << it.0);
        if let Some(it) = state.guest(id) {
            guest.starts = it.wanted == Wanted::Running;
            guest.allowed = it.settings.allowed.0 as u16 & hosts;
        }
        let home = boards_of(state, id)
            .iter()
            .find(|it| hosts >> it.0 & 1 != 0);
        guest.board = home.map(|it| BoardNumber(it.0));
        let options = state.volumes_of(id).map(|it| it.options.clone());
        self.volume_options.push(options.collect());
        self.guests.push(guest);
        Ok(())
    }

    fn image_number(&mut self, state: &FullClusterState, digest: Digest) -> ImageNumber {
        let known = self.images.iter().position(|it| it.digest.0 == digest);
        let at = known.unwrap_or_else(|| {
            let size = state.images.iter().find(|it| it.digest == digest);
            self.images.push(Image {
                digest: manifest::Digest(digest),
                length: size.map_or(0, |it| it.size as u32),
                crc32c: 0,
            });
            self.images.len() - 1
        });
        ImageNumber(at as u16)
    }

    /// The position of the guest of that name.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.guests.iter().position(|it| it.name.as_str() == name)
    }

    /// The positions of the guests that are no group's template.
    pub fn standalone(&self) -> impl Iterator<Item = usize> {
        (0..self.guests.len()).filter(|at| self.groups.iter().all(|it| it.template.at() != *at))
    }

    /// The same positions, with the most important guest first, but none before one that it starts after.
    pub fn in_start_order(&self) -> Vec<usize> {
        let mut pending: Vec<_> = self.standalone().collect();
        pending.sort_by_key(|at| std::cmp::Reverse(self.guests[*at].priority));
        let mut order = Vec::new();
        while !pending.is_empty() {
            let is_ready =
                |at: &usize| !self.after[*at].iter().any(|it| pending.contains(&it.at()));
            // A cluster allows no cycle, but a backup is not trusted with that.
            order.push(pending.remove(pending.iter().position(is_ready).unwrap_or(0)));
        }
        order
    }

    /// The images of the guests at these positions, by their SHA-256.
    pub fn images_by_digest(&self, guests: impl Iterator<Item = usize>) -> BTreeMap<String, Image> {
        let numbers = guests.flat_map(|at| images_of(&self.guests[at]));
        let images = numbers.filter_map(|it| self.images.get(usize::from(it.0)));
        images.map(|it| (it.digest.to_string(), *it)).collect()
    }

    /// The manifest in hexadecimal.
    pub fn encode(&self, cluster: &manifest::Name) -> Result<String> {
        let summary = Summary::new(cluster.clone(), BoardNumber(0));
        let workload = Workload {
            guests: &self.guests,
            volume_options: &self.volume_options,
            after: &self.after,
            policies: &[],
            groups: &self.groups,
            services: &self.services,
        };
        let mut buffer = vec![0; MAX_MANIFEST_BYTES];
        let bytes = manifest::encode(&summary, &self.boards, &self.images, workload, &mut buffer)
            .map_err(cannot_describe)?;
        // What could not be read on the day of the restore is refused today.
        ManifestView::parse(bytes).map_err(cannot_describe)?;
        Ok(HEXLOWER.encode(bytes))
    }

    /// Reads what [`Self::encode`] has written.
    pub fn decode(text: &str) -> Result<Self> {
        let unreadable = |why: String| {
            Code::Damaged.error(format!("the backup's manifest is unreadable: {why}"))
        };
        let bytes = HEXLOWER
            .decode(text.as_bytes())
            .map_err(|_| unreadable("it is not hexadecimal".into()))?;
        let bytes = convert(&bytes).map_err(|why| unreadable(why.to_string()))?;
        let view = ManifestView::parse(&bytes).map_err(|why| unreadable(why.to_string()))?;
        Ok(Self {
            boards: view.boards().collect(),
            images: view.images().collect(),
            guests: view.guests().collect(),
            volume_options: view.volume_options().collect(),
            after: view.dependencies().collect(),
            groups: view.groups().collect(),
            services: view.services().collect(),
        })
    }
}

/// The boards by number, as the cluster state has them. Only their names matter to a restore.
fn boards(client: &Client, view: &ClusterView) -> Result<Vec<Board>> {
    let count = view.state.boards().map(|it| it.0.at() + 1).max();
    let count = count.unwrap_or(client.outline.boards.len());
    let board = |at: usize| match &view.state.boards[at] {
        None => Board::unused(at),
        Some(board) => Ok(Board {
            name: manifest::Name::new(&board.name)?,
            memory: None,
            address: None,
            mac: None,
            witness: board.witness,
        }),
    };
    (0..count)
        .map(|at| board(at).map_err(cannot_describe))
        .collect()
}

fn cannot_describe(why: impl std::fmt::Display) -> Error {
    Code::Failed.error(format!(
        "the cluster's guests cannot be described for a backup: {why}"
    ))
}
