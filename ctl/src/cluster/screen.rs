//! A [`ClusterStatus`] as text: the screen of `hearth status`.

use std::fmt;

use cluster_proto::ids::Epoch;
use cluster_proto::state::types::Manager;

use super::group::text::write_groups;
use super::load::percent_cell;
use super::service::text::write_services;
use super::view::{ClusterStatus, Quorum};
use super::{addresses, table, words};
use crate::row;

impl fmt::Display for ClusterStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.well { "well" } else { "NOT WELL" };
        let lab = self.lab.iter().map(|lab| format!(" in lab {lab}"));
        let lab: String = lab.collect();
        writeln!(f, "cluster {}{lab}: {state}", self.cluster)?;
        for trouble in &self.troubles {
            writeln!(f, "  ! {trouble}")?;
        }
        for note in &self.notes {
            writeln!(f, "  - {note}")?;
        }
        let Quorum {
            voters,
            present,
            needed,
            ..
        } = self.quorum;
        let survives = match present.saturating_sub(needed) {
            0 => "one more loss is not survived".to_string(),
            1 => "one more loss is survived".to_string(),
            losses => format!("{losses} more losses are survived"),
        };
        match &self.leader {
            Some(leader) => write!(f, "leader {leader}, term {}", self.term)?,
            None => write!(f, "no leader, as {} knows it", self.told_by)?,
        }
        writeln!(
            f,
            "; {present} of {voters} voters, {needed} needed: {survives}"
        )?;
        writeln!(f)?;
        self.write_boards(f)?;
        self.links.write_matrix(f)?;
        writeln!(f)?;
        self.write_guests(f)?;
        if !self.services.is_empty() {
            writeln!(f)?;
            write_services(f, &self.services)?;
        }
        if !self.groups.is_empty() {
            writeln!(f)?;
            write_groups(f, &self.groups)?;
        }
        self.write_protected(f)
    }
}

impl ClusterStatus {
    fn write_boards(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = vec![row![
            "BOARD",
            "STATE",
            "VOTE",
            "MEMORY FREE",
            "CORES",
            "BUSY",
            "LIFE",
            "GUESTS"
        ]];
        for board in &self.boards {
            let mut state = board.state.to_string();
            for (on, word) in [
                (board.leads, "leads"),
                (board.drained, "drained"),
                (board.disarmed, "disarmed"),
                (board.rebooted, "rebooted"),
                (!board.answers, "no answer"),
            ] {
                if on {
                    state = format!("{state}, {word}");
                }
            }
            let memory = match board.memory_mib {
                0 => "-".to_string(),
                all => format!("{} of {all} MiB", board.memory_free_mib),
            };
            let life = board.life.as_ref();
            let cores = match board.cores {
                0 => "-".to_string(),
                cores => cores.to_string(),
            };
            rows.push(row![
                board.name,
                if board.witness {
                    format!("witness, {state}")
                } else {
                    state
                },
                if board.votes { "yes" } else { "no" },
                memory,
                cores,
                percent_cell(board.busy_percent),
                life.map_or("-", |life| &life[..8]),
                board.guests.join(" "),
            ]);
        }
        table::write(f, &rows)
    }

    fn write_protected(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.guests.iter().any(|it| it.protection.is_wanted()) {
            return Ok(());
        }
        let mut rows = vec![row![
            "PROTECTED",
            "KIND",
            "BACKUP",
            "STATE",
            "LAG",
            "CHECKPOINTS",
            "DELAY",
            "COST"
        ]];
        for guest in self.guests.iter().filter(|it| it.protection.is_wanted()) {
            let it = &guest.protection;
            let standby = it.backup.as_deref().unwrap_or("-");
            let mut row = row![guest.name, it.kind, standby, it.progress()];
            if let Some(rates) = &it.measured.checkpoints {
                row.extend(rates.cells());
                let hint = || format!("writes too fast: `hearth why {}`", guest.name);
                row.extend(rates.is_too_fast().then(hint));
            }
            rows.push(row);
        }
        writeln!(f)?;
        table::write(f, &rows)
    }

    fn write_guests(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.guests.is_empty() {
            return writeln!(f, "no guests");
        }
        let mut rows = vec![row![
            "GUEST", "STATE", "BOARD", "EPOCH", "VCPUS", "USED", "WAITED", "MEMORY", "ADDRESS",
            "MANAGER", "NOTE"
        ]];
        for guest in &self.guests {
            rows.push(row![
                guest.name,
                guest.state(),
                guest.board.as_deref().unwrap_or("-"),
                Epoch(guest.epoch),
                guest.vcpus,
                percent_cell(guest.cpu_used_percent),
                percent_cell(guest.cpu_waited_percent),
                format!("{} MiB", guest.memory_mib),
                addresses::cell(&guest.addresses),
                guest.manager,
                guest.note(),
            ]);
        }
        write_guest_table(f, rows)
    }
}

/// Writes a table of guests, without the columns that tell nothing about any of them.
pub fn write_guest_table(f: &mut fmt::Formatter<'_>, mut rows: Vec<Vec<String>>) -> fmt::Result {
    table::drop_if_all(&mut rows, "ADDRESS", &addresses::cell(&[]));
    table::drop_if_all(&mut rows, "MANAGER", words::manager(Manager::File));
    table::write(f, &rows)
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Reason;

    use super::super::scene::{GAMMA, Scene};
    use super::*;

    /// What is shown of the guest `web`.
    fn web(scene: &Scene) -> String {
        let shown = ClusterStatus::of("home", &scene.0).to_string();
        let mut lines = shown.lines().map(str::to_string);
        lines.find(|line| line.starts_with("web ")).expect("a row")
    }

    #[test]
    fn the_losses_that_are_survived_are_counted() {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        (status.quorum.voters, status.quorum.needed) = (7, 4);
        for (present, text) in [
            (7, "3 more losses are survived"),
            (5, "one more loss is survived"),
            (4, "one more loss is not survived"),
            (3, "one more loss is not survived"),
        ] {
            status.quorum.present = present;
            let line = format!("{present} of 7 voters, 4 needed: {text}\n");
            assert!(status.to_string().contains(&line), "{status}");
        }
    }

    #[test]
    fn a_lab_is_not_taken_for_real_boards() {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        assert!(status.to_string().starts_with("cluster home: "));
        status.lab = Some("demo".into());
        assert!(status.to_string().starts_with("cluster home in lab demo: "));
    }

    #[test]
    fn a_guest_that_moves_is_shown_with_its_destination() {
        let mut scene = Scene::new();
        assert!(web(&scene).ends_with("400 MiB"), "{}", web(&scene));
        scene.migrate(GAMMA);
        let shown = web(&scene);
        assert!(shown.contains("running  alpha"), "{shown}");
        assert!(shown.ends_with("400 MiB  moves to gamma"), "{shown}");
        let status = ClusterStatus::of("home", &scene.0);
        assert_eq!(status.guests[0].moves_to.as_deref(), Some("gamma"));
        assert_eq!(status.guests[0].trouble, None);
        scene.abort_migration(Reason::NotConverged);
        let shown = web(&scene);
        assert!(
            shown.ends_with(
                "its last move was given up: it wrote to its memory faster than that could be copied"
            ),
            "{shown}"
        );
        scene.migrate(GAMMA);
        scene.hand_over(true, Reason::None);
        let shown = web(&scene);
        assert!(shown.ends_with("400 MiB  starting on gamma"), "{shown}");
    }
}
