//! What a board does with its guests, devices and cluster. The image (`kernel/image`) supplies the hardware.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

pub mod agent;
pub mod board;
pub mod console;
pub mod cores;
pub mod damage;
pub mod disk;
pub mod frame_pool;
pub mod guests;
pub mod health;
pub mod images;
pub mod journal;
pub mod led;
pub mod limits;
pub mod log;
pub mod memory;
pub mod migration;
pub mod net;
pub mod protection;
pub mod random;
pub mod rehearsal;
pub mod run_queue;
pub mod standalone;
pub mod stream;
pub mod system;
pub mod tasks;
#[cfg(test)]
mod testing;
pub mod time;
pub mod upgrade;
pub mod volumes;
pub mod wall_clock;
