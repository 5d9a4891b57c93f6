//! Rows for the commands for guests and boards.

use super::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    // Commands for guests
    Row {
        title: "a guest is created with another guest's volume",
        covers: "guest create",
        steps: &[
            Run("guest stop db --wait", "stopped"),
            Write("late.toml",
                  "[[guest]]\nname='copy'\nmemory=16\nkernel='kernel'\ndisk=[{image='seed.img', volume='data'}]"),
            Refused("guest create late.toml", 3, "belongs to guest db"),
        ],
        changes: &["db: stopped, address 1, data"],
    },
    Row {
        title: "creating a guest is interrupted, and repeated twice",
        covers: "guest create",
        steps: &[
            Write("late.toml",
                  "[[guest]]\nname='copy'\nmemory=16\nkernel='kernel'\ndisk=[{image='seed.img', volume='store'}]"),
            Interrupted("guest create late.toml"),
            Run("guest create late.toml", "is created"),
            Refused("guest create late.toml", 3, "there is a guest copy already"),
            Refused("apply --restart", 3, "guest copy gives it up; it is kept (4 MiB on alpha and beta)"),
        ],
        changes: &["alpha/store: 'seed', 4 MiB", "beta/store: 'seed', 4 MiB", "copy: runs, store"],
    },
    Row {
        title: "a guest is deleted",
        covers: "guest delete, guest stop",
        steps: &[
            Refused("guest delete db", 3, "the cluster refuses"),
            Run("guest stop db --wait", "stopped"),
            Run("guest delete db", "deleted guest db; kept its volume data on alpha and beta"),
        ],
        changes: &["db: gone"],
    },
    Row {
        title: "a guest that Kubernetes does not manage is released",
        covers: "guest release",
        steps: &[Refused("guest release db", 3, "Kubernetes does not manage guest db")],
        changes: &[],
    },
    Row {
        title: "a guest is stopped, started, restarted and tuned",
        covers: "guest start, guest restart, guest shutdown, guest reboot, guest wake, scale, protect, balance, disarm, arm",
        steps: &[
            Scripted,
            Run("guest stop db --wait", "stopped"),
            Run("guest start db --wait", "runs"),
            Run("guest start db --wait", "runs"),
            Run("guest restart files --wait", "runs"),
            Run("guest reboot files --force-after 2m", "runs again"),
            Run("guest shutdown files", "has shut down"),
            Run("guest start files --wait", "runs"),
            Run("guest wake files", ""),
            Run("scale files --weight 200", ""),
            Well,
            Run("protect db --on", ""),
            Run("balance --now", ""),
            Run("disarm", "off"),
            Run("arm", "on"),
        ],
        changes: &[],
    },
    Row {
        title: "a guest is saved over an earlier file",
        covers: "guest save",
        steps: &[Refused("guest save db", 3, "--force replaces it")],
        changes: &[],
    },
    Row {
        title: "a file is restored to a guest that has changed",
        covers: "guest restore",
        steps: &[
            Scripted,
            Refused("guest restore files --from db.hearth --force --yes", 3,
                    "`memory` is 16 MiB in the file and 32 MiB now"),
            Edit("memory = 16", "memory = 16\nentropy = false"),
            Asks("apply", 0, "when it starts next"),
            Refused("guest restore db --from db.hearth --force --yes", 3,
                    "`entropy` is true in the file and false now"),
        ],
        changes: &[],
    },
    Row {
        title: "a restore is interrupted",
        covers: "guest restore",
        steps: &[
            Scripted,
            Run("guest stop db --wait", "stopped"),
            Interrupted("guest restore db --from db.hearth --force --yes"),
        ],
        changes: &["db: stopped, address 1, data"],
    },
    Row {
        title: "the board does not take a restored guest",
        covers: "guest restore",
        steps: &[
            Scripted,
            Asks("guest restore db --from db.hearth --force", 3,
                 "is rolled back, and kept as snapshot before-restore"),
            Run("guest start db --wait", "runs"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "a server is installed without encryption, and removed where there is none",
        covers: "server install, server remove",
        steps: &[
            Edit("[cluster]", "[cluster]\nencrypt = false"),
            Refused("server install --address 10.7.0.30", 3, "encrypt = false"),
            Run("server remove", "has no server guest"),
        ],
        changes: &[],
    },
    // Commands for boards
    Row {
        title: "boards are drained",
        covers: "drain, undrain",
        steps: &[
            Run("drain alpha --wait", "is drained"),
            Run("undrain alpha", "again"),
            Refused("drain gamma --timeout 1", 1, "its local volume is on gamma"),
        ],
        changes: &[],
    },
    Row {
        title: "a board is drained whose guest has not used its volumes",
        covers: "drain",
        steps: &[
            Scripted,
            Idle,
            Edit("volume = 'data'", "volume = 'new'"),
            Asks("apply --restart", 0, "new on alpha and beta"),
            Refused("drain alpha --timeout 2", 1, "it has not used its volumes yet"),
        ],
        changes: &["alpha/new: 'seed', 4 MiB", "beta/new: 'seed', 4 MiB", "db: runs, address 1, new"],
    },
    Row {
        title: "boards are added and removed beside some that take no package",
        covers: "board add, board remove",
        steps: &[
            Refused("board add delta --address 10.7.0.2/24 --yes --image hearth.img", 1, "another board has the address"),
            Refused("board add delta --address 10.7.0.4/24 --yes --image hearth.img", 3, "takes no package over the network"),
            Refused("board remove beta --yes --image hearth.img", 3, "takes no package over the network"),
            Off("gamma"),
            Refused("board remove gamma --yes --image hearth.img", 3, "has its only volumes on gamma"),
            On("gamma"),
            Well,
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "a cluster is renumbered whose boards could not all restart",
        covers: "renumber",
        steps: &[
            Refused("renumber 192.168.8.0/31 --yes --image hearth.img", 3, "192.168.8.0/31"),
            Off("beta"),
            Refused("renumber 192.168.8.0/24 --yes --image hearth.img", 3, "beta"),
            On("beta"),
            Well,
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "a cluster that is well is reformed",
        covers: "reform",
        steps: &[Refused("reform alpha --lost beta gamma", 3, "the cluster refuses")],
        changes: &[],
    },
    Row {
        title: "boards are upgraded",
        covers: "upgrade",
        steps: &[
            Scripted,
            Refused("upgrade --image hearth.img", 3, "has a local volume on gamma"),
            Run("guest stop files --wait", "stopped"),
            Asks("upgrade --image hearth.img", 3, "alpha: has another image"),
        ],
        changes: &["files: stopped, address 2, store"],
    },
];
