//! The lab, its clock, and a first start of the tool.

mod lab;
mod quick;
mod time;
