//! What a site has left for new guests. It is an estimate: the site itself decides, and says why if it refuses.

use hearth_client::ids::BoardState;
use hearth_client::managed::GuestTemplate;

use crate::resources::SiteStatus;

/// What a guest takes of a site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Its memory in MiB, on each of `memory_boards`.
    pub memory_mib: u64,
    /// 0 if it is stopped, and 2 if it has a standby.
    pub memory_boards: usize,
    /// The space that its volumes reserve in MiB, on each of `copies` boards.
    pub storage_mib: u64,
    pub copies: usize,
}

impl Demand {
    pub fn of(template: &GuestTemplate) -> Self {
        let reserved = template.volumes().filter(|it| !it.thin);
        let copies = template.volumes().map(|it| it.copies.unwrap_or(1));
        Self {
            memory_mib: template.board_memory_mib(),
            memory_boards: match template.runs() {
                true => 1 + usize::from(template.protect.is_some()),
                false => 0,
            },
            storage_mib: reserved.filter_map(|it| it.size).map(|it| it.0).sum(),
            copies: copies.max().unwrap_or(0).into(),
        }
    }
}

/// What a site lacks for a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    Storage,
    Slots,
    Memory,
}

#[derive(Clone, Debug)]
struct Board {
    memory_mib: u64,
    storage_mib: Option<u64>,
    slots: u32,
}

/// What is left on the boards that take guests.
#[derive(Clone, Debug, Default)]
pub struct Room(Vec<Board>);

impl Room {
    pub fn of(status: &SiteStatus) -> Self {
        let open = status.boards.iter();
        let open = open.filter(|it| it.state == BoardState::In && !it.drained);
        let boards = open.map(|it| Board {
            memory_mib: it.free_memory_mib.into(),
            storage_mib: it.free_storage_mib.map(u64::from),
            slots: it.free_guest_slots,
        });
        Self(boards.collect())
    }

    pub fn free_memory_mib(&self) -> u64 {
        let usable = self.0.iter().filter(|it| it.slots > 0);
        usable.map(|it| it.memory_mib).sum()
    }

    /// Checks that a guest fits. One with volumes runs only on a board that has a copy.
    pub fn check(&self, demand: &Demand) -> Result<(), Shortage> {
        let holders = || self.0.iter().filter(|it| it.has_storage(demand));
        let hosts = || holders().filter(|it| it.slots > 0);
        let roomy = hosts().filter(|it| it.memory_mib >= demand.memory_mib);
        if holders().count() < demand.copies {
            Err(Shortage::Storage)
        } else if hosts().count() < demand.memory_boards {
            Err(Shortage::Slots)
        } else if roomy.count() < demand.memory_boards {
            Err(Shortage::Memory)
        } else {
            Ok(())
        }
    }

    /// Takes a guest's share from the boards with the most memory, as the cluster will.
    pub fn take(&mut self, demand: &Demand) {
        let rank = |it: &Board| (it.has_storage(demand), it.slots > 0, it.memory_mib);
        self.0.sort_by_key(|it| std::cmp::Reverse(rank(it)));
        for board in self.0.iter_mut().take(demand.memory_boards) {
            board.memory_mib = board.memory_mib.saturating_sub(demand.memory_mib);
            board.slots = board.slots.saturating_sub(1);
        }
        let disks = self.0.iter_mut().filter_map(|it| it.storage_mib.as_mut());
        for storage_mib in disks.take(demand.copies) {
            *storage_mib = storage_mib.saturating_sub(demand.storage_mib);
        }
    }
}

impl Board {
    fn has_storage(&self, demand: &Demand) -> bool {
        demand.copies == 0 || self.storage_mib.is_some_and(|it| it >= demand.storage_mib)
    }
}
