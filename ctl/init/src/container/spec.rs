//! What to run: the image's configuration with the operator's settings, combined by Docker's rules.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use hearth_init_protocol::image::{HealthCheck, ImageConfig};
use hearth_init_protocol::settings::{Settings, SuppliedFile};
use hearth_init_protocol::stream::Command;
use nix::sys::signal::Signal;

use crate::storage::engine;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Docker gives each service its own time. This ends before the cluster pulls the guest's plug.
const ENGINE_STOP_TIMEOUT: Duration = Duration::from_secs(110);
/// The real-time signals, as glibc and Docker number them.
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// A process to start. It holds secrets, and so is not `Debug`.
#[derive(Clone)]
pub struct Program {
    pub arguments: Vec<String>,
    pub env: BTreeMap<String, String>,
    pub user: String,
    pub workdir: String,
    pub has_terminal: bool,
    /// It has all capabilities.
    pub is_privileged: bool,
}

pub struct Spec {
    pub digest: String,
    pub entrypoint: Program,
    /// Absolute paths, sorted and distinct.
    pub volumes: Vec<String>,
    pub stop_signal: i32,
    pub stop_timeout: Duration,
    pub health_check: Option<HealthCheck>,
    /// The image is Docker's engine.
    pub is_compose: bool,
    pub files: BTreeMap<String, SuppliedFile>,
}

impl Spec {
    pub fn new(image: ImageConfig, settings: &Settings) -> io::Result<Self> {
        let settings = settings.clone();
        let arguments = match settings.entrypoint {
            Some(entrypoint) => [entrypoint, settings.command.unwrap_or_default()],
            None => [image.entrypoint, settings.command.unwrap_or(image.command)],
        };
        // `[""]` is Docker's way to clear an entrypoint.
        let arguments = arguments
            .into_iter()
            .flatten()
            .skip_while(String::is_empty)
            .collect();
        let mut env = BTreeMap::from([("PATH".into(), DEFAULT_PATH.into())]);
        env.extend(
            variables(&image.env)
                .chain(settings.secrets.0)
                .chain(settings.env),
        );
        if let Some(path) = env.get_mut("PATH").filter(|_| settings.is_compose) {
            *path = format!("{}:{path}", engine::program_folder());
        }
        let usual_stop_timeout = match settings.is_compose {
            true => ENGINE_STOP_TIMEOUT,
            false => DEFAULT_STOP_TIMEOUT,
        };
        let mut volumes: Vec<_> = image
            .volumes
            .iter()
            .chain(&settings.volumes)
            .map(|it| absolute(it))
            .collect();
        volumes.sort_unstable();
        volumes.dedup();
        let stop_signal = signal_number(&image.stop_signal).ok_or_else(|| {
            io::Error::other(format!(
                "the image's STOPSIGNAL {} is unknown",
                image.stop_signal
            ))
        })?;
        Ok(Self {
            digest: settings.digest,
            entrypoint: Program {
                arguments,
                env,
                user: settings.user.unwrap_or(image.user),
                workdir: absolute(&image.workdir),
                has_terminal: false,
                is_privileged: settings.is_compose,
            },
            volumes,
            stop_signal,
            stop_timeout: settings
                .stop_timeout_ms
                .map_or(usual_stop_timeout, Duration::from_millis),
            health_check: image.health_check,
            is_compose: settings.is_compose,
            files: settings.files,
        })
    }

    /// A further process, which is like the entrypoint unless `command` says otherwise.
    pub fn program_for(&self, command: Command) -> Program {
        let Program {
            mut env,
            user,
            workdir,
            ..
        } = self.entrypoint.clone();
        let has_terminal = command.terminal.is_some();
        if has_terminal {
            env.entry("TERM".into()).or_insert("xterm".into());
        }
        env.extend(variables(&command.env));
        Program {
            arguments: command.arguments,
            env,
            user: command.user.unwrap_or(user),
            workdir: command.workdir.unwrap_or(workdir),
            has_terminal,
            is_privileged: self.is_compose,
        }
    }
}

fn variables(list: &[String]) -> impl Iterator<Item = (String, String)> {
    list.iter()
        .filter_map(|it| it.split_once('='))
        .map(|(name, value)| (name.into(), value.into()))
}

fn absolute(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}

/// Reads a STOPSIGNAL, such as `SIGQUIT`, `quit`, `3` or `SIGRTMIN+3`.
pub fn signal_number(text: &str) -> Option<i32> {
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let relative = |base: i32, offset: &str| match offset {
        "" => Some(base),
        _ => base.checked_add(offset.parse().ok()?),
    };
    let number = match name.split_at_checked(5) {
        _ if text.is_empty() => Signal::SIGTERM as i32,
        Some(("RTMIN", offset)) => relative(SIGRTMIN, offset)?,
        Some(("RTMAX", offset)) => relative(SIGRTMAX, offset)?,
        _ => match format!("SIG{name}").parse::<Signal>() {
            Ok(signal) => signal as i32,
            Err(_) => name.parse().ok()?,
        },
    };
    (1..=SIGRTMAX).contains(&number).then_some(number)
}
