//! How a guest is created or gets a new definition: one log entry checks all of it, and makes all of it or nothing.
//!
//! A [`Draft`] can be longer than a log entry. Its first parts are then staged, where nothing else sees them, and the
//! last one commits it. An interrupted tool leaves only such parts, and newer ones evict them.

use heapless::Vec;

use super::ClusterState;
use super::creation::NewGuest;
use super::events::EventKind;
use super::groups::GroupSpec;
use super::operation::Operation;
use super::records::{Denied, NO_NUMBER};
use super::updates::GuestChange;
use crate::ids::{GroupId, GuestId};
use crate::limits::{DRAFT_PART_BYTES, DRAFT_PARTS};
use crate::wire::codec::{Full, Wire, Writer, record, tagged, whole};

/// The longest encoding of a draft.
const DRAFT_BYTES: usize = DRAFT_PARTS * DRAFT_PART_BYTES;

tagged! {
    /// What a tool commits.
    Draft {
        /// A new guest.
        0 => Create {
            /// The guest.
            guest: NewGuest,
        },
        /// A new definition for a guest.
        1 => Change {
            /// The guest, and what it is to become.
            change: GuestChange,
        },
        /// A new group, or a new template for one. Existing members stay as they are until a roll replaces them.
        2 => Group {
            /// The group; `None` for a new one.
            group: Option<GroupId>,
            /// Its name, size and addresses.
            spec: GroupSpec,
            /// What its members are copies of.
            template: NewGuest,
        },
    }
}

record! {
    /// A piece of an encoded [`Draft`].
    DraftPart {
        /// A random number that all parts of one draft share.
        draft: u64,
        /// How many parts come before it.
        number: u8,
        /// Its bytes.
        bytes: Vec<u8, DRAFT_PART_BYTES, u16>,
    }
}

impl Draft {
    /// The operations that commit it, to be submitted in order. Most drafts need only one. `id` must be random.
    ///
    /// # Errors
    /// Its definition is invalid, and therefore too long.
    pub fn operations(&self, id: u64) -> Result<Vec<Operation, DRAFT_PARTS>, Full> {
        let mut buffer = [0; DRAFT_BYTES];
        let mut encoded = Writer::new(&mut buffer);
        self.put(&mut encoded)?;
        let chunks = encoded.bytes().chunks(DRAFT_PART_BYTES);
        let count = chunks.len();
        let operations = (0..).zip(chunks).map(|(number, bytes)| {
            let part = DraftPart {
                draft: id,
                number,
                bytes: bytes.iter().copied().collect(),
            };
            match usize::from(number) + 1 == count {
                true => Operation::Commit { part },
                false => Operation::Stage { part },
            }
        });
        Ok(operations.collect())
    }
}

impl<const B: usize, const G: usize, const D: usize> ClusterState<B, G, D> {
    /// Keeps a part until its draft is committed, or until it is the oldest and another needs its space.
    pub(super) fn stage(&mut self, part: &DraftPart) -> Result<u16, Denied> {
        if self.staged.is_full() {
            self.staged.remove(0);
        }
        let pushed = self.staged.push(part.clone());
        pushed.map(|()| NO_NUMBER).map_err(|_| Denied::Capacity)
    }

    /// Applies the draft that ends with this part, and drops its other parts whatever the outcome.
    ///
    /// # Errors
    /// `Evicted` if a part is missing, `Invalid` if they are no draft, and those of [`Self::apply_draft`].
    // Not inlined, so that its large values are not on the stack for every log entry.
    #[inline(never)]
    pub(super) fn commit(&mut self, last: &DraftPart) -> Result<u16, Denied> {
        let draft = self.assemble(last);
        self.staged.retain(|it| it.draft != last.draft);
        self.apply_draft(draft.as_ref().map_err(|why| *why)?)
    }

    #[inline(never)]
    fn assemble(&self, last: &DraftPart) -> Result<Draft, Denied> {
        let mut buffer = [0; DRAFT_BYTES];
        let mut encoded = Writer::new(&mut buffer);
        for number in 0..last.number {
            let mut parts = self.staged.iter();
            let part = parts.rfind(|it| (it.draft, it.number) == (last.draft, number));
            let bytes = &part.ok_or(Denied::Evicted)?.bytes;
            encoded.put(bytes).map_err(|Full| Denied::Invalid)?;
        }
        encoded.put(&last.bytes).map_err(|Full| Denied::Invalid)?;
        whole(encoded.bytes()).map_err(|_| Denied::Invalid)
    }

    /// Returns the slot of the guest or group.
    fn apply_draft(&mut self, draft: &Draft) -> Result<u16, Denied> {
        match draft {
            Draft::Create { guest } => {
                let slot = self.create_guest(guest)?;
                self.record_operator_event(EventKind::Created, None, Some(GuestId(slot)));
                Ok(slot)
            }
            Draft::Change { change } => self.change_guest(change),
            Draft::Group {
                group,
                spec,
                template,
            } => self.set_group_with_template(*group, spec, template),
        }
    }
}
