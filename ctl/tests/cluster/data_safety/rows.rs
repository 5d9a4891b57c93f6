//! The table. Every row starts from [`CLUSTER`](super::rig::CLUSTER), whose inventory is:
//!
//! ```text
//! alpha/data: 'rows', 4 MiB       alpha: board 0    db: runs, address 1, data
//! beta/data: 'rows', 4 MiB        beta: board 1     files: runs, address 2, store
//! gamma/store: 'letters', 4 MiB   gamma: board 2
//! ```

use super::Row;
use super::Step::{self, *};

/// The commands that have no row, in lists by reason.
pub const NO_ROW: [&str; 3] = [
    // They change nothing.
    "board log, completions, events, guest list, manual, metrics, service list, show, status, symbolize, top, \
     image list, volume list, why",
    // They pass keys or votes on, and store nothing of a guest.
    "guest console, witness",
    // They need QEMU or the real replication engine, so the system tests have them.
    "down, drill, lab, up, volume check",
];

/// `apply` finds nothing to do. It would fail otherwise, since it has no terminal.
const SAME: Step = Run("apply --restart", "the cluster matches its configuration");

const FILES: &str = "[[guest]]\nname = 'files'\nmemory = 32\nkernel = 'kernel'\nboard = 'gamma'\n[[guest.nic]]\n\
                     [[guest.disk]]\nimage = 'seed.img'\nvolume = 'store'\n";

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
            Refused("apply --yes --restart", 3, "is not there"),
            Edit("patience", "key = 'moved.key'\npatience"),
            SAME,
        ],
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
            Refused("apply --yes --restart", 3, "nobody of cluster away answers"),
        ],
        changes: &[],
    },
    Row {
        title: "settings change that only packages hold",
        covers: "lab, cluster.console, cluster.ntp, cluster.escape, cluster.patience, board.address, board.gateway, \
                 board.mac, board.memory, board.link",
        steps: &[
            Edit("patience = 1500", "patience = 2000\nconsole = 'all'\nntp = '10.7.0.254'\nescape = '^o'"),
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
    // Guests
    Row {
        title: "a guest is renamed",
        covers: "guest.name, guest.was",
        steps: &[
            Edit("name = 'db'", "name = 'sql'\nwas = 'db'"),
            Asks("apply --restart", 0, "(serial db-seed -> sql-seed)"),
        ],
        changes: &["db: gone", "sql: runs, address 1, data"],
    },
    Row {
        title: "a guest is renamed without `was`",
        covers: "guest.name",
        steps: &[
            Edit("name = 'db'", "name = 'sql'"),
            Asks("apply --restart", 0, "passes from guest db to guest sql (4096.0 KiB on alpha and beta)"),
        ],
        changes: &["db: gone", "sql: runs, address 3, data"],
    },
    Row {
        title: "a guest is renamed without `was` after its volume has moved",
        covers: "guest.name, migrate",
        steps: &[
            Run("migrate files --to alpha --follow", ""),
            SAME,
            Edit("name = 'files'", "name = 'nas'"),
            Refused("apply --yes --restart", 3, "alpha has a volume store, too"),
        ],
        changes: &["gamma/store: gone", "alpha/store: 'letters', 4 MiB"],
    },
    Row {
        title: "a guest is removed, and put back",
        covers: "guest",
        steps: &[
            Copy("cluster.toml", "good.toml"),
            Edit(FILES, ""),
            Asks("apply --restart", 0, "guest files gives it up; it is kept (4096.0 KiB on gamma)"),
            Copy("good.toml", "cluster.toml"),
            Asks("apply --restart", 0, "gets the existing volume (4096.0 KiB on gamma), not a new one from its image"),
        ],
        changes: &[],
    },
    Row {
        title: "a guest's machine changes",
        covers: "guest.vcpus, guest.memory, guest.kernel, guest.initrd, guest.command_line, guest.virtio_console, \
                 guest.entropy",
        steps: &[
            Edit("memory = 16\nkernel = 'count.elf'", "memory = 64\nkernel = 'kernel'\ninitrd = 'kernel'\nvcpus = 2"),
            Edit("memory = 32", "memory = 32\ncommand_line = 'quiet'\nvirtio_console = true\nentropy = false"),
            Asks("apply --restart", 0, "memory 16 MiB -> 64 MiB"),
        ],
        changes: &[],
    },
    Row {
        title: "a guest's placement changes",
        covers: "guest.priority, guest.apart, guest.stay, guest.allowed, guest.protect, guest.wanted",
        steps: &[
            Edit("memory = 16", "memory = 16\npriority = 7\napart = 1\nstay = true"),
            Edit("stay = true", "stay = true\nallowed = ['alpha', 'beta']\nprotect = 'memory'"),
            Edit("memory = 32", "memory = 32\nwanted = 'stopped'"),
            Asks("apply --restart", 0, "is to be stopped"),
        ],
        changes: &["files: stopped, address 2, store"],
    },
    Row {
        title: "the board of a guest with a local volume changes",
        covers: "guest.board",
        steps: &[
            Edit("board = 'gamma'", "board = 'beta'"),
            Refused("apply --yes --restart", 3, "`hearth migrate files --to beta` takes the volume along"),
            Put("beta", "store", "stale"),
            Asks("apply --restart", 0, "the data that it has now (4096.0 KiB on gamma) stay there"),
        ],
        changes: &["beta/store: 'stale', 4 MiB"],
    },
    Row {
        title: "a guest's NICs change",
        covers: "guest.nic, guest.nic.macs, guest.nic.multicast, guest.nic.xdp, guest.nic.vlan, guest.nic.trunk",
        steps: &[
            Edit("[[guest.nic]]",
                 "[[guest.nic]]\nmacs = 'any'\nmulticast = 900\nxdp = true\nvlan = 20\n[[guest.nic]]\ntrunk = true"),
            Asks("apply --restart", 0, "other NICs"),
        ],
        changes: &[],
    },
    Row {
        title: "a NIC gets a fixed address, and loses it again",
        covers: "guest.nic.mac",
        steps: &[
            Edit("[[guest.nic]]", "[[guest.nic]]\nmac = '02:00:00:00:00:07'"),
            Asks("apply --restart", 0, "-> 02:00:00:00:00:07"),
            Edit("mac = '02:00:00:00:00:07'\n", ""),
            Asks("apply --restart", 0, "02:00:00:00:00:07 ->"),
        ],
        changes: &[],
    },
    Row {
        title: "a guest gets an IPv4 address, which then passes to another",
        covers: "guest.nic.address, guest.nic.gateway, guest.nic.dns, cluster.gateway, cluster.dns, guest.prefer_apart",
        steps: &[
            Edit("patience", "gateway = '10.7.0.254'\ndns = '10.7.0.253'\npatience"),
            SAME,
            Edit("'gamma'\n[[guest.nic]]", "'gamma'\nprefer_apart = 1\n[[guest.nic]]\naddress = '10.7.0.11/24'"),
            Asks("apply --restart", 0, "address none -> 10.7.0.11/24, gateway 10.7.0.254, DNS 10.7.0.253"),
            Edit("10.7.0.11/24'", "10.7.0.12/24'\ngateway = '10.7.0.11'\ndns = []"),
            Edit("[[guest.nic]]", "[[guest.nic]]\naddress = '10.7.0.11/24'"),
            Refused("apply --yes", 3, "10.7.0.11 is the address of guest files"),
            Asks("apply --restart", 0, "-> 10.7.0.12/24, gateway 10.7.0.11"),
        ],
        changes: &["db: runs, address 1, 10.7.0.11, data", "files: runs, address 2, 10.7.0.12, store"],
    },
    Row {
        title: "a guest with an IPv4 address is restored in vain",
        covers: "guest restore, guest.nic.address",
        steps: &[
            Edit("[[guest.nic]]", "[[guest.nic]]\naddress = '10.7.0.11/24'"),
            Asks("apply --restart", 0, "address none -> 10.7.0.11/24"),
            Asks("guest restore db --from db.hearth --force", 3, "takes the Ethernet address"),
            SAME,
        ],
        changes: &["db: stopped, address 1, 10.7.0.11, data"],
    },
    // Services and groups
    Row {
        title: "a service changes after the lock is lost",
        covers: "service, service.address, service.ports, service.to, service.sticky, service.http, \
                 service.check_port, service.vlan",
        steps: &[
            SERVICE,
            Asks("apply --restart", 0, "service www is new: 10.7.0.50; ports 80; to db"),
            Await("service www: address 3, 10.7.0.50"),
            Lose("cluster.lock"),
            SAME,
            Edit("['db']", "['files', 'db']\nports = ['53/udp']\nsticky = true\nhttp = '/up'\ncheck_port = 81"),
            Asks("apply --restart", 0, "ports 80 -> 80, 53/udp; to db -> db, files; sticky false -> true"),
            Edit("sticky", "vlan = 20\nsticky"),
            Refused("apply --yes --restart", 1, "has no NIC in VLAN 20"),
        ],
        changes: &["service www: address 3, 10.7.0.50"],
    },
    Row {
        title: "a service and its back end are renamed",
        covers: "service.name",
        steps: &[
            SERVICE,
            Asks("apply --restart", 0, "service www is new"),
            Edit("name = 'db'", "name = 'sql'\nwas = 'db'"),
            Edit("['db']", "['sql']"),
            Asks("apply --restart", 0, "is called sql"),
            Edit("name = 'www'", "name = 'shop'"),
            Asks("apply --restart", 0, "service www (10.7.0.50) is removed; its connections break"),
        ],
        changes: &["db: gone", "sql: runs, address 1, data", "service shop: address 3, 10.7.0.50"],
    },
    Row {
        title: "a service is created and deleted by commands",
        covers: "service create, service delete",
        steps: &[
            Run("service create www 10.7.0.50:80 --to db,files", "created service www"),
            Refused("service create www 10.7.0.51:80 --to db", 3, "www"),
            Run("apply --yes --restart", "left alone: service www"),
            Edit(FILES, ""),
            Refused("apply", 3, "service www loses this back end"),
            Run("service delete www", "deleted service www"),
        ],
        changes: &[],
    },
    Row {
        title: "a group is added, resized and renamed",
        covers: "group, group.name, group.size, group.busy, group.addresses",
        steps: &[
            GROUP,
            Asks("apply --restart", 0, "group app is new"),
            Edit("size = 2", "size = '3..4'\nbusy = 50"),
            Edit("29/24", "39/24"),
            Asks("apply", 0, "size 2 -> 3..4; busy 70 -> 50"),
            SAME,
            Edit("name = 'app'", "name = 'shop'"),
            Asks("apply --restart", 0, "group app is removed; its members finish their connections and are deleted"),
        ],
        changes: &["group shop: 3 members"],
    },
    Row {
        title: "a group's template changes",
        covers: "group.vcpus, group.memory, group.kernel, group.initrd, group.command_line, group.virtio_console, \
                 group.entropy, group.priority, group.apart, group.prefer_apart, group.allowed, group.stay, \
                 group.protect, group.nic, group.nic.macs, group.nic.multicast, group.nic.xdp, group.nic.vlan, \
                 group.nic.trunk, group.nic.gateway, group.nic.dns, group.disk, group.disk.name, group.disk.image, \
                 group.disk.read_only, group.disk.size, group.disk.overlay",
        steps: &[
            GROUP,
            SERVICE,
            Edit("['db']", "'group:app'"),
            Asks("apply --restart", 0, "to group:app"),
            Edit("memory = 18", "memory = 20\nvcpus = 2\ninitrd = 'kernel'\ncommand_line = 'quiet'\n\
                                 virtio_console = true\nentropy = false\npriority = 7\napart = 1\nprefer_apart = 2\n\
                                 allowed = ['alpha', 'beta', 'gamma']\nstay = true\nprotect = 'snapshot'"),
            Edit("[[group.nic]]", "[[group.nic]]\ngateway = '10.7.0.254'\ndns = '10.7.0.254'\ntrunk = true\n\
                                   [[group.nic]]\nmacs = 'any'\nmulticast = 900\nxdp = true\nvlan = 20\n\
                                   [[group.disk]]\nimage = 'kernel'\nname = 'root'\nsize = 4\noverlay = 2\n\
                                   [[group.disk]]\nimage = 'kernel'\nread_only = true"),
            Asks("apply --restart", 0, "its outdated members are replaced, one at a time"),
            Lose("cluster.lock"),
            SAME,
        ],
        changes: &["group app: 2 members", "service www: address 3, 10.7.0.50"],
    },
    Row {
        title: "a group is to have a guest's volume",
        covers: "group",
        steps: &[
            Refused("group db --size 2", 3, "which is not made from a `template`"),
            GROUP,
            Edit("# end", "[[group.disk]]\nimage = 'seed.img'\nvolume = 'store'"),
            Refused("apply --yes --restart", 1, "cannot have `volume`"),
        ],
        changes: &[],
    },
    // Disks
    Row {
        title: "a disk is removed",
        covers: "guest.disk",
        steps: &[
            Edit("[[guest.disk]]\nimage = 'seed.img'\nvolume = 'store'\n", ""),
            Asks("apply --restart", 0, "it is kept (4096.0 KiB on gamma)"),
        ],
        changes: &["files: runs, address 2"],
    },
    Row {
        title: "a volume becomes a disk over its image",
        covers: "guest.disk.overlay",
        steps: &[
            Edit("volume = 'store'", "overlay = 2"),
            Asks("apply --restart", 0, "it is kept (4096.0 KiB on gamma)"),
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
            Asks("apply --restart", 0, "it is kept (4096.0 KiB on gamma)"),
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
            Asks("apply --restart", 0, "it is kept (4096.0 KiB on alpha and beta)"),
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
            Edit("volume = 'data'", "volume = 'backup'"),
            Refused("apply --yes --restart", 3, "alpha and beta have different volumes called backup"),
            Asks("volume remove backup --board alpha", 0, "volume backup of alpha is lost (4096.0 KiB)"),
            Asks("apply --restart", 0, "a copy of that on beta"),
        ],
        changes: &["alpha/backup: 'february', 4 MiB", "beta/backup: 'february', 4 MiB", "db: runs, address 1, backup"],
    },
    Row {
        title: "a snapshot of that name may be on another board",
        covers: "guest.disk.volume",
        steps: &[
            Put("alpha", "backup", "january"),
            Put("gamma", "backup", "march"),
            Edit("volume = 'data'", "volume = 'backup'"),
            Refused("apply --yes --restart", 3, "gamma has a volume backup, too"),
            Run("volume remove backup --board gamma --yes", "is lost"),
            Off("beta"),
            Refused("apply --yes --restart", 3, "would overwrite one of that name on beta"),
        ],
        changes: &["alpha/backup: 'january', 4 MiB"],
    },
    Row {
        title: "a guest gets identical volumes that were created for it",
        covers: "volume create",
        steps: &[
            Run("volume create new --from seed.img --board alpha,beta", "made volume new"),
            Refused("volume create new --size 1M --board alpha", 3, "has a volume new"),
            Edit("volume = 'data'", "volume = 'new'"),
            Asks("apply --restart", 0, "gets the existing volume (4096.0 KiB on alpha and beta)"),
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
        title: "a size is lowered, and raised",
        covers: "guest.disk.size",
        steps: &[
            Write("seed.img", "seed"),
            Edit("size = 4", "size = 2"),
            Run("apply --yes --restart", "no volume shrinks"),
            Edit("size = 2", "size = 900"),
            Refused("apply --yes --restart", 3, "cannot grow to"),
            Edit("size = 900", "size = 8"),
            Run("apply --yes", "`hearth apply --restart` stops its guest, grows it"),
            Asks("apply --restart", 0, "grows from 4096.0 KiB to 8192.0 KiB; guest db is stopped meanwhile"),
        ],
        changes: &["alpha/data: 'rows', 8 MiB", "beta/data: 'rows', 8 MiB"],
    },
    Row {
        title: "a second copy lands on an old volume of that name",
        covers: "guest.disk.copies",
        steps: &[
            Put("alpha", "store", "old"),
            Edit("# end", "copies = 2"),
            Asks("apply --restart", 0, "what alpha has under that name is overwritten (4096.0 KiB)"),
        ],
        changes: &["alpha/store: 'letters', 4 MiB"],
    },
    Row {
        title: "a third copy comes and goes",
        covers: "guest.disk.copies",
        steps: &[
            Edit("copies = 2", "copies = 3"),
            Asks("apply --restart", 0, "copies 2 -> 3"),
            Await("gamma/data: 'rows', 4 MiB"),
            Edit("copies = 3", "copies = 2"),
            Asks("apply --restart", 0, "one of its copies (4096.0 KiB on alpha, beta and gamma) is removed"),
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
            Wipe("alpha"),
            Wipe("beta"),
            Refused("apply --yes --restart", 1,
                    "start over with `hearth volume create data --from seed.img --size 4M`"),
            Run("volume create data --from seed.img --size 4M", "made volume data"),
        ],
        changes: &["alpha/data: 'seed', 4 MiB", "beta/data: 'seed', 4 MiB", "db: stopped, address 1, data"],
    },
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
            Refused("apply --restart", 3, "guest copy gives it up; it is kept (4096.0 KiB on alpha)"),
        ],
        changes: &["alpha/store: 'seed', 4 MiB", "copy: runs, store"],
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
        title: "a guest is stopped, started, restarted and tuned",
        covers: "guest start, guest restart, guest wake, scale, protect, balance, disarm, arm",
        steps: &[
            Run("guest stop db --wait", "stopped"),
            Run("guest start db --wait", "runs"),
            Run("guest start db --wait", "runs"),
            Run("guest restart files --wait", "runs"),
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
            Refused("guest restore files --from db.hearth --force --yes", 3,
                    "`memory` is 16.0 MiB in the file and 32.0 MiB now"),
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
            Run("guest stop db --wait", "stopped"),
            Interrupted("guest restore db --from db.hearth --force --yes"),
        ],
        changes: &["db: stopped, address 1, data"],
    },
    Row {
        title: "the board does not take a restored guest",
        covers: "guest restore",
        steps: &[
            Asks("guest restore db --from db.hearth --force", 3,
                 "what it holds now (4096.0 KiB) is kept on alpha as data-before-1"),
            Run("guest start db --wait", "runs"),
            SAME,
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
            Idle,
            Edit("volume = 'data'", "volume = 'new'"),
            Asks("apply --restart", 0, "new on alpha and beta"),
            Refused("drain alpha --timeout 2", 1, "it has not used its volumes yet"),
        ],
        changes: &["alpha/new: 'seed', 4 MiB", "beta/new: 'seed', 4 MiB", "db: runs, address 1, new"],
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
            Refused("upgrade --yes --image hearth.img", 3, "has a local volume on gamma"),
            Run("guest stop files --wait", "stopped"),
            Asks("upgrade --image hearth.img", 3, "alpha: has another image"),
        ],
        changes: &["files: stopped, address 2, store"],
    },
    // Commands for volumes
    Row {
        title: "disks are converted",
        covers: "volume convert",
        steps: &[
            Refused("volume convert --yes", 3, "has a local volume on gamma"),
            Refused("volume convert --board alpha", 3, "cannot be undone"),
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
            Asks("volume remove old", 0, "volume old of gamma is lost (4096.0 KiB)"),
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
            Asks("volume import old seed.img", 0, "volume old of alpha is lost (4096.0 KiB)"),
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
        title: "a volume grows",
        covers: "volume grow",
        steps: &[
            Refused("volume grow store --size 8M", 3, "runs with it"),
            Run("guest stop files --wait", "stopped"),
            Refused("volume grow store --size 2M", 3, "no volume shrinks"),
            Run("volume grow store --size 8M", "has 8192.0 KiB"),
            Run("volume grow store --size 8M", "has 8192.0 KiB"),
            SAME,
        ],
        changes: &["gamma/store: 'letters', 8 MiB", "files: stopped, address 2, store"],
    },
    Row {
        title: "copies are added and removed",
        covers: "volume copies",
        steps: &[
            Put("alpha", "store", "old"),
            Refused("volume copies store 2 --to alpha", 3, "has a volume store of 4096.0 KiB already"),
            Asks("volume copies data 1", 0, "is removed: data (4096.0 KiB)"),
        ],
        changes: &["alpha/store: 'old', 4 MiB", "beta/data: gone"],
    },
    Row {
        title: "a copy moves onto an old volume of that name",
        covers: "volume move, migrate",
        steps: &[
            Put("gamma", "data", "old"),
            Refused("migrate db --to gamma", 3, "volume data of gamma is lost (4096.0 KiB)"),
            Asks("volume move db --to gamma --wait", 0, "volume data of gamma is lost (4096.0 KiB)"),
        ],
        changes: &["gamma/data: 'rows', 4 MiB"],
    },
    Row {
        title: "a guest is forced to an older copy",
        covers: "volume force",
        steps: &[
            Run("guest stop db --wait", "stopped"),
            Put("beta", "data", "older"),
            Asks("volume force db --board beta", 0, "data (4096.0 KiB)"),
            Run("guest start db --wait", "runs"),
        ],
        changes: &["alpha/data: 'older', 4 MiB", "beta/data: 'older', 4 MiB"],
    },
    // Pools
    Row {
        title: "on a pool, a guest is rolled back and its snapshot deleted",
        covers: "guest snapshot, guest rollback, volume diff",
        steps: &[
            Refused("guest snapshot files monday", 3, "need a pool"),
            Pools,
            Run("guest snapshot files monday", "took snapshot monday of files (store) on gamma"),
            Put("gamma", "store", "later"),
            Refused("guest snapshot files monday", 3, "has a snapshot monday already"),
            Refused("guest rollback files mondy --yes", 3, "it has monday"),
            Refused("guest rollback files monday --keep-as monday --yes", 3, "has a snapshot monday already"),
            Asks("guest rollback files monday", 0, "kept as snapshot before-rollback-1"),
            Refused("volume diff store monday before-rollback-1 -o seed.img", 3, "--force"),
            Asks("guest snapshot files monday --delete", 0, "store (4096.0 KiB)"),
            Run("guest snapshot files --list", "before-rollback-1"),
            Run("volume list", "store   4096.0 KiB  64.0 KiB  1          64.0 KiB"),
            Run("status", "LAST SCRUB"),
        ],
        changes: &["gamma/store@before-rollback-1: 'later', 4 MiB"],
    },
    Row {
        title: "on a pool, a volume is removed with its snapshots",
        covers: "volume remove",
        steps: &[
            Pools,
            Run("guest snapshot files monday", "took"),
            Run("guest stop files --wait", "stopped"),
            Run("guest delete files", ""),
            Asks("volume remove store", 0, "its snapshot monday goes with it"),
        ],
        changes: &["files: gone", "gamma/store: gone"],
    },
    Row {
        title: "on a pool, a guest is cloned twice under one name",
        covers: "guest clone",
        steps: &[
            Pools,
            Run("guest clone files test --stopped", "volume test-store"),
            SAME,
            Put("gamma", "test-store", "own"),
            Run("guest delete test", ""),
            Refused("guest clone files test", 3, "has a volume test-store"),
        ],
        changes: &["gamma/test-store: 'own', 4 MiB"],
    },
    Row {
        title: "on a pool, a template is replaced",
        covers: "image add, image delete",
        steps: &[
            Refused("image add base seed.img", 3, "templates need a pool"),
            Pools,
            Refused("image add base seed.img", 3, "with other contents"),
            Refused("volume create new --template base --size 1M --board beta", 3, "give a larger size"),
            Run("volume create new --template base --board beta", "made volume"),
            Run("image list", "alpha, beta, gamma"),
            Asks("image delete base", 0, "4096.0 KiB"),
        ],
        changes: &["beta/new: 'base', 4 MiB"],
    },
    Row {
        title: "on a pool, a volume that exists gets a template",
        covers: "guest.disk.template, guest.disk.thin",
        steps: &[
            Pools,
            Edit("image = 'seed.img'\nvolume = 'data'", "name = 'seed'\ntemplate = 'base'\nvolume = 'data'"),
            Edit("volume = 'store'", "volume = 'store'\nthin = true"),
            Asks("apply --restart", 0, "for new copies of data, template none -> base"),
        ],
        changes: &[],
    },
    Row {
        title: "on a pool, a group names a template that no board has",
        covers: "group.disk.template, group.disk.thin",
        steps: &[
            Pools,
            GROUP,
            Edit("# end", "[[group.disk]]\nvolume = 'root'\ntemplate = 'bsae'\nthin = false"),
            Refused("apply --yes", 3, "no board that answers has a template bsae"),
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
