//! Guests that run, but that their boards find dead or unresponsive.

use cluster_proto::ids::{GuestId, GuestSet};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::guest_health::{GuestHealthList, Symptom};
use cluster_proto::wire::codec::whole;

use super::silent::ask_owners;
use crate::base::ids::identifiers;
use crate::{Client, ClusterView, Result, Text};

identifiers! {
    /// Why a running guest is dead, or seems so.
    SymptomId from Symptom {
        KernelPanic = "kernel_panic",
        /// Its last console output is a kernel panic, which may be an old log.
        PanicOutput = "panic_output",
        FirmwareCrash = "firmware_crash",
        /// It does no I/O in its firmware or boot loader, and may be waiting for a key.
        FirmwareStall = "firmware_stall",
        /// It does no I/O, and its agent no longer answers.
        AgentSilent = "agent_silent",
    }
}

impl SymptomId {
    /// Whether the guest is dead for sure. The other symptoms can be those of a healthy guest.
    pub fn is_certain(self) -> bool {
        matches!(self, Self::KernelPanic | Self::FirmwareCrash)
    }

    pub(crate) fn fact(self) -> &'static str {
        match self {
            Self::KernelPanic => "its kernel has panicked",
            Self::PanicOutput => "its last console output is a kernel panic",
            Self::FirmwareCrash => "its firmware or boot loader has crashed",
            Self::FirmwareStall => "it hangs in its firmware or boot loader, or waits for a key",
            Self::AgentSilent => "its agent has stopped answering, and it does no I/O",
            Self::Unknown => "it may be dead",
        }
    }

    /// The fact, and what to do about it.
    pub(crate) fn explain(self, guest: &str, is_container: bool) -> Text {
        let (console, restart) = (
            advice!("hearth guest console {guest}"),
            advice!("hearth guest restart {guest}"),
        );
        let remedy = match self {
            Self::KernelPanic => text!("{console} shows why, and {restart} boots it again"),
            Self::FirmwareCrash => text!(
                "{console} shows where. If that recurs after {restart}, it needs another `firmware` or disk image"
            ),
            _ if is_container => {
                text!("If `hearth guest logs {guest}` gets no answer, {restart} boots it again")
            }
            _ => {
                text!("Press Enter in {console}. If it does not react, {restart} boots it again")
            }
        };
        text!("{}. {remedy}", self.fact())
    }
}

/// The symptoms of all guests.
pub(crate) fn ask(client: &mut Client, view: &ClusterView) -> Result<Vec<(GuestId, SymptomId)>> {
    let decode = |message: ServiceMessage<'_>| {
        let ServiceMessage::GuestHealth { guests } = message else {
            return None;
        };
        let guests: GuestHealthList = whole(guests).ok()?;
        Some(
            guests
                .iter()
                .map(|it| (it.guest, SymptomId::from(it.symptom)))
                .collect(),
        )
    };
    ask_owners(
        client,
        view,
        None,
        &ServiceMessage::AskGuestHealth {},
        decode,
    )
}

/// The guests that the balancer leaves alone.
pub(crate) fn unresponsive(symptoms: &[(GuestId, SymptomId)]) -> GuestSet {
    symptoms.iter().map(|it| it.0).collect()
}
