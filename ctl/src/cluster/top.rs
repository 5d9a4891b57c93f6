//! `hearth top`: how busy boards and guests are, live, the busiest first, with their last minutes.

use std::fmt;
use std::io::{IsTerminal as _, Read as _, Write as _, stdin, stdout};
use std::os::fd::AsFd as _;
use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::service::load::{LoadHistories, PARTS, PERIOD, POINTS};
use hearth_common::interrupt::{Interrupt, Woken};
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_common::terminal::Raw;
use rustix::termios::tcgetwinsize;
use serde::Serialize;

use super::load::{ask_histories, percent_cell, reporting_boards};
use super::reach::Target;
use super::session::Session;
use super::status;
use super::table;
use super::view::ClusterStatus;
use crate::row;

/// Between two looks. Boards have new figures less often.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// To the terminal's top left corner; the rest of a line cleared; all below cleared (ECMA-48: CUP, EL, ED).
const HOME: &str = "\x1b[H";
const END_OF_LINE: &str = "\x1b[K\n";
const REST: &str = "\x1b[J";
/// Ctrl-C, which sends no signal while the terminal gives single keys.
const CTRL_C: u8 = 3;
/// A curve's steps, the least first.
const STEPS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Points of a curve: each is the most of so many periods.
const SPARKLINE_WIDTH: usize = 20;
const _: () = assert!(POINTS.is_multiple_of(SPARKLINE_WIDTH));

/// Show how busy boards and guests are, the busiest first, with their last minutes; until q or Ctrl-C.
///
/// Without a terminal it shows that once.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// Show it once.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    reach: Target,
}

/// How busy a cluster is.
#[derive(Debug, Serialize)]
struct Top {
    cluster: String,
    lab: Option<String>,
    well: bool,
    /// Seconds between two points of `course`.
    period_s: u64,
    boards: Vec<BoardUsage>,
    guests: Vec<GuestUsage>,
}

#[derive(Debug, Serialize)]
struct BoardUsage {
    name: String,
    answers: bool,
    busy_percent: Option<f64>,
    cores: u16,
    memory_mib: u32,
    memory_free_mib: u32,
    /// Percent of all cores, the newest last.
    course: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct GuestUsage {
    name: String,
    state: &'static str,
    board: Option<String>,
    vcpus: u16,
    cpu_used_percent: Option<f64>,
    cpu_waited_percent: Option<f64>,
    memory_mib: u32,
    /// Percent of one core, the newest last.
    course: Vec<u32>,
}

/// Shows how busy the cluster is.
///
/// # Errors
/// Nobody answers.
pub fn run(arguments: &Arguments, json: bool) -> Result<Answer, Failure> {
    let mut client = arguments.reach.connect()?;
    let live = !arguments.once && (json || stdout().is_terminal());
    let top = match live {
        true => watch(&mut client, json),
        false => query(&mut client),
    };
    top.map(Answer::from)
}

fn query(client: &mut Session) -> Result<Top, Failure> {
    let (status, look) = status::query_with_view(client)?;
    let mut histories = Vec::new();
    for board in reporting_boards(&look) {
        histories.push((client.board_name(board), ask_histories(client, board)?));
    }
    Ok(Top::of(status, &histories))
}

/// Shows it again and again until q, Ctrl-C or another signal: on a terminal in place, in JSON an object a line. What
/// it was like in the end.
fn watch(client: &mut Session, json: bool) -> Result<Top, Failure> {
    let interrupt = Interrupt::catch_all().map_err(Failure::Trouble)?;
    let screen = (!json && stdin().is_terminal()).then(Raw::screen).flatten();
    loop {
        let top = query(client);
        let text = match &top {
            Ok(top) => Answer::from(top).line(json),
            Err(Failure::Trouble(trouble)) => trouble.clone(),
            Err(_) => return top,
        };
        let written = match json {
            true => writeln!(stdout(), "{text}"),
            false => write!(stdout(), "{}", in_place(&text, rows())),
        };
        if written.and_then(|()| stdout().flush()).is_err()
            || has_quit(&interrupt, screen.is_some())
        {
            return top;
        }
    }
}

/// How many lines the terminal has.
fn rows() -> usize {
    tcgetwinsize(stdout()).map_or(usize::MAX, |size| usize::from(size.ws_row).max(1))
}

/// Text over what the terminal shows; of more lines than it has the first.
fn in_place(text: &str, rows: usize) -> String {
    let lines: Vec<_> = text.lines().take(rows).collect();
    format!("{HOME}{}{REST}", lines.join(END_OF_LINE))
}

/// Waits until it is time to look again; whether the operator has left instead.
fn has_quit(interrupt: &Interrupt, has_keys: bool) -> bool {
    let input = stdin();
    match interrupt.wait_beside(POLL_INTERVAL, has_keys.then(|| input.as_fd())) {
        Woken::Signal => true,
        Woken::Time => false,
        Woken::Other => {
            let mut keys = [0; 64];
            // A terminal that is gone has an end.
            let typed = stdin().lock().read(&mut keys).unwrap_or(0);
            typed == 0
                || keys[..typed]
                    .iter()
                    .any(|key| matches!(key, b'q' | b'Q' | &CTRL_C))
        }
    }
}

impl Top {
    /// Of what `view` shows, with the last minutes that each board tells of.
    fn of(status: ClusterStatus, histories: &[(String, LoadHistories)]) -> Self {
        let history = |board: Option<&str>, guest: Option<u16>, cores: u32| -> Vec<u32> {
            let reported = histories
                .iter()
                .find(|(name, _)| Some(name.as_str()) == board);
            let mut of_board = reported.iter().flat_map(|(_, histories)| histories);
            let found = of_board.find(|it| it.guest == guest.map(GuestId));
            let points = found.iter().flat_map(|it| &it.points);
            points
                .map(|&point| u32::from(point) * 100 / PARTS / cores.max(1))
                .collect()
        };
        let boards = status.boards.into_iter().filter(|board| !board.witness);
        let mut boards: Vec<_> = boards
            .map(|board| BoardUsage {
                course: history(Some(&board.name), None, board.cores.into()),
                name: board.name,
                answers: board.answers,
                busy_percent: board.busy_percent,
                cores: board.cores,
                memory_mib: board.memory_mib,
                memory_free_mib: board.memory_free_mib,
            })
            .collect();
        let guests = status.guests.into_iter();
        let mut guests: Vec<_> = guests
            .map(|guest| GuestUsage {
                course: history(guest.board.as_deref(), Some(guest.number), 1),
                state: guest.state(),
                name: guest.name,
                board: guest.board,
                vcpus: guest.vcpus,
                cpu_used_percent: guest.cpu_used_percent,
                cpu_waited_percent: guest.cpu_waited_percent,
                memory_mib: guest.memory_mib,
            })
            .collect();
        boards.sort_by(|a, b| busiest_first(a.busy_percent, b.busy_percent));
        guests.sort_by(|a, b| busiest_first(a.cpu_used_percent, b.cpu_used_percent));
        Self {
            cluster: status.cluster,
            lab: status.lab,
            well: status.well,
            period_s: PERIOD.0 / 1_000_000,
            boards,
            guests,
        }
    }
}

/// Those of whom nothing is known come last; who is as busy as another stays where it is.
fn busiest_first(a: Option<f64>, b: Option<f64>) -> std::cmp::Ordering {
    b.unwrap_or(-1.0).total_cmp(&a.unwrap_or(-1.0))
}

/// A curve of percentages of which `full` is the top: each step the most of some periods, the newest at the right.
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

impl fmt::Display for Top {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
            rows.push(row![
                guest.name,
                guest.state,
                guest.board.as_deref().unwrap_or("-"),
                percent_cell(guest.cpu_used_percent),
                percent_cell(guest.cpu_waited_percent),
                guest.vcpus,
                format!("{} MiB", guest.memory_mib),
                sparkline(&guest.course, 100 * u32::from(guest.vcpus.max(1))),
            ]);
        }
        table::write(f, &rows)
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::load::{BoardLoad, GuestLoad, LoadHistory};

    use super::super::scene::{ALPHA, BETA, Scene, WEB};
    use super::*;

    #[test]
    fn a_curve_ends_now_and_shows_the_most() {
        let blank = " ".repeat(SPARKLINE_WIDTH - 2);
        assert_eq!(sparkline(&[0, 100, 0, 0], 100), format!("{blank}▁█"));
        assert_eq!(sparkline(&[], 100), " ".repeat(SPARKLINE_WIDTH));
        assert_eq!(sparkline(&[800; POINTS], 200), "█".repeat(SPARKLINE_WIDTH));
    }

    #[test]
    fn what_is_shown_in_place_fits_the_terminal() {
        assert_eq!(in_place("a\nb\nc\n", 2), "\x1b[Ha\x1b[K\nb\x1b[J");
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
        let text = top.to_string();
        let job = text.lines().find(|line| line.starts_with("job ")).unwrap();
        assert!(
            job.contains("beta") && job.contains("90 %") && job.ends_with('█'),
            "{job}"
        );
    }
}
