//! All tests in one program: the protocol is compiled and linked once for them.

/// How much of a campaign a run does. As a dependency it would change libraries' features, and `scripts/simulate` would
/// compile all anew.
#[path = "../../system/src/campaign.rs"]
#[expect(dead_code, reason = "no board is killed here")]
mod sample;

mod backoff;
mod balance;
mod campaign;
mod changes;
mod classes;
mod datasets;
mod encryption;
mod full_pools;
mod histories;
mod keys;
mod lifetime;
mod loss;
mod losses;
mod model;
mod moves;
mod multicast;
mod mutations;
mod old_journals;
mod outages;
mod pace;
mod placement;
mod power;
mod protection;
mod protection_races;
mod reform;
mod restores;
mod returns;
mod seats;
mod second_history;
mod services;
mod volumes;
