//! The versions that a cluster state can have.

pub const VERSION: u8 = 5;
pub const VERSION_6: u8 = 6;
pub const SERVICES_SINCE: u8 = 7;
pub const VERSION_8: u8 = 8;
pub const VERSION_9: u8 = 9;
