//! Ties each token that is limited to guests to their IDs, so that it follows a rename and never reaches a namesake.
//!
//! A token is created with names, perhaps while the cluster is out of reach or before the guest exists. Each name gets
//! the ID of the first guest that the server sees with it.

use cluster_proto::ids::Uid;
use serde::{Deserialize, Serialize};

/// No guest can have a name that ends in this.
const DELETED_SUFFIX: &str = " (deleted)";

/// One of a token's guests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TokenGuest {
    /// No guest has been seen with this name yet.
    Named(String),
    /// A guest, with the name that it was last seen with.
    Identified {
        id: u64,
        name: String,
        is_deleted: bool,
    },
}

impl TokenGuest {
    /// The name by which requests and answers know the guest.
    pub fn label(&self) -> String {
        match self {
            Self::Identified {
                name,
                is_deleted: true,
                ..
            } => format!("{name}{DELETED_SUFFIX}"),
            Self::Named(name) | Self::Identified { name, .. } => name.clone(),
        }
    }

    /// The same guest in a cluster that has these `guests`.
    pub fn among(&self, guests: &[(Uid, &str)]) -> Self {
        let found = guests.iter().find(|(uid, label)| match self {
            Self::Named(name) => name == label,
            Self::Identified { id, .. } => *id == uid.0,
        });
        match (found, self) {
            (Some(&(Uid(id), name)), _) => Self::Identified {
                id,
                name: name.into(),
                is_deleted: false,
            },
            (None, Self::Identified { id, name, .. }) => Self::Identified {
                id: *id,
                name: name.clone(),
                is_deleted: true,
            },
            (None, Self::Named(_)) => self.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_the_first_guest_that_has_it() {
        let mut guest: TokenGuest = serde_json::from_str("\"nas\"").unwrap();
        let steps: [(&[_], _); 5] = [
            (&[(Uid(1), "web")], "nas"),
            (&[(Uid(u64::MAX), "nas")], "nas"),
            (&[(Uid(3), "nas"), (Uid(u64::MAX), "vault")], "vault"),
            (&[(Uid(3), "nas"), (Uid(4), "vault")], "vault (deleted)"),
            (&[(Uid(u64::MAX), "vault")], "vault"),
        ];
        for (guests, label) in steps {
            let stored = serde_json::to_string(&guest.among(guests)).unwrap();
            guest = serde_json::from_str(&stored).unwrap();
            assert_eq!(guest.label(), label);
        }
    }
}
