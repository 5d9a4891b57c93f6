//! Single guests: their [`lifecycle`], [`shutdown`] and [`console`], and what their boards report about [`addresses`],
//! [`health`], [`nics`] and [`overlays`].

pub mod addresses;
pub(crate) mod boot_failure;
pub(crate) mod checks;
pub mod console;
pub mod health;
pub mod lifecycle;
pub(crate) mod lost_images;
pub mod nics;
pub mod overlays;
mod own_volumes;
pub(crate) mod past_runs;
pub mod shutdown;
pub(crate) mod silent;
pub(crate) mod stopping;
pub(crate) mod trouble;
pub(crate) mod unstarted;

pub use crate::operations::firmware::login_user;
