//! Plans, executes and cancels long operations through the library, against fake boards in virtual time.

mod cluster;
mod guests;
mod rig;
mod volumes;
