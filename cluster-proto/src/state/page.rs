//! The cluster state in pages, for snapshots, journals and tools.
//!
//! Each table of the state is a [`Section`] of numbered items, and a [`Cursor`] names one item. A page has as many
//! items from a cursor on as fit. Empty slots and defaults are left out. [`size`](super::size) bounds the total.

use super::announcers::Announcement;
use super::backups::Verification;
use super::definition::Definition;
use super::groups::Group;
use super::guest::Guest;
use super::services::{Backends, Service};
use super::{ClusterState, GuestEntry};
use crate::checksum::fnv1a;
use crate::ids::GuestId;
use crate::limits::{GROUPS, PAYLOAD, REJOIN_GRACE_MAX_MS, SERVICES};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer, choice, record};

/// The bytes before an item's value: its cursor and its length.
pub(super) const ITEM_HEAD: usize = 5;
/// The records that share an item in the tables of small records: placements and move counts.
pub(super) const RUN: usize = 16;

choice! {
    /// A table of the cluster state.
    #[derive(PartialOrd, Ord)]
    #[allow(missing_docs, reason = "each is named after what it holds")]
    Section {
        /// One item with all fields that are not tables.
        Head = 0,
        Boards = 1,
        Guests = 2,
        /// Definitions without their NICs and volumes, which follow in the next two.
        Definitions = 3,
        Nics = 4,
        Volumes = 5,
        Staged = 6,
        Images = 7,
        Services = 8,
        Announcements = 9,
        Groups = 10,
        Detached = 11,
        Placements = 12,
        Moves = 13,
        Events = 14,
        Timestamps = 15,
        Answers = 16,
        /// Follows the last table, and has no items.
        End = 17,
    }
}

impl Section {
    fn next(self) -> Self {
        Self::get(&mut Reader::new(&[self as u8 + 1])).unwrap_or(Self::End)
    }
}

record! {
    /// The position of an item in the cluster state.
    #[derive(Copy, PartialOrd, Ord)]
    Cursor {
        /// The item's table.
        section: Section,
        /// Its number in that table.
        item: u16,
    }
}

impl Cursor {
    /// The first item.
    pub const START: Self = Self::first_of(Section::Head);
    /// Behind the last item.
    pub const END: Self = Self::first_of(Section::End);

    const fn first_of(section: Section) -> Self {
        Self { section, item: 0 }
    }
}

fn put_some<T: Wire>(value: Option<&T>, to: &mut Writer<'_>) -> Result<(), Full> {
    value.map_or(Ok(()), |value| value.put(to))
}

fn put_unless<T: Wire + PartialEq>(
    value: &T,
    default: &T,
    to: &mut Writer<'_>,
) -> Result<(), Full> {
    put_some(Some(value).filter(|it| *it != default), to)
}

fn put_run<'a, T: Wire + 'a>(
    table: impl Iterator<Item = &'a T>,
    item: usize,
    to: &mut Writer<'_>,
) -> Result<(), Full> {
    table
        .skip(item * RUN)
        .take(RUN)
        .try_for_each(|it| it.put(to))
}

fn get_valid<T: Wire>(
    from: &mut Reader<'_>,
    is_valid: impl FnOnce(&T) -> bool,
) -> Result<T, Malformed> {
    Some(T::get(from)?).filter(is_valid).ok_or(Malformed::Range)
}

fn slot<T>(table: &mut [T], item: usize) -> Result<&mut T, Malformed> {
    table.get_mut(item).ok_or(Malformed::Range)
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Writes as many items from `from` on as fit, each as its cursor, its length and its value. Returns where the next
    /// page begins, or [`Cursor::END`] if this one is the last.
    pub fn write_page(&self, from: Cursor, to: &mut Writer<'_>) -> Cursor {
        let mut at = from;
        while at.section != Section::End {
            if usize::from(at.item) >= self.item_count(at.section) {
                at = Cursor::first_of(at.section.next());
                continue;
            }
            let before = to.used();
            if self.put_tagged(at, to).is_err() {
                to.truncate(before);
                return at;
            }
            at.item += 1;
        }
        Cursor::END
    }

    fn item_count(&self, section: Section) -> usize {
        match section {
            Section::Head => 1,
            Section::Boards => B,
            Section::Guests => self.guest_slots(),
            Section::Definitions | Section::Nics | Section::Volumes => G,
            Section::Staged => self.staged.len(),
            Section::Images => self.images.len(),
            Section::Services => SERVICES,
            Section::Announcements => self.announcements.len(),
            Section::Groups => GROUPS,
            Section::Detached => self.detached.len(),
            Section::Placements | Section::Moves => self.placements.records.len().div_ceil(RUN),
            Section::Events => self.events.len(),
            Section::Timestamps => self.timestamps.len(),
            Section::Answers => self.answers.len(),
            Section::End => 0,
        }
    }

    fn put_tagged(&self, at: Cursor, to: &mut Writer<'_>) -> Result<(), Full> {
        let start = to.used();
        at.put(to)?;
        0u16.put(to)?;
        self.put_item(at.section, usize::from(at.item), to)?;
        let length = u16::try_from(to.used() - start - ITEM_HEAD).map_err(|_| Full)?;
        if length == 0 {
            to.truncate(start);
            return Ok(());
        }
        let [low, high] = length.to_le_bytes();
        to.patch(start + ITEM_HEAD - 2, low);
        to.patch(start + ITEM_HEAD - 1, high);
        Ok(())
    }

    /// Writes nothing for an item that is left out. `item` is below the section's [count](Self::item_count).
    fn put_item(&self, section: Section, item: usize, to: &mut Writer<'_>) -> Result<(), Full> {
        let definition = || self.definitions[item].as_ref();
        match section {
            Section::Head => self.put_head(to),
            Section::Boards => put_some(self.boards[item].as_ref(), to),
            Section::Guests => put_unless(&self.guests[item], &Self::NO_GUEST, to),
            Section::Definitions => definition().map_or(Ok(()), |it| it.put_head(to)),
            Section::Nics => put_some(
                definition().map(|it| &it.nics).filter(|it| !it.is_empty()),
                to,
            ),
            Section::Volumes => put_some(
                definition()
                    .map(|it| &it.volumes)
                    .filter(|it| !it.is_empty()),
                to,
            ),
            Section::Staged => self.staged[item].put(to),
            Section::Images => put_some(self.images.get(item), to),
            Section::Services => put_some(self.services[item].as_ref(), to),
            Section::Announcements => self.announcements[item].put(to),
            Section::Groups => put_some(self.groups[item].as_ref(), to),
            Section::Detached => self.detached[item].put(to),
            Section::Placements => put_run(self.placements.records.iter(), item, to),
            Section::Moves => put_run(self.placements.moves.iter(), item, to),
            Section::Events => put_some(self.events.iter().nth(item), to),
            Section::Timestamps => put_some(self.timestamps.iter().nth(item), to),
            Section::Answers => put_some(self.answers.iter().nth(item), to),
            Section::End => Ok(()),
        }
    }

    fn put_head(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.index.put(to)?;
        self.term.put(to)?;
        self.membership.put(to)?;
        self.membership_at.put(to)?;
        self.disarmed.put(to)?;
        self.settings.put(to)?;
        self.cluster_id.put(to)?;
        self.retired_key.put(to)?;
        self.volumes_added_at.put(to)?;
        self.rejoin_grace_ms.put(to)?;
        self.backup_damage_at.put(to)?;
        self.verification.put(to)?;
        self.granted_guest.put(to)?;
        self.unreachable.put(to)?;
        self.disks.put(to)?;
        self.extra_guest_slots.put(to)?;
        self.configuration.put(to)?;
        self.cluster_shutdown.put(to)?;
        self.placements.floor.put(to)
    }

    /// Reads a page into this state. All pages in order, read into an empty state, give the state that was written.
    ///
    /// # Errors
    /// [`Malformed`] if an item does not decode or does not fit. The items before it stay.
    pub fn read_page(&mut self, page: &[u8]) -> Result<(), Malformed> {
        let mut from = Reader::new(page);
        while from.left() > 0 {
            let at = Cursor::get(&mut from)?;
            let length = u16::get(&mut from)?;
            let mut item = Reader::new(from.take(usize::from(length))?);
            self.read_item(at, &mut item)?;
            item.end()?;
        }
        Ok(())
    }

    /// Checks each item by itself. References between items are never trusted, since pages arrive one by one.
    fn read_item(&mut self, at: Cursor, from: &mut Reader<'_>) -> Result<(), Malformed> {
        let item = usize::from(at.item);
        match at.section {
            Section::Head => self.read_head(from)?,
            Section::Boards => *slot(&mut self.boards, item)? = Some(Wire::get(from)?),
            Section::Guests => {
                let is_valid = |it: &GuestEntry| it.guest.as_ref().is_none_or(Self::is_valid_guest);
                *slot(&mut self.guests, item)? = get_valid(from, is_valid)?;
                self.use_guest_slot(GuestId(at.item));
            }
            Section::Definitions | Section::Nics | Section::Volumes => {
                self.read_definition(at, from)?
            }
            Section::Staged => {
                let pushed = self.staged.push(Wire::get(from)?);
                pushed.map_err(|_| Malformed::Range)?;
            }
            Section::Images => {
                let pushed = self.images.push(Wire::get(from)?);
                pushed.map_err(|_| Malformed::Range)?;
            }
            Section::Services => {
                *slot(&mut self.services, item)? = Some(get_valid(from, Self::is_valid_service)?);
            }
            Section::Announcements => self.read_announcement(from)?,
            Section::Groups => {
                let group = get_valid(from, |it: &Group| it.is_valid(G))?;
                *slot(&mut self.groups, item)? = Some(group);
            }
            Section::Detached => {
                let pushed = self.detached.push(Wire::get(from)?);
                pushed.map_err(|_| Malformed::Range)?;
            }
            Section::Placements => {
                while from.left() > 0 {
                    let pushed = self.placements.records.push(Wire::get(from)?);
                    pushed.map_err(|_| Malformed::Range)?;
                }
            }
            Section::Moves => {
                let run = self.placements.moves.chunks_mut(RUN).nth(item);
                for count in run.ok_or(Malformed::Range)? {
                    *count = Wire::get(from)?;
                }
            }
            Section::Events => self.events.push(Wire::get(from)?),
            Section::Timestamps => self.timestamps.push(Wire::get(from)?),
            Section::Answers => self.answers.push(Wire::get(from)?),
            Section::End => return Err(Malformed::Range),
        }
        Ok(())
    }

    fn read_head(&mut self, from: &mut Reader<'_>) -> Result<(), Malformed> {
        self.index = Wire::get(from)?;
        self.term = Wire::get(from)?;
        self.membership = Wire::get(from)?;
        self.membership_at = Wire::get(from)?;
        self.disarmed = Wire::get(from)?;
        self.settings = Wire::get(from)?;
        self.cluster_id = Wire::get(from)?;
        self.retired_key = Wire::get(from)?;
        self.volumes_added_at = Wire::get(from)?;
        self.rejoin_grace_ms = get_valid(from, |ms| *ms <= REJOIN_GRACE_MAX_MS)?;
        self.backup_damage_at = Wire::get(from)?;
        self.verification = get_valid(from, |it: &Verification| it.parts <= Verification::PARTS)?;
        self.granted_guest =
            get_valid(from, |it: &Option<GuestId>| it.is_none_or(|id| id.at() < G))?;
        self.unreachable = Wire::get(from)?;
        self.disks = Wire::get(from)?;
        self.extra_guest_slots = Wire::get(from)?;
        self.configuration = Wire::get(from)?;
        self.cluster_shutdown = Wire::get(from)?;
        self.placements.floor = Wire::get(from)?;
        Ok(())
    }

    fn read_announcement(&mut self, from: &mut Reader<'_>) -> Result<(), Malformed> {
        let announcement = get_valid(from, |new: &Announcement| {
            let mut known = self.announcements.iter();
            new.board.at() < B && known.all(|it| (it.address, it.vlan) != (new.address, new.vlan))
        })?;
        let pushed = self.announcements.push(announcement);
        pushed.map_err(|_| Malformed::Range)
    }

    /// Reads one of a definition's three items. An invalid one drops the definition.
    #[inline(never)]
    fn read_definition(&mut self, at: Cursor, from: &mut Reader<'_>) -> Result<(), Malformed> {
        let entry = slot(&mut self.definitions, at.item.into())?;
        match (at.section, &mut *entry) {
            (Section::Definitions, entry) => *entry = Some(Definition::get_head(from)?),
            (Section::Nics, Some(definition)) => definition.nics = Wire::get(from)?,
            (_, Some(definition)) => definition.volumes = Wire::get(from)?,
            (_, None) => return Err(Malformed::Range),
        }
        match entry.take_if(|it| !it.is_valid()) {
            Some(_) => Err(Malformed::Range),
            None => Ok(()),
        }
    }

    fn is_valid_guest(guest: &Guest) -> bool {
        guest.policy.is_valid()
            && guest.after.iter().all(|slot| usize::from(*slot) < G)
            && guest.keeping.keeper.is_none_or(|it| it.at() < B)
    }

    fn is_valid_service(service: &Service) -> bool {
        let backends_fit = match service.spec.backends {
            Backends::Guests { guests } => guests.iter().all(|it| it.at() < G),
            Backends::Group { group } => group.at() < GROUPS,
        };
        service.spec.is_valid()
            && backends_fit
            && service.candidates().iter().all(|it| it.at() < G)
            && (service.healthy & service.draining).is_empty()
    }

    /// A 64-bit checksum of the state's encoding. It finds mistakes, not malice: frames are authenticated. Boards that
    /// were packed from the same configuration have initial states with the same checksum.
    #[must_use]
    pub fn checksum(&self) -> u64 {
        let mut sum = 0_u64;
        let mut scratch = [0; PAYLOAD];
        let mut at = Cursor::START;
        loop {
            let mut page = Writer::new(&mut scratch);
            let next = self.write_page(at, &mut page);
            sum = sum.rotate_left(17) ^ fnv1a(page.bytes());
            if next == Cursor::END || next == at {
                return sum;
            }
            at = next;
        }
    }
}
