//! Backs guests up, and the site's groups, services and configuration beside them.

use std::collections::BTreeMap;
use std::fs;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::manifest::Image;
use cluster_proto::service::volume_stream::content_id;
use cluster_proto::state::types::VolumeKind;
use hearth_pack::backup::RepositoryConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::{Backup, Catalog};
use super::contents::{Contents, FORMAT, StoredVolume, image_path};
use super::restic::Restic;
use super::scratch::{exclude_others, scratch_error};
use super::site::{Site, is_backed_up};
use super::stage::Stage;
use super::store::{not_configured, policy_of};
use super::volume_reader::{Pace, VolumeReader};
use super::{record, snapshot, trial};
use crate::connection::require_services;
use crate::firmware::download::download_to;
use crate::guest_agent::FreezeOutcome;
use crate::planned::{Planned, authorize};
use crate::snapshots::copies::GuestVolumes;
use crate::volumes::disks::{disk, disks, no_disk, no_volume};
use crate::volumes::download::Dataset;
use crate::volumes::{template_copy, volume_name};
use crate::{Client, ClusterView, Code, Error, Plan, Preview, Result};

/// While guests run, each read is followed by a pause of this share of its duration, in percent.
const PAUSE_PERCENT: u32 = 100;

/// Asks for backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// The guests. The default is all that the configuration has a repository for.
    #[serde(default)]
    pub guests: Vec<String>,
    /// Read everything from the boards, and not only what has changed.
    #[serde(default)]
    pub full: bool,
}

/// How the backups went. One guest's failure does not keep the others from theirs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackedUp {
    /// The guests that were backed up.
    pub guests: Vec<GuestBackup>,
    /// The errors of the others, by name. The site's configuration goes by "the site".
    pub failed: BTreeMap<String, Error>,
}

/// A backup that was made.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GuestBackup {
    /// The guest's name.
    pub guest: String,
    /// The backup's number.
    pub number: u32,
    /// The moment that it holds, in seconds since 1970.
    pub time: u64,
    /// The size of its segments that are not all zeros.
    pub data_bytes: u64,
    /// The size of the segments that were read from the boards.
    pub read_bytes: u64,
    /// What was new to the repository, before compression.
    pub added_bytes: u64,
    /// Whether file systems were frozen; only for a running guest that has an agent port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freeze: Option<FreezeOutcome>,
}

/// Plans backups.
///
/// # Errors
/// No repository is configured, or a named guest does not exist or is not to be backed up.
pub fn plan_backup(client: &mut Client, request: &BackupRequest) -> Result<Planned<BackupRequest>> {
    let step =
        |(name, to): (String, RepositoryConfig)| format!("{name} is backed up to {}", to.location);
    Ok(Planned {
        request: request.clone(),
        steps: targets(client, request)?.into_iter().map(step).collect(),
        destroys: Vec::new(),
    })
}

impl Plan for Planned<BackupRequest> {
    type Output = BackedUp;

    fn preview(&self) -> Preview {
        self.to_preview()
    }

    fn execute(self, client: &mut Client) -> Result<BackedUp> {
        let targets = targets(client, &self.request)?;
        authorize(client, &self.destroys, &[])?;
        let _exclusive = exclude_others(client)?;
        trial::remove_trials(client);
        let view = client.view()?;
        let has_history = view
            .state
            .guests()
            .any(|it| view.state.backup_record(it.0).succeeded_at != 0);
        let mut repositories = Repositories::default();
        let (mut guests, mut failed) = (Vec::new(), BTreeMap::new());
        for (name, config) in targets {
            client.step(format!("backing up {name}"));
            let started = record::now(client);
            let result = record::update(client, &name, |it| {
                it.since = if it.since == 0 { started } else { it.since };
            })
            .and_then(|()| repositories.open(client, &config))
            .and_then(|repository| repository.back_up_guest(client, &name, self.request.full));
            match result {
                Ok(backup) => guests.push(backup),
                Err(error) => {
                    let now = record::now(client);
                    // A cancelled backup counts too, or the schedule would start it again at once.
                    if let Err(why) = record::update(client, &name, |it| it.failed_at = now) {
                        client.note(format!("the failure is not recorded in the cluster: {why}"));
                    }
                    failed.insert(name, error);
                }
            }
            if client.is_cancelled() {
                return Err(Code::Cancelled.error("cancelled: backups that were complete are kept"));
            }
        }
        let first = client
            .outline
            .backup
            .repositories()
            .first()
            .copied()
            .cloned();
        let site = repositories
            .open(client, &first.ok_or_else(not_configured)?)
            .and_then(|it| it.back_up_site(client, has_history));
        // If nothing has worked, its error would only repeat the guests'.
        if let Some(error) = site
            .err()
            .filter(|_| !guests.is_empty() || failed.is_empty())
        {
            failed.insert("the site".into(), error);
        }
        Ok(BackedUp { guests, failed })
    }
}

/// The guests to back up, with their repositories.
fn targets(
    client: &mut Client,
    request: &BackupRequest,
) -> Result<Vec<(String, RepositoryConfig)>> {
    if client.outline.backup.repositories().is_empty() {
        return Err(not_configured());
    }
    let view = client.view()?;
    require_services(&view, "backups")?;
    let mut names = request.guests.clone();
    if names.is_empty() {
        let guests = view
            .state
            .guests()
            .filter(|it| is_backed_up(&view.state, it.0));
        names.extend(guests.map(|it| it.2.spec.name.to_string()));
        names.retain(|it| client.outline.backup.policy(it).is_some());
    }
    names.sort();
    names.dedup();
    let target = |name: String| {
        if !is_backed_up(&view.state, view.guest_named(&name)?) {
            return Err(Code::InvalidRequest.error(format!(
                "{name} is a group's member or a trial, and has no backups: it is made anew when it is needed"
            )));
        }
        let repository = policy_of(&client.outline.backup, &name)?.repository.clone();
        Ok((name, repository))
    };
    names.into_iter().map(target).collect()
}

/// The repositories that a run has opened, by location. One that cannot be reached is tried only once.
#[derive(Default)]
struct Repositories(BTreeMap<String, Result<Repository>>);

impl Repositories {
    fn open(&mut self, client: &Client, config: &RepositoryConfig) -> Result<&Repository> {
        let open = || {
            let (restic, mut catalog) = (Restic::open(config, client)?, Catalog::default());
            catalog.read(&restic)?;
            catalog.retain_cluster(client.outline.cluster.as_str());
            Ok(Repository { restic, catalog })
        };
        let opened = self.0.entry(config.location.clone()).or_insert_with(open);
        opened.as_ref().map_err(Error::clone)
    }
}

/// A repository, and this cluster's backups in it when the run began.
struct Repository {
    restic: Restic,
    catalog: Catalog,
}

/// What goes into one backup.
struct Job {
    backup: Backup,
    volumes: Vec<Source>,
    images: BTreeMap<String, Image>,
    manifest: String,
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

/// A backup that is complete, with the bytes that were read and added for it.
struct Made(Backup, u64, u64);

impl Repository {
    fn back_up_guest(&self, client: &mut Client, name: &str, is_full: bool) -> Result<GuestBackup> {
        let before = snapshot::wait_until_steady(client, name)?;
        // A renamed guest has the snapshot of a backup under its former name.
        let is_base = |it: &&Backup| it.guest.is_some() && !before.holders(it.source).is_empty();
        let base = self
            .catalog
            .complete
            .iter()
            .filter(is_base)
            .max_by_key(|it| it.time);
        let succeeded_at = before.view.state.backup_record(before.guest).succeeded_at;
        let is_predecessor =
            |it: &&Backup| Some(*it) == base || record::record_time(it.time) == succeeded_at;
        let previous = self.catalog.of(Some(name)).rfind(is_predecessor);
        snapshot::delete_others(client, name, base.map(|it| it.source));
        let taken = snapshot::take(client, name)?;
        let backup = Backup {
            time: taken.time,
            frozen: taken.freeze == Some(FreezeOutcome::Frozen),
            source: taken.id,
            ..self.next(client, Some(name), previous)
        };
        let parent = base.or(previous).filter(|_| !is_full);
        let made = Job::for_guest(client, name, backup, parent)
            .and_then(|it| self.make(client, &it, parent));
        // Only the snapshot of the newest backup stays, for the next one to be compared with.
        let newest = made.as_ref().ok().map(|it| &it.0).or(base);
        snapshot::delete_others(client, name, newest.map(|it| it.source));
        let Made(backup, read_bytes, added_bytes) = made?;
        record::update(client, name, |it| {
            (it.succeeded_at, it.failed_at) = (record::record_time(backup.time), 0);
        })?;
        Ok(GuestBackup {
            guest: name.into(),
            number: backup.number,
            time: backup.time,
            data_bytes: backup.data_bytes,
            read_bytes,
            added_bytes,
            freeze: taken.freeze,
        })
    }

    /// Backs the site up if it has changed. `has_history` says that the cluster has made or restored backups before.
    fn back_up_site(&self, client: &mut Client, has_history: bool) -> Result<()> {
        let view = client.view()?;
        let site = Site::of(client, &view)?;
        let manifest = site.encode(&client.outline.cluster)?;
        let volumes = templates(client, &view, &site)?;
        let mut identity = manifest.clone().into_bytes();
        identity.extend(configuration_files(client).into_iter().flat_map(|it| it.1));
        identity.extend(volumes.iter().flat_map(|it| it.0.to_le_bytes()));
        let source = content_id(&hearth_pack::digest(&identity).0);
        let last = self.catalog.of(None).next_back();
        // An empty cluster is about to be restored, and must not hide what it is restored from.
        if site.guests.is_empty() || last.is_some_and(|it| it.source == source) {
            return Ok(());
        }
        let job = Job {
            backup: Backup {
                source,
                ..self.next(client, None, last.filter(|_| has_history))
            },
            volumes: volumes.into_iter().map(|it| it.1).collect(),
            images: site.images_by_digest(site.groups.iter().map(|it| it.template.at())),
            manifest,
            pause_percent: PAUSE_PERCENT,
        };
        self.make(client, &job, last).map(drop)
    }

    /// The next backup of a guest or the site. It continues the series of `previous`, or begins one.
    fn next(&self, client: &Client, guest: Option<&str>, previous: Option<&Backup>) -> Backup {
        let number = self
            .catalog
            .of(guest)
            .next_back()
            .map_or(1, |it| it.number.saturating_add(1));
        Backup {
            guest: guest.map(String::from),
            number,
            series: previous.map_or(number, |it| it.series),
            time: client.unix_ms() / 1000,
            cluster: client.outline.cluster.to_string(),
            repository: self.restic.config.location.clone(),
            ..Backup::default()
        }
    }

    /// Makes a backup. If the repository has lost some of the parent, everything is read again.
    fn make(&self, client: &mut Client, job: &Job, parent: Option<&Backup>) -> Result<Made> {
        if let Some(parent) = parent {
            let made = Contents::read(&self.restic, parent)
                .and_then(|contents| self.attempt(client, job, Some((parent, &contents))));
            match made {
                Err(error) if error.code == Code::Damaged => {
                    client.note(format!("{error}; trying again without relying on {parent}"))
                }
                made => return made,
            }
        }
        self.attempt(client, job, None)
    }

    fn attempt(
        &self,
        client: &mut Client,
        job: &Job,
        parent: Option<(&Backup, &Contents)>,
    ) -> Result<Made> {
        let mut stage = Stage::new(&self.restic, job.backup.clone(), parent.map(|it| it.0))?;
        let mut readers = Vec::new();
        for source in &job.volumes {
            let earlier = parent.and_then(|it| it.1.volume(&source.volume.name));
            let (volume, boards) = (source.volume.clone(), source.boards.clone());
            let mut reader = VolumeReader::new(volume, source.dataset, boards, earlier);
            let base = parent.map(|it| (it.0.source, source.boards_with_base.clone()));
            reader.compare(client, &mut stage, base)?;
            readers.push(reader);
        }
        let is_stored = |sha256: &String| parent.is_some_and(|it| it.1.images.contains_key(sha256));
        let (stored, new): (Vec<_>, Vec<_>) = job.images.iter().partition(|it| is_stored(it.0));
        for (sha256, image) in stored {
            stage.reuse(&image_path(sha256), image.length.into())?;
        }
        for (sha256, image) in new {
            let view = client.view()?;
            stage.add_with(&image_path(sha256), |path| {
                let file =
                    fs::File::create_new(path).map_err(|error| scratch_error(path, error))?;
                download_to(client, &view, &image.digest.0, (&file, path))
            })?;
        }
        let mut pace = Pace {
            meter: client.meter(format!(
                "reading {}",
                job.backup.guest.as_deref().unwrap_or("templates")
            )),
            read_bytes: 0,
            total_bytes: readers.iter().map(VolumeReader::pending_bytes).sum(),
            pause_percent: job.pause_percent,
        };
        for reader in &mut readers {
            reader.read(client, &mut stage, &mut pace)?;
        }
        drop(pace.meter);
        let contents = Contents {
            format: FORMAT,
            volumes: readers.into_iter().map(|it| it.stored).collect(),
            images: job
                .images
                .iter()
                .map(|it| (it.0.clone(), it.1.length.into()))
                .collect(),
            manifest: job.manifest.clone(),
        };
        let backup = stage.finish(&contents, &configuration_files(client))?;
        Ok(Made(backup, pace.read_bytes, stage.added_bytes))
    }
}

impl Job {
    /// Finds the copies of the snapshot that `backup` is read from.
    fn for_guest(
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
        for volume in view
            .state
            .volumes_of(guest.guest)
            .filter(|it| it.kind != VolumeKind::Ephemeral)
        {
            let label = volume_name(&volume.name)?;
            if volumes.iter().any(|it| it.volume.name == *volume.name) {
                continue;
            }
            let Some(name) = guest.volumes.iter().find(|it| **it == label) else {
                let disk =
                    disk(client, view, volume.board)?.ok_or_else(|| no_disk(view, volume.board))?;
                let info = disk.volume(&label).ok_or_else(|| no_volume(&label))?;
                let mut source = Source::new(
                    &label,
                    info.bytes,
                    info.thin,
                    Dataset::Volume,
                    vec![volume.board],
                );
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
                        "no board that answers has the new snapshot of {name}"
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
        let is_disk_in_use = view.state.volumes.iter().flatten().any(|it| {
            it.kind != VolumeKind::Ephemeral
                && view.is_owned(it.guest)
                && !(view.state.boards_of(it) & guest.boards).is_empty()
        });
        Ok(Self {
            backup,
            volumes,
            images: site.images_by_digest(site.position(name).into_iter()),
            manifest: site.encode(&client.outline.cluster)?,
            pause_percent: if is_disk_in_use { PAUSE_PERCENT } else { 0 },
        })
    }
}

impl Source {
    fn new(
        name: &el2_hyp::volume::Label,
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
                shared: false,
                segments: BTreeMap::new(),
            },
            dataset,
            boards,
            boards_with_base: Vec::new(),
        }
    }
}

/// The templates that the groups' members are cloned from, with their IDs.
fn templates(client: &mut Client, view: &ClusterView, site: &Site) -> Result<Vec<(u64, Source)>> {
    let options = site
        .groups
        .iter()
        .flat_map(|it| &site.volume_options[it.template.at()]);
    let mut names: Vec<_> = options.filter_map(|it| it.template.as_deref()).collect();
    names.sort_unstable();
    names.dedup();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let disks = disks(client, view, &[])?;
    let source = |name| {
        let name = volume_name(name)?;
        let template = template_copy::find(&disks, &name)?;
        let boards = disks.iter().filter(|it| it.1.template(&name).is_some());
        let boards = boards.map(|it| it.0).collect();
        Ok((
            template.id,
            Source::new(&name, template.bytes, true, Dataset::Template, boards),
        ))
    };
    names.into_iter().map(source).collect()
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
