//! Recognises downloads that are mistaken for disk images.

use std::fmt;

use super::Unusable;

const DISK_EXTENSIONS: [&str; 8] = ["raw", "img", "qcow2", "vmdk", "vhd", "vhdx", "vdi", "iso"];
const WEB_PAGE_STARTS: [&[u8]; 4] = [b"<!doctype html", b"<html", b"<head", b"<?xml"];

/// A file that is not a disk. `holds_disk` goes by the name of an archive's first member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packaging {
    Tar { holds_disk: bool },
    Zip { holds_disk: bool },
    SevenZip,
    Ova,
    WebPage,
}

impl Packaging {
    pub fn of(start: &[u8]) -> Option<Self> {
        let extension = |name: &[u8]| {
            let name = String::from_utf8_lossy(name);
            name.trim_end_matches('\0')
                .rsplit_once('.')
                .map(|it| it.1.to_ascii_lowercase())
                .unwrap_or_default()
        };
        let is_disk = |name: &[u8]| DISK_EXTENSIONS.contains(&extension(name).as_str());
        if start.get(257..262) == Some(b"ustar") {
            let name = &start[..100];
            return Some(if extension(name) == "ovf" {
                Self::Ova
            } else {
                Self::Tar {
                    holds_disk: is_disk(name),
                }
            });
        }
        if start.starts_with(b"PK\x03\x04") {
            let length = u16::from_le_bytes(*start.get(26..)?.first_chunk()?);
            return Some(Self::Zip {
                holds_disk: start.get(30..30 + usize::from(length)).is_some_and(is_disk),
            });
        }
        if start.starts_with(b"7z\xbc\xaf\x27\x1c") {
            return Some(Self::SevenZip);
        }
        let text = start
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(start)
            .trim_ascii_start()
            .to_ascii_lowercase();
        WEB_PAGE_STARTS
            .iter()
            .any(|it| text.starts_with(it))
            .then_some(Self::WebPage)
    }

    /// True for an archive that shows no sign of holding a disk image.
    pub fn may_be_data(self) -> bool {
        matches!(
            self,
            Self::Tar { holds_disk: false } | Self::Zip { holds_disk: false } | Self::SevenZip
        )
    }

    pub fn refusal(self) -> Unusable {
        let help = match self {
            Self::Tar { .. } => "take the image out first: tar -xSf FILE",
            Self::Zip { .. } => "take the image out first: unzip FILE",
            Self::SevenZip => "take the image out first: 7z x FILE",
            Self::Ova => "take its VMDK disk out first: tar -xf FILE",
            Self::WebPage => {
                "the server has sent an error or a download page, so use the direct link to the image"
            }
        };
        Unusable::new(format!("is {self}, not a disk image"), help)
    }
}

impl fmt::Display for Packaging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tar { .. } => "a tar archive",
            Self::Zip { .. } => "a zip archive",
            Self::SevenZip => "a 7z archive",
            Self::Ova => "an OVA archive",
            Self::WebPage => "a web page",
        })
    }
}
