//! All of these tests in one program: the protocol is compiled and linked once for them.

mod agent;
mod backups;
mod client;
mod codec;
mod conversion;
mod drafts;
mod failover_delay;
mod images;
mod initial_state;
mod journal_area;
mod keeping;
mod limits;
mod memory;
mod migration;
mod participation;
mod placement;
mod protection;
mod restore;
mod scene;
mod services;
mod shares;
mod shutdown;
mod site_placements;
mod size;
mod updates;
mod vectors;
