//! Checks where a request comes from, before anything else looks at it.
//!
//! The check of `Host` defeats DNS rebinding, and that of `Origin` keeps other sites' scripts out. The server sets no
//! cookie: browsers send those to every port of a host, and a lab forwards guests' own pages to 127.0.0.1.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use axum::response::{IntoResponse as _, Response};
use hearth_client::{Code, Result};

use super::{Listen, page};
use crate::error::{ApiError, ApiResult};

/// The headers of every response that does not set them itself.
const HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// The two ends of a connection.
#[derive(Clone, Copy)]
pub struct Endpoints {
    pub local: IpAddr,
    pub remote: IpAddr,
}

/// The address of whoever has sent a request, which a named proxy may have passed on.
#[derive(Clone, Copy)]
pub struct Peer(pub IpAddr);

pub struct Guard {
    has_tls: bool,
    accepts_any_host: bool,
    proxies: Vec<IpAddr>,
    /// The configured URLs, as a browser writes them in `Origin`.
    origins: Vec<String>,
    hosts: Vec<String>,
}

impl Guard {
    /// # Errors
    /// Tokens would cross a network in the clear, or a URL is malformed.
    pub fn new(listen: &Listen) -> Result<Self> {
        let invalid = |why: String| Err(Code::InvalidRequest.error(why));
        let (address, has_tls) = (listen.address, listen.tls.is_some());
        if !address.ip().is_loopback() && !has_tls && listen.proxies.is_empty() {
            return invalid(format!(
                "on {address}, tokens would cross the network in the clear: give --tls-cert and --tls-key, or name \
                 the proxy that has the certificate with --proxy and --url"
            ));
        }
        if !listen.proxies.is_empty() && listen.urls.is_empty() {
            return invalid("--proxy needs --url, the address that browsers use".into());
        }
        let (mut origins, mut hosts) = (Vec::new(), Vec::new());
        for url in &listen.urls {
            let Some((origin, host)) = parse_url(url) else {
                return invalid(format!(
                    "{url:?} must be like https://hearth.example.org, with a port at most"
                ));
            };
            origins.push(origin);
            hosts.push(host);
        }
        Ok(Self {
            has_tls,
            accepts_any_host: false,
            proxies: listen.proxies.iter().map(IpAddr::to_canonical).collect(),
            origins,
            hosts,
        })
    }

    /// For the server guest, which does not know its names. With TLS, a browser that is rebound to it refuses the
    /// certificate. Without, it must serve nothing that is private.
    pub fn for_any_host(has_tls: bool) -> Self {
        Self {
            has_tls,
            accepts_any_host: true,
            proxies: Vec::new(),
            origins: Vec::new(),
            hosts: Vec::new(),
        }
    }

    /// The page's address, for a server that listens on `address`.
    pub fn url(&self, mut address: SocketAddr) -> String {
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let direct = || format!("{}://{address}", self.scheme());
        self.origins.first().cloned().unwrap_or_else(direct)
    }

    fn scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    /// Whether many users may share this address.
    pub fn speaks_for_many(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.proxies.contains(&address)
    }

    pub fn check_peer(&self, address: IpAddr) -> ApiResult<()> {
        match self.has_tls || self.accepts_any_host || self.speaks_for_many(address) {
            true => Ok(()),
            false => Err(ApiError::forbidden(
                "this server is reached through its proxy only",
            )),
        }
    }

    /// Passes a request on to `next` unless it is refused, and adds the security headers to the response.
    pub async fn pass<B, F: Future<Output = Result<Response, Infallible>>>(
        &self,
        endpoints: Endpoints,
        mut request: Request<B>,
        next: impl FnOnce(Request<B>) -> F,
    ) -> Result<Response, Infallible> {
        let mut response = match self.check(endpoints, request.headers()) {
            Err(error) => error.into_response(),
            Ok(peer) => {
                request.extensions_mut().insert(peer);
                next(request).await?
            }
        };
        let headers = response.headers_mut();
        for (name, value) in HEADERS {
            let entry = headers.entry(HeaderName::from_static(name));
            entry.or_insert(HeaderValue::from_static(value));
        }
        headers.insert(header::CONTENT_SECURITY_POLICY, page::security_policy());
        Ok(response)
    }

    fn check(&self, endpoints: Endpoints, headers: &HeaderMap) -> ApiResult<Peer> {
        let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
        let host = host.unwrap_or_default().to_ascii_lowercase();
        if !self.is_own_host(&host, endpoints.local) {
            return Err(ApiError::forbidden(
                "the request's Host is not a name of this server: `hearth serve --url` adds one",
            ));
        }
        // With a URL of that name, a proxy may have changed the scheme, and only the URL itself counts.
        let direct = format!("{}://{host}", self.scheme());
        let is_named = host_name(&host).is_some_and(|it| self.hosts.contains(&it));
        let is_direct = self.has_tls || !is_named;
        let is_own = |origin: &HeaderValue| {
            (is_direct && *origin == direct) || self.origins.iter().any(|it| origin == it)
        };
        if !headers.get_all(header::ORIGIN).iter().all(is_own) {
            return Err(ApiError::forbidden(
                "the request comes from another site's page",
            ));
        }
        let is_proxy = self.proxies.contains(&endpoints.remote);
        let forwarded = is_proxy.then(|| forwarded_for(headers)).flatten();
        Ok(Peer(forwarded.unwrap_or(endpoints.remote)))
    }

    /// The port does not matter, since an ssh tunnel may have changed it.
    fn is_own_host(&self, host: &str, local: IpAddr) -> bool {
        let Some(name) = host_name(host) else {
            return false;
        };
        match name.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) if address.is_loopback() || address == local => true,
            _ => self.accepts_any_host || name == "localhost" || self.hosts.contains(&name),
        }
    }
}

pub fn host_name(host: &str) -> Option<String> {
    let authority: Authority = host.parse().ok().filter(|_| !host.contains('@'))?;
    Some(authority.host().into())
}

/// The last address in `X-Forwarded-For`, which the proxy has added itself. A client can forge the earlier ones.
fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let last = headers.get_all("x-forwarded-for").iter().next_back()?;
    last.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()
}

/// The origin and the host name of a URL that has nothing else.
fn parse_url(url: &str) -> Option<(String, String)> {
    let uri: Uri = url.to_ascii_lowercase().parse().ok()?;
    let (scheme, authority) = (uri.scheme_str()?, uri.authority()?.as_str());
    let default_port = match scheme {
        "https" => ":443",
        "http" => ":80",
        _ => return None,
    };
    let origin = authority.strip_suffix(default_port).unwrap_or(authority);
    let origin = format!("{scheme}://{origin}");
    let is_bare = uri.path() == "/" && uri.query().is_none();
    Some((origin, host_name(authority).filter(|_| is_bare)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: &str = "192.0.2.9";

    fn guard(address: &str, proxies: &[&str], urls: &[&str]) -> Result<Guard> {
        Guard::new(&Listen {
            address: address.parse().unwrap(),
            tls: None,
            proxies: proxies.iter().map(|it| it.parse().unwrap()).collect(),
            urls: urls.iter().map(ToString::to_string).collect(),
        })
    }

    /// The peer's address, if the request passes.
    fn passes(guard: &Guard, from: &str, headers: &[(&'static str, &str)]) -> Option<String> {
        let endpoints = Endpoints {
            local: "192.0.2.1".parse().unwrap(),
            remote: from.parse().unwrap(),
        };
        let header = |&(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), value.parse().unwrap())
        };
        guard.check_peer(endpoints.remote).ok()?;
        let peer = guard.check(endpoints, &headers.iter().map(header).collect());
        Some(peer.ok()?.0.to_string())
    }

    #[test]
    fn no_mixture_of_names_passes_for_another_site() {
        const PIECES: [&str; 14] = [
            "localhost",
            "127.0.0.1",
            "::1",
            "evil.example",
            "http://",
            ":8266",
            ":",
            "@",
            ".",
            "/",
            "[",
            "]",
            "#",
            "%00",
        ];
        let guard = guard("127.0.0.1:8266", &[], &[]).unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..50_000 {
            let pieces = (0..random.usize(1..6)).map(|_| PIECES[random.usize(..PIECES.len())]);
            let text: String = pieces.collect();
            if passes(&guard, "127.0.0.1", &[("host", &text)]).is_some() {
                let name = text.trim_start_matches('[');
                let is_local = ["localhost", "127.0.0.1", "::1"]
                    .iter()
                    .any(|it| name.starts_with(it));
                let before_port = text.split(':').next().unwrap();
                assert!(is_local && !before_port.contains("evil"), "{text}");
            }
            let headers = [("host", "localhost:8266"), ("origin", &text)];
            let has_passed = passes(&guard, "127.0.0.1", &headers).is_some();
            assert_eq!(has_passed, text == "http://localhost:8266", "{text}");
        }
    }

    #[test]
    fn only_the_servers_own_names_and_pages_pass() {
        let guard = guard("127.0.0.1:8266", &[], &[]).unwrap();
        for (host, origin, expected) in [
            ("127.0.0.1:8266", None, true),
            ("[::1]:8266", Some("http://[::1]:8266"), true),
            ("localhost:9000", Some("http://localhost:9000"), true),
            ("127.0.0.1:8266", Some("http://127.0.0.1:8080"), false),
            ("127.0.0.1:8266", Some("null"), false),
            (
                "rebound.example:8266",
                Some("http://rebound.example:8266"),
                false,
            ),
            ("localhost.example", None, false),
            ("example.org@localhost", None, false),
            ("", None, false),
        ] {
            let headers = [("host", host)]
                .into_iter()
                .chain(origin.map(|it| ("origin", it)));
            let peer = passes(&guard, "127.0.0.1", &Vec::from_iter(headers));
            assert_eq!(peer.is_some(), expected, "{host} {origin:?}");
        }
    }

    #[test]
    fn only_a_named_proxy_connects_and_names_its_clients() {
        let guard = guard("0.0.0.0:8266", &[PROXY], &["https://Hearth.example:443/"]).unwrap();
        let request = |origin| {
            let forwarded = ("x-forwarded-for", "203.0.113.1, 198.51.100.7");
            [("host", "hearth.example"), ("origin", origin), forwarded]
        };
        let own = request("https://hearth.example");
        assert_eq!(passes(&guard, PROXY, &own).as_deref(), Some("198.51.100.7"));
        assert_eq!(
            passes(&guard, "127.0.0.1", &own).as_deref(),
            Some("127.0.0.1")
        );
        assert_eq!(passes(&guard, "192.0.2.10", &own), None);
        assert_eq!(
            passes(&guard, PROXY, &request("http://hearth.example")),
            None
        );
    }

    #[test]
    fn a_server_that_would_be_exposed_is_refused() {
        assert!(guard("0.0.0.0:8266", &[], &["https://hearth.example"]).is_err());
        assert!(guard("192.0.2.1:8266", &[PROXY], &[]).is_err());
        for url in [
            "hearth.example",
            "https://hearth.example/path",
            "ftp://hearth.example",
        ] {
            assert!(guard("127.0.0.1:8266", &[], &[url]).is_err(), "{url}");
        }
    }
}
