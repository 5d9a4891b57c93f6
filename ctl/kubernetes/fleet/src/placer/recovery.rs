//! A site has had orders that the API server does not know: that is new, or was restored from a backup.
//!
//! The placer then only observes. It takes the guest over again if the manifest says what the sites have. Otherwise
//! nobody can tell which of the two is out of date, and a person decides.

use std::collections::BTreeSet;

use super::choice::some_of;
use super::plan::{Instance, Pass, Verdict};
use crate::Write;
use crate::resources::{
    Intent, PlacementSpec, RESUME_ANNOTATION, Remembered, Removal, SiteStatus, placement_name,
};

impl Instance<'_> {
    fn remembered(&self) -> Remembered {
        self.spec().remembered.unwrap_or_default()
    }

    /// True if it is observed, and its site has a copy that was being moved or removed.
    fn is_held(&self) -> bool {
        self.remembered().present && self.remembered().held
    }
}

impl Pass<'_> {
    /// Writes down what sites remember beyond their placements.
    pub(super) fn learn(&mut self) {
        let (fleet, name) = (self.fleet, placement_name(self.subject));
        for (site, state) in &fleet.sites {
            let status = state
                .status()
                .filter(|_| state.has_reported && !state.is_lost());
            let Some(&remembered) = status.and_then(|it| it.remembered.get(&name)) else {
                continue;
            };
            let instance = self.instance(site);
            let is_news = instance.map_or(remembered.present, |it| match it.intent() {
                Intent::Observe => remembered.generation > it.spec().generation,
                _ => remembered.generation >= it.spec().generation,
            });
            match instance {
                _ if !is_news => {}
                // The deletion may be as old as the placement, and meant for a guest that is long gone.
                Some(instance) if self.is_deleted() => {
                    let placement = Box::new(instance.placement.clone());
                    self.plan.writes.push(Write::Delete(placement));
                    let message =
                        format!("{site} has had later orders, so nothing is deleted there");
                    self.announce("Superseded", true, message);
                }
                None if self.is_deleted() => {}
                _ => self.observe(site, remembered),
            }
        }
    }

    fn observe(&mut self, site: &str, remembered: Remembered) {
        let order = PlacementSpec {
            generation: remembered.generation,
            revision: remembered.revision,
            remembered: Some(remembered),
            ..PlacementSpec::default()
        };
        self.write(site, order);
    }

    /// Observes one end of a move as a held copy, which starts only when a person asks for that.
    pub(super) fn hold(&mut self, instance: &Instance<'_>) {
        let remembered = Remembered {
            generation: instance.spec().generation,
            revision: instance.spec().revision,
            present: true,
            held: true,
        };
        let order = PlacementSpec {
            generation: remembered.generation,
            remembered: Some(remembered),
            ..instance.order(Intent::Observe)
        };
        self.write(instance.site, order);
    }

    /// True if an instance is observed, and may run again only as the guest's newest copy.
    fn is_spare(&self, instance: &Instance<'_>) -> bool {
        instance.is_held() || instance.remembered().present && self.is_outdated(instance.site)
    }

    /// Observes the source of a move if the guest has run elsewhere since, so that the move is neither called off nor
    /// repeated. A destination that has had later orders, or cannot tell, may have run it without a known count.
    /// Returns false if there is no such move.
    fn abandon_overtaken_move(&mut self) -> bool {
        let may_have_run =
            |it: Instance<'_>| it.intent() == Intent::Observe || it.state.is_lost_unheard();
        let is_overtaken = |source: &Instance<'_>| {
            !self.has_arrived(source)
                && (self.is_outdated(source.site)
                    || self.destination_of(source).is_some_and(may_have_run))
        };
        let Some(source) = self
            .with_intent(Intent::HandOver)
            .into_iter()
            .find(is_overtaken)
        else {
            return false;
        };
        if source.state.takes_orders() {
            self.hold(&source);
        }
        self.plan.watches_all_sites = true;
        let Verdict { reason, message } =
            Verdict::waits_for(source.site, "it was being moved from");
        self.conclude(reason, message);
        true
    }

    /// Ends the observing, or says why not. Returns false if no instance is observed, or has to be.
    pub(super) fn recover(&mut self) -> bool {
        if self.abandon_overtaken_move() {
            return true;
        }
        let mut observed = self.with_intent(Intent::Observe);
        if observed.is_empty() {
            return false;
        }
        self.plan.watches_all_sites = true;
        // The first of the spare copies is the one that starts.
        observed.sort_by_cached_key(|it| (it.state.is_lost(), self.is_outdated(it.site)));
        let annotations = &self.workload.metadata().annotations;
        let is_asked = annotations.contains_key(RESUME_ANNOTATION);
        match self.disagreement(&observed).filter(|_| !is_asked) {
            None => self.resume(&observed),
            Some(what) => self.conclude("Superseded", self.ask_to_resume(&what)),
        }
        true
    }

    /// Tells a person what they have to decide. `what` is the disagreement.
    fn ask_to_resume(&self, what: &str) -> String {
        let (kind, name) = (self.workload.kind().name(), self.subject.name());
        let command = format!(
            "`kubectl annotate {} {name} {RESUME_ANNOTATION}=true`",
            kind.to_lowercase()
        );
        let ends = self.instances.iter();
        let ends = ends.filter(|it| it.is_leaving() || it.is_arriving() || it.is_held());
        let (lost, others): (Vec<&Instance<'_>>, Vec<_>) = ends.partition(|it| it.state.is_lost());
        match (&lost[..], &others[..]) {
            ([Instance { site, .. }], [copy]) if self.count_active() == 0 => format!(
                "it was moving when {site} was lost, and may have run on there: see that site's backups. {command} \
                 starts the stopped copy at {}",
                copy.site
            ),
            _ => format!(
                "the sites have had orders that this API server does not know, so nothing is changed: {what}. Apply \
                 the current manifest, or have this one carried out with {command}"
            ),
        }
    }

    /// The instances that run, or ran until a move that has not reached its destination.
    fn count_active(&self) -> usize {
        let is_active = |it: &&Instance<'_>| match it.intent() {
            Intent::Run => true,
            Intent::BackUp | Intent::HandOver => !self.has_arrived(it),
            Intent::Observe => it.remembered().present && !self.is_spare(it),
            Intent::Expect | Intent::Receive | Intent::Remove => false,
        };
        self.instances.iter().filter(is_active).count()
    }

    /// The first thing that carrying out the manifest would change at a site that is observed.
    fn disagreement(&self, observed: &[Instance<'_>]) -> Option<String> {
        let (active, replicas) = (self.count_active(), self.workload.replicas());
        for instance in observed {
            let (site, remembered) = (instance.site, instance.remembered());
            let is_missed = replicas.map_or_else(|| self.is_selected(instance), |it| active < it);
            let what = match remembered.present {
                _ if instance.state.is_lost() => continue,
                false if is_missed => "it has left",
                false => continue,
                true if remembered.held => "it was being moved or removed at",
                true if self.is_outdated(site) => "it has an older copy at",
                true if !self.is_selected(instance) => "the manifest does not have it at",
                true if remembered.revision != self.workload.revision(site) => {
                    "it has another template at"
                }
                true => continue,
            };
            return Some(format!("{what} {site}"));
        }
        let wanted = replicas.filter(|it| active > *it)?;
        Some(format!("{active} sites have it, and not {wanted}"))
    }

    /// Checks that one of the spare copies is the guest's newest, and that the guest runs nowhere else.
    fn check_spare_copy_may_start(&mut self, missing: usize) -> Result<(), Verdict> {
        self.check_all_have_reported()?;
        let others = Vec::from_iter(self.instances.iter().filter(|it| !it.state.is_lost()));
        // The order of a site that has not reported may be an old one, and a held guest may not have stopped yet.
        let awaited = others
            .iter()
            .find(|it| !it.state.takes_orders() || it.intent() == Intent::Remove);
        if let Some(Instance { site, .. }) = awaited {
            return Err(Verdict::waits_for(site, "it may still be running at"));
        }
        let spare = Vec::from_iter(
            others
                .iter()
                .filter(|it| self.is_spare(it))
                .map(|it| it.site),
        );
        let has_data = others
            .iter()
            .any(|it| !it.placement.status.volumes().is_empty())
            || self
                .workload
                .guest_template()
                .is_some_and(|it| it.volumes().next().is_some());
        // Where it was released from Kubernetes, its volumes are in use.
        let lists_it = |it: &SiteStatus| it.guests.contains_key(self.subject.name());
        let mut copies =
            self.homes(|it| self.has_its_data(it) || it.status().is_some_and(lists_it));
        copies.extend(spare.iter().copied().filter(|_| has_data));
        if self.workload.replicas() != Some(1) && has_data {
            return self.check_spare_replicas_may_start(copies, missing);
        }
        // A lost site would carry the order out if it came back.
        let lost = self
            .instances
            .iter()
            .filter(|it| it.state.is_lost() && self.is_spare(it));
        copies.extend(lost.map(|it| it.site).filter(|it| self.is_outdated(it)));
        copies.sort_unstable();
        self.disregard_outdated(&mut copies);
        self.check_copies(&copies, &spare)
    }

    /// Counts do not show which replica stems from which, so any other copy may be a newer version of a spare one. A
    /// person chooses by `adopt` and the sites that the manifest selects. `copies` are sites with the guest's data.
    fn check_spare_replicas_may_start(
        &self,
        copies: Vec<&str>,
        missing: usize,
    ) -> Result<(), Verdict> {
        let has_data = |it: &&Instance<'_>| match it.intent() {
            Intent::Observe => it.remembered().present,
            intent => intent != Intent::Expect,
        };
        let mut copies = BTreeSet::from_iter(copies);
        copies.extend(self.instances.iter().filter(has_data).map(|it| it.site));
        let chosen = self
            .instances
            .iter()
            .filter(|it| self.is_spare(it) && self.is_selected(it));
        if copies.len() == 1 || self.workload.adopts() && chosen.count() <= missing {
            return Ok(());
        }
        Err(Verdict {
            reason: "Ambiguous",
            message: format!(
                "{} each have volumes or a guest of its name, and a stopped copy may be an old version of another. \
                 Select only the sites whose copies are to run, and set `adopt: true`",
                some_of(&Vec::from_iter(copies))
            ),
        })
    }

    /// True if the manifest says that only the copies at the sites that it selects may start.
    fn chooses_copies(&self) -> bool {
        let has_replicas = self.workload.replicas().is_some_and(|it| it > 1);
        self.insists_on_site() || has_replicas && self.workload.adopts()
    }

    /// Makes observed instances ordinary ones. The later stages then do what the manifest asks, one step at a time.
    fn resume(&mut self, observed: &[Instance<'_>]) {
        let (replicas, active) = (self.workload.replicas(), self.count_active());
        let missing = replicas.map_or(usize::MAX, |it| it.saturating_sub(active));
        let (spare, others): (Vec<&Instance<'_>>, Vec<_>) =
            observed.iter().partition(|it| self.is_spare(it));
        if replicas.is_some()
            && missing > 0
            && !spare.is_empty()
            && let Err(Verdict { reason, message }) = self.check_spare_copy_may_start(missing)
        {
            return self.conclude(reason, message);
        }
        for instance in others {
            let (site, remembered) = (instance.site, instance.remembered());
            if !remembered.present {
                let placement = Box::new(instance.placement.clone());
                self.plan.writes.push(Write::Delete(placement));
            } else if remembered.revision == self.workload.revision(site) {
                self.send(site, self.workload.order(site, Intent::Run));
            } else {
                // It gets its template with its wave of the rollout.
                self.send(site, instance.order(Intent::Run));
            }
        }
        let (mut needed, mut surplus): (Vec<_>, Vec<_>) = spare
            .into_iter()
            .partition(|it| self.is_selected(it) || !self.chooses_copies());
        surplus.extend(needed.split_off(missing.min(needed.len())));
        for instance in &surplus {
            self.remove(instance, Removal::default());
        }
        // A copy starts only once the others are known to have stopped.
        if surplus.is_empty() || replicas.is_none() {
            for instance in needed {
                // The template that is meant for its next site may not suit this one.
                let order = match instance.spec().guest.is_some() && !self.is_selected(&instance) {
                    true => instance.order(Intent::Run),
                    false => self.workload.order(instance.site, Intent::Run),
                };
                self.start(instance.site, order);
            }
        }
        self.conclude("Recovering", "takes over what the sites have".into());
    }
}
