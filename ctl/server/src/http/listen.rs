//! Accepts connections, within limits, and with TLS if there is a certificate.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use hearth_client::{CancelToken, Code, Error, Result};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::guard::{Endpoints, Guard};
use crate::encoding::to_json;
use crate::error::ApiError;
use crate::limits::{MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS, MAX_HEADER_BYTES, READ_TIMEOUT};
use crate::quota::{Quota, Slot};
use crate::threads::lock;

/// How often the server looks whether it is to stop, and its pause when it has run out of descriptors.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The refused connections that are told why at the same time, and how long each may take. Others are just closed.
const MAX_REFUSALS: usize = 64;
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a server listens, and how it is reached.
#[derive(Clone, Debug)]
pub struct Listen {
    /// The socket's address. Anything but loopback needs `tls` or `proxies`.
    pub address: SocketAddr,
    /// The server's certificate.
    pub tls: Option<TlsFiles>,
    /// The addresses of reverse proxies that terminate TLS. Their `X-Forwarded-For` is believed. Without `tls`, only
    /// they and this machine can connect.
    pub proxies: Vec<IpAddr>,
    /// The addresses under which browsers see the server, such as `https://hearth.example.org`.
    pub urls: Vec<String>,
}

impl Listen {
    /// The default of `address`.
    pub const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8266);
}

/// A certificate chain and its private key, as PEM files. They are read when the server starts.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The server's certificate, followed by any intermediate ones.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

impl TlsFiles {
    pub(crate) fn acceptor(&self) -> Result<TlsAcceptor> {
        let unreadable = |what: &str, path: &Path, error| {
            Error::file(&format!("read {what} as PEM from"), path, error)
        };
        let chain = CertificateDer::pem_file_iter(&self.certificate).and_then(Iterator::collect);
        let chain = chain.map_err(|error| unreadable("a certificate", &self.certificate, error))?;
        if Vec::is_empty(&chain) {
            return Err(unreadable(
                "a certificate",
                &self.certificate,
                pem::Error::NoItemsFound,
            ));
        }
        let key = PrivateKeyDer::from_pem_file(&self.key)
            .map_err(|it| unreadable("a private key", &self.key, it))?;
        #[expect(
            deprecated,
            reason = "the post-quantum provider is a C library that takes minutes to compile"
        )]
        let provider = ring::default_provider();
        let config = ServerConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .and_then(|it| it.with_no_client_auth().with_single_cert(chain, key));
        let config = config.map_err(|error| {
            let (certificate, key) = (self.certificate.display(), self.key.display());
            Code::File.error(format!(
                "cannot use {certificate} with the key {key}: {error}"
            ))
        })?;
        Ok(Arc::new(config).into())
    }
}

/// A listener's certificate, if it has one. Clones share it.
#[derive(Clone, Default)]
pub struct Tls(Arc<Mutex<Option<TlsAcceptor>>>);

impl Tls {
    /// Uses these files for the connections from now on.
    pub fn load(&self, files: &TlsFiles) -> Result<()> {
        *lock(&self.0) = Some(files.acceptor()?);
        Ok(())
    }
}

pub struct Listener {
    socket: std::net::TcpListener,
    tls: Tls,
    guard: Arc<Guard>,
    url: String,
}

impl Listener {
    pub fn bind(listen: &Listen) -> Result<Self> {
        Self::open(listen.address, listen.tls.as_ref(), Guard::new(listen)?)
    }

    /// See [`Guard::for_any_host`].
    pub fn bind_for_any_host(address: SocketAddr, files: Option<&TlsFiles>) -> Result<Self> {
        Self::open(address, files, Guard::for_any_host(files.is_some()))
    }

    fn open(address: SocketAddr, files: Option<&TlsFiles>, guard: Guard) -> Result<Self> {
        let (guard, tls) = (Arc::new(guard), Tls::default());
        files.map_or(Ok(()), |it| tls.load(it))?;
        let failed = |error: io::Error| {
            let code = match error.kind() {
                ErrorKind::AddrInUse => Code::AlreadyExists,
                _ => Code::Transport,
            };
            code.error(format!(
                "cannot listen on {address}: {error}; --listen names another address"
            ))
        };
        let socket = std::net::TcpListener::bind(address).map_err(failed)?;
        socket.set_nonblocking(true).map_err(failed)?;
        let url = guard.url(socket.local_addr().map_err(failed)?);
        Ok(Self {
            socket,
            tls,
            guard,
            url,
        })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn tls(&self) -> Tls {
        self.tls.clone()
    }

    pub async fn serve(self, router: Router, stop: &CancelToken) -> io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(self.socket)?;
        let acceptor = Arc::new(Acceptor {
            router,
            tls: self.tls,
            guard: self.guard,
            open: Quota::new(MAX_CONNECTIONS),
            refusals: Semaphore::new(MAX_REFUSALS),
        });
        while !stop.is_cancelled() {
            match timeout(POLL_INTERVAL, listener.accept()).await {
                Ok(Ok((stream, _))) => drop(tokio::spawn(acceptor.clone().take(stream))),
                Ok(Err(_)) => sleep(POLL_INTERVAL).await,
                Err(_) => {}
            }
        }
        Ok(())
    }
}

struct Acceptor {
    router: Router,
    tls: Tls,
    guard: Arc<Guard>,
    open: Quota<IpAddr>,
    refusals: Semaphore,
}

impl Acceptor {
    fn admit(&self, address: IpAddr) -> Result<Slot<IpAddr>, ApiError> {
        self.guard.check_peer(address)?;
        let share = match self.guard.speaks_for_many(address) {
            true => MAX_CONNECTIONS,
            false => MAX_CONNECTIONS_PER_ADDRESS,
        };
        let slot = self.open.take(address, share);
        slot.ok_or_else(|| {
            ApiError::too_many("too many connections are open: close some, and try again")
        })
    }

    /// Serves or refuses a connection. Its errors concern only the client, which has gone or does not speak HTTP.
    async fn take(self: Arc<Self>, stream: TcpStream) -> io::Result<()> {
        let endpoints = Endpoints {
            local: stream.local_addr()?.ip().to_canonical(),
            remote: stream.peer_addr()?.ip().to_canonical(),
        };
        stream.set_nodelay(true)?;
        let admitted = self.admit(endpoints.remote);
        let (_refusal, limit) = match (&admitted, self.refusals.try_acquire()) {
            (Ok(_), _) => (None, READ_TIMEOUT),
            (Err(_), Ok(permit)) => (Some(permit), REFUSAL_TIMEOUT),
            (Err(_), Err(_)) => return Ok(()),
        };
        let tls = lock(&self.tls.0).clone();
        match tls {
            None => self.speak(stream, endpoints, admitted).await,
            Some(tls) => {
                let stream = timeout(limit, tls.accept(stream)).await??;
                self.speak(stream, endpoints, admitted).await
            }
        }
    }

    async fn speak(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        endpoints: Endpoints,
        admitted: Result<Slot<IpAddr>, ApiError>,
    ) -> io::Result<()> {
        let _slot = match admitted {
            Ok(slot) => slot,
            Err(error) => return timeout(REFUSAL_TIMEOUT, refuse(stream, &error)).await?,
        };
        let guard = self.guard.clone();
        let router = TowerToHyperService::new(self.router.clone());
        let service = service_fn(move |request| {
            let (guard, router) = (guard.clone(), router.clone());
            async move { guard.pass(endpoints, request, |it| router.call(it)).await }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_buf_size(MAX_HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        connection.with_upgrades().await.map_err(io::Error::other)
    }
}

/// Answers without parsing anything. The request is then read, since closing with unread data would reset the
/// connection, and the client would lose the answer.
async fn refuse(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    error: &ApiError,
) -> io::Result<()> {
    let body = to_json(error);
    let response = format!(
        "HTTP/1.1 {} Refused\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        error.status,
        body.len()
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await?;
    let mut request = stream.take(MAX_HEADER_BYTES as u64);
    tokio::io::copy(&mut request, &mut tokio::io::sink())
        .await
        .map(drop)
}
