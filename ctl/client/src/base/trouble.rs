//! Something that is wrong with a cluster, in a form that a program can act on without reading its sentence.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::advice::Advice;
use super::ids::{TroubleId, identifiers};
use super::text::Text;

identifiers! {
    /// What a [`Trouble`] concerns.
    SubjectId {
        /// The whole cluster, or several of its boards.
        Cluster = "cluster",
        /// A board or witness.
        Board = "board",
        Guest = "guest",
        Service = "service",
        Group = "group",
    }
}

identifiers! {
    /// What a container's init has reported, for a [`Trouble`] of the kind `check_failing`.
    CauseId {
        VolumeFull = "volume_full",
        OutOfMemory = "out_of_memory",
        ShareMissing = "share_missing",
        /// Docker has not started.
        EngineDown = "engine_down",
        /// The guest's ports are closed while it tries an update.
        UpdateOnTrial = "update_on_trial",
        /// A Compose project cannot be started.
        ProjectFailed = "project_failed",
        /// A service of a Compose project fails.
        ServiceFailing = "service_failing",
    }
}

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trouble {
    /// Its kind.
    pub id: TroubleId,
    /// The finer kind, if a container's init has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<CauseId>,
    /// The kind of thing that it concerns.
    pub subject: SubjectId,
    /// The name of that thing; `null` for the whole cluster.
    pub name: Option<String>,
    /// The volume, if a board's disk has damage in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// The sentence for people.
    pub text: Text,
    /// The commands that `text` advises, or else one that explains it.
    pub advice: Vec<Advice>,
}

impl Trouble {
    /// A trouble of the whole cluster.
    pub fn new(id: TroubleId, text: impl Into<Text>) -> Self {
        let text = text.into();
        Self {
            id,
            cause: None,
            subject: SubjectId::Cluster,
            name: None,
            volume: None,
            advice: text.advice().to_vec(),
            text,
        }
    }

    /// Makes it a trouble of the board, guest, service or group with that name.
    #[must_use]
    pub fn of(mut self, subject: SubjectId, name: &str) -> Self {
        (self.subject, self.name) = (subject, Some(name.into()));
        self
    }

    /// Points to `hearth why` if it has no other advice, and that knows its subject.
    pub(crate) fn or_explained(mut self) -> Self {
        let is_explained = matches!(
            self.subject,
            SubjectId::Guest | SubjectId::Service | SubjectId::Group
        );
        if let Some(name) = &self.name
            && is_explained
            && self.advice.is_empty()
        {
            self.advice.push(advice!("hearth why {name}"));
        }
        self
    }

    /// The name of its subject, if that is of this kind.
    pub fn concerns(&self, subject: SubjectId) -> Option<&str> {
        self.name.as_deref().filter(|_| self.subject == subject)
    }
}

impl TroubleId {
    /// A trouble of this kind. It concerns the whole cluster until it is given a [subject](Trouble::of).
    pub(crate) fn with(self, text: impl Into<Text>) -> Trouble {
        Trouble::new(self, text)
    }
}
