//! All system tests, in one program so that they are linked once. Each subject has a folder.

mod boards;
mod cluster;
mod docs;
mod firmware;
mod guests;
mod migration;
mod network;
mod released;
mod storage;
mod tool;
