//! Any bytes as a USB descriptor or as the answer to a SCSI command.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| hearth_fuzz::usb::hostile::parse(bytes));
