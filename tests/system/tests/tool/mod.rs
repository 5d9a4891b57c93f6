//! The lab, its clock, a first start of the tool, and its server.

mod lab;
mod profile;
mod quick;
mod server_guest;
mod time;
mod web;
