//! The reporter in virtual time, and deliveries to servers on loopback.

mod delivery;
mod reporter;
