//! All of these tests in one program: the protocol is compiled and linked once for them.

mod area;
mod changes;
mod client;
mod codec;
mod copies;
mod first_ledger;
mod images;
mod moves;
mod placement;
mod protection;
mod restore;
mod room;
mod scene;
mod services;
mod shares;
mod size;
mod vectors;
