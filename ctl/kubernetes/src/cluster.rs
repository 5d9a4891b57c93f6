//! The operator's two threads for its cluster, since the client library blocks. One polls and one runs tasks, so the
//! site keeps reporting during a long transfer. Each takes one of a board's four sessions.

use std::fs;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::SystemTime;

use hearth_client::events::EventRecord;
use hearth_client::key_guard::Authority;
use hearth_client::managed::{BackupReference, Observer, SitePlacement, SiteReport};
use hearth_client::{
    CancelToken, Client, ClusterConfig, Code, ConfigSource, Environment, Progress, Result, lock,
};
use hearth_fleet::site::{Task, execute, record_marker};
use tokio::sync::oneshot;

/// The client library keeps several cluster states on its stack. Only what is used takes memory.
const STACK_BYTES: usize = 64 << 20;
/// The most remarks of one task that wait to be passed on.
const MAX_NOTES: usize = 16;

/// What a poll has found.
pub type Polled = Result<Option<(SiteReport, Vec<EventRecord>)>>;
/// How a task has ended.
pub type Ended = Result<Option<BackupReference>>;

/// A client that is opened when it is needed, and again when its configuration or key has changed.
struct Connection {
    source: ConfigSource,
    environment: Environment,
    open: Option<(Client, [Option<SystemTime>; 4])>,
    observer: Option<Observer>,
}

fn modified(client: &Client) -> [Option<SystemTime>; 4] {
    let files = client.config().files();
    files.map(|it| fs::metadata(it).and_then(|it| it.modified()).ok())
}

impl Connection {
    fn with_client<T>(
        &mut self,
        action: impl FnOnce(&mut Client, &mut Option<Observer>) -> Result<T>,
    ) -> Result<T> {
        let (mut client, stamps) = match self.open.take().filter(|it| modified(&it.0) == it.1) {
            Some(open) => open,
            None => {
                let config = ClusterConfig::load(&self.source)?;
                let mut client = Client::connect(config, self.environment.clone())?;
                client.restrict(Authority::Operator);
                lock::rebuild_if_missing(&mut client)?;
                self.observer = None;
                let stamps = modified(&client);
                (client, stamps)
            }
        };
        let result = action(&mut client, &mut self.observer);
        if !result.as_ref().is_err_and(|it| it.code == Code::Transport) {
            self.open = Some((client, stamps));
        }
        result
    }
}

type Request = Box<dyn FnOnce(&mut Connection) + Send>;

/// A thread with a connection. It ends when this is dropped.
struct Thread(mpsc::Sender<Request>);

impl Thread {
    fn spawn(
        name: &str,
        source: &ConfigSource,
        environment: &Environment,
    ) -> std::io::Result<Self> {
        let (sender, requests) = mpsc::channel::<Request>();
        let (source, environment) = (source.clone(), environment.clone());
        let builder = std::thread::Builder::new().name(name.into());
        builder.stack_size(STACK_BYTES).spawn(move || {
            let mut connection = Connection {
                source,
                environment,
                open: None,
                observer: None,
            };
            requests.iter().for_each(|request| request(&mut connection));
        })?;
        Ok(Self(sender))
    }

    /// The receiver fails only if the thread has panicked.
    fn call<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut Client, &mut Option<Observer>) -> Result<T> + Send + 'static,
    ) -> oneshot::Receiver<Result<T>> {
        let (sender, receiver) = oneshot::channel();
        let request = move |it: &mut Connection| drop(sender.send(it.with_client(action)));
        let _ = self.0.send(Box::new(request));
        receiver
    }
}

/// What the running task has said and the operator has not fetched.
#[derive(Default)]
pub struct Remarks {
    /// The newest line about its progress.
    pub progress: Option<String>,
    pub notes: Vec<String>,
}

impl Remarks {
    fn add(&mut self, event: Progress) {
        match event {
            Progress::Note { text } if self.notes.len() < MAX_NOTES => self.notes.push(text.into()),
            Progress::Step { text } | Progress::Waiting { text } => {
                self.progress = Some(text.into())
            }
            Progress::Status { label, text } => self.progress = Some(format!("{label}: {text}")),
            Progress::Transfer { label, percent, .. } => {
                self.progress = Some(format!("{label}: {percent} %"));
            }
            Progress::Note { .. } | Progress::Ended { .. } => {}
        }
    }
}

/// The cluster of a site.
pub struct Cluster {
    poller: Thread,
    worker: Thread,
    remarks: Arc<Mutex<Remarks>>,
    cancel: Mutex<CancelToken>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Cluster {
    /// Starts the threads. Nothing is sent to the boards yet.
    pub fn new(source: &ConfigSource, environment: &Environment) -> std::io::Result<Self> {
        Ok(Self {
            poller: Thread::spawn("poller", source, environment)?,
            worker: Thread::spawn("worker", source, environment)?,
            remarks: Arc::default(),
            cancel: Mutex::default(),
        })
    }

    /// Begins a poll. See [`Observer::poll`]. It first records the session's marker, which must not wait for a task.
    pub fn poll(&self, thorough: bool, marker: Option<SitePlacement>) -> oneshot::Receiver<Polled> {
        self.poller.call(move |client, observer| {
            if let Some(marker) = marker {
                record_marker(client, marker)?;
            }
            let observer = observer.get_or_insert_with(|| Observer::new(client));
            observer.poll(client, thorough)
        })
    }

    /// Begins a task. Its thread calls `read_user_data` if the task names a Secret.
    pub fn start(
        &self,
        task: Task,
        read_user_data: impl FnOnce(&str) -> Result<String> + Send + 'static,
    ) -> oneshot::Receiver<Ended> {
        let (cancel, remarks) = (CancelToken::default(), self.remarks.clone());
        *lock(&self.cancel) = cancel.clone();
        *lock(&remarks) = Remarks::default();
        self.worker.call(move |client, _| {
            client.observe(Arc::new(move |event| lock(&remarks).add(event)), cancel);
            execute(client, &task.with_user_data(read_user_data)?)
        })
    }

    /// Asks the running task to stop.
    pub fn cancel(&self) {
        lock(&self.cancel).cancel();
    }

    pub fn take_remarks(&self) -> Remarks {
        std::mem::take(&mut lock(&self.remarks))
    }
}
