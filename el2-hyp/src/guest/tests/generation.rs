//! A guest's VM generation ID.

use std::boxed::Box;

use super::exits::{WFI, store};
use super::{ENTRY, Scene, Step, does, register};
use crate::addr::Ipa;
use crate::arch::enter::Frame;
use crate::arch::model::Exit;
use crate::device::virtio::DeviceId;
use crate::exit::Width;
use crate::guest::Guest;
use crate::machine::{GENERATION_BASE, GENERATION_SPI, GICD_BASE, UART_BASE, Version};
use crate::record::intake::{GuestState, RecordReader};
use crate::record::{Kind, MAX_SECTION, Writer, images};
use crate::vgic::VcpuId;

const GICD_ISPENDR1: Ipa = Ipa(GICD_BASE + 0x204);
const GICD_ICFGR2: Ipa = Ipa(GICD_BASE + 0xc08);

/// What comes of a guest's record.
pub(super) fn parts(guest: &Guest) -> GuestState {
    let (mut writer, room) = (Writer::new(), &mut vec![0; MAX_SECTION]);
    let mut intake = RecordReader::new(guest.mapped_interrupt());
    writer
        .section(room, Kind::Header, 0, |to| guest.header().to_record(to))
        .unwrap();
    intake.take(room).unwrap();
    writer
        .section(room, Kind::Images, 0, |to| {
            let disks = guest
                .kinds()
                .into_iter()
                .filter(|it| *it == DeviceId::Block)
                .count();
            images::to_record(&vec![[0; 32]; 2 + disks], to)
        })
        .unwrap();
    intake.take(room).unwrap();
    for step in 0..guest.state_sections() {
        guest
            .write_state(step, |_| unreachable!("no card"), &mut writer, room)
            .unwrap();
        intake.take(room).unwrap();
    }
    writer.end(room).unwrap();
    intake.take(room).unwrap();
    intake.finish(0).unwrap()
}

#[test]
fn it_travels_and_a_new_one_comes_with_its_interrupt() {
    let (old, new) = ([1; 16], [2; 16]);
    for (machine, is_fork, id, pending) in [
        (Version::V3, false, Some(old), 0),
        (Version::V3, true, Some(new), 1 << GENERATION_SPI),
        (Version::V2, true, None, 0),
    ] {
        let Scene { guest, board } = Scene::new(1);
        guest.set_machine(machine);
        guest.set_generation(old);
        let edge = 2 << (2 * GENERATION_SPI);
        let written = guest.mmio_write(&*board, VcpuId::ANY, GICD_ICFGR2, Width::Word, edge);
        assert!(written.is_ok());
        let mut parts = parts(&guest);
        if is_fork {
            parts.begin_generation(new);
        }
        let Scene { guest, board } = Scene::beside(1, 1, Box::new([]));
        guest.adopt(parts);
        assert_eq!(guest.generation(), id);
        let read = guest.mmio_read(&*board, VcpuId::ANY, GICD_ISPENDR1, Width::Word);
        assert_eq!(read.ok(), Some(pending));
    }
}

#[test]
fn a_write_to_it_aborts_whatever_hpfar_holds() {
    /// Makes a translation fault a permission fault.
    const PERMISSION: u64 = 0b1000;
    let Exit::Synchronous { esr, hpfar, .. } = store(UART_BASE, 3) else {
        unreachable!()
    };
    let (esr, far) = (esr | PERMISSION, GENERATION_BASE);
    let aborted: Step = Box::new(|_: &mut Frame| {
        assert_eq!(register("esr_el1") >> 26, 0x25);
        assert_eq!(register("far_el1"), GENERATION_BASE);
        assert_eq!(register("elr_el1"), ENTRY);
        WFI
    });
    let scene = Scene::new(1);
    scene.run(0, [does(Exit::Synchronous { esr, far, hpfar }), aborted]);
    assert!(scene.board.output.borrow().is_empty());
    assert!(scene.board.faults.borrow().is_empty());
}
