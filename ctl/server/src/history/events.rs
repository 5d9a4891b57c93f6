//! The cluster's events, and what users of the API have done, in one log.

use std::sync::Arc;

use hearth_client::Result;
use hearth_client::clock::rfc3339;
use hearth_client::events::EventRecord;
use rusqlite::{Connection, named_params, params};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::database::{Database, json_column};
use crate::encoding::to_json;
use crate::limits::{KEPT_EVENTS, MAX_PAGE};

/// A board dates its alerts by its own uptime, so the time of day that they get differs a little each time.
const SAME_TIME_MS: i64 = 2_000;
const DEFAULT_PAGE: u32 = 100;

/// An event of the cluster, or something that a user of the API has done.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Event {
    /// Its number in the server's log. A later event has a higher one.
    pub id: i64,
    /// When it happened, or else when the server first saw it, in milliseconds since 1970.
    pub logged_unix_ms: i64,
    /// The token that did it, if `what` is `api`.
    pub by: Option<String>,
    #[serde(flatten)]
    pub record: EventRecord,
}

/// Selects events. All conditions must hold.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventFilter {
    /// Only those of this guest.
    pub guest: Option<String>,
    /// Only those of this board.
    pub board: Option<String>,
    /// Only those whose text contains this, in upper or lower case.
    pub search: Option<String>,
    /// Only those since this time, in milliseconds since 1970.
    pub since: Option<i64>,
    /// Only those up to this time.
    pub until: Option<i64>,
    /// Only those with a lower `id`.
    pub before: Option<i64>,
    /// Only those with a higher `id`. The oldest that match are returned then, instead of the newest.
    pub after: Option<i64>,
    /// At most this many; 100 by default, and never more than 1,000.
    pub limit: Option<u32>,
}

pub struct EventLog {
    database: Arc<Database>,
    newest: watch::Sender<i64>,
}

impl EventLog {
    pub fn open(database: Arc<Database>) -> Result<Self> {
        let newest = database.with(|connection| newest_id(connection))?;
        Ok(Self {
            database,
            newest: watch::Sender::new(newest),
        })
    }

    /// Follows the id of the newest event.
    pub fn subscribe(&self) -> watch::Receiver<i64> {
        self.newest.subscribe()
    }

    /// Adds the events of the cluster that the log lacks. Boards offer the same ones again whenever the server starts.
    ///
    /// Log indexes start over in each `era`, so an event without a time is recognised only within one. An event of
    /// the cluster state is recognised by its fields, since another release may have logged it in other words.
    pub fn add(&self, era: &str, records: &[EventRecord], now_ms: u64) -> Result<()> {
        let fields = "'$.what', '$.reason_id', '$.board', '$.guest', '$.service', '$.group'";
        let sql = format!(
            "SELECT 1 FROM events WHERE log_index = ?1 AND author IS NULL
             AND (text = ?2 OR json_extract(record, {fields}) = json_extract(?6, {fields}))
             AND CASE WHEN dated AND ?3 IS NOT NULL THEN abs(time - ?3) <= ?4 ELSE era = ?5 END"
        );
        self.append(|connection| {
            for record in records {
                let index = record.index.cast_signed();
                let time = record.unix_ms.map(u64::cast_signed);
                let json = record.reason_id.map(|_| to_json(record));
                let known = params![index, record.text, time, SAME_TIME_MS, era, json];
                if !connection.prepare_cached(&sql)?.exists(known)? {
                    insert(connection, era, record, None, now_ms)?;
                }
            }
            Ok(())
        })
    }

    /// Adds something that the token `by` has done.
    pub fn add_action(
        &self,
        by: &str,
        guest: Option<&str>,
        board: Option<&str>,
        text: String,
        now_ms: u64,
    ) -> Result<()> {
        let record = EventRecord {
            what: "api".into(),
            guest: guest.map(String::from),
            board: board.map(String::from),
            text,
            time: Some(rfc3339(now_ms)),
            unix_ms: Some(now_ms),
            ..EventRecord::default()
        };
        self.append(|connection| insert(connection, "", &record, Some(by), now_ms))
    }

    fn append(&self, add: impl FnOnce(&Connection) -> rusqlite::Result<()>) -> Result<()> {
        self.database.with(|connection| {
            let transaction = connection.transaction()?;
            add(&transaction)?;
            let newest = newest_id(&transaction)?;
            let oldest = newest - i64::from(KEPT_EVENTS);
            transaction.execute("DELETE FROM events WHERE id <= ?", [oldest])?;
            transaction.commit()?;
            self.newest.send_replace(newest);
            Ok(())
        })
    }

    /// The matching events, the oldest first. Unless `guests` is empty, only theirs are looked at.
    pub fn list(&self, filter: &EventFilter, guests: &[String]) -> Result<Vec<Event>> {
        let order = if filter.after.is_some() {
            "ASC"
        } else {
            "DESC"
        };
        let sql = format!(
            "SELECT id, time, author, record FROM events
             WHERE id > :after AND id < :before AND time BETWEEN :since AND :until
               AND (:guest IS NULL OR guest = :guest) AND (:board IS NULL OR board = :board)
               AND (:search IS NULL OR instr(lower(text), lower(:search)))
               AND (:guests = '[]' OR guest IN (SELECT value FROM json_each(:guests)))
             ORDER BY id {order} LIMIT :limit"
        );
        let params = named_params! {
            ":after": filter.after.unwrap_or(0),
            ":before": filter.before.unwrap_or(i64::MAX),
            ":since": filter.since.unwrap_or(0),
            ":until": filter.until.unwrap_or(i64::MAX),
            ":guest": filter.guest,
            ":board": filter.board,
            ":search": filter.search,
            ":guests": to_json(&guests),
            ":limit": filter.limit.unwrap_or(DEFAULT_PAGE).min(MAX_PAGE),
        };
        let mut events = self.database.rows(&sql, params, |row| {
            Ok(Event {
                id: row.get(0)?,
                logged_unix_ms: row.get(1)?,
                by: row.get(2)?,
                record: json_column(row, 3)?,
            })
        })?;
        events.sort_by_key(|event| event.id);
        Ok(events)
    }
}

fn newest_id(connection: &Connection) -> rusqlite::Result<i64> {
    connection.query_row("SELECT ifnull(max(id), 0) FROM events", [], |it| it.get(0))
}

fn insert(
    connection: &Connection,
    era: &str,
    record: &EventRecord,
    author: Option<&str>,
    now_ms: u64,
) -> rusqlite::Result<()> {
    let sql = "INSERT INTO events VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
    connection.prepare_cached(sql)?.execute(params![
        record.unix_ms.unwrap_or(now_ms).cast_signed(),
        record.unix_ms.is_some(),
        era,
        record.index.cast_signed(),
        record.guest,
        record.board,
        record.text,
        author,
        to_json(record)
    ])?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(index: u64, text: &str, unix_ms: Option<u64>) -> EventRecord {
        EventRecord {
            index,
            text: text.into(),
            unix_ms,
            ..EventRecord::default()
        }
    }

    #[test]
    fn an_event_that_boards_offer_again_is_kept_once() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::open(&folder.path().join("db"), crate::history::SCHEMA);
        let log = EventLog::open(Arc::new(database.unwrap())).unwrap();
        let add = |era, records: &[EventRecord]| {
            log.add(era, records, 500_000).unwrap();
            log.list(&EventFilter::default(), &[]).unwrap().len()
        };
        let (founded, hot) = (record(1, "founded", None), record(7, "hot", Some(10_000)));
        assert_eq!(add("a", &[founded.clone(), hot.clone()]), 2);
        assert_eq!(
            add(
                "a",
                &[
                    record(1, "founded", Some(9)),
                    record(7, "hot", Some(10_040))
                ]
            ),
            2
        );
        assert_eq!(
            add("a", &[record(7, "hot", Some(70_000))]),
            3,
            "it was raised again"
        );
        assert_eq!(
            add("b", &[hot, founded]),
            4,
            "a new era has the old events, and is founded"
        );
        let worded = |guest: &str, text| EventRecord {
            reason_id: Some(hearth_client::ids::ReasonId::Operator),
            guest: Some(guest.into()),
            ..record(9, text, None)
        };
        assert_eq!(add("b", &[worded("web", "web is to run")]), 5);
        assert_eq!(add("b", &[worded("web", "web is starting")]), 5);
        assert_eq!(add("b", &[worded("db", "db is starting")]), 6);
    }
}
