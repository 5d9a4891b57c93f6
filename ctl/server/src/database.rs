//! An SQLite database that threads share.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use hearth_client::{Code, Error, Result};
use hearth_common::private;
use rusqlite::types::{FromSql, Type};
use rusqlite::{Connection, ErrorCode, Params, Row};
use serde::de::DeserializeOwned;

use crate::threads::lock;

/// The version of all databases' tables, kept in `user_version`.
const SCHEMA_VERSION: u32 = 1;
/// How long to wait for another process, such as `hearth token`.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Database {
    connection: Mutex<Connection>,
    path: PathBuf,
}

impl Database {
    /// Opens a database, and runs `schema` if it is new.
    pub fn open(path: &Path, schema: &str) -> Result<Self> {
        // SQLite's journals have the same name with a suffix.
        for suffix in ["-wal", "-shm", "-journal"] {
            let mut journal = path.as_os_str().to_owned();
            journal.push(suffix);
            private::git::ignore(journal.as_ref())
                .map_err(|error| Error::file("write", path, error))?;
        }
        // SQLite would let everybody read a new file. An existing one must not be opened here, since closing it would
        // release the locks of this process's other connections.
        if let Err(error) = private::create_new(path)
            && error.kind() != ErrorKind::AlreadyExists
        {
            return Err(Error::file("write", path, error));
        }
        let database = Self {
            connection: Mutex::new(Connection::open(path).map_err(|it| failure(path, &it))?),
            path: path.into(),
        };
        let version = database.with(|connection| {
            connection.busy_timeout(BUSY_TIMEOUT)?;
            connection.execute_batch("PRAGMA journal_mode = WAL; BEGIN IMMEDIATE")?;
            let version: u32 =
                connection.pragma_query_value(None, "user_version", |it| it.get(0))?;
            if version == 0 {
                connection.execute_batch(schema)?;
                connection.pragma_update(None, "user_version", SCHEMA_VERSION)?;
            }
            connection.execute_batch("COMMIT")?;
            Ok(version)
        })?;
        if version > SCHEMA_VERSION {
            return Err(Code::Unsupported.error(format!(
                "{} was written by a newer release of Hearth: use that release, or move the file away",
                path.display()
            )));
        }
        Ok(database)
    }

    pub fn with<T>(&self, work: impl FnOnce(&mut Connection) -> rusqlite::Result<T>) -> Result<T> {
        work(&mut lock(&self.connection)).map_err(|error| failure(&self.path, &error))
    }

    /// Runs a statement, and returns how many rows it has changed.
    pub fn execute(&self, sql: &str, params: impl Params) -> Result<usize> {
        self.with(|connection| connection.prepare_cached(sql)?.execute(params))
    }

    pub fn rows<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Vec<T>> {
        self.with(|it| it.prepare_cached(sql)?.query_map(params, read)?.collect())
    }

    /// The one value of a query that has at most one row.
    pub fn value<T: FromSql>(&self, sql: &str, params: impl Params) -> Result<Option<T>> {
        Ok(self.rows(sql, params, |row| row.get(0))?.pop())
    }
}

fn failure(path: &Path, error: &rusqlite::Error) -> Error {
    let advice = match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
            "; move it away to start with an empty one, which does not affect the cluster"
        }
        _ => "",
    };
    Code::Failed.error(format!("cannot use {}: {error}{advice}", path.display()))
}

/// Reads a column that holds JSON.
pub fn json_column<T: DeserializeOwned>(row: &Row<'_>, index: usize) -> rusqlite::Result<T> {
    serde_json::from_str(&row.get::<_, String>(index)?)
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(index, Type::Text, error.into()))
}
