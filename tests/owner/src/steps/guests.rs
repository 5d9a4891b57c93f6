//! Requests that create, change, start and delete guests.

use toml_edit::{Table, value};

use crate::facts::{Facts, Guest};
use crate::folder::{self, Source};
use crate::oracle::{IMAGE_STAMP, NO_STAMP, Rule, stamp_on};
use crate::owner::{IO_TIMEOUT, Outcome, Owner, START_TIMEOUT, require};
use crate::rack;

pub const MAX_GUESTS: usize = 4;
const MAX_VOLUMES: usize = 3;

fn is_in_file(guest: &Guest) -> bool {
    folder::has("guest", &guest.name)
}

/// A guest that is about to be created.
struct NewGuest {
    name: String,
    table: String,
    copies: usize,
    is_stopped: bool,
    is_possible: bool,
}

impl NewGuest {
    fn draw(owner: &mut Owner, source: Source) -> Outcome<Self> {
        let facts = Facts::read();
        require(facts.guests.len() < MAX_GUESTS)?;
        let kept = owner.oracle.kept_volumes(&facts);
        let is_kept = |name: &String| kept.contains(&format!("{name}-data"));
        // A volume that was to be kept may have gone with its board since, and an older copy may be left.
        let fits = |(name, keeps_volume): &(String, bool)| {
            !keeps_volume || is_kept(name) && source != Source::Container
        };
        let freed = owner.freed_name.take().filter(fits).map(|it| it.0);
        let name = freed.unwrap_or_else(|| owner.new_name("guest"));
        let copies = owner.pick([1, 2, 2, 2, 3])?.min(facts.boards.len());
        let is_stopped = owner.dice.u8(..3) == 0;
        let stamp = match source {
            Source::Image | Source::Template => IMAGE_STAMP,
            _ => NO_STAMP,
        };
        // The table names a kept volume, so the guest gets that. It may also get one that an old card has brought back,
        // once the advice to adopt that is followed.
        let volume = format!("{name}-data");
        let old_cards = owner.restored_cards.iter();
        let revived = Vec::from_iter(old_cards.filter_map(|it| stamp_on(*it, &volume)));
        let is_new = !is_kept(&name) && revived.is_empty();
        require(revived.is_empty() || source != Source::Container)?;
        if !is_kept(&name) {
            let stamps = revived.into_iter().chain([stamp]).collect();
            owner.oracle.expect(&[(volume, stamps)].into());
        }
        Ok(Self {
            table: folder::guest_table(&name, source, copies, is_stopped),
            is_possible: copies <= owner.usable_boards().len() && is_new,
            name,
            copies,
            is_stopped,
        })
    }

    fn with_disk(owner: &mut Owner) -> Outcome<Self> {
        // An old card may have a different template of that name, and the owner's may be out of reach.
        let boards = Facts::read().boards.into_iter();
        let found = Vec::from_iter(boards.filter_map(|it| stamp_on(it, "@base")));
        let is_owners = found.is_empty() || found.contains(&IMAGE_STAMP);
        let template = (owner.has_template && is_owners).then_some(Source::Template);
        let source = owner.pick([Source::Empty, Source::Image].into_iter().chain(template))?;
        Self::draw(owner, source)
    }

    /// Has the file list the guest if it exists, and checks it if its creation has succeeded.
    fn finish(&self, owner: &mut Owner, has_succeeded: bool) -> Outcome {
        let (name, guest) = (&self.name, Facts::read().guest(&self.name).cloned());
        match &guest {
            None => folder::remove("guest", name),
            Some(guest) if !is_in_file(guest) => {
                folder::append(&self.table);
                owner.apply(false, false)?;
            }
            Some(_) => {}
        }
        let Some(guest) = guest.filter(|_| has_succeeded) else {
            return Ok(Rule::RequestsKeepTheirWord
                .ensure(!has_succeeded, || format!("{name} is missing"))?);
        };
        owner.expect(name, "is as configured", |it| {
            it.copies() == self.copies
                && (it.is_wanted != self.is_stopped || owner.step.is_disturbed)
        })?;
        if self.is_possible && owner.is_calm() {
            let usable = owner.usable_boards();
            let can_take = |board: &usize| usable.contains(board) || has_space_again(*board);
            owner.expect(name, "has its copies on boards that can take them", |it| {
                it.boards.iter().all(can_take)
            })?;
            expect_progress(owner, &guest)?;
        }
        Ok(())
    }

    fn add_to_file(&self, owner: &mut Owner) -> Outcome {
        let (table, is_possible) = (&self.table, self.is_possible);
        let description = table.trim().replace('\n', "; ");
        let is_applied =
            owner.edit_and_apply(&description, || folder::append(table), false, is_possible)?;
        self.finish(owner, is_applied)
    }
}

/// Whether deletions have freed a twentieth of a filled pool, which is what the choice of boards asks for.
fn has_space_again(board: usize) -> bool {
    let usage = rack::with(|it| it.boards.is_on(board).then(|| it.boards.usage(board)));
    usage.is_some_and(|it| it.used + it.reserved <= it.capacity - it.capacity / 20)
}

/// Checks that a guest which should run gets to use its disks.
pub fn expect_progress(owner: &mut Owner, guest: &Guest) -> Outcome {
    let is_stuck = guest.is_wanted && !owner.oracle.exercise(guest, IO_TIMEOUT)?;
    Ok(Rule::RequestsKeepTheirWord.ensure(!is_stuck, || {
        format!("{} does not get to use its disks", guest.name)
    })?)
}

pub fn create(owner: &mut Owner) -> Outcome {
    let new = NewGuest::with_disk(owner)?;
    owner.terminal.record(format!(
        "in guest.toml: {}",
        new.table.trim().replace('\n', "; ")
    ));
    folder::write("guest.toml", &new.table);
    let is_created = owner.request("guest create guest.toml", new.is_possible)?;
    new.finish(owner, is_created)
}

pub fn create_by_file(owner: &mut Owner) -> Outcome {
    NewGuest::with_disk(owner)?.add_to_file(owner)
}

pub fn create_container(owner: &mut Owner) -> Outcome {
    // A board has memory for one.
    require(Facts::read().guests.iter().all(|it| !it.is_container))?;
    NewGuest::draw(owner, Source::Container)?.add_to_file(owner)
}

pub fn start(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    let (name, is_possible) = (&guest.name, owner.can_carry(&guest));
    if owner.request(&format!("guest start {name} {START_TIMEOUT}"), is_possible)? {
        owner.expect(name, "should run", |it| it.is_wanted)?;
    }
    Ok(())
}

/// Checks that a request which has ended `guest` has let it shut down first, or with `is_forced` has not.
pub fn expect_shutdown(owner: &Owner, guest: &Guest, is_forced: bool) -> Outcome {
    if guest.owner.is_none() || !owner.can_carry(guest) || !owner.is_calm() {
        return Ok(());
    }
    let name = &guest.name;
    if is_forced {
        return owner.expect(name, "had its plug pulled at once", |it| {
            it.asked_at <= guest.asked_at
        });
    }
    owner.expect(name, "was asked to shut down", |it| {
        it.asked_at > guest.asked_at
    })?;
    // The rig's other guests have no driver for their power button.
    owner.expect(name, "has shut down", |it| {
        !it.is_container || it.shut_down_at > guest.shut_down_at
    })
}

/// Makes a `request` that shuts `guest` down if it succeeds. A container has data in its memory, which must be kept.
pub fn with_cached_write(
    owner: &mut Owner,
    guest: &Guest,
    request: impl FnOnce(&mut Owner) -> Outcome<bool>,
) -> Outcome<bool> {
    let is_working = guest.owner.is_some() && owner.can_carry(guest) && owner.is_calm();
    let written = (guest.is_container && is_working).then(|| owner.oracle.cache_write(guest));
    let has_succeeded = request(owner)?;
    rack::with(|it| it.boards.page_cache = None);
    if let Some(written) = written.filter(|_| has_succeeded && owner.is_calm()) {
        owner.oracle.expect(&written);
    }
    Ok(has_succeeded)
}

/// Runs a command that ends a guest, which afterwards `runs` or not.
fn end(owner: &mut Owner, command: &str, options: &str, runs: bool) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    let name = &guest.name;
    let needs_running_guest = matches!(command, "shutdown" | "reboot");
    let is_possible = owner.can_carry(&guest) && (guest.owner.is_some() || !needs_running_guest);
    owner.allow_reboot(&guest);
    let line = format!("guest {command} {name} {START_TIMEOUT}{options}");
    let has_ended = match options == " --force" {
        true => owner.request(&line, is_possible)?,
        false => with_cached_write(owner, &guest, |it| it.request(&line, is_possible))?,
    };
    if has_ended {
        owner.expect(name, "is as asked", |it| {
            it.is_wanted == runs && (runs || it.owner.is_none())
        })?;
        expect_shutdown(owner, &guest, options == " --force")?;
    }
    Ok(())
}

pub fn stop(owner: &mut Owner) -> Outcome {
    let option = if owner.dice.bool() { " --force" } else { "" };
    end(owner, "stop", option, false)
}

pub fn restart(owner: &mut Owner) -> Outcome {
    let option = if owner.dice.bool() { " --force" } else { "" };
    end(owner, "restart", option, true)
}

pub fn shut_down(owner: &mut Owner) -> Outcome {
    end(owner, "shutdown", " --force-after 2", false)
}

pub fn reboot(owner: &mut Owner) -> Outcome {
    end(owner, "reboot", " --force-after 2", true)
}

pub fn delete(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    delete_with_volumes(owner, &guest)
}

/// Deletes a guest with its volumes. The next new guest may then take its name.
pub fn delete_with_volumes(owner: &mut Owner, guest: &Guest) -> Outcome {
    let is_deleted = delete_with(owner, guest, " --volumes")?;
    if is_deleted && !owner.step.is_disturbed {
        free_name(owner, guest);
    }
    Ok(())
}

/// Lets the next new guest take the name of a deleted one, and so name the same volume.
pub fn free_name(owner: &mut Owner, guest: &Guest) {
    let volume = guest.first_volume();
    if volume == format!("{}-data", guest.name) {
        owner.kept.retain(|(mac, _), _| *mac != guest.mac);
        owner.freed_name = Some((guest.name.clone(), owner.oracle.has_trail(volume)));
    }
}

/// Stops and deletes a guest, and returns whether that has succeeded.
pub fn delete_with(owner: &mut Owner, guest: &Guest, options: &str) -> Outcome<bool> {
    let (name, is_possible) = (&guest.name, owner.can_carry(guest));
    owner.allow_reboot(guest);
    owner.step.may_delete.push(guest.mac);
    let volumes = guest
        .volumes
        .iter()
        .map(|it| &it.name)
        .chain(&guest.next_volumes);
    for volume in volumes.filter(|_| options == " --volumes") {
        owner.oracle.give_up(volume);
    }
    let is_deleted = owner.request(&format!("guest stop {name} {START_TIMEOUT}"), is_possible)?
        && owner.request(&format!("guest delete {name}{options}"), is_possible)?;
    let exists = Facts::read().guest(name).is_some();
    Rule::RequestsKeepTheirWord
        .ensure(!(is_deleted && exists), || format!("{name} is not deleted"))?;
    if !exists {
        folder::remove("guest", name);
        owner.apply(false, false)?;
    }
    Ok(is_deleted)
}

pub fn delete_by_file(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(is_in_file)?;
    let (name, before) = (&guest.name, folder::configuration());
    owner.allow_reboot(&guest);
    owner.step.may_delete.push(guest.mac);
    let (edit, is_possible) = (|| folder::remove("guest", name), owner.can_carry(&guest));
    let is_applied = owner.edit_and_apply(&format!("without {name}"), edit, false, is_possible)?;
    if Facts::read().guest(name).is_some() {
        folder::set_configuration(&before);
        Rule::RequestsKeepTheirWord.ensure(!is_applied, || format!("{name} is not deleted"))?;
    } else {
        folder::remove("guest", name);
    }
    Ok(())
}

/// Runs a command whose change waits for the guest's next start, or sometimes restarts it.
fn change(owner: &mut Owner, guest: &Guest, line: &str, is_possible: bool) -> Outcome<bool> {
    let restarts = owner.dice.bool();
    if restarts {
        owner.allow_reboot(guest);
    }
    let option = if restarts { " --restart" } else { "" };
    let is_done = owner.request(
        &format!("{line}{option}"),
        is_possible && owner.can_carry(guest),
    )?;
    if is_done && restarts {
        owner.expect(&guest.name, "has no pending changes", |it| {
            !it.has_pending_changes
        })?;
    }
    Ok(is_done)
}

/// The same by an edit of the guest's table.
pub fn change_by_file(
    owner: &mut Owner,
    guest: &Guest,
    description: &str,
    edit: impl FnOnce(&mut Table),
    is_possible: bool,
) -> Outcome<bool> {
    let restarts = owner.dice.bool();
    // With --restart, `apply` also waits for the other guests that have pending changes.
    let is_possible = is_possible
        && owner.can_carry(guest)
        && (!restarts
            || Facts::read()
                .guests
                .iter()
                .all(|it| !it.has_pending_changes || owner.can_carry(it)));
    let description = format!("{}: {description}", guest.name);
    let edit = || folder::edit_guest(&guest.name, edit);
    owner.edit_and_apply(&description, edit, restarts, is_possible)
}

fn other_memory(owner: &mut Owner, guest: &Guest) -> i64 {
    2 * owner.dice.i64(0..4) + if guest.is_container { 128 } else { 16 }
}

pub fn set_memory(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    let line = format!(
        "guest set {} --memory {}",
        guest.name,
        other_memory(owner, &guest)
    );
    change(owner, &guest, &line, true).map(drop)
}

pub fn set_memory_by_file(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(is_in_file)?;
    let mib = other_memory(owner, &guest);
    let edit = |table: &mut Table| table["memory"] = value(mib);
    change_by_file(owner, &guest, &format!("memory = {mib}"), edit, true).map(drop)
}

fn can_get_disk(guest: &Guest) -> bool {
    !guest.is_container
        && guest.volumes.len() + usize::from(guest.has_pending_changes) < MAX_VOLUMES
}

pub fn add_disk(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(can_get_disk)?;
    // The name of a disk that was removed is the first choice, since its volume is kept.
    let kept = owner.oracle.kept_volumes(&Facts::read());
    let prefix = format!("{}-", guest.name);
    let is_unused = |volume: &&String| guest.next_volumes.iter().all(|it| !it.starts_with(*volume));
    let former = kept
        .iter()
        .filter(is_unused)
        .find_map(|it| it.strip_prefix(&prefix));
    let name = former
        .filter(|it| it.starts_with("disk"))
        .map_or_else(|| owner.new_name("disk"), String::from);
    owner.oracle.forget_deleted(&format!("{prefix}{name}-2"));
    let line = format!("guest disk add {} {name} --size 2M", guest.name);
    change(owner, &guest, &line, !guest.has_pending_changes).map(drop)
}

pub fn add_disk_by_file(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| can_get_disk(it) && is_in_file(it))?;
    let (facts, file) = (Facts::read(), folder::configuration());
    let is_free = |it: &String| owner.oracle.has_trail(it) && !file.contains(&format!("\"{it}\""));
    let kept = owner.oracle.kept_volumes(&facts).into_iter().find(is_free);
    let is_possible = kept.is_none() && !guest.has_pending_changes;
    owner
        .freed_name
        .take_if(|it| kept == Some(format!("{}-data", it.0)));
    let volume = kept.unwrap_or_else(|| owner.new_name("volume"));
    let edit = |table: &mut Table| {
        let disks = table["disk"]
            .as_array_of_tables_mut()
            .expect("it has disks");
        let mut disk = Table::new();
        disk["volume"] = value(&volume);
        disk["size"] = value(2);
        if let Some(copies) = disks.get(0).and_then(|it| it.get("copies")) {
            disk["copies"] = copies.clone();
        }
        disks.push(disk);
    };
    let description = format!("a disk with {volume}");
    change_by_file(owner, &guest, &description, edit, is_possible).map(drop)
}

pub fn remove_disk(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| it.volumes.len() > 1)?;
    let line = format!("guest disk remove {} {}", guest.name, guest.volumes[1].name);
    change(owner, &guest, &line, !guest.has_pending_changes).map(drop)
}

pub fn add_nic(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| it.nics == 1)?;
    change(
        owner,
        &guest,
        &format!("guest nic add {}", guest.name),
        false,
    )
    .map(drop)
}

pub fn remove_nic(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| it.nics > 1)?;
    let line = format!("guest nic remove {} 2", guest.name);
    change(owner, &guest, &line, !guest.has_pending_changes).map(drop)
}

pub fn revert(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    if owner.request(
        &format!("guest revert {}", guest.name),
        guest.has_pending_changes,
    )? {
        owner.expect(&guest.name, "has no pending changes", |it| {
            !it.has_pending_changes
        })?;
    }
    Ok(())
}

pub fn rename(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    let name = owner
        .former_names
        .pop()
        .unwrap_or_else(|| owner.new_name("renamed"));
    if owner.request(&format!("guest rename {} {name}", guest.name), true)? {
        owner.expect(&name, "is the same guest", |it| it.mac == guest.mac)?;
        owner.former_names.push(guest.name);
    }
    Ok(())
}

pub fn clone(owner: &mut Owner) -> Outcome {
    require(Facts::read().guests.len() < MAX_GUESTS)?;
    let original = owner.pick_guest(|it| !it.is_container)?;
    let name = owner.new_name("clone");
    let option = if owner.dice.bool() { " --stopped" } else { "" };
    let is_possible =
        owner.can_carry(&original) && original.copies() <= owner.usable_boards().len();
    let is_cloned = owner.request(
        &format!("guest clone {} {name}{option}", original.name),
        is_possible,
    )?;
    // A power cut starts the original again, with its pending changes.
    let restarted = Facts::read().guest(&original.name).cloned();
    let restarted = restarted.expect("a clone leaves its original alone");
    if is_cloned {
        owner.expect(&name, "has as many copies as its original", |it| {
            [original.copies(), restarted.copies()].contains(&it.copies())
        })?;
    }
    if let Some(clone) = Facts::read().guest(&name) {
        let contents = owner.oracle.contents_of(&original);
        owner.oracle.expect_copy(clone, &original, &contents);
        if is_cloned && is_possible && owner.is_calm() {
            expect_progress(owner, clone)?;
        }
    }
    Ok(())
}

pub fn migrate(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    // A board may lack the memory for a container.
    let usable = owner.usable_boards();
    let is_other =
        |it: &usize| guest.owner != Some(*it) && (guest.copies() == 1 || guest.boards.contains(it));
    let is_possible = owner.can_carry(&guest)
        && usable.iter().any(is_other)
        && guest.owner.is_some()
        && !guest.is_container
        && !guest.has_pending_changes;
    let is_moved = owner.request(&format!("migrate {} --timeout 60", guest.name), is_possible)?;
    if is_moved && owner.is_calm() {
        owner.expect(&guest.name, "has moved", |it| it.owner != guest.owner)?;
    }
    Ok(())
}

pub fn protect(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| !it.is_container)?;
    // Checkpoints cost the simulator much time, so the protection does not last.
    for option in ["--on --timeout 20", "--off"] {
        owner.request(&format!("protect {} {option}", guest.name), false)?;
    }
    Ok(())
}

pub fn scale(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|_| true)?;
    let weight = owner.dice.u16(50..200);
    owner
        .request(&format!("scale {} --weight {weight}", guest.name), true)
        .map(drop)
}
