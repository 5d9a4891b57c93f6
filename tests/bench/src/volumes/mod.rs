//! What storage costs: [`pool`] measures a local volume, and [`replicas`] a volume on two boards.

mod boards;
pub mod pool;
pub mod replicas;
mod transfers;
