//! Whole boards on the host: the code that ships, from the core loop down to the switch and the cluster agent.
//!
//! Only the [`hardware`] is fake. [`cluster`] connects boards and runs them under virtual time. The library's own tests
//! use them, and with the feature `testing` so do those of the tool.

pub mod cluster;
pub mod hardware;
