//! How warm boards are, and what holds their cores back, as their firmware tells.

use cluster_proto::service::ServiceMessage;
use cluster_proto::service::health::BoardHealth;
use hearth_common::report::Failure;

use super::load::reporting_boards;
use super::session::{ClusterView, Session};
use super::view::ClusterStatus;

impl ClusterStatus {
    /// Takes in what boards say of their health. Most have no firmware that tells.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn ask_health(&mut self, client: &mut Session, view: &ClusterView) -> Result<(), Failure> {
        for board in reporting_boards(view) {
            let reported =
                client.query(
                    board,
                    &ServiceMessage::AskHealth {},
                    |message| match message {
                        ServiceMessage::Health { health } => Some(health),
                        _ => None,
                    },
                )?;
            if let Some(health) = reported.flatten() {
                self.add_health(&client.board_name(board), &health);
            }
        }
        Ok(())
    }

    fn add_health(&mut self, name: &str, health: &BoardHealth) {
        if let Some(board) = self.boards.iter_mut().find(|it| it.name == name) {
            board.temperature_c = Some(f64::from(health.temperature / 100) / 10.0);
            board.slowed_by = health.slowed_by().collect();
            board.slowed_earlier_by = health.slowed_earlier_by().collect();
        }
        self.notes.push(format!("{name}: {health}"));
    }
}

#[cfg(test)]
mod tests {
    use super::super::scene::Scene;
    use super::*;

    #[test]
    fn a_hot_board_is_told() {
        let mut status = ClusterStatus::of("home", &Scene::new().0);
        let name = status.boards[0].name.clone();
        let health = BoardHealth {
            temperature: 82_150,
            slowed: 0b1000,
            slowed_earlier: 0b1001,
        };
        status.add_health(&name, &health);
        let board = &status.boards[0];
        assert_eq!(board.temperature_c, Some(82.1));
        assert_eq!(board.slowed_by, ["it is near its limit of temperature"]);
        assert_eq!(board.slowed_earlier_by, ["its supply's voltage is low"]);
        let line = format!("  - {name}: 82.1 degrees Celsius; it is near its limit");
        assert!(status.to_string().contains(&line), "{status}");
    }
}
