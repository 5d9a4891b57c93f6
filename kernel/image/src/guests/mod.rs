//! The board's guests: made, started, frozen, resumed, ended and destroyed while the board runs.
//!
//! - [`slots`]: where guests are, and how all cores find them.
//! - [`create`]: from a description to a guest.
//! - [`lifecycle`]: what may become of one, and who orders it.
//! - [`work`]: a guest is put into memory, in steps.
//! - [`copies`]: a guest is copied while it runs, and goes on in another place.
//! - [`housekeeping`]: what core 0 does over time, when [called](calls): a guest is taken apart, or
//!   [made known](announce) to the network.
//! - [`silence`]: one that gives no sign of life is named. - [`tables`]: what stage 2 is made of.
//! - [`input`]: what a tool types at one.
//!
//! **Who decides** is not here: core 0 orders what becomes of guests, and hears what became of them by [`take_event`].
//! Nothing is started, or started again, by itself.
//!
//! **Locks.** A place's life comes before all that belongs to a guest, but for the context of a vCPU that the core has
//! loaded. Nothing long is done under it.

mod announce;
mod calls;
mod copies;
mod create;
mod housekeeping;
mod input;
mod lifecycle;
mod silence;
pub mod slots;
mod tables;
mod work;

pub use calls::{call as watch, next_due};
pub use copies::{
    CopyError, arrival_failed, arrive, begin_copy, begin_copy_with_volumes, depart, end_copy,
    is_copied,
};
pub use create::{CreateError, create, create_for_arrival, initialise};
pub use housekeeping::tend;
pub use input::offer_input;
pub use lifecycle::{
    GuestEvent, destroy, freeze, has_event, has_teardown, is_frozen, is_quiescent, is_running,
    is_work_waiting, pause, resume, resume_after_migration, silent_for, start, stop_for_migration,
    take_event, unpause, vcpu_left,
};
pub use slots::{GuestSlot, all, find, gate, permit};
pub use work::{LoadJob, next_to_load};
