//! Requests about copies, volumes, snapshots, saved guests and backups.

use toml_edit::{Table, value};

use super::guests::{
    MAX_GUESTS, change_by_file, delete_with, expect_progress, expect_shutdown, free_name,
};
use crate::facts::{Facts, Guest};
use crate::folder;
use crate::oracle::{Contents, IMAGE_STAMP, Rule, sector_with, stamp_on};
use crate::owner::{Outcome, Owner, require};
use crate::rack::{self, BOARD_NAMES};

/// The names under which [`Owner::kept`] has a guest's newest backup and its saved file. No snapshot can have them.
const BACKUP: &str = "(backup)";
const SAVED: &str = "(saved)";

/// Another number of copies that the cluster has the boards for.
fn other_copies(owner: &mut Owner, guest: &Guest) -> Outcome<usize> {
    let all = 1..=Facts::read().boards.len().min(3);
    owner.pick(all.filter(|it| *it != guest.copies()))
}

fn can_have_copies(owner: &Owner, guest: &Guest, copies: usize) -> bool {
    owner.can_carry(guest) && copies <= owner.usable_boards().len() && !guest.has_pending_changes
}

/// Gives the file the number of copies that a guest has, as `hearth volume copies` advises.
pub fn note_copies(name: &str) {
    if let Some(guest) = Facts::read()
        .guest(name)
        .filter(|it| !it.has_pending_changes)
    {
        folder::edit_guest(name, |table| folder::set_copies(table, guest.copies()));
    }
}

pub fn set_copies(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    let (name, copies) = (&guest.name, other_copies(owner, &guest)?);
    let line = format!(
        "volume copies {} {copies} --timeout 60",
        guest.first_volume()
    );
    if owner.request(&line, can_have_copies(owner, &guest, copies))? {
        owner.expect(name, "has that many copies", |it| it.copies() == copies)?;
    }
    note_copies(name);
    owner.apply(false, false).map(drop)
}

pub fn set_copies_by_file(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| folder::has("guest", &it.name))?;
    let (name, copies) = (&guest.name, other_copies(owner, &guest)?);
    let edit = |table: &mut Table| folder::set_copies(table, copies);
    let is_possible = copies > 1 && can_have_copies(owner, &guest, copies);
    if !change_by_file(
        owner,
        &guest,
        &format!("copies = {copies}"),
        edit,
        is_possible,
    )? {
        note_copies(name);
        return Ok(());
    }
    owner.expect(name, "has or gets that many copies", |it| {
        it.has_pending_changes || it.copies() == copies
    })
}

pub fn move_copy(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| it.copies() > 1)?;
    let has_spare = owner
        .usable_boards()
        .iter()
        .any(|it| !guest.boards.contains(it));
    let mut line = format!("volume move {} --timeout 60", guest.name);
    // Unless a copy is clearly the least valuable, the command asks which one to drop.
    if guest.owner.is_none() && owner.faults.is_empty() {
        line += &format!(" --from {}", BOARD_NAMES[owner.pick(guest.boards.clone())?]);
    }
    // The boards may give the spare board the copy of one that is off, even while the command looks at them.
    let is_vacant = owner
        .boards_off()
        .iter()
        .any(|it| guest.boards.contains(it));
    let is_possible = has_spare && owner.can_carry(&guest);
    if owner.request(&line, is_possible && !is_vacant)? && owner.is_calm() {
        owner.expect(&guest.name, "has a copy on another board", |it| {
            it.boards != guest.boards
        })?;
    } else if is_possible && owner.is_calm() {
        owner.expect(&guest.name, "is refused only if its copy has moved", |it| {
            it.boards != guest.boards
        })?;
    }
    Ok(())
}

pub fn force(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| it.copies() > 1)?;
    let holders = owner.oracle.holders(&guest);
    let board = BOARD_NAMES[owner.pick(holders)?];
    let line = format!("volume force {} --board {board}", guest.name);
    owner
        .request(&line, !guest.is_wanted && owner.can_carry(&guest))
        .map(drop)
}

fn size_on(board: usize, volume: &str) -> Option<usize> {
    rack::with(|it| it.boards.size(board, volume))
}

/// A guest whose first volume can grow, and its next size in MiB.
fn pick_growth(owner: &mut Owner, suits: fn(&Guest) -> bool) -> Outcome<(Guest, usize)> {
    let guest = owner.pick_guest(|it| !it.is_container && suits(it))?;
    let holders = owner.oracle.holders(&guest);
    let sizes = holders
        .iter()
        .filter_map(|it| size_on(*it, guest.first_volume()));
    let mib = sizes.max().map_or(2, |bytes| bytes >> 20) + 1;
    Ok((guest, mib))
}

fn expect_size(owner: &Owner, guest: &Guest, mib: usize) -> Outcome {
    owner.expect(&guest.name, "has grown", |it| {
        let has_grown = |board: &usize| size_on(*board, it.first_volume()) == Some(mib << 20);
        let holders = owner.oracle.holders(it);
        // A board that is off grows its copy when it returns, which the check of whole volumes sees.
        let is_ordered = holders.is_empty() && it.volumes[0].ordered_mib == mib;
        owner.step.is_disturbed || is_ordered || holders.iter().any(has_grown)
    })
}

pub fn grow(owner: &mut Owner) -> Outcome {
    let (guest, mib) = pick_growth(owner, |_| true)?;
    let line = format!("volume grow {} --size {mib}M", guest.first_volume());
    match owner.request(&line, owner.can_carry(&guest))? {
        true => expect_size(owner, &guest, mib),
        false => Ok(()),
    }
}

pub fn grow_by_file(owner: &mut Owner) -> Outcome {
    let (guest, mib) = pick_growth(owner, |it| folder::has("guest", &it.name))?;
    let edit = |table: &mut Table| folder::volume_tables(table)[0]["size"] = value(mib as i64);
    match change_by_file(owner, &guest, &format!("size = {mib}"), edit, true)? {
        true if owner.can_carry(&guest) => expect_size(owner, &guest, mib),
        _ => Ok(()),
    }
}

pub fn check(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| !it.is_container)?;
    let line = format!("volume check {} --timeout 60", guest.first_volume());
    let has_all_to_compare = owner.is_spared(&guest) || owner.oracle.holders(&guest).len() > 1;
    owner
        .request(&line, owner.can_carry(&guest) && has_all_to_compare)
        .map(drop)
}

pub fn export(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| !it.is_container)?;
    let volume = guest.first_volume();
    let line = format!("volume export {volume} out.img --force");
    if owner.request(&line, !guest.is_wanted && owner.can_carry(&guest))? {
        expect_export(owner, &guest)?;
    }
    Ok(())
}

/// Checks that `out.img` has the present contents of a guest's first volume.
fn expect_export(owner: &Owner, guest: &Guest) -> Outcome {
    let image = std::fs::read("out.img").expect("the file was written");
    let volume = guest.first_volume();
    Ok(owner
        .oracle
        .check_image(&format!("the export of {volume}"), volume, &image)?)
}

/// Takes a volume that no guest has through its life.
pub fn use_spare_volume(owner: &mut Owner) -> Outcome {
    let name = owner.new_name("spare");
    let board = owner.usable_boards();
    let board = BOARD_NAMES[owner.pick(board)?];
    for line in [
        format!("volume create {name} --size 2M --board {board}"),
        format!("volume import {name} seed.img --board {board}"),
        format!("volume snapshot {name} {name}-copy --board {board}"),
        format!("volume remove {name} --board {board}"),
        format!("volume remove {name}-copy --board {board}"),
    ] {
        owner.request(&line, true)?;
    }
    Ok(())
}

/// Names a volume that has come from elsewhere, which no guest may get unasked. Then adopts and removes it.
pub fn adopt_foreign_volume(owner: &mut Owner) -> Outcome {
    let guest = owner.new_name("stray");
    let name = format!("{guest}-data");
    let board = owner.usable_boards();
    let board = owner.pick(board)?;
    let holder = BOARD_NAMES[board];
    owner
        .terminal
        .record(format!("{holder} gets {name} from elsewhere"));
    rack::with(|it| it.boards.put(board, &name, &sector_with(IMAGE_STAMP), 1));
    let table = folder::guest_table(&guest, folder::Source::Empty, 1, false);
    folder::write("guest.toml", &table);
    let refusal = owner.terminal.run("guest create guest.toml").err();
    Rule::ForeignVolumesAreLeftAlone
        .ensure(refusal.is_some(), || format!("{guest} has got {name}"))?;
    let mut advice = refusal.iter().flat_map(|it| &it.advice);
    let is_named = advice.any(|it| it.subject.as_ref() == Some(&name));
    Rule::AdviceLeadsSomewhere.ensure(is_named || !owner.is_calm(), || {
        format!("{guest} is refused without advice about {name}: {refusal:?}")
    })?;
    owner.request(&format!("volume adopt {name}"), true)?;
    Rule::ForeignVolumesAreLeftAlone.ensure(stamp_on(board, &name) == Some(IMAGE_STAMP), || {
        format!("{name} has changed on {holder}")
    })?;
    owner
        .request(&format!("volume remove {name}"), true)
        .map(drop)
}

/// Deletes a guest without its volumes, and exports the first one.
pub fn use_kept_volume(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| !it.is_container)?;
    let (volume, is_possible) = (guest.first_volume(), owner.can_carry(&guest));
    if !delete_with(owner, &guest, "")? {
        return Ok(());
    }
    let line = format!("volume export {volume} out.img --force");
    if owner.request(&line, is_possible)? {
        expect_export(owner, &guest)?;
    }
    if owner.oracle.has_trail(volume) {
        free_name(owner, &guest);
    }
    Ok(())
}

pub fn add_template(owner: &mut Owner) -> Outcome {
    owner.has_template |=
        owner.request("image add base seed.img", !owner.usable_boards().is_empty())?;
    Ok(())
}

pub fn delete_template(owner: &mut Owner) -> Outcome {
    let name = owner.new_name("template");
    for line in [
        format!("image add {name} seed.img"),
        format!("image delete {name}"),
    ] {
        owner.request(&line, !owner.usable_boards().is_empty())?;
    }
    Ok(())
}

/// Runs a command that keeps a guest's present contents under `name`.
fn keep(owner: &mut Owner, guest: &Guest, name: &str, line: &str, is_possible: bool) -> Outcome {
    let key = (guest.mac, name.to_owned());
    // After a failure it is unknown whether the earlier one is still the newest.
    owner.kept.remove(&key);
    if owner.request(line, is_possible)? {
        owner.kept.insert(key, owner.oracle.contents_of(guest));
    }
    Ok(())
}

/// Chooses something that was kept, of a guest that has the same volumes as then.
fn pick_kept(owner: &mut Owner, suits: fn(&str) -> bool) -> Outcome<(Guest, String, Contents)> {
    let kept = owner.kept.clone();
    let of = |guest: &Guest| {
        let volumes =
            std::collections::BTreeSet::from_iter(guest.volumes.iter().map(|it| &it.name));
        let all = kept
            .iter()
            .filter(|((mac, name), _)| *mac == guest.mac && suits(name));
        Vec::from_iter(all.filter(|it| it.1.keys().eq(volumes.iter().copied())))
    };
    let guest = owner.pick_guest(|it| !of(it).is_empty())?;
    let ((_, name), contents) = owner.pick(of(&guest))?;
    Ok((guest, name.clone(), contents.clone()))
}

/// Runs a command that returns a guest to earlier `contents`, and returns whether it has succeeded.
pub fn go_back(
    owner: &mut Owner,
    guest: &Guest,
    contents: &Contents,
    line: &str,
    is_possible: bool,
) -> Outcome<bool> {
    owner.allow_reboot(guest);
    owner.oracle.allow(contents);
    let has_gone_back = owner.request(line, is_possible && !guest.has_pending_changes)?;
    if has_gone_back {
        owner.oracle.expect(contents);
        expect_shutdown(owner, guest, false)?;
    }
    Ok(has_gone_back)
}

fn is_snapshot(name: &str) -> bool {
    ![BACKUP, SAVED].contains(&name)
}

pub fn snapshot(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    let name = owner.new_name("snapshot");
    let line = format!("guest snapshot {} {name}", guest.name);
    keep(owner, &guest, &name, &line, owner.can_carry(&guest))
}

pub fn delete_snapshot(owner: &mut Owner) -> Outcome {
    let (guest, name, _) = pick_kept(owner, is_snapshot)?;
    let line = format!("guest snapshot {} {name} --delete", guest.name);
    owner.kept.remove(&(guest.mac, name));
    owner.request(&line, owner.can_carry(&guest)).map(drop)
}

pub fn roll_back(owner: &mut Owner) -> Outcome {
    let (guest, name, contents) = pick_kept(owner, is_snapshot)?;
    let line = format!("guest rollback {} {name}", guest.name);
    go_back(owner, &guest, &contents, &line, owner.can_carry(&guest)).map(drop)
}

fn saved_file(guest: &Guest) -> String {
    let digits = guest.mac.map(|it| format!("{it:02x}"));
    // Outside the folder, which may get lost.
    format!("../{}.hearth", digits.concat())
}

pub fn save(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| !it.is_container)?;
    let line = format!(
        "guest save {} --to {} --force",
        guest.name,
        saved_file(&guest)
    );
    keep(
        owner,
        &guest,
        SAVED,
        &line,
        guest.owner.is_some() && owner.can_carry(&guest),
    )
}

pub fn restore_saved(owner: &mut Owner) -> Outcome {
    let (guest, _, contents) = pick_kept(owner, |it| it == SAVED)?;
    let line = format!(
        "guest restore {} --from {} --force",
        guest.name,
        saved_file(&guest)
    );
    // Its memory or its devices may have changed since.
    go_back(owner, &guest, &contents, &line, false).map(drop)
}

pub fn back_up(owner: &mut Owner) -> Outcome {
    require(owner.has_backups)?;
    let guest = owner.pick_guest(|_| true)?;
    let line = format!("backup run {}", guest.name);
    keep(owner, &guest, BACKUP, &line, owner.can_carry(&guest))
}

pub fn restore_backup(owner: &mut Owner) -> Outcome {
    let (guest, _, contents) = pick_kept(owner, |it| it == BACKUP)?;
    let line = format!("backup restore {}", guest.name);
    go_back(owner, &guest, &contents, &line, owner.can_carry(&guest)).map(drop)
}

/// Restores a backup as a further guest. That has the original's secrets, so it may boot only with `--start`.
pub fn restore_copy(owner: &mut Owner) -> Outcome {
    require(Facts::read().guests.len() < MAX_GUESTS)?;
    let (original, _, contents) = pick_kept(owner, |it| it == BACKUP)?;
    // A board has memory for one.
    require(!original.is_container)?;
    let (name, starts) = (owner.new_name("copy"), owner.dice.bool());
    let option = if starts { " --start" } else { "" };
    let line = format!("backup restore {} --as {name}{option}", original.name);
    let is_possible =
        original.copies() <= owner.usable_boards().len() && !original.has_pending_changes;
    let is_restored = owner.request(&line, is_possible)?;
    if is_restored {
        owner.expect(&name, "is a guest of its own, and runs if asked to", |it| {
            it.mac != original.mac && (it.is_wanted || !starts)
        })?;
    }
    let Some(copy) = Facts::read().guest(&name).cloned() else {
        return Ok(());
    };
    owner.oracle.expect_copy(&copy, &original, &contents);
    if !starts {
        owner.is_settled = false;
        owner.settle()?;
        owner.expect(&name, "has never booted", |it| {
            !it.is_wanted && it.boots() == 0
        })?;
    } else if is_restored && is_possible && owner.is_calm() {
        expect_progress(owner, &copy)?;
    }
    Ok(())
}

pub fn prune_backups(owner: &mut Owner) -> Outcome {
    require(owner.has_backups)?;
    owner.request("backup prune", true).map(drop)
}
