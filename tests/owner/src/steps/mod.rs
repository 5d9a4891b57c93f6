//! The kinds of step that a history consists of. A new command needs a row here, or a test fails.

pub mod boards;
mod containers;
pub mod data;
pub mod ephemeral;
pub mod events;
pub mod guests;
mod services;

use crate::owner::{Outcome, Owner};

pub struct Kind {
    /// For a request by command, the commands that it types, separated by `+`, and what else sets it apart.
    pub name: &'static str,
    /// How often it is drawn, relative to the others.
    pub weight: u32,
    /// Whether it is a request about an existing guest.
    pub has_guest: bool,
    pub run: fn(&mut Owner) -> Outcome,
}

const fn kind(name: &'static str, weight: u32, run: fn(&mut Owner) -> Outcome) -> Kind {
    Kind {
        name,
        weight,
        has_guest: false,
        run,
    }
}

const fn on_guest(name: &'static str, weight: u32, run: fn(&mut Owner) -> Outcome) -> Kind {
    Kind {
        has_guest: true,
        ..kind(name, weight, run)
    }
}

pub const REQUESTS: &[Kind] = &[
    kind("guest create", 8, guests::create),
    kind("apply+guest", 8, guests::create_by_file),
    kind("apply+container", 2, guests::create_container),
    on_guest(
        "guest update+compose up+compose restart+compose down",
        2,
        containers::update,
    ),
    on_guest("apply+image", 2, containers::update_by_file),
    on_guest("guest start", 4, guests::start),
    on_guest("guest stop", 5, guests::stop),
    on_guest("guest restart", 2, guests::restart),
    on_guest("guest shutdown", 2, guests::shut_down),
    on_guest("guest reboot", 2, guests::reboot),
    on_guest("guest delete", 3, guests::delete),
    on_guest("apply+no guest", 3, guests::delete_by_file),
    on_guest("guest set", 2, guests::set_memory),
    on_guest("apply+memory", 2, guests::set_memory_by_file),
    on_guest("guest disk add", 3, guests::add_disk),
    on_guest("apply+disk", 3, guests::add_disk_by_file),
    on_guest("guest disk remove", 4, guests::remove_disk),
    on_guest("guest nic add", 2, guests::add_nic),
    on_guest("guest nic remove", 4, guests::remove_nic),
    on_guest("guest revert", 2, guests::revert),
    on_guest("guest rename", 2, guests::rename),
    on_guest("guest clone", 4, guests::clone),
    on_guest("migrate", 3, guests::migrate),
    on_guest("protect", 2, guests::protect),
    on_guest("scale", 2, guests::scale),
    kind("apply+group", 2, services::add_group),
    kind("group", 4, services::roll_group),
    kind("apply+no group", 4, services::remove_group),
    on_guest("service create", 2, services::create_service),
    kind("service delete", 6, services::delete_service),
    on_guest("volume copies", 4, data::set_copies),
    on_guest("apply+copies", 4, data::set_copies_by_file),
    on_guest("volume move", 3, data::move_copy),
    on_guest("volume force", 3, data::force),
    on_guest("volume grow", 2, data::grow),
    on_guest("apply+size", 2, data::grow_by_file),
    on_guest("volume check", 2, data::check),
    on_guest("volume export", 2, data::export),
    kind(
        "volume create+volume import+volume snapshot+volume remove",
        2,
        data::use_spare_volume,
    ),
    kind("volume adopt", 2, data::adopt_foreign_volume),
    on_guest("guest delete+volume export+kept", 3, data::use_kept_volume),
    kind("image add", 2, data::add_template),
    kind("image delete", 2, data::delete_template),
    on_guest("guest snapshot", 6, data::snapshot),
    on_guest("guest snapshot+delete", 4, data::delete_snapshot),
    on_guest("guest rollback", 8, data::roll_back),
    on_guest("guest save", 3, data::save),
    on_guest("guest restore", 8, data::restore_saved),
    on_guest("backup run", 20, data::back_up),
    on_guest("backup restore", 18, data::restore_backup),
    on_guest("backup restore+as", 12, data::restore_copy),
    kind("backup prune", 6, data::prune_backups),
    kind("guest create+apply+ephemeral", 2, ephemeral::use_guest),
    on_guest("guest update+init only", 2, containers::update_init),
    kind("board add", 40, boards::add),
    kind("board remove", 2, boards::remove),
    kind("drain+undrain", 2, boards::drain),
    kind("disarm+arm", 1, boards::disarm),
    kind("balance", 1, boards::balance),
    kind("upgrade", 2, boards::upgrade),
    kind("key renew+key done", 1, boards::renew_key),
    kind("shutdown", 1, boards::shut_down),
    kind("config push", 1, boards::push_configuration),
];

pub const EVENTS: &[Kind] = &[
    kind("board off", 6, events::switch_off),
    kind("board off for long", 5, events::leave_off),
    kind("full pool", 5, events::fill_pool),
    kind("recovery", 25, events::recover),
    kind("relapse", 10, events::relapse),
    kind("blank card", 9, events::replace_card),
    kind("card images", 9, events::copy_cards),
    kind("old card", 12, events::restore_card),
    kind("disk hiccup", 8, events::upset_disks),
    kind("outage", 2, events::disturb_network),
    kind("power cut", 3, events::cut_power),
    kind("lost folder+config pull", 6, events::lose_folder),
];

pub fn all() -> impl Iterator<Item = &'static Kind> {
    REQUESTS.iter().chain(EVENTS)
}

#[cfg(test)]
mod tests {
    /// The commands that no step types, by their first words, with the reason.
    const NOT_GENERATED: [(&str, &[&str]); 7] = [
        (
            "it changes no guest, volume or board",
            &[
                "backup list",
                "backup verify",
                "backup files",
                "backup get",
                "board disks",
                "board log",
                "board test",
                "completions",
                "compose logs",
                "compose ps",
                "events",
                "guest list",
                "guest show",
                "image list",
                "inventory",
                "manual",
                "metrics",
                "notify",
                "report",
                "service list",
                "show",
                "status",
                "symbolize",
                "token",
                "top",
                "volume diff",
                "volume list",
                "why",
            ],
        ),
        (
            "it works on this machine's files, or on a disk whose board is off",
            &[
                "backup init",
                "flash",
                "new",
                "pack",
                "volume init",
                "volume repair-table",
            ],
        ),
        ("it needs QEMU", &["down", "drill", "lab", "up"]),
        (
            "it needs a guest with a real operating system or firmware",
            &[
                "compose exec",
                "compose login",
                "guest console",
                "guest eject",
                "guest exec",
                "guest logs",
                "guest ssh",
                "guest wake",
                "server",
            ],
        ),
        (
            "it needs another process",
            &["guest release", "serve", "web", "witness"],
        ),
        (
            "the rack has one subnet, one pool of a fixed size on each board, and never loses a board for good",
            &[
                "board grow",
                "board replace",
                "board use-disk",
                "reform",
                "renumber",
                "volume convert",
            ],
        ),
        (
            "the tests of backups have two clusters, damage repositories and try restores",
            &["backup adopt", "backup repair", "backup try"],
        ),
    ];

    /// The commands below `command` that have no subcommands, with all their words.
    fn leaves(command: &clap::Command) -> Vec<String> {
        let mut found = Vec::new();
        for sub in command.get_subcommands() {
            let (name, below) = (sub.get_name(), leaves(sub));
            found.extend(below.is_empty().then(|| name.to_owned()));
            found.extend(below.iter().map(|it| format!("{name} {it}")));
        }
        found.retain(|it| !it.split(' ').any(|word| word == "help"));
        found
    }

    #[test]
    fn every_command_is_generated_or_listed_with_a_reason() {
        let commands = leaves(&hearth::embedded::command_line());
        let listed = Vec::from_iter(NOT_GENERATED.iter().flat_map(|it| it.1));
        let covers =
            |prefix: &str, command: &str| format!("{command} ").starts_with(&format!("{prefix} "));
        for command in &commands {
            let is_generated =
                super::all().any(|kind| kind.name.split('+').any(|it| it == command));
            let is_listed = listed.iter().any(|it| covers(it, command));
            assert_ne!(is_generated, is_listed, "`hearth {command}`");
        }
        for prefix in listed {
            assert!(
                commands.iter().any(|it| covers(prefix, it)),
                "`hearth {prefix}` is gone"
            );
        }
    }
}
