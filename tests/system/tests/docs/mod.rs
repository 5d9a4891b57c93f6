//! The commands and figures that the documentation promises.

mod demos;
mod figures;
mod install;
mod readme;
mod session;
mod tutorial;
