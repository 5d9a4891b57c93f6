//! Reads the journals that every release left in `tests/releases`, whole and damaged.

mod answers;
mod damage;
mod guests;
mod ownership;
mod site;
