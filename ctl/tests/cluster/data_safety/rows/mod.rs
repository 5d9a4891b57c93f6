//! The table. Every row starts from [`CLUSTER`](super::rig::CLUSTER), whose inventory is:
//!
//! ```text
//! alpha/data: 'rows', 4 MiB       alpha: board 0    db: runs, address 1, data
//! beta/data: 'rows', 4 MiB        beta: board 1     files: runs, address 2, store
//! gamma/store: 'letters', 4 MiB   gamma: board 2
//! ```

mod cluster;
mod commands;
mod containers;
mod disks;
mod firmware;
mod guests;
mod volumes;

use super::Row;
use super::Step::{self, *};

/// The commands that have no row, in lists by reason.
pub const NO_ROW: [&str; 6] = [
    // They change nothing.
    "board log, completions, events, guest list, manual, metrics, service list, server link, server status, \
     show, status, symbolize, top, \
     guest logs, guest show, image list, inventory, notify, volume list, why",
    // They write only to a temporary dataset, and the client's tests compare the volumes afterwards.
    "board test, report",
    // They pass keys or votes on, and store nothing of a guest.
    "guest console, guest exec, guest ssh, witness",
    // The server runs the same plans as the commands, and has tests of its own.
    "serve, token, web",
    // They have tests of their own: `advice`, and the client library's of backups, containers and `config pull`.
    "backup, guest.backup, group.container, config",
    // They need QEMU, Docker or the real replication engine, so the system tests have them.
    "compose, down, drill, lab, up, volume check",
];

/// `apply` finds nothing to do. It would fail otherwise, since it has no terminal.
const SAME: Step = Run("apply --restart", "the cluster matches its configuration");

const FILES: &str = "[[guest]]\nname = 'files'\nmemory = 32\nkernel = 'kernel'\nboard = 'gamma'\n[[guest.nic]]\n\
                     [[guest.disk]]\nimage = 'seed.img'\nvolume = 'store'\ncopies = 1\n";

/// Adds a group.
const GROUP: Step = Edit(
    "# end",
    "[[group]]\nname = 'app'\nsize = 2\naddresses = '10.7.0.21-10.7.0.29/24'\nmemory = 18\nkernel = 'kernel'\n\
     [[group.nic]]\n# end",
);
/// Adds a service.
const SERVICE: Step = Edit(
    "# end",
    "[[service]]\nname = 'www'\naddress = '10.7.0.50:80'\nto = ['db']\n# end",
);

/// All rows.
pub fn all() -> impl Iterator<Item = &'static Row> {
    [
        cluster::ROWS,
        guests::ROWS,
        disks::ROWS,
        firmware::ROWS,
        containers::ROWS,
        commands::ROWS,
        volumes::ROWS,
    ]
    .into_iter()
    .flatten()
}
