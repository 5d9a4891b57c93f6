//! Chooses the site for a new instance, or says why there is none.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hearth_client::ids::ManagerId;
use hearth_client::words::listed;

use super::plan::{Instance, Pass, Verdict};
use super::room::{Demand, Shortage};
use super::site_state::SiteState;
use crate::resources::Intent;

/// The most sites that a message names for one reason.
const MAX_NAMED_SITES: usize = 3;

/// What keeps a guest from a site that it selects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    Occupied,
    Lost,
    Cordoned,
    OutOfReach,
    NameTaken,
    Storage,
    Slots,
    Memory,
}

impl Obstacle {
    fn text(self) -> &'static str {
        match self {
            Self::Occupied => "it has an instance already",
            Self::Lost => "the site is lost, so choose another",
            Self::Cordoned => "the site is cordoned",
            Self::OutOfReach => "the site is out of reach",
            Self::NameTaken => "another guest has its name (`adopt: true` takes that over)",
            Self::Storage => "too few boards have disk space for its volumes",
            Self::Slots => "the boards run as many guests as they can",
            Self::Memory => "no board has enough free memory",
        }
    }
}

impl From<Shortage> for Obstacle {
    fn from(shortage: Shortage) -> Self {
        match shortage {
            Shortage::Storage => Self::Storage,
            Shortage::Slots => Self::Slots,
            Shortage::Memory => Self::Memory,
        }
    }
}

/// "a, b, c and 4 more".
pub(super) fn some_of(sites: &[&str]) -> String {
    let named = sites.iter().take(MAX_NAMED_SITES).map(ToString::to_string);
    let more = sites.len().saturating_sub(MAX_NAMED_SITES);
    let more = (more > 0).then(|| format!("{more} more"));
    listed(&Vec::from_iter(named.chain(more)), "and")
}

/// The verdict on a guest that these obstacles keep from these sites.
pub(super) fn unplaceable(obstacles: &BTreeMap<Obstacle, Vec<&str>>) -> Verdict {
    let clause =
        |(why, sites): (&Obstacle, &Vec<&str>)| format!("at {} {}", some_of(sites), why.text());
    Verdict {
        reason: "Unplaceable",
        message: Vec::from_iter(obstacles.iter().map(clause)).join("; "),
    }
}

impl<'a> Pass<'a> {
    /// The sites that the workload selects.
    pub(super) fn selected_sites(
        &self,
    ) -> impl Iterator<Item = (&'a str, &'a SiteState)> + use<'a> {
        let (fleet, workload) = (self.fleet, self.workload);
        let all = fleet.sites.iter().map(|it| (it.0.as_str(), it.1));
        all.filter(move |it| workload.selects(fleet, it.0, false))
    }

    /// Checks that a site can take a new instance. One that `moves` there brings its own data.
    pub(super) fn check_site(
        &self,
        site: &str,
        state: &SiteState,
        moves: bool,
    ) -> Result<(), Obstacle> {
        if self.fleet.placement(self.subject, site).is_some() {
            return Err(Obstacle::Occupied);
        }
        let template = self.workload.guest_template();
        if state.is_cordoned() && template.is_some() {
            return Err(match state.is_lost() {
                true => Obstacle::Lost,
                false => Obstacle::Cordoned,
            });
        }
        let status = state.status().filter(|_| state.is_reachable());
        let status = status.ok_or(Obstacle::OutOfReach)?;
        let Some(mut demand) = template.map(Demand::of) else {
            return Ok(());
        };
        if status.guests.contains_key(self.subject.name()) {
            let adopts = self.workload.adopts() && !moves;
            return adopts.then_some(()).ok_or(Obstacle::NameTaken);
        }
        if !moves && self.has_its_data(state) {
            demand.storage_mib = 0;
        }
        Ok(state.room.check(&demand)?)
    }

    /// True if a site has volumes that the guest would get, or the guest that it would adopt.
    pub(super) fn has_its_data(&self, state: &SiteState) -> bool {
        let (Some(template), Some(status)) = (self.workload.guest_template(), state.status())
        else {
            return false;
        };
        let name = self.subject.name();
        let mut written = template.volumes().filter(|it| !it.read_only);
        written.any(|it| status.unused_volumes.contains(&it.volume_name(name)))
            || self.workload.adopts() && status.guests.contains_key(name)
    }

    /// The sites that have no instance of the guest, and of which `has_data` holds.
    pub(super) fn homes(&self, has_data: impl Fn(&SiteState) -> bool) -> Vec<&'a str> {
        let all = self.fleet.sites.iter().map(|it| (it.0.as_str(), it.1));
        let homes = all.filter(|(site, state)| {
            let has_left = |it: Instance<'_>| it.spec().remembered.is_some_and(|it| !it.present);
            !state.is_lost() && self.instance(site).is_none_or(has_left) && has_data(state)
        });
        homes.map(|it| it.0).collect()
    }

    /// The best site for one more instance, or for one that `moves`.
    pub(super) fn choose_site(&self, moves: bool) -> Result<&'a str, Verdict> {
        let mut sites: Vec<_> = self.selected_sites().collect();
        if sites.is_empty() {
            return Err(self.no_matching_site());
        }
        if !moves {
            let homes = self.homes(|it| self.has_its_data(it));
            self.check_copies(&homes, &Vec::from_iter(sites.iter().map(|it| it.0)))?;
            // Anywhere else it would start with empty volumes, while its data lay unused.
            if sites.iter().any(|it| homes.contains(&it.0)) {
                sites.retain(|it| homes.contains(&it.0));
            }
        }
        let mut obstacles = BTreeMap::<_, Vec<_>>::new();
        sites.retain(|(site, state)| {
            let checked = self.check_site(site, state, moves);
            checked
                .map_err(|why| obstacles.entry(why).or_default().push(*site))
                .is_ok()
        });
        let best = sites.into_iter().min_by_key(|(site, state)| {
            let is_reserved = !moves && self.workload.reserved_site() == Some(site);
            (
                !is_reserved,
                self.instances_in_domain(state),
                Reverse(state.room.free_memory_mib()),
            )
        });
        best.map(|it| it.0).ok_or_else(|| unplaceable(&obstacles))
    }

    /// How many instances stay at sites with the same value of the label `spreadBy`. Sites without it come last.
    fn instances_in_domain(&self, state: &SiteState) -> usize {
        let Some(label) = self
            .workload
            .guest()
            .and_then(|it| it.spec.spread_by.as_ref())
        else {
            return 0;
        };
        let domain = |state: &SiteState| state.object.as_ref()?.metadata.labels.get(label).cloned();
        let Some(own) = domain(state) else {
            return usize::MAX;
        };
        let staying = self.instances.iter();
        let staying = staying.filter(|it| it.intent() == Intent::Run && self.is_selected(it));
        staying
            .filter(|it| domain(it.state).as_ref() == Some(&own))
            .count()
    }

    pub(super) fn no_matching_site(&self) -> Verdict {
        let message = match self.workload.guest().map(|it| &it.spec.site) {
            Some(Some(site)) => {
                format!("there is no Site {site}: `kubectl get sites -A` lists them")
            }
            Some(None) => {
                "no Site matches its selector: `kubectl get sites -A --show-labels`".into()
            }
            None => "no site has one of its guests: `kubectl get guests` lists their names".into(),
        };
        Verdict {
            reason: "NoMatchingSite",
            message,
        }
    }

    /// Checks that no site without a placement has the guest by its status. That status may be out of date, or the
    /// placement that another placer has written may not have arrived yet.
    fn check_none_lists_it(&self) -> Result<(), Verdict> {
        let lists_it = |(site, state): &(&String, &SiteState)| {
            let guest = state
                .status()
                .and_then(|it| it.guests.get(self.subject.name()));
            guest.is_some_and(|it| it.manager == ManagerId::Kubernetes)
                && !state.is_lost()
                && self.instance(site).is_none()
        };
        match self.fleet.sites.iter().find(lists_it) {
            None => Ok(()),
            Some((site, _)) => Err(Verdict::waits_for(site, "it was last reported at")),
        }
    }

    /// Checks that no site can have the guest unknown to the placer. A site that could get the guest is waited for
    /// until it reports, and any other for as long as one that is well may take.
    pub(super) fn check_all_have_reported(&mut self) -> Result<(), Verdict> {
        if self.workload.allows_duplicates() {
            return Ok(());
        }
        self.check_none_lists_it()?;
        let (fleet, mut awaited) = (self.fleet, Vec::new());
        for (site, state) in fleet.sites.iter().filter(|it| !it.1.takes_orders()) {
            let could_get_it = !state.is_cordoned() && self.workload.selects(fleet, site, false);
            if could_get_it || !self.has_passed(state.first_sign + state.patience()) {
                awaited.push(site.as_str());
            }
        }
        if awaited.is_empty() {
            return Ok(());
        }
        Err(Verdict {
            reason: "WaitingForSites",
            message: format!(
                "no report from {} since the placer started, and the guest may be running there. If you know that it \
                 is not, give the Site `cordoned: true`",
                some_of(&awaited)
            ),
        })
    }
}
