//! The board's guests: made, started, frozen, resumed, ended and destroyed while the board runs.
//!
//! - [`places`]: where guests are, and how all cores find them. - [`make`]: from a description to a guest. - [`life`]: what may become of one, and who orders it.
//! - [`work`]: a guest is put into memory, in steps. - [`copies`]: a guest is copied while it runs, and goes on in another place. - [`leave`]: what core 0 does over time, when [called](calls): a guest is taken apart, or [made known](announce) to the network.
//! - [`silence`]: one that gives no sign of life is named. - [`tables`]: what stage 2 is made of.
//! - [`input`]: what a tool types at one.
//!
//! **Who decides** is not here: core 0 orders what becomes of guests, and hears what became of them by [`take_news`]. Nothing is started, or started again, by itself.
//!
//! **Locks.** A place's life comes before all that belongs to a guest, but for the context of a vCPU that the core has loaded. Nothing long is done under it.

mod announce;
mod calls;
mod copies;
mod input;
mod leave;
mod life;
mod make;
pub mod places;
mod silence;
mod tables;
mod work;

pub use calls::{call as watch, next_due};
pub use copies::{
    Stays, arrival_failed, arrive, begin_copy, begin_copy_with_volumes, depart, end_copy, is_copied,
};
pub use input::offer_input;
pub use leave::tend;
pub use life::{
    News, destroy, finish, freeze, go_on_after_move, has_news, is_at_rest, is_frozen, is_leaving,
    is_running, is_work_waiting, pause, resume, silent_for, start, stop_for_move, take_news,
    unpause,
};
pub use make::{MakeError, create, create_for_arrival, initialise};
pub use places::{Slot, all, find, gate, permit};
pub use work::{Placing, next_to_place};
