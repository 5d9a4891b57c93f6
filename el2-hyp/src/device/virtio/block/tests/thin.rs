//! Discarding and growing a volume.

use super::scene::*;
use crate::device::virtio::block::config::feature;
use crate::device::virtio::block::record::Parts;
use crate::device::virtio::block::{Block, Serial};
use crate::record::codec::{Decoder, Encoder};
use crate::vgic::Width;
use crate::volume::{Extent, Sector};

const FIRST: u64 = 64;
const SECTORS: u64 = 2048;
const INTERRUPT_STATUS: u64 = 0x60;
const CONFIGURATION_CHANGED: u64 = 2;
const CAPACITY: u64 = 0x100;

fn device(has_discards: bool) -> Block<'static> {
    let extent = Extent::new(Sector(FIRST), SECTORS).unwrap();
    let mut block = Block::local(extent, LIMITS, false, Serial::new("x"));
    if has_discards {
        block.offer_discards();
    }
    block
}

fn clear(scene: &mut Scene, kind: u32, first: u64, sectors: u32) -> u8 {
    let range = u128::from(first) | u128::from(sectors) << 64;
    let at = scene.at(DATA);
    scene.ram.write(at, &range.to_le_bytes()).unwrap();
    scene.exchange(kind, 0, &[(at, 16)]).0
}

fn register(scene: &Scene, offset: u64) -> u64 {
    scene.block.read(offset, Width::Word, &scene.signals)
}

fn migrate(scene: &mut Scene, destination: Block<'static>) {
    let mut bytes = [0; 512];
    let mut to = Encoder::new(&mut bytes);
    scene.block.to_record(&mut to);
    let length = to.finish().unwrap();
    scene.block = destination;
    scene
        .block
        .adopt(Parts::from_record(&mut Decoder::new(&bytes[..length])).unwrap());
}

#[test]
fn discard_and_write_zeroes_clear_their_range_and_stay_within_the_volume() {
    for kind in [DISCARD, WRITE_ZEROES] {
        let mut scene = Scene::new(device(true), None);
        scene.disk.bytes.fill(1);
        assert_eq!(clear(&mut scene, kind, 3, 2), OK);
        assert_eq!(clear(&mut scene, kind, 9, 0), OK);
        assert_eq!(clear(&mut scene, kind, SECTORS - 1, 2), FAILED);
        let sectors = (0..).zip(scene.disk.bytes.chunks(512));
        let cleared = sectors.filter(|it| it.1[0] == 0).map(|it| it.0);
        assert!(cleared.eq([FIRST + 3, FIRST + 4]));
    }
}

#[test]
fn a_guest_with_discards_can_move_to_a_disk_without_them() {
    let mut scene = Scene::new(device(true), None);
    migrate(&mut scene, device(false));
    assert_eq!(clear(&mut scene, WRITE_ZEROES, 0, 8), OK);
    scene.disk.refuses = true;
    assert_eq!(clear(&mut scene, WRITE_ZEROES, 0, 8), UNSUPPORTED);
}

#[test]
fn a_guest_that_came_without_discards_gets_them_when_it_reboots() {
    let mut scene = Scene::new(device(false), None);
    migrate(&mut scene, device(true));
    assert_eq!(clear(&mut scene, DISCARD, 0, 8), UNSUPPORTED);
    scene.block.restart(&scene.signals);
    assert_ne!(scene.up(ALL_FEATURES) & feature::DISCARD, 0);
    assert_eq!(clear(&mut scene, DISCARD, 0, 8), OK);
}

#[test]
fn a_grown_disk_interrupts_the_driver_and_takes_writes_beyond_its_old_end() {
    let mut scene = Scene::new(device(true), None);
    let data = [(scene.at(DATA), 512)];
    assert_eq!(scene.exchange(OUT, SECTORS, &data).0, FAILED);
    for sectors in [SECTORS - 8, SECTORS, u64::MAX] {
        scene.block.grow(sectors, &scene.signals);
        assert_eq!(register(&scene, CAPACITY), SECTORS);
        assert_eq!(
            register(&scene, INTERRUPT_STATUS) & CONFIGURATION_CHANGED,
            0
        );
    }
    scene.block.grow(SECTORS + 8, &scene.signals);
    assert_eq!(register(&scene, CAPACITY), SECTORS + 8);
    assert_ne!(
        register(&scene, INTERRUPT_STATUS) & CONFIGURATION_CHANGED,
        0
    );
    assert_eq!(scene.exchange(OUT, SECTORS, &data).0, OK);
    assert_eq!(clear(&mut scene, DISCARD, SECTORS, 8), OK);
}
