//! Decides how many copies a guest's volumes have.

use cluster_proto::limits::REPLICAS;
use toml::de::DeTable;

use crate::config::disk_pins::PinnedDisks;
use crate::config::guest::disks::EXAMPLE_COPIES;
use crate::config::syntax::keys::{Keys, Located};

/// The copies of a new guest's volumes, where there are as many boards.
const DEFAULT_COPIES: u8 = 2;

/// The copies of a new guest's volumes if so many boards can take one.
pub fn default_copies(boards: usize) -> u8 {
    u8::try_from(boards).map_or(DEFAULT_COPIES, |it| it.clamp(1, DEFAULT_COPIES))
}

/// The copies of those volumes of a guest whose tables do not state a number.
#[derive(Clone, Copy, Debug)]
pub struct Copies {
    pub count: u8,
    /// True if an operator has chosen that number. Otherwise a single copy is a trouble once a second is possible.
    pub is_chosen: bool,
}

impl Copies {
    /// The number that one of the guest's disks states, or else the one that it has, or else the default for so many
    /// `usable_boards`.
    pub fn of_disks(
        tables: &[Located<&DeTable<'_>>],
        pinned: &PinnedDisks,
        usable_boards: usize,
    ) -> Self {
        let (mut stated, mut writes) = (None, false);
        // The mistakes in these keys are reported when each disk is read.
        let mut ignored = Vec::new();
        for table in tables {
            let mut keys = Keys::of(table, "", &mut ignored);
            stated = stated.or(keys.number("copies", 1..=REPLICAS as u8, EXAMPLE_COPIES));
            writes |= keys.has("volume") && !keys.has("iso") && !keys.is_true("read_only", false);
        }
        if let Some(stated) = stated {
            return Self {
                count: stated.value,
                is_chosen: true,
            };
        }
        let default = match pinned {
            PinnedDisks::Recorded(_) if writes => default_copies(usable_boards),
            _ => 1,
        };
        Self::pinned_or(pinned, default)
    }

    /// The number that the guest has, or `default` if it has no volume yet.
    pub fn pinned_or(pinned: &PinnedDisks, default: u8) -> Self {
        let pin = pinned.pin();
        Self {
            count: pin.and_then(|it| it.copies).unwrap_or(default),
            is_chosen: pin.is_some_and(|it| it.chosen),
        }
    }
}
