use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use platform::framebuffer::Framebuffer;
use platform::tree::Region;

use super::canvas::GLYPHS;
use super::*;
use crate::testing::advance_us;

/// What no pixel is, so that every write shows.
const UNTOUCHED: u32 = 0x1234_5678;

struct Monitor {
    framebuffer: Framebuffer,
    words: &'static [AtomicU32],
    screen: Screen,
    log: Box<RemoteLog>,
}

impl Monitor {
    fn new(size: [u32; 2], depth: u32) -> Option<Self> {
        // Rows are padded, as on a Raspberry Pi.
        let stride = (size[0] * depth / 8 + 1).next_multiple_of(64);
        let bytes = stride * size[1];
        let memory = Region::new(4096, bytes.into()).unwrap();
        let framebuffer = Framebuffer::new(memory, size, stride, depth).unwrap();
        let words = Vec::from_iter((0..bytes / 4).map(|_| AtomicU32::new(UNTOUCHED))).leak();
        let mut screen = Screen::new(Canvas::new(framebuffer, words)?);
        screen.extend_title(format_args!("Hearth"));
        Some(Self {
            framebuffer,
            words,
            screen,
            log: Box::default(),
        })
    }

    fn is_white(&self, x: usize, y: usize) -> bool {
        let depth = self.framebuffer.depth() as usize;
        let word = y * self.framebuffer.stride() as usize / 4 + x * depth / 32;
        match (depth, self.words[word].load(Relaxed) >> (x * depth % 32)) {
            (32, u32::MAX) => true,
            (32, 0xff00_0000) => false,
            (16, pixel) if pixel as u16 == u16::MAX => true,
            (16, pixel) if pixel as u16 == 0 => false,
            other => panic!("the pixel at {x}, {y} is {other:x?}"),
        }
    }

    /// Reads a row back from its pixels, which are magnified by `zoom`. A row in black on white starts with `#`.
    fn row(&self, row: usize, zoom: usize) -> String {
        let mut text = String::new();
        for column in 0..self.screen.canvas.columns {
            let at = |x, y| self.is_white((column * 8 + x) * zoom, (row * 16 + y) * zoom);
            let bits = |y| (0..8).fold(0_u8, |bits, x| bits << 1 | u8::from(at(x, y)));
            let find = |mask: u8| {
                let glyph = Vec::from_iter((0..16).map(|y| bits(y) ^ mask));
                GLYPHS.chunks(16).position(|it| it == glyph)
            };
            if column == 0 && find(0).is_none() {
                text.push('#');
            }
            text.push((b' ' + find(0).or(find(u8::MAX)).unwrap() as u8).into());
        }
        text.trim_end().into()
    }

    fn rows(&self) -> Vec<String> {
        Vec::from_iter((0..self.screen.canvas.rows).map(|row| self.row(row, 1)))
    }

    /// Waits until a pass is due and runs it. Returns how many words it wrote, and whether it has left work.
    fn pass(&mut self, status: &str) -> (usize, bool) {
        advance_us(time::microseconds(self.screen.due.since(time::now())) + 1);
        let swap = |word: &AtomicU32| word.swap(UNTOUCHED, Relaxed);
        let before = Vec::from_iter(self.words.iter().map(swap));
        let due = self.screen.poll(&self.log, &|out| out.write_str(status));
        let restore = |(word, old): (&AtomicU32, u32)| {
            word.compare_exchange(UNTOUCHED, old, Relaxed, Relaxed)
        };
        let words = self.words.iter().zip(before).map(restore);
        let written = words.filter(Result::is_err).count();
        (written, due != self.screen.refresh_at)
    }

    fn settle(&mut self, status: &str) -> usize {
        let mut total = 0;
        loop {
            let (written, is_busy) = self.pass(status);
            assert!(written <= WORDS_PER_PASS, "{written} words in one pass");
            total += written;
            if !is_busy {
                return total;
            }
        }
    }
}

#[test]
fn text_can_be_read_back_at_every_depth_and_size() {
    for (size, depth, zoom) in [
        ([1024, 768], 16, 1),
        ([1366, 768], 32, 1),
        ([2560, 1440], 16, 2),
    ] {
        let mut monitor = Monitor::new(size, depth).unwrap();
        let ascii = String::from_iter(' '..='~');
        monitor.log.append(format_args!("{ascii} 5 µs\x1b"));
        monitor.screen.flush(&monitor.log);
        assert_eq!(monitor.row(0, zoom), "#Hearth");
        let line = monitor.row(1, zoom);
        assert!(line.ends_with(&format!("] {ascii} 5 ?s")), "{line}");
        assert_eq!(monitor.row(2, zoom), "");
    }
    assert!(Monitor::new([2, 2], 16).is_none());
}

#[test]
fn the_log_scrolls_and_wraps_below_the_banner_in_bounded_passes() {
    let mut monitor = Monitor::new([320, 192], 16).unwrap();
    // That is more than the log keeps.
    (0..2_000).for_each(|n| monitor.log.append(format_args!("line {n}")));
    monitor.log.append(format_args!("{:->30}", "end"));
    monitor.settle("Role: leader\n");
    let rows = monitor.rows();
    assert_eq!(rows[..2], ["#Hearth", "#Role: leader"]);
    assert!(rows[2].ends_with("] line 1992"), "{rows:#?}");
    assert!(rows[9].ends_with("] line 1999"), "{rows:#?}");
    assert_eq!(rows[11], "end");

    // A banner that is too long leaves half of the screen to the log.
    monitor.settle(&"Trouble\n".repeat(20));
    let rows = monitor.rows();
    assert_eq!(rows[5], "#Trouble");
    assert!(rows[6].ends_with("] line 1996"), "{rows:#?}");
}

#[test]
fn only_changed_cells_are_drawn() {
    let mut monitor = Monitor::new([320, 192], 32).unwrap();
    monitor.settle("Guests: 1\n");
    assert_eq!(monitor.settle("Guests: 1\n"), 0);
    assert_eq!(monitor.settle("Guests: 2\n"), 8 * 16);
}

#[test]
fn a_fault_report_covers_the_top_and_keeps_its_first_lines() {
    let mut monitor = Monitor::new([320, 192], 16).unwrap();
    (0..3).for_each(|n| monitor.log.append(format_args!("line {n}")));
    monitor.screen.flush(&monitor.log);
    let mut overlay = Overlay::new(monitor.screen.canvas);
    writeln!(overlay, "\nPANIC\n{:->41}", "x").unwrap();
    let rows = monitor.rows();
    assert_eq!(rows[..3], ["#PANIC", &format!("#{:-<40}", ""), "#x"]);
    assert!(rows[3].ends_with("] line 2"), "{rows:#?}");
    (0..32).for_each(|n| writeln!(overlay, "frame {n}").unwrap());
    assert_eq!(monitor.rows()[11], "#frame 8");
}
