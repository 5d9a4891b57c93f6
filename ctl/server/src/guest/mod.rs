//! The server as a guest of its own cluster. `docs/internals/server-guest.md` has the design.
//!
//! `plain` answers on port 80, `certificate` keeps a certificate for port 443, and `upkeep` is the thread that renews
//! that and follows the cluster's configuration.

mod certificate;
mod plain;
mod upkeep;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use hearth_client::in_cluster::{HOME, SCRATCH, SignIn};
use hearth_client::{CancelToken, ClusterConfig, Code, ConfigSource, Result};

use crate::clock::now_s;
use crate::state::create_private_folder;
use crate::{Credentials, Duties, Host, Listen, Server, StateFolder};
use certificate::Certificates;

const HTTPS_PORT: u16 = 443;
/// The pause before a server that could not start tries again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A server whose files are on the volume of a guest of its cluster.
#[derive(Clone, Debug)]
pub struct GuestServer {
    source: ConfigSource,
}

impl GuestServer {
    /// The server of this configuration, which need not exist yet.
    pub fn new(source: ConfigSource) -> Self {
        Self { source }
    }

    /// Waits for the key, and serves until `stop` is cancelled: on the ports 443 and 80, or else at `address` and on a
    /// free port beside it.
    ///
    /// Whatever keeps it from starting is logged and tried again, since `exec` can repair only a guest that runs.
    ///
    /// # Errors
    /// The port for plain HTTP is taken, or threads cannot be started.
    pub fn run(
        &self,
        address: Option<SocketAddr>,
        host: impl Fn() -> Box<dyn Host>,
        stop: &CancelToken,
    ) -> Result<()> {
        let address = address.unwrap_or((Ipv4Addr::UNSPECIFIED, HTTPS_PORT).into());
        let log = |line: &str| host().log(&line.replace(char::is_control, " "));
        log(&format!("redirecting {}", plain::start(address, stop)?));
        let mut logged = String::new();
        while !stop.is_cancelled() {
            match self.bind(address, host()) {
                Ok(server) => {
                    upkeep::start(self.clone(), &server, stop)?;
                    log(&format!("serving HTTPS on port {}", address.port()));
                    return server.run(Duties::All, stop);
                }
                Err(error) if error.message == logged => std::thread::sleep(RETRY_PAUSE),
                Err(error) => {
                    logged = error.message.into();
                    log(&logged);
                }
            }
        }
        Ok(())
    }

    /// Makes a link that signs in to the running server.
    ///
    /// # Errors
    /// [`Code::Busy`] if it does not listen yet.
    pub fn sign_in(&self) -> Result<SignIn> {
        let folder = self.state_folder()?;
        let port = folder
            .running_server()
            .and_then(|it| it.rsplit_once(':')?.1.parse().ok());
        let port = port.ok_or_else(|| {
            Code::Busy.error("the server has not started yet: try again, or see its log")
        })?;
        let url = https_url(&self.own_address()?.to_string(), port);
        Ok(SignIn {
            link: Credentials::open(&folder)?.login_link(&url)?,
            fingerprint: self.certificates().fingerprint()?,
            url,
        })
    }

    /// Has the server use a certificate chain and its key, as PEM. With no bytes it returns to the self-signed one.
    ///
    /// # Errors
    /// One of the two is missing, they do not match, or they cannot be written.
    pub fn set_certificate(&self, pem: &[u8]) -> Result<()> {
        self.certificates().set_own(pem)
    }

    fn bind(&self, address: SocketAddr, host: Box<dyn Host>) -> Result<Server> {
        if self.source.key.as_ref().is_some_and(|it| !it.exists()) {
            return Err(
                Code::Busy.error("waiting for the cluster's key from `hearth server install`")
            );
        }
        let (folder, beside) = (self.state_folder()?, |name| {
            self.source.cluster.with_file_name(name)
        });
        if folder.running_server().is_none() {
            // A backup that was broken off has left up to a gibibyte here. At the first start there is no such folder.
            let _ = fs::remove_dir_all(beside(SCRATCH));
        }
        [SCRATCH, HOME]
            .into_iter()
            .try_for_each(|it| create_private_folder(&beside(it)))?;
        // An outdated certificate is better than no page.
        if let Err(error) = self.renew_certificate()
            && self.certificates().fingerprint().is_err()
        {
            return Err(error);
        }
        let listen = Listen {
            address,
            tls: Some(self.certificates().current()),
            proxies: Vec::new(),
            urls: Vec::new(),
        };
        Server::bind(self.source.clone(), &folder, &listen, host)
    }

    fn renew_certificate(&self) -> Result<()> {
        self.certificates()
            .renew(self.own_address()?, now_s().into())
    }

    /// The address from which the boards are reached. Connecting a datagram socket sends nothing.
    fn own_address(&self) -> Result<IpAddr> {
        let boards = ClusterConfig::load_essentials(&self.source)?.addresses;
        let towards = |board| {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
            socket
                .connect(board)
                .and_then(|()| socket.local_addr())
                .ok()
        };
        let own = boards
            .into_iter()
            .flatten()
            .find_map(towards)
            .map(|it| it.ip());
        own.ok_or_else(|| {
            Code::Transport
                .error("the server has no route to the boards: give it an address in their subnet")
        })
    }

    fn state_folder(&self) -> Result<StateFolder> {
        StateFolder::open(&StateFolder::beside(&self.source.cluster))
    }

    fn certificates(&self) -> Certificates {
        Certificates::new(StateFolder::beside(&self.source.cluster).join("tls"))
    }
}

fn https_url(host: &str, port: u16) -> String {
    match port {
        HTTPS_PORT => format!("https://{host}"),
        _ => format!("https://{host}:{port}"),
    }
}
