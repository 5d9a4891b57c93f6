//! Rows for the keys of guests, services and groups.

use super::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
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
            Asks("apply --restart", 0, "passes from guest db to guest sql (4 MiB on alpha and beta)"),
        ],
        changes: &["db: gone", "sql: runs, address 3, data"],
    },
    Row {
        title: "a guest is renamed without `was` after its volume has moved",
        covers: "guest.name, migrate",
        steps: &[
            Run("migrate files --to alpha --wait", ""),
            SAME,
            Edit("name = 'files'", "name = 'nas'"),
            Refused("apply --yes --restart", 3, "alpha has a volume store, too"),
        ],
        changes: &["gamma/store: gone", "alpha/store: 'letters', 4 MiB"],
    },
    Row {
        title: "a guest is edited by commands",
        covers: "guest set, guest disk add, guest disk remove, guest nic add, guest nic remove, guest eject, \
                 guest rename, guest revert",
        steps: &[
            Run("guest disk remove db data", "volume data is kept"),
            Run("guest nic remove db 1", "(at its next start)"),
            Run("guest show db", "#   other disks (without db-seed)"),
            Run("guest revert db", "cluster.toml has the same change"),
            SAME,
            Run("guest rename db sql", "is called sql"),
            Run("guest disk add files --iso seed.img", "volume files-iso: new on gamma"),
            Run("guest eject files", "`hearth volume remove files-iso`"),
            Run("guest nic add sql --vlan 20", "other NICs"),
            Asks("guest set sql --memory 24M --allowed alpha,beta --restart", 0, "its memory is lost (16 MiB)"),
            Run("guest set sql --allowed", "-> everywhere"),
            SAME,
        ],
        changes: &["db: gone", "sql: runs, address 1, data", "gamma/files-iso: 'seed', 4 MiB"],
    },
    Row {
        title: "guests get further disks by command, also after a volume has moved",
        covers: "guest set, guest disk add",
        steps: &[
            Run("migrate files --to alpha --wait", ""),
            Asks("guest set files --memory 40 --restart", 0, "memory 32 MiB -> 40 MiB"),
            SAME,
            Asks("guest disk add files more --size 1 --restart", 0, "volume files-more: new on alpha"),
            Asks("guest disk add db more --size 1 --restart", 0, "volume db-more: new on alpha and beta"),
            Well,
            SAME,
        ],
        changes: &[
            "db: runs, address 1, data, db-more", "alpha/db-more: '', 1 MiB", "beta/db-more: '', 1 MiB",
            "files: runs, address 2, store, files-more", "alpha/files-more: '', 1 MiB",
            "gamma/store: gone", "alpha/store: 'letters', 4 MiB",
        ],
    },
    Row {
        title: "a guest is deleted with its volumes",
        covers: "guest delete",
        steps: &[
            Refused("guest delete db --volumes --yes", 3, "`hearth guest shutdown db`"),
            Run("guest stop db --wait", ""),
            Asks("guest delete db --volumes", 0, "whatever is on volume data of beta is lost (4 MiB)"),
        ],
        changes: &["db: gone", "alpha/data: gone", "beta/data: gone"],
    },
    Row {
        title: "a guest is removed, and put back",
        covers: "guest",
        steps: &[
            Copy("cluster.toml", "good.toml"),
            Edit(FILES, ""),
            Asks("apply --restart", 0, "guest files gives it up; it is kept (4 MiB on gamma)"),
            Copy("good.toml", "cluster.toml"),
            Asks("apply --restart", 0, "gets the existing volume (4 MiB on gamma), not a new one from its image"),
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
            Refused("apply --yes --restart", 3, "`hearth volume adopt store --board beta`"),
            Run("volume adopt store --board beta", "adopted"),
            Asks("apply --restart", 0, "the data that it has now (4 MiB on gamma) stay there"),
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
            Edit("failover_timeout", "gateway = '10.7.0.254'\ndns = '10.7.0.253'\nfailover_timeout"),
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
            Scripted,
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
        title: "failover delays and checks change",
        covers: "guest set, cluster.rejoin_grace, guest.failover_delay, guest.check, guest.check_startup, \
                 guest.check_interval, guest.check_failures, group.failover_delay, group.check, group.check_startup, \
                 group.check_interval, group.check_failures",
        steps: &[
            GROUP,
            Edit("name = 'home'", "name = 'home'\nrejoin_grace = '5s'"),
            Edit("name = 'db'", "name = 'db'\nfailover_delay = '5s'\ncheck = 'tcp:22'\ncheck_failures = 5"),
            Edit("name = 'app'", "name = 'app'\ncheck = 'http:/'\ncheck_startup = '9m'\ncheck_interval = '1s'"),
            Asks("apply", 0, "guest db: failover_delay 0s -> 5s; check none -> tcp:22"),
            SAME,
            Run("guest set app-1 --check none", "group app: check http:80/ -> none"),
            Run("guest set db --check-failures 2", "guest db: check_failures 5 -> 2"),
            Refused("guest set db --check agent", 3, "needs a port for the guest agent"),
        ],
        changes: &["group app: 2 members"],
    },
    Row {
        title: "a group's template changes",
        covers: "group.vcpus, group.memory, group.kernel, group.initrd, group.command_line, group.virtio_console, \
                 group.entropy, group.priority, group.apart, group.prefer_apart, group.allowed, group.stay, \
                 group.protect, group.nic, group.nic.macs, group.nic.multicast, group.nic.xdp, group.nic.vlan, \
                 group.nic.trunk, group.nic.gateway, group.nic.dns, group.disk, group.disk.name, group.disk.image, \
                 group.disk.read_only, group.disk.size, group.disk.overlay, group.disk.ephemeral",
        steps: &[
            Scripted,
            GROUP,
            SERVICE,
            Edit("['db']", "'group:app'"),
            Asks("apply --restart", 0, "to group:app"),
            Edit("memory = 18", "memory = 20\nvcpus = 2\ninitrd = 'kernel'\ncommand_line = 'quiet'\n\
                                 virtio_console = true\nentropy = false\npriority = 7\napart = 1\nprefer_apart = 2\n\
                                 allowed = ['alpha', 'beta', 'gamma']\nstay = true\nprotect = 'snapshot'"),
            Edit("[[group.nic]]", "[[group.nic]]\ngateway = '10.7.0.254'\ndns = '10.7.0.254'\ntrunk = true\n\
                                   [[group.nic]]\nmacs = 'any'\nmulticast = 900\nxdp = true\nvlan = 20\n\
                                   [[group.disk]]\nimage = 'kernel'\nname = 'root'\nsize = 4\noverlay = 2\nephemeral = true\n\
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
];
