//! `hearth-operator` against a real API server. `scripts/test kubernetes` runs this.

mod access;
mod common;
mod first_day;
mod kills;
mod labs;
mod outages;
