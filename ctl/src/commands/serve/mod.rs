//! `hearth serve` and `hearth web`.

mod host;
mod in_cluster;

use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fmt, thread};

use hearth_client::{CancelToken, Code, Result, WithCode as _};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::EXIT_CODES;
use hearth_server::{Credentials, Duties, Listen, Server, StateFolder, TlsFiles};
use serde::Serialize;

use super::{Output, Target};
use crate::render::Render;
use host::ThisMachine;

/// The exit code of a process that SIGINT has ended.
const INTERRUPTED: i32 = 130;

const STOPPED: &str = "the server has stopped; guests keep running";

const SERVE: &str = "\
The API does all that the commands do to a running cluster; /api/v1/openapi.json describes it. Every request needs a \
token (`hearth token create`), and the cluster's key never leaves this machine. The same address serves the web page. \
Guests and failover do not depend on this server.

It also keeps the schedule of [backup], and reports trouble to each [[notify]] of the configuration.

It listens on this machine only, unless it has a certificate or a proxy with one:
  hearth serve --listen 0.0.0.0:8266 --tls-cert cert.pem --tls-key key.pem --url https://hearth.example.org:8266
  hearth serve --proxy 127.0.0.1 --url https://hearth.example.org

It runs until Ctrl-C or SIGTERM, and then cancels its tasks and lets them clean up. A second signal ends it at once.";

const WEB: &str = "\
Starts a server on this machine (see `hearth serve --help`), and opens a link that signs in once, as an admin. The \
link is valid for ten minutes. If a server runs already, this only makes a new link to it. Unlike `hearth serve`, it \
makes no scheduled backups and sends no notifications.";

/// Serve the HTTP API and the web page.
#[derive(clap::Args)]
#[command(after_long_help = format!("{SERVE}\n\n{EXIT_CODES}"))]
pub struct Serve {
    /// The address to listen on; port 0 picks a free one.
    #[arg(long, value_name = "ADDRESS:PORT", default_value_t = Listen::DEFAULT_ADDRESS)]
    listen: SocketAddr,
    /// The server's certificate chain, as PEM.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The certificate's private key, as PEM.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The IP address of a reverse proxy that has the certificate; may be given several times.
    #[arg(long = "proxy", value_name = "ADDRESS", requires = "urls")]
    proxies: Vec<IpAddr>,
    /// An address under which browsers reach the server; may be given several times. Other host names are refused.
    #[arg(long = "url", value_name = "URL")]
    urls: Vec<String>,
    /// Print the OpenAPI document, and exit.
    #[arg(long)]
    openapi: bool,
    /// Run as the guest that `hearth server install` makes, or act on that server.
    #[arg(long, hide = true, value_name = "ACTION", num_args = 0..=1, default_missing_value = "run")]
    in_cluster: Option<in_cluster::Action>,
    #[command(flatten)]
    state: StateOption,
    #[command(flatten)]
    target: Target,
}

/// Open the cluster in a browser.
#[derive(clap::Args)]
#[command(after_long_help = format!("{WEB}\n\n{EXIT_CODES}"))]
pub struct Web {
    /// The port on 127.0.0.1; by default 8266, or a free one if that is taken.
    #[arg(long)]
    port: Option<u16>,
    /// Only print the link.
    #[arg(long)]
    no_open: bool,
    #[command(flatten)]
    state: StateOption,
    #[command(flatten)]
    target: Target,
}

/// Where a server keeps its files.
#[derive(clap::Args)]
pub struct StateOption {
    /// The folder with the server's tokens, history and images; by default cluster.server beside the configuration.
    #[arg(long, value_name = "FOLDER", env = "HEARTH_STATE")]
    state: Option<PathBuf>,
}

impl StateOption {
    /// Opens the folder. The default one is not created beside a configuration that is missing.
    pub fn open(&self, configuration: &Path) -> Result<StateFolder> {
        if let Some(folder) = &self.state {
            return StateFolder::open(folder);
        }
        if !configuration.is_file() {
            return Err(Code::File.error(format!(
                "there is no configuration {}: --cluster or HEARTH_CLUSTER names it",
                configuration.display()
            )));
        }
        StateFolder::open(&StateFolder::beside(configuration))
    }
}

/// Where a server is.
#[derive(Serialize)]
struct Serving {
    url: String,
    /// The link that signs in once.
    #[serde(skip_serializing_if = "Option::is_none")]
    link: Option<String>,
    /// Whether it is this process that serves.
    started: bool,
}

impl Render for Serving {
    fn render(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.started {
            true => writeln!(f, "serving {}/ until Ctrl-C", self.url)?,
            false => writeln!(f, "a server runs at {}/", self.url)?,
        }
        match &self.link {
            Some(link) => writeln!(
                f,
                "this link signs in once; `hearth web` makes another:\n\n  {link}"
            ),
            None => writeln!(
                f,
                "`hearth token create` makes a token, and `hearth web` a link that signs in"
            ),
        }
    }
}

pub fn serve(arguments: &Serve, json: bool) -> Result<Output> {
    if arguments.openapi {
        return Output::document(&hearth_server::openapi());
    }
    if let Some(action) = arguments.in_cluster {
        let address = Some(arguments.listen).filter(|it| *it != Listen::DEFAULT_ADDRESS);
        return in_cluster::run(action, &arguments.target, address);
    }
    let tls = arguments.tls_cert.clone().zip(arguments.tls_key.clone());
    let listen = Listen {
        address: arguments.listen,
        tls: tls.map(|(certificate, key)| TlsFiles { certificate, key }),
        proxies: arguments.proxies.clone(),
        urls: arguments.urls.clone(),
    };
    let folder = arguments.state.open(&arguments.target.cluster)?;
    let server = bind(&arguments.target, &folder, &listen)?;
    let serving = Serving {
        url: server.url().into(),
        link: None,
        started: true,
    };
    run(server, Duties::All, &serving, json)
}

pub fn web(arguments: &Web, json: bool) -> Result<Output> {
    let folder = arguments.state.open(&arguments.target.cluster)?;
    let offer_link = |url: String, started| -> Result<_> {
        let link = Credentials::open(&folder)?.login_link(&url)?;
        if !arguments.no_open {
            open_in_browser(&folder, &link)?;
        }
        Ok(Serving {
            url,
            link: Some(link),
            started,
        })
    };
    if let Some(url) = folder.running_server() {
        return Ok(Output::of(&offer_link(url, false)?));
    }
    let bind_port = |port| {
        let listen = Listen {
            address: SocketAddr::new(Listen::DEFAULT_ADDRESS.ip(), port),
            tls: None,
            proxies: Vec::new(),
            urls: Vec::new(),
        };
        bind(&arguments.target, &folder, &listen)
    };
    let server = match bind_port(arguments.port.unwrap_or(Listen::DEFAULT_ADDRESS.port())) {
        Err(error) if error.code == Code::AlreadyExists && arguments.port.is_none() => {
            bind_port(0)?
        }
        other => other?,
    };
    let serving = offer_link(server.url().into(), true)?;
    run(server, Duties::None, &serving, json)
}

/// The network is chosen once. If the lab ends later, the server must not turn to real boards at the same addresses.
fn bind(target: &Target, folder: &StateFolder, listen: &Listen) -> Result<Server> {
    let lab = (target.lab_of(&target.source().outline()?)).code(Code::InvalidRequest)?;
    let host = ThisMachine::new(target.clone(), lab);
    Server::bind(target.source(), folder, listen, Box::new(host))
}

fn run(server: Server, duties: Duties, serving: &Serving, json: bool) -> Result<Output> {
    let stop = stop_on_signal()?;
    Output::of(serving).emit(json);
    server.run(duties, &stop)?;
    Ok(Output::message(STOPPED))
}

/// A token that the first signal cancels. The second ends the process.
fn stop_on_signal() -> Result<CancelToken> {
    // Threads inherit the blocked signals, so none may be started before this.
    let interrupt = Interrupt::catch()?;
    let stop = CancelToken::default();
    let signalled = stop.clone();
    thread::spawn(move || {
        loop {
            if interrupt.wait(Duration::from_hours(1)) {
                if signalled.is_cancelled() {
                    std::process::exit(INTERRUPTED);
                }
                interrupt.forget();
                signalled.cancel();
            }
        }
    });
    Ok(stop)
}

/// Tries to open a link. Without a desktop, `xdg-open` would start a text browser, and use the link up.
fn open_in_browser(folder: &StateFolder, link: &str) -> Result<()> {
    let is_set = |name| env::var_os(name).is_some_and(|it| !it.is_empty());
    let opener = env::var_os("BROWSER").filter(|it| !it.is_empty());
    let opener = opener
        .or_else(|| (is_set("DISPLAY") || is_set("WAYLAND_DISPLAY")).then(|| "xdg-open".into()));
    if let Some(opener) = opener {
        let page = folder.redirect_page(link)?;
        // The shell leaves the browser to init, and Ctrl-C here must not reach it. The link is printed in any case.
        let _ = Command::new("sh")
            .args(["-c", r#""$0" "$1" &"#])
            .args([opener, page.into()])
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
    }
    Ok(())
}
