//! The boards' image: from a file, or as this tool has it.

use std::fs;
use std::ops::Range;
use std::path::Path;

use hearth_common::report::Failure;
use hearth_lab::carried;

/// Where an arm64 image says how much memory it takes, and what marks it as one.
const MEMORY_SIZE: Range<usize> = 16..24;
const MAGIC: (Range<usize>, &[u8]) = (56..60, b"ARM\x64");
/// Where `scripts/build` has named it.
const ID: Range<usize> = 64..72;
/// More than any image of ours takes.
const MEMORY_MAX: u64 = 64 << 20;

/// An image for boards.
#[derive(Clone)]
pub struct BoardImage {
    /// Its bytes.
    pub bytes: Vec<u8>,
    memory: usize,
    /// By what a board tells that it runs it.
    pub id: u64,
}

impl BoardImage {
    /// The image in the file `given`, or the one of this program.
    ///
    /// # Errors
    /// It is not there, no image for a board, or one of another protocol version.
    pub fn find(given: Option<&Path>) -> Result<Self, Failure> {
        let (bytes, shown) = match given {
            Some(path) => {
                let bytes = fs::read(path).map_err(|error| Failure::file("read", path, error))?;
                (bytes, path.display().to_string())
            }
            None => {
                let bytes = carried::image().ok_or_else(|| Failure::Trouble(
                    "there is no hearth.img beside this program: `scripts/build` makes it, `--image` names another".into(),
                ))?;
                (bytes.to_vec(), "hearth.img".into())
            }
        };
        let image = Self::new(bytes).ok_or_else(|| {
            Failure::Trouble(format!(
                "{shown} cannot be used: it is not an image that `scripts/build` makes (hearth.img)"
            ))
        })?;
        hearth_pack::check_protocol(&image.bytes, shown).map(|()| image)
    }

    fn new(bytes: Vec<u8>) -> Option<Self> {
        let number = |at: Range<usize>| Some(u64::from_le_bytes(bytes.get(at)?.try_into().ok()?));
        let (place, magic) = MAGIC;
        let (memory, id) = (number(MEMORY_SIZE)?, number(ID)?);
        let is_one = bytes.get(place) == Some(magic) && memory <= MEMORY_MAX;
        is_one.then_some(Self {
            memory: memory as usize,
            id,
            bytes,
        })
    }

    /// With zeros behind, as long as the memory that it takes: the Raspberry Pi's firmware puts the package right
    /// behind the file, where the image would write over it.
    pub fn with_memory(mut self) -> Vec<u8> {
        let length = self.bytes.len().max(self.memory);
        self.bytes.resize(length, 0);
        self.bytes
    }
}
