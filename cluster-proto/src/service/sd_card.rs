//! Another image for a board that boots from a card: what a tool asks for, one step after another, and how far the
//! board is.
//!
//! The tool first gives the board the bytes of a boot partition like an image for guests ([`super::fetch`]). Each step
//! may be asked for again and again: it is taken once.

use crate::wire::codec::{choice, record};

choice! {
    /// A step of an upgrade.
    CardStep {
        /// How far is it?
        Look = 0,
        /// Write the image of that digest to the partition that the board did not boot from, and read it back.
        Write = 1,
        /// Restart from it, once.
        Try = 2,
        /// What the board runs is the usual one from now on.
        Keep = 3,
        /// Restart from the usual one.
        GoBack = 4,
        /// What was written is the usual one from now on, without a trial or a restart.
        Install = 5,
    }
}

choice! {
    /// Why a step was not taken.
    Trouble {
        /// It was, or is being taken.
        None = 0,
        /// The image is not here, or not written.
        NotHere = 1,
        /// It is longer than the partition, or does not end with a sector.
        Unfit = 2,
        /// The board is itself on trial: its usual image is left alone until this one is kept.
        OnTrial = 3,
        /// The loader cannot try a partition.
        OldLoader = 4,
        /// The card refuses, or gives back something else.
        Disk = 5,
    }
}

record! {
    /// How far a board is.
    #[derive(Copy)]
    CardState {
        /// Sectors of the partition for the next image; 0 if the board boots from no such card.
        sectors: u32,
        /// Whether its loader can try that.
        can_try: bool,
        /// Whether the image that it runs is on trial.
        on_trial: bool,
        /// Whether a step is being taken.
        busy: bool,
        /// Bytes of the next image that were read back as they were written.
        checked: u32,
        /// Why the last step was not taken.
        trouble: Trouble,
    }
}

impl CardState {
    /// Of a board without such a card.
    pub const NONE: Self = Self {
        sectors: 0,
        can_try: false,
        on_trial: false,
        busy: false,
        checked: 0,
        trouble: Trouble::None,
    };
}
