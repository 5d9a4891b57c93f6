//! Large tables on the heap.

use alloc::boxed::Box;
use alloc::vec::Vec;

/// The heap has no space for the balancer's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoMemory;

/// An array of `value`s that is never on the stack.
pub(super) fn filled<T: Clone, const N: usize>(value: T) -> Result<Box<[T; N]>, NoMemory> {
    let mut items = Vec::new();
    items.try_reserve_exact(N).map_err(|_| NoMemory)?;
    items.resize(N, value);
    items.try_into().map_err(|_| NoMemory)
}
