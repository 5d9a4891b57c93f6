//! Rows for the commands for volumes, pools and files.

use super::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    // Commands for volumes
    Row {
        title: "disks are converted",
        covers: "volume convert",
        steps: &[
            Scripted,
            Refused("volume convert", 3, "has a local volume on gamma"),
            Refused("volume convert --board alpha", 3, "cannot be undone"),
            Refused("guest snapshot files monday", 3, "need a pool"),
            Refused("image add base seed.img", 3, "templates need a pool"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "volumes are removed",
        covers: "volume remove",
        steps: &[
            Refused("volume remove data --yes", 3, "belongs to a guest"),
            Put("alpha", "old", "one"),
            Put("gamma", "old", "two"),
            Asks("volume remove old", 0, "volume old of gamma is lost (4 MiB)"),
            Refused("volume remove old --yes", 3, "no board has a volume old"),
        ],
        changes: &[],
    },
    Row {
        title: "an image is imported",
        covers: "volume import",
        steps: &[
            Refused("volume import data seed.img --yes", 3, "belongs to a guest"),
            Put("alpha", "old", "one"),
            Asks("volume import old seed.img", 0, "volume old of alpha is lost (4 MiB)"),
        ],
        changes: &["alpha/old: 'seed', 4 MiB"],
    },
    Row {
        title: "a snapshot is repeated",
        covers: "volume snapshot",
        steps: &[
            Run("volume snapshot store monday", "made volume"),
            Put("gamma", "store", "later"),
            Refused("volume snapshot store monday", 3, "monday"),
        ],
        changes: &["gamma/store: 'later', 4 MiB", "gamma/monday: 'letters', 4 MiB"],
    },
    Row {
        title: "a volume is exported beside another board's of that name",
        covers: "volume export",
        steps: &[
            Put("alpha", "store", "stale"),
            Run("guest stop files --wait", "stopped"),
            Run("volume export store out.img", "wrote volume store of gamma"),
            Refused("volume export store out.img", 3, "--force"),
        ],
        changes: &["alpha/store: 'stale', 4 MiB", "files: stopped, address 2, store"],
    },
    Row {
        title: "on extents, a volume grows",
        covers: "volume grow",
        steps: &[
            Scripted,
            Refused("volume grow store --size 8M", 3, "runs with it"),
            Run("guest stop files --wait", "stopped"),
            Refused("volume grow store --size 2M", 3, "no volume shrinks"),
            Run("volume grow store --size 8M", "has 8 MiB"),
            Run("volume grow store --size 8M", "has 8 MiB"),
            SAME,
        ],
        changes: &["gamma/store: 'letters', 8 MiB", "files: stopped, address 2, store"],
    },
    Row {
        title: "copies are added and removed",
        covers: "volume copies",
        steps: &[
            Put("alpha", "store", "old"),
            Refused("volume copies store 2 --to alpha", 3, "has a volume store of 4 MiB already"),
            Asks("volume copies data 1", 0, "is removed: data (4 MiB)"),
        ],
        changes: &["alpha/store: 'old', 4 MiB", "beta/data: gone"],
    },
    Row {
        title: "a copy moves onto an old volume of that name",
        covers: "volume move, migrate",
        steps: &[
            Put("gamma", "data", "old"),
            Refused("migrate db --to gamma", 3, "volume data of gamma is lost (4 MiB)"),
            Asks("volume move db --to gamma --wait", 0, "volume data of gamma is lost (4 MiB)"),
        ],
        changes: &["gamma/data: 'rows', 4 MiB"],
    },
    Row {
        title: "a guest is forced to an older copy",
        covers: "volume force",
        steps: &[
            Writes("db", "older"),
            Off("beta"),
            Writes("db", "newer"),
            Run("guest stop db --wait", "stopped"),
            On("beta"),
            Asks("volume force db --board beta", 0, "data (4 MiB)"),
            Run("guest start db --wait", "runs"),
        ],
        changes: &["alpha/data: 'older', 4 MiB", "beta/data: 'older', 4 MiB", "alpha/data@diverged: 'newer', 4 MiB"],
    },
    // Pools
    Row {
        title: "a guest is rolled back and its snapshot deleted",
        covers: "guest snapshot, guest rollback, volume diff",
        steps: &[
            Run("guest snapshot files monday", "took snapshot monday of files (store) on gamma"),
            Put("gamma", "store", "later"),
            Refused("guest snapshot files monday", 3, "has a snapshot monday already"),
            Refused("guest rollback files mondy --yes", 3, "it has monday"),
            Refused("guest rollback files monday --keep-as monday --yes", 3, "has a snapshot monday already"),
            Asks("guest rollback files monday", 0, "kept as snapshot before-rollback-1"),
            Refused("volume diff store monday before-rollback-1 -o seed.img", 3, "--force"),
            Asks("guest snapshot files monday --delete", 0, "store (4 MiB)"),
            Run("guest snapshot files --list", "before-rollback-1"),
            Run("volume list", "store   4 MiB  64 KiB  1          64 KiB"),
            Run("status", "LAST SCRUB"),
        ],
        changes: &["gamma/store@before-rollback-1: 'later', 4 MiB"],
    },
    Row {
        title: "a volume is removed with its snapshots",
        covers: "volume remove",
        steps: &[
            Run("guest snapshot files monday", "took"),
            Run("guest stop files --wait", "stopped"),
            Run("guest delete files", ""),
            Asks("volume remove store", 0, "its snapshot monday goes with it"),
        ],
        changes: &["files: gone", "gamma/store: gone"],
    },
    Row {
        title: "a guest is cloned twice under one name",
        covers: "guest clone",
        steps: &[
            Run("guest clone files test --stopped", "volume test-store"),
            SAME,
            Put("gamma", "test-store", "own"),
            Run("guest delete test", ""),
            Refused("guest clone files test", 3, "has a volume test-store"),
        ],
        changes: &["gamma/test-store: 'own', 4 MiB"],
    },
    Row {
        title: "a template is replaced",
        covers: "image add, image delete",
        steps: &[
            Template,
            Refused("image add base seed.img", 3, "with other contents"),
            Refused("volume create new --template base --size 1M --board beta", 3, "give a larger size"),
            Run("volume create new --template base --board beta", "made volume"),
            Run("image list", "alpha, beta, gamma"),
            Asks("image delete base", 0, "4 MiB"),
        ],
        changes: &["beta/new: 'base', 4 MiB"],
    },
    Row {
        title: "a volume that exists gets a template",
        covers: "guest.disk.template, guest.disk.thin",
        steps: &[
            Template,
            Edit("image = 'seed.img'\nvolume = 'data'", "name = 'seed'\ntemplate = 'base'\nvolume = 'data'"),
            Edit("volume = 'store'", "volume = 'store'\nthin = true"),
            Asks("apply --restart", 0, "for new copies of data, template none -> base"),
        ],
        changes: &[],
    },
    Row {
        title: "a group names a template that no board has",
        covers: "group.disk.template, group.disk.thin",
        steps: &[
            Template,
            GROUP,
            Edit("# end", "[[group.disk]]\nvolume = 'root'\ntemplate = 'bsae'\nthin = false"),
            Refused("apply --yes", 3, "no board that answers has a template bsae"),
        ],
        changes: &[],
    },
    Row {
        title: "a group with volumes is to shrink by itself",
        covers: "group.disk.disposable",
        steps: &[
            Template,
            GROUP,
            Edit("size = 2\naddresses", "size = '1..2'\naddresses"),
            Edit("# end", "[[group.disk]]\nvolume = 'root'\ntemplate = 'base'"),
            Offline("pack cluster.toml --board alpha -o alpha.cpio", 1, "would delete the volumes"),
            Edit("template = 'base'", "template = 'base'\ndisposable = true"),
            Run("apply --dry-run", "shrinks by itself"),
        ],
        changes: &[],
    },
    // Commands for files
    Row {
        title: "commands that create files are repeated",
        covers: "pack, new, volume init, volume repair-table, flash",
        steps: &[
            Offline("pack cluster.toml --board alpha -o alpha.cpio", 0, "packed"),
            Offline("new kernel --boards 1 --address 10.7.0.1/24 --guest-address 10.7.0.11", 3,
                    "there is a kernel here already"),
            Offline("volume init card.img --size 16M", 0, ""),
            Offline("volume create card.img kept --size 1M", 0, "kept"),
            Offline("volume init card.img", 3, "--force"),
            Offline("volume repair-table card.img", 0, "kept"),
            Offline("flash cluster.toml --board alpha -o card.img --image hearth.img", 3, "--force replaces it"),
            SAME,
        ],
        changes: &[],
    },
];
