//! Follows the commands that a refusal or a trouble quotes, as far as a sensible owner would.

use crate::facts::Facts;
use crate::oracle::{IMAGE_STAMP, NO_STAMP, stamp_on};
use crate::owner::Owner;
use crate::rack::BOARD_NAMES;

/// Commands that only show something.
const QUERIES: [&str; 7] = [
    "status",
    "why",
    "events",
    "volume list",
    "image list",
    "backup list",
    "guest show",
];
/// Commands that cost no data, and leave running guests alone.
const HARMLESS: [&str; 14] = [
    "apply",
    "arm",
    "backup run",
    "board add",
    "config pull",
    "guest revert",
    "guest start",
    "image add",
    "migrate",
    "protect",
    "undrain",
    "volume adopt",
    "volume copies",
    "volume move",
];
/// Commands that cost guests their memory.
const DISRUPTIVE: [&str; 4] = ["guest reboot", "guest restart", "guest stop", "upgrade"];

/// How much of some advice was followed.
pub struct Followed {
    /// A command has succeeded.
    pub any: bool,
    /// None was left out or has failed.
    pub all: bool,
}

/// The commands that `sentence` has in backquotes, without the program's name.
fn quoted_commands(sentence: &str) -> impl Iterator<Item = &str> {
    let quotes = sentence.split('`').skip(1).step_by(2);
    quotes.filter_map(|it| it.strip_prefix("hearth "))
}

impl Owner {
    /// Follows the advice that the command `source` has given in `sentence`.
    pub fn follow(&mut self, sentence: &str, source: &str) -> Followed {
        let mut followed = Followed {
            any: false,
            all: true,
        };
        for line in quoted_commands(sentence) {
            let line = &self.fill_in_blanks(line);
            let command = self.terminal.command_of(line);
            if QUERIES.contains(&command.as_str()) || source.starts_with(line.as_str()) {
                continue;
            }
            // These are alternatives, and a second copy might contradict the file.
            if sentence.contains("accepts the risk") && !line.ends_with(" 1") {
                continue;
            }
            let has_blanks = line
                .split(' ')
                .any(|word| word.chars().all(|it| it.is_ascii_uppercase()));
            let is_complete = !has_blanks && self.terminal.parse(line).is_ok();
            let is_accepted = is_complete && self.accepts(&command, line);
            let outcome = is_accepted.then(|| self.terminal.run(line));
            followed.any |= matches!(outcome, Some(Ok(_)));
            followed.all &= matches!(outcome, Some(Ok(_)));
            // A trouble may name a command only for what its refusal says.
            if let Some(Err(refusal)) = outcome.filter(|_| source == "status") {
                self.follow(&refusal.message, line);
            }
        }
        followed
    }

    /// Replaces the placeholders for which the owner knows a value: a template's file, a board with a current copy to
    /// force, and one with an outdated copy to remove.
    fn fill_in_blanks(&self, line: &str) -> String {
        let subject = |command| line.strip_prefix(command)?.strip_suffix(" --board BOARD");
        let current = subject("volume force ")
            .and_then(|name| self.oracle.holders(Facts::read().guest(name)?).pop());
        let outdated = subject("volume remove ").and_then(|name| {
            let facts = Facts::read();
            let current = self.oracle.holders_of(&facts, name);
            let mut others = facts.boards.into_iter().filter(|it| !current.contains(it));
            others.find(|it| stamp_on(*it, name).is_some())
        });
        match current.or(outdated) {
            Some(board) => line.replace("BOARD", BOARD_NAMES[board]),
            None => line.replace("image add base FILE", "image add base seed.img"),
        }
    }

    /// Gives a kept volume up, unless another board than `board` still has it. A guest that names it gets a new one.
    fn accept_removal(&mut self, facts: &Facts, volume: &str, board: Option<usize>) {
        let holders = self.oracle.holders_of(facts, volume);
        let is_last = board.is_none_or(|board| holders.iter().all(|it| *it == board));
        if is_last
            && self
                .oracle
                .kept_volumes(facts)
                .iter()
                .any(|it| it == volume)
        {
            self.oracle.give_up(volume);
            let new = [(volume.into(), [NO_STAMP, IMAGE_STAMP].into())];
            self.oracle.allow(&new.into());
        }
    }

    /// Whether the owner runs `line`.
    fn accepts(&mut self, command: &str, line: &str) -> bool {
        let mut operands = line[command.len()..].split_whitespace();
        let (subject, facts) = (operands.next().unwrap_or_default(), Facts::read());
        let board = operands.skip_while(|it| *it != "--board").nth(1);
        let board = BOARD_NAMES.iter().position(|it| Some(*it) == board);
        if DISRUPTIVE.contains(&command) || line.contains("--restart") {
            self.allow_reboots_if(|it| it.name == subject || !command.starts_with("guest"));
            return true;
        }
        match (command, board) {
            // Only the owner knows that a board which is off will return. All else is the advice's risk.
            ("volume force", Some(board)) => {
                let is_current = |it| self.oracle.is_current_on(it, board);
                self.boards_off().is_empty() || facts.guest(subject).is_some_and(is_current)
            }
            ("volume remove", _) => {
                let mut off = self.boards_off().into_iter();
                if off.any(|it| line.contains(BOARD_NAMES[it])) {
                    return false;
                }
                self.accept_removal(&facts, subject, board);
                true
            }
            // Volumes do not depend on the template that they were cloned from.
            ("image delete", _) => true,
            _ => HARMLESS.contains(&command),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quoted_commands_are_advice() {
        let sentence =
            "set `copies = 2`, then run `hearth apply` or hearth drain, and `hearth why db`";
        assert_eq!(
            Vec::from_iter(quoted_commands(sentence)),
            ["apply", "why db"]
        );
    }
}
