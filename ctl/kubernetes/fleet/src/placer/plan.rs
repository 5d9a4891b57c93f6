//! Decides the next writes for one guest or service.
//!
//! A plan takes one step, such as a wave of a rollout or one stage of a move. The next plan needs only what that has
//! written, so a placer can be killed between any two writes.

use std::time::Duration;

use hearth_client::ids::ManagerId;
use hearth_client::managed::Subject;

use super::fleet::Fleet;
use super::site_state::{Reach, SiteState};
use super::workload::Workload;
use crate::resources::{
    DeletePolicy, FINALIZER, Intent, Metadata, Placement, PlacementSpec, RESERVED_ANNOTATION,
    RESUME_ANNOTATION, Removal, WorkloadStatus, placement_name, site_namespace,
};
use crate::{Event, Now, Reference, Write};

/// What is to be done for a guest or service.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The writes, in order. The first that fails ends them.
    pub writes: Vec<Write>,
    /// Its status as things are before those writes.
    pub status: WorkloadStatus,
    /// When to plan again although nothing has changed.
    pub recheck_at: Option<Duration>,
    /// True if a change at a site that does not have it may change the plan.
    pub watches_all_sites: bool,
}

/// Plans the next step for a guest or service; `None` if the API server has no such object. Its placements then stay.
pub fn plan(fleet: &Fleet, subject: &Subject, now: Now) -> Option<Plan> {
    let workload = Workload::of(fleet, subject)?;
    let placed = fleet.placements.get(subject).into_iter().flatten();
    let instances = placed.filter_map(|(site, placed)| {
        Some(Instance {
            site,
            state: fleet.sites.get(site)?,
            placement: &placed.object,
            up_since: placed.up_since,
        })
    });
    let mut pass = Pass {
        fleet,
        subject,
        workload,
        now,
        instances: instances.collect(),
        metadata: None,
        verdict: None,
        unplaced: None,
        plan: Plan::default(),
    };
    pass.decide();
    Some(pass.finish())
}

/// A guest or service at one site.
#[derive(Clone, Copy)]
pub(super) struct Instance<'a> {
    pub site: &'a str,
    pub state: &'a SiteState,
    pub placement: &'a Placement,
    pub up_since: Option<Duration>,
}

impl<'a> Instance<'a> {
    pub fn spec(&self) -> &'a PlacementSpec {
        &self.placement.spec
    }

    pub fn intent(&self) -> Intent {
        self.placement.spec.intent
    }

    /// True if it is the source of a move.
    pub fn is_leaving(&self) -> bool {
        matches!(self.intent(), Intent::BackUp | Intent::HandOver)
    }

    /// True if it is the destination of a move, and has never been allowed to start.
    pub fn is_arriving(&self) -> bool {
        matches!(self.intent(), Intent::Expect | Intent::Receive)
    }

    /// Its order with another intent, and the same template.
    pub fn order(&self, intent: Intent) -> PlacementSpec {
        PlacementSpec {
            intent,
            revision: self.spec().revision,
            moves: self.spec().moves,
            guest: self.spec().guest.clone(),
            service: self.spec().service.clone(),
            adopt: self.spec().adopt,
            ..PlacementSpec::default()
        }
    }
}

/// Why a guest or service is not simply as its instances say.
pub(super) struct Verdict {
    pub reason: &'static str,
    pub message: String,
}

impl Verdict {
    /// The verdict on a guest that waits for a site. `why` ends before the site's name.
    pub fn waits_for(site: &str, why: &str) -> Self {
        Self {
            reason: "WaitingForSites",
            message: format!("{why} {site}. If that site is gone for good, give it `lost: true`"),
        }
    }
}

/// One run through the stages.
pub(super) struct Pass<'a> {
    pub fleet: &'a Fleet,
    pub subject: &'a Subject,
    pub workload: Workload<'a>,
    pub now: Now,
    pub instances: Vec<Instance<'a>>,
    /// The workload's metadata, if they are to be written.
    metadata: Option<Metadata>,
    pub verdict: Option<Verdict>,
    /// Why it has too few sites.
    pub unplaced: Option<Verdict>,
    pub plan: Plan,
}

impl<'a> Pass<'a> {
    fn decide(&mut self) {
        self.learn();
        if self.plan.writes.is_empty() {
            self.drop_removed();
        }
        if !self.plan.writes.is_empty() {
            return;
        }
        if self.is_deleted() {
            return self.delete();
        }
        if self.recover() {
            return;
        }
        if !self.advance_move() {
            self.scale();
        }
        if self.plan.writes.is_empty() {
            self.roll_out();
        }
    }

    fn finish(mut self) -> Plan {
        let metadata = self.workload.metadata();
        let is_create = |it: &Write| matches!(it, Write::Create(_));
        let has_placements = !self.instances.is_empty() || self.plan.writes.iter().any(is_create);
        let has_finalizer = metadata.finalizers.iter().any(|it| it == FINALIZER);
        if has_placements && !has_finalizer && !self.is_deleted() {
            self.edit_metadata().finalizers.push(FINALIZER.into());
        }
        // A request to resume must not outlast what it was meant for.
        let is_observed = self
            .instances
            .iter()
            .any(|it| it.intent() == Intent::Observe);
        if !is_observed && metadata.annotations.contains_key(RESUME_ANNOTATION) {
            self.edit_metadata().annotations.remove(RESUME_ANNOTATION);
        }
        // The removal is a later order than any that the reservation could still bring.
        let reserved = self.workload.reserved_site();
        let is_revoked = reserved
            .and_then(|it| self.instance(it))
            .is_some_and(|it| it.intent() == Intent::Remove);
        if is_revoked && self.metadata.is_none() {
            self.edit_metadata().annotations.remove(RESERVED_ANNOTATION);
        }
        let kind = self.workload.kind();
        let edited = self.metadata.take().map(|it| Write::Metadata(kind, it));
        self.plan.writes.splice(..0, edited);
        self.plan.watches_all_sites |=
            self.workload.replicas().is_none() || self.unplaced.is_some();
        self.plan.status = self.status();
        self.plan
    }

    pub fn is_deleted(&self) -> bool {
        self.workload.metadata().deletion_timestamp.is_some()
    }

    /// Deletes the placements whose removal is complete.
    fn drop_removed(&mut self) {
        let removed = self.instances.iter();
        for instance in removed.filter(|it| it.intent() == Intent::Remove) {
            // Until the site's status shows the removal, it does not show the volumes that were kept either.
            let is_shown = instance.state.status().is_some_and(|status| {
                let guest = status.guests.get(&instance.placement.metadata.name);
                status.generation >= instance.spec().generation
                    && guest.is_none_or(|it| it.manager != ManagerId::Kubernetes)
            });
            let is_done = instance.state.has_reported && instance.placement.is_done() && is_shown;
            if is_done || instance.state.is_lost() {
                let placement = Box::new(instance.placement.clone());
                self.plan.writes.push(Write::Delete(placement));
            }
        }
    }

    fn delete(&mut self) {
        let policy = self.workload.on_delete();
        for instance in self.instances.clone() {
            let volumes = instance.placement.status.volumes();
            // The copy that a move has left or brought is never the one that is meant to keep running.
            let is_copy = instance.is_arriving() || self.has_arrived(&instance);
            let removal = Removal {
                release: policy == DeletePolicy::KeepGuest && !is_copy,
                volumes: match policy {
                    DeletePolicy::DeleteVolumes => volumes.to_vec(),
                    _ => Vec::new(),
                },
                left_by_move: false,
            };
            if instance.intent() != Intent::Remove {
                self.remove(&instance, removal);
            }
        }
        if let Err(Verdict { message, .. }) = self.revoke_reservation() {
            self.plan.watches_all_sites = true;
            return self.conclude("Deleting", message);
        }
        let finalizers = &self.workload.metadata().finalizers;
        match self.instances.first() {
            Some(instance) => {
                let message = format!("waits for its removal from {}", instance.site);
                self.conclude("Deleting", message);
            }
            None if finalizers.iter().any(|it| it == FINALIZER) => {
                self.edit_metadata().finalizers.retain(|it| it != FINALIZER);
            }
            None => self.conclude("Deleting", "no site has it any more".into()),
        }
    }

    pub fn instance(&self, site: &str) -> Option<Instance<'a>> {
        self.instances.iter().find(|it| it.site == site).copied()
    }

    /// The instances with that intent.
    pub fn with_intent(&self, intent: Intent) -> Vec<Instance<'a>> {
        let all = self.instances.iter().copied();
        all.filter(|it| it.intent() == intent).collect()
    }

    /// True if its site is one that the spec asks for.
    pub fn is_selected(&self, instance: &Instance<'_>) -> bool {
        self.workload.selects(self.fleet, instance.site, true)
    }

    /// True if an instance is not waited for any longer, although its site has not confirmed that it is stopped.
    pub fn is_given_up(&mut self, instance: &Instance<'_>) -> bool {
        let Reach::Unreachable(since) = instance.state.reach else {
            return false;
        };
        if instance.placement.has_volumes() {
            return false;
        }
        instance.state.is_lost()
            || self.workload.allows_duplicates()
                && self.has_passed(since + self.fleet.settings.replace_after)
    }

    /// True if that moment has passed. Otherwise the workload is planned again then.
    pub fn has_passed(&mut self, moment: Duration) -> bool {
        if self.now.elapsed < moment {
            self.plan.recheck_at = Some(self.plan.recheck_at.map_or(moment, |it| it.min(moment)));
        }
        self.now.elapsed >= moment
    }

    pub fn edit_metadata(&mut self) -> &mut Metadata {
        let stored = self.workload.metadata();
        self.metadata.get_or_insert_with(|| stored.clone())
    }

    /// Gives a site an order under its next generation. Returns false if the site has not reported yet, so that the
    /// next generation is not known.
    pub fn send(&mut self, site: &str, mut order: PlacementSpec) -> bool {
        let state = self.fleet.sites.get(site).filter(|it| it.takes_orders());
        let Some(state) = state else {
            return false;
        };
        order.generation = state.generation.saturating_add(1);
        // The site may not have recorded the count of the order that this one replaces.
        order.moves = order
            .moves
            .max(self.instance(site).and_then(|it| it.spec().moves));
        self.write(site, order);
        true
    }

    /// Creates or replaces the placement at a site.
    pub fn write(&mut self, site: &str, spec: PlacementSpec) {
        let write = match self.instance(site) {
            Some(instance) => Write::Update(Box::new(Placement {
                spec,
                ..instance.placement.clone()
            })),
            None => Write::Create(Box::new(Placement {
                metadata: Metadata {
                    name: placement_name(self.subject),
                    namespace: site_namespace(&self.fleet.settings.namespace, site),
                    // Without its placement, a guest would seem to have no site, and would get a second one.
                    finalizers: vec![FINALIZER.into()],
                    ..Metadata::default()
                },
                spec,
                ..Placement::default()
            })),
        };
        self.plan.writes.push(write);
    }

    /// Orders an instance's removal. See [`Self::send`].
    pub fn remove(&mut self, instance: &Instance<'_>, removal: Removal) -> bool {
        let order = PlacementSpec {
            removal: Some(removal),
            ..instance.order(Intent::Remove)
        };
        self.send(instance.site, order)
    }

    /// Says why the workload is not ready, unless an earlier stage has.
    pub fn conclude(&mut self, reason: &'static str, message: String) {
        self.verdict.get_or_insert(Verdict { reason, message });
    }

    /// Adds an event about the workload.
    pub fn announce(&mut self, reason: &str, is_warning: bool, message: String) {
        self.plan.writes.push(Write::Event(Event {
            regarding: Reference::to(self.workload.kind(), self.workload.metadata()),
            reason: reason.into(),
            message,
            is_warning,
            unix_ms: self.now.unix_ms,
            serial: self.now.unix_ms,
        }));
    }
}
