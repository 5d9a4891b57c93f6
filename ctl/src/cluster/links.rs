//! Who hears whom, which links work one way only, and who is heard by one of two networks alone.

use std::collections::BTreeMap;
use std::fmt;

use cluster_proto::ids::BoardId;
use cluster_proto::wire::message::Paths;
use serde::Serialize;

use super::session::ClusterView;
use super::table;

/// Who hears whom.
#[derive(Debug, Default, Serialize)]
pub struct Links {
    /// What is wrong with them, in words.
    pub faults: Vec<String>,
    /// For each board that answered: whom of the others it hears.
    pub hears: BTreeMap<String, BTreeMap<String, bool>>,
    /// For each board on the cluster's own link that answered: by which networks it hears the others there: `both`,
    /// `network` or `link`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub by: BTreeMap<String, BTreeMap<String, &'static str>>,
    /// Their order.
    #[serde(skip)]
    names: Vec<String>,
}

impl Links {
    /// Of what boards said.
    pub fn of(view: &ClusterView) -> Self {
        let boards: Vec<_> = view.state.boards().map(|(id, _)| id).collect();
        let name = |board: &BoardId| view.board_name(*board);
        let mut links = Self {
            names: boards.iter().map(name).collect(),
            ..Self::default()
        };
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
            reported.insert(name(other), path_name(*paths));
        }
        links.faults = heard.faults(view);
        for (at, &one) in boards.iter().enumerate() {
            for &other in &boards[at + 1..] {
                let fault = fault(view, one, other);
                links.faults.extend(fault);
            }
        }
        links
    }

    /// A row for each board that answered, a column for each that may be heard.
    pub fn write_matrix(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.names.len() < 2 {
            return Ok(());
        }
        let mut head = vec!["HEARS".to_string()];
        head.extend(self.names.iter().cloned());
        let mut rows = vec![head];
        for (name, heard) in self.in_order() {
            let by = self.by.get(name);
            let alone = |other: &String| match by.and_then(|by| by.get(other)) {
                Some(&by) if by != path_name(Paths::Both) => by,
                _ => "yes",
            };
            let cell = |other: &String| match heard.get(other) {
                Some(true) => alone(other),
                Some(false) => "NO",
                None => ".",
            };
            let mut row = vec![name.clone()];
            row.extend(self.names.iter().map(cell).map(str::to_string));
            rows.push(row);
        }
        writeln!(f)?;
        table::write(f, &rows)
    }

    fn in_order(&self) -> impl Iterator<Item = (&String, &BTreeMap<String, bool>)> {
        let known = self.names.iter();
        known.filter_map(|name| Some((name, self.hears.get(name)?)))
    }
}

/// Whether `from` hears `other`; nothing if it did not answer.
fn hears(view: &ClusterView, from: BoardId, other: BoardId) -> Option<bool> {
    let report = view.report(from)?;
    let echoes = &report.echoes;
    Some(echoes.iter().any(|echo| echo.board == other && echo.heard))
}

/// What is wrong between two boards that are both there; somebody who is off is no fault of the link.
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

/// As it is told.
fn path_name(paths: Paths) -> &'static str {
    match paths {
        Paths::Untold | Paths::Both => "both",
        Paths::Network => "network",
        Paths::Link => "link",
    }
}

/// By which networks boards on the cluster's own link hear one another: who, whom, and by which.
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

    /// Whether there are some, and all are heard by that network alone.
    fn all(mut reported: impl Iterator<Item = Paths>, paths: Paths) -> bool {
        reported.next() == Some(paths) && reported.all(|it| it == paths)
    }

    /// What is wrong with either network, as few words as tell all: of a whole one, else of a board, else of two.
    fn faults(&self, view: &ClusterView) -> Vec<String> {
        [Paths::Link, Paths::Network]
            .into_iter()
            .flat_map(|paths| self.faults_of(view, paths))
            .collect()
    }

    fn faults_of(&self, view: &ClusterView, paths: Paths) -> Vec<String> {
        let name = |board| view.board_name(board);
        if Self::all(self.0.iter().map(|it| it.2), paths) {
            return vec![match paths {
                Paths::Link => "boards hear one another by the cluster's own link alone: their network carries nothing between them, and guests are out of reach".into(),
                _ => "boards hear one another by the network alone: the cluster's own link carries nothing; look at its switch and cables".into(),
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
                Paths::Link => format!("{from} hears {other} by the cluster's own link alone"),
                _ => format!(
                    "{from} hears {other} by the network alone, not by the cluster's own link"
                ),
            }
        });
        let whole = boards.iter().map(|board| match (paths, name(*board)) {
            (Paths::Link, name) => format!(
                "{name} is heard by the cluster's own link alone: it is cut off from the network, and nobody outside reaches its guests (`hearth drain {name}` moves them)"
            ),
            (_, name) => format!(
                "{name} is heard by the network alone: look at its second network card and its cable, which are for the cluster's own link"
            ),
        });
        whole.chain(pairs).collect()
    }

    /// Whether all who tell hear a board by that network alone.
    fn is_heard_only_by(&self, board: BoardId, paths: Paths) -> bool {
        let reported = self.0.iter().filter(|it| it.1 == board);
        Self::all(reported.map(|it| it.2), paths)
    }
}

/// What a guest's board is to be told of: that nobody outside reaches it, since all others hear it by the cluster's own
/// link alone.
pub fn out_of_reach(view: &ClusterView, board: BoardId) -> Option<String> {
    let boards: Vec<_> = view.state.boards().map(|(id, _)| id).collect();
    let is_heard_only_by = PathTable::of(view, &boards).is_heard_only_by(board, Paths::Link);
    let name = view.board_name(board);
    is_heard_only_by.then(|| {
        format!(
            "its board, {name}, is cut off from the network: nobody outside reaches it there (`hearth migrate` moves it by the cluster's own link)"
        )
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::{Incarnation, Micros};
    use cluster_proto::wire::message::Echo;

    use super::super::scene::{ALPHA, BETA, GAMMA, Scene};
    use super::*;

    /// What is said where `paths` tells by which networks one board hears another; `beta` does not answer if it is cut
    /// off from the network.
    fn faults_with(paths: impl Fn(BoardId, BoardId) -> Paths) -> (Vec<String>, Option<String>) {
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
            faults.len() == 1 && faults[0].contains("link carries nothing"),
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
            faults.len() == 1
                && faults[0].starts_with("beta is heard by the cluster's own link alone"),
            "{faults:?}"
        );
        assert!(target.is_some_and(|it| it.contains("beta, is cut off")));
        let (faults, target) = faults_with(beta_by(Paths::Network));
        assert!(
            faults.len() == 1 && faults[0].starts_with("beta is heard by the network alone"),
            "{faults:?}"
        );
        assert_eq!(target, None);
        let (faults, _) = faults_with(|one, other| match (one, other) {
            (ALPHA, BETA) => Paths::Network,
            _ => Paths::Both,
        });
        assert_eq!(
            faults,
            ["alpha hears beta by the network alone, not by the cluster's own link"]
        );
    }
}
