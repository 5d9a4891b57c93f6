//! Adds backups to one repository: finds each one's parent and series, and keeps the boards' snapshots to match.

use hearth_client::backup_lock::Turn;
use hearth_client::backup_schedule::location_digest;
use hearth_client::guest_agent::FreezeOutcome;
use hearth_client::managed::move_count;
use hearth_client::{Client, ClusterView, Code, Result};
use hearth_pack::backup::RepositoryConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::ownership::{ClusterIdentity, id_text, own_guest_id, parse_id};
use super::catalog::{Backup, Catalog, record_time};
use super::job::{Job, Parent};
use super::reconcile::reconcile;
use super::restic::Restic;
use super::run::Occasion;
use super::upload::Attempts;
use super::{record, reserve, snapshot};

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
    /// The serials of its writable ephemeral disks. The backup leaves out what was written to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ephemeral_disks: Vec<String>,
}

/// A repository, and this cluster's backups in it when the run began.
pub struct Repository {
    restic: Restic,
    catalog: Catalog,
    cluster_id: String,
}

/// Whether any guest has been backed up or restored since the cluster was founded.
fn has_made_backups(view: &ClusterView) -> bool {
    let mut guests = view.state.guests();
    guests.any(|it| view.state.backup_record(it.0).succeeded_at != 0)
}

impl Repository {
    pub fn open(client: &mut Client, config: &RepositoryConfig) -> Result<Self> {
        let restic = Restic::open(config, client)?;
        if record::knows_of_damage(&client.view()?) {
            restic.doubt();
        }
        Ok(Self {
            catalog: reconcile(client, &restic)?,
            cluster_id: ClusterIdentity::of(client)?.id()?,
            restic,
        })
    }

    /// True once a backup of this run has met damage in it.
    pub fn has_seen_damage(&self) -> bool {
        self.restic.has_seen_damage()
    }

    /// Returns `None` if the backup has given way. Another call continues it.
    pub fn back_up_guest(
        &self,
        client: &mut Client,
        name: &str,
        is_full: bool,
        occasion: Occasion,
        turn: &mut Turn,
    ) -> Result<Option<GuestBackup>> {
        let before = snapshot::wait_until_steady(client, name)?;
        // A renamed guest has the snapshot of a backup under its former name.
        let is_base = |it: &&Backup| it.guest.is_some() && !before.holders(it.source).is_empty();
        let bases = self.catalog.complete.iter().filter(is_base);
        let base = bases.max_by_key(|it| it.time);
        let record = before.view.state.backup_record(before.guest);
        let guest_id = record
            .guest_id
            .unwrap_or_else(|| own_guest_id(&before.view.state, before.guest));
        let all = || self.catalog.of(Some(name));
        let series = all().filter(|it| parse_id(&it.guest_id) == Some(guest_id));
        let previous = series.max_by_key(|it| (it.ownership, it.number));
        // A guest that was created in a cluster with backups of its own is known to be a new one. Those of the
        // boot package were created at log index zero.
        let created_at = before
            .view
            .state
            .guest(before.guest)
            .map(|it| it.created_at);
        let is_known_new = created_at.is_some_and(|it| it.0 != 0) && has_made_backups(&before.view);
        let cluster = client.outline.cluster.as_str();
        let is_namesakes = |it: &&Backup| {
            !it.is_own() && it.cluster == cluster && it.guest.as_deref() == Some(name)
        };
        if occasion == Occasion::Scheduled
            && previous.is_none()
            && !is_known_new
            && let Some(hidden) = self
                .catalog
                .all_complete()
                .filter(is_namesakes)
                .max_by_key(|it| it.time)
        {
            return Err(Code::Conflict.error(text!(
                "{name} does not descend from {hidden} in cluster {}, so the schedule does not put another before it. \
                 If this cluster is a rehearsal, stop it. If it replaces that one, run `hearth backup restore {name} \
                 --from-cluster {}`. If {name} is meant to start afresh, run `hearth backup run {name}` once",
                hidden.origin(),
                hidden.cluster_id
            )));
        }
        // An unfinished backup is a parent like any other, whose unread segments count as changed.
        let is_newer =
            |pass: &&Backup| is_base(pass) && base.is_none_or(|it| it.progress() < pass.progress());
        let pass = self.newest_pass(self.catalog.resumable().into_iter().filter(is_newer))?;
        let kept = pass
            .as_ref()
            .map(|it| &it.backup)
            .or(base)
            .map(|it| it.source);
        snapshot::delete_others(client, name, kept);
        let repository_id = match record.repository_id {
            0 => self.restic.repository_id()?,
            known => known,
        };
        let taken = snapshot::take(client, name)?;
        // Damage that a verification has found since the run began would not count against this backup.
        if record::knows_of_damage(&client.view()?) {
            self.restic.doubt();
        }
        let policy = client.outline.backup.guests.get(name);
        let backup = Backup {
            time: taken.time,
            frozen: taken.freeze == Some(FreezeOutcome::Frozen),
            held: before.view.state.is_held(before.guest),
            moves: move_count(&before.view, name),
            source: taken.id,
            keep: policy.and_then(|it| Some(it.as_ref()?.keep)),
            ..self.next(client, Some(name), id_text(guest_id), previous)
        };
        let pass = pass.filter(|_| !is_full);
        if pass.is_some() {
            client.step(format!("continuing the unfinished backup of {name}"));
        }
        let (parent, mut attempts) = (base.or(previous).filter(|_| !is_full), Attempts::default());
        let made = Job::for_guest(
            client,
            name,
            backup,
            pass.as_ref().map(|it| &it.backup).or(parent),
        )
        .and_then(|it| self.make(client, &it, (pass, parent), (turn, &mut attempts)));
        // Only the snapshot of the newest backup or pass stays, for the next one to be compared with.
        let is_stored = matches!(made, Ok(Some(_))) || attempts.resumable.is_some();
        snapshot::delete_others(client, name, if is_stored { Some(taken.id) } else { kept });
        let Some(made) = made? else {
            return Ok(None);
        };
        record::update(client, name, |it| {
            (it.succeeded_at, it.failed_at) = (record_time(made.time), 0);
            it.guest_id = Some(guest_id);
            it.repository_id = repository_id;
            it.location = location_digest(&made.repository);
        })?;
        Ok(Some(GuestBackup {
            guest: name.into(),
            number: made.number,
            time: made.time,
            data_bytes: made.data_bytes,
            read_bytes: attempts.read_bytes,
            added_bytes: attempts.added_bytes,
            freeze: taken.freeze,
            ephemeral_disks: hearth_pack::ephemeral_disks(
                before.view.state.definition(before.guest),
            ),
        }))
    }

    /// The first of these passes that has its list. One that restic has saved while its tool was killed has none.
    fn newest_pass<'a>(&self, passes: impl Iterator<Item = &'a Backup>) -> Result<Option<Parent>> {
        for pass in passes {
            match Parent::open(&self.restic, pass) {
                Err(error) if error.code == Code::Damaged => {}
                opened => return opened.map(Some),
            }
        }
        Ok(None)
    }

    /// Backs the site up if it has changed, or `is_full` says so.
    pub fn back_up_site(
        &self,
        client: &mut Client,
        is_full: bool,
        occasion: Occasion,
    ) -> Result<()> {
        let (view, last) = (client.view()?, self.catalog.of(None).next_back());
        if occasion == Occasion::Scheduled && last.is_some() && !has_made_backups(&view) {
            return Ok(());
        }
        let own = self.catalog.of(None).filter(|it| it.is_own());
        let previous = own.max_by_key(|it| (it.guest_id == self.cluster_id, it.number));
        let site_id = previous.map_or(&self.cluster_id, |it| &it.guest_id);
        let backup = self.next(client, None, site_id.clone(), previous);
        let is_needed =
            |job: &Job| is_full || previous.is_none_or(|it| it.source != job.backup.source);
        let Some(job) = Job::for_site(client, &view, backup)?.filter(is_needed) else {
            return Ok(());
        };
        let passes = self.catalog.resumable().into_iter();
        let pass = self.newest_pass(passes.filter(|it| it.guest.is_none() && !is_full))?;
        let progress = (&mut Turn::default(), &mut Attempts::default());
        self.make(client, &job, (pass, last.filter(|_| !is_full)), progress)
            .map(drop)
    }

    /// The next backup of a guest or the site. It continues the series of `previous`, or begins one.
    fn next(
        &self,
        client: &Client,
        guest: Option<&str>,
        guest_id: String,
        previous: Option<&Backup>,
    ) -> Backup {
        let backup = Backup {
            guest: guest.map(String::from),
            time: client.unix_ms() / 1000,
            cluster: client.outline.cluster.to_string(),
            cluster_id: self.cluster_id.clone(),
            guest_id,
            key_tag: client.key().cluster,
            repository: self.restic.config.location.clone(),
            ..Backup::default()
        };
        let number = self.catalog.next_number(&backup);
        Backup {
            number,
            series: previous.map_or(number, |it| it.series),
            ..backup
        }
    }

    /// Makes a backup that builds on `pass`, or else on `complete`. If the repository has lost some of that parent,
    /// everything is read again.
    fn make(
        &self,
        client: &mut Client,
        job: &Job,
        (pass, complete): (Option<Parent>, Option<&Backup>),
        (turn, attempts): (&mut Turn, &mut Attempts),
    ) -> Result<Option<Backup>> {
        let open = |backup| Parent::open(&self.restic, backup);
        let parent = pass.map(Ok).or_else(|| complete.map(open));
        let (has_parent, repository) =
            (parent.is_some(), (&self.restic, self.catalog.data_bytes()));
        let mut made = parent
            .transpose()
            .and_then(|it| job.run(client, repository, it, (turn, attempts)));
        if let Err(error) = &made
            && error.code == Code::Damaged
            && has_parent
        {
            client.note(text!(
                "{error}; trying again without relying on an earlier backup"
            ));
            attempts.read_bytes = 0;
            attempts.obsolete.extend(attempts.resumable.take());
            made = job.run(client, repository, None, (turn, attempts));
        }
        if matches!(made, Ok(Some(_))) || attempts.resumable.is_some() {
            let earlier = self
                .catalog
                .partial
                .iter()
                .filter(|it| it.guest == job.backup.guest && it.pass > 0);
            attempts.obsolete.extend(earlier.map(|it| it.id.clone()));
        }
        if !attempts.obsolete.is_empty() {
            let ids = attempts.obsolete.iter().map(String::as_str);
            // They are never listed, so it does no harm if they stay until the next pruning.
            let _ = self
                .restic
                .run_once(None, &Vec::from_iter(["forget"].into_iter().chain(ids)));
        }
        reserve::fill(&self.restic);
        // Reading everything would get past neither a board's damaged block nor a damaged pack that restic reuses,
        // so those have had another code until here.
        made.map_err(|error| match error.code {
            Code::DiskFailed => error.with_code(Code::Damaged),
            _ => error,
        })
    }
}
