//! A model of the API server: versions, finalizers, and a log for watches.

use std::collections::BTreeMap;

use hearth_fleet::Write;
use hearth_fleet::resources::{AnyObject, Kind, Metadata};

type Key = (Kind, String, String);

/// What a watch delivers.
#[derive(Clone)]
pub enum Change {
    Put(AnyObject),
    Removed(AnyObject),
}

impl Change {
    pub fn object(&self) -> &AnyObject {
        let (Self::Put(object) | Self::Removed(object)) = self;
        object
    }
}

/// The object has changed, has gone, or exists already.
pub struct Conflict;

#[derive(Clone, Default)]
pub struct Store {
    objects: BTreeMap<Key, AnyObject>,
    /// Every change. Its length is the store's version.
    pub log: Vec<Change>,
    /// The reasons of the events, each with its message.
    pub events: Vec<String>,
}

fn key(object: &AnyObject) -> Key {
    let metadata = object.metadata();
    (
        object.kind(),
        metadata.namespace.clone(),
        metadata.name.clone(),
    )
}

fn metadata_mut(object: &mut AnyObject) -> &mut Metadata {
    match object {
        AnyObject::Site(it) => &mut it.metadata,
        AnyObject::Guest(it) => &mut it.metadata,
        AnyObject::GuestService(it) => &mut it.metadata,
        AnyObject::Placement(it) => &mut it.metadata,
    }
}

/// `object` with the status of `other`.
fn with_status(mut object: AnyObject, other: &AnyObject) -> AnyObject {
    match (&mut object, other.clone()) {
        (AnyObject::Site(it), AnyObject::Site(other)) => it.status = other.status,
        (AnyObject::Guest(it), AnyObject::Guest(other)) => it.status = other.status,
        (AnyObject::GuestService(it), AnyObject::GuestService(other)) => it.status = other.status,
        (AnyObject::Placement(it), AnyObject::Placement(other)) => it.status = other.status,
        _ => unreachable!("they have one key"),
    }
    object
}

impl Store {
    pub fn objects(&self) -> impl Iterator<Item = &AnyObject> {
        self.objects.values()
    }

    pub fn get(&self, kind: Kind, namespace: &str, name: &str) -> Option<&AnyObject> {
        self.objects.get(&(kind, namespace.into(), name.into()))
    }

    fn commit(&mut self, mut object: AnyObject) -> Change {
        let metadata = metadata_mut(&mut object);
        metadata.resource_version = (self.log.len() + 1).to_string();
        if metadata.uid.is_empty() {
            metadata.uid = metadata.resource_version.clone();
        }
        let change = if metadata.deletion_timestamp.is_some() && metadata.finalizers.is_empty() {
            self.objects.remove(&key(&object));
            Change::Removed(object)
        } else {
            self.objects.insert(key(&object), object.clone());
            Change::Put(object)
        };
        self.log.push(change.clone());
        change
    }

    /// `kubectl apply`.
    pub fn apply(&mut self, mut object: AnyObject) {
        if let Some(stored) = self.objects.get(&key(&object)) {
            let labels = object.metadata().labels.clone();
            *metadata_mut(&mut object) = Metadata {
                labels,
                ..stored.metadata().clone()
            };
            object = with_status(object, stored);
        }
        metadata_mut(&mut object).generation += 1;
        self.commit(object);
    }

    /// Changes the metadata of a guest or service, if it exists.
    pub fn edit(&mut self, kind: Kind, name: &str, change: impl FnOnce(&mut Metadata)) {
        if let Some(mut object) = self.get(kind, "hearth", name).cloned() {
            change(metadata_mut(&mut object));
            self.commit(object);
        }
    }

    /// A copy of the stored object, unless that has changed since `read`.
    fn unchanged(&self, kind: Kind, read: &Metadata) -> Result<AnyObject, Conflict> {
        let stored = self.get(kind, &read.namespace, &read.name);
        let stored = stored.filter(|it| it.metadata().resource_version == read.resource_version);
        stored.cloned().ok_or(Conflict)
    }

    pub fn write(&mut self, write: Write) -> Result<Option<Change>, Conflict> {
        let object = match write {
            Write::Create(placement) => {
                let object = AnyObject::Placement(placement);
                if self.objects.contains_key(&key(&object)) {
                    return Err(Conflict);
                }
                object
            }
            Write::Update(placement) => {
                let stored = self.unchanged(Kind::Placement, &placement.metadata)?;
                with_status(AnyObject::Placement(placement), &stored)
            }
            Write::Delete(placement) => {
                let mut stored = self.unchanged(Kind::Placement, &placement.metadata)?;
                let metadata = metadata_mut(&mut stored);
                (metadata.finalizers, metadata.deletion_timestamp) =
                    (Vec::new(), Some("now".into()));
                stored
            }
            Write::Metadata(kind, metadata) => {
                let mut stored = self.unchanged(kind, &metadata)?;
                *metadata_mut(&mut stored) = metadata;
                stored
            }
            Write::Status(object) => {
                with_status(self.unchanged(object.kind(), object.metadata())?, &object)
            }
            Write::Event(event) => {
                self.events
                    .push(format!("{}: {}", event.reason, event.message));
                return Ok(None);
            }
        };
        Ok(Some(self.commit(object)))
    }
}
