//! Rows for container guests.

use super::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    Row {
        title: "a container gets other images, and is removed",
        covers: "guest.container, guest update",
        steps: &[
            Archive("v1.tar"),
            Archive("v2.tar"),
            Copy("cluster.toml", "good.toml"),
            Edit("# end", "[[guest]]\nname = 'app'\nmemory = 128\nkernel = 'kernel'\ninitrd = 'kernel'\nboard = 'gamma'\n\
                           wanted = 'stopped'\ncontainer = { image = './v1.tar', size = 32, copies = 1 }"),
            Run("apply --yes", "guest app is new"),
            Put("gamma", "app-data", "orders"),
            Edit("v1.tar", "v2.tar"),
            Asks("apply", 0, "keep the present data of app as snapshot"),
            Asks("guest update app --container v1.tar", 0, "outside its volumes are discarded"),
            Run("guest show app", "./v1.tar"),
            Refused("guest update app --init-only", 3, "chooses the init of app"),
            Asks("guest update app --back", 0, "is rolled back, and kept as snapshot"),
            Run("guest show app", "./v2.tar"),
            Copy("good.toml", "cluster.toml"),
            Asks("apply", 0, "volume app-data: guest app gives it up; it is kept"),
        ],
        changes: &[
            "gamma/app-data: 'orders', 32 MiB",
            "gamma/app-data@before-rollback-1: 'orders', 32 MiB",
            "gamma/app-data@pre-update: 'orders', 32 MiB",
        ],
    },
];
