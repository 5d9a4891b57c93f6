//! Requests about boards, and about the cluster as a whole.

use std::time::Duration;

use super::data::note_copies;
use crate::facts::{Facts, Guest};
use crate::oracle::Rule;
use crate::owner::{Outcome, Owner, require};
use crate::rack::{self, BOARD_NAMES};
use crate::terminal::list;

const MAX_BOARDS: usize = 3;

pub fn add(owner: &mut Owner) -> Outcome {
    let board = rack::with(|it| it.board_count());
    require(Facts::read().boards.len() < MAX_BOARDS && board < BOARD_NAMES.len())?;
    let name = BOARD_NAMES[board];
    let option = if owner.dice.bool() {
        " --no-copies"
    } else {
        ""
    };
    let line = format!(
        "board add {name} --address 10.7.0.{}/24 --timeout 60{option}",
        board + 1
    );
    let before = Facts::read();
    // Every board needs a new boot package.
    let is_added = owner.request(&line, owner.boards_off().is_empty())?;
    let is_member = Facts::read().boards.contains(&board);
    Rule::RequestsKeepTheirWord
        .ensure(is_member || !is_added, || format!("{name} is not a member"))?;
    if is_added && option.is_empty() && owner.is_calm() {
        let is_due = |it: &&Guest| !it.has_pending_changes && owner.can_carry(it);
        for guest in before.guests.iter().filter(is_due) {
            owner.expect(&guest.name, "has a second copy", |it| it.copies() > 1)?;
        }
    }
    if !is_added && crate::folder::has("board", name) {
        finish_later(owner, &line)?;
    }
    Ok(())
}

/// Ends the fault, and repeats a command that has stopped halfway, as that advises.
fn finish_later(owner: &mut Owner, line: &str) -> Outcome {
    super::events::end_faults(owner);
    rack::sleep(Duration::from_secs(20));
    match owner.request(line, false)? {
        true => Ok(()),
        false => {
            Ok(Rule::AdviceLeadsSomewhere.broken(format!("`hearth {line}` cannot be finished"))?)
        }
    }
}

pub fn remove(owner: &mut Owner) -> Outcome {
    let facts = Facts::read();
    require(facts.boards.len() > 1)?;
    let board = owner.pick(facts.boards.iter().copied())?;
    let name = BOARD_NAMES[board];
    let is_possible = owner.boards_off().iter().all(|it| *it == board)
        && facts
            .guests
            .iter()
            .all(|it| !it.has_pending_changes && owner.can_carry(it));
    let line = format!("board remove {name}");
    accept_removal(owner, &line);
    let is_removed = owner.request(&line, is_possible)?;
    if !is_removed && !crate::folder::has("board", name) && Facts::read().boards.contains(&board) {
        finish_later(owner, &line)?;
    }
    if Facts::read().boards.contains(&board) {
        Rule::RequestsKeepTheirWord.ensure(!is_removed, || format!("{name} is still a member"))?;
        owner.request(&format!("undrain {name}"), false)?;
    }
    switch_off_if_removed(owner, board);
    Ok(())
}

/// Reads the plan of a `board remove`, and agrees to lose the kept volumes that it names.
pub fn accept_removal(owner: &mut Owner, line: &str) {
    let plan = owner.terminal.ask(&format!("{line} --dry-run"));
    let plan = plan.map(|it| it.to_string());
    for volume in owner.oracle.kept_volumes(&Facts::read()) {
        if plan
            .as_ref()
            .is_ok_and(|it| it.contains(&format!("volume {volume} ")))
        {
            owner.oracle.give_up(&volume);
        }
    }
}

/// Also gives the file the numbers of copies that are left.
pub fn switch_off_if_removed(owner: &mut Owner, board: usize) {
    let (name, facts) = (BOARD_NAMES[board], Facts::read());
    if !facts.boards.contains(&board) {
        owner
            .terminal
            .record(format!("{name} is switched off for good"));
        rack::with(|it| it.boards.turn_off(board));
        owner.faults.retain(|it| it.board != board);
    }
    facts.guests.iter().for_each(|it| note_copies(&it.name));
}

pub fn drain(owner: &mut Owner) -> Outcome {
    let name = BOARD_NAMES[owner.pick(Facts::read().boards)?];
    // A guest that has nowhere to go keeps the drain from finishing.
    owner.request(&format!("drain {name} --timeout 10"), false)?;
    owner.request(&format!("undrain {name}"), true).map(drop)
}

pub fn disarm(owner: &mut Owner) -> Outcome {
    owner.request("disarm", true)?;
    owner.request("arm", true).map(drop)
}

pub fn balance(owner: &mut Owner) -> Outcome {
    let option = if owner.dice.bool() { "--on" } else { "--off" };
    owner.request(&format!("balance {option}"), true).map(drop)
}

/// Restarts the boards one at a time, with the same image. Returns whether all have the present package.
fn restart_all(owner: &mut Owner, line: &str) -> Outcome<bool> {
    // The plan names these reboots. A container may not fit on another board.
    let is_small = Facts::read().boards.len() < MAX_BOARDS;
    let usable = owner.usable_boards();
    let is_stuck = |it: &Guest| {
        it.boards
            .iter()
            .filter(|board| usable.contains(board))
            .count()
            < 2
    };
    owner.allow_reboots_if(|it| is_small || is_stuck(it) || it.is_container);
    let (before, off) = (Facts::read(), owner.boards_off());
    let is_finished = owner.request(line, off.is_empty())?;
    // It cannot finish while a board is off, but has to upgrade the others.
    if line.ends_with("--all") && owner.is_calm() {
        let after = Facts::read();
        let is_left = |it: &&usize| !off.contains(it) && after.tenures[*it] == before.tenures[*it];
        let left = Vec::from_iter(before.boards.iter().filter(is_left));
        Rule::PossibleRequestsWork.ensure(left.is_empty(), || {
            format!("the boards {left:?} were not upgraded")
        })?;
    }
    Ok(is_finished)
}

pub fn upgrade(owner: &mut Owner) -> Outcome {
    if !restart_all(owner, "upgrade --all")? {
        // An upgrade that has stopped halfway leaves the boards with different packages.
        super::events::end_faults(owner);
    }
    Ok(())
}

pub fn renew_key(owner: &mut Owner) -> Outcome {
    if !owner.request("key renew", true)? {
        return Ok(());
    }
    if !restart_all(owner, "upgrade")? {
        finish_later(owner, "upgrade")?;
    }
    if !owner.request("key done", owner.faults.is_empty())? {
        finish_later(owner, "upgrade")?;
        finish_later(owner, "key done")?;
    }
    Ok(())
}

pub fn shut_down(owner: &mut Owner) -> Outcome {
    let boards = rack::with(|it| it.boards_on());
    owner.allow_all_reboots();
    // `Owner::request` would read the cluster state of boards that are off.
    let (outcome, mishap) = owner
        .terminal
        .run_with("shutdown --force-after 2", owner.step.mishap.take());
    owner.count_pairs(mishap);
    rack::sleep(Duration::from_secs(10));
    if let Some(answer) = outcome.ok().filter(|_| mishap.is_none()) {
        let is_named = |board: &usize| list(&answer["absent"]).any(|it| it == BOARD_NAMES[*board]);
        let is_told = rack::with(|it| it.boards_on()).iter().all(is_named);
        Rule::RequestsKeepTheirWord
            .ensure(is_told, || "a board is still on, unannounced".into())?;
    }
    owner.terminal.record("the power is switched off and on");
    rack::with(|rack| boards.iter().for_each(|it| rack.boards.turn_on(*it)));
    rack::sleep(Duration::from_secs(5));
    Ok(())
}

pub fn push_configuration(owner: &mut Owner) -> Outcome {
    owner.request("config push", true).map(drop)
}
