//! How busy boards and guests are, as their boards tell: `docs/how-to/load.md`.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::load::{BoardLoad, LoadHistories};
use cluster_proto::wire::codec::whole;
use hearth_common::report::Failure;

use super::clock::QUERIES_SINCE;
use super::session::{ClusterView, Session};
use super::view::ClusterStatus;

/// The boards that answer and know of loads.
pub fn reporting_boards(view: &ClusterView) -> Vec<BoardId> {
    let boards = view.state.boards().filter(|(_, board)| !board.witness);
    let tells = |board: &BoardId| view.supports(*board, QUERIES_SINCE);
    boards.map(|(board, _)| board).filter(tells).collect()
}

/// How busy a board is; nothing if it has not looked yet.
///
/// # Errors
/// The way there is broken.
fn ask(client: &mut Session, board: BoardId) -> Result<Option<BoardLoad>, Failure> {
    let reported = client.query(
        board,
        &ServiceMessage::AskLoad {},
        |message| match message {
            ServiceMessage::Load { load } => Some(whole(load).ok()),
            _ => None,
        },
    );
    Ok(reported?.flatten())
}

/// How busy each board is that tells.
///
/// # Errors
/// The way there is broken.
pub fn ask_all(
    client: &mut Session,
    view: &ClusterView,
) -> Result<Vec<(BoardId, BoardLoad)>, Failure> {
    let mut loads = Vec::new();
    for board in reporting_boards(view) {
        loads.extend(ask(client, board)?.map(|load| (board, load)));
    }
    Ok(loads)
}

/// How busy a board was over the last minutes.
///
/// # Errors
/// The way there is broken.
pub fn ask_histories(client: &mut Session, board: BoardId) -> Result<LoadHistories, Failure> {
    let reported = client.query(
        board,
        &ServiceMessage::AskCourses {},
        |message| match message {
            ServiceMessage::Courses { courses } => Some(whole(courses).ok()),
            _ => None,
        },
    );
    Ok(reported?.flatten().unwrap_or_default())
}

/// Thousandths as percent.
pub fn percent(thousandths: u16) -> f64 {
    f64::from(thousandths) / 10.0
}

/// Percent, as a table has them; a dash if nobody knows.
pub fn percent_cell(percent: Option<f64>) -> String {
    percent.map_or_else(|| "-".into(), |percent| format!("{percent:.0} %"))
}

impl ClusterStatus {
    /// Takes in how busy the board called `name` is. What it says of a guest that is another board's by now does not
    /// count.
    pub fn add_load(&mut self, name: &str, load: &BoardLoad) {
        if let Some(board) = self.boards.iter_mut().find(|it| it.name == name) {
            board.busy_percent = Some(percent(load.busy()));
        }
        let guests = self.guests.iter_mut();
        for guest in guests.filter(|it| it.board.as_deref() == Some(name)) {
            let reported = load.guest(GuestId(guest.number));
            guest.cpu_used_percent = reported.map(|it| percent(it.used));
            guest.cpu_waited_percent = reported.map(|it| percent(it.waited));
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::load::GuestLoad;

    use super::super::scene::{Scene, WEB};
    use super::*;

    #[test]
    fn what_boards_say_stands_in_the_tables() {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        let row = |status: &ClusterStatus, name: &str| {
            let text = status.to_string();
            let mut rows = text.lines().map(str::to_string);
            rows.find(|row| row.starts_with(name)).expect("a row")
        };
        let web = row(&status, "web ");
        assert!(web.contains("1      -     -       400 MiB"), "{web}");
        let of = |guest| GuestLoad {
            guest,
            used: 512,
            waited: 406,
        };
        let mut load = BoardLoad {
            cores: 4,
            used: 3_840,
            memory_free_mib: 100,
            guests: [of(WEB)].into_iter().collect(),
        };
        status.add_load("alpha", &load);
        load.guests[0].used = 0;
        status.add_load("beta", &load);
        assert!(row(&status, "alpha ").contains("4      96 %  "));
        assert!(row(&status, "gamma ").contains("4      -  "));
        let web = row(&status, "web ");
        assert!(web.contains("1      51 %  41 %    400 MiB"), "{web}");
        let json = serde_json::to_value(&status).unwrap();
        assert_eq!(json["boards"][0]["busy_percent"], 96.0);
        assert_eq!(json["boards"][2]["busy_percent"], serde_json::Value::Null);
        assert_eq!(json["guests"][0]["cpu_used_percent"], 51.2);
        assert_eq!(json["guests"][0]["cpu_waited_percent"], 40.6);
    }
}
