//! Memory that the firmware shows on a monitor.

use crate::tree::Region;

/// The widest and tallest picture that is believed, in pixels.
const MAX_SIDE: u32 = 8192;
/// No physical address reaches this.
const ADDRESS_LIMIT: u64 = 1 << 48;

/// A framebuffer whose rows all lie within its memory, and start on 32-bit boundaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framebuffer {
    region: Region,
    size: [u32; 2],
    stride: u32,
    depth: u32,
}

impl Framebuffer {
    /// Checks what the firmware says: width and height in pixels, the bytes from one row to the next, and the bits of a
    /// pixel, which must be 16 or 32. Firmware without a monitor may answer with zeros.
    pub fn new(memory: Region, size: [u32; 2], stride: u32, depth: u32) -> Option<Self> {
        let [width, height] = size.map(u64::from);
        let bytes = u64::from(stride) * height;
        let is_sound = size.iter().all(|side| (1..=MAX_SIDE).contains(side))
            && matches!(depth, 16 | 32)
            && (1..ADDRESS_LIMIT).contains(&memory.base())
            && (memory.base() | u64::from(stride)).is_multiple_of(4)
            && width * u64::from(depth / 8) <= stride.into()
            && bytes <= memory.size();
        let region = Region::new(memory.base(), bytes).filter(|_| is_sound)?;
        Some(Self {
            region,
            size,
            stride,
            depth,
        })
    }

    /// The memory of its rows.
    pub fn region(&self) -> Region {
        self.region
    }

    /// Width and height in pixels.
    pub fn size(&self) -> [u32; 2] {
        self.size
    }

    /// The bytes from one row to the next.
    pub fn stride(&self) -> u32 {
        self.stride
    }

    /// The bits of a pixel: 16 or 32.
    pub fn depth(&self) -> u32 {
        self.depth
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_picture_that_fits_its_memory_is_accepted() {
        let new = |base, bytes, size, stride, depth| {
            Framebuffer::new(Region::new(base, bytes).unwrap(), size, stride, depth)
        };
        let sound = new(0x1000, 1 << 20, [640, 480], 1280, 16).unwrap();
        assert_eq!(sound.region().size(), 1280 * 480);
        for refused in [
            new(0, 1 << 20, [640, 480], 1280, 16),
            new(0x1002, 1 << 20, [640, 480], 1280, 16),
            new(0x1000, 1280 * 480 - 1, [640, 480], 1280, 16),
            new(0x1000, 1 << 20, [640, 0], 1280, 16),
            new(0x1000, 1 << 20, [640, 480], 1280, 32),
            new(0x1000, 1 << 20, [640, 480], 1282, 16),
            new(0x1000, 1 << 20, [640, 480], 1920, 24),
            new(0x1000, 1 << 62, [u32::MAX; 2], !3, u32::MAX),
        ] {
            assert_eq!(refused, None);
        }
    }
}
