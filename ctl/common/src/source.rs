//! Configuration files, and diagnostics that point into them.

use std::io::Read as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

#[cfg(feature = "cli")]
use annotate_snippets::{AnnotationKind, Level, Renderer, Snippet};
use serde::Serialize;

/// A text file.
#[derive(Clone, Debug)]
pub struct Source {
    /// The path, as the operator gave it.
    pub path: PathBuf,
    /// The contents.
    pub text: String,
}

/// The largest file with settings or keys that is read.
pub const MAX_FILE_BYTES: u64 = 16 << 20;

/// Reads a file with settings or keys.
///
/// # Errors
/// It cannot be read, or has more than [`MAX_FILE_BYTES`].
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?
        .take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        let trouble = format!(
            "it has more than {} MiB; check that it is the file that you mean",
            MAX_FILE_BYTES >> 20
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, trouble));
    }
    Ok(bytes)
}

/// Reads such a file as text, as [`decode`] does.
///
/// # Errors
/// Those of [`read_bytes`], or it is not text.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bytes(path)?).ok_or_else(|| {
        let trouble = "it is neither UTF-8 nor UTF-16 text; save it as UTF-8";
        io::Error::new(io::ErrorKind::InvalidData, trouble)
    })
}

/// The file that a configuration in `folder` means by `path`: a leading `~/` is the home folder, and any other relative
/// path starts from `folder`.
pub fn resolve(folder: &Path, path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    let in_home = path.strip_prefix("~").ok().zip(std::env::home_dir());
    in_home.map_or_else(|| folder.join(path), |(rest, home)| home.join(rest))
}

/// The latest modification time of these files in seconds since 1970, or zero if unknown. Future times are ignored.
pub fn newest<'a>(paths: impl Iterator<Item = &'a Path>) -> u32 {
    let now = SystemTime::now();
    let times = paths.filter_map(|path| fs::metadata(path).and_then(|it| it.modified()).ok());
    let newest = times.filter(|time| *time <= now).max();
    let since = newest.and_then(|it| it.duration_since(SystemTime::UNIX_EPOCH).ok());
    since.map_or(0, |it| u32::try_from(it.as_secs()).unwrap_or(0))
}

/// Decodes UTF-8 or, after a byte-order mark, the UTF-16 that some Windows programs write. The mark is dropped.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    (!is_malformed).then(|| text.into_owned())
}

/// A mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The byte range in the source; none for a mistake on the command line.
    pub span: Option<Range<usize>>,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub help: String,
}

impl Problem {
    /// A mistake at `span`.
    pub fn at(span: Range<usize>, message: impl Into<String>, help: impl Into<String>) -> Self {
        Self {
            span: Some(span),
            message: message.into(),
            help: help.into(),
        }
    }

    /// A mistake on the command line.
    pub fn in_arguments(message: impl Into<String>, help: impl Into<String>) -> Self {
        Self {
            span: None,
            message: message.into(),
            help: help.into(),
        }
    }
}

/// A mistake as JSON.
#[derive(Serialize)]
pub struct Located<'a> {
    file: Option<&'a Path>,
    line: Option<usize>,
    column: Option<usize>,
    quoted: Option<&'a str>,
    message: &'a str,
    help: &'a str,
}

impl Located<'_> {
    /// The line, from 1.
    pub fn line(&self) -> Option<usize> {
        self.line
    }

    /// The column in characters, from 1.
    pub fn column(&self) -> Option<usize> {
        self.column
    }

    /// The text of the line.
    pub fn quoted(&self) -> Option<&str> {
        self.quoted
    }
}

impl Source {
    /// The line and column of a byte, both from 1, columns in characters.
    fn position(&self, offset: usize) -> (usize, usize) {
        let before = &self.text[..self.text.floor_char_boundary(offset)];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = before.bytes().filter(|&byte| byte == b'\n').count() + 1;
        (line, before[line_start..].chars().count() + 1)
    }

    /// Finds the line and column of `problem`.
    pub fn locate<'a>(&'a self, problem: &'a Problem) -> Located<'a> {
        let start = problem.span.as_ref().map(|span| span.start);
        let position = start.map(|start| self.position(start));
        Located {
            file: start.map(|_| self.path.as_path()),
            line: position.map(|(line, _)| line),
            column: position.map(|(_, column)| column),
            quoted: position.and_then(|(line, _)| self.text.lines().nth(line - 1)),
            message: &problem.message,
            help: &problem.help,
        }
    }

    /// Formats `problem` with its position, the quoted line and the advice.
    #[cfg(feature = "cli")]
    pub fn render(&self, problem: &Problem, renderer: &Renderer) -> String {
        let title = Level::ERROR.primary_title(problem.message.as_str());
        let help = Level::HELP.message(problem.help.as_str());
        let Some(span) = &problem.span else {
            return renderer.render(&[title.element(help)]);
        };
        let mark = AnnotationKind::Primary.span(span.clone());
        let path = self.path.display().to_string();
        let quoted = Snippet::source(&self.text).path(path).annotation(mark);
        renderer.render(&[title.element(quoted).element(help)])
    }
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use super::*;

    #[test]
    fn texts_are_read_as_editors_save_them() {
        let text = "name = \"hütte\" # 𝄞\n";
        let marked = format!("\u{feff}{text}");
        let wide = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
        let saved = [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(decode(&bytes).as_deref(), Some(text), "{bytes:?}");
        }
        for bytes in [&b"h\xfctte"[..], b"\xff\xfea", b"\xff\xfe\x00\xd8"] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn a_file_beyond_the_limit_is_refused_and_an_endless_one_too() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(MAX_FILE_BYTES).unwrap();
        assert_eq!(
            read_bytes(file.path()).unwrap().len() as u64,
            MAX_FILE_BYTES
        );
        file.as_file().set_len(3 << 30).unwrap();
        for path in [file.path(), Path::new("/dev/zero")] {
            assert_eq!(read(path).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        }
    }

    #[test]
    fn a_problem_is_quoted_with_its_place() {
        let source = Source {
            path: "a.toml".into(),
            text: "x = 1\n  é = \"ü\"\n".into(),
        };
        let start = source.text.find("\"ü").unwrap();
        let problem = Problem::at(start..start + 4, "not so", "do this");
        let text = source.render(&problem, &Renderer::plain());
        assert!(
            text.starts_with("error: not so\n --> a.toml:2:7\n"),
            "{text}"
        );
        assert!(text.contains("2 |   é = \"ü\"\n  |       ^^^\n"), "{text}");
        assert!(text.ends_with("= help: do this"), "{text}");
        let json = serde_json::to_value(source.locate(&problem)).unwrap();
        assert_eq!((&json["line"], &json["column"]), (&2.into(), &7.into()));
        assert_eq!(json["quoted"], "  é = \"ü\"");
    }

    #[test]
    fn a_problem_without_a_place_is_just_said() {
        let source = Source {
            path: "a.toml".into(),
            text: String::new(),
        };
        let problem = Problem::in_arguments("no", "yes");
        let text = source.render(&problem, &Renderer::plain());
        assert!(
            text.starts_with("error: no\n") && text.ends_with("help: yes"),
            "{text}"
        );
        assert!(serde_json::to_value(source.locate(&problem)).unwrap()["line"].is_null());
    }
}
