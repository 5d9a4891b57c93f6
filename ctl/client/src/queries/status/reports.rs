//! Adds to the status what only each board knows about itself: load, alerts, temperature, damage and disk space.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::service::health::BoardHealth;
use cluster_proto::service::load::BoardLoad;

use super::types::ClusterStatus;
use crate::ClusterView;
use crate::base::ids::{PhaseId, TroubleId};
use crate::base::trouble::SubjectId;
use crate::operations::boards::alerts::Alert;
use crate::operations::boards::damage::BoardDamage;
use crate::operations::boards::health::Throttle;
use crate::operations::boards::load::percent;
use crate::operations::boards::storage::{self, BoardStorage};
use crate::operations::containers::conditions::Conditions;
use crate::operations::guests::health::SymptomId;

impl ClusterStatus {
    /// Adds a board's load, ignoring guests that have since moved to another board.
    pub fn add_load(&mut self, name: &str, load: &BoardLoad) {
        if let Some(board) = self.board_mut(name) {
            board.busy_percent = Some(percent(load.busy()));
        }
        let guests = self.guests.iter_mut();
        for guest in guests.filter(|it| it.board.as_deref() == Some(name)) {
            let reported = load.guest(GuestId(guest.number));
            guest.cpu_used_percent = reported.map(|it| percent(it.used));
            guest.cpu_waited_percent = reported.map(|it| percent(it.waited));
        }
    }

    pub(super) fn add_version(&mut self, name: &str, version: &str) {
        if let Some(board) = self.board_mut(name) {
            board.version = Some(version.into());
        }
    }

    /// Adds the alerts that last: failures as troubles, the others as notes.
    pub(super) fn add_alerts(&mut self, alerts: &[Alert]) {
        for alert in alerts.iter().filter(|it| it.cleared.is_none()) {
            match alert.failure {
                true => self.add_trouble(
                    TroubleId::BoardAlert
                        .with(alert.sentence())
                        .of(SubjectId::Board, &alert.board),
                ),
                false => self.notes.push(alert.sentence()),
            }
            if let Some(row) = self.board_mut(&alert.board) {
                row.alerts.push(alert.clone());
            }
        }
        let lacks_disk = |alerts: &[Alert]| {
            alerts
                .iter()
                .any(|it| it.kind == "disk" && it.text.contains("USB disk"))
        };
        let unfounded = self
            .trouble_ids
            .iter()
            .position(|it| *it == TroubleId::NotFounded);
        if let Some(at) = unfounded.filter(|_| self.boards.iter().all(|it| lacks_disk(&it.alerts)))
        {
            self.troubles[at] = "the cluster waits: its state is on disks that are missing".into();
            self.trouble_details[at].text.clone_from(&self.troubles[at]);
        }
    }

    /// Adds dead guests as troubles, and those that only seem dead as notes.
    pub(super) fn add_symptoms(&mut self, symptoms: &[(GuestId, SymptomId)]) {
        for &(guest, symptom) in symptoms {
            let row = self.guests.iter_mut().find(|it| it.number == guest.0);
            let Some(row) = row.filter(|it| it.phase_id == PhaseId::Running) else {
                continue;
            };
            (row.symptom_id, row.symptom) = (Some(symptom), Some(symptom.fact().into()));
            let name = row.name.clone();
            let text = symptom.explain(&name, row.container);
            if symptom.is_certain() {
                row.trouble_id.get_or_insert(TroubleId::GuestDead);
                row.trouble.get_or_insert_with(|| symptom.fact().into());
                self.add_guest_trouble(&name, TroubleId::GuestDead.with(text));
            } else {
                self.notes.push(text!("guest {name}: {text}"));
            }
        }
    }

    /// Adds what a container's init has reported.
    pub(super) fn add_conditions(&mut self, guest: &str, conditions: &Conditions) {
        let row = self.guests.iter_mut().find(|it| it.name == guest);
        if let Some((row, trouble)) = row.zip(conditions.troubles.first()) {
            row.trouble_id.get_or_insert(trouble.id);
            row.trouble.get_or_insert_with(|| trouble.text.clone());
        }
        for trouble in &conditions.troubles {
            self.add_guest_trouble(guest, trouble.clone());
        }
        self.notes.extend(
            conditions
                .notes
                .iter()
                .map(|it| text!("guest {guest}: {it}")),
        );
    }

    /// Adds a board's temperature and throttling.
    pub(super) fn add_health(&mut self, name: &str, health: &BoardHealth) {
        if let Some(board) = self.board_mut(name) {
            board.temperature_c = Some(f64::from(health.temperature / 100) / 10.0);
            board.slowed_by = health.slowed_by().map(String::from).collect();
            board.slowed_by_ids = Throttle::from_bits(health.slowed);
            board.slowed_earlier_by = health.slowed_earlier_by().map(String::from).collect();
            board.slowed_earlier_by_ids =
                Throttle::from_bits(health.slowed_earlier & !health.slowed);
        }
        self.notes.push(text!("{name}: {health}"));
    }

    /// Adds the state of the boards' disks. Only a guest that waits for space makes the cluster not well.
    pub(super) fn add_storage(&mut self, view: &ClusterView, disks: &[(BoardId, BoardStorage)]) {
        for (board, storage) in disks {
            let name = view.board_name(*board);
            self.notes.extend(storage.pool_notes(&name));
            for guest in &storage.waiting {
                let text = storage::waiting_text(&name);
                self.add_guest_trouble(guest, TroubleId::WaitsForSpace.with(&text));
                if let Some(row) = self.guests.iter_mut().find(|it| it.name == *guest) {
                    (row.trouble_id, row.trouble) = (Some(TroubleId::WaitsForSpace), Some(text));
                }
            }
            if let Some(row) = self.board_mut(&name) {
                row.storage = Some(storage.clone());
            }
        }
    }

    /// Adds the boards' damage. Unrepaired damage makes the cluster not well.
    ///
    /// `up` and `upgrade` judge by [`ClusterStatus::of`] alone, so damage holds up neither.
    pub(super) fn add_damage(&mut self, view: &ClusterView, boards: &[(BoardId, BoardDamage)]) {
        for (board, damage) in boards {
            let name = view.board_name(*board);
            for trouble in damage.troubles(&name) {
                self.add_trouble(trouble.of(SubjectId::Board, &name));
            }
            if damage.repaired > 0 {
                self.notes.push(text!(
                    "{name} has repaired damage on its disk since it booted ({} in all; `hearth events` lists it): \
                     replace the disk if it happens again",
                    damage.repaired
                ));
            }
            if let Some(row) = self.board_mut(&name) {
                row.damage = Some(damage.clone());
            }
        }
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
