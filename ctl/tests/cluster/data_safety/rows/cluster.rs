//! Rows for the operator's files, and the keys of the cluster and its boards.

use super::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    // Files
    Row {
        title: "the configuration is lost",
        covers: "file cluster.toml",
        steps: &[Lose("cluster.toml"), Refused("apply --yes --restart", 3, "cannot read the cluster's configuration")],
        changes: &[],
    },
    Row {
        title: "the key is lost, or the configuration names another",
        covers: "file cluster.key, cluster.key",
        steps: &[
            Copy("cluster.key", "moved.key"),
            Lose("cluster.key"),
            Refused("apply --yes --restart", 3, "is missing"),
            Edit("failover_timeout", "key = 'moved.key'\nfailover_timeout"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "the setting for a single board changes",
        covers: "cluster.standalone",
        steps: &[Edit("failover_timeout", "standalone = false\nfailover_timeout"), SAME],
        changes: &[],
    },
    Row {
        title: "a key change is repeated, and ended too early",
        covers: "key renew, key done, file cluster.key.former",
        steps: &[
            Run("key renew", "is new"),
            Refused("key renew", 3, "being changed already"),
            Refused("key done", 3, "no answer under the new key"),
            Run("guest list", "db"),
            Copy("cluster.key.former", "cluster.key"),
            Lose("cluster.key.former"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "the lock is lost, and a guest is renamed afterwards",
        covers: "file cluster.lock, apply, upgrade",
        steps: &[
            Lose("cluster.lock"),
            Refused("upgrade --yes --image hearth.img", 3, "would get other Ethernet addresses"),
            Run("apply --yes --restart", "is rebuilt"),
            SAME,
            Edit("name = 'db'", "name = 'sql'\nwas = 'db'"),
            Asks("apply --restart", 0, "is called sql"),
            Edit("was = 'db'\n", ""),
            SAME,
        ],
        changes: &["db: gone", "sql: runs, address 1, data"],
    },
    Row {
        title: "the lock is damaged, or emptied",
        covers: "file cluster.lock",
        steps: &[
            Write("cluster.lock", "<<<<<<< HEAD"),
            Refused("apply --yes --restart", 3, "is not as hearth wrote it"),
            Write("cluster.lock", ""),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "the lock is another cluster's",
        covers: "file cluster.lock",
        steps: &[
            Write("cluster.lock", "id = 'other'\nedition = 1\nboards = ['alpha', 'beta', 'gamma']"),
            Refused("apply --restart", 3, "other NICs (address 02:"),
        ],
        changes: &[],
    },
    Row {
        title: "boards are written in another order, and then the lock is lost",
        covers: "board, file cluster.lock",
        steps: &[
            Edit("[[board]]\nname = 'beta'\naddress = '10.7.0.2/24'\n", ""),
            Edit("[[guest]]", "[[board]]\nname = 'beta'\naddress = '10.7.0.2/24'\n[[guest]]"),
            SAME,
            Lose("cluster.lock"),
            Refused("drain beta", 3, "would be taken for another board"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "a volume's image changes, or is lost",
        covers: "guest.disk.image",
        steps: &[
            Write("other.img", "other"),
            Edit("image = 'seed.img'", "image = 'other.img'\nname = 'seed'"),
            SAME,
            Lose("other.img"),
            SAME,
        ],
        changes: &[],
    },
    // The cluster and its boards
    Row {
        title: "the cluster is renamed",
        covers: "cluster, cluster.name",
        steps: &[
            Edit("[cluster]\nname = 'home'", "[cluster]\nname = 'away'"),
            Refused("apply --yes --restart", 3, "no board of cluster away answers"),
        ],
        changes: &[],
    },
    Row {
        title: "settings change that only packages hold",
        covers: "lab, cluster.console, cluster.ntp, cluster.escape, cluster.encrypt, cluster.failover_timeout, board.address, \
                 board.gateway, board.mac, board.memory, board.link, cluster.spectre_mitigations",
        steps: &[
            Edit("failover_timeout = '1500ms'", "failover_timeout = '2000ms'\nconsole = 'all'\nntp = '10.7.0.254'\nescape = '^o'\nencrypt = false"),
            Edit("encrypt = false", "encrypt = false\nspectre_mitigations = false"),
            Edit("address = '10.7.0.1/24'", "address = '10.7.0.9/24'\ngateway = '10.7.0.254'"),
            Edit("gateway", "mac = '02:00:00:00:00:01'\nmemory = 1024\ngateway"),
            Edit("[[board]]\nname = 'beta'", "[[board.link]]\n[[board]]\nname = 'beta'"),
            Edit("[[board]]\nname = 'gamma'", "[[board.link]]\n[[board]]\nname = 'gamma'"),
            Edit("[[guest]]", "[[board.link]]\n[[guest]]"),
            Edit("# end", "[lab]\ndisk_size = '1M'"),
            Asks("apply", 0, "once all boards are repacked"),
        ],
        changes: &[],
    },
    Row {
        title: "a witness is added",
        covers: "witness, witness.name, witness.address, witness.gateway",
        steps: &[
            Edit("# end", "[[witness]]\nname = 'desk'\naddress = '10.7.0.9/24'\ngateway = '10.7.0.254'"),
            Asks("apply --restart", 0, "witness desk is new"),
        ],
        changes: &["desk: board 3"],
    },
    Row {
        title: "a board with a replica is renamed, or left out by mistake",
        covers: "board.name",
        steps: &[
            Copy("cluster.toml", "good.toml"),
            Edit("name = 'beta'", "name = 'bert'"),
            Refused("apply --yes --restart", 3, "beta still has the volume data of guest db"),
            Edit("[[board]]\nname = 'bert'\naddress = '10.7.0.2/24'\n", ""),
            Refused("apply --yes --restart", 3, "beta still has the volume data of guest db"),
            Copy("good.toml", "cluster.toml"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "a board with a local volume is removed",
        covers: "board",
        steps: &[
            Edit("[[board]]\nname = 'gamma'\naddress = '10.7.0.3/24'\n", ""),
            Edit("board = 'gamma'\n", ""),
            Refused("apply --yes --restart", 3, "its volume store is on gamma"),
        ],
        changes: &[],
    },
    Row {
        title: "a board is replaced while the configuration has other changes",
        covers: "board replace",
        steps: &[
            Off("gamma"),
            Refused("board replace gamma", 3, "gamma still has the volume store"),
            Run("guest delete files", "kept its volume store"),
            Edit("name = 'db'", "name = 'typo'"),
            Run("board replace gamma", "left to `hearth apply`: guest db is stopped and removed"),
        ],
        changes: &["files: gone", "gamma: board 3"],
    },
    Row {
        title: "a guest starts after another, and a shutdown asks first",
        covers: "shutdown, guest.after",
        steps: &[
            Edit("name = 'files'", "name = 'files'\nafter = ['db']"),
            Asks("apply", 0, "after none -> db"),
            SAME,
            Refused("shutdown", 3, "--yes shuts the cluster down"),
            Run("shutdown --cancel", "is not shutting down"),
            Well,
        ],
        changes: &[],
    },
];
