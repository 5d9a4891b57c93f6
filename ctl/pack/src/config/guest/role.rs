//! Guests and groups' templates share their keys, and differ in a few rules.

use cluster_proto::manifest::Name;

use crate::config::syntax::parse::Ipv4Range;

/// What a table with a guest's keys configures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A `[[guest]]`.
    Guest,
    /// The guest that a `[[group]]` copies.
    Template {
        /// Whether the group has `addresses`, valid or not.
        has_range: bool,
        range: Option<Ipv4Range>,
        /// Whether its `size` follows its load.
        scales: bool,
    },
}

impl Role {
    pub fn nic_heading(self) -> &'static str {
        match self {
            Self::Guest => "[[guest.nic]]",
            Self::Template { .. } => "[[group.nic]]",
        }
    }

    pub fn cloud_heading(self) -> &'static str {
        match self {
            Self::Guest => "[guest.cloud]",
            Self::Template { .. } => "[group.cloud]",
        }
    }

    pub fn container_heading(self) -> &'static str {
        match self {
            Self::Guest => "[guest.container]",
            Self::Template { .. } => "[group.container]",
        }
    }

    pub fn disk_heading(self) -> &'static str {
        match self {
            Self::Guest => "[[guest.disk]]",
            Self::Template { .. } => "[[group.disk]]",
        }
    }
}

/// What the cluster calls a group's template.
pub fn template_name(group: &Name) -> Option<Name> {
    Name::new(&format!("{group}-0")).ok()
}
