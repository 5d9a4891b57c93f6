//! Brings back all guests, groups and services that a cluster lacks. It can be interrupted and repeated.

use cluster_proto::ids::GuestSet;
use cluster_proto::service::jobs::Origin;
use cluster_proto::state::types::{Backends, Draft, GroupSpec, Manager, Operation, ServiceSpec};
use hearth_client::backup_lock::{Contender, exclude_others_as};
use hearth_client::executor::{Effects, Request, authorize};
use hearth_client::submit::{commit, submit};
use hearth_client::toolkit::guests::{find_guest, record_timeouts};
use hearth_client::toolkit::snapshots::GuestVolumes;
use hearth_client::toolkit::volumes::disk_of;
use hearth_client::volumes::Disk;
use hearth_client::{Client, Code, Planned, Result, Text, impl_plan};
use hearth_pack::FullClusterState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::blueprint::Blueprint;
use super::new_guest::upload;
use super::placement::Capacity;
use super::sharing::{Base, Bases};
use super::{GuestRestore, Restored, templates};
use crate::catalog::ownership::parse_id;
use crate::catalog::{Backup, Catalog, Selection};
use crate::site::Site;
use crate::store::Store;
use crate::stored::Stored;
use crate::{Scope, record};

/// Asks to restore a whole site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreSiteRequest {
    /// Use the newest backups from before this time, in seconds since 1970.
    pub before: Option<u64>,
    /// The name or ID of the cluster that made the backups, if that was another.
    pub from_cluster: Option<String>,
    /// Do not start the guests.
    #[serde(default)]
    pub stopped: bool,
    /// Let no volume reserve its space. The plan sets this if not all guests would fit otherwise.
    #[serde(default)]
    pub thin: bool,
}

/// Plans to restore a site. What cannot be restored is a step that says so, and does not hold up the rest. A
/// backup that is too damaged to be opened is [recorded](record::record_damage) in the cluster.
///
/// # Errors
/// A repository cannot be read, or has no backup of a site.
pub fn plan_restore_site(
    client: &mut Client,
    request: &RestoreSiteRequest,
) -> Result<Planned<RestoreSiteRequest>> {
    let backups = SiteBackups::open(client, request)?;
    let (site, empty) = (&backups.stored.site, Capacity::query(client)?);
    let mut attempt = |request: &RestoreSiteRequest, bases: Option<&Bases>| {
        let (mut plan, mut capacity) = (Planned::lossless(request.clone()), empty.clone());
        capacity.is_thin = request.thin;
        if let Some(bases) = bases {
            capacity.bases = bases.clone().restart(capacity.bases.all);
        }
        let misfits = backups.plan_volumes(client, &mut plan, &mut capacity)?;
        Result::<_>::Ok((plan, capacity, misfits))
    };
    let mut best = attempt(request, None)?;
    // Something has not fitted, perhaps only because those before it were estimated too high.
    if best.1.bases.is_exact {
        best = attempt(request, Some(&best.1.bases))?;
    }
    // Or because those before it have reserved their space.
    if best.2 > 0 && !request.thin {
        let thin = attempt(
            &RestoreSiteRequest {
                thin: true,
                ..request.clone()
            },
            Some(&best.1.bases),
        )?;
        best = std::cmp::min_by_key(best, thin, |it| it.2);
    }
    let (mut plan, capacity, _) = best;
    for name in backups.outside().filter_map(|it| it.guest.as_deref()) {
        if capacity.view.guest_named(name).is_err() && !backups.guests().contains(&name) {
            plan.steps.push(text!(
                "{name} is left out, since the site no longer had it at its last backup; `hearth backup restore {name}` restores it"
            ));
        }
    }
    let (state, steps) = (&capacity.view.state, &mut plan.steps);
    for name in site.groups.iter().map(|it| &it.spec.name) {
        if state.group_named(name).is_none() {
            steps.push(text!("group {name} is created, with new members"));
        }
    }
    for name in site.services.iter().map(|it| &it.name) {
        if state.service_named(name).is_none() {
            steps.push(text!("service {name} is created"));
        }
    }
    let warnings = backups.catalog.warnings(&backups.stored.backup, client);
    steps.extend(warnings.into_iter().map(Text::from));
    Ok(plan)
}

impl_plan!(Planned<RestoreSiteRequest> => Restored);

impl Request<Scope> for RestoreSiteRequest {
    type Found = SiteBackups;
    type Output = Restored;

    fn check(&self, client: &mut Client) -> Result<(Effects, SiteBackups)> {
        // Each guest's place depends on those before it, so each is checked and authorised in its turn.
        Ok((Effects::default(), SiteBackups::open(client, self)?))
    }

    fn before_execution(&self, client: &mut Client) -> Result<impl Sized + use<>> {
        exclude_others_as(client, Some(Contender::Restore))
    }

    fn run(
        &self,
        client: &mut Client,
        backups: SiteBackups,
        approved: &Effects,
    ) -> Result<Restored> {
        let (site, mut answer) = (&backups.stored.site, Restored::default());
        for template in &backups.stored.contents.volumes {
            let restored = templates::restore(client, &backups.stored, template);
            backups.stored.record_seen_damage(client);
            answer.add(client, format!("template {}", template.name), restored)?;
        }
        let mut capacity = Capacity::query(client)?;
        templates::describe(&backups.stored, &mut capacity);
        let mut bases = capacity.bases;
        for name in backups.guests() {
            let restored = Capacity::query(client).and_then(|mut capacity| {
                capacity.bases = bases.clone();
                capacity.is_thin = self.thin;
                let restore = backups.check_guest(client, name, &mut capacity)?;
                if let Some(restore) = restore {
                    authorize(client, &approved.losses, &restore.losses())?;
                    answer.guests.push(restore.run(client, !self.stopped)?);
                }
                bases.all = capacity.bases.all;
                // It is listed among the guests, and not among the others.
                Ok(false)
            });
            answer.add(client, format!("guest {name}"), restored)?;
        }
        for (at, group) in site.groups.iter().enumerate() {
            let created = backups.restore_group(client, at);
            backups.stored.record_seen_damage(client);
            answer.add(client, format!("group {}", group.spec.name), created)?;
        }
        for service in &site.services {
            let created = restore_service(client, site, service);
            answer.add(client, format!("service {}", service.name), created)?;
        }
        for guest in &mut answer.guests {
            guest.wait(client)?;
        }
        Ok(answer)
    }
}

impl Restored {
    /// Lists `what` in `others` if the result is true, or notes why it failed. Only a cancellation holds up the rest.
    fn add(&mut self, client: &Client, what: String, restored: Result<bool>) -> Result<()> {
        if client.is_cancelled() {
            return Err(Code::Cancelled.error("cancelled: repeating the command restores the rest"));
        }
        match restored {
            Ok(is_new) => self.others.extend(is_new.then_some(what)),
            Err(error) => self.failed.push(text!("{what}: {error}")),
        }
        Ok(())
    }
}

/// The backup of a site, and the catalog in which its guests' are.
pub(crate) struct SiteBackups {
    store: Store,
    catalog: Catalog,
    selection: Selection,
    stored: Stored,
}

impl SiteBackups {
    fn open(client: &mut Client, request: &RestoreSiteRequest) -> Result<Self> {
        let opened = Self::read(client, request);
        record::noting_damage(client, opened)
    }

    fn read(client: &mut Client, request: &RestoreSiteRequest) -> Result<Self> {
        let store = Store::of(client)?.made_by(request.from_cluster.as_deref());
        let mut catalog = store.catalog()?;
        let selection = Selection {
            number: None,
            before: request.before,
        };
        let backup = catalog.select(None, &selection)?;
        catalog.check_is_newest(&backup, &selection, client)?;
        catalog.preferred = Some(backup.cluster_id.clone());
        let stored = store.open(&catalog, backup)?;
        Ok(Self {
            store,
            catalog,
            selection,
            stored,
        })
    }

    /// Adds the steps for the templates and the guests, and takes their space from `capacity`. Returns how many
    /// guests do not fit.
    fn plan_volumes(
        &self,
        client: &mut Client,
        plan: &mut Planned<RestoreSiteRequest>,
        capacity: &mut Capacity,
    ) -> Result<usize> {
        let (steps, mut misfits) = (&mut plan.steps, 0);
        templates::describe(&self.stored, capacity);
        for template in &self.stored.contents.volumes {
            steps.extend(templates::plan(&self.stored, template, capacity)?);
        }
        for name in self.guests() {
            match self.check_guest(client, name, capacity) {
                Ok(None) => steps.push(text!("{name} is here already, and is left alone")),
                Ok(Some(restore)) => {
                    steps.extend(restore.steps(!plan.request.stopped));
                    steps.extend(
                        self.catalog
                            .earlier_series(&restore.stored.backup, client)
                            .map(Text::from),
                    );
                    plan.destroys.extend(restore.losses());
                }
                Err(error) if error.code == Code::Cancelled => return Err(error),
                Err(error) => {
                    misfits += usize::from(error.code == Code::NoSpace);
                    steps.push(text!("{name} cannot be restored: {error}"));
                }
            }
        }
        Ok(misfits)
    }

    /// The names of the guests that are to be backed up, or were, in the order in which they start.
    fn guests(&self) -> Vec<&str> {
        let site = &self.stored.site;
        let is_excluded = |name: &str| {
            self.store.config.guests.get(name) == Some(&None)
                && self.catalog.of(Some(name)).next().is_none()
        };
        let order = site.in_start_order().into_iter();
        let mut names = Vec::from_iter(order.map(|at| site.guests[at].name.as_str()));
        names.retain(|it| !is_excluded(it));
        let newer = self.outside().filter(|it| {
            it.time >= self.stored.backup.time && it.inherited == self.stored.backup.inherited
        });
        names.extend(newer.filter_map(|it| it.guest.as_deref()));
        names
    }

    /// The newest backups of the guests that the site does not list. They were deleted before its backup, or are newer.
    fn outside(&self) -> impl Iterator<Item = &Backup> {
        self.catalog.complete.iter().filter(|backup| {
            let guest = backup.guest.as_deref();
            let chosen = || self.catalog.select(guest, &self.selection);
            guest.is_some_and(|name| self.stored.site.position(name).is_none())
                && chosen().is_ok_and(|it| it == **backup)
        })
    }

    /// Returns `None` for a guest that needs no restore.
    fn check_guest(
        &self,
        client: &mut Client,
        name: &str,
        capacity: &mut Capacity,
    ) -> Result<Option<GuestRestore>> {
        let opened = self.open_guest(client, name, capacity);
        record::noting_damage(client, opened)
    }

    fn open_guest(
        &self,
        client: &mut Client,
        name: &str,
        capacity: &mut Capacity,
    ) -> Result<Option<GuestRestore>> {
        let exists = capacity.view.guest_named(name).is_ok();
        let backup = match self.catalog.select(Some(name), &self.selection) {
            Err(error) if exists && error.code != Code::InvalidRequest => return Ok(None),
            backup => backup?,
        };
        if exists && self.is_intact(client, name, &backup)? {
            self.offer_as_base(backup, name, capacity)?;
            return Ok(None);
        }
        // A time for the whole site does not ask for a guest that has moved away.
        if !exists {
            self.catalog.refuse_moved_on(&backup)?;
        }
        self.catalog.refuse_outdated(&backup, &self.selection)?;
        let stored = self.store.open(&self.catalog, backup)?;
        GuestRestore::in_its_place(client, stored.into(), capacity).map(Some)
    }

    /// Lets later guests share the volumes of one that an interrupted restore has brought, as they would have.
    fn offer_as_base(&self, backup: Backup, name: &str, capacity: &mut Capacity) -> Result<()> {
        let (guest, state) = (capacity.view.guest_named(name)?, &capacity.view.state);
        // One that this cluster has backed up may have changed in any way since.
        if state.cluster_id == parse_id(&backup.cluster_id) {
            return Ok(());
        }
        let stored = self.store.open(&self.catalog, backup)?;
        let bases = Vec::from_iter(state.volumes_of(guest).filter_map(|it| {
            let volume = stored.contents.volume(&it.name)?;
            let has_it = |disk: &Disk| {
                disk.volume(&volume.label())
                    .is_some_and(|it| it.bytes == volume.bytes)
            };
            let boards = state.boards_of(it).iter();
            Some(Base {
                origin: Origin::Volume {
                    name: it.name.clone(),
                },
                boards: boards
                    .filter(|it| disk_of(&capacity.disks, *it).is_some_and(has_it))
                    .collect(),
                bytes: volume.bytes,
                template: None,
                source: Some(stored.source(volume)),
            })
        }));
        capacity.bases.all.extend(bases);
        Ok(())
    }

    /// True if the cluster's guest is the one that `backup` was made of, or was restored from it to the end, and has
    /// its volumes.
    fn is_intact(&self, client: &mut Client, name: &str, backup: &Backup) -> Result<bool> {
        let guest = GuestVolumes::query(client, name)?;
        let (state, id) = (&guest.view.state, guest.guest);
        let record = state.backup_record(id);
        let is_same =
            self.catalog.is_of_present_guest(backup) || !guest.holders(backup.source).is_empty();
        // What has come from another site is newer than any backup of its name from here. Before 0.4.0, such a guest's
        // backups did not share an ID.
        let has_moved_here = record.succeeded_at != 0
            && (state.manager(id) == Manager::Kubernetes || record.guest_id.is_none())
            && !self
                .catalog
                .of(Some(name))
                .any(|it| it.is_recorded_as(record.succeeded_at));
        let has_volumes = guest
            .volumes
            .iter()
            .all(|name| guest.disks.iter().any(|it| it.1.volume(name).is_some()));
        Ok((is_same || has_moved_here) && has_volumes && !record.awaits_start)
    }

    /// Creates a group unless the cluster has one of that name, and returns whether it has.
    fn restore_group(&self, client: &mut Client, at: usize) -> Result<bool> {
        let (stored, capacity) = (&self.stored, Capacity::query(client)?);
        let group = &stored.site.groups[at];
        if capacity.view.state.group_named(&group.spec.name).is_some() {
            return Ok(false);
        }
        let blueprint = Blueprint::of(stored, group.template.at(), &capacity.view)?;
        client.notes(&blueprint.changes);
        upload(client, stored, blueprint.name())?;
        let spec = GroupSpec {
            manager: Manager::Command,
            ..group.spec.clone()
        };
        let (group, template) = (None, blueprint.build_template()?);
        let slot = commit(
            client,
            &Draft::Group {
                group,
                spec,
                template,
            },
        )?;
        let state = client.view()?.state;
        if let Some((_, group)) = state.groups().find(|it| u16::from(it.0.0) == slot) {
            record_timeouts(client, group.members | GuestSet::of(group.template));
        }
        Ok(true)
    }
}

/// Creates a service unless the cluster has one of that name, and returns whether it has.
fn restore_service(client: &mut Client, site: &Site, spec: &ServiceSpec) -> Result<bool> {
    let state = client.view()?.state;
    if state.service_named(&spec.name).is_some() {
        return Ok(false);
    }
    let backends = backends(&state, site, spec.backends).ok_or_else(|| {
        Code::NotFound.error("its back ends are missing: restore them, and repeat this")
    })?;
    // Services on one address share their Ethernet address.
    let neighbour = state
        .services()
        .find(|it| (it.1.spec.address, it.1.spec.vlan) == (spec.address, spec.vlan));
    let spec = ServiceSpec {
        backends,
        mac: neighbour.map_or(spec.mac, |it| it.1.spec.mac),
        manager: Manager::Command,
        ..spec.clone()
    };
    submit(client, Operation::CreateService { spec }).map(|_| true)
}

/// The same back ends in this cluster; `None` unless it has them all.
fn backends(state: &FullClusterState, site: &Site, backends: Backends) -> Option<Backends> {
    Some(match backends {
        Backends::Group { group } => Backends::Group {
            group: state.group_named(&site.groups.get(group.at())?.spec.name)?,
        },
        Backends::Guests { guests } => {
            let here = guests
                .iter()
                .map(|it| Some(find_guest(state, site.guests.get(it.at())?.name.as_str())?.0));
            Backends::Guests {
                guests: here.collect::<Option<_>>()?,
            }
        }
    })
}
