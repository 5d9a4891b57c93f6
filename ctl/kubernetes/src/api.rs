//! Requests to the API server.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::time::Duration;

use hearth_client::clock::rfc3339;
use hearth_fleet::resources::{
    AnyObject, GROUP, Kind, Metadata, Placement, RESERVED_ANNOTATION, RESUME_ANNOTATION, VERSION,
};
use hearth_fleet::{Event, Write};
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams,
    PostParams, Preconditions,
};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};

/// How long the API server may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The name under which this program's changes and events appear.
const MANAGER: &str = "hearth-operator";

/// How etcd and its client refuse an object for its size. The API server passes that on as an internal error.
const TOO_LARGE: [&str; 2] = ["request is too large", "larger than max"];

/// Why a request has failed.
#[derive(Clone, Debug)]
pub enum Error {
    /// The object has changed, has gone, or exists already. Nothing was written.
    Conflict,
    /// The API server has refused, for this reason. Nothing was written.
    Refused(String),
    /// There is no answer, so a write may or may not have been made.
    Broken(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Conflict => f.write_str("somebody else has changed the object"),
            Self::Refused(why) | Self::Broken(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        let kube::Error::Api(status) = error else {
            return Self::broken(&error);
        };
        let lacks_namespace = status
            .details
            .as_ref()
            .is_some_and(|it| it.kind == "namespaces");
        match status.code {
            404 | 409 if !lacks_namespace => Self::Conflict,
            401 => Self::Broken(
                "the API server does not accept the credentials: has the token expired?".into(),
            ),
            400 | 403 | 404 | 413 | 422 => Self::Refused(status.message),
            // A site can fill its status so far that the store takes no further byte. That must not end the session.
            _ if TOO_LARGE.iter().any(|it| status.message.contains(it)) => {
                Self::Refused(status.message)
            }
            _ => Self::Broken(status.message),
        }
    }
}

impl Error {
    /// An error with its innermost cause, which is the one that says what to look at.
    pub(crate) fn broken(error: &(dyn std::error::Error + 'static)) -> Self {
        let causes = std::iter::successors(Some(error), |it| it.source());
        let (outer, cause) = (error.to_string(), causes.last().map(ToString::to_string));
        match cause.filter(|it| !outer.contains(it)) {
            Some(cause) => Self::Broken(format!("{outer}: {cause}")),
            None => Self::Broken(outer),
        }
    }
}

/// Waits for the answer to a request.
pub(crate) async fn answer<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(Error::Broken("the API server does not answer".into())),
    }
}

/// What a write has done to an object.
pub(crate) enum Written {
    Put(AnyObject),
    Removed(AnyObject),
    Nothing,
}

/// A connection to an API server.
#[derive(Clone)]
pub struct ApiServer(pub(crate) kube::Client);

impl ApiServer {
    /// Reads a kubeconfig file. Without one it looks where `kubectl` does, and then for a pod's service account.
    ///
    /// # Errors
    /// There is none, or it has mistakes. Nothing is sent yet.
    pub async fn connect(kubeconfig: Option<&Path>) -> Result<Self, Error> {
        let config = match kubeconfig {
            Some(path) => {
                let file = Kubeconfig::read_from(path).map_err(|it| Error::broken(&it))?;
                let config =
                    kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
                config.map_err(|it| Error::broken(&it))?
            }
            None => kube::Config::infer().await.map_err(|why| {
                // A mistake in `https_proxy` or `no_proxy` ends here too.
                Error::Broken(format!(
                    "there is no usable kubeconfig: name one with --kubeconfig or KUBECONFIG ({})",
                    Error::broken(&why)
                ))
            })?,
        };
        Ok(Self(config.try_into()?))
    }

    /// The objects of one of Hearth's kinds, in one namespace or in all.
    pub(crate) fn objects(&self, kind: Kind, namespace: Option<&str>) -> Api<DynamicObject> {
        let names = GroupVersionKind::gvk(GROUP, VERSION, kind.name());
        let resource = ApiResource::from_gvk_with_plural(&names, &kind.plural());
        match namespace {
            Some(namespace) => Api::namespaced_with(self.0.clone(), namespace, &resource),
            None => Api::all_with(self.0.clone(), &resource),
        }
    }

    /// Makes one write.
    pub(crate) async fn write(&self, write: &Write) -> Result<Written, Error> {
        let (kind, written) = match write {
            Write::Create(placement) => {
                let (api, body) = self.request(&AnyObject::Placement(placement.clone()))?;
                (Kind::Placement, answer(api.create(&post(), &body)).await?)
            }
            Write::Update(placement) => {
                let (api, body) = self.request(&AnyObject::Placement(placement.clone()))?;
                let name = &placement.metadata.name;
                (
                    Kind::Placement,
                    answer(api.replace(name, &post(), &body)).await?,
                )
            }
            Write::Status(object) => {
                let ((api, body), name) = (self.request(object)?, &object.metadata().name);
                (
                    object.kind(),
                    answer(api.replace_status(name, &post(), &body)).await?,
                )
            }
            Write::Metadata(kind, metadata) => (*kind, self.patch(*kind, metadata).await?),
            Write::Delete(placement) => return self.delete(placement).await,
            Write::Event(event) => {
                match self.create_event(event).await {
                    Ok(()) | Err(Error::Conflict) => {}
                    Err(error) => tracing::warn!("an event is lost: {error}"),
                }
                return Ok(Written::Nothing);
            }
        };
        Ok(parse(kind, written).map_or(Written::Nothing, Written::Put))
    }

    fn request(&self, object: &AnyObject) -> Result<(Api<DynamicObject>, DynamicObject), Error> {
        let mut json = json!(object);
        json["apiVersion"] = format!("{GROUP}/{VERSION}").into();
        json["kind"] = object.kind().name().into();
        let body = serde_json::from_value(json).map_err(|it| Error::Refused(it.to_string()))?;
        Ok((
            self.objects(object.kind(), Some(&object.metadata().namespace)),
            body,
        ))
    }

    async fn patch(&self, kind: Kind, metadata: &Metadata) -> Result<DynamicObject, Error> {
        // An annotation that is null in a merge patch is removed.
        let annotation = |key| metadata.annotations.get(key);
        let patch = Patch::Merge(json!({ "metadata": {
            "resourceVersion": metadata.resource_version,
            "finalizers": metadata.finalizers,
            "annotations": {
                RESERVED_ANNOTATION: annotation(RESERVED_ANNOTATION),
                RESUME_ANNOTATION: annotation(RESUME_ANNOTATION),
            },
        }}));
        let parameters = PatchParams {
            field_manager: Some(MANAGER.into()),
            ..PatchParams::default()
        };
        let api = self.objects(kind, Some(&metadata.namespace));
        answer(api.patch(&metadata.name, &parameters, &patch)).await
    }

    async fn delete(&self, placement: &Placement) -> Result<Written, Error> {
        let mut metadata = placement.metadata.clone();
        metadata.finalizers.clear();
        let released = self.patch(Kind::Placement, &metadata).await?;
        if metadata.deletion_timestamp.is_none() {
            let parameters = DeleteParams::default().preconditions(Preconditions {
                resource_version: released.metadata.resource_version,
                uid: released.metadata.uid,
            });
            let api = self.objects(Kind::Placement, Some(&metadata.namespace));
            answer(api.delete(&metadata.name, &parameters)).await?;
        }
        Ok(Written::Removed(AnyObject::Placement(Box::new(
            placement.clone(),
        ))))
    }

    async fn create_event(&self, event: &Event) -> Result<(), Error> {
        let (regarding, time) = (&event.regarding, rfc3339(event.unix_ms));
        // The next session passes the cluster's last events on again, and each keeps its name.
        let mut identity = DefaultHasher::new();
        (&event.message, event.serial).hash(&mut identity);
        let body = serde_json::from_value(json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": { "name": format!("{}.{:016x}", regarding.name, identity.finish()) },
            "involvedObject": {
                "apiVersion": format!("{GROUP}/{VERSION}"),
                "kind": regarding.kind.name(),
                "namespace": regarding.namespace,
                "name": regarding.name,
                "uid": regarding.uid,
            },
            "type": if event.is_warning { "Warning" } else { "Normal" },
            "reason": event.reason,
            "message": event.message,
            "source": { "component": MANAGER },
            "firstTimestamp": time,
            "lastTimestamp": time,
            "count": 1,
        }));
        let body: DynamicObject = body.map_err(|it| Error::Refused(it.to_string()))?;
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Event"));
        let api = Api::namespaced_with(self.0.clone(), &regarding.namespace, &resource);
        answer(api.create(&post(), &body)).await.map(drop)
    }
}

pub(crate) fn post() -> PostParams {
    PostParams {
        field_manager: Some(MANAGER.into()),
        ..PostParams::default()
    }
}

/// Reads an object. One that cannot be read, perhaps because it is a later release's, is left as it was last seen.
pub(crate) fn parse(kind: Kind, mut object: DynamicObject) -> Option<AnyObject> {
    object.metadata.managed_fields = None;
    let mut json: Value = object.data;
    json["metadata"] = json!(object.metadata);
    let parsed = AnyObject::parse(kind, &json);
    let name = object.metadata.name.unwrap_or_default();
    parsed
        .inspect_err(|why| tracing::error!("{} {name} cannot be read: {why}", kind.name()))
        .ok()
}
