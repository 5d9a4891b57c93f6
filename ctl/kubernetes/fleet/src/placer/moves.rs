//! Carries a guest from one site to another. Each order follows the completion of the one before:
//!
//! | the source | the destination |
//! |---|---|
//! | `BackUp`, while it runs | |
//! | | `Expect`, so that a refusal comes while it still runs |
//! | `HandOver` | |
//! | | `Receive`, and then `Run` |
//! | | `Run` with a backup, once it is up |
//! | `Remove`, once it has stayed up for a while | |
//!
//! Until `Run` is written the destination cannot have started it, so the move can be called off.

use std::collections::BTreeSet;

use hearth_client::managed::GuestTemplate;

use super::choice::some_of;
use super::plan::{Instance, Pass, Verdict};
use crate::resources::{Intent, PlacementSpec, RESUME_ANNOTATION, Removal};

const BACKUP_FAILS: &str = "it has started, and the old copy stays until its backup at the new site succeeds, or the \
                            guest is annotated with `hearth.internal/resume=true`";

impl<'a> Pass<'a> {
    /// Begins to move one of the instances whose sites are no longer selected.
    pub(super) fn begin_move(&mut self, misplaced: &[Instance<'_>]) {
        let Some(source) = misplaced.iter().find(|it| it.state.is_reachable()) else {
            let sites = some_of(&Vec::from_iter(misplaced.iter().map(|it| it.site)));
            self.unplaced = Some(Verdict {
                reason: "WaitingForSites",
                message: format!("it cannot leave {sites}, where it may still be running"),
            });
            return;
        };
        match self
            .check_volumes_can_move(source)
            .and_then(|()| self.choose_site(true))
        {
            Ok(destination) => {
                self.order_source(source, Intent::BackUp, destination);
                let message = format!("moves from {} to {destination}", source.site);
                self.announce("Moving", false, message);
            }
            Err(Verdict { reason, message }) => {
                let message = format!("it stays at {}: {message}", source.site);
                self.unplaced = Some(Verdict { reason, message });
            }
        }
    }

    /// Checks for the changes of volumes that the new site would refuse only when the guest is down already.
    fn check_volumes_can_move(&self, source: &Instance<'_>) -> Result<(), Verdict> {
        let Some(template) = self.workload.guest_template() else {
            return Ok(());
        };
        let name = self.subject.name();
        let volumes =
            |it: &GuestTemplate| BTreeSet::from_iter(it.volumes().map(|it| it.volume_name(name)));
        let copies = |it: &GuestTemplate| it.volumes().map(|it| it.copies.unwrap_or(1)).max();
        let old = source.spec().guest.as_ref().unwrap_or(template);
        let (had, wanted) = (volumes(old), volumes(template));
        let is_exchange = !had.is_subset(&wanted) && !wanted.is_subset(&had);
        match is_exchange || !wanted.is_empty() && copies(template) < copies(old) {
            false => Ok(()),
            true => Err(Verdict {
                reason: "Unplaceable",
                message: "it cannot get other volumes or fewer copies while it moves".into(),
            }),
        }
    }

    pub(super) fn destination_of(&self, source: &Instance<'_>) -> Option<Instance<'a>> {
        self.instance(source.spec().destination.as_ref()?)
    }

    /// True for the source of a move whose destination may have started the guest.
    pub(super) fn has_arrived(&self, source: &Instance<'_>) -> bool {
        let has_started = |it: Instance<'_>| match it.spec().remembered {
            Some(remembered) => remembered.is_active(),
            None => it.intent() == Intent::Run,
        };
        source.is_leaving() && self.destination_of(source).is_some_and(has_started)
    }

    /// Takes the next step of a move. Returns false if none is in flight.
    pub(super) fn advance_move(&mut self) -> bool {
        let Some(source) = self.instances.iter().copied().find(Instance::is_leaving) else {
            // A placer that had lost its Lease has begun this, or the source was given up.
            let strays = self.instances.iter().copied().filter(Instance::is_arriving);
            for stray in Vec::from_iter(strays) {
                self.remove(&stray, Removal::default());
            }
            return !self.plan.writes.is_empty();
        };
        self.plan.watches_all_sites = true;
        let to = source.spec().destination.as_deref().unwrap_or_default();
        let destination = self.destination_of(&source);
        let stage = match destination {
            Some(destination) if self.has_arrived(&source) => self.complete(&source, &destination),
            _ if self.is_given_up(&source) => {
                self.remove(&source, Removal::default());
                "the old site is given up"
            }
            _ if !source.state.takes_orders() => "the old site has not reported",
            _ if self.is_called_off(&source, to, destination) => {
                self.call_off(&source, destination)
            }
            _ => self.proceed(&source, to, destination),
        };
        let busy = [Some(source), destination].into_iter().flatten();
        let mut details = busy.filter(|it| {
            !it.placement.is_done() || it.intent() == Intent::Run || it.state.is_unreachable()
        });
        let detail = details
            .next()
            .map(|it| format!("; at {}: {}", it.site, it.describe().why));
        let message = format!(
            "moves from {} to {to}: {stage}{}",
            source.site,
            detail.unwrap_or_default()
        );
        self.conclude("Moving", message);
        true
    }

    fn is_called_off(
        &self,
        source: &Instance<'_>,
        to: &str,
        destination: Option<Instance<'_>>,
    ) -> bool {
        let is_wanted = self.fleet.sites.get(to).is_some_and(|it| !it.is_cordoned())
            && self.workload.selects(self.fleet, to, destination.is_some());
        let running = self.with_intent(Intent::Run).len();
        let is_needed = self.workload.replicas().is_some_and(|it| running < it);
        // The destination of a guest whose old site is lost has the only copy that can still run.
        let can_stay = self.is_selected(source) && !source.state.is_lost();
        can_stay || !is_wanted || !is_needed || destination.is_some_and(|it| !it.is_arriving())
    }

    /// The destination's order is replaced first. That write fails if another placer has written `Run` meanwhile.
    fn call_off(
        &mut self,
        source: &Instance<'_>,
        destination: Option<Instance<'_>>,
    ) -> &'static str {
        if let Some(destination) = destination.filter(Instance::is_arriving) {
            // They are a copy of what the source has.
            let volumes = destination.placement.status.volumes().to_vec();
            let removal = Removal {
                volumes: Vec::from_iter(
                    volumes.into_iter().filter(|_| source.state.is_reachable()),
                ),
                left_by_move: true,
                ..Removal::default()
            };
            if !self.remove(&destination, removal) {
                return "it is called off as soon as the new site reports";
            }
        }
        let order = source.order(Intent::Run);
        let is_alone = self.with_intent(Intent::Run).is_empty();
        // The destination may keep the volumes that it has received, which a higher count outdates.
        if source.intent() == Intent::HandOver && is_alone && !source.state.is_lost() {
            self.start(source.site, order);
        } else {
            self.send(source.site, order);
        }
        let message = format!("the move is called off, and it stays at {}", source.site);
        self.announce("MoveCalledOff", false, message);
        "it is called off"
    }

    fn proceed(
        &mut self,
        source: &Instance<'_>,
        to: &str,
        destination: Option<Instance<'_>>,
    ) -> &'static str {
        let is_source_done = source.placement.is_done();
        let arrival = |intent| PlacementSpec {
            backup: source.placement.status.backup.clone(),
            moves: source.spec().moves.filter(|_| intent == Intent::Receive),
            adopt: false,
            ..self.workload.order(to, intent)
        };
        let (expect, receive) = (arrival(Intent::Expect), arrival(Intent::Receive));
        let Some(destination) = destination else {
            if is_source_done {
                self.send(to, expect);
            }
            return "it is backed up while it runs";
        };
        let is_done = destination.placement.is_done() && destination.state.is_reachable();
        // A template that the new site has refused may have been corrected.
        if destination.placement.problem().is_some()
            && destination.spec().revision != expect.revision
        {
            let is_expected = destination.intent() == Intent::Expect;
            self.send(to, if is_expected { expect } else { receive });
            return "the new site gets the changed template";
        }
        match (source.intent(), destination.intent()) {
            (Intent::BackUp, _) => {
                if is_source_done && is_done && source.state.is_reachable() {
                    self.order_source(source, Intent::HandOver, to);
                }
                "the new site checks that it can take it"
            }
            (_, Intent::Expect) => {
                if is_source_done {
                    self.send(to, receive);
                }
                "it is shut down, and backed up once more"
            }
            _ => {
                match is_source_done && is_done {
                    // It cannot tell whether this move was called off, and the guest has run on.
                    true if source.state.is_lost_unheard() => self.hold(&destination),
                    true => self.start(to, self.workload.order(to, Intent::Run)),
                    false => {}
                }
                "it is restored at the new site"
            }
        }
    }

    /// Has the guest backed up at its new site, and then removes the old copy. Its volumes go only if the guest is up
    /// with their contents, and has that backup.
    fn complete(&mut self, source: &Instance<'_>, destination: &Instance<'_>) -> &'static str {
        let backup = source.placement.status.backup.clone();
        let is_ordered = destination.spec().backup.is_some();
        let lacks_backup = backup.is_some() && !(is_ordered && destination.placement.is_done());
        let has_failed = is_ordered && destination.placement.problem().is_some();
        let annotations = &self.workload.metadata().annotations;
        let is_waived = has_failed && annotations.contains_key(RESUME_ANNOTATION);
        let is_unwanted = !self.is_selected(destination) || self.workload.replicas() == Some(0);
        let up_since = destination
            .up_since
            .filter(|_| destination.state.is_reachable());
        let settle = self.settle_time();
        if !lacks_backup && up_since.is_some_and(|it| self.has_passed(it + settle)) {
            let arrived = destination.placement.status.volumes();
            let mut volumes = source.placement.status.volumes().to_vec();
            volumes.retain(|old| arrived.iter().any(|it| it.name == old.name));
            let removal = Removal {
                volumes,
                left_by_move: true,
                ..Removal::default()
            };
            if self.remove(source, removal) {
                let message = format!("moved from {} to {}", source.site, destination.site);
                self.announce("Moved", false, message);
            }
        } else if is_unwanted {
            self.remove(source, Removal::default());
        } else if is_waived {
            self.end_without_backup(source, destination);
        } else if lacks_backup && up_since.is_some() {
            let order = destination.order(Intent::Run);
            self.send(destination.site, PlacementSpec { backup, ..order });
        }
        match is_ordered && lacks_backup {
            true if has_failed => BACKUP_FAILS,
            true => "it has started, and is backed up at the new site",
            false => "the old copy stays until the new one has been up for a while",
        }
    }

    /// Withdraws the order for a backup, and removes the old copy without its volumes.
    fn end_without_backup(&mut self, source: &Instance<'_>, destination: &Instance<'_>) {
        if source.state.takes_orders()
            && self.send(destination.site, destination.order(Intent::Run))
        {
            self.remove(source, Removal::default());
            let (from, to) = (source.site, destination.site);
            let message = format!(
                "moved from {from} to {to} without a backup there, so {from} keeps its volumes"
            );
            self.announce("Moved", true, message);
        }
    }

    fn order_source(&mut self, source: &Instance<'_>, intent: Intent, destination: &str) {
        let order = PlacementSpec {
            destination: Some(destination.into()),
            moves: self.present_moves(),
            ..source.order(intent)
        };
        self.send(source.site, order);
    }
}
