//! What a guest that runs finds on its board, and which other boards have the same for it.

use crate::journal::frozen::codec::record;

record! {
    /// What a guest that runs has found on its board, and must find again where it goes on. `Class::NONE` for a
    /// witness, and for a board that has not been in yet.
    Class {
        processor: u32,
        features: u32,
        gic: u8,
        priorities: u8,
        frequency: u32,
        format: u32,
    }
}

impl Copy for Class {}

/// What keeps a guest that runs from a board of another class: the first thing that it would not find again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Incompatibility {
    Format,
    Processor,
    Features,
    InterruptController,
    Frequency { need: u32, has: u32 },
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
