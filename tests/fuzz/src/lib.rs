//! What several fuzz targets share.

pub mod virtio;

/// The models of `platform`'s USB tests.
#[path = "../../../platform/tests/usb"]
#[allow(dead_code)]
pub mod usb {
    pub mod hostile;
    mod model;
    mod rig;
}
