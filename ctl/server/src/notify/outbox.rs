//! `notifications.db`: a queue for each target, what was delivered, and the reporter's state.

use std::path::Path;

use hearth_client::Result;
use rusqlite::{Row, params};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::format::Notification;
use super::reporter::Reporter;
use super::send::Undelivered;
use crate::database::{Database, json_column};
use crate::encoding::to_json;
use crate::limits::{KEPT_NOTIFICATIONS, MAX_WAITING_NOTIFICATIONS};

const SCHEMA: &str = "
CREATE TABLE deliveries (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    target TEXT NOT NULL,
    state TEXT NOT NULL,                 -- waiting, delivered or dropped
    attempts INTEGER NOT NULL DEFAULT 0,
    refusals INTEGER NOT NULL DEFAULT 0, -- the attempts at which the target objected to this very message
    trouble TEXT,
    notification TEXT NOT NULL           -- JSON
);

CREATE TABLE progress (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    progress TEXT NOT NULL               -- JSON
);
";

/// How far the server has got with what it has seen.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Progress {
    pub reporter: Reporter,
    /// The id of the last event that the reporter has had.
    pub event: i64,
}

/// What has become of a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// It is in the queue.
    Waiting,
    /// The target has taken it.
    Delivered,
    /// It is no longer tried, because the queue was full or its target was removed.
    Dropped,
}

/// One notification for one target.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Delivery {
    /// Its number. A later one has a higher number.
    pub id: i64,
    /// The name of the `[[notify]]`.
    pub target: String,
    pub state: DeliveryState,
    /// How often it was tried.
    pub attempts: u32,
    /// Why it is not delivered.
    pub trouble: Option<String>,
    pub notification: Notification,
}

pub struct Outbox(Database);

impl Outbox {
    pub fn open(path: &Path) -> Result<Self> {
        Database::open(path, SCHEMA).map(Self)
    }

    /// What was stored last. State that cannot be read counts as none, so that what is wrong is reported once more.
    pub fn progress(&self) -> Result<Option<Progress>> {
        let read = |row: &Row<'_>| Ok(json_column(row, 0).ok());
        let stored = self.0.rows("SELECT progress FROM progress", [], read)?;
        Ok(stored.into_iter().flatten().next())
    }

    /// Queues `notifications` for each target, and stores `progress`, both or neither.
    pub fn commit(
        &self,
        progress: &Progress,
        notifications: &[Notification],
        targets: &[&str],
    ) -> Result<()> {
        self.0.with(|connection| {
            let transaction = connection.transaction()?;
            transaction.execute("INSERT OR REPLACE INTO progress VALUES (1, ?)", [to_json(progress)])?;
            for notification in notifications {
                for target in targets {
                    let sql = "INSERT INTO deliveries (target, state, notification) VALUES (?, 'waiting', ?)";
                    transaction.execute(sql, params![target, to_json(notification)])?;
                    let sql = "UPDATE deliveries SET state = 'dropped', trouble = 'the queue was full' WHERE id IN (
                                   SELECT id FROM deliveries WHERE target = ? AND state = 'waiting'
                                   ORDER BY id DESC LIMIT -1 OFFSET ?)";
                    transaction.execute(sql, params![target, MAX_WAITING_NOTIFICATIONS])?;
                }
                let sql = "DELETE FROM deliveries WHERE state != 'waiting' AND id <= last_insert_rowid() - ?";
                transaction.execute(sql, [KEPT_NOTIFICATIONS])?;
            }
            transaction.commit()
        })
    }

    /// Drops what waits for any other target than these. Without targets, it also forgets what was reported.
    pub fn keep_only(&self, targets: &[&str]) -> Result<()> {
        let sql = "UPDATE deliveries SET state = 'dropped', trouble = 'its [[notify]] was removed or renamed'
                   WHERE state = 'waiting' AND target NOT IN (SELECT value FROM json_each(?))";
        self.0.execute(sql, [to_json(&targets)])?;
        self.0
            .execute("DELETE FROM progress WHERE ?", [targets.is_empty()])
            .map(drop)
    }

    /// The oldest that waits for `target`. One that was refused goes behind the others, so that it holds none up.
    pub fn next(&self, target: &str) -> Result<Option<(i64, Notification)>> {
        let sql = "SELECT id, notification FROM deliveries WHERE target = ? AND state = 'waiting'
                   ORDER BY refusals, id LIMIT 1";
        let read = |row: &Row<'_>| Ok((row.get(0)?, json_column(row, 1)?));
        Ok(self.0.rows(sql, [target], read)?.pop())
    }

    /// The number of the last notification that was queued for `target`.
    pub fn newest(&self, target: &str) -> Result<Option<i64>> {
        let sql = "SELECT id FROM deliveries WHERE target = ? ORDER BY id DESC LIMIT 1";
        self.0.value(sql, [target])
    }

    pub fn record_attempt(&self, id: i64, failure: Option<&Undelivered>) -> Result<()> {
        let sql =
            "UPDATE deliveries SET attempts = attempts + 1, refusals = refusals + ?3, trouble = ?2,
                       state = iif(?2 IS NULL, 'delivered', state) WHERE id = ?1";
        let trouble = failure.map(|it| &it.trouble);
        let is_refusal = failure.is_some_and(|it| it.is_about_message);
        self.0.execute(sql, params![id, trouble, is_refusal])?;
        Ok(())
    }

    pub fn waiting(&self, target: &str) -> Result<u32> {
        let sql = "SELECT count(*) FROM deliveries WHERE target = ? AND state = 'waiting'";
        Ok(self.0.value(sql, [target])?.unwrap_or(0))
    }

    /// The newest deliveries whose number is below `before`, the newest first.
    pub fn list(&self, before: Option<i64>, limit: u32) -> Result<Vec<Delivery>> {
        let sql = "SELECT id, target, state, attempts, trouble, notification FROM deliveries
                   WHERE id < ? ORDER BY id DESC LIMIT ?";
        self.0
            .rows(sql, params![before.unwrap_or(i64::MAX), limit], |row| {
                Ok(Delivery {
                    id: row.get(0)?,
                    target: row.get(1)?,
                    state: match row.get_ref(2)?.as_str()? {
                        "waiting" => DeliveryState::Waiting,
                        "delivered" => DeliveryState::Delivered,
                        _ => DeliveryState::Dropped,
                    },
                    attempts: row.get(3)?,
                    trouble: row.get(4)?,
                    notification: json_column(row, 5)?,
                })
            })
    }
}
