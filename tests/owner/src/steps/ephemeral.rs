//! Takes a guest with an ephemeral disk through its life. No disk may forget its writes unless the owner has said so.

use test_boards::Drive;

use super::guests::MAX_GUESTS;
use crate::facts::{Facts, Mac, Volume};
use crate::folder;
use crate::oracle::{IMAGE_STAMP, Rule};
use crate::owner::{IO_TIMEOUT, Outcome, Owner, START_TIMEOUT, require};

pub fn use_guest(owner: &mut Owner) -> Outcome {
    require(Facts::read().guests.len() < MAX_GUESTS)?;
    let name = owner.new_name("scratch");
    let is_created = match owner.dice.bool() {
        true => create_by_command(owner, &name)?,
        false => create_by_file(owner, &name)?,
    };
    let Some(mac) = Facts::read().ephemeral_guest(&name) else {
        folder::remove("guest", &name);
        return Ok(
            Rule::RequestsKeepTheirWord.ensure(!is_created, || format!("{name} is missing"))?
        );
    };
    if is_created && owner.is_calm() {
        expect_fresh_disk(owner, &name, mac)?;
        if owner.request(&format!("guest restart {name} {START_TIMEOUT}"), true)? {
            expect_fresh_disk(owner, &name, mac)?;
        }
    }
    delete(owner, &name)
}

/// Checks that a request for a writable disk with only an image is refused, and has created nothing.
fn expect_refusal(owner: &mut Owner, name: &str, line: &str, remedy: &str) -> Outcome {
    let refusal = owner.terminal.run(line).err();
    let exists = Facts::read().ephemeral_guest(name).is_some();
    Rule::FlushedWritesAreKept.ensure(refusal.is_some() && !exists, || {
        format!("{name} got a disk that forgets its writes, and nobody has asked for that")
    })?;
    let has_remedy = refusal.is_some_and(|it| it.message.contains(remedy));
    Ok(
        Rule::AdviceLeadsSomewhere.ensure(has_remedy || !owner.is_calm(), || {
            format!("the refusal of `hearth {line}` does not name {remedy}")
        })?,
    )
}

fn create_by_command(owner: &mut Owner, name: &str) -> Outcome<bool> {
    let line =
        format!("guest create --name {name} --kernel disks --memory 16 --nic --disk seed.img");
    expect_refusal(owner, name, &line, "--ephemeral")?;
    owner.request(&format!("{line} --ephemeral"), true)
}

fn create_by_file(owner: &mut Owner, name: &str) -> Outcome<bool> {
    let table = format!(
        "\n[[guest]]\nname = \"{name}\"\nkernel = \"disks\"\nmemory = 16\n[[guest.nic]]\n\
         [[guest.disk]]\nimage = \"seed.img\"\n"
    );
    let (before, description) = (folder::configuration(), table.trim().replace('\n', "; "));
    owner
        .terminal
        .record(format!("in cluster.toml: {description}"));
    folder::append(&table);
    expect_refusal(owner, name, "apply", "`ephemeral = true`")?;
    folder::set_configuration(&before);
    let edit = || folder::append(&(table + "ephemeral = true\n"));
    owner.edit_and_apply(&format!("{name}: ephemeral = true"), edit, false, true)
}

/// Checks that a guest which has just booted reads its image, and then what it has written over that.
fn expect_fresh_disk(owner: &mut Owner, name: &str, mac: Mac) -> Outcome {
    let disks = [Volume {
        ordered_mib: 0,
        name: format!("{name}-disk"),
        drive: Drive::with_mac(mac, 0),
        has_trail: false,
    }];
    owner
        .oracle
        .expect(&[(disks[0].name.clone(), [IMAGE_STAMP].into())].into());
    for _ in 0..2 {
        let has_answered = owner.oracle.exercise_disks(name, &disks, IO_TIMEOUT)?;
        Rule::RequestsKeepTheirWord.ensure(has_answered, || {
            format!("{name} does not get to use its disk")
        })?;
    }
    Ok(())
}

pub fn delete(owner: &mut Owner, name: &str) -> Outcome {
    let is_deleted = owner.request(&format!("guest stop {name} {START_TIMEOUT}"), true)?
        && owner.request(&format!("guest delete {name}"), true)?;
    let exists = Facts::read().ephemeral_guest(name).is_some();
    Rule::RequestsKeepTheirWord
        .ensure(!(is_deleted && exists), || format!("{name} is not deleted"))?;
    if !exists {
        folder::remove("guest", name);
        owner.apply(false, false)?;
    }
    Ok(())
}
