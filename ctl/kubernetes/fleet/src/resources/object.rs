//! What all objects have in common.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Guest, GuestService, Placement, Site};

/// The API group. Its domain is one that nobody can own.
pub const GROUP: &str = "hearth.internal";
/// The API version.
pub const VERSION: &str = "v1alpha1";
/// Keeps an object until the sites have done what its deletion asks for.
pub const FINALIZER: &str = "hearth.internal/placements";
/// On a guest: the site that the placer has chosen last. It is written before the placement, so two placers agree.
pub const RESERVED_ANNOTATION: &str = "hearth.internal/reserved-site";
/// Asks the placer to carry a manifest out although a site has had later orders. The placer removes it again.
pub const RESUME_ANNOTATION: &str = "hearth.internal/resume";

/// The namespace of a site in the fleet whose guests are in the namespace `fleet`.
pub fn site_namespace(fleet: &str, site: &str) -> String {
    format!("{fleet}-site-{site}")
}

/// The inverse of [`site_namespace`].
pub fn site_of_namespace<'a>(fleet: &str, namespace: &'a str) -> Option<&'a str> {
    namespace.strip_prefix(fleet)?.strip_prefix("-site-")
}

/// The kinds of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A [`Site`].
    Site,
    /// A [`Guest`].
    Guest,
    /// A [`GuestService`].
    GuestService,
    /// A [`Placement`].
    Placement,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Site, Self::Guest, Self::GuestService, Self::Placement];

    /// Its name in a manifest.
    pub fn name(self) -> &'static str {
        match self {
            Self::Site => "Site",
            Self::Guest => "Guest",
            Self::GuestService => "GuestService",
            Self::Placement => "Placement",
        }
    }

    /// Its name in a URL.
    pub fn plural(self) -> String {
        format!("{}s", self.name().to_lowercase())
    }
}

/// The part of an object's metadata that the controllers use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// What tells it from another that has had its name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// A number that rises with every change of the object.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    /// Counts the changes of its spec. It has nothing to do with a placement's generation.
    #[serde(skip_serializing)]
    pub generation: i64,
    /// Its labels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Its annotations.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Who has yet to agree to its deletion.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub finalizers: Vec<String>,
    /// When its deletion was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_timestamp: Option<String>,
}

impl Metadata {
    /// True if this is an earlier state than `other`. A watch delivers those after the answer to a controller's write.
    pub fn is_older_than(&self, other: &Self) -> bool {
        let number = |it: &Self| it.resource_version.parse::<u64>().ok();
        number(self).zip(number(other)).is_some_and(|(a, b)| a < b)
    }
}

/// An object: what is asked for, and how far that is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Object<Spec, Status> {
    /// Its name and more.
    pub metadata: Metadata,
    /// What is asked for.
    pub spec: Spec,
    /// How far that is.
    pub status: Status,
}

impl<Spec: DeserializeOwned, Status: DeserializeOwned + Default> Object<Spec, Status> {
    /// A site can write anything into a status, and must not make the object unreadable.
    fn parse(json: &Value) -> serde_json::Result<Self> {
        let no_keys = Value::Object(serde_json::Map::new());
        Ok(Self {
            metadata: Metadata::deserialize(&json["metadata"])?,
            spec: Spec::deserialize(json.get("spec").unwrap_or(&no_keys))?,
            status: Status::deserialize(&json["status"]).unwrap_or_default(),
        })
    }
}

/// An object of any kind.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum AnyObject {
    /// A site.
    Site(Box<Site>),
    /// A guest.
    Guest(Box<Guest>),
    /// A service.
    GuestService(Box<GuestService>),
    /// A placement.
    Placement(Box<Placement>),
}

impl AnyObject {
    /// Reads an object as the API server has it. A status that cannot be read counts as empty.
    ///
    /// # Errors
    /// Its spec cannot be read, which its schema should have prevented.
    pub fn parse(kind: Kind, json: &Value) -> serde_json::Result<Self> {
        Ok(match kind {
            Kind::Site => Self::Site(Object::parse(json)?.into()),
            Kind::Guest => Self::Guest(Object::parse(json)?.into()),
            Kind::GuestService => Self::GuestService(Object::parse(json)?.into()),
            Kind::Placement => Self::Placement(Object::parse(json)?.into()),
        })
    }

    /// Its kind.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Site(_) => Kind::Site,
            Self::Guest(_) => Kind::Guest,
            Self::GuestService(_) => Kind::GuestService,
            Self::Placement(_) => Kind::Placement,
        }
    }

    /// Its metadata.
    pub fn metadata(&self) -> &Metadata {
        match self {
            Self::Site(it) => &it.metadata,
            Self::Guest(it) => &it.metadata,
            Self::GuestService(it) => &it.metadata,
            Self::Placement(it) => &it.metadata,
        }
    }
}
