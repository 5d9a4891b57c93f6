//! Translates between the names and the numbers of boards, guests, services and groups.

use cluster_proto::ids::{BoardId, GroupId, GuestId, GuestSet, ServiceId};
use cluster_proto::manifest::{self, OutOfRange};
use cluster_proto::placement::Verdict;
use cluster_proto::state::types::{EventKind, Group, Guest, Name, Service};

use crate::cluster::words;
use crate::{ClusterView, Code, Error, Result, Text};

impl ClusterView {
    /// The name of a board, also of one that was removed.
    pub fn board_name(&self, board: BoardId) -> String {
        if let Some(known) = self.state.board(board) {
            return known.name.to_string();
        }
        let mut events = self.state.events.iter();
        let removed = events.find(|it| it.what == EventKind::Dismissed && it.board == Some(board));
        removed.map_or_else(|| format!("board {board}"), |event| event.name.to_string())
    }

    /// The name of a guest.
    pub fn guest_name(&self, guest: GuestId) -> String {
        let known = self.state.guest(guest);
        known.map_or_else(|| format!("guest {guest}"), |guest| guest.name.to_string())
    }

    /// Describes a placement verdict in a sentence that starts with the board's name.
    pub fn verdict_text(&self, board: BoardId, verdict: &Verdict) -> Text {
        text!(
            "{} {}",
            self.board_name(board),
            self.verdict_phrase(board, verdict)
        )
    }

    /// The same without the board's name.
    pub(crate) fn verdict_phrase(&self, board: BoardId, verdict: &Verdict) -> Text {
        match verdict {
            Verdict::Out if self.is_heard(board) => "has not joined the cluster yet".into(),
            Verdict::Out => "is offline".into(),
            _ => words::verdict(verdict, &|it| self.board_name(it), &|it| {
                self.guest_name(it)
            }),
        }
    }

    /// The guest called `name`.
    ///
    /// # Errors
    /// There is none.
    pub fn guest_named(&self, name: &str) -> Result<GuestId> {
        let found = self.visible_guests().find(|it| it.1.name == name);
        found.map(|it| it.0).ok_or_else(|| self.no_guest(name))
    }

    /// The error for an unknown guest, which lists the known ones.
    pub fn no_guest(&self, name: &str) -> Error {
        if self.state.group_named(name).is_some() {
            return Code::NotFound.error(text!(
                "{name} is a group, not a guest: `hearth group {name}` lists its members"
            ));
        }
        if self.state.boards().any(|it| it.1.name == name) {
            let why = text!("{name} is a board, not a guest: `hearth status` shows how it is");
            return Code::NotFound.error(why);
        }
        let names: Vec<_> = self.visible_guests().map(|it| it.1.name.as_str()).collect();
        unknown("guest", name, &names)
    }

    /// All guests but the templates of groups.
    fn visible_guests(&self) -> impl Iterator<Item = (GuestId, &Guest)> {
        let guests = self.state.guests().map(|(id, _, guest)| (id, guest));
        guests.filter(|it| !self.state.is_template(it.0))
    }

    /// These guests by name, with `web-9` before `web-10`.
    pub fn in_name_order(&self, guests: GuestSet) -> Vec<GuestId> {
        let mut guests: Vec<_> = guests.iter().collect();
        guests.sort_by_cached_key(|guest| {
            let name = self.guest_name(*guest);
            let stem = name.trim_end_matches(|it: char| it.is_ascii_digit());
            (stem.to_string(), name.len(), name)
        });
        guests
    }

    /// The service called `name`.
    ///
    /// # Errors
    /// There is none.
    pub fn service_named(&self, name: &str) -> Result<(ServiceId, &Service)> {
        let found = self.state.services().find(|it| it.1.spec.name == name);
        found.ok_or_else(|| unknown("service", name, &self.service_names()))
    }

    /// The names of all services.
    pub fn service_names(&self) -> Vec<&str> {
        self.state
            .services()
            .map(|it| it.1.spec.name.as_str())
            .collect()
    }

    /// The group called `name`.
    ///
    /// # Errors
    /// There is none.
    pub fn group_named(&self, name: &str) -> Result<(GroupId, &Group)> {
        let found = self.state.groups().find(|it| it.1.spec.name == name);
        found.ok_or_else(|| unknown("group", name, &self.group_names()))
    }

    /// The names of all groups.
    pub fn group_names(&self) -> Vec<&str> {
        self.state
            .groups()
            .map(|it| it.1.spec.name.as_str())
            .collect()
    }

    /// The name of a group.
    pub fn group_name(&self, group: GroupId) -> String {
        let known = self.state.group(group);
        known.map_or_else(
            || format!("group {}", group.0),
            |it| it.spec.name.to_string(),
        )
    }
}

fn unknown(kind: &str, name: &str, names: &[&str]) -> Error {
    let known = match names {
        [] => "the cluster has none".to_string(),
        _ => format!("the {kind}s are: {}", names.join(", ")),
    };
    Code::NotFound
        .error(format!("there is no {kind} {name}"))
        .with_listing(&known)
}

/// The name of the hidden guest that a group's members are copies of.
pub fn template_name(group: &str) -> String {
    format!("{group}-0")
}

/// Parses the name of a service or group.
///
/// # Errors
/// It is not a DNS label.
pub fn parse_name(text: &str) -> Result<Name, OutOfRange> {
    manifest::Name::new(text)?;
    text.try_into().map_err(|_| OutOfRange::Name)
}
