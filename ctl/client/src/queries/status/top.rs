//! The load of boards and guests with its recent history, the busiest first.

use cluster_proto::ids::GuestId;
use cluster_proto::service::load::{LoadHistories, PARTS, PERIOD};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::ClusterStatus;
use crate::base::ids::GuestState;
use crate::operations::boards::load::{ask_histories, reporting_boards};
use crate::{Client, Result};

/// The load of a cluster's boards and guests.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Top {
    /// The cluster's name.
    pub cluster: String,
    /// The name of its emulated network. Absent for real boards.
    pub lab: Option<String>,
    /// Whether nothing is wrong.
    pub well: bool,
    /// Seconds between two points of `course`.
    pub period_s: u64,
    /// The boards, the busiest first.
    pub boards: Vec<BoardUsage>,
    /// The guests, the busiest first.
    pub guests: Vec<GuestUsage>,
}

/// A board's load.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BoardUsage {
    /// The board's name.
    pub name: String,
    /// Whether it answers this client.
    pub answers: bool,
    /// Its load in percent of all cores, if it reports one.
    pub busy_percent: Option<f64>,
    /// The number of its cores.
    pub cores: u16,
    /// The memory that it has for guests.
    pub memory_mib: u32,
    /// The part of that memory which is free.
    pub memory_free_mib: u32,
    /// The history of its load in percent of all cores, the newest value last.
    pub course: Vec<u32>,
}

/// A guest's load.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GuestUsage {
    /// The guest's name.
    pub name: String,
    /// Its state in words.
    pub state: String,
    /// The identifier of `state`.
    #[serde(default)]
    pub state_id: GuestState,
    /// Its board, if it has one.
    pub board: Option<String>,
    /// The number of its vCPUs.
    pub vcpus: u16,
    /// Its CPU usage in percent of one core, if its board reports it.
    pub cpu_used_percent: Option<f64>,
    /// The time that its vCPUs wait for a core, summed up, in percent.
    pub cpu_waited_percent: Option<f64>,
    /// What it takes of its board's memory.
    pub memory_mib: u32,
    /// The size of its own memory, as configured.
    #[serde(default)]
    pub ram_mib: u32,
    /// The history of its CPU usage in percent of one core, the newest value last.
    pub course: Vec<u32>,
}

/// Returns the load of boards and guests.
///
/// # Errors
/// No board answers.
pub fn top(client: &mut Client) -> Result<Top> {
    let (status, view) = super::query_with_view(client)?;
    let mut histories = Vec::new();
    for board in reporting_boards(&view) {
        histories.push((client.board_name(board), ask_histories(client, board)?));
    }
    Ok(Top::of(status, &histories))
}

impl Top {
    /// Combines a status with the load histories, which are keyed by board name.
    pub fn of(status: ClusterStatus, histories: &[(String, LoadHistories)]) -> Self {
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
                state: match (guest.state(), &guest.board) {
                    // Scripts compare this value.
                    (GuestState::Waiting, None) => guest.phase.clone(),
                    _ => guest.state_text().into(),
                },
                state_id: guest.state(),
                name: guest.name,
                board: guest.board,
                vcpus: guest.vcpus,
                cpu_used_percent: guest.cpu_used_percent,
                cpu_waited_percent: guest.cpu_waited_percent,
                memory_mib: guest.memory_mib,
                ram_mib: guest.ram_mib,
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

/// Orders by descending load, with unknown loads last.
fn busiest_first(a: Option<f64>, b: Option<f64>) -> std::cmp::Ordering {
    b.unwrap_or(-1.0).total_cmp(&a.unwrap_or(-1.0))
}
