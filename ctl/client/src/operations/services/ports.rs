//! A service's ports and health check, as requests and answers have them.

use cluster_proto::state::types::{HealthCheck, Protocol, ServicePort};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::identifiers;

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PortProtocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// A port of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Port {
    /// Its protocol.
    pub protocol: PortProtocol,
    /// The port that clients connect to.
    pub port: u16,
    /// The port that the back ends listen on.
    pub guest_port: u16,
}

impl From<&ServicePort> for Port {
    fn from(port: &ServicePort) -> Self {
        let protocol = match port.protocol {
            Protocol::Tcp => PortProtocol::Tcp,
            Protocol::Udp => PortProtocol::Udp,
        };
        Self {
            protocol,
            port: port.port,
            guest_port: port.guest_port,
        }
    }
}

impl From<&Port> for ServicePort {
    fn from(port: &Port) -> Self {
        let protocol = match port.protocol {
            PortProtocol::Tcp => Protocol::Tcp,
            PortProtocol::Udp => Protocol::Udp,
        };
        Self {
            protocol,
            port: port.port,
            guest_port: port.guest_port,
        }
    }
}

identifiers! {
    /// The kind of a health check.
    CheckKind from HealthCheck {
        None = "none",
        Tcp = "tcp",
        Http = "http",
    }
}

/// How a service's back ends are checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Check {
    /// The kind of check.
    pub kind: CheckKind,
    /// The guests' TCP port that is checked.
    pub port: Option<u16>,
    /// The path that an HTTP check requests.
    pub path: Option<String>,
}

impl From<&HealthCheck> for Check {
    fn from(check: &HealthCheck) -> Self {
        let (port, path) = match check {
            HealthCheck::None {} => (None, None),
            HealthCheck::Tcp { port } => (Some(*port), None),
            HealthCheck::Http { port, path } => (Some(*port), Some(path.to_string())),
        };
        Self {
            kind: check.clone().into(),
            port,
            path,
        }
    }
}
