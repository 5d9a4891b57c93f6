//! Cards that a model can have, and what may befall them.

/// What happens to the next data or erase commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// All is well.
    Good,
    /// It fails with these events, half way.
    Fails(u32),
    /// It goes through, and the card reports these bits when the transfer is stopped.
    Complains(u32),
    /// The card reports these bits in its answer to the command itself, and keeps nothing.
    Refuses(u32),
    /// The card takes the data, is busy for so many questions, and keeps nothing. It reports the bits once, in its
    /// next answer behind the transfer.
    Loses { bits: u32, busy: u32 },
    /// The card sends or takes no data, until the controller's own timeout ends.
    Stalls,
    /// The card collects garbage for so many microseconds. It is busy during a write, and sends no data for a read.
    Collects(u64),
    /// The same behind a write that goes through.
    CollectsAfter(u64),
    /// It goes through, and the card is busy for so many questions.
    Busy(u32),
    /// It goes through, when the controller had just given up waiting.
    Late,
    /// The card is taken out.
    Removed,
    /// Nothing is heard of it.
    Silent,
}

/// What kind of card is in the slot.
#[derive(Clone, Copy, Debug)]
pub struct Card {
    /// The field of its CSD that has the capacity, 22 bits.
    pub size: u32,
    /// The version of its CSD.
    pub structure: u32,
    /// Whether it counts in blocks.
    pub in_blocks: bool,
    /// How often it has to be asked until it is ready.
    pub lazy: u32,
    /// The bits of its CSD that protect it.
    pub protected: u32,
    /// Whether it has High Speed.
    pub fast: bool,
    /// The command classes in its CSD.
    pub classes: u32,
    /// AU_SIZE, ERASE_SIZE, ERASE_TIMEOUT and ERASE_OFFSET of its SD status, if it sends that.
    pub erase_fields: Option<[u16; 4]>,
}

/// A usual card of 8 GB.
pub const USUAL: Card = Card {
    size: 15_159,
    structure: 1,
    in_blocks: true,
    lazy: 3,
    protected: 0,
    fast: true,
    classes: 0x5b5,
    erase_fields: Some([9, 8, 4, 2]),
};
