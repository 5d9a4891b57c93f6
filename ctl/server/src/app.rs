//! The parts of a running server, which all requests and threads share.

use std::sync::Arc;

use hearth_client::{ConfigSource, Result};
use tokio::sync::Semaphore;

use crate::access::{Credentials, LoginThrottle, Principal};
use crate::connector::Connector;
use crate::consoles::Consoles;
use crate::database::Database;
use crate::history::{self, EventLog, LoadHistory};
use crate::host::Host;
use crate::images::ImageStore;
use crate::limits::{
    BACKUP_SCRATCH_BYTES, MAX_DOWNLOADS, MAX_LISTINGS, MAX_QUERIES, MAX_STREAMS, MAX_UPLOADS,
};
use crate::monitor::Monitor;
use crate::notify::{Inbox, Outbox};
use crate::quota::Quota;
use crate::state::StateFolder;
use crate::tasks::Tasks;

pub struct App {
    pub host: Box<dyn Host>,
    pub connector: Connector,
    pub credentials: Credentials,
    pub throttle: LoginThrottle,
    pub monitor: Monitor,
    pub events: EventLog,
    pub load: LoadHistory,
    pub tasks: Tasks,
    pub images: ImageStore,
    pub inbox: Inbox,
    pub outbox: Outbox,
    pub consoles: Consoles,
    pub query_slots: Arc<Semaphore>,
    /// Streams and consoles, by their token's id.
    pub stream_slots: Quota<String>,
    pub listing_slots: Arc<Semaphore>,
    pub download_slots: Arc<Semaphore>,
    pub upload_slots: Arc<Semaphore>,
}

impl App {
    pub fn open(source: ConfigSource, folder: &StateFolder, host: Box<dyn Host>) -> Result<Self> {
        let connector = Connector::new(source, host.environment())?;
        let database = Arc::new(Database::open(&folder.history_path(), history::SCHEMA)?);
        let is_inside = connector.environment().is_inside_cluster();
        let scratch_bytes = if is_inside { BACKUP_SCRATCH_BYTES } else { 0 };
        Ok(Self {
            monitor: Monitor::new(connector.cluster_name(), is_inside),
            credentials: Credentials::open(folder)?,
            throttle: LoginThrottle::default(),
            events: EventLog::open(database.clone())?,
            load: LoadHistory::new(database.clone()),
            tasks: Tasks::open(database.clone())?,
            images: ImageStore::open(folder.images_path(), database)?.reserving(scratch_bytes),
            inbox: Inbox::default(),
            outbox: Outbox::open(&folder.notifications_path())?,
            consoles: Consoles::default(),
            query_slots: Arc::new(Semaphore::new(MAX_QUERIES)),
            stream_slots: Quota::new(MAX_STREAMS),
            listing_slots: Arc::new(Semaphore::new(MAX_LISTINGS)),
            download_slots: Arc::new(Semaphore::new(MAX_DOWNLOADS)),
            upload_slots: Arc::new(Semaphore::new(MAX_UPLOADS)),
            connector,
            host,
        })
    }

    /// Writes a line to the log. Users' text cannot start a new line there, or send escape sequences.
    pub fn log(&self, line: &str) {
        self.host.log(&line.replace(char::is_control, " "));
    }

    /// Records what somebody has done, among the events and in the log.
    pub fn audit(&self, who: &Principal, guest: Option<&str>, board: Option<&str>, text: &str) {
        self.record(who, guest, board, format!("{} {text}", who.name));
    }

    /// The same for a whole sentence, where [`audit`](Self::audit) takes what follows the name.
    pub fn record(&self, who: &Principal, guest: Option<&str>, board: Option<&str>, text: String) {
        self.log(&text);
        let time = self.connector.environment().unix_ms();
        self.log_failure(self.events.add_action(&who.name, guest, board, text, time));
    }

    /// Logs the error of something that nobody waits for.
    pub fn log_failure(&self, result: Result<()>) {
        if let Err(error) = result {
            self.log(&error.message);
        }
    }
}
