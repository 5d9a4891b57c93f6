//! Profiles: the hardware that a lab imitates, as defaults for its settings.

use serde::Deserialize;

use super::sd_card::SdCardKind;
use super::switch::Line;
use super::switch::faults::{Rate, Span};

/// What a lab's boards, links and disks are like.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// QEMU's own board, with links and disks as fast as this machine.
    #[default]
    Virt,
    /// A Raspberry Pi 4's GIC, counter, Ethernet and SD card.
    Pi4,
}

/// The settings that a profile stands for.
pub struct Defaults {
    pub gic: u8,
    /// `None` leaves the frequency to QEMU.
    pub counter_hz: Option<u32>,
    pub line: Line,
    /// `None` gives QEMU the disk file itself.
    pub sd_card: Option<SdCardKind>,
}

impl Profile {
    pub fn defaults(self) -> Defaults {
        match self {
            Self::Virt => Defaults {
                gic: 3,
                counter_hz: None,
                line: Line::default(),
                sd_card: None,
            },
            Self::Pi4 => Defaults {
                gic: 2,
                counter_hz: Some(54_000_000),
                line: Line {
                    rate: Rate::GIGABIT,
                    up_time: Span::seconds(4),
                },
                sd_card: Some(SdCardKind::Typical),
            },
        }
    }
}
