//! Truncated, damaged and foreign files are refused.

use std::fs;

use el2_hyp::record::checksum::checksum;

use super::*;

/// The record that the format's own tests compare.
fn golden() -> Vec<u8> {
    from_hex(include_str!(
        "../../../../../../el2-hyp/src/record/golden.txt"
    ))
}

fn from_hex(text: &str) -> Vec<u8> {
    let digits = String::from_iter(text.chars().filter(char::is_ascii_hexdigit));
    data_encoding::HEXLOWER_PERMISSIVE
        .decode(digits.as_bytes())
        .unwrap()
}

/// The error for a file with these bytes, if any.
fn refusal(bytes: &[u8]) -> Option<String> {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("web.hearth");
    fs::write(&path, bytes).expect("a file");
    match inspect(&path) {
        Ok(contents) => {
            assert_eq!(contents.bytes, bytes.len() as u64);
            None
        }
        Err(error) => {
            assert_eq!(error.code, Code::Damaged);
            Some(error.message.into())
        }
    }
}

#[test]
fn a_whole_record_is_taken() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("web.hearth");
    fs::write(&path, golden()).expect("a file");
    let contents = inspect(&path).expect("a record");
    assert_eq!(contents.header.vcpus, 2);
    assert_eq!(contents.images, [[0xab; 32], [0; 32]]);
}

#[test]
fn a_disk_takes_another_serial_and_size_and_the_record_stays_valid() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("web.hearth");
    let golden = include_str!("../../../../../../el2-hyp/src/record/golden-disk.txt");
    fs::write(&path, from_hex(golden)).expect("a file");
    let before = inspect(&path).expect("a record");
    let mut disks = before.devices.disks.clone();
    disks[0].serial = el2_hyp::device::virtio::block::Serial::new("shop-root");
    disks[0].sectors += 8;
    let mut sections = Sections::open(&path, before.bytes).expect("a file");
    let (mut section, mut adapted) = (Vec::new(), Vec::new());
    while sections.next(&mut section).expect("a section") {
        devices::adapt(&mut section, &disks);
        adapted.extend(&section);
    }
    fs::write(&path, adapted).expect("a file");
    let after = inspect(&path).expect("a record");
    assert_eq!(after.devices.disks, disks);
    assert_eq!(after.devices.addresses, before.devices.addresses);
}

#[test]
fn what_is_cut_off_is_refused_wherever_that_is() {
    let golden = golden();
    for length in (0..golden.len()).step_by(7).chain([golden.len() - 1]) {
        let message = refusal(&golden[..length]).expect("refused");
        assert!(message.contains("it is truncated"), "{length}: {message}");
    }
}

#[test]
fn what_is_damaged_is_refused_wherever_that_is() {
    let golden = golden();
    for at in (0..golden.len()).step_by(5) {
        let mut damaged = golden.clone();
        damaged[at] ^= 0x10;
        let message = refusal(&damaged).expect("refused");
        assert!(message.contains("cannot be restored"), "{at}: {message}");
    }
}

#[test]
fn what_is_something_else_is_refused_as_that() {
    let mut longer = golden();
    longer.push(0);
    for longer in [longer, golden().repeat(2)] {
        let message = refusal(&longer).expect("refused");
        assert!(message.contains("something follows its end"), "{message}");
    }
    let text = refusal(&[b'#'; 4096]).expect("refused");
    assert!(text.contains("it is no saved guest"), "{text}");
}

#[test]
fn another_version_is_refused_as_that() {
    let mut other = golden();
    // The version follows the section's header and the record's magic.
    other[HEAD_BYTES + 8] += 1;
    let length = other[LENGTH_AT..]
        .first_chunk()
        .map(|it| u32::from_le_bytes(*it));
    let end = HEAD_BYTES + length.expect("a head") as usize;
    let sum = checksum([&other[..HEAD_BYTES - 4], &other[HEAD_BYTES..end]]);
    other[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&sum.to_le_bytes());
    let message = refusal(&other).expect("refused");
    assert!(
        message.contains("another version of the format"),
        "{message}"
    );
}
