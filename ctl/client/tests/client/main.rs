//! The library as a program uses it, against fake boards in virtual time.

mod answers;
mod fake;
mod json;
mod layers;
mod operations;
mod plans;
mod shutdown;
mod stop;
mod transfers;
