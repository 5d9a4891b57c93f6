//! A board's temperature, and why its firmware slows its cores down.

use cluster_proto::ids::BoardId;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::health::BoardHealth;

use crate::base::ids::identifiers;
use crate::{Client, Result};

/// A board's temperature and throttling, if its firmware reports them. The outer `None` is for no answer.
pub(crate) fn ask(client: &mut Client, board: BoardId) -> Result<Option<Option<BoardHealth>>> {
    client.query_reliably(board, &ServiceMessage::AskHealth {}, |it| match it {
        ServiceMessage::Health { health } => Some(health),
        _ => None,
    })
}

identifiers! {
    /// A cause of throttling.
    Throttle {
        UnderVoltage = "under_voltage",
        FrequencyCapped = "frequency_capped",
        Throttled = "throttled",
        TemperatureLimit = "temperature_limit",
    }
}

impl Throttle {
    /// Decodes the bits of a board's health report.
    pub(crate) fn from_bits(bits: u8) -> Vec<Self> {
        let all = [
            Self::UnderVoltage,
            Self::FrequencyCapped,
            Self::Throttled,
            Self::TemperatureLimit,
        ];
        let set = (0..).zip(all).filter(|(bit, _)| bits >> bit & 1 != 0);
        set.map(|(_, cause)| cause).collect()
    }
}
