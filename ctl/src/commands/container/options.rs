//! The container's options of `hearth guest create` and `hearth guest set`.

use std::path::PathBuf;

use hearth_client::create::ContainerGuestRequest;
use hearth_client::edit::{ContainerChange, show};
use hearth_client::{Client, Code, Result};
use hearth_common::units::Unit;

use crate::commands::create::mib;

/// The options that both commands have.
#[derive(clap::Args)]
#[command(next_help_heading = "Containers")]
pub struct ContainerOptions {
    /// A variable, which everybody who sees the guest's settings can read; may be given several times.
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = variable)]
    env: Vec<(String, String)>,
    /// A file with all its secret variables, one NAME=VALUE per line.
    #[arg(long, value_name = "FILE")]
    pub env_file: Option<PathBuf>,
    /// A path in the container that updates keep, like the image's VOLUMEs; may be given several times.
    #[arg(long = "volume", value_name = "PATH")]
    volumes: Vec<String>,
    /// A program that replaces the image's ENTRYPOINT and CMD.
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// The time from STOPSIGNAL to SIGKILL (30, or 1m); by default 10 seconds.
    #[arg(long, value_name = "SECONDS", value_parser = |it: &str| Unit::SECONDS.parse_option::<u32>(it))]
    stop_timeout: Option<u32>,
    /// Replaces the image's CMD.
    #[arg(last = true)]
    command: Option<Vec<String>>,
}

impl ContainerOptions {
    pub fn add_to(&self, request: &mut ContainerGuestRequest) -> Result<()> {
        // The parser does not tell which words have followed `--`. Docker's `-v PATH` must not become the command.
        let separated = std::env::args_os()
            .skip_while(|it| it != "--")
            .skip(1)
            .count();
        if let Some(words) = self.command.as_ref().filter(|it| it.len() > separated) {
            return Err(Code::InvalidRequest.error(format!(
                "unexpected argument {:?}: put a command after `--`, and a path to keep after --volume", words[0]
            )));
        }
        request.env = self.env.iter().cloned().collect();
        request.env_file = self.env_file.clone();
        request.volumes = self.volumes.clone();
        request.entrypoint = self.entrypoint();
        request.stop_timeout_s = self.stop_timeout;
        request.command = self.command.clone();
        Ok(())
    }

    fn entrypoint(&self) -> Option<Vec<String>> {
        self.entrypoint.clone().map(|it| unless_blank(vec![it]))
    }
}

/// The options of `hearth guest set`.
#[derive(clap::Args)]
#[command(next_help_heading = "Containers")]
pub struct ContainerEdits {
    #[command(flatten)]
    pub shared: ContainerOptions,
    /// Remove a variable or secret; may be given several times.
    #[arg(long, value_name = "NAME")]
    unset_env: Vec<String>,
    /// Stop keeping a path that --volume has added; may be given several times.
    #[arg(long, value_name = "PATH")]
    remove_volume: Vec<String>,
    /// Replaces the image's USER.
    #[arg(long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Grow its data volume to this size, such as 16G.
    #[arg(long, value_parser = mib)]
    size: Option<u32>,
}

impl ContainerEdits {
    /// The change, without the paths that the guest keeps already: [`Self::merge_volumes`] adds those.
    pub fn change(&self) -> ContainerChange {
        let (shared, mut change) = (&self.shared, ContainerChange::default());
        change.env = shared.env.iter().cloned().collect();
        change.unset = self.unset_env.clone();
        change.entrypoint = shared.entrypoint();
        change.command = shared.command.clone().map(unless_blank);
        change.user = self.user.clone();
        (change.stop_timeout_s, change.size_mib) = (shared.stop_timeout, self.size);
        let changes_volumes = !shared.volumes.is_empty() || !self.remove_volume.is_empty();
        change.volumes = changes_volumes.then(|| shared.volumes.clone());
        change
    }

    /// Completes the change's list of paths, which replaces the guest's.
    pub fn merge_volumes(
        &self,
        client: &mut Client,
        guest: &str,
        change: &mut ContainerChange,
    ) -> Result<()> {
        let Some(volumes) = &mut change.volumes else {
            return Ok(());
        };
        let present = show(client, guest)?
            .container
            .map_or_else(Vec::new, |it| it.volumes);
        if let Some(unknown) = self.remove_volume.iter().find(|it| !present.contains(it)) {
            return Err(Code::NotFound.error(format!(
                "{unknown} is not among the `volumes` in `hearth guest show {guest}`"
            )));
        }
        volumes.retain(|it| !present.contains(it));
        volumes.splice(
            ..0,
            present
                .into_iter()
                .filter(|it| !self.remove_volume.contains(it)),
        );
        Ok(())
    }
}

/// A single empty word stands for an empty list.
fn unless_blank(words: Vec<String>) -> Vec<String> {
    if words == [""] { Vec::new() } else { words }
}

/// Parses `NAME=VALUE`.
pub(super) fn variable(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.into(), value.into())),
        _ => Err("give a name and a value, such as TZ=Europe/Berlin"),
    }
}
