//! Tests the PCIe and USB drivers against strict models of what QEMU does not emulate.

mod campaign;
mod discovery;
mod hostile;
mod model;
mod recovery;
mod requests;
mod rig;
