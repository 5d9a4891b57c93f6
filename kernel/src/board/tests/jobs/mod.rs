//! Volume jobs on whole boards. The client's tests run the same jobs against the real tool.

mod background;
mod incomplete;
mod snapshots;
mod streams;
mod tool;
mod volumes;
