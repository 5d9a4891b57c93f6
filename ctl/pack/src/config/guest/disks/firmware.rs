//! The disks that follow the configured ones of a guest with firmware: cloud-init's seed, then the UEFI variables.

use std::ops::Range;

use cluster_proto::manifest::{Backing, Disk, DiskSize, Name, Serial};
use cluster_proto::state::types::{SEED_SERIAL, VARIABLES_MIB, VARIABLES_SERIAL};
use hearth_common::source::Problem;

use crate::config::guest::cloud::{DISK_BYTES, SEED_NAME};
use crate::config::guest::disks::names::variables_name;
use crate::config::guest::disks::new_volume::{NewVolume, VolumeOrigin};
use crate::config::guest::disks::{Owner, PlannedDisk, Volumes, volume_name};
use crate::config::guest::role::Role;
use crate::config::images::{FoundImage, Images};
use crate::config::syntax::keys::Keys;

/// What those disks are made from.
pub struct Extras<'a> {
    /// The seed's image.
    pub seed: Option<FoundImage>,
    /// The volume that the guest's table names for its variables.
    pub variables: Option<Name>,
    /// The volume that has held the variables so far.
    pub pinned_variables: Option<&'a str>,
    /// Where the guest's table is.
    pub span: Range<usize>,
}

/// The `variables` of a guest, if it has a valid one.
pub fn read_variables(keys: &mut Keys<'_, '_, '_>) -> Option<Name> {
    let text = keys.text("variables", "variables = \"web-root-efivars\"")?;
    Some(volume_name(keys, &text).ok()?.value)
}

/// Appends the seed, if there is one, and the variables, if the guest writes to any volume.
pub fn append(
    disks: &mut Vec<PlannedDisk>,
    extras: Extras<'_>,
    owner: &Owner<'_>,
    images: &mut Images,
    volumes: &mut Volumes,
) -> Result<(), Problem> {
    let problem = |message: String, help| Problem::at(extras.span.clone(), message, help);
    let mut serials = disks.iter().map(|it| it.disk.serial.as_str());
    if let Some(serial) = serials.find(|it| [SEED_SERIAL, VARIABLES_SERIAL].contains(it)) {
        return Err(problem(
            format!("the serial {serial} is reserved"),
            "give that disk another `name`",
        ));
    }
    if let Some(seed) = extras.seed {
        let too_many = || {
            problem(
                "this guest's seed is one image too many".into(),
                "use the same [guest.cloud] for several guests",
            )
        };
        disks.push(seed_disk(seed, images).ok_or_else(too_many)?);
    }
    if let Some(variables) =
        variables_disk(disks, extras.variables, extras.pinned_variables, owner.role)
    {
        if let Some((name, copies)) = variables.written_volume().zip(variables.copies())
            && !owner.claim(volumes, name, copies.into(), false)
        {
            let message =
                format!("the volume \"{name}\" is needed for this guest's UEFI variables");
            return Err(problem(
                message,
                "give the disk that has it another `volume`",
            ));
        }
        disks.push(variables);
    }
    Ok(())
}

fn seed_disk(seed: FoundImage, images: &mut Images) -> Option<PlannedDisk> {
    let backing = Backing::Ephemeral {
        image: images.insert(seed)?,
        size: DiskSize::holding(DISK_BYTES).ok()?,
        overlay: None,
    };
    Some(PlannedDisk {
        disk: Disk {
            backing,
            read_only: true,
            serial: Serial::new(SEED_SERIAL).ok()?,
        },
        path: Some(SEED_NAME.into()),
        new_volume: None,
    })
}

/// Unless they are `named`, the variables are called after the first writable volume, and stay with that one when the
/// disks are reordered.
fn variables_disk(
    disks: &[PlannedDisk],
    named: Option<Name>,
    pinned: Option<&str>,
    role: Role,
) -> Option<PlannedDisk> {
    let candidates = disks
        .iter()
        .filter_map(|it| Some((it, variables_name(it.written_volume()?.as_str())?)));
    let (model, name): (_, Name) = candidates.min_by_key(|it| Some(it.1.as_str()) != pinned)?;
    let name = named.unwrap_or(name);
    let volume = name.clone();
    let backing = match model.disk.backing {
        Backing::Replicated { rules, .. } => Backing::Replicated { volume, rules },
        _ => Backing::Local { volume },
    };
    Some(PlannedDisk {
        disk: Disk {
            backing,
            read_only: false,
            serial: Serial::new(VARIABLES_SERIAL).ok()?,
        },
        path: None,
        new_volume: Some(NewVolume {
            thin: role != Role::Guest,
            ..NewVolume::new(name, VolumeOrigin::Zeros, u64::from(VARIABLES_MIB) << 20)
        }),
    })
}
