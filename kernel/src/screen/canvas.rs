//! Draws characters into a framebuffer, in black and white. It only ever writes, since reads are very slow there.

use core::sync::atomic::{AtomicU32, Ordering};

use platform::framebuffer::Framebuffer;

/// A glyph's size in pixels.
const GLYPH_WIDTH: usize = 8;
const GLYPH_HEIGHT: usize = 16;
/// The font is magnified so that a screen has at least this many unmagnified pixel rows.
const MIN_HEIGHT: usize = 720;
/// The most columns and rows that are used.
const MAX_COLUMNS: usize = 240;
const MAX_ROWS: usize = 72;
/// A screen with fewer is of no use.
const MIN_COLUMNS: usize = 40;
const MIN_ROWS: usize = 12;
/// Black with 32 bits per pixel. The top byte may be the opacity.
const BLACK: u32 = 0xff00_0000;

/// A cell is a printable ASCII character, and this bit if it is black on white.
pub const INVERSE: u8 = 0x80;

/// The glyphs of the printable ASCII characters. The rest of the font stays out of the image.
pub(super) static GLYPHS: [u8; 95 * GLYPH_HEIGHT] = {
    // The file has the format PSF 1: the magic number, the mode and the height, and then the glyphs.
    let (header, glyphs) = spleen_font::FONT_8X16.split_at(4);
    assert!(header[0] == 0x36 && header[1] == 0x04 && header[3] as usize == GLYPH_HEIGHT);
    let (_, printable) = glyphs.split_at(b' ' as usize * GLYPH_HEIGHT);
    *printable.first_chunk().expect("the font has all of ASCII")
};

/// The character that shows a byte of UTF-8, if any does.
pub fn printable(byte: u8) -> Option<u8> {
    match byte {
        b' '..=b'~' => Some(byte),
        0xc0.. => Some(b'?'),
        _ => None,
    }
}

/// A framebuffer as a grid of cells.
#[derive(Clone, Copy)]
pub struct Canvas {
    words: &'static [AtomicU32],
    /// The words from one row of pixels to the next.
    stride: usize,
    /// Whether a word is one pixel, and not two.
    is_deep: bool,
    /// The font is magnified by two to this power.
    zoom: u32,
    pub(super) columns: usize,
    pub(super) rows: usize,
}

impl Canvas {
    /// Clears the framebuffer, whose memory is `words`. The display must see stores to them without cache maintenance.
    /// Returns `None` if the picture is too small for text.
    pub fn new(framebuffer: Framebuffer, words: &'static [AtomicU32]) -> Option<Self> {
        let [width, height] = framebuffer.size().map(|side| side as usize);
        let zoom = (height / MIN_HEIGHT).max(1).ilog2();
        let canvas = Self {
            words,
            stride: framebuffer.stride() as usize / size_of::<u32>(),
            is_deep: framebuffer.depth() == u32::BITS,
            zoom,
            columns: ((width >> zoom) / GLYPH_WIDTH).min(MAX_COLUMNS),
            rows: ((height >> zoom) / GLYPH_HEIGHT).min(MAX_ROWS),
        };
        if canvas.columns < MIN_COLUMNS || canvas.rows < MIN_ROWS {
            return None;
        }
        let black = if canvas.is_deep { BLACK } else { 0 };
        for word in words.get(..canvas.stride * height)? {
            word.store(black, Ordering::Relaxed);
        }
        Some(canvas)
    }

    /// How many words [`draw`](Self::draw) writes.
    pub(super) fn cell_words(&self) -> usize {
        self.words_across() * (GLYPH_HEIGHT << self.zoom)
    }

    fn words_across(&self) -> usize {
        (GLYPH_WIDTH << self.zoom) >> u32::from(!self.is_deep)
    }

    #[inline(never)]
    pub(super) fn draw(&self, row: usize, column: usize, cell: u8) {
        let glyph = &GLYPHS[usize::from((cell & !INVERSE) - b' ') * GLYPH_HEIGHT..];
        let inversion = if cell & INVERSE == 0 { 0 } else { u8::MAX };
        let (across, down) = (self.words_across(), GLYPH_HEIGHT << self.zoom);
        for y in 0..down {
            let bits = glyph[y >> self.zoom] ^ inversion;
            // All ones if the pixel is white.
            let pixel = |x: usize| (((bits << (x >> self.zoom)) as i8) >> 7) as u32;
            let first = (row * down + y) * self.stride + column * across;
            for (n, word) in self.words[first..][..across].iter().enumerate() {
                let value = match self.is_deep {
                    true => pixel(n) | BLACK,
                    false => pixel(2 * n) >> 16 | pixel(2 * n + 1) << 16,
                };
                word.store(value.to_le(), Ordering::Relaxed);
            }
        }
    }
}
