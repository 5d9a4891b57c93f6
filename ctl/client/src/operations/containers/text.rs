//! Makes a container's output safe for a terminal.

use crate::operations::guests::boot_failure::without_escapes;

/// The most characters that a message quotes of one line.
const MAX_LINE_CHARS: usize = 300;

/// Drops escape sequences, bidirectional overrides, and all control characters except line feeds and tabs.
pub fn plain_text(text: &str) -> String {
    let is_safe = |it: &char| match it {
        '\n' | '\t' => true,
        '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => false,
        _ => !it.is_control(),
    };
    without_escapes(text).chars().filter(is_safe).collect()
}

/// Like [`plain_text`], but on one line of bounded length.
pub(crate) fn plain_line(text: &str) -> String {
    let line = plain_text(text).trim_end().replace(['\n', '\t'], " ");
    line.chars().take(MAX_LINE_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_controls_a_terminal_is_left() {
        let text = "\x1b[31mred\x1b[0m\r\n\tü\x1b]0;title\x07\u{9b}2J\u{202e}\n";
        assert_eq!(plain_text(text), "red\n\tü]0;title2J\n");
        assert_eq!(plain_line(text), "red  ü]0;title2J");
        assert_eq!(plain_line(&"ü".repeat(999)), "ü".repeat(MAX_LINE_CHARS));
    }
}
