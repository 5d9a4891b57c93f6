//! The USB drivers on the model of a Raspberry Pi 4, with hubs and a disk whose answers are edited.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let [socket, edits @ ..] = bytes {
        hearth_fuzz::usb::hostile::attach(*socket, edits.as_chunks().0.to_vec());
    }
});
