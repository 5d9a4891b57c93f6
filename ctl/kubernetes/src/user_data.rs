//! Reads a guest's user data from a Secret.

use hearth_client::{Code, Result};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;

use crate::api::{ApiServer, Error, answer};

/// The key of the Secret that has the user data. No other key is ever passed to a guest.
const KEY: &str = "userdata";

/// The user data in the Secret `name` of a site's namespace. No error quotes any of it.
pub async fn read(api: &ApiServer, namespace: &str, name: &str) -> Result<String> {
    let secrets = Api::<Secret>::namespaced(api.0.clone(), namespace);
    let subject = format!("Secret {name} in namespace {namespace}");
    let secret = match answer(secrets.get_opt(name)).await {
        Ok(Some(secret)) => secret,
        Ok(None) => {
            return Err(Code::NotFound.error(format!(
                "there is no {subject}: create it, with the user data under the key {KEY}"
            )));
        }
        Err(Error::Refused(_)) => {
            return Err(Code::InvalidRequest.error(format!(
                "the operator may not read {subject}: add it to the chart's `userDataSecrets`"
            )));
        }
        Err(error) => return Err(Code::Failed.error(format!("cannot read {subject}: {error}"))),
    };
    let bytes = secret.data.and_then(|mut it| it.remove(KEY));
    let text = bytes.and_then(|it| String::from_utf8(it.0).ok());
    text.ok_or_else(|| {
        Code::InvalidRequest.error(format!("{subject} has no text under the key {KEY}"))
    })
}
