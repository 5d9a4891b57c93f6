//! Decides which copy of a guest's volumes may start.
//!
//! A single guest gets a higher move count whenever it is allowed to run in a new place, and each site keeps the count
//! with which it last ran there. A copy with a lower count than one that is known is out of date. Where counts are
//! missing or equal, a copy starts only if there is no other.

use hearth_client::ids::ManagerId;

use super::choice::some_of;
use super::plan::{Instance, Pass, Verdict};
use super::site_state::SiteState;
use crate::resources::{Intent, PlacementSpec, SiteStatus};

impl<'a> Pass<'a> {
    /// True for a single guest with volumes. Replicas have different data, so none of them outdates another.
    fn counts_moves(&self) -> bool {
        let template = self.workload.guest_template();
        self.workload.replicas() == Some(1)
            && template.is_some_and(|it| it.volumes().next().is_some())
    }

    /// The move count at a site, by its order or its status; `None` if it has none.
    fn moves_at(&self, site: &str) -> Option<u32> {
        let ordered = self
            .fleet
            .placement(self.subject, site)
            .and_then(|it| it.spec.moves);
        let status = self.fleet.sites.get(site).and_then(SiteState::status);
        let key = SiteStatus::moves_key(self.subject.key());
        ordered.max(status.and_then(|it| it.moves.get(&key).copied()))
    }

    /// The highest move count that is known, and its site. An old status or a lost site's still proves that much.
    fn highest_moves(&self) -> Option<(u32, &'a str)> {
        let sites = self.fleet.sites.keys();
        sites
            .filter_map(|it| Some((self.moves_at(it)?, it.as_str())))
            .max()
    }

    /// The move count for an instance that runs. One that has none gets it here, before it leaves a copy behind.
    pub(super) fn present_moves(&self) -> Option<u32> {
        let highest = self.highest_moves().map(|it| it.0);
        highest.or(self.counts_moves().then_some(1))
    }

    /// The move count for an instance that is about to be allowed to run.
    pub(super) fn next_moves(&self) -> Option<u32> {
        let step = u32::from(self.counts_moves());
        let raised = self.highest_moves().map(|it| it.0.saturating_add(step));
        raised.or(self.counts_moves().then_some(1))
    }

    /// Allows the guest to run at a site where it could not, and so outdates its other copies.
    pub(super) fn start(&mut self, site: &str, order: PlacementSpec) {
        let moves = self.next_moves();
        self.send(site, PlacementSpec { moves, ..order });
    }

    /// The site where the guest has run since it last did at `site`, if the counts show one.
    fn later_site(&self, site: &str) -> Option<&'a str> {
        let own = self.moves_at(site).filter(|_| self.counts_moves())?;
        self.highest_moves().filter(|it| it.0 > own).map(|it| it.1)
    }

    /// True if the copy at that site has a lower move count than one that is known.
    pub(super) fn is_outdated(&self, site: &str) -> bool {
        self.later_site(site).is_some()
    }

    /// A site that could not be heard when this instance started may return with a higher count. Their data have then
    /// diverged, and equal counts leave the choice between them to a person.
    pub(super) fn catch_up(&mut self, instance: &Instance<'_>) {
        if instance.state.is_reachable()
            && instance.placement.is_up()
            && self.is_outdated(instance.site)
        {
            let order = PlacementSpec {
                moves: self.present_moves(),
                ..instance.order(Intent::Run)
            };
            self.send(instance.site, order);
        }
    }

    /// True if the manifest says that what its site has counts, whatever other sites have. A lost one has nothing.
    pub(super) fn insists_on_site(&self) -> bool {
        let spec = self.workload.guest().map(|it| &it.spec);
        let site = spec.filter(|it| it.adopt).and_then(|it| it.site.as_ref());
        site.is_some_and(|it| !self.fleet.sites.get(it).is_some_and(SiteState::is_lost))
    }

    /// True if somebody else manages a guest of that name there. Its data may have come from anywhere.
    fn has_foreign_guest(&self, site: &str) -> bool {
        let status = self.fleet.sites.get(site).and_then(SiteState::status);
        let guest = status.and_then(|it| it.guests.get(self.subject.name()));
        guest.is_some_and(|it| it.manager != ManagerId::Kubernetes)
    }

    /// Leaves out the copies that are out of date, if another has the highest count. Beside a copy without a count, one
    /// that is out of date may still be the better of the two.
    pub(super) fn disregard_outdated(&self, copies: &mut Vec<&'a str>) {
        let is_newest = |it: &&str| self.moves_at(it).is_some() && !self.is_outdated(it);
        if copies.iter().any(is_newest) {
            copies.retain(|it| !self.is_outdated(it) || self.has_foreign_guest(it));
        }
    }

    /// Requires that at most one site has a copy, that it is not out of date, and that it is among `sites`. Replicas,
    /// and a guest whose manifest insists on its site, may start from any copy.
    pub(super) fn check_copies(&self, copies: &[&str], sites: &[&str]) -> Result<(), Verdict> {
        if self.workload.replicas() != Some(1) || self.insists_on_site() {
            return Ok(());
        }
        let (reason, what) = match *copies {
            [] => return Ok(()),
            [site] => match self.later_site(site) {
                Some(later) => (
                    "DataElsewhere",
                    format!("its copy at {site} is out of date, since it has run at {later} later"),
                ),
                None if sites.contains(&site) => return Ok(()),
                None => (
                    "DataElsewhere",
                    format!("{site} has volumes or a guest of its name, which may be the newest"),
                ),
            },
            _ => (
                "Ambiguous",
                format!(
                    "{} each have volumes or a guest of its name",
                    some_of(copies)
                ),
            ),
        };
        let message = format!(
            "{what}. Remove what is out of date, or name the right `site` with `adopt: true`, and move it from there"
        );
        Err(Verdict { reason, message })
    }
}
