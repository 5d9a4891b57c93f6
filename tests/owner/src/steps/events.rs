//! What happens to a cluster between its owner's requests.

use std::fs;
use std::path::Path;
use std::time::Duration;

use test_boards::FakeDisk;

use super::guests::delete_with_volumes;
use crate::coverage::State;
use crate::facts::{Facts, Guest};
use crate::folder::{self, REPLACE_AFTER_S};
use crate::oracle::Rule;
use crate::owner::{Fault, FaultKind, IO_TIMEOUT, Outcome, Owner, Stop, require};
use crate::rack::{self, BOARD_NAMES, OUTAGE};

/// How long the boards may take to rebuild a copy once it is due.
const REBUILD: Duration = Duration::from_secs(40);
/// How long the owner waits for boards to boot, before typing anything.
const BOOT: Duration = Duration::from_secs(5);
const MAX_FAULTS: usize = 2;
/// A board that returns is in sync again after about so many log entries.
const MAX_RECOVERY_ENTRIES: u64 = 8;
const HICCUP_SECONDS: [u64; 5] = [1, 3, 3, 12, 50];

#[derive(Clone, Copy, Debug)]
enum Hiccup {
    /// It empties the disk's cache, and so does an absence.
    Reset,
    Stall,
    Absence,
}

/// Waits until the cluster is well, and chooses one of at least `min_boards` boards.
fn pick_victim(owner: &mut Owner, min_boards: usize) -> Outcome<usize> {
    let boards = Facts::read().boards;
    require(owner.faults.is_empty() && boards.len() >= min_boards)?;
    if !owner.is_settled {
        owner.settle()?;
    }
    owner.pick(boards)
}

/// The guests of a board that goes away reboot, and so does one that has just been handed over to it. So may all
/// others, if it has the only vote.
fn allow_reboots_without(owner: &mut Owner, board: usize) {
    let is_only_voter = Facts::read().voters == [board];
    owner.allow_reboots_if(|it| is_only_voter || [it.owner, it.destination].contains(&Some(board)));
}

/// Begins a fault on a board that has none. The cluster may have another, or be busy with the last one.
fn begin_fault(owner: &mut Owner, kind: FaultKind) -> Outcome {
    require(owner.faults.len() < MAX_FAULTS)?;
    let boards_on = Facts::read().boards.len() - owner.boards_off().len();
    require(kind == FaultKind::Full || boards_on > 1)?;
    let board = owner.pick(owner.usable_boards())?;
    let name = BOARD_NAMES[board];
    if kind == FaultKind::Full {
        owner.allow_reboots_if(|it| it.boards.contains(&board));
        owner
            .terminal
            .record(format!("the pool of {name} is filled"));
        rack::with(|it| it.boards.fill(board, 1));
    } else {
        allow_reboots_without(owner, board);
        owner.terminal.record(format!("{name} is switched off"));
        rack::with(|it| it.boards.turn_off(board));
    }
    let is_untimely = !owner.is_settled || !owner.faults.is_empty();
    owner.faults.push(Fault {
        board,
        kind,
        is_untimely,
    });
    Ok(())
}

pub fn switch_off(owner: &mut Owner) -> Outcome {
    begin_fault(owner, FaultKind::Off)
}

/// Leaves a board off for longer than `replace_after`. The others have to rebuild the copies that they have space for.
pub fn leave_off(owner: &mut Owner) -> Outcome {
    let before = Facts::read();
    begin_fault(owner, FaultKind::OffForLong)?;
    owner.terminal.record("a minute passes");
    rack::sleep(Duration::from_secs(REPLACE_AFTER_S.into()) + REBUILD);
    if owner.faults.iter().any(|it| it.is_untimely) {
        return Ok(());
    }
    // An old card may have brought back a deleted namesake, which only the owner may remove.
    for board in owner.usable_boards() {
        while let Some(volume) = owner.volume_in_the_way(board) {
            let line = format!("volume remove {volume} --board {}", BOARD_NAMES[board]);
            if !owner.request(&line, true)? {
                break;
            }
            rack::sleep(REBUILD);
        }
    }
    let has_quorum = Facts::read().has_quorum();
    for guest in Facts::read().guests {
        // A second copy that was only a pending change cannot be made without the first.
        let had_copies = before.guest(&guest.name).is_some_and(|it| it.copies() > 1);
        let is_due = guest.replace_after_s == Some(REPLACE_AFTER_S)
            && had_copies
            && guest.copies() < before.boards.len();
        let holders = owner.oracle.holders(&guest).len();
        Rule::LostCopiesAreRebuilt.ensure(!is_due || holders >= guest.copies(), || {
            format!("{} has {holders} of {} copies", guest.name, guest.copies())
        })?;
        if guest.is_wanted && holders > 0 && has_quorum {
            let has_answered = owner.oracle.exercise(&guest, IO_TIMEOUT)?;
            Rule::GuestsOutliveTheirBoard.ensure(has_answered, || {
                format!("{} has a current copy, but does not run", guest.name)
            })?;
        }
    }
    Ok(())
}

pub fn fill_pool(owner: &mut Owner) -> Outcome {
    begin_fault(owner, FaultKind::Full)
}

pub fn recover(owner: &mut Owner) -> Outcome {
    let fault = owner.pick(owner.faults.clone())?;
    end_fault(owner, fault);
    Ok(())
}

/// Ends a fault, and strikes again while the boards are dealing with that.
pub fn relapse(owner: &mut Owner) -> Outcome {
    recover(owner)?;
    let entries = owner.dice.u64(1..=MAX_RECOVERY_ENTRIES);
    let delay = Duration::from_millis(owner.dice.u64(..100));
    rack::with(|rack| {
        let end = rack.boards.state(|it| it.index.0) + entries;
        rack.boards
            .wait(BOOT, |it| it.state(|state| state.index.0 >= end));
        rack.boards.sleep(delay);
    });
    match owner.pick([switch_off, switch_off, fill_pool, cut_network, cut_power])?(owner) {
        Err(Stop::Inapplicable) => cut_power(owner),
        outcome => outcome,
    }
}

pub fn end_faults(owner: &mut Owner) {
    for fault in owner.faults.clone() {
        end_fault(owner, fault);
    }
}

/// Switches the board on again, or frees its pool.
fn end_fault(owner: &mut Owner, fault: Fault) {
    let (board, name) = (fault.board, BOARD_NAMES[fault.board]);
    if fault.kind == FaultKind::Full {
        owner
            .terminal
            .record(format!("the pool of {name} is freed"));
        rack::with(|it| it.boards.delete(board, "ballast"));
    } else {
        allow_reboots_without(owner, board);
        owner.terminal.record(format!("{name} is switched on"));
        rack::with(|it| it.boards.turn_on(board));
    }
    owner.faults.retain(|it| *it != fault);
    // The copies on that board may be behind those on a board that is still off.
    owner.faults.iter_mut().for_each(|it| it.is_untimely = true);
    owner.is_settled = false;
}

/// Gives a board another card, and gives up the guests whose only copy was on the former one.
fn swap_card(owner: &mut Owner, board: usize, card: FakeDisk, state: State) -> Outcome {
    let facts = Facts::read();
    allow_reboots_without(owner, board);
    for volume in owner.oracle.kept_volumes(&facts) {
        if owner.oracle.holders_of(&facts, &volume) == [board] {
            owner.oracle.give_up(&volume);
        }
    }
    owner.terminal.record(format!(
        "{} gets another card: {state:?}",
        BOARD_NAMES[board]
    ));
    rack::with(|rack| {
        rack.boards.replace_disk(board, card);
        rack.boards.turn_on(board);
    });
    rack::sleep(BOOT);
    owner.is_settled = false;
    for guest in facts.guests.iter().filter(|it| it.boards == [board]) {
        // On a blank card it must not run at all. Nothing can tell that an old card is old.
        if state == State::BlankCard {
            owner.oracle.exercise(guest, BOOT)?;
        }
        delete_with_volumes(owner, guest)?;
    }
    owner.step.leaves = Some(state);
    Ok(())
}

pub fn replace_card(owner: &mut Owner) -> Outcome {
    // With fewer boards, the card may have the only journal.
    let board = pick_victim(owner, 3)?;
    swap_card(owner, board, rack::blank_card(), State::BlankCard)
}

pub fn copy_cards(owner: &mut Owner) -> Outcome {
    pick_victim(owner, 3)?;
    owner.terminal.record("images are made of all cards");
    for board in Facts::read().boards {
        owner
            .old_cards
            .insert(board, rack::with(|it| it.boards.disk(board).image()));
    }
    Ok(())
}

pub fn restore_card(owner: &mut Owner) -> Outcome {
    let board = pick_victim(owner, 3)?;
    require(owner.old_cards.contains_key(&board))?;
    let card = owner.old_cards[&board].image();
    owner.restored_cards.insert(board);
    swap_card(owner, board, card, State::OldCard)
}

/// Resets, stalls or unplugs the disks of any boards while the guests write. That must only delay them.
pub fn upset_disks(owner: &mut Owner) -> Outcome {
    if !owner.is_settled {
        owner.settle()?;
    }
    require(owner.is_calm())?;
    let mut boards = owner.usable_boards();
    let first = owner.pick(boards.clone())?;
    boards.retain(|it| *it == first || owner.dice.u8(..3) == 0);
    let hiccup = owner.pick([Hiccup::Reset, Hiccup::Stall, Hiccup::Absence])?;
    let length = Duration::from_secs(owner.pick(HICCUP_SECONDS)?);
    let names = Vec::from_iter(boards.iter().map(|it| BOARD_NAMES[*it]));
    owner
        .terminal
        .record(format!("the disks of {names:?}: {hiccup:?}, {length:?}"));
    let set = |is_on: bool| {
        for board in &boards {
            let disk = rack::with(|it| it.boards.disk(*board).clone());
            match hiccup {
                Hiccup::Reset if is_on => disk.state().reset = Some(true),
                Hiccup::Reset => {}
                Hiccup::Stall => disk.state().is_hung = is_on,
                Hiccup::Absence => disk.state().is_gone = is_on,
            }
        }
    };
    let mut guests = Facts::read().guests;
    guests.retain(|it| owner.can_carry(it));
    owner.oracle.write_during(&guests, || {
        set(true);
        rack::sleep(length);
        set(false);
    })?;
    owner.is_settled = false;
    owner.step.leaves = Some(State::DiskDropout);
    Ok(())
}

/// Restarts the switch, or replugs one board's cable.
pub fn disturb_network(owner: &mut Owner) -> Outcome {
    if owner.dice.bool() {
        return cut_network(owner);
    }
    let facts = Facts::read();
    let board = owner.pick(facts.boards)?;
    // Only a guest that another board can take over has a reason to reboot.
    let is_cut_off = |it: &Guest| facts.voters == [board] || it.owner == Some(board);
    owner
        .allow_reboots_if(|it| it.boards.len() > 1 && (is_cut_off(it) || it.destination.is_some()));
    owner
        .terminal
        .record(format!("the cable of {} is replugged", BOARD_NAMES[board]));
    rack::with(|it| it.boards.cut_cable(board, OUTAGE));
    rack::sleep(OUTAGE);
    owner.step.leaves = Some(State::Outage);
    Ok(())
}

fn cut_network(owner: &mut Owner) -> Outcome {
    owner.terminal.record("the switch restarts");
    rack::with(|it| it.boards.cut_network(OUTAGE));
    rack::sleep(OUTAGE);
    owner.step.leaves = Some(State::Outage);
    Ok(())
}

pub fn cut_power(owner: &mut Owner) -> Outcome {
    owner.allow_all_reboots();
    owner.terminal.record("the power is cut");
    rack::with(|rack| {
        let index = rack.boards.state(|it| it.index);
        rack.cut_power();
        rack.boards.sleep(BOOT);
        // Until there is a leader, the boards show an earlier cluster state. Without a quorum that does not end.
        rack.boards
            .wait(BOOT, |it| it.state(|state| state.index >= index));
    });
    owner.step.leaves = Some(State::PowerCut);
    Ok(())
}

pub fn lose_folder(owner: &mut Owner) -> Outcome {
    let board = pick_victim(owner, 1)?;
    owner
        .terminal
        .record("the folder is lost, except for its keys");
    let (cluster, before) = (folder::cluster_name(), Facts::read());
    // A kernel comes back only if a guest has used it. `upgrade` and `board add` also store unapplied edits.
    let has_unapplied_table = folder::has("group", "pool") && before.groups.is_empty()
        || (folder::guest_names().iter()).any(|it| before.guest(it).is_none());
    owner.folder.lose();
    let line = format!("config pull {cluster} --from 10.7.0.{}", board + 1);
    owner.request(&line, !has_unapplied_table)?;
    let has_kernel_guest = before.guests.iter().any(|it| !it.is_container);
    for (kernel, is_used) in [
        ("disks", has_kernel_guest),
        ("idle", !before.groups.is_empty()),
    ] {
        let is_lost = |text: String| {
            is_used
                && text.contains(&format!("kernel = \"{kernel}\""))
                && !Path::new(kernel).exists()
        };
        let is_pulled = fs::read_to_string(folder::CONFIGURATION).is_ok_and(|it| !is_lost(it));
        Rule::RequestsKeepTheirWord.ensure(is_pulled, || {
            format!("`hearth {line}` has not brought back the configuration with {kernel}")
        })?;
    }
    folder::write_downloads();
    let facts = Facts::read();
    for name in folder::guest_names()
        .iter()
        .filter(|it| facts.guest(it).is_none())
    {
        folder::remove("guest", name);
    }
    owner.step.leaves = Some(State::LostFolder);
    Ok(())
}
