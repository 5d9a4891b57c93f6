//! Converts VMDK, VHD, VHDX and VDI images with `qemu-img`.
//!
//! An image may name other files, which `qemu-img` would copy into the guest's disk. Even `qemu-img info` opens a
//! VMDK's extents, so a VMDK that has any never reaches it. Parents are refused after `info`, which does not open them.

use std::fs::File;
use std::io::{self, BufReader, Seek as _, SeekFrom};
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Deserialize;

use super::scratch::Scratch;
use super::task::{ImageError, Task};
use crate::Size;
use crate::formats::content::{Unusable, conversion_help, read_start};
use crate::formats::helper::{Helper, Outcome, path_of};

/// Limits `qemu-img` to 96 MiB, since it allocates whatever tables a header declares. Thread stacks count too.
const LIMITED_QEMU_IMG: &str =
    r#"ulimit -c 0; ulimit -s 1024; ulimit -d 98304; exec qemu-img "$@""#;
/// The shell's exit code for a program that is not installed.
const NOT_FOUND: i32 = 127;
/// The capacity in a sparse VMDK's header. If it is zero, the file is only a descriptor of other files.
const VMDK_CAPACITY: std::ops::Range<usize> = 12..20;
/// The type in a VHD's footer, of which all but a fixed one have a copy at their start.
const VHD_TYPE: std::ops::Range<usize> = 60..64;
const VHD_DYNAMIC: [u8; 4] = [0, 0, 0, 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignFormat {
    Vmdk,
    Vhd,
    Vhdx,
    Vdi,
}

impl ForeignFormat {
    /// The format of a file with this start, if it can be converted safely.
    pub fn of(start: &[u8]) -> Option<Self> {
        if start.starts_with(b"KDMV") {
            (start.get(VMDK_CAPACITY)? != [0; 8]).then_some(Self::Vmdk)
        } else if start.starts_with(b"conectix") {
            Some(Self::Vhd)
        } else if start.starts_with(b"vhdxfile") {
            Some(Self::Vhdx)
        } else {
            start
                .get(0x40..)?
                .starts_with(b"\x7f\x10\xda\xbe")
                .then_some(Self::Vdi)
        }
    }

    /// What `qemu-img` calls it.
    fn driver(self) -> &'static str {
        match self {
            Self::Vhd => "vpc",
            other => other.name(),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Vmdk => "vmdk",
            Self::Vhd => "vhd",
            Self::Vhdx => "vhdx",
            Self::Vdi => "vdi",
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    virtual_size: u64,
    backing_filename: Option<String>,
}

/// A part of the disk, as `qemu-img map` lists it.
#[derive(Deserialize)]
struct Extent {
    length: u64,
    /// Where it is in the file, unless it is absent or compressed.
    offset: Option<u64>,
}

/// Converts `file` into a scratch file. `path` is the original, for messages.
pub fn to_raw(
    mut file: &File,
    path: &Path,
    format: ForeignFormat,
    task: &Task<'_>,
) -> Result<File, ImageError> {
    let (input, name) = (path_of(file)?, format.name().to_uppercase());
    // `qemu-img` would ignore the parent of a differencing VHD, and put zeros in the place of its blocks.
    if format == ForeignFormat::Vhd && read_start(file)?.get(VHD_TYPE) != Some(&VHD_DYNAMIC) {
        return Err(Unusable::new(
            "is a VHD disk over another file, or a damaged one",
            "export the whole disk from its hypervisor, or download it again",
        )
        .into());
    }
    let qemu_img = |verb| {
        let mut command = Command::new("sh");
        command.args(["-c", LIMITED_QEMU_IMG, "sh", verb, "-f", format.driver()]);
        command
    };
    let check = |outcome: Outcome| match outcome.status.code() {
        Some(0) => Ok(()),
        Some(NOT_FOUND) => Err(Unusable::new(
            format!("is a {name} disk, which needs qemu-img"),
            "install that (on Debian: apt install qemu-utils), or take a raw or qcow2 image",
        )),
        _ => {
            let errors = outcome
                .errors
                .replace(&*input.to_string_lossy(), &task.name);
            Err(Unusable::new(
                format!("is a {name} disk that cannot be converted ({errors})"),
                "download or export it again",
            ))
        }
    };

    let ask = |verb| {
        let mut output = tempfile::tempfile()?;
        let helper = Helper::spawn(
            qemu_img(verb)
                .arg("--output=json")
                .arg(&input)
                .stdout(output.try_clone()?),
        )?;
        check(helper.wait(|| task.report("converting", 0, None))?)?;
        output.rewind()?;
        Ok::<_, ImageError>(BufReader::new(output))
    };
    let info: Info = serde_json::from_reader(ask("info")?).map_err(io::Error::other)?;
    if let Some(parent) = info.backing_filename {
        let help = format!("if you trust it, {}", conversion_help(path));
        return Err(Unusable::new(
            format!("is a {name} disk over another file, {parent:?}"),
            help,
        )
        .into());
    }
    task.check_length(info.virtual_size)?;
    // `qemu-img` reads zeros beyond the end of a file.
    let extents: Vec<Extent> = serde_json::from_reader(ask("map")?).map_err(io::Error::other)?;
    let end = extents
        .iter()
        .filter_map(|it| Some(it.offset?.saturating_add(it.length)))
        .max();
    if let missing @ 1.. = end
        .unwrap_or(0)
        .saturating_sub(file.seek(SeekFrom::End(0))?)
    {
        let what = format!(
            "is a {name} disk that is truncated: its data ends {} beyond it",
            Size(missing)
        );
        return Err(Unusable::new(what, "download or copy it again").into());
    }

    let scratch = Scratch::new(task.folder)?;
    let mut command = qemu_img("convert");
    command
        .args(["-m", "1", "-O", "raw"])
        .arg(&input)
        .arg(path_of(&scratch.file)?)
        .stdout(Stdio::null());
    check(Helper::spawn(&mut command)?.wait(|| {
        scratch.check_space(0)?;
        task.report("converting", scratch.allocated_bytes()?, None)
    })?)?;
    Ok(scratch.file)
}
