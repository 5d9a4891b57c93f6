//! Describes the planned changes, and what is left for the operator afterwards.

use std::path::Path;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::{Guest, Phase};
use cluster_proto::wire::message::Status;
use hearth_pack::FullClusterState;

use super::step::{Change, ObjectKind, Step};
use super::types::PlannedChange;
use crate::operations::replicas::board_names;
use crate::operations::volumes::provision::Provision;
use crate::{Client, ClusterView, Text};

/// The plan: first what happens to volumes, then to boards and guests.
pub fn lines(
    view: &ClusterView,
    volumes: &Provision,
    found: &[Change],
    restart: bool,
) -> Vec<PlannedChange> {
    let mut lines = Vec::new();
    let mut add = |kind, name: &str, change, waits: bool| {
        lines.push(PlannedChange {
            kind,
            name: name.into(),
            change,
            at_next_start: waits && !restart,
        });
    };
    for (name, boards) in &volumes.templates {
        let text = text!("template {name}: copied to {}", board_names(view, *boards));
        add(ObjectKind::Volume, name, text, false);
    }
    for it in &volumes.founding {
        add(ObjectKind::Guest, &it.name, it.describe(view), false);
    }
    for it in &volumes.new {
        add(ObjectKind::Volume, it.name(), it.describe(view), false);
    }
    for it in &volumes.small {
        add(ObjectKind::Volume, it.name.as_str(), it.describe(), false);
    }
    for it in &volumes.effects {
        add(
            ObjectKind::Volume,
            &it.name,
            it.text.clone(),
            it.at_next_start,
        );
    }
    for it in found {
        let waits = matches!(it.step, Step::Replace { .. });
        add(it.step.kind(), &it.name, Text::from(&it.text), waits);
    }
    lines
}

/// The names of the boards whose status satisfies `predicate`, if there are any.
pub fn boards_where(
    client: &Client,
    view: &ClusterView,
    predicate: impl Fn(&Status) -> bool,
) -> Option<String> {
    let reports = (0..).zip(&view.reports);
    let found = reports.filter(|it| it.1.as_ref().is_some_and(|it| predicate(&it.status)));
    let names: Vec<_> = found.map(|it| client.board_name(BoardId(it.0))).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Warns of boards that would start from another configuration if the cluster lost all persistent state.
pub fn outdated_packages(
    client: &Client,
    view: &ClusterView,
    wanted: &FullClusterState,
) -> Option<Text> {
    let manifest = wanted.checksum();
    let older = boards_where(client, view, |status| status.manifest != manifest)?;
    Some(text!(
        "{older}: `hearth upgrade` repacks them, one after another. The voters \
         change once all have the same configuration; and a cluster that loses all \
         persistent state starts from its packages"
    ))
}

/// Names the boards that have booted with other settings than `plan` has for them.
pub fn other_settings(view: &ClusterView, plan: &hearth_pack::Plan) -> Option<Text> {
    let boards = view.state.board_set().iter();
    let boards: BoardSet = boards
        .filter(|it| view.has_other_settings(*it, plan))
        .collect();
    (!boards.is_empty()).then(|| {
        text!(
            "{}: a new address, or another of the boards' own settings, takes effect with `hearth upgrade`",
            board_names(view, boards)
        )
    })
}

/// What the operator has to do by hand for these changes.
pub fn manual_steps(found: &[Change], configuration: &Path, restart: bool) -> Vec<Text> {
    let configuration = configuration.display();
    let mut next = Vec::new();
    for Change { step, name, .. } in found {
        match step {
            Step::Admit { .. } => next.push(text!(
                "{name}: `hearth pack {configuration} --board {name} -o {name}.cpio`, and \
                 start it with that"
            )),
            Step::Dismiss { .. } => next.push(text!("{name}: switch it off")),
            Step::Replace { .. } if !restart => next.push(text!(
                "{name} changes when it starts next: `hearth guest restart {name}`"
            )),
            _ => {}
        }
    }
    next
}

/// The guests that run on a board that is no longer allowed. They stay there until they are migrated or fail over.
pub fn misplaced(view: &ClusterView) -> Vec<Text> {
    let is_misplaced = |guest: &Guest| {
        let allowed = guest.settings.allowed;
        guest.phase == Phase::Running && !allowed.is_empty() && !allowed.has(guest.owner)
    };
    let guests = view.state.guests().map(|it| it.2);
    let line = |guest: &Guest| {
        let (name, board) = (&guest.name, view.board_name(guest.owner));
        let allowed = guest.settings.allowed;
        let advice = match allowed.iter().any(|it| view.is_member(it)) {
            true => text!("`hearth migrate {name}`"),
            false => text!(
                "no board that it may use is in the cluster. Add {board} to its `allowed` in the configuration, or \
                 bring {} back and run `hearth migrate {name}`",
                board_names(view, allowed)
            ),
        };
        text!("{name} runs on {board}, where it may not run any more: {advice}")
    };
    guests.filter(|it| is_misplaced(it)).map(line).collect()
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardSet;

    use super::*;
    use crate::testing::{ALPHA, BETA, Scene, WEB};

    #[test]
    fn a_guest_that_runs_where_it_may_not_is_named() {
        let mut scene = Scene::new();
        let mut allow = |boards| {
            let guest = scene.0.state.guest_mut(WEB);
            let guest = guest.expect("it is there");
            (guest.phase, guest.owner) = (Phase::Running, ALPHA);
            guest.settings.allowed = boards;
            misplaced(&scene.0)
        };
        assert!(allow(BoardSet(0)).is_empty());
        assert!(allow(BoardSet(ALPHA.bit())).is_empty());
        assert_eq!(
            allow(BoardSet(BETA.bit())),
            ["web runs on alpha, where it may not run any more: `hearth migrate web`"]
        );
        scene.fence(BETA);
        let advice = misplaced(&scene.0).remove(0);
        assert!(advice.contains("Add alpha to its `allowed`"), "{advice}");
    }
}
