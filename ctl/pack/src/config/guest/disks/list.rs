//! Reads all disks of a guest, and checks what they must have in common.

use std::collections::{BTreeMap, HashSet};

use cluster_proto::limits::REPLICAS;
use cluster_proto::manifest::{Backing, MAX_DISKS};
use hearth_common::source::Problem;
use toml::de::DeTable;

use crate::config::guest::disks::iso::{EXAMPLE_ISO, read_iso};
use crate::config::guest::disks::replica_rules::DeclaredRules;
use crate::config::guest::disks::volume_options::check_disposable;
use crate::config::guest::disks::{Owner, PlannedDisk, Volumes, read_disk};
use crate::config::guest::role::Role;
use crate::config::images::{CHECKSUM_KEYS, Images};
use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;
use crate::config::syntax::values::limit;

/// The keys that only a volume has.
const VOLUME_KEYS: [&str; 5] = [
    "volume",
    "copies",
    "min_copies",
    "replica_timeout",
    "replace_after",
];

/// The tables of a guest's disks.
pub fn disk_tables<'a, 'i>(
    keys: &mut Keys<'_, 'a, 'i>,
    role: Role,
) -> Vec<Located<&'a DeTable<'i>>> {
    let tables = keys.tables("disk", role.disk_heading());
    limit(keys, &tables, MAX_DISKS, ("a guest", "disks"));
    tables
}

/// The disks of a guest, if all are sound.
pub fn read_disks(
    tables: &[Located<&DeTable<'_>>],
    owner: &Owner<'_>,
    (images, volumes): (&mut Images, &mut Volumes),
    problems: &mut Vec<Problem>,
) -> Checked<Vec<PlannedDisk>> {
    let mut names = HashSet::new();
    let (mut disks, mut declared) = (
        BTreeMap::<_, Checked<PlannedDisk>>::new(),
        DeclaredRules::default(),
    );
    let mut ordered: Vec<_> = tables.iter().take(MAX_DISKS).enumerate().collect();
    // An ISO takes its defaults from the other disks.
    ordered.sort_by_key(|it| it.1.value.contains_key("iso"));
    for (position, table) in ordered {
        let mut keys = Keys::of(table, owner.role.disk_heading(), problems);
        if owner.role != Role::Guest && !keys.has("template") {
            for key in VOLUME_KEYS {
                keys.refuse(
                    key,
                    "members come and go, and keep no data; give the volume to a [[guest]], or add a `template` of \
                     which each member gets a clone",
                );
            }
        }
        if owner.role == Role::Guest {
            keys.skip("pci");
            keys.skip("serial");
        }
        if let Role::Template { scales, .. } = owner.role {
            check_disposable(&mut keys, scales);
            keys.refuse("iso", "install in a [[guest]], and give the group a `template` that is made from its volume");
        }
        let disk = if keys.has("iso") {
            let model = disks
                .values()
                .flatten()
                .find(|it| it.written_volume().is_some());
            read_iso(&mut keys, owner, model, images, volumes, &mut names)
        } else {
            // Asking for the key lets a misspelt one get its suggestion.
            keys.text("iso", EXAMPLE_ISO);
            read_disk(&mut keys, owner, images, volumes, &mut names)
        };
        // An invalid disk counts as fully replicated, so that its rules cause no further errors.
        let copies = disk
            .as_ref()
            .map_or(Some(REPLICAS as u8), PlannedDisk::copies);
        declared.read(&mut keys, copies.unwrap_or(1));
        // A disk with a mistake may not have been read as far as its image's keys.
        for key in CHECKSUM_KEYS.into_iter().chain(["raw"]) {
            if disk.is_err() && keys.has(key) {
                keys.skip(key);
            }
        }
        keys.finish();
        disks.insert(position, disk);
    }
    let mut disks: Vec<_> = disks.into_values().collect::<Checked<_>>()?;
    for planned in &mut disks {
        if let Backing::Replicated { rules, .. } = &mut planned.disk.backing {
            *rules = declared.rules(rules.copies);
        }
    }
    check_copies(tables, &disks, problems);
    check_serials(tables, &disks, problems);
    Ok(disks)
}

/// Notes a disk that has the serial of an earlier one.
fn check_serials(
    tables: &[Located<&DeTable<'_>>],
    disks: &[PlannedDisk],
    problems: &mut Vec<Problem>,
) {
    let mut serials = HashSet::new();
    for (table, planned) in tables.iter().zip(disks) {
        let serial = planned.disk.serial.as_str();
        if !serials.insert(serial) {
            let message = format!("this guest has another disk with the serial {serial}");
            let help = "give one of them another `name` or `serial`";
            problems.push(Problem::at(table.span.clone(), message, help));
        }
    }
}

/// Notes a volume on fewer boards than another: it would keep the guest on those, and the other's further copies would
/// be of no use.
fn check_copies(
    tables: &[Located<&DeTable<'_>>],
    disks: &[PlannedDisk],
    problems: &mut Vec<Problem>,
) {
    let most = disks
        .iter()
        .filter_map(PlannedDisk::copies)
        .max()
        .unwrap_or(1);
    let mut volumes = tables.iter().zip(disks.iter().map(PlannedDisk::copies));
    if let Some((table, Some(fewer))) = volumes.find(|it| it.1.is_some_and(|it| it < most)) {
        let boards = ["one board", "two boards", "three boards"];
        let [fewer, others] = [fewer, most].map(|it| boards[usize::from(it) - 1]);
        let message = format!("this volume is on {fewer}, and others of the guest are on {others}");
        let help = format!(
            "write copies = {most} for each volume of the guest: all of them change together"
        );
        problems.push(Problem::at(table.span.clone(), message, help));
    }
}
