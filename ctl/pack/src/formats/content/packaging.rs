//! Recognises downloads that are mistaken for disk images.

use std::fmt;

use super::Unusable;

const WEB_PAGE_STARTS: [&[u8]; 4] = [b"<!doctype html", b"<html", b"<head", b"<?xml"];

/// A file that does not boot as it is. It may still be a guest's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packaging {
    Tar,
    Zip,
    SevenZip,
    Ova,
    WebPage,
    /// The export of a volume to which a guest has written a compressed stream.
    ExportedStream,
}

/// Why no disk is taken out of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NoDisk,
    SeveralDisks,
    OtherFiles,
    Unsupported,
    Damaged,
    MayBeExport,
}

/// A file that is taken as it is, though a disk image was expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotADisk {
    pub packaging: Packaging,
    /// Set if it is an archive that has been searched for a disk.
    pub obstacle: Option<Obstacle>,
}

impl NotADisk {
    /// The error where a disk image is required.
    pub fn refusal(self) -> Unusable {
        Unusable::new(format!("is {self}, not a disk image"), self.help())
    }

    /// The warning for a volume that gets the file `name` unchanged.
    pub fn note(self, name: impl fmt::Display) -> String {
        format!(
            "{name} is {self}, and is stored as it is. If you meant a disk image, {}",
            self.help()
        )
    }

    fn help(self) -> &'static str {
        match self.obstacle {
            Some(Obstacle::Damaged) => "download it again",
            _ => self.packaging.help(),
        }
    }
}

impl fmt::Display for NotADisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.packaging.fmt(f)?;
        f.write_str(match self.obstacle {
            None => "",
            Some(Obstacle::NoDisk) => " without a boot disk",
            Some(Obstacle::SeveralDisks) => " with several disks",
            Some(Obstacle::OtherFiles) => " with too much in it that is not a boot disk",
            Some(Obstacle::Unsupported) => " that is encrypted or packed in an unusual way",
            Some(Obstacle::Damaged) => " that is damaged or cut short",
            Some(Obstacle::MayBeExport) => " of whole MiB, like an exported volume",
        })
    }
}

impl Packaging {
    pub fn of(start: &[u8]) -> Option<Self> {
        if start.get(257..262) == Some(b"ustar") {
            let first_name = start.split(|byte| *byte == 0).next()?;
            return Some(if first_name.ends_with(b".ovf") {
                Self::Ova
            } else {
                Self::Tar
            });
        }
        if start.starts_with(b"PK\x03\x04") {
            return Some(Self::Zip);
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

    /// The name of its format, if it is an archive that a disk can be taken out of.
    pub fn archive_format(self) -> Option<&'static str> {
        match self {
            Self::Tar => Some("tar"),
            Self::Zip => Some("zip"),
            Self::Ova => Some("ova"),
            Self::SevenZip | Self::WebPage | Self::ExportedStream => None,
        }
    }

    fn help(self) -> &'static str {
        match self {
            Self::ExportedStream => "check that its download is complete, and unpack it first",
            Self::Tar => "take the image out first: tar -xSf FILE",
            Self::Zip => "take the image out first: unzip FILE",
            Self::SevenZip => "take the image out first: 7z x FILE",
            Self::Ova => "take its VMDK disk out first: tar -xf FILE",
            Self::WebPage => {
                "the server has sent an error or a download page, so use the direct link to the image"
            }
        }
    }
}

impl fmt::Display for Packaging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tar => "a tar archive",
            Self::Zip => "a zip archive",
            Self::SevenZip => "a 7z archive",
            Self::Ova => "an OVA archive",
            Self::WebPage => "a web page",
            Self::ExportedStream => "compressed data of whole MiB, like an exported volume",
        })
    }
}
