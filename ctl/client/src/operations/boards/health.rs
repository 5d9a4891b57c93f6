//! Why a board's firmware slows its cores down.

use crate::base::ids::identifiers;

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
