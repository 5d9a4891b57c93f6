//! The disk behind a guest's variables.

use std::boxed::Box;
use std::rc::Rc;

use super::Scene;
use super::generation::parts;
use crate::device::virtio::block::disk::Limits;
use crate::device::virtio::block::{Block, Serial};
use crate::exit::Width;
use crate::guest::Device;
use crate::guest::record::Mismatch;
use crate::volume::{Extent, Sector};

#[test]
fn a_record_in_which_it_has_a_driver_is_refused() {
    let disk = || {
        let (extent, limits) = (
            Extent::new(Sector(0), 2048).unwrap(),
            Limits {
                pieces: 2,
                flush: true,
            },
        );
        Box::new([Device::block(Block::local(
            extent,
            limits,
            false,
            Serial::new("x"),
        ))])
    };
    let (from, mut to) = (Scene::with(1, disk()), Scene::beside(1, 1, disk()));
    Rc::get_mut(&mut to.guest).unwrap().variables_slot = Some(0);
    assert_eq!(to.guest.can_adopt(&parts(&from.guest)), Ok(()));
    // The driver accepts VERSION_1, and reports DRIVER_OK.
    for (offset, value) in [(0x70, 3), (0x24, 1), (0x20, 1), (0x70, 0xb), (0x70, 0xf)] {
        from.guest
            .slot_write(&*from.board, 0, (offset, Width::Word, value));
    }
    assert_eq!(
        to.guest.can_adopt(&parts(&from.guest)),
        Err(Mismatch::Slot(0))
    );
}
