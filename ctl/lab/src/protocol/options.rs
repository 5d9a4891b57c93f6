//! Command-line options that travel to the lab as they are.

use serde::{Deserialize, Serialize};

use crate::sd_card::SdCardKind;
use crate::switch::faults::{Faults, Mtu, Probability, Rate, Span};

/// A change of faults, as the options of `hearth lab faults` give it: what is not given stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
#[group(skip)]
pub struct Change {
    /// Nothing passes, and what is in flight is lost; `--cut off` joins it again.
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = on_or_off)]
    pub cut: Option<bool>,
    /// Drop multicast and broadcast frames except ARP, as many wireless and virtual networks do.
    #[arg(long, value_name = "on|off", num_args = 0..=1, default_missing_value = "on", value_parser = on_or_off)]
    pub no_multicast: Option<bool>,
    /// The longest IP packet that passes, 576 to 65535 bytes; longer ones are lost, and nobody is told, as in a tunnel
    /// whose ICMP is filtered.
    #[arg(long, value_name = "BYTES")]
    pub mtu: Option<Mtu>,
    /// The share of frames that are lost, such as 20%.
    #[arg(long, value_name = "P")]
    pub loss: Option<Probability>,
    /// The share of frames that have one bit flipped.
    #[arg(long, value_name = "P")]
    pub corrupt: Option<Probability>,
    /// The share of cluster frames that have one bit flipped and their checksum corrected, so that only authentication
    /// catches them.
    #[arg(long, value_name = "P")]
    pub tamper: Option<Probability>,
    /// The share of frames that arrive twice.
    #[arg(long, value_name = "P")]
    pub duplicate: Option<Probability>,
    /// The share of frames that are held back, so that later ones overtake them.
    #[arg(long, value_name = "P")]
    pub reorder: Option<Probability>,
    /// How long those are held back; by default 1ms.
    #[arg(long, value_name = "TIME")]
    pub hold: Option<Span>,
    /// How long every frame takes: 5ms, up to 60s.
    #[arg(long, value_name = "TIME")]
    pub delay: Option<Span>,
    /// A random extra delay of up to this long; frames stay in order.
    #[arg(long, value_name = "TIME")]
    pub jitter: Option<Span>,
    /// How fast the line is: 100mbit. What would wait longer than 50ms for its turn is dropped.
    #[arg(long, value_name = "RATE")]
    pub rate: Option<Rate>,
}

fn on_or_off(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("write on or off".into()),
    }
}

impl Change {
    /// What it makes of `faults`.
    pub fn apply(&self, faults: Faults) -> Faults {
        Faults {
            cut: self.cut.unwrap_or(faults.cut),
            no_multicast: self.no_multicast.unwrap_or(faults.no_multicast),
            mtu: self.mtu.unwrap_or(faults.mtu),
            loss: self.loss.unwrap_or(faults.loss),
            corrupt: self.corrupt.unwrap_or(faults.corrupt),
            tamper: self.tamper.unwrap_or(faults.tamper),
            duplicate: self.duplicate.unwrap_or(faults.duplicate),
            reorder: self.reorder.unwrap_or(faults.reorder),
            hold: self.hold.unwrap_or(faults.hold),
            delay: self.delay.unwrap_or(faults.delay),
            jitter: self.jitter.unwrap_or(faults.jitter),
            rate: self.rate.unwrap_or(faults.rate),
        }
    }
}

/// The options of `hearth lab sd-card`: what is not given stays.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, clap::Args)]
pub struct SdCardChange {
    /// Complete no new command for this long, from now on: 5s, up to 60s.
    #[arg(long, value_name = "TIME")]
    pub stall: Option<Span>,
    /// How it stalls by itself from now on.
    #[arg(long)]
    pub kind: Option<SdCardKind>,
}
