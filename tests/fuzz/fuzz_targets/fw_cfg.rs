//! Any accesses to fw_cfg, with real tables or with those of any record. A device that is migrated between accesses
//! answers like one that is not.
#![no_main]

use el2_hyp::device::fw_cfg::{FwCfg, MAX_BYTES};
use el2_hyp::machine::{FW_CFG_BYTES, MAX_VCPUS, Profile};
use el2_hyp::record::codec::{Decoder, Encoder};
use el2_hyp::tables::{self, Description, SystemIdentity};
use el2_hyp::vgic::{Version, Width};
use libfuzzer_sys::arbitrary::{Error, Result, Unstructured};
use libfuzzer_sys::fuzz_target;

fn device(u: &mut Unstructured<'_>) -> Result<FwCfg> {
    if u.arbitrary()? {
        return FwCfg::from_record(&mut Decoder::new(u.arbitrary()?))
            .map_err(|_| Error::IncorrectFormat);
    }
    Ok(tables::build(&Description {
        profile: Profile {
            has_firmware: true,
            has_acpi: u.arbitrary()?,
            has_pci: u.arbitrary()?,
        },
        vcpus: u.int_in_range(1..=MAX_VCPUS)?,
        gic: *u.choose(&[Version::V2, Version::V3])?,
        devices: &[],
        boot_order: &[],
        identity: SystemIdentity {
            uuid: u.arbitrary()?,
            cloud_host_name: Some("web"),
        },
    }))
}

fn migrate(device: &FwCfg) -> FwCfg {
    let mut record = [0; 2 * MAX_BYTES];
    let mut encoder = Encoder::new(&mut record);
    device.to_record(&mut encoder);
    let length = encoder.finish().expect("it fits");
    FwCfg::from_record(&mut Decoder::new(&record[..length])).expect("its own record")
}

fn run(u: &mut Unstructured<'_>) -> Result<()> {
    let mut staying = device(u)?;
    let mut moving = staying.clone();
    while !u.is_empty() {
        let offset = u.int_in_range(0..=FW_CFG_BYTES - 1)?;
        let width = *u.choose(&[Width::Byte, Width::Half, Width::Word, Width::Double])?;
        match u.int_in_range(0..=3)? {
            0 => moving = migrate(&moving),
            1 => {
                let value = u.arbitrary()?;
                staying.write(offset, width, value);
                moving.write(offset, width, value);
            }
            _ => {
                let value = staying.read(offset, width);
                assert_eq!(value & !width.mask(), 0);
                assert_eq!(moving.read(offset, width), value);
            }
        }
    }
    Ok(())
}

fuzz_target!(|data: &[u8]| {
    let _ = run(&mut Unstructured::new(data));
});
