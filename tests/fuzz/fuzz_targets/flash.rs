//! A hostile guest against the variable flash: any accesses, with a disk that stalls and fails, resets, failovers and
//! forged records in between. No request leaves the volume, and what the guest can read is durable.
#![no_main]

use std::task::Poll;

use el2_hyp::device::flash::FlashState;
use el2_hyp::device::flash::testing::Rig;
use el2_hyp::machine::VARIABLES_BYTES;
use el2_hyp::record::Decoder;
use el2_hyp::vgic::Width;
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;

const COMMANDS: [u32; 12] = [
    0, 1, 31, 0x20, 0x40, 0x50, 0x60, 0x90, 0x98, 0xd0, 0xe8, 0xff,
];
const WIDTHS: [Width; 4] = [Width::Byte, Width::Half, Width::Word, Width::Double];
/// Each failover copies the whole bank.
const MAX_FAILOVERS: u32 = 2;

fn erased() -> Rig {
    Rig::new(vec![0xff; VARIABLES_BYTES as usize])
}

fn run(input: &mut Unstructured<'_>) -> Result<()> {
    let (mut rig, mut offset, mut failovers) = (erased(), 0_u32, 0);
    // After a failed request or a forged record, the bank may differ from the volume until the next reset.
    let mut is_in_sync = true;
    while !input.is_empty() {
        match input.int_in_range(0..=15)? {
            0 => offset = input.int_in_range(0..=1 << 20)?,
            1 => offset = VARIABLES_BYTES as u32 - 4 * input.int_in_range(0..=40)?,
            2 => rig.set_full(input.arbitrary()?),
            3 => _ = rig.poll(),
            4 => {
                is_in_sync &= !rig.flash.is_in_flight();
                rig.complete(false);
            }
            5 if !rig.flash.is_in_flight() => {
                rig.flash.reset();
                is_in_sync = true;
            }
            6 if !rig.flash.is_in_flight() => {
                if let Ok(state) = FlashState::from_record(&mut Decoder::new(input.arbitrary()?)) {
                    rig.flash.adopt(state);
                    is_in_sync = false;
                }
            }
            7 if failovers < MAX_FAILOVERS => {
                let mut standby = erased();
                rig.flash.forget_sent();
                rig.checkpoint(&mut standby);
                (rig, failovers) = (standby, failovers + 1);
            }
            _ if rig.poll() != Poll::Ready(Ok(())) => rig.complete(true),
            8 => assert_eq!(rig.flash.read(offset) % 0x1_0001, 0),
            9 => rig
                .flash
                .write(offset, *input.choose(&WIDTHS)?, input.arbitrary()?),
            10 => assert!(!is_in_sync || rig.durable == rig.contents()),
            _ => {
                rig.flash
                    .write(offset, Width::Word, *input.choose(&COMMANDS)?);
                offset += 4;
            }
        }
    }
    Ok(())
}

fuzz_target!(|bytes: &[u8]| {
    let _ = run(&mut Unstructured::new(bytes));
});
