//! The options that say which cluster is meant, and the clock and network by which the tool reaches it.

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hearth_client::clock::Clock;
use hearth_client::transport::{Transport, Udp};
use hearth_client::{
    Client, ClusterConfig, Code, ConfigSource, Environment, Result, WithCode as _, in_cluster,
    parse_board_address,
};
use hearth_common::wire::Wire;
use hearth_pack::{Outline, secret};
use lab_clock::{Instant, instant};
use serde::Serialize;

use super::{Output, cancel_token};
use crate::embedded;
use crate::render::time::LocalTime;
use crate::render::{self, Render};

/// The options of every command that talks to a cluster.
#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Which cluster")]
pub struct Target {
    /// The cluster's configuration.
    #[arg(
        long,
        value_name = "FILE",
        env = "HEARTH_CLUSTER",
        default_value = "cluster.toml"
    )]
    pub cluster: PathBuf,
    /// The cluster's key; by default the one that the configuration names, or cluster.key beside it.
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// The lab that runs the boards; by default the only running lab with these boards, or else this machine's network.
    #[arg(long, value_name = "LAB", env = "HEARTH_LAB")]
    pub lab: Option<String>,
    /// Override the configured address of a board or witness; may be given several times.
    #[arg(long = "at", value_name = "BOARD=ADDRESS[:PORT]", value_parser = parse_board_address)]
    pub at: Vec<(String, SocketAddrV4)>,
}

impl Target {
    /// Where the configuration and the key are.
    pub fn source(&self) -> ConfigSource {
        // The server guest's configuration may name a key file that only the operator's machine has.
        let delivered = is_inside_cluster().then(|| self.cluster.with_file_name(secret::KEY_FILE));
        ConfigSource {
            cluster: self.cluster.clone(),
            key: self.key.clone().or(delivered),
            at: self.at.clone(),
        }
    }

    /// Reads the configuration and the key.
    pub fn config(&self) -> Result<ClusterConfig> {
        ClusterConfig::load(&self.source())
    }

    /// Opens a client that draws its progress on standard error.
    pub fn connect(&self) -> Result<Client> {
        self.connect_with(self.config()?)
    }

    /// Like [`Self::connect`], but leaves `[backup]` and `[[notify]]` out if they have mistakes.
    pub fn connect_despite_mistakes(&self) -> Result<Client> {
        let essentials = |_| ClusterConfig::load_essentials(&self.source());
        self.connect_with(self.config().or_else(essentials)?)
    }

    fn connect_with(&self, config: ClusterConfig) -> Result<Client> {
        let lab = self.lab_of(&config.outline).code(Code::InvalidRequest)?;
        Client::connect(config, interactive_environment(lab))
    }

    /// Runs a command that only asks the cluster.
    pub fn query<T: Render + Serialize>(
        &self,
        ask: impl FnOnce(&mut Client) -> Result<T>,
    ) -> Result<Output> {
        Ok(Output::of(&ask(&mut self.connect()?)?))
    }

    /// Runs a command that changes the cluster. Its answer names the lab, if the cluster is in one.
    pub fn change(&self, command: impl FnOnce(&mut Client) -> Result<Output>) -> Result<Output> {
        Self::change_through(self.connect()?, command)
    }

    /// Like [`Self::change`], but in spite of mistakes in `[backup]` and `[[notify]]`.
    pub fn change_urgently(
        &self,
        command: impl FnOnce(&mut Client) -> Result<Output>,
    ) -> Result<Output> {
        Self::change_through(self.connect_despite_mistakes()?, command)
    }

    fn change_through(
        mut client: Client,
        command: impl FnOnce(&mut Client) -> Result<Output>,
    ) -> Result<Output> {
        client.check_board_numbers()?;
        let output = command(&mut client)?;
        Ok(match client.network_name() {
            Some(lab) => output.in_lab(&lab),
            None => output,
        })
    }

    /// The lab that runs the cluster: the one that is named, or the only one that has its boards. With `--at`, no lab
    /// is looked for.
    ///
    /// # Errors
    /// Several labs have these boards.
    pub fn lab_of(&self, outline: &Outline) -> Result<Option<String>, String> {
        if self.lab.is_some() || !self.at.is_empty() || embedded::site().is_some() {
            return Ok(self.lab.clone());
        }
        // A lab runs witnesses like boards.
        let names = outline.used().map(|board| board.name.to_string());
        let mut own: Vec<_> = names.collect();
        own.sort();
        let boards_of = |lab: &String| {
            let mut boards = hearth_lab::boards(lab).unwrap_or_default();
            boards.sort();
            boards
        };
        let all = hearth_lab::labs().unwrap_or_default();
        let mut labs: Vec<_> = all
            .iter()
            .filter(|it| boards_of(it) == own)
            .cloned()
            .collect();
        if labs.is_empty() {
            // The file may be ahead of its lab, as after an interrupted `board add`.
            let is_own = |lab: &String| {
                *lab == outline.cluster.as_str() && boards_of(lab).iter().any(|it| own.contains(it))
            };
            labs.extend(all.into_iter().find(is_own));
        }
        if labs.len() > 1 {
            return Err(format!(
                "several labs have these boards: choose one with --lab: {}",
                labs.join(", ")
            ));
        }
        Ok(labs.pop())
    }
}

/// The clock and network of that lab, or else of this machine.
pub fn environment_for(lab: Option<String>) -> Environment {
    if let Some(site) = embedded::site() {
        return site.environment();
    }
    let transport: Arc<dyn Transport> = match lab {
        Some(lab) => Arc::new(LabNetwork(lab)),
        None if is_inside_cluster() => Arc::new(GuestNetwork),
        None => Arc::new(Udp),
    };
    Environment {
        clock: Arc::new(ProcessClock(Instant::now())),
        transport,
        ..Environment::default()
    }
}

/// The same with progress on standard error, and with the token that Ctrl-C cancels.
pub fn interactive_environment(lab: Option<String>) -> Environment {
    Environment {
        progress: render::progress::to_stderr(),
        cancel: cancel_token(),
        ..environment_for(lab)
    }
}

/// Whether this process runs in the server guest.
pub fn is_inside_cluster() -> bool {
    std::env::var_os(in_cluster::VARIABLE).is_some()
}

/// The network of the server guest.
struct GuestNetwork;

impl Transport for GuestNetwork {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        Udp.open()
    }

    fn is_inside_cluster(&self) -> bool {
        true
    }
}

/// The emulated network of the lab with that name.
struct LabNetwork(String);

impl Transport for LabNetwork {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        let wire = hearth_lab::LabWire::connect(&self.0, Default::default());
        Ok(Box::new(wire.code(Code::Transport)?))
    }

    fn name(&self) -> Option<String> {
        Some(self.0.clone())
    }
}

/// This machine's clock, or a lab's once the process has connected to one.
struct ProcessClock(Instant);

impl Clock for ProcessClock {
    fn format(&self, unix_ms: u64) -> String {
        LocalTime::now().show(unix_ms)
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }

    fn unix_time(&self) -> Duration {
        instant::since_epoch()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_read() {
        let alpha = |address: &str| Ok(("alpha".to_string(), address.parse().unwrap()));
        assert_eq!(
            parse_board_address("alpha=10.7.0.1"),
            alpha("10.7.0.1:7266")
        );
        assert_eq!(parse_board_address("alpha=10.7.0.1:9"), alpha("10.7.0.1:9"));
        assert!(parse_board_address("alpha").is_err() && parse_board_address("alpha=b").is_err());
    }
}
