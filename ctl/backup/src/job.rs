//! What goes into one backup, and where the boards have it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::manifest::Image;
use cluster_proto::service::volume_stream::content_id;
use cluster_proto::state::types::{GuestPolicy, VolumeKind};
use hearth_client::backup_lock::Turn;
use hearth_client::key_guard::is_key_volume;
use hearth_client::policy::Policy;
use hearth_client::toolkit::snapshots::GuestVolumes;
use hearth_client::toolkit::transfers::Dataset;
use hearth_client::toolkit::volumes::{disk, disks, find_template, no_disk, no_volume};
use hearth_client::volumes::{Disk, volume_name};
use hearth_client::{Client, ClusterView, Code, Result};
use hearth_pack::container::{data_volume_of, is_clone_of};
use storage::VolumeName;

use super::catalog::Backup;
use super::contents::{Contents, FORMAT, StoredVolume};
use super::restic::Restic;
use super::site::Site;
use super::stage::{Demand, Stage};
use super::upload::{Attempts, Upload};
use super::volume_reader::{Pace, VolumeReader};

/// While guests run, each read is followed by a pause of this share of its duration, in percent.
const PAUSE_PERCENT: u32 = 100;

/// What goes into one backup.
pub struct Job {
    pub backup: Backup,
    volumes: Vec<Source>,
    images: BTreeMap<String, Image>,
    manifest: String,
    policies: BTreeMap<String, Policy>,
    pause_percent: u32,
}

/// Where a volume is read.
struct Source {
    /// It has no segments yet.
    volume: StoredVolume,
    dataset: Dataset,
    boards: Vec<BoardId>,
    /// Those of the boards that have the snapshot of the parent backup too.
    boards_with_base: Vec<BoardId>,
}

/// A backup or pass that the next one builds on.
pub struct Parent {
    pub backup: Backup,
    pub contents: Contents,
}

impl Parent {
    pub fn open(restic: &Restic, backup: &Backup) -> Result<Self> {
        let contents = Contents::read(restic, backup)?;
        Ok(Self {
            backup: backup.clone(),
            contents,
        })
    }
}

impl Job {
    /// Finds the copies of the snapshot that `backup` is read from.
    pub fn for_guest(
        client: &mut Client,
        name: &str,
        backup: Backup,
        parent: Option<&Backup>,
    ) -> Result<Self> {
        let guest = GuestVolumes::query(client, name)?;
        let (view, owner) = (&guest.view, guest.view.owner(guest.guest));
        let holders = |name, id| {
            let has_it = |board: &BoardId| {
                let volume = guest.disk(*board).ok().and_then(|it| it.volume(name));
                volume.is_some_and(|it| it.snapshot(id).is_some())
            };
            guest.boards.iter().filter(has_it).collect::<BoardSet>()
        };
        // The guest's own disk is the last resort.
        let in_order = |boards: BoardSet| {
            let mut boards = Vec::from_iter(boards.iter());
            boards.sort_by_key(|it| Some(*it) == owner);
            boards
        };
        let mut volumes: Vec<Source> = Vec::new();
        for volume in view.state.volumes_of(guest.guest) {
            if volume.kind == VolumeKind::Ephemeral {
                continue;
            }
            let label = volume_name(&volume.name)?;
            if volumes.iter().any(|it| it.volume.name == *volume.name) {
                continue;
            }
            let Some(name) = guest.volumes.iter().find(|it| **it == label) else {
                let disk =
                    disk(client, view, volume.board)?.ok_or_else(|| no_disk(view, volume.board))?;
                let info = disk.volume(&label).ok_or_else(|| no_volume(&label))?;
                let boards = vec![volume.board];
                let mut source =
                    Source::new(&label, info.bytes, info.thin, Dataset::Volume, boards);
                source.volume.shared = true;
                volumes.push(source);
                continue;
            };
            let boards = holders(name, backup.source);
            let copy = boards
                .iter()
                .find_map(|it| guest.disk(it).ok()?.volume(name));
            let (info, taken) = copy
                .and_then(|it| Some((it, it.snapshot(backup.source)?)))
                .ok_or_else(|| {
                    Code::Unreachable.error(format!(
                        "no board that answers has the new snapshot of {name}; a full pool deletes it"
                    ))
                })?;
            let dataset = Dataset::Snapshot(backup.source);
            volumes.push(Source {
                boards_with_base: in_order(
                    parent.map_or(BoardSet(0), |it| boards & holders(name, it.source)),
                ),
                ..Source::new(name, taken.bytes, info.thin, dataset, in_order(boards))
            });
        }
        let site = Site::of(client, view)?;
        let is_disk_in_use = view.state.volumes().any(|it| {
            it.kind != VolumeKind::Ephemeral
                && view.is_owned(it.guest)
                && !(view.state.boards_of(it) & guest.boards).is_empty()
        });
        Ok(Self {
            backup,
            volumes,
            images: site.images_by_digest(site.position(name).into_iter()),
            manifest: site.encode(&client.outline.cluster)?,
            policies: policies(view, &site),
            pause_percent: if is_disk_in_use { PAUSE_PERCENT } else { 0 },
        })
    }

    /// Describes the site; `None` if it has no guest. Such a cluster is about to be restored, and must not hide what it
    /// is restored from.
    pub fn for_site(
        client: &mut Client,
        view: &ClusterView,
        backup: Backup,
    ) -> Result<Option<Self>> {
        let site = Site::of(client, view)?;
        let manifest = site.encode(&client.outline.cluster)?;
        let volumes = templates(client, view, &site)?;
        let mut identity = manifest.clone().into_bytes();
        let policies = policies(view, &site);
        for (guest, policy) in &policies {
            identity.extend(guest.bytes().chain(policy.to_toml().bytes()));
        }
        identity.extend(configuration_files(client).into_iter().flat_map(|it| it.1));
        let template_ids = volumes.iter().flat_map(|it| it.volume.template_id);
        identity.extend(template_ids.flat_map(u64::to_le_bytes));
        Ok((!site.guests.is_empty()).then(|| Self {
            backup: Backup {
                source: content_id(&hearth_pack::digest(&identity).0),
                ..backup
            },
            volumes,
            images: site.images_by_digest(site.groups.iter().map(|it| it.template.at())),
            manifest,
            policies,
            pause_percent: PAUSE_PERCENT,
        }))
    }

    /// Reads what `parent` lacks from the boards. Returns the complete backup, or `None` if it has given way.
    /// `repository_bytes` is roughly what the repository holds.
    pub fn run(
        &self,
        client: &mut Client,
        (restic, repository_bytes): (&Restic, u64),
        mut parent: Option<Parent>,
        (turn, attempts): (&mut Turn, &mut Attempts),
    ) -> Result<Option<Backup>> {
        let mut contents = Contents {
            format: FORMAT,
            version: parent
                .as_ref()
                .map_or(0, |it| it.contents.version)
                .wrapping_add(1),
            volumes: Vec::new(),
            images: parent
                .as_ref()
                .map(|it| it.contents.images.clone())
                .unwrap_or_default(),
            manifest: self.manifest.clone(),
            policies: self.policies.clone(),
        };
        contents.images.retain(|it, _| self.images.contains_key(it));
        let mut readers = Vec::new();
        for source in &self.volumes {
            let mut volume = source.volume.clone();
            let earlier = parent.as_mut().and_then(|it| {
                it.contents
                    .volumes
                    .extract_if(.., |it| it.name == volume.name)
                    .next()
            });
            let base = parent
                .as_ref()
                .map(|it| (it.backup.source, source.boards_with_base.clone()));
            let reader = VolumeReader::new(&volume, source.dataset, source.boards.clone());
            reader.compare(client, &mut volume, earlier, base)?;
            contents.volumes.push(volume);
            readers.push(reader);
        }
        let new_images = self
            .images
            .iter()
            .filter(|it| !contents.images.contains_key(it.0));
        let demand = Demand {
            segments: contents
                .volumes
                .iter()
                .map(|it| u64::from(it.segment_count()))
                .sum(),
            image_bytes: new_images.map(|it| u64::from(it.1.length)).sum(),
        };
        let subject = self.backup.guest.as_deref().unwrap_or("templates");
        let upload = Upload {
            restic,
            stage: &Stage::new(restic, demand)?,
            backup: Backup {
                pass: parent.as_ref().map_or(0, |it| it.backup.pass),
                ..self.backup.clone()
            },
            parent: parent.map(|it| it.backup.id),
            pace: Pace::new(client, subject, contents.unread_bytes(), self.pause_percent),
            contents,
            readers,
            images: &self.images,
            attempts,
            repository_bytes,
        };
        let texts = configuration_files(client);
        upload.run(client, turn, texts)
    }
}

impl Source {
    fn new(
        name: &VolumeName,
        bytes: u64,
        thin: bool,
        dataset: Dataset,
        boards: Vec<BoardId>,
    ) -> Self {
        Self {
            volume: StoredVolume {
                name: name.to_string(),
                bytes,
                thin,
                ..StoredVolume::default()
            },
            dataset,
            boards,
            boards_with_base: Vec::new(),
        }
    }
}

/// All templates but the server's. Members are cloned from them, and a restored site shares them again.
fn templates(client: &mut Client, view: &ClusterView, site: &Site) -> Result<Vec<Source>> {
    let disks = disks(client, view, &[])?;
    let options = site
        .groups
        .iter()
        .flat_map(|it| &site.volume_options[it.template.at()]);
    let present = disks
        .iter()
        .flat_map(|it| &it.1.templates)
        .map(|it| it.name.as_str())
        .filter(|it| !is_server_image(&disks, it));
    // One that is incomplete or differs between boards holds up the site's backup only if a group needs it.
    let is_usable =
        |name: &&str| volume_name(name).is_ok_and(|it| find_template(&disks, &it).is_ok());
    let needed = options.filter_map(|it| it.template.as_deref());
    let names = BTreeSet::from_iter(needed.chain(present.filter(is_usable)));
    let source = |name| {
        let name = volume_name(name)?;
        let template = find_template(&disks, &name)?;
        let boards = disks.iter().filter(|it| it.1.template(&name).is_some());
        let boards = boards.map(|it| it.0).collect();
        let mut source = Source::new(&name, template.bytes, true, Dataset::Template, boards);
        source.volume.template_id = Some(template.id);
        Ok(source)
    };
    names.into_iter().map(source).collect()
}

/// True if only the server guest has clones of a template. It is installed again from its archive.
fn is_server_image(disks: &[(BoardId, Disk)], template: &str) -> bool {
    let volumes = disks.iter().flat_map(|it| &it.1.volumes);
    let clones = Vec::from_iter(volumes.filter(|it| is_clone_of(&it.name, template)));
    let mut owners = clones.iter().map(|it| data_volume_of(&it.name));
    !clones.is_empty() && owners.all(|it| it.is_some_and(is_key_volume))
}

/// The configuration and its lock, as far as they can be read. They are for people: a restore does not need them.
fn configuration_files(client: &Client) -> Vec<(&'static str, Vec<u8>)> {
    let path = &client.config().path;
    let files = [
        ("cluster.toml", path.clone()),
        ("cluster.lock", hearth_pack::lock_path(path)),
    ];
    let read = |(name, path)| Some((name, fs::read(path).ok()?));
    files.into_iter().filter_map(read).collect()
}

/// The policies of a site's guests and templates, for those that have one.
fn policies(view: &ClusterView, site: &Site) -> BTreeMap<String, Policy> {
    let guests = view
        .state
        .guests()
        .map(|it| (it.2.name.to_string(), view.state.guest_policy(it.0)));
    guests
        .filter(|(name, policy)| **policy != GuestPolicy::NONE && site.position(name).is_some())
        .map(|(name, policy)| (name, policy.into()))
        .collect()
}
