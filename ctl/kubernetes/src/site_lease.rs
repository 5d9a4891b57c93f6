//! A site's Lease, as the placer reads it.

use std::borrow::Cow;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::serde::de::{Deserialize, Deserializer, Error as _};
use kube::Resource;
use kube::api::ObjectMeta;
use serde_json::Value;

/// The keys with times that a site can set. The API server accepts later ones than `k8s-openapi` does.
const TIMES: [(&str, &str); 3] = [
    ("metadata", "managedFields"),
    ("spec", "acquireTime"),
    ("spec", "renewTime"),
];

/// A Lease without those keys. One that could not be read would end the placer's watch of all sites.
#[derive(Clone, Debug)]
pub struct SiteLease(pub Lease);

impl<'de> Deserialize<'de> for SiteLease {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut json = Value::deserialize(deserializer)?;
        for (part, key) in TIMES {
            if let Some(Value::Object(keys)) = json.get_mut(part) {
                keys.remove(key);
            }
        }
        Lease::deserialize(json).map(Self).map_err(D::Error::custom)
    }
}

impl Resource for SiteLease {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(none: &()) -> Cow<'_, str> {
        Lease::kind(none)
    }

    fn group(none: &()) -> Cow<'_, str> {
        Lease::group(none)
    }

    fn version(none: &()) -> Cow<'_, str> {
        Lease::version(none)
    }

    fn plural(none: &()) -> Cow<'_, str> {
        Lease::plural(none)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.0.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.0.metadata
    }
}
