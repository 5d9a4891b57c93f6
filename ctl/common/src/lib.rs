//! What the commands of `hearth` share.
//!
//! [`report`] prints how a command has ended, [`source`] what is wrong in the operator's files. [`whole`] makes files
//! that are there whole or not at all, and [`state`] knows where the tool keeps its own. [`progress`] shows how far
//! something long is, [`size`] is a number of bytes for people, [`process`] what goes on when a command has returned,
//! [`interrupt`] Ctrl-C, [`terminal`] a console in this terminal, and [`wire`] carries datagrams to boards. [`units`]
//! parses sizes and times.

mod deprecated;
pub mod interrupt;
pub mod process;
pub mod progress;
pub mod report;
pub mod size;
pub mod source;
pub mod state;
pub mod terminal;
pub mod units;
pub mod whole;
pub mod wire;
