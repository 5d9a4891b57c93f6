//! Whatever copies a running guest: live migration, protection, saves and restores.

mod losses;
mod migrate;
mod moves;
mod protect;
mod save;
mod stream;
