//! Reads the journals that every release left in `tests/releases`, whole and damaged.

mod answers;
mod damage;
mod ownership;
mod site;
