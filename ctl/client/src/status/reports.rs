//! Adds to the status what only each board knows about itself: load, alerts, temperature, damage and disk space.

use cluster_proto::ids::GuestId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::health::BoardHealth;
use cluster_proto::service::load::BoardLoad;

use super::types::ClusterStatus;
use crate::boards::alerts;
use crate::boards::damage;
use crate::boards::health::Throttle;
use crate::boards::load::{percent, reporting_boards};
use crate::boards::storage;
use crate::guest_agent::claimed_addresses;
use crate::ids::{FormatId, TroubleId};
use crate::volumes::disks::hosts;
use crate::words::listed;
use crate::{Client, ClusterView, Result};

impl ClusterStatus {
    /// Adds a board's load, ignoring guests that have since moved to another board.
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

    /// Adds the alerts that last: failures as troubles, the others as notes.
    pub(super) fn ask_alerts(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
        let all = alerts::ask_all(client, view)?;
        for alert in all.into_iter().filter(|it| it.cleared.is_none()) {
            match alert.failure {
                true => self.add_trouble(TroubleId::BoardAlert, alert.to_string()),
                false => self.notes.push(alert.to_string()),
            }
            if let Some(row) = self.boards.iter_mut().find(|it| it.name == alert.board) {
                row.alerts.push(alert);
            }
        }
        Ok(())
    }

    /// Adds the addresses that guests' agents claim.
    pub(super) fn ask_guest_agents(
        &mut self,
        client: &mut Client,
        view: &ClusterView,
    ) -> Result<()> {
        for (guest, claims) in claimed_addresses(client, view, view.state.guests().map(|it| it.0))?
        {
            if let Some(row) = self.guest_mut(guest) {
                row.agent_addresses = claims;
            }
        }
        Ok(())
    }

    /// Adds temperature and throttling, for the boards whose firmware reports them.
    pub(super) fn ask_health(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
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
            board.slowed_by = health.slowed_by().map(String::from).collect();
            board.slowed_by_ids = Throttle::from_bits(health.slowed);
            board.slowed_earlier_by = health.slowed_earlier_by().map(String::from).collect();
            board.slowed_earlier_by_ids =
                Throttle::from_bits(health.slowed_earlier & !health.slowed);
        }
        self.notes.push(format!("{name}: {health}"));
    }

    /// Adds the state of the boards' disks. Only a guest that waits for space makes the cluster not well.
    pub(super) fn ask_storage(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
        let mut convertible = Vec::new();
        for board in hosts(view) {
            let Some(storage) = storage::ask(client, view, board)? else {
                continue;
            };
            let name = view.board_name(board);
            self.notes.extend(storage.pool_notes(&name));
            match (storage.format, &storage.not_convertible) {
                (FormatId::Extents, Some(why)) => self.notes.push(format!(
                    "the disk of {name} has extents, and cannot be converted to a pool: {why}"
                )),
                (FormatId::Extents, None) => convertible.push(name.clone()),
                _ => {}
            }
            for guest in &storage.waiting {
                let text = storage::waiting_text(&name);
                self.add_trouble(TroubleId::WaitsForSpace, format!("guest {guest}: {text}"));
                if let Some(row) = self.guests.iter_mut().find(|it| it.name == *guest) {
                    (row.trouble_id, row.trouble) = (Some(TroubleId::WaitsForSpace), Some(text));
                }
            }
            if let Some(row) = self.boards.iter_mut().find(|it| it.name == name) {
                row.storage = Some(storage);
            }
        }
        if !convertible.is_empty() {
            self.notes.push(format!(
                "the volumes on {} are extents: `hearth volume convert` makes a pool, \
                 for snapshots and clones",
                listed(&convertible, "and")
            ));
        }
        Ok(())
    }

    /// Adds the boards' damage. Unrepaired damage makes the cluster not well.
    ///
    /// `up` and `upgrade` judge by [`ClusterStatus::of`] alone, so damage holds up neither.
    pub(super) fn ask_damage(&mut self, client: &mut Client, view: &ClusterView) -> Result<()> {
        for (board, damage) in damage::ask_all(client, view)? {
            let name = view.board_name(board);
            for text in damage.troubles(&name) {
                self.add_trouble(TroubleId::DiskDamage, text);
            }
            if damage.repaired > 0 {
                self.notes.push(format!(
                    "{name} has repaired damage on its disk since it booted ({} in all; `hearth events` lists it): \
                     replace the disk if that goes on",
                    damage.repaired
                ));
            }
            if let Some(row) = self.boards.iter_mut().find(|it| it.name == name) {
                row.damage = Some(damage);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Scene;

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
        assert_eq!(board.slowed_by_ids, [Throttle::TemperatureLimit]);
        assert_eq!(board.slowed_earlier_by_ids, [Throttle::UnderVoltage]);
        let line = format!("{name}: 82.1 degrees Celsius; it is near its limit");
        assert!(status.notes.iter().any(|it| it.starts_with(&line)));
    }
}
