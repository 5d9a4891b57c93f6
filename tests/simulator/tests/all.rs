//! All tests in one program: the protocol is compiled and linked once for them.

mod backoff;
mod balance;
mod campaign;
mod changes;
mod classes;
mod histories;
mod keys;
mod loss;
mod losses;
mod model;
mod moves;
mod multicast;
mod mutations;
mod pace;
mod placement;
mod protection;
mod protection_races;
mod reform;
mod restores;
mod returns;
mod seats;
mod volumes;
