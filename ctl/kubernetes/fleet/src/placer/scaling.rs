//! Adds and removes instances until the right sites have one, and begins a move where that keeps a guest's data.

use std::collections::BTreeMap;

use super::choice::{Obstacle, some_of, unplaceable};
use super::plan::{Instance, Pass, Verdict};
use super::site_state::SiteState;
use crate::resources::{Intent, PlacementSpec, RESERVED_ANNOTATION, Removal};

impl Pass<'_> {
    pub(super) fn scale(&mut self) {
        match self.workload.replicas() {
            Some(replicas) => self.scale_to(replicas),
            None => self.cover_all_sites(),
        }
    }

    fn cover_all_sites(&mut self) {
        for instance in self.with_intent(Intent::Run) {
            if !self.is_selected(&instance) {
                self.scale_down(&instance);
            }
        }
        let (mut obstacles, moves) = (BTreeMap::<_, Vec<_>>::new(), self.next_moves());
        for (site, state) in self.selected_sites() {
            match self.check_site(site, state, false) {
                Ok(()) => {
                    let order = self.workload.order(site, Intent::Run);
                    self.send(site, PlacementSpec { moves, ..order });
                }
                Err(Obstacle::Occupied | Obstacle::Lost | Obstacle::Cordoned) => {}
                Err(why) => obstacles.entry(why).or_default().push(site),
            }
        }
        if !obstacles.is_empty() {
            self.unplaced = Some(unplaceable(&obstacles));
        } else if self.instances.is_empty() && self.plan.writes.is_empty() {
            self.unplaced = Some(self.no_matching_site());
        }
    }

    fn scale_to(&mut self, replicas: usize) {
        let running = self.with_intent(Intent::Run).into_iter();
        let (given_up, mut kept): (Vec<_>, Vec<_>) = running.partition(|it| self.is_given_up(it));
        if kept.len() < replicas {
            return self.scale_up(replicas - kept.len());
        }
        // Of those that are selected, the ones that are up stay.
        kept.sort_by_key(|it| {
            (
                !self.is_selected(it),
                it.state.is_unreachable(),
                !it.placement.is_up(),
            )
        });
        for instance in kept.split_off(replicas).iter().chain(&given_up) {
            self.scale_down(instance);
        }
        if let [only] = &kept[..]
            && self.plan.writes.is_empty()
        {
            self.catch_up(only);
        }
        kept.retain(|it| !self.is_selected(it));
        if self.plan.writes.is_empty() && !kept.is_empty() {
            self.begin_move(&kept);
        }
    }

    fn scale_down(&mut self, instance: &Instance<'_>) {
        if self.remove(instance, Removal::default()) {
            let kept = match instance.placement.status.volumes() {
                [] => "",
                _ => ", which keeps its volumes",
            };
            self.announce(
                "Removed",
                false,
                format!("removed from {}{kept}", instance.site),
            );
        } else {
            let message = format!(
                "is to be removed from {}, which has not reported",
                instance.site
            );
            self.conclude("Removing", message);
        }
    }

    /// Adds one of the `missing` instances. Two placers agree on its site, since its reservation is written first.
    fn scale_up(&mut self, missing: usize) {
        let mut leaving = self.with_intent(Intent::Remove);
        leaving.retain(|it| !self.is_given_up(it));
        let chosen = match leaving.len() < missing {
            true => self.check_all_have_reported(),
            false => Err(Verdict {
                reason: "WaitingForSites",
                message: format!(
                    "it may still be running at {}",
                    some_of(&Vec::from_iter(leaving.iter().map(|it| it.site)))
                ),
            }),
        };
        let chosen = chosen
            .and_then(|()| self.choose_site(false))
            .and_then(|site| match self.workload.reserved_site() == Some(site) {
                true => Ok(site),
                false => self.revoke_reservation().map(|()| site),
            });
        match chosen {
            Ok(site) => {
                let annotations = &mut self.edit_metadata().annotations;
                annotations.insert(RESERVED_ANNOTATION.into(), site.into());
                self.start(site, self.workload.order(site, Intent::Run));
                // The status tells of a guest's first site, and an event would add a fifth to what it costs.
                if !self.instances.is_empty() {
                    self.announce("Placed", false, format!("placed at {site}"));
                }
            }
            Err(verdict) => self.unplaced = Some(verdict),
        }
    }

    /// Checks that no placer has reserved a site without creating its placement yet. Otherwise that site is ordered to
    /// remove the guest, so that it refuses the placement if a paused placer still creates it.
    pub(super) fn revoke_reservation(&mut self) -> Result<(), Verdict> {
        let name = self.subject.name();
        // A site that has the guest has had its order, and a restored store must not remove it.
        let may_get_it = |site: &&str| {
            let state = self.fleet.sites.get(*site).filter(|it| !it.is_lost());
            let status = state.and_then(SiteState::status);
            self.instance(site).is_none() && status.is_some_and(|it| !it.guests.contains_key(name))
        };
        let Some(site) = self.workload.reserved_site().filter(may_get_it) else {
            return Ok(());
        };
        let order = PlacementSpec {
            removal: Some(Removal::default()),
            ..self.workload.order(site, Intent::Remove)
        };
        self.send(site, order);
        Err(Verdict {
            reason: "WaitingForSites",
            message: format!(
                "{site} was chosen for it, and has to confirm that it does not have it"
            ),
        })
    }
}
