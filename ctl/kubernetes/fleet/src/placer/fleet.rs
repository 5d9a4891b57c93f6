//! All objects of a fleet, as the placer has last seen them.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_client::managed::Subject;

use super::room::{Demand, Room};
use super::site_state::SiteState;
use crate::resources::{Guest, GuestService, Intent, Placement};

/// How a placer is set up.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The namespace of the guests and services. Those of the sites begin with it.
    pub namespace: String,
    /// How long a site must be out of reach before its guests that allow duplicates are replaced.
    pub replace_after: Duration,
}

/// A placement, and since when it has been up without a restart.
#[derive(Clone, Debug)]
pub(super) struct Placed {
    pub object: Placement,
    pub up_since: Option<Duration>,
}

/// The sites, guests, services and placements.
#[derive(Clone, Debug)]
pub struct Fleet {
    pub(super) settings: Settings,
    pub(super) sites: BTreeMap<String, SiteState>,
    pub(super) guests: BTreeMap<String, Guest>,
    pub(super) services: BTreeMap<String, GuestService>,
    /// By guest or service, and then by site.
    pub(super) placements: BTreeMap<Subject, BTreeMap<String, Placed>>,
}

impl Fleet {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            sites: BTreeMap::new(),
            guests: BTreeMap::new(),
            services: BTreeMap::new(),
            placements: BTreeMap::new(),
        }
    }

    pub(super) fn placement(&self, subject: &Subject, site: &str) -> Option<&Placement> {
        Some(&self.placements.get(subject)?.get(site)?.object)
    }

    /// A site's state, which begins now if the site is new.
    pub(super) fn site_mut(&mut self, name: &str, now: Duration) -> &mut SiteState {
        self.sites.entry(name.into()).or_insert_with(|| SiteState {
            first_sign: now,
            last_sign: now,
            ..SiteState::default()
        })
    }

    /// Stores a placement, unless a later state of it is known.
    pub(super) fn put_placement(&mut self, site: &str, object: Placement, now: Duration) {
        let subject = object.subject();
        let state = self.site_mut(site, now);
        state.generation = state.generation.max(object.spec.generation);
        state.subjects.insert(subject.clone());
        let all = self.placements.entry(subject).or_default();
        let known = all.get(site);
        if known.is_some_and(|it| object.metadata.is_older_than(&it.object.metadata)) {
            return;
        }
        let life = |it: &Placement| {
            (
                it.spec.generation,
                it.status.guest.as_ref().map(|it| it.epoch),
            )
        };
        let unchanged = known.filter(|it| life(&it.object) == life(&object));
        let up_since = unchanged.and_then(|it| it.up_since).unwrap_or(now);
        let up_since = object.is_up().then_some(up_since);
        all.insert(site.into(), Placed { object, up_since });
    }

    pub(super) fn remove_placement(&mut self, site: &str, subject: &Subject) {
        if let Some(all) = self.placements.get_mut(subject) {
            all.remove(site);
            if all.is_empty() {
                self.placements.remove(subject);
            }
        }
        if let Some(state) = self.sites.get_mut(site) {
            state.subjects.remove(subject);
        }
    }

    /// Takes from a site's free room what its placements ask for and its status does not show yet.
    pub(super) fn update_room(&mut self, site: &str) {
        let Some((state, status)) = self.sites.get(site).and_then(|it| Some((it, it.status()?)))
        else {
            return;
        };
        let mut room = Room::of(status);
        for subject in &state.subjects {
            let spec = self.placement(subject, site).map(|it| &it.spec);
            let coming = spec
                .filter(|it| matches!(it.intent, Intent::Run | Intent::Expect | Intent::Receive));
            let Some(mut demand) = coming.and_then(|it| it.guest.as_ref()).map(Demand::of) else {
                continue;
            };
            if let Some(present) = status.guests.get(subject.name()) {
                demand.copies = 0;
                demand.memory_boards *= usize::from(present.board.is_none());
            }
            room.take(&demand);
        }
        self.sites
            .entry(site.into())
            .and_modify(|it| it.room = room);
    }
}
