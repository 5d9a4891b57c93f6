//! Who has which volume of the board's disk.

use alloc::vec::Vec;

use el2_hyp::volume::Label;

/// Somebody who has volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The guest of that place, whose requests go straight to the disk.
    Guest(usize),
    /// The set of replicas with that number.
    Group(usize),
    /// The order that is carried out.
    Job,
    /// Nobody, until a restart shows which table the disk has: it failed while one was written.
    Quarantine,
}

/// A guest that writes straight to the disk keeps no checksums, so those of its volume have to go.
fn note_holder(name: &Label, holder: Holder) {
    if let Holder::Guest(_) = holder {
        crate::volumes::sums::erase_later(name);
    }
}

/// Each volume has one holder at most. An order may stand behind a set that is about to give it up.
pub struct Holders(Vec<(Label, Holder)>);

impl Holders {
    pub const NONE: Self = Self(Vec::new());

    /// Who has a volume.
    pub fn of(&self, name: &Label) -> Option<Holder> {
        self.0.iter().find(|it| it.0 == *name).map(|it| it.1)
    }

    /// `holder` has a volume, as soon as nobody before it does.
    pub fn add(&mut self, name: Label, holder: Holder) {
        note_holder(&name, holder);
        self.0.push((name, holder));
    }

    /// Whether `holder` has any.
    pub fn has(&self, holder: Holder) -> bool {
        self.0.iter().any(|it| it.1 == holder)
    }

    /// How many volumes sets have.
    pub fn replicas(&self) -> usize {
        self.0
            .iter()
            .filter(|it| matches!(it.1, Holder::Group(_)))
            .count()
    }

    /// Whether `holder` waits for one.
    pub fn is_waiting(&self, holder: Holder) -> bool {
        let waits = |it: &(Label, Holder)| it.1 == holder && self.of(&it.0) != Some(holder);
        self.0.iter().any(waits)
    }

    /// All that one has is another's from now on.
    pub fn transfer(&mut self, from: Holder, to: Holder) {
        let its = self.0.iter_mut().filter(|it| it.1 == from);
        for (name, holder) in its {
            note_holder(name, to);
            *holder = to;
        }
    }

    /// `holder` has none any more.
    pub fn release(&mut self, holder: Holder) {
        self.0.retain(|it| it.1 != holder);
    }
}
