//! Asks guests' agents for their addresses.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::service::guest_agent::{GuestAgentCommand, GuestAgentStatus, PAGE_BYTES};
use el2_hyp::guest_agent::MAX_INTERFACES_BYTES;

use super::answers::{ClaimedAddress, parse_addresses};
use super::port::{AgentPort, POLL_INTERVAL};
use crate::{Client, ClusterView, Result};

/// How long all agents together are waited for.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the agents of `guests` in parallel. Those that do not answer in time are left out.
pub fn claimed_addresses(
    client: &mut Client,
    view: &ClusterView,
    guests: impl IntoIterator<Item = GuestId>,
) -> Result<Vec<(GuestId, Vec<ClaimedAddress>)>> {
    let (mut waiting, mut claims) = (Vec::new(), Vec::new());
    for guest in guests {
        waiting.extend(AgentPort::open(view, guest)?);
    }
    let deadline = client.deadline(TIMEOUT);
    loop {
        for port in std::mem::take(&mut waiting)
            .into_iter()
            .take_while(|_| !deadline.has_passed())
        {
            match read_interfaces(client, &port)? {
                Some(answer) => {
                    let macs: Vec<_> = view.state.nics(port.guest).map(|it| it.mac).collect();
                    claims.push((port.guest, parse_addresses(&answer, &macs)));
                }
                None => waiting.push(port),
            }
        }
        if waiting.is_empty() || client.pause(POLL_INTERVAL) {
            return Ok(claims);
        }
    }
}

/// True if the guest's agent has answered. The board asks it in the background, so this is worth repeating.
pub fn is_answering(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<bool> {
    let Some(port) = AgentPort::open(view, guest)? else {
        return Ok(false);
    };
    let deadline = client.deadline(TIMEOUT);
    loop {
        let reply = port.ask(client, GuestAgentCommand::Interfaces, 0)?;
        match reply.map(|it| it.status) {
            Some(GuestAgentStatus::Done) => return Ok(true),
            Some(GuestAgentStatus::Pending)
                if !deadline.has_passed() && !client.pause(POLL_INTERVAL) => {}
            _ => return Ok(false),
        }
    }
}

/// Returns the agent's answer, which is empty if none will come; or `None` if it is worth asking again.
fn read_interfaces(client: &mut Client, port: &AgentPort) -> Result<Option<Vec<u8>>> {
    let (mut answer, mut serial) = (Vec::new(), None);
    while answer.len() < MAX_INTERFACES_BYTES {
        let Some(reply) = port.ask(client, GuestAgentCommand::Interfaces, answer.len() as u16)?
        else {
            break;
        };
        match reply.status {
            GuestAgentStatus::Done if *serial.get_or_insert(reply.serial) == reply.serial => {
                answer.extend(&reply.page)
            }
            GuestAgentStatus::Done | GuestAgentStatus::Pending => return Ok(None),
            _ => break,
        }
        if reply.page.len() < PAGE_BYTES {
            break;
        }
    }
    Ok(Some(answer))
}
