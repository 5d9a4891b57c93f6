//! The tables of `hearth top`.

use std::fmt;

use cluster_proto::service::load::POINTS;
use hearth_client::status::Top;

use super::table::{self, percent_cell};
use super::{Render, row};

/// The levels of a sparkline, the lowest first.
const STEPS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The number of characters in a sparkline.
const SPARKLINE_WIDTH: usize = 20;

const _: () = assert!(POINTS.is_multiple_of(SPARKLINE_WIDTH));

/// Draws a history on a scale up to `full`, the newest value on the right. Each character shows the maximum of several
/// samples.
fn sparkline(history: &[u32], full: u32) -> String {
    let steps = history
        .rchunks(POINTS / SPARKLINE_WIDTH)
        .rev()
        .map(|periods| {
            let most = periods.iter().copied().max().unwrap_or(0).min(full);
            let top = STEPS.len() as u32 - 1;
            STEPS[((most * top + full / 2) / full.max(1)) as usize]
        });
    let steps: String = steps.collect();
    format!("{steps:>SPARKLINE_WIDTH$}")
}

impl Render for Top {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lab = self.lab.iter().map(|lab| format!(" in lab {lab}"));
        let lab: String = lab.collect();
        let state = if self.well { "well" } else { "NOT WELL" };
        writeln!(f, "cluster {}{lab}: {state}\n", self.cluster)?;
        let minutes = format!("LAST {} MINUTES", self.period_s * POINTS as u64 / 60);
        let mut rows = vec![row!["BOARD", "BUSY", "CORES", "MEMORY FREE", minutes]];
        for board in &self.boards {
            rows.push(row![
                board.name,
                if board.answers {
                    percent_cell(board.busy_percent)
                } else {
                    "no answer".into()
                },
                board.cores,
                format!("{} of {} MiB", board.memory_free_mib, board.memory_mib),
                sparkline(&board.course, 100),
            ]);
        }
        table::write(f, &rows)?;
        writeln!(f)?;
        let mut rows = vec![row![
            "GUEST", "STATE", "BOARD", "USED", "WAITED", "VCPUS", "MEMORY", minutes
        ]];
        for guest in &self.guests {
            let (state, board) = match &guest.board {
                Some(board) => (guest.state.as_str(), board.as_str()),
                None => (guest.state_id.as_str(), "-"),
            };
            rows.push(row![
                guest.name,
                state,
                board,
                percent_cell(guest.cpu_used_percent),
                percent_cell(guest.cpu_waited_percent),
                guest.vcpus,
                format!("{} MiB", guest.ram_mib),
                sparkline(&guest.course, 100 * u32::from(guest.vcpus.max(1))),
            ]);
        }
        table::write(f, &rows)
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::load::{BoardLoad, GuestLoad, LoadHistory};
    use hearth_client::status::ClusterStatus;
    use hearth_client::testing::{ALPHA, BETA, Scene, WEB};

    use super::*;
    use crate::render;

    #[test]
    fn a_curve_ends_now_and_shows_the_most() {
        let blank = " ".repeat(SPARKLINE_WIDTH - 2);
        assert_eq!(sparkline(&[0, 100, 0, 0], 100), format!("{blank}▁█"));
        assert_eq!(sparkline(&[], 100), " ".repeat(SPARKLINE_WIDTH));
        assert_eq!(sparkline(&[800; POINTS], 200), "█".repeat(SPARKLINE_WIDTH));
    }

    #[test]
    fn the_busiest_come_first_and_the_silent_last() {
        let mut scene = Scene::new();
        let job = scene.create("job", 100);
        scene.place(job, BETA);
        let mut status = ClusterStatus::of("home", &scene.0);
        for (board, name, guest, used) in [(ALPHA, "alpha", WEB, 10), (BETA, "beta", job, 900)] {
            assert_eq!(scene.0.state.guest(guest).map(|it| it.owner), Some(board));
            let of = |guest| GuestLoad {
                guest,
                used,
                waited: 0,
            };
            let load = BoardLoad {
                cores: 4,
                used,
                memory_free_mib: 1,
                guests: [of(guest)].into_iter().collect(),
            };
            status.add_load(name, &load);
        }
        let history = LoadHistory {
            guest: Some(job),
            points: [16, 32].into_iter().collect(),
        };
        let histories = [history].into_iter().collect();
        let top = Top::of(status, &[("beta".into(), histories)]);
        let boards: Vec<_> = top.boards.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(boards, ["beta", "alpha", "gamma"]);
        let guests: Vec<_> = top.guests.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(guests, ["job", "web"]);
        assert_eq!(top.guests[0].course, [50, 100]);
        let text = render::text(&top);
        let job = text.lines().find(|line| line.starts_with("job ")).unwrap();
        assert!(
            job.contains("beta") && job.contains("90 %") && job.ends_with('█'),
            "{job}"
        );
    }
}
