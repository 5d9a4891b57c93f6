//! Connects to a cluster, also while its key is being rotated or `cluster.lock` is missing.

use std::net::SocketAddrV4;

use cluster_proto::ids::BoardId;
use cluster_proto::manifest::MAX_BOARDS;

use crate::{Client, ClusterConfig, ClusterView, Code, Environment, Result};

impl Client {
    /// Opens a client. During a key rotation it uses the key under which more boards answer; otherwise nothing is
    /// sent yet.
    ///
    /// # Errors
    /// No board has an address, or the transport cannot be opened.
    pub fn connect(config: ClusterConfig, environment: Environment) -> Result<Self> {
        let boards = config.addresses.iter().flatten().count();
        if boards == 0 {
            return Err(Code::Configuration.error(format!(
                "no board of cluster {} has an address: give them `address` in {}, or name one with --at",
                config.outline.cluster,
                config.path.display()
            )));
        }
        let mut client = Self::new(&config, &config.key, &environment)?;
        tracing::debug!(cluster = %config.outline.cluster, boards = client.asked(), "connecting");
        if let Some(former) = &config.former_key {
            // Boards drop the former key soon after the last one is repacked. A board that was started from an old
            // package has no other.
            let answering = client.answering()?;
            if answering < boards {
                let mut fallback = Self::new(&config, former, &environment)?;
                if fallback.answering()? > answering {
                    tracing::debug!("more boards answer under the former key; using that");
                    return Ok(fallback);
                }
            }
        }
        Ok(client)
    }

    /// Reads the configuration, the lock and the key again, and connects with them.
    ///
    /// # Errors
    /// Those of [`ClusterConfig::load`] and [`Client::connect`]. The client is unchanged then.
    pub fn reconnect(&mut self) -> Result<()> {
        let guard = self.guard.inherited();
        *self = Self::connect(
            ClusterConfig::load(&self.config.source)?,
            self.environment.clone(),
        )?;
        self.guard = guard;
        Ok(())
    }

    /// Reads again what the configuration and its lock say of guests. The boards must be the same.
    pub(crate) fn reload_outline(&mut self) -> Result<()> {
        self.outline = self.config.source.outline()?;
        Ok(())
    }

    /// Reads the cluster state without `cluster.lock`, which holds the boards' numbers. A board answers only to its
    /// own number, so one address after another is greeted under all of them.
    ///
    /// # Errors
    /// No board answers.
    pub fn view_without_lock(&mut self) -> Result<ClusterView> {
        let mut probe = self.config.clone();
        let keys = [Some(probe.key), probe.former_key];
        let boards = self.outline.boards.iter().zip(&self.config.addresses);
        for (board, address) in boards.filter(|it| it.1.is_some()) {
            probe.outline.boards = vec![board.clone(); MAX_BOARDS];
            for key in keys.iter().flatten() {
                if let Some(number) = Self::greet(&probe, *address, key, &self.environment)? {
                    probe.addresses = vec![None; MAX_BOARDS];
                    probe.addresses[number.at()] = *address;
                    return Self::new(&probe, key, &self.environment)?.view();
                }
            }
        }
        // The error of an ordinary attempt lists the addresses that were tried.
        self.view()
    }

    /// The number of the board at `address`, if one of this cluster answers there. `config` has [`MAX_BOARDS`] boards.
    pub(crate) fn number_at(
        config: &ClusterConfig,
        address: SocketAddrV4,
        environment: &Environment,
    ) -> Result<Option<BoardId>> {
        for key in [Some(config.key), config.former_key].iter().flatten() {
            if let Some(number) = Self::greet(config, Some(address), key, environment)? {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    /// The first board number under which anything answers at `address`.
    fn greet(
        config: &ClusterConfig,
        address: Option<SocketAddrV4>,
        key: &[u8; 32],
        environment: &Environment,
    ) -> Result<Option<BoardId>> {
        let probe = ClusterConfig {
            addresses: vec![address; MAX_BOARDS],
            ..config.clone()
        };
        let mut client = Self::new(&probe, key, environment)?;
        client.answering()?;
        for number in (0..).map(BoardId).take(MAX_BOARDS) {
            if client.encryption_support(number).is_some() {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    /// Another client, which never falls back to the former key.
    pub(crate) fn under_new_key(&self) -> Result<Self> {
        Self::new(&self.config, &self.config.key, &self.environment)
    }

    /// The boards and witnesses that do not answer under the new key; `None` unless the key is being rotated.
    pub fn without_new_key(&self) -> Result<Option<Vec<String>>> {
        if self.config.former_key.is_none() {
            return Ok(None);
        }
        let mut client = self.under_new_key()?;
        let mut silent = Vec::new();
        for board in self.outline.used() {
            let name = board.name.as_str();
            if client.peers(client.board(name)?)?.is_none() {
                silent.push(name.to_string());
            }
        }
        Ok(Some(silent))
    }

    /// Checks that a command for one board cannot reach another. Without `cluster.lock`, boards are numbered in the
    /// order of the configuration, and the cluster may number them differently.
    ///
    /// # Errors
    /// [`Code::Configuration`] if the numbers differ.
    pub fn check_board_numbers(&mut self) -> Result<()> {
        if !self.outline.lock.boards.is_empty() {
            return Ok(());
        }
        // If no board answers, the command itself will say so.
        let Ok(view) = self.view() else {
            return Ok(());
        };
        for (number, board) in view.state.boards() {
            if self
                .outline
                .find(&board.name)
                .is_some_and(|it| it != number)
            {
                return Err(Code::Configuration.error(text!(
                    "cluster.lock is missing, and without it {} would be taken for another board. Put it back, or \
                     have `hearth apply --dry-run` rebuild it",
                    board.name
                )));
            }
        }
        Ok(())
    }
}
