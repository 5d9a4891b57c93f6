//! Hands out clients, and follows changes to the configuration and key. All that only read share one session.

use std::fs;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use hearth_client::{Client, ClusterConfig, ConfigSource, Environment, Result};
use hearth_pack::Outline;

use crate::threads::lock;

pub struct Connector {
    source: ConfigSource,
    environment: Environment,
    state: Mutex<State>,
    /// Counts the changes of the configuration.
    generation: AtomicU64,
}

struct State {
    /// The last configuration without mistakes.
    config: ClusterConfig,
    stamps: Vec<Option<SystemTime>>,
    /// The client whose siblings are handed out. It sends nothing after it has connected.
    root: Option<Client>,
}

impl Connector {
    pub fn new(source: ConfigSource, environment: Environment) -> Result<Self> {
        let config = ClusterConfig::load(&source)?;
        Ok(Self {
            source,
            environment,
            state: Mutex::new(State {
                stamps: stamps(&config),
                config,
                root: None,
            }),
            generation: AtomicU64::new(0),
        })
    }

    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    pub fn cluster_name(&self) -> String {
        lock(&self.state).config.outline.cluster.to_string()
    }

    /// The public tag of the cluster's key.
    pub fn key_tag(&self) -> u32 {
        lock(&self.state).config.key_tag()
    }

    /// Reads something from the last configuration without mistakes.
    pub fn outline<T>(&self, read: impl FnOnce(&Outline) -> T) -> T {
        read(&lock(&self.state).config.outline)
    }

    /// Changes when clients should be replaced, because boards or keys may differ.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Reads the configuration again if one of its files has changed.
    ///
    /// # Errors
    /// It has mistakes now. They are reported once, and the former configuration stays in use.
    pub fn reload(&self) -> Result<()> {
        let mut state = lock(&self.state);
        let now = stamps(&state.config);
        if now != state.stamps {
            state.stamps = now;
            state.config = ClusterConfig::load(&self.source)?;
            self.replace_clients(&mut state);
        }
        Ok(())
    }

    /// Has the next client choose its key again, if a rotation is in progress. The better one changes as boards are
    /// repacked.
    pub fn choose_key_again(&self) {
        let mut state = lock(&self.state);
        if state.config.former_key.is_some() {
            self.replace_clients(&mut state);
        }
    }

    fn replace_clients(&self, state: &mut State) {
        state.root = None;
        self.generation.fetch_add(1, Ordering::Relaxed);
    }

    /// A client for reading.
    pub fn client(&self) -> Result<Client> {
        let mut state = lock(&self.state);
        let root = match state.root.take() {
            Some(root) => root,
            None => Client::connect(state.config.clone(), self.environment.clone())?,
        };
        state.root.insert(root).sibling()
    }

    /// A client for a change. Like a command, it has a session of its own, and reads the configuration as it is now.
    pub fn client_for_change(&self) -> Result<Client> {
        Client::connect(ClusterConfig::load(&self.source)?, self.environment.clone())
    }
}

/// The modification times of the files that a [`ClusterConfig`] is read from.
fn stamps(config: &ClusterConfig) -> Vec<Option<SystemTime>> {
    let paths = config.files();
    let modified = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
    paths.iter().map(|path| modified(path)).collect()
}
