//! What the controllers ask of the API server.

use crate::resources::{AnyObject, Kind, Metadata, Placement};

/// One request. All but `Create` and `Event` fail if the object has changed since its `resourceVersion`.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Creates a placement.
    Create(Box<Placement>),
    /// Replaces a placement's spec.
    Update(Box<Placement>),
    /// Deletes a placement, and removes its finalizer.
    Delete(Box<Placement>),
    /// Sets an object's finalizers and Hearth's annotations.
    Metadata(Kind, Metadata),
    /// Replaces an object's status.
    Status(AnyObject),
    /// Creates an event. A failure loses only the event.
    Event(Event),
}

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// Its kind.
    pub kind: Kind,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What tells it from another that has had its name.
    pub uid: String,
}

impl Reference {
    /// The reference to an object of that kind.
    pub fn to(kind: Kind, metadata: &Metadata) -> Self {
        Self {
            kind,
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            uid: metadata.uid.clone(),
        }
    }
}

/// Something that has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The object that it concerns.
    pub regarding: Reference,
    /// Its kind in one word.
    pub reason: String,
    /// The same as a sentence.
    pub message: String,
    /// True if something is wrong.
    pub is_warning: bool,
    /// When it happened, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Events with the same message and serial number are one event, however often they are sent.
    pub serial: u64,
}
