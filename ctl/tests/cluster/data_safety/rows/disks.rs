//! Rows for the keys of disks.

use super::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    Row {
        title: "a disk is removed",
        covers: "guest.disk",
        steps: &[
            Edit("[[guest.disk]]\nimage = 'seed.img'\nvolume = 'store'\ncopies = 1\n", ""),
            Asks("apply --restart", 0, "it is kept (4 MiB on gamma)"),
        ],
        changes: &["files: runs, address 2"],
    },
    Row {
        title: "a volume becomes a disk over its image",
        covers: "guest.disk.overlay, guest.disk.ephemeral",
        steps: &[
            Edit("volume = 'store'\ncopies = 1", "overlay = 2"),
            Refused("apply --yes --restart", 1, "would lose its writes at every start"),
            Edit("overlay = 2", "overlay = 2\nephemeral = true"),
            Asks("apply --restart", 0, "it is kept (4 MiB on gamma)"),
        ],
        changes: &["files: runs, address 2"],
    },
    Row {
        title: "a disk's other keys change",
        covers: "guest.disk.name, guest.disk.read_only, guest.disk.min_copies, guest.disk.replica_timeout, \
                 guest.disk.replace_after",
        steps: &[
            Edit("copies = 2", "copies = 2\nmin_copies = 2\npatience = 20\nreplace_after = 60"),
            Edit("# end", "name = 'root'\nread_only = true"),
            Asks("apply --restart", 0, "(serial files-seed -> files-root)"),
            Edit("patience = 20", "replica_timeout = '20s'"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "a volume's name is mistyped, and the command is interrupted and repeated",
        covers: "guest.disk.volume",
        steps: &[
            Edit("volume = 'store'", "volume = 'stor'"),
            Offline("pack cluster.toml --board alpha -o alpha.cpio", 0, "packed"),
            Interrupted("apply --yes --restart"),
            Asks("apply --restart", 0, "it is kept (4 MiB on gamma)"),
        ],
        changes: &["files: runs, address 2, stor", "gamma/stor: 'seed', 4 MiB"],
    },
    Row {
        title: "a guest goes back to a snapshot",
        covers: "volume snapshot, guest.disk.volume",
        steps: &[
            Run("volume snapshot data monday", "made volume monday"),
            Put("alpha", "data", "broken"),
            Put("beta", "data", "broken"),
            Edit("volume = 'data'", "volume = 'monday'"),
            Asks("apply --restart", 0, "it is kept (4 MiB on alpha and beta)"),
        ],
        changes: &[
            "alpha/data: 'broken', 4 MiB",
            "beta/data: 'broken', 4 MiB",
            "alpha/monday: 'rows', 4 MiB",
            "beta/monday: 'rows', 4 MiB",
            "db: runs, address 1, monday",
        ],
    },
    Row {
        title: "two boards have different snapshots of one name",
        covers: "guest.disk.volume",
        steps: &[
            Put("alpha", "backup", "january"),
            Put("beta", "backup", "february"),
            Run("volume adopt backup --board alpha", "adopted"),
            Run("volume adopt backup --board beta", "adopted"),
            Edit("volume = 'data'", "volume = 'backup'"),
            Refused("apply --yes --restart", 3, "alpha and beta have different volumes called backup"),
            Asks("volume remove backup --board alpha", 0, "volume backup of alpha is lost (4 MiB)"),
            Asks("apply --restart", 0, "another copy on alpha"),
            Await("alpha/backup: 'february', 4 MiB"),
        ],
        changes: &["alpha/backup: 'february', 4 MiB", "beta/backup: 'february', 4 MiB", "db: runs, address 1, backup"],
    },
    Row {
        title: "a snapshot of that name may be on another board",
        covers: "guest.disk.volume",
        steps: &[
            Put("alpha", "backup", "january"),
            Run("volume adopt backup", "adopted"),
            Put("gamma", "backup", "march"),
            Edit("volume = 'data'", "volume = 'backup'"),
            Refused("apply --yes --restart", 3, "gamma has a volume backup, too"),
            Run("volume remove backup --board gamma --yes", "is lost"),
            Off("beta"),
            Asks("apply --restart", 0, "beta gets it later"),
            On("beta"),
            Await("beta/backup: 'january', 4 MiB"),
        ],
        changes: &["alpha/backup: 'january', 4 MiB", "beta/backup: 'january', 4 MiB", "db: runs, address 1, backup"],
    },
    Row {
        title: "a guest gets identical volumes that were created for it",
        covers: "volume create",
        steps: &[
            Run("volume create new --from seed.img --board alpha,beta", "made volume new"),
            Refused("volume create new --size 1M --board alpha", 3, "has a volume new"),
            Edit("volume = 'data'", "volume = 'new'"),
            Asks("apply --restart", 0, "gets the existing volume (4 MiB on alpha and beta)"),
        ],
        changes: &["alpha/new: 'seed', 4 MiB", "beta/new: 'seed', 4 MiB", "db: runs, address 1, new"],
    },
    Row {
        title: "a volume has the name of another guest's on another board",
        covers: "guest.disk.volume",
        steps: &[
            Edit("volume = 'store'", "volume = 'data'"),
            Asks("apply --restart", 0, "volume data: new on gamma, made of seed.img"),
        ],
        changes: &["gamma/data: 'seed', 4 MiB", "files: runs, address 2, data"],
    },
    Row {
        title: "two guests swap their volumes",
        covers: "guest.disk.volume",
        steps: &[
            Edit("board = 'gamma'", "board = 'alpha'"),
            Edit("volume = 'store'\ncopies = 1", "volume = 'other'\ncopies = 2"),
            Run("apply --yes --restart", "volume other: new on alpha and beta"),
            Edit("volume = 'data'", "volume = 'swap'"),
            Edit("volume = 'other'", "volume = 'data'"),
            Edit("volume = 'swap'", "volume = 'other'"),
            Refused("apply --yes --restart", 3, "Swapping volumes takes two steps"),
        ],
        changes: &["alpha/other: 'seed', 4 MiB", "beta/other: 'seed', 4 MiB", "files: runs, address 2, other"],
    },
    Row {
        title: "a size is lowered",
        covers: "guest.disk.size",
        steps: &[
            Write("seed.img", "seed"),
            Edit("size = 4", "size = 2"),
            Run("apply --yes --restart", "no volume shrinks"),
        ],
        changes: &[],
    },
    Row {
        title: "volumes grow under their guests",
        covers: "guest.disk.size, volume grow",
        steps: &[
            Refused("volume grow store --size 2M", 3, "no volume shrinks"),
            Run("volume grow store --size 8M", "has 8 MiB"),
            Edit("size = 4", "size = 900"),
            Refused("apply --yes --restart", 3, "cannot grow to"),
            Edit("size = 900", "size = 8"),
            Run("apply --yes", "grows from 4 MiB to 8 MiB"),
            SAME,
        ],
        changes: &["alpha/data: 'rows', 8 MiB", "beta/data: 'rows', 8 MiB", "gamma/store: 'letters', 8 MiB"],
    },
    Row {
        title: "a second copy lands on an old volume of that name",
        covers: "guest.disk.copies",
        steps: &[
            Put("alpha", "store", "old"),
            Edit("copies = 1", "copies = 2"),
            Asks("apply --restart", 0, "what alpha has under that name is overwritten (4 MiB)"),
        ],
        changes: &["alpha/store: 'letters', 4 MiB"],
    },
    Row {
        title: "a second copy of a stopped guest's volume",
        covers: "guest.disk.copies",
        steps: &[
            Run("guest stop files --wait", "stopped"),
            Edit("copies = 1", "copies = 2"),
            Asks("apply --restart", 0, "another copy on alpha"),
            Await("alpha/store: 'letters', 4 MiB"),
        ],
        changes: &["alpha/store: 'letters', 4 MiB", "files: stopped, address 2, store"],
    },
    Row {
        title: "a third copy comes and goes",
        covers: "guest.disk.copies",
        steps: &[
            Edit("copies = 2", "copies = 3"),
            Asks("apply --restart", 0, "copies 2 -> 3"),
            Await("gamma/data: 'rows', 4 MiB"),
            Edit("copies = 3", "copies = 2"),
            Asks("apply --restart", 0, "one of its copies (4 MiB on alpha, beta and gamma) is removed"),
            Edit("copies = 2", "copies = 1"),
            Refused("apply --yes --restart", 3, "run `hearth volume copies data 1` first"),
        ],
        changes: &[],
    },
    Row {
        title: "a local volume is lost with its disk",
        covers: "apply",
        steps: &[
            Off("gamma"),
            Wipe("gamma"),
            On("gamma"),
            Refused("apply --yes --restart", 1, "is not made from its image again"),
        ],
        changes: &["gamma/store: gone", "files: waits, address 2, store"],
    },
    Row {
        title: "both copies of a volume are lost, and it is started over",
        covers: "apply, volume create",
        steps: &[
            Run("guest stop db --wait", "stopped"),
            // While beta is on, the boards would rebuild alpha's copy from it.
            Off("beta"),
            Wipe("beta"),
            Wipe("alpha"),
            On("beta"),
            Refused("apply --yes --restart", 1,
                    "start over with `hearth volume create data --from seed.img --size 4M`"),
            Run("volume create data --from seed.img --size 4M", "made volume data"),
        ],
        changes: &["alpha/data: 'seed', 4 MiB", "beta/data: 'seed', 4 MiB", "db: stopped, address 1, data"],
    },
];
