//! What the server remembers for longer than the boards do: events and load.

mod events;
mod load;

pub use events::{Event, EventFilter, EventLog};
pub use load::{LoadCurve, LoadHistory, Subject};

/// The tables of `history.db`. Times are in milliseconds since 1970 unless the column says otherwise.
pub const SCHEMA: &str = "
CREATE TABLE events (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    time INTEGER NOT NULL,   -- when it happened, or else when it was seen
    dated INTEGER NOT NULL,  -- whether that is when it happened
    era TEXT NOT NULL,
    log_index INTEGER NOT NULL,
    guest TEXT,
    board TEXT,
    text TEXT NOT NULL,
    author TEXT,
    record TEXT NOT NULL     -- JSON
);
CREATE INDEX events_by_index ON events (log_index);

-- The time comes first in the key, so that each minute is appended to a few pages. That spares an SD card.
CREATE TABLE load (
    minute INTEGER NOT NULL, -- since 1970
    subject TEXT NOT NULL,
    used INTEGER NOT NULL,   -- in tenths of a percent
    waited INTEGER NOT NULL,
    PRIMARY KEY (minute, subject)
) WITHOUT ROWID;

CREATE TABLE tasks (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    owner TEXT NOT NULL,
    idempotency_key TEXT,
    fingerprint TEXT NOT NULL,
    finished INTEGER NOT NULL,
    task TEXT NOT NULL,      -- JSON
    UNIQUE (owner, idempotency_key)
);

CREATE TABLE images (
    digest TEXT NOT NULL,
    owner TEXT NOT NULL,
    task INTEGER NOT NULL,   -- the one that has made it; 0 for an upload
    image TEXT NOT NULL,     -- JSON
    PRIMARY KEY (digest, owner, task)
);
";
