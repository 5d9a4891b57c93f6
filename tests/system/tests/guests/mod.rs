//! Guests on a board: the guest machine, their lifecycle, and their isolation.

mod compose;
mod conformance;
mod containers;
mod dead;
mod debian;
mod debug;
mod endurance;
mod generation;
mod hostile;
mod kernels;
mod lifecycle;
mod liveness;
mod sleep;
mod spectre;
