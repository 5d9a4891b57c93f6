//! A monitor for an emulated board: it takes QEMU's screen dumps, and reads the text back from their pixels.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use crate::{Board, paths};

/// A glyph's size in pixels, and the bytes before the first one in the font's file.
const WIDTH: usize = 8;
const HEIGHT: usize = 16;
const FONT_HEADER: usize = 4;
const PAUSE: Duration = Duration::from_millis(100);

/// The screen of one board.
pub struct Monitor {
    socket: PathBuf,
}

impl Monitor {
    /// A monitor for that test. The last dump stays among its results, as `NAME.ppm`.
    pub fn new(test: &str) -> Self {
        Self {
            socket: paths::results().join(test).with_extension("qmp"),
        }
    }

    /// The arguments that connect it to a QEMU.
    pub fn arguments(&self) -> [String; 2] {
        let socket = format!("unix:{},server=on,wait=off", self.socket.display());
        ["-qmp".into(), socket]
    }

    /// Executes a command of QEMU's machine protocol.
    ///
    /// # Panics
    /// If QEMU refuses it.
    pub fn execute(&self, command: &str, arguments: &Value) {
        let mut stream = UnixStream::connect(&self.socket).expect("QEMU's socket");
        let mut lines = BufReader::new(stream.try_clone().expect("a socket")).lines();
        for (command, arguments) in [("qmp_capabilities", &json!({})), (command, arguments)] {
            let request = json!({"execute": command, "arguments": arguments}).to_string();
            stream.write_all(request.as_bytes()).expect("a request");
            let is_answer =
                |line: &String| line.starts_with("{\"return") || line.starts_with("{\"error");
            let answer = lines.by_ref().map_while(Result::ok).find(is_answer);
            let answer = answer.expect("an answer");
            assert!(answer.starts_with("{\"return"), "{answer}");
        }
    }

    /// The text on the screen, in either colour. A cell that is no character reads as U+FFFD.
    ///
    /// # Panics
    /// If QEMU gives no dump.
    pub fn text(&self) -> String {
        let path = self.socket.with_extension("ppm");
        self.execute("screendump", &json!({"filename": path}));
        let dump = fs::read(path).expect("a screen dump");
        let parts: Vec<_> = dump.splitn(4, |byte| *byte == b'\n').collect();
        let size = String::from_utf8_lossy(parts[1]);
        let width = size.split(' ').next().and_then(|it| it.parse().ok());
        let width: usize = width.expect("a width");
        let pixels: Vec<_> = parts[3].chunks(3).map(|rgb| rgb[1] > 127).collect();
        let mut text = String::new();
        for row in pixels.chunks_exact(width * HEIGHT) {
            let line: String = (0..width / WIDTH)
                .map(|column| {
                    character(std::array::from_fn(|y| {
                        let pixels = row[y * width + column * WIDTH..][..WIDTH].iter();
                        pixels.fold(0, |bits, is_white| bits << 1 | u8::from(*is_white))
                    }))
                })
                .collect();
            text.extend([line.trim_end(), "\n"]);
        }
        text
    }

    /// Waits until the screen shows all of `patterns`, and returns its text.
    ///
    /// # Panics
    /// If it does not in time.
    #[track_caller]
    pub fn expect(&self, board: &mut Board, patterns: &[&str], within: Duration) -> String {
        let limit = board.time() + within;
        loop {
            let text = self.text();
            if patterns.iter().all(|pattern| text.contains(pattern)) {
                return text;
            }
            if board.time() > limit {
                board.fail(&format!("the screen lacks one of {patterns:?}:\n{text}"));
            }
            board.sleep(PAUSE);
        }
    }
}

fn character(cell: [u8; HEIGHT]) -> char {
    let glyph =
        |it: u8| &spleen_font::FONT_8X16[FONT_HEADER + usize::from(it) * HEIGHT..][..HEIGHT];
    let inverse = cell.map(|bits| !bits);
    (b' '..=b'~')
        .find(|it| glyph(*it) == cell || glyph(*it) == inverse)
        .map_or(char::REPLACEMENT_CHARACTER, char::from)
}
