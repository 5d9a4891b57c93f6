//! Requests about groups and services.

use crate::facts::Facts;
use crate::folder;
use crate::oracle::Rule;
use crate::owner::{Outcome, Owner, require};

pub fn add_group(owner: &mut Owner) -> Outcome {
    require(!folder::has("group", "pool"))?;
    let table =
        "\n[[group]]\nname = \"pool\"\nsize = 1\nmemory = 16\nkernel = \"idle\"\n[[group.nic]]\n";
    if owner.edit_and_apply("a group", || folder::append(table), false, true)? {
        Rule::RequestsKeepTheirWord.ensure(Facts::read().groups == ["pool"], || {
            "the group is missing".into()
        })?;
    }
    Ok(())
}

pub fn roll_group(owner: &mut Owner) -> Outcome {
    let group = owner.pick(Facts::read().groups)?;
    owner
        .request(&format!("group {group} --restart --timeout 60"), false)
        .map(drop)
}

pub fn remove_group(owner: &mut Owner) -> Outcome {
    require(folder::has("group", "pool"))?;
    if owner.edit_and_apply(
        "without the group",
        || folder::remove("group", "pool"),
        false,
        true,
    )? {
        Rule::RequestsKeepTheirWord.ensure(Facts::read().groups.is_empty(), || {
            "the group is left".into()
        })?;
    }
    Ok(())
}

pub fn create_service(owner: &mut Owner) -> Outcome {
    require(Facts::read().services.is_empty())?;
    let guest = owner.pick_guest(|_| true)?;
    owner
        .request(
            &format!("service create www 10.7.0.50:80 --to {}", guest.name),
            false,
        )
        .map(drop)
}

pub fn delete_service(owner: &mut Owner) -> Outcome {
    let service = owner.pick(Facts::read().services)?;
    owner
        .request(&format!("service delete {service}"), true)
        .map(drop)
}
