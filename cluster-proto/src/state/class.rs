//! What a guest that runs finds on its board, and which other boards have the same for it.

use crate::wire::codec::record;

record! {
    /// What a guest that runs has found on its board, and must find again where it goes on. [`Class::NONE`] for a
    /// witness, and for a board that has not been in yet.
    Class {
        /// The model of its cores (MIDR_EL1).
        processor: u32,
        /// A checksum of what else guests see of them.
        features: u32,
        /// The version of the interrupt controller that guests have: 2 or 3, for GICv2 or GICv3.
        gic: u8,
        /// How many registers of active priorities that has.
        priorities: u8,
        /// Ticks of its counter in a second.
        frequency: u32,
        /// The version of the guest machine and of the format in which a guest travels.
        format: u32,
    }
}

impl Copy for Class {}

/// What keeps a guest that runs from a board of another class: the first thing that it would not find again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Incompatibility {
    /// The version of its hypervisor: it does not read what a guest is sent as.
    Format,
    /// The model of its processor.
    Processor,
    /// What its processor offers beside the model.
    Features,
    /// Its interrupt controller.
    InterruptController,
    /// The speed of its counter.
    Frequency {
        /// What the guest has, in ticks a second.
        need: u32,
        /// What the board has.
        has: u32,
    },
}

impl Class {
    /// That of no board.
    pub const NONE: Self = Self {
        processor: 0,
        features: 0,
        gic: 0,
        priorities: 0,
        frequency: 0,
        format: 0,
    };

    /// What a guest of this class would miss on a board of class `there`; nothing if it can go on on it.
    #[must_use]
    pub fn incompatibility(&self, there: &Self) -> Option<Incompatibility> {
        if self.format != there.format {
            Some(Incompatibility::Format)
        } else if self.processor != there.processor {
            Some(Incompatibility::Processor)
        } else if self.features != there.features {
            Some(Incompatibility::Features)
        } else if self.gic != there.gic || self.priorities > there.priorities {
            Some(Incompatibility::InterruptController)
        } else if self.frequency != there.frequency {
            Some(Incompatibility::Frequency {
                need: self.frequency,
                has: there.frequency,
            })
        } else {
            None
        }
    }
}
