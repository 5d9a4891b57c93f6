//! Checks a firmware file, and trims the padding that QEMU's flash needs.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use el2_hyp::image::Foreign;

use crate::formats::content::{Content, Packaging, Unusable, not_raw};

/// The size of QEMU's flash bank, to which distributions pad their files.
const BANK_BYTES: usize = 64 << 20;
/// The part of the bank that a guest has. It reads zeros after the file.
const MAX_BYTES: usize = el2_hyp::machine::FIRMWARE_BYTES as usize;
/// Trimming keeps a multiple of this, so a padded file becomes its original and keeps its own trailing zeros.
const TRIM_BYTES: usize = 1 << 20;
/// Firmware volumes begin on such a boundary.
const VOLUME_ALIGNMENT: usize = 4096;
pub const VOLUME_SIGNATURE: &[u8] = b"_FVH";
pub const VARIABLE_VOLUME_GUID: &[u8] =
    b"\x8d\x2b\xf1\xff\x96\x76\x8b\x4c\xa9\x85\x27\x47\x07\x5b\x4f\x50";
/// The top byte of an unconditional A32 branch.
const A32_BRANCH: u8 = 0xea;
const HELP: &str = "give QEMU_EFI.fd or AAVMF_CODE.fd, or leave `firmware` out";

/// Opens a firmware file without its padding. Any flat arm64 program passes.
///
/// # Errors
/// It cannot be read, or is recognisably something else.
pub fn open(path: &Path) -> Result<Content, Unusable> {
    let file = File::open(path)?;
    let limit = BANK_BYTES as u64 + 1;
    let mut bytes = Vec::with_capacity(file.metadata()?.len().min(limit) as usize);
    (&file).take(limit).read_to_end(&mut bytes)?;
    let length = checked_length(&bytes, path)?;
    Ok(Content::part(file, 0, length as u64))
}

fn checked_length(bytes: &[u8], path: &Path) -> Result<usize, Unusable> {
    let has = |at: usize, magic: &[u8]| bytes.get(at..).is_some_and(|it| it.starts_with(magic));
    let refuse = |what: &str| Err(Unusable::new(format!("is {what}"), HELP));
    let start = &bytes[..bytes.len().min(VOLUME_ALIGNMENT)];
    if has(56, b"ARM\x64") || Foreign::of(start) == Some(Foreign::EfiZboot) {
        return Err(Unusable::new(
            "is a kernel, not firmware",
            "give it as `kernel`",
        ));
    }
    if let Some(other) = Foreign::of(start).filter(|it| *it != Foreign::Firmware) {
        return refuse(&format!("{other}, not flat firmware"));
    }
    if let Some(other) = Packaging::of(start) {
        return refuse(&format!("{other}, not firmware"));
    }
    let volumes = volume_ends(bytes);
    let volumes_end = volumes.iter().copied().max().unwrap_or(0);
    let padding = [if bytes.ends_with(&[0xff]) { 0xff } else { 0 }; VOLUME_ALIGNMENT];
    let last_used = bytes
        .chunks(VOLUME_ALIGNMENT)
        .rposition(|it| *it != padding[..it.len()]);
    let too_large = format!("larger than the flash, which has {} MiB", MAX_BYTES >> 20);
    match last_used {
        _ if has(0, b"MZ") => refuse("an EFI application or an x86 kernel, not firmware"),
        _ if not_raw(start, path).is_some() => refuse("a disk image, not flat firmware"),
        _ if bytes.len() > BANK_BYTES => refuse(&too_large),
        None => refuse("blank, like a new variable store"),
        _ if has(16, VARIABLE_VOLUME_GUID) && volumes.len() == 1 => {
            refuse("a UEFI variable store, not firmware")
        }
        // An Arm core starts at the first byte, an x86 one near the last.
        _ if has(40, VOLUME_SIGNATURE) && has(0, &[0; 4]) => refuse("firmware for x86 (OVMF)"),
        _ if !volumes.is_empty() && has(3, &[A32_BRANCH]) => refuse("firmware for 32-bit Arm"),
        _ if volumes_end > bytes.len() => Err(Unusable::new(
            "is firmware that is cut short",
            "copy it again, whole",
        )),
        _ if bytes.len() <= MAX_BYTES => Ok(bytes.len()),
        Some(page) => match volumes_end.max((page + 1) * VOLUME_ALIGNMENT) {
            used if used > MAX_BYTES => refuse(&too_large),
            used if padding[0] == 0 => Ok(used.next_multiple_of(TRIM_BYTES)),
            _ => Ok(MAX_BYTES),
        },
    }
}

/// The offsets at which the firmware volumes end. A volume's free space looks like padding.
fn volume_ends(bytes: &[u8]) -> Vec<usize> {
    let end = |offset: usize| {
        let (length, rest) = bytes.get(offset + 32..)?.split_first_chunk()?;
        let length = usize::try_from(u64::from_le_bytes(*length))
            .ok()
            .filter(|it| *it <= BANK_BYTES)?;
        rest.starts_with(VOLUME_SIGNATURE)
            .then_some(offset + length)
    };
    let mut ends = Vec::new();
    for offset in (0..bytes.len()).step_by(VOLUME_ALIGNMENT) {
        // A header inside a volume is its data, such as the spare copy in a variable store.
        if ends.last().is_none_or(|it| offset >= *it) {
            ends.extend(end(offset));
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    const BRANCH: &[u8] = b"\x00\x04\x00\x14";

    /// A file of `length` bytes that is one empty volume.
    fn volume(first: &[u8], length: usize) -> Vec<u8> {
        let mut bytes = vec![0xff; length];
        bytes[..first.len()].copy_from_slice(first);
        bytes[32..40].copy_from_slice(&(length as u64).to_le_bytes());
        bytes[40..44].copy_from_slice(VOLUME_SIGNATURE);
        bytes
    }

    fn padded(bytes: &[u8], padding: u8) -> Vec<u8> {
        [bytes, &vec![padding; BANK_BYTES - bytes.len()]].concat()
    }

    #[test]
    fn padding_is_trimmed_but_not_a_volumes_free_space() {
        let length = |bytes: &[u8]| checked_length(bytes, Path::new("file")).unwrap();
        assert_eq!(
            length(&padded(&volume(BRANCH, 3 << 20)[..8192], 0)),
            3 << 20
        );
        assert_eq!(length(&padded(&volume(BRANCH, 3 << 20), 0xff)), MAX_BYTES);
        assert_eq!(length(&padded(BRANCH, 0)), TRIM_BYTES);
        assert_eq!(length(&[BRANCH, &[0; 9000]].concat()), 9004);
    }

    #[test]
    fn other_files_are_named() {
        let variables = volume(&[&[0; 16], VARIABLE_VOLUME_GUID].concat(), 8192);
        let ovmf = volume(&[0; 16], 8192);
        for (bytes, expected) in [
            (padded(&[], 0), "blank"),
            (padded(&variables, 0), "a UEFI variable store"),
            ([&variables[..], &ovmf].concat(), "x86"),
            (ovmf, "x86"),
            (volume(b"\xfe\x03\x00\xea", 8192), "32-bit Arm"),
            (volume(BRANCH, 8192)[..5000].to_vec(), "cut short"),
            ([&[1; 56][..], b"ARM\x64"].concat(), "a kernel"),
            (b"\x7fELF".to_vec(), "ELF"),
            (b"<html>".to_vec(), "a web page"),
            (vec![1; MAX_BYTES + 1], "larger than the flash"),
        ] {
            let refusal = format!("{:?}", checked_length(&bytes, Path::new("file")));
            assert!(refusal.contains(expected), "{expected}: {refusal}");
        }
    }
}
