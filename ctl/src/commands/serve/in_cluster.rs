//! `hearth serve --in-cluster`: the server guest's entrypoint, and what `hearth server` runs there by `exec`.

use std::io::{Read as _, stdin};
use std::net::SocketAddr;

use hearth_client::{Code, Environment, Result, in_cluster};
use hearth_server::GuestServer;

use super::host::ThisMachine;
use super::{STOPPED, stop_on_signal};
use crate::commands::target::is_inside_cluster;
use crate::commands::{Output, Target};

/// The most that is read from standard input. A kept configuration takes up to twice its size as a JSON string.
const MAX_INPUT_BYTES: u64 = 3 * cluster_proto::limits::CONFIGURATION_BYTES as u64;

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Action {
    Run,
    Receive,
    Link,
    Certificate,
    Claim,
}

pub fn run(action: Action, target: &Target, address: Option<SocketAddr>) -> Result<Output> {
    let source = target.source();
    let Some(key_file) = source.key.clone().filter(|_| is_inside_cluster()) else {
        return Err(Code::InvalidRequest.error(text!(
            "--in-cluster works only in the guest that `hearth server install` makes"
        )));
    };
    let server = GuestServer::new(source);
    let done = match action {
        Action::Link => return Output::document(&server.sign_in()?),
        Action::Run => {
            let host = || Box::new(ThisMachine::new(target.clone(), None)) as _;
            server.run(address, host, &stop_on_signal()?)?;
            STOPPED
        }
        Action::Receive => {
            in_cluster::receive(&target.cluster, &input()?)?;
            "the server has the cluster's key"
        }
        Action::Certificate => {
            server.set_certificate(&input()?)?;
            "the server's certificate is changed"
        }
        Action::Claim => {
            in_cluster::receive_claim(&key_file, &input()?, Environment::default().unix_ms())?;
            "the claim is recorded"
        }
    };
    Ok(Output::message(done))
}

fn input() -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = stdin().take(MAX_INPUT_BYTES).read_to_end(&mut bytes);
    read.map_err(|error| Code::File.error(format!("cannot read standard input: {error}")))?;
    Ok(bytes)
}
