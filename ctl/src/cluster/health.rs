//! How warm boards are, and what holds their cores back, as their firmware tells.

use cluster_proto::service::ServiceMessage;
use cluster_proto::service::health::BoardHealth;
use hearth_common::report::Failure;

use super::load::telling;
use super::session::{Look, Session};
use super::view::View;

impl View {
    /// Takes in what boards say of their health. Most have no firmware that tells.
    ///
    /// # Errors
    /// The way there is broken.
    pub fn ask_health(&mut self, session: &mut Session, look: &Look) -> Result<(), Failure> {
        for board in telling(look) {
            let told = session.told(
                board,
                &ServiceMessage::AskHealth {},
                |message| match message {
                    ServiceMessage::Health { health } => Some(health),
                    _ => None,
                },
            )?;
            if let Some(health) = told.flatten() {
                self.take_health(&session.name(board), &health);
            }
        }
        Ok(())
    }

    fn take_health(&mut self, name: &str, health: &BoardHealth) {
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
        let mut view = View::of("home", &Scene::new().0);
        let name = view.boards[0].name.clone();
        let health = BoardHealth {
            temperature: 82_150,
            slowed: 0b1000,
            slowed_earlier: 0b1001,
        };
        view.take_health(&name, &health);
        let board = &view.boards[0];
        assert_eq!(board.temperature_c, Some(82.1));
        assert_eq!(board.slowed_by, ["it is near its limit of temperature"]);
        assert_eq!(board.slowed_earlier_by, ["its supply's voltage is low"]);
        let line = format!("  - {name}: 82.1 degrees Celsius; it is near its limit");
        assert!(view.to_string().contains(&line), "{view}");
    }
}
