//! The registers that a guest can name. Where each stands is [`v2`](super::v2)'s and [`v3`](super::v3)'s to say, and
//! what it does [`register`](super::register)'s.

use super::ids::{Intid, WORDS, Width};

/// The registers with one bit for each interrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bits {
    Group,
    SetEnable,
    ClearEnable,
    SetPending,
    ClearPending,
    SetActive,
    ClearActive,
}

impl Bits {
    /// The register at 0x080 to 0x3ff of a distributor or an SGI frame, 0x80 bytes each, and its word.
    #[inline(always)]
    pub(super) fn at(offset: u32) -> Option<(Self, usize)> {
        let bits = match offset >> 7 {
            1 => Self::Group,
            2 => Self::SetEnable,
            3 => Self::ClearEnable,
            4 => Self::SetPending,
            5 => Self::ClearPending,
            6 => Self::SetActive,
            7 => Self::ClearActive,
            _ => return None,
        };
        let word = (offset as usize & 0x7f) >> 2;
        (word < WORDS).then_some((bits, word))
    }

    /// Whether its value may be in list registers.
    pub(super) fn is_state(self) -> bool {
        !matches!(self, Self::Group | Self::SetEnable | Self::ClearEnable)
    }
}

/// A register that a guest can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Register {
    /// GICD_CTLR.
    Control,
    /// GICD_TYPER.
    Kind,
    /// GICD_IIDR, GICR_IIDR.
    Implementer,
    /// PIDR2.
    Peripheral,
    /// One bit for each interrupt of a word.
    Bits(Bits, usize),
    /// IPRIORITYR, one byte for each interrupt.
    Priority(Intid),
    /// ITARGETSR, one byte for each interrupt.
    Target(Intid),
    /// ICFGR, two bits for each interrupt: the upper (true) or lower half of a word.
    Trigger(usize, bool),
    /// IROUTER; true is its upper half.
    Route(Intid, bool),
    /// GICD_SGIR.
    Send,
    /// GICD_CPENDSGIR, one byte for each SGI.
    ClearSource(Intid),
    /// GICD_SPENDSGIR, one byte for each SGI.
    SetSource(Intid),
    /// GICR_TYPER; true is its upper half.
    RedistributorKind(bool),
    /// GICR_WAKER.
    Waker,
    /// Nothing that is there.
    Reserved,
}

impl Register {
    /// Whether an access of `width` is one that the register takes.
    #[inline(always)]
    pub(super) fn accepts(self, width: Width) -> bool {
        match width {
            Width::Word => true,
            Width::Byte => matches!(
                self,
                Self::Priority(_) | Self::Target(_) | Self::ClearSource(_) | Self::SetSource(_)
            ),
            Width::Double => matches!(self, Self::Route(_, false) | Self::RedistributorKind(false)),
            Width::Half => false,
        }
    }
}
