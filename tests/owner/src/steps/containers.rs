//! Requests that give a container another image or init, or change its Compose projects.

use toml_edit::value;

use super::data::go_back;
use super::guests::{expect_progress, expect_shutdown, with_cached_write};
use crate::facts::{Facts, Guest};
use crate::folder::{self, APP_VERSIONS};
use crate::oracle::{Rule, stamp_on};
use crate::owner::{Outcome, Owner};
use crate::rack;

fn version_of(guest: &Guest) -> u8 {
    let digits = guest.image.as_ref().expect("a container has an image");
    let mut versions = APP_VERSIONS.into_iter();
    let found = versions.find(|it| folder::app_image(*it).digest().contains(digits));
    found.expect("the owner has no other images")
}

fn name_image(guest: &str, version: u8) {
    let archive = folder::app_archive(version);
    folder::edit_guest(guest, |it| it["container"]["image"] = value(archive));
}

pub fn update(owner: &mut Owner) -> Outcome {
    let mut guest = owner.pick_guest(|it| it.is_container)?;
    let version = owner.pick(APP_VERSIONS)?;
    if folder::is_compose(&guest.name) {
        use_project(owner, &guest)?;
        // The advice may have been to start it.
        guest = Facts::read().guest(&guest.name).cloned().unwrap_or(guest);
    }
    let line = format!(
        "guest update {} --container {}",
        guest.name,
        folder::app_archive(version)
    );
    // With the second version, the new images of a Compose guest's projects fail their trial.
    let projects_work = version == 1 || !folder::is_compose(&guest.name);
    try_image(owner, &guest, version, |owner, is_possible| {
        rack::with(|it| it.boards.init.compose.new_images_work = Some(projects_work));
        let outcome = owner.request(&line, is_possible && projects_work);
        // The fake engine does not forget a trial, as a real one does that has passed or gone back.
        rack::with(|it| it.boards.init.compose.new_images_work = None);
        outcome
    })
}

pub fn update_by_file(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| it.is_container && folder::has("guest", &it.name))?;
    let version = owner.pick(
        APP_VERSIONS
            .into_iter()
            .filter(|it| *it != version_of(&guest)),
    )?;
    let description = format!("{}: image = {}", guest.name, folder::app_archive(version));
    try_image(owner, &guest, version, |owner, is_possible| {
        owner.edit_and_apply(
            &description,
            || name_image(&guest.name, version),
            false,
            is_possible,
        )
    })
}

/// Checks what has to hold for a new image, however the `request` is made. Sometimes its container exits at once.
fn try_image(
    owner: &mut Owner,
    guest: &Guest,
    version: u8,
    request: impl FnOnce(&mut Owner, bool) -> Outcome<bool>,
) -> Outcome {
    let (name, is_new) = (&guest.name, version != version_of(guest));
    let is_broken =
        is_new && guest.is_wanted && owner.step.mishap.is_none() && owner.dice.u8(..3) == 0;
    let exits = is_broken.then(|| (folder::app_image(version).digest(), 1));
    rack::with(|it| it.boards.init.exits.extend(exits));
    owner.allow_reboot(guest);
    let is_possible = is_new && !is_broken && owner.can_carry(guest);
    let outcome = match is_new {
        true => with_cached_write(owner, guest, |it| request(it, is_possible)),
        false => request(owner, is_possible),
    };
    rack::with(|it| it.boards.init.exits.clear());
    let is_updated = outcome?;
    // An edit whose `apply` was disturbed would otherwise update the guest in some later step.
    if let Some(now) = Facts::read().guest(name).filter(|_| !is_updated) {
        name_image(name, version_of(now));
    }
    if is_broken && owner.is_calm() {
        return owner.expect(name, "is back on its old image", |it| {
            !is_updated && it.image == guest.image && it.is_wanted
        });
    }
    if is_updated {
        owner.expect(name, "has the new image, and runs if it did", |it| {
            version_of(it) == version
                && (it.is_wanted == guest.is_wanted || owner.step.is_disturbed)
        })?;
    }
    if is_updated && is_new {
        expect_way_back(owner, guest)?;
    }
    Ok(())
}

pub fn update_init(owner: &mut Owner) -> Outcome {
    let guest = owner.pick_guest(|it| it.is_container)?;
    let (name, init) = (&guest.name, owner.new_name("init"));
    owner.terminal.record("the tool gets another init");
    owner.folder.install_init(&init);
    owner.allow_reboot(&guest);
    if owner.request(
        &format!("guest update {name} --init-only"),
        owner.can_carry(&guest),
    )? {
        owner.expect(name, "has another init, and the same image", |it| {
            it.init != guest.init && it.image == guest.image
        })?;
        expect_snapshot(owner, &guest)?;
    }
    Ok(())
}

/// Checks that an update has shut `guest` down, and has kept its data on a disk.
fn expect_snapshot(owner: &Owner, guest: &Guest) -> Outcome {
    expect_shutdown(owner, guest, false)?;
    let volume = guest.first_volume();
    let (prefix, accepted) = (
        format!("{volume}@pre-update-"),
        &owner.oracle.contents_of(guest)[volume],
    );
    let has_snapshot = |board: &usize| {
        let datasets = rack::with(|it| it.boards.datasets(*board));
        let mut snapshots = datasets.iter().filter(|it| it.starts_with(&prefix));
        snapshots.any(|it| stamp_on(*board, it).is_some_and(|stamp| accepted.contains(&stamp)))
    };
    owner.expect(&guest.name, "has a snapshot from before its update", |it| {
        owner.oracle.holders(it).iter().any(has_snapshot)
    })
}

/// Checks the snapshot of an update. Sometimes the new container then writes, and the owner goes back.
fn expect_way_back(owner: &mut Owner, guest: &Guest) -> Outcome {
    expect_snapshot(owner, guest)?;
    if !owner.is_calm() || !owner.can_carry(guest) || owner.dice.bool() {
        return Ok(());
    }
    let (name, contents) = (&guest.name, owner.oracle.contents_of(guest));
    let updated = Facts::read()
        .guest(name)
        .cloned()
        .expect("it has a snapshot");
    expect_progress(owner, &updated)?;
    if go_back(
        owner,
        &updated,
        &contents,
        &format!("guest update {name} --back"),
        true,
    )? {
        owner.expect(name, "has its earlier image", |it| it.image == guest.image)?;
    }
    Ok(())
}

fn use_project(owner: &mut Owner, guest: &Guest) -> Outcome {
    let is_possible = guest.owner.is_some() && owner.can_carry(guest);
    // The rig's init knows a guest by the name with which it has booted.
    let projects = || rack::with(|it| it.boards.init.compose.projects.len());
    for (verb, has_project) in [
        ("up ./shop", true),
        ("restart shop", true),
        ("down shop", false),
    ] {
        let before = projects();
        if !owner.request(&format!("compose {} {verb}", guest.name), is_possible)? {
            break;
        }
        let now = projects();
        let has_effect = if has_project { now > 0 } else { now < before };
        Rule::RequestsKeepTheirWord
            .ensure(has_effect, || format!("`compose {verb}` had no effect"))?;
    }
    Ok(())
}
