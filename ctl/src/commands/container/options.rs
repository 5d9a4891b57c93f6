//! The container's options of `hearth guest create` and `hearth guest set`.

use std::path::PathBuf;

use hearth_client::containers::SuppliedFiles;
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
    /// A folder of a NAS to mount, such as /films=nfs://nas/films or /photos=smb://anna@nas/photos; may be given
    /// several times. An SMB password is SHARE_PASSWORD in --env-file.
    #[arg(long = "share", value_name = "PATH=URL", value_parser = |it: &str| at_path(it, "/films=nfs://nas/films"))]
    shares: Vec<(String, String)>,
    /// A file of this machine that the container gets before it starts; may be given several times.
    #[arg(long = "file", id = "supplied_files", value_name = "PATH=FILE")]
    #[arg(value_parser = |it: &str| at_path(it, "/etc/app.conf=./app.conf"))]
    files: Vec<(String, String)>,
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

/// Options of `docker run` that have no counterpart. Each says what to use instead.
#[derive(clap::Args)]
pub struct DockerOptions {
    #[arg(long, short, hide = true, value_parser = instead(
        "all of a container's ports are open at the guest's own address, so leave it out. To publish only some, or \
         under other numbers, use --compose"
    ))]
    publish: Option<String>,
    #[arg(long, hide = true, value_parser = instead(
        "a container has Docker's usual capabilities and NET_ADMIN, and --env HEARTH_ALLOW_MOUNT=1 adds SYS_ADMIN. For \
         others, use --compose"
    ))]
    cap_add: Option<String>,
    #[arg(long, hide = true, num_args = 0, default_missing_value = "true")]
    #[arg(value_parser = instead("write `privileged: true` into a Compose file, and use --compose"))]
    privileged: Option<String>,
    #[arg(long, hide = true, value_parser = instead(
        "supply the whole file with --file /etc/hosts=./hosts, or use --compose with `extra_hosts`"
    ))]
    add_host: Option<String>,
    #[arg(long, alias = "net", hide = true, value_parser = instead(
        "a container has the guest's network to itself, so leave it out. For several on one network, use --compose"
    ))]
    network: Option<String>,
    #[arg(long, hide = true, value_parser = instead(
        "a container has /dev/net/tun and /dev/fuse, so leave those out. Guests cannot use a board's own devices"
    ))]
    device: Option<String>,
}

fn instead(advice: &'static str) -> impl Fn(&str) -> Result<String, &'static str> + Clone {
    move |_| Err(advice)
}

fn at_path(text: &str, example: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((path, source)) if path.starts_with('/') && !source.is_empty() => {
            Ok((path.into(), source.into()))
        }
        _ => Err(format!(
            "give the path in the container first, such as {example}"
        )),
    }
}

impl ContainerOptions {
    fn supplied_files(&self) -> Result<SuppliedFiles> {
        let mut files = SuppliedFiles::default();
        for (path, source) in &self.files {
            files.read(path, source.as_ref())?;
        }
        Ok(files)
    }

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
        (request.shares, request.files) = (
            self.shares.iter().cloned().collect(),
            self.supplied_files()?,
        );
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
    /// Unmount the share at this path, or stop supplying the file there; may be given several times.
    #[arg(long, visible_alias = "remove-file", value_name = "PATH")]
    remove_share: Vec<String>,
    /// Replaces the image's USER.
    #[arg(long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Grow its data volume to this size, such as 16G.
    #[arg(long, value_parser = mib)]
    size: Option<u32>,
    #[command(flatten)]
    _docker: DockerOptions,
}

impl ContainerEdits {
    /// The change, without the paths that the guest keeps already: [`Self::merge_volumes`] adds those.
    pub fn change(&self) -> Result<ContainerChange> {
        let (shared, mut change) = (&self.shared, ContainerChange::default());
        change.env = shared.env.iter().cloned().collect();
        change.unset = self.unset_env.clone();
        change.entrypoint = shared.entrypoint();
        change.command = shared.command.clone().map(unless_blank);
        change.user = self.user.clone();
        (change.stop_timeout_s, change.size_mib) = (shared.stop_timeout, self.size);
        let changes_volumes = !shared.volumes.is_empty() || !self.remove_volume.is_empty();
        change.volumes = changes_volumes.then(|| shared.volumes.clone());
        (change.shares, change.files) = (
            shared.shares.iter().cloned().collect(),
            shared.supplied_files()?,
        );
        change.remove = self.remove_share.clone();
        Ok(change)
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
            return Err(Code::NotFound.error(text!(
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
