//! Operating a cluster: changes, upgrades, load and failure drills.

mod apply;
mod balance;
mod dates;
mod drills;
mod encryption;
mod health;
mod load;
mod operate;
mod power;
mod resume;
mod scale;
mod upgrade;
