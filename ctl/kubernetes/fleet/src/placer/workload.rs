//! What the placer asks of a guest or a service. A service is like a guest for every site that has one of its back
//! ends.

use hearth_client::managed::{GuestTemplate, ServiceTemplate, Subject};

use super::fleet::Fleet;
use crate::resources::{
    AnyObject, DeletePolicy, Guest, GuestService, Intent, Kind, Metadata, PlacementSpec,
    RESERVED_ANNOTATION, Rollout, WorkloadStatus, revision,
};

#[derive(Clone, Copy)]
pub enum Workload<'a> {
    Guest(&'a Guest),
    Service(&'a GuestService),
}

impl<'a> Workload<'a> {
    pub fn of(fleet: &'a Fleet, subject: &Subject) -> Option<Self> {
        match subject {
            Subject::Guest(name) => fleet.guests.get(name).map(Self::Guest),
            Subject::Service(name) => fleet.services.get(name).map(Self::Service),
        }
    }

    pub fn kind(self) -> Kind {
        match self {
            Self::Guest(_) => Kind::Guest,
            Self::Service(_) => Kind::GuestService,
        }
    }

    pub fn metadata(self) -> &'a Metadata {
        match self {
            Self::Guest(it) => &it.metadata,
            Self::Service(it) => &it.metadata,
        }
    }

    pub fn status(self) -> &'a WorkloadStatus {
        match self {
            Self::Guest(it) => &it.status,
            Self::Service(it) => &it.status,
        }
    }

    pub fn with_status(self, status: WorkloadStatus) -> AnyObject {
        match self {
            Self::Guest(it) => AnyObject::Guest(Box::new(Guest {
                status,
                ..it.clone()
            })),
            Self::Service(it) => AnyObject::GuestService(Box::new(GuestService {
                status,
                ..it.clone()
            })),
        }
    }

    pub fn guest(self) -> Option<&'a Guest> {
        match self {
            Self::Guest(it) => Some(it),
            Self::Service(_) => None,
        }
    }

    pub fn guest_template(self) -> Option<&'a GuestTemplate> {
        self.guest().map(|it| &it.spec.template)
    }

    /// How many sites are to have it; `None` for all that it selects.
    pub fn replicas(self) -> Option<usize> {
        let spec = self
            .guest()
            .map(|it| &it.spec)
            .filter(|it| !it.every_site)?;
        Some(spec.replicas.unwrap_or(1).into())
    }

    pub fn allows_duplicates(self) -> bool {
        self.guest().is_some_and(|it| it.spec.allow_duplicates)
    }

    /// The site that a placer has chosen last.
    pub fn reserved_site(self) -> Option<&'a str> {
        let site = self.metadata().annotations.get(RESERVED_ANNOTATION);
        site.map(String::as_str)
    }

    pub fn adopts(self) -> bool {
        match self {
            Self::Guest(it) => it.spec.adopt,
            Self::Service(it) => it.spec.adopt,
        }
    }

    pub fn on_delete(self) -> DeletePolicy {
        let named = self.guest().and_then(|it| it.spec.on_delete);
        named.unwrap_or_default()
    }

    pub fn rollout(self) -> Rollout {
        match self {
            Self::Guest(it) => it.spec.rollout,
            Self::Service(it) => it.spec.rollout,
        }
        .unwrap_or_default()
    }

    fn service_template(self, site: &str) -> Option<ServiceTemplate> {
        let Self::Service(GuestService { spec, .. }) = self else {
            return None;
        };
        let mut template = spec.template.clone();
        template.address = *spec.site_addresses.get(site).unwrap_or(&template.address);
        Some(template)
    }

    /// The digest of its template at that site.
    pub fn revision(self, site: &str) -> u32 {
        match self {
            Self::Guest(it) => revision(&it.spec.template),
            Self::Service(_) => revision(&self.service_template(site)),
        }
    }

    /// An order with its present template, and without a generation.
    pub fn order(self, site: &str, intent: Intent) -> PlacementSpec {
        PlacementSpec {
            intent,
            revision: self.revision(site),
            guest: self.guest_template().cloned(),
            service: self.service_template(site),
            adopt: self.adopts(),
            ..PlacementSpec::default()
        }
    }

    /// True if that site may have it. An instance that `is_there` stays in doubtful cases, such as a missing `Site`.
    pub fn selects(self, fleet: &Fleet, site: &str, is_there: bool) -> bool {
        let Some(object) = fleet.sites.get(site).and_then(|it| it.object.as_ref()) else {
            return is_there;
        };
        match self {
            _ if object.spec.lost && self.replicas().is_none() => false,
            Self::Guest(Guest { spec, .. }) => match (&spec.site, &spec.site_selector) {
                (Some(name), _) => name == site,
                (None, Some(selector)) => selector.matches(&object.metadata.labels),
                (None, None) => spec.every_site,
            },
            Self::Service(service) => service.spec.template.guests.iter().any(|name| {
                match fleet.placement(&Subject::Guest(name.clone()), site) {
                    Some(placement) => is_there || placement.status.guest.is_some(),
                    None => is_there && object.status.remembered.contains_key(name),
                }
            }),
        }
    }
}
