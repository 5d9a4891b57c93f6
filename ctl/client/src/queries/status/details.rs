//! Asks the boards for the parts of the status that are not in the cluster state.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::service::health::BoardHealth;
use cluster_proto::service::load::BoardLoad;
use hearth_pack::backup::BackupConfig;

use super::troubles::clock_note;
use super::types::{ClusterStatus, GuestStatus};
use super::versions;
use crate::base::ids::FormatId;
use crate::cluster::connection::ClusterTime;
use crate::operations::boards;
use crate::operations::boards::alerts::{self, Alert};
use crate::operations::boards::damage::{self, BoardDamage};
use crate::operations::boards::load::{self, reporting_boards};
use crate::operations::boards::storage::{self, BoardStorage};
use crate::operations::containers::conditions::{self, Conditions};
use crate::operations::containers::older_init_notes;
use crate::operations::groups::Sources;
use crate::operations::guest_agent::{ClaimedAddress, claimed_addresses};
use crate::operations::guests::health::{self, SymptomId};
use crate::operations::guests::overlays::{self, OverlayUsage};
use crate::operations::guests::silent;
use crate::operations::protection::{CheckpointStats, checkpoints};
use crate::operations::replicas::{self, ResyncStatus};
use crate::operations::services::ServiceReports;
use crate::operations::single_copy;
use crate::operations::snapshots::gaps;
use crate::operations::templates;
use crate::operations::volumes::disks::hosts;
use crate::operations::volumes::{figures, grow, reclaimable};
use crate::{Client, ClusterView, Result, Text};

/// What only the boards themselves know: load, alerts, temperature, damage, disk space and more.
///
/// Asking takes several round trips to each board, so a program that follows the cluster combines the last answers
/// with each new view. A board that does not answer is left out; the methods fail only if the transport does.
pub struct StatusDetails {
    cluster: String,
    lab: Option<String>,
    clock: Option<ClusterTime>,
    backup: BackupConfig,
    /// The configuration's `encrypt`.
    wants_encryption: bool,
    /// When the boards were asked, in milliseconds since 1970. A view that has not changed may be much older.
    unix_ms: u64,
    services: ServiceReports,
    loads: Vec<(BoardId, BoardLoad)>,
    versions: Vec<(BoardId, String)>,
    alerts: Vec<Alert>,
    health: Vec<(BoardId, BoardHealth)>,
    damage: Vec<(BoardId, BoardDamage)>,
    storage: Vec<(BoardId, BoardStorage)>,
    /// The guests with a single copy that nobody has chosen, and that could have a second.
    single_copies: Vec<GuestId>,
    silent: Vec<(GuestId, u32)>,
    symptoms: Vec<(GuestId, SymptomId)>,
    overlays: Vec<(GuestId, OverlayUsage)>,
    resyncs: Vec<(GuestId, ResyncStatus)>,
    checkpoints: Vec<(GuestId, CheckpointStats)>,
    /// By name, since they are kept for long enough that a guest's number may pass to another.
    agent_addresses: BTreeMap<String, Vec<ClaimedAddress>>,
    /// What the inits of container guests have reported, by name for the same reason, and in which epoch.
    conditions: BTreeMap<String, (Epoch, Conditions)>,
    /// Notes on snapshots, templates, containers' inits and a key rotation.
    notes: Vec<Text>,
}

impl StatusDetails {
    /// Asks for what changes often, and the boards have at hand.
    pub fn ask(client: &mut Client, view: &ClusterView) -> Result<Self> {
        Ok(Self {
            cluster: client.outline.cluster.to_string(),
            lab: client.network_name(),
            clock: client.cluster_time(view.source)?,
            backup: client.outline.backup.clone(),
            wants_encryption: client.outline.encrypt,
            unix_ms: client.unix_ms(),
            services: ServiceReports::ask(client, view)?,
            loads: load::ask_all(client, view)?,
            versions: Vec::new(),
            alerts: alerts::ask_all(client, view)?,
            health: ask_health(client, view)?,
            damage: damage::ask_all(client, view)?,
            storage: ask_storage(client, view)?,
            single_copies: single_copy::ask_unchosen(client, view)?,
            silent: silent::ask(client, view, None)?,
            symptoms: health::ask(client, view)?,
            overlays: overlays::ask(client, view, None)?,
            resyncs: replicas::ask_resyncs(client, view, None)?,
            checkpoints: checkpoints::ask(client, view, None)?,
            agent_addresses: BTreeMap::new(),
            conditions: BTreeMap::new(),
            notes: Vec::new(),
        })
    }

    /// Adds what is expensive or rarely changes: guests' agents, versions, the pools' listings, and a key rotation.
    /// After [`Self::keep_expensive`], a container that does not answer now keeps its earlier troubles.
    pub fn ask_expensive(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
        self.notes.clear();
        self.ask_guest_agents(client, view)?;
        self.ask_versions(client, view)?;
        self.ask_pools(client, view)?;
        self.notes.extend(key_rotation_note(client)?);
        self.note_older_inits(client, view);
        Ok(())
    }

    pub(super) fn note_older_inits(&mut self, client: &Client, view: &ClusterView) {
        self.notes.extend(older_init_notes(client, view));
    }

    /// Adds the same from an earlier round instead.
    pub fn keep_expensive(&mut self, earlier: &Self) {
        self.agent_addresses.clone_from(&earlier.agent_addresses);
        self.conditions.clone_from(&earlier.conditions);
        self.versions.clone_from(&earlier.versions);
        self.notes.clone_from(&earlier.notes);
    }

    pub(super) fn ask_versions(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
        self.versions = versions::ask_all(client, view)?;
        Ok(())
    }

    pub(super) fn ask_guest_agents(
        &mut self,
        client: &mut Client,
        view: &ClusterView,
    ) -> Result<()> {
        let claims = claimed_addresses(client, view, view.state.guests().map(|it| it.0))?;
        let named = claims.into_iter().map(|(id, it)| (view.guest_name(id), it));
        self.agent_addresses = named.collect();
        self.ask_containers(client, view)
    }

    pub(super) fn ask_containers(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
        self.conditions
            .retain(|name, _| view.guest_named(name).is_ok());
        for (guest, report) in conditions::ask_all(client, view)? {
            let name = view.guest_name(guest);
            let conditions = Conditions::of(&name, &report);
            self.conditions
                .insert(name, (view.state.epoch(guest), conditions));
        }
        Ok(())
    }

    /// Adds notes on the snapshots and templates that some pools lack, and on what can go from a full one.
    pub(super) fn ask_pools(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
        // Measuring reads the snapshots' trees, which only a pool that is about to stop its guests is worth.
        let full = self.storage.iter().filter(|it| it.1.is_full());
        figures::refresh(client, view, &Vec::from_iter(full.map(|it| it.0)))?;
        let pools = self.storage.iter();
        let pools = pools.filter_map(|(id, disk)| (disk.format == FormatId::Pool).then_some(*id));
        let listings = gaps::Listings::ask(client, view, pools.collect())?;
        let guests = view.state.guests();
        let gaps = guests.flat_map(|it| listings.notes(view, it.0));
        self.notes
            .extend(gaps.chain(templates::notes(&view.state, &listings.disks)));
        for (board, disk) in &listings.disks {
            // A board still lists the pool of a lost disk, but cannot remove anything from it.
            let is_lost = |it: &Alert| it.board == disk.board && it.is_disk_lost();
            if self.alerts.iter().any(is_lost) {
                continue;
            }
            self.notes.extend(grow::waiting_notes(view, disk));
            let is_tight =
                |it: &(_, BoardStorage)| it.0 == *board && (it.1.nearly_full || it.1.is_full());
            match self.storage.iter().any(is_tight) {
                true => self.notes.extend(reclaimable::largest(view, *board, disk)),
                false => self
                    .notes
                    .extend(reclaimable::former_copies(view, *board, disk)),
            }
        }
        Ok(())
    }

    /// The status of the cluster in `view`, which may be newer than these details.
    pub fn status(&self, view: &ClusterView) -> ClusterStatus {
        let sources = Sources {
            view,
            reports: &self.services,
            loads: &self.loads,
        };
        let mut status = ClusterStatus {
            lab: self.lab.clone(),
            clock: self.clock,
            ..ClusterStatus::from_sources(&self.cluster, &sources)
        };
        status.add_notes(clock_note(&status, view));
        for (board, load) in &self.loads {
            status.add_load(&view.board_name(*board), load);
        }
        for (board, version) in &self.versions {
            status.add_version(&view.board_name(*board), version);
        }
        status.add_alerts(&self.alerts);
        status.add_symptoms(&self.symptoms);
        for (name, (epoch, conditions)) in &self.conditions {
            if view
                .guest_named(name)
                .is_ok_and(|it| view.state.is_live(it) && view.state.epoch(it) == *epoch)
            {
                status.add_conditions(name, conditions);
            }
        }
        for (board, health) in &self.health {
            status.add_health(&view.board_name(*board), health);
        }
        status.add_damage(view, &self.damage);
        status.add_storage(view, &self.storage);
        for &guest in &self.single_copies {
            if let Some(trouble) = single_copy::trouble(view, guest) {
                status.add_guest_trouble(&view.guest_name(guest), trouble);
            }
        }
        status.add_slow_disks();
        status.add_backups(view, &self.backup, self.unix_ms / 1_000);
        status.add_encryption(self.wants_encryption);
        status.add_to_guests(&self.silent, |row, it| row.silent_s = Some(it));
        status.add_to_guests(&self.overlays, |row, it| row.full_disks.push(it));
        status.add_to_guests(&self.resyncs, |row, it| row.volumes_renewing = Some(it));
        status.add_to_guests(&self.checkpoints, |row, it| row.protection.measured = it);
        for row in status.guests.iter_mut().filter(|it| it.board.is_some()) {
            let claimed = self.agent_addresses.get(&row.name);
            row.agent_addresses = claimed.cloned().unwrap_or_default();
        }
        status.add_notes(self.notes.iter().cloned());
        status
    }
}

impl ClusterStatus {
    fn add_to_guests<T: Clone>(&mut self, reports: &[(GuestId, T)], add: fn(&mut GuestStatus, T)) {
        for (guest, report) in reports {
            if let Some(row) = self.guest_mut(*guest) {
                add(row, report.clone());
            }
        }
    }
}

/// The temperature and throttling of the boards whose firmware reports them.
fn ask_health(client: &mut Client, view: &ClusterView) -> Result<Vec<(BoardId, BoardHealth)>> {
    let mut all = Vec::new();
    for board in reporting_boards(view) {
        all.extend(
            boards::health::ask(client, board)?
                .flatten()
                .map(|it| (board, it)),
        );
    }
    Ok(all)
}

fn ask_storage(client: &mut Client, view: &ClusterView) -> Result<Vec<(BoardId, BoardStorage)>> {
    let mut all = Vec::new();
    for board in hosts(view) {
        all.extend(storage::ask(client, view, board)?.map(|it| (board, it)));
    }
    Ok(all)
}

/// Says how far a key rotation is, if one is in progress.
pub(super) fn key_rotation_note(client: &Client) -> Result<Option<Text>> {
    let note = |silent: Vec<String>| match silent.is_empty() {
        true => text!("all boards have the new key: `hearth key done` removes the old one"),
        false => text!(
            "{}: no answer under the new key. `hearth upgrade` repacks and restarts boards, one at a time",
            silent.join(", ")
        ),
    };
    Ok(client.without_new_key()?.map(note))
}
