//! Follows the advice of a refusal or a trouble, also where that destroys something.

use std::time::Duration;

use hearth_client::{ActionId, Advice};
use serde_json::Value;

use crate::facts::{Facts, Guest};
use crate::folder;
use crate::oracle::{IMAGE_STAMP, NO_STAMP, Rule, stamp_on};
use crate::owner::{MAX_ADVICE_ROUNDS, Outcome, Owner};
use crate::rack::{self, BOARD_NAMES};
use crate::steps::{boards, data};
use crate::terminal::{Refusal, list};

/// How long the owner gives a command to take effect, before turning to the next one.
const EFFECT: Duration = Duration::from_secs(2);

/// What following a piece of advice means to the owner.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cost {
    /// It only shows something, so it cures nothing.
    Query,
    /// It takes a hand on the hardware, or a program that the rack does not have.
    OutsideRack,
    /// It costs no data, and leaves running guests alone.
    None,
    /// It costs guests their memory.
    Memory,
    /// It returns a guest's volumes to earlier contents.
    Rollback,
    /// It deletes a guest, a board or data.
    Deletion,
}

impl Cost {
    fn of(advice: &Advice) -> Self {
        use ActionId::*;
        let has = |option: &str| advice.options.contains_key(option);
        match advice.action {
            _ if has("help") || has("list") || has("dry-run") => Self::Query,
            BackupFiles | BackupList | BackupVerify | BoardDisks | BoardLog | ComposeLogs
            | ComposePs | Events | GuestConsole | GuestList | GuestLogs | GuestShow | ImageList
            | Report | ServiceList | Status | VolumeList | Why => Self::Query,
            Group if !has("restart") && !has("size") => Self::Query,
            Shutdown if has("cancel") => Self::None,
            BoardUseDisk | Flash | LabList | LabRestart | LabUp | Pack | Serve | ServerInstall
            | Shutdown | Up | VolumeConvert | VolumeInit | Web | Witness => Self::OutsideRack,
            BackupRestore | GuestRollback | VolumeCreate => Self::Rollback,
            GuestUpdate if has("back") => Self::Rollback,
            BoardRemove | GuestDelete | VolumeForce | VolumeRemove => Self::Deletion,
            GuestSnapshot if has("delete") => Self::Deletion,
            BoardGrow | Drain | GuestReboot | GuestRestart | GuestShutdown | GuestStop
            | GuestUpdate | Reform | Upgrade => Self::Memory,
            _ if has("restart") => Self::Memory,
            _ => Self::None,
        }
    }
}

/// How a piece of advice has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Followed {
    /// There was nothing to run.
    Needless,
    /// The owner lacks the means or a value for it, or it was refused.
    Failed,
    Done,
}

fn board_number(name: &str) -> Option<usize> {
    BOARD_NAMES.iter().position(|it| *it == name)
}

/// The boards that a command line names with `--board`.
fn named_boards(line: &str) -> Vec<usize> {
    let names = line.split(' ').skip_while(|it| *it != "--board").nth(1);
    let names = names.into_iter().flat_map(|it| it.split(','));
    names.filter_map(board_number).collect()
}

impl Owner {
    /// Follows a refusal's advice piece by piece, since the pieces may be alternatives, and repeats `line` after each.
    /// Returns the first different outcome.
    pub fn overcome(
        &mut self,
        line: &str,
        refusal: &Refusal,
    ) -> Outcome<Option<Result<Value, Refusal>>> {
        let mut results = Vec::new();
        for advice in &refusal.advice {
            results.push(self.follow(advice, line)?);
            if results.last() == Some(&Followed::Done) {
                if line.starts_with("board remove") {
                    // The advice may have left further volumes without a guest.
                    boards::accept_removal(self, line);
                }
                let outcome = self.terminal.run(line);
                if !outcome
                    .as_ref()
                    .is_err_and(|it| it.message == refusal.message)
                {
                    return Ok(Some(outcome));
                }
            }
        }
        let is_exhausted =
            results.contains(&Followed::Done) && !results.contains(&Followed::Failed);
        Rule::AdviceLeadsSomewhere.ensure(!is_exhausted, || {
            format!(
                "`hearth {line}` is refused again after its advice: {}",
                refusal.message
            )
        })?;
        Ok(None)
    }

    pub fn undrain(&mut self) {
        for board in std::mem::take(&mut self.drained) {
            // The board may have been removed since.
            _ = self.terminal.run(&format!("undrain {board}"));
        }
    }

    /// Follows the advice of each trouble piece by piece, for as long as that trouble lasts.
    pub fn follow_status(&mut self) -> Outcome {
        let mut seen = Vec::new();
        for _ in 0..MAX_ADVICE_ROUNDS {
            for (text, advice) in self.troubles() {
                if seen.contains(&text) {
                    continue;
                }
                self.terminal.record(format!("status: {text}"));
                for advice in &advice {
                    if self.follow(advice, "status")? == Followed::Done
                        && self.troubles().iter().all(|it| it.0 != text)
                    {
                        break;
                    }
                }
                if text.contains("has to stay up for 5 min") {
                    rack::sleep(Duration::from_secs(5 * 60));
                }
                seen.push(text);
            }
        }
        self.undrain();
        Ok(())
    }

    /// Follows one piece of the advice that the command `source` has given.
    fn follow(&mut self, advice: &Advice, source: &str) -> Outcome<Followed> {
        let (cost, line) = (Cost::of(advice), self.command_line(advice));
        let is_repetition = advice
            .command
            .strip_prefix("hearth ")
            .is_some_and(|it| source.starts_with(it));
        if cost == Cost::Query || is_repetition {
            return Ok(Followed::Needless);
        }
        let Some(line) = line.filter(|_| cost != Cost::OutsideRack) else {
            return Ok(Followed::Failed);
        };
        let (subject, before) = (advice.subject.as_deref().unwrap_or_default(), Facts::read());
        let is_meant =
            |it: &&Guest| it.name == subject || it.next_volumes.iter().any(|own| own == subject);
        let guest = before.guests.iter().find(is_meant);
        if cost != Cost::None && advice.action != ActionId::VolumeRemove {
            self.allow_reboots_if(|it| guest.is_none_or(|meant| meant.mac == it.mac));
        }
        if cost == Cost::Deletion {
            self.accept_deletion(advice, &line, &before, guest)?;
        }
        let held = guest.map(|it| self.oracle.contents_on_disks(it, &before));
        let outcome = self.terminal.run(&line);
        if let Some((guest, held)) = guest.zip(held).filter(|_| cost == Cost::Rollback) {
            let after = Facts::read();
            Rule::AdviceKeepsTheBestCopy.ensure(self.oracle.are_in_pools(&held, &after), || {
                format!("after `hearth {line}` no pool has {held:?}")
            })?;
            self.oracle.allow_what_boards_have(guest, &after.boards);
        }
        self.tidy_up_after(advice, guest, outcome.is_ok());
        match outcome {
            Ok(_) => {
                rack::sleep(EFFECT);
                return Ok(Followed::Done);
            }
            // A trouble may name a command only for what its refusal says, whose pieces may be alternatives.
            Err(refusal) if source == "status" => {
                let before = self.troubles();
                for advice in &refusal.advice {
                    if self.follow(advice, &line)? == Followed::Done && self.troubles() != before {
                        return Ok(Followed::Done);
                    }
                }
            }
            Err(_) => {}
        }
        Ok(Followed::Failed)
    }

    /// The command without the program's name, with its blanks filled in. There is none if the sentence only mentions
    /// the command, or the owner knows no value for a blank.
    fn command_line(&mut self, advice: &Advice) -> Option<String> {
        let mut words = Vec::from_iter(advice.command.split(' ').skip(1).map(String::from));
        for word in &mut words {
            if advice.blanks.contains(word) {
                *word = match word.as_str() {
                    "VOLUME" => self.volume_in_the_way(named_boards(&advice.command).pop()?)?,
                    blank => self.value_for(advice, blank)?.into(),
                };
            }
        }
        // A guest that has nowhere to go would keep the drain from ending.
        if advice.action == ActionId::Drain {
            words.extend(["--timeout", "60"].map(String::from));
        }
        Some(words.join(" ")).filter(|it| self.terminal.parse(it).is_ok())
    }

    /// The name of a guest's volume that `volume list` shows as foreign on a board.
    pub fn volume_in_the_way(&mut self, board: usize) -> Option<String> {
        let board = BOARD_NAMES[board];
        let listed = self.terminal.ask("volume list").ok()?;
        let is_attached = |name: &Value| {
            let mut all = list(&listed["boards"]).flat_map(|it| list(&it["volumes"]));
            all.any(|it| it["name"] == *name && it["role"] == "attached")
        };
        let disk = list(&listed["boards"]).find(|it| it["board"] == board)?;
        let foreign = list(&disk["volumes"])
            .find(|it| it["role"] == "foreign" && is_attached(&it["name"]))?;
        foreign["name"].as_str().map(String::from)
    }

    /// The owner knows a template's file, a board whose current copy to force, and one whose old copy to remove.
    fn value_for(&self, advice: &Advice, blank: &str) -> Option<&'static str> {
        let (subject, facts) = (advice.subject.as_deref()?, Facts::read());
        let board = match (advice.action, blank) {
            (ActionId::ImageAdd, "FILE") if subject == "base" => return Some("seed.img"),
            (ActionId::VolumeForce, "BOARD") => self.oracle.holders(facts.guest(subject)?).pop(),
            (ActionId::VolumeRemove, "BOARD") => {
                let current = self.oracle.holders_of(&facts, subject);
                let mut others = facts.boards.into_iter().filter(|it| !current.contains(it));
                others.find(|it| stamp_on(*it, subject).is_some())
            }
            _ => None,
        };
        board.map(|it| BOARD_NAMES[it])
    }

    /// Tells the oracle what the owner gives up by running `line`. All else that it costs breaks a rule.
    fn accept_deletion(
        &mut self,
        advice: &Advice,
        line: &str,
        facts: &Facts,
        guest: Option<&Guest>,
    ) -> Outcome {
        let (subject, named) = (
            advice.subject.as_deref().unwrap_or_default(),
            named_boards(line),
        );
        match (advice.action, guest) {
            (ActionId::GuestDelete, Some(guest)) => self.step.may_delete.push(guest.mac),
            (ActionId::GuestSnapshot, Some(guest)) => {
                let is_named = |name| advice.operands.contains(name);
                let kept = Vec::from_iter(
                    self.kept
                        .keys()
                        .filter(|it| it.0 == guest.mac && is_named(&it.1))
                        .cloned(),
                );
                kept.iter().for_each(|it| _ = self.kept.remove(it));
            }
            // The advice is for a board that is gone for good. The best copy is then the best of those that are left.
            (ActionId::VolumeForce, Some(guest))
                if !self.boards_off().is_empty() && self.oracle.holders(guest).is_empty() =>
            {
                self.oracle.allow_what_boards_have(guest, &named);
            }
            (ActionId::VolumeRemove, _) => {
                let holders = self.oracle.holders_of(facts, subject);
                let is_last = named.is_empty() || holders.iter().all(|it| named.contains(it));
                if is_last
                    && self
                        .oracle
                        .kept_volumes(facts)
                        .iter()
                        .any(|it| it == subject)
                {
                    let others = facts
                        .boards
                        .iter()
                        .filter(|it| !named.is_empty() && !named.contains(it));
                    let worse = others.filter_map(|it| stamp_on(*it, subject)).max();
                    Rule::AdviceKeepsTheBestCopy.ensure(worse.is_none() || holders.is_empty(), || {
                        format!("`hearth {line}` removes the current copy, and leaves one with {worse:?}")
                    })?;
                    // A guest that names it gets what is left, or a new one.
                    self.oracle.give_up(subject);
                    let stamps = [NO_STAMP, IMAGE_STAMP].into_iter().chain(worse);
                    self.oracle
                        .allow(&[(subject.into(), stamps.collect())].into());
                }
            }
            (ActionId::BoardRemove, _) => boards::accept_removal(self, line),
            _ => {}
        }
        Ok(())
    }

    /// Does what the command's answer asks of the owner.
    fn tidy_up_after(&mut self, advice: &Advice, guest: Option<&Guest>, has_succeeded: bool) {
        let subject = advice.subject.as_deref().unwrap_or_default();
        match (advice.action, guest) {
            (ActionId::GuestDelete, Some(guest)) if Facts::read().guest(subject).is_none() => {
                folder::remove("guest", &guest.name);
            }
            (ActionId::VolumeCopies, Some(guest)) if has_succeeded => {
                data::note_copies(&guest.name)
            }
            (ActionId::BoardRemove, _) => {
                board_number(subject)
                    .into_iter()
                    .for_each(|it| boards::switch_off_if_removed(self, it));
            }
            (ActionId::Drain, _) => self.drained.push(subject.into()),
            _ => {}
        }
    }
}

/// A command that `sentence` quotes, and that is not among its `advice`.
pub fn untyped_command<'a>(sentence: &'a str, advice: &[Advice]) -> Option<&'a str> {
    let mut quotes = sentence.split('`').skip(1).step_by(2);
    quotes.find(|it| it.starts_with("hearth ") && advice.iter().all(|own| own.command != *it))
}

#[cfg(test)]
mod tests {
    use hearth_client::text;

    use super::*;

    #[test]
    fn a_command_that_has_lost_its_advice_is_found() {
        let typed = text!("set `copies = 2`, and run `hearth apply`");
        assert_eq!(untyped_command(&typed, typed.advice()), None);
        let longer = format!("{typed}, or `hearth why db`");
        assert_eq!(
            untyped_command(&longer, typed.advice()),
            Some("hearth why db")
        );
    }
}
