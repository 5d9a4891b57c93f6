//! Connectivity between boards: who hears whom, one-way links, and the loss of one of two networks.

use std::collections::BTreeMap;

use cluster_proto::ids::BoardId;
use cluster_proto::wire::message::Paths;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterView, Text};

/// The connectivity between boards.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Links {
    /// The faults, in words.
    pub faults: Vec<Text>,
    /// For each board that has answered, whether it hears each of the others.
    pub hears: BTreeMap<String, BTreeMap<String, bool>>,
    /// For each board on the cluster's own link that answered: by which networks it hears the others there: `both`,
    /// `network` or `link`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub by: BTreeMap<String, BTreeMap<String, String>>,
}

impl Links {
    /// Derives the connectivity from the boards' reports.
    pub(crate) fn of(view: &ClusterView) -> Self {
        let boards: Vec<_> = view.state.boards().map(|(id, _)| id).collect();
        let name = |board: &BoardId| view.board_name(*board);
        let mut links = Self::default();
        for &from in &boards {
            let reported = boards.iter().filter(|other| **other != from);
            let reported =
                reported.filter_map(|other| Some((name(other), hears(view, from, *other)?)));
            let reported: BTreeMap<_, _> = reported.collect();
            if !reported.is_empty() {
                links.hears.insert(name(&from), reported);
            }
        }
        let heard = PathTable::of(view, &boards);
        for (from, other, paths) in &heard.0 {
            let reported = links.by.entry(name(from)).or_default();
            reported.insert(name(other), path_name(*paths).into());
        }
        links.faults = heard.faults(view);
        for (at, &one) in boards.iter().enumerate() {
            for &other in &boards[at + 1..] {
                let fault = fault(view, one, other);
                links.faults.extend(fault.map(Text::from));
            }
        }
        links
    }
}

/// Whether `from` hears `other`; nothing if it did not answer.
fn hears(view: &ClusterView, from: BoardId, other: BoardId) -> Option<bool> {
    let report = view.report(from)?;
    let echoes = &report.echoes;
    Some(echoes.iter().any(|echo| echo.board == other && echo.heard))
}

/// Describes a fault between two boards that both answer. A board that is off is not a link fault.
fn fault(view: &ClusterView, one: BoardId, other: BoardId) -> Option<String> {
    let (a, b) = (view.board_name(one), view.board_name(other));
    match (hears(view, one, other), hears(view, other, one)) {
        (Some(true), Some(false)) => Some(format!(
            "one way only: {a} hears {b}, and {b} does not hear {a}"
        )),
        (Some(false), Some(true)) => Some(format!(
            "one way only: {b} hears {a}, and {a} does not hear {b}"
        )),
        (Some(false), Some(false)) => Some(format!("{a} and {b} do not hear each other")),
        _ => None,
    }
}

/// The identifier in [`Links::by`].
fn path_name(paths: Paths) -> &'static str {
    match paths {
        Paths::Untold | Paths::Both => "both",
        Paths::Network => "network",
        Paths::Link => "link",
    }
}

/// For boards with a dedicated cluster link: the receiver, the sender, and the networks on which it is heard.
struct PathTable(Vec<(BoardId, BoardId, Paths)>);

impl PathTable {
    fn of(view: &ClusterView, boards: &[BoardId]) -> Self {
        let reported = boards
            .iter()
            .filter_map(|from| Some((*from, view.report(*from)?)));
        let reported = reported.flat_map(|(from, report)| {
            let heard = report.echoes.iter().filter(|echo| echo.heard);
            heard.map(move |echo| (from, echo.board, echo.paths))
        });
        Self(reported.filter(|it| it.2 != Paths::Untold).collect())
    }

    /// Whether there is at least one entry, and all equal `paths`.
    fn all(mut reported: impl Iterator<Item = Paths>, paths: Paths) -> bool {
        reported.next() == Some(paths) && reported.all(|it| it == paths)
    }

    /// Describes each fault once, at the widest scope that explains it: a whole network, a board, or a pair of boards.
    fn faults(&self, view: &ClusterView) -> Vec<Text> {
        [Paths::Link, Paths::Network]
            .into_iter()
            .flat_map(|paths| self.faults_of(view, paths))
            .collect()
    }

    fn faults_of(&self, view: &ClusterView, paths: Paths) -> Vec<Text> {
        let name = |board| view.board_name(board);
        if Self::all(self.0.iter().map(|it| it.2), paths) {
            return vec![match paths {
                Paths::Link =>
                    "the network between the boards is down, so guests are unreachable. Only the cluster link \
                     works".into(),
                _ =>
                    "the cluster link is down, so the boards use only the network. Check the link's switch and \
                     cables".into(),
            }];
        }
        let mut boards: Vec<_> = self.0.iter().map(|it| it.1).collect();
        boards.sort_unstable();
        boards.dedup();
        boards.retain(|board| self.is_heard_only_by(*board, paths));
        let pairs = self.0.iter().filter(|(from, other, by)| {
            *by == paths && !boards.contains(from) && !boards.contains(other)
        });
        let pairs = pairs.map(|(from, other, _)| {
            let (from, other) = (name(*from), name(*other));
            match paths {
                Paths::Link => text!("{from} hears {other} only on the cluster link"),
                _ => text!("{from} hears {other} only on the network, not on the cluster link"),
            }
        });
        let whole = boards.iter().map(|board| match (paths, name(*board)) {
            (Paths::Link, name) => text!(
                "{name} is cut off from the network, so its guests are unreachable. `hearth drain {name}` moves them \
                 over the cluster link"
            ),
            (_, name) => text!(
                "{name} is cut off from the cluster link. Check its second NIC and that cable"
            ),
        });
        whole.chain(pairs).collect()
    }

    /// Whether all reporting peers hear `board` on that network only.
    fn is_heard_only_by(&self, board: BoardId, paths: Paths) -> bool {
        let reported = self.0.iter().filter(|it| it.1 == board);
        Self::all(reported.map(|it| it.2), paths)
    }
}

/// Warns that a board's guests are unreachable, if its peers hear it on the dedicated cluster link only.
pub(crate) fn out_of_reach(view: &ClusterView, board: BoardId) -> Option<Text> {
    let boards: Vec<_> = view.state.boards().map(|(id, _)| id).collect();
    let is_heard_only_by = PathTable::of(view, &boards).is_heard_only_by(board, Paths::Link);
    let name = view.board_name(board);
    is_heard_only_by.then(|| {
        text!(
            "its board, {name}, is cut off from the network, so the guest is unreachable. `hearth migrate` moves it \
             over the cluster link"
        )
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::{Incarnation, Micros};
    use cluster_proto::wire::message::Echo;

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene};

    /// The faults, and the warning for `beta`, if `paths` gives the networks on which one board hears another.
    fn faults_with(paths: impl Fn(BoardId, BoardId) -> Paths) -> (Vec<Text>, Option<Text>) {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        for from in [ALPHA, BETA, GAMMA] {
            let others = [ALPHA, BETA, GAMMA].into_iter().filter(|it| *it != from);
            let echo = |board| Echo {
                board,
                heard: true,
                promised: true,
                unicast: false,
                paths: paths(from, board),
                incarnation: Incarnation(1),
                stamp: Micros(1),
            };
            let report = scene.0.reports[from.at()].as_mut().expect("it answers");
            report.echoes = others.map(echo).collect();
        }
        (Links::of(&scene.0).faults, out_of_reach(&scene.0, BETA))
    }

    #[test]
    fn one_loss_is_told_once() {
        for paths in [Paths::Untold, Paths::Both] {
            assert_eq!(faults_with(|_, _| paths), (vec![], None));
        }
        let (faults, _) = faults_with(|_, _| Paths::Network);
        assert!(
            faults.len() == 1 && faults[0].contains("the cluster link is down"),
            "{faults:?}"
        );
        let beta_by = |paths| {
            move |one, other| match [one, other].contains(&BETA) {
                true => paths,
                false => Paths::Both,
            }
        };
        let (faults, target) = faults_with(beta_by(Paths::Link));
        assert!(
            faults.len() == 1 && faults[0].starts_with("beta is cut off from the network"),
            "{faults:?}"
        );
        assert!(target.is_some_and(|it| it.contains("beta, is cut off")));
        let (faults, target) = faults_with(beta_by(Paths::Network));
        assert!(
            faults.len() == 1 && faults[0].starts_with("beta is cut off from the cluster link"),
            "{faults:?}"
        );
        assert_eq!(target, None);
        let (faults, _) = faults_with(|one, other| match (one, other) {
            (ALPHA, BETA) => Paths::Network,
            _ => Paths::Both,
        });
        assert_eq!(
            faults,
            ["alpha hears beta only on the network, not on the cluster link"]
        );
    }
}
