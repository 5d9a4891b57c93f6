//! Guests' CPU time: their caps and weights ([`scale`]), and migrations away from busy boards ([`balance`]).

pub(crate) mod advice;
pub mod balance;
pub mod scale;
pub(crate) mod shares;
