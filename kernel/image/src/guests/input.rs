//! Console input for a guest that must not be lost.

use el2_hyp::host::Host;

use super::lifecycle::LIFECYCLES;
use super::slots::find;

/// Gives a guest as many of these bytes as its console has space for, and returns how many that is.
///
/// A guest that is still starting, is frozen, or is stopped for its migration takes none: its console is about to be
/// reset, or may have been copied already.
pub fn offer_input(host: &impl Host, id: usize, bytes: &[u8]) -> usize {
    let is_taken = |byte: &&u8| {
        let life = LIFECYCLES[id].lock();
        life.is_active() && find(id).is_some_and(|slot| slot.guest.receive(host, **byte).is_ok())
    };
    bytes.iter().take_while(is_taken).count()
}
