//! Rows for guests that start by UEFI.

use super::*;

#[rustfmt::skip]
pub const ROWS: &[Row] = &[
    Row {
        title: "a guest starts by firmware, and later by its kernel again",
        covers: "guest.firmware, guest.acpi, guest.uuid, guest.virtio, guest.on_poweroff, guest.agent, guest.cloud, \
                 guest.cloud.user, guest.cloud.ssh_keys, guest.cloud.packages, guest.cloud.user_data, guest.disk.iso",
        steps: &[
            Scripted,
            Copy("cluster.toml", "good.toml"),
            Edit("kernel = 'kernel'", "firmware = 'kernel'\ncloud = { user = 'anna', ssh_keys = [], packages = [] }"),
            Edit("# end", "[[guest.disk]]\nname = 'cd'\niso = 'seed.img'"),
            Asks("apply --restart", 0, "starts from kernel -> firmware"),
            Edit("ssh_keys = [], packages = []", "user_data = 'good.toml'"),
            Edit("memory = 32", "memory = 32\nacpi = false\nvirtio = 'mmio'\non_poweroff = 'restart'\nagent = false\n\
                                 uuid = '5f0c1c9e-8f4b-4a53-9d52-0b1f6e0a7c11'"),
            Asks("apply --restart", 0, "a new instance"),
            Copy("good.toml", "cluster.toml"),
            Asks("apply --restart", 0, "volume store-efivars: guest files gives it up; it is kept"),
        ],
        changes: &["gamma/store-efivars: '', 1 MiB", "gamma/store-seed-img: 'seed', 4 MiB"],
    },
    Row {
        title: "what is derived for a guest is spelled out",
        covers: "guest.variables, guest.cloud.seed, guest.nic.pci, guest.disk.pci, guest.disk.serial",
        steps: &[
            Scripted,
            Edit("kernel = 'kernel'", "firmware = 'kernel'\ncloud.seed = 'kernel'\nvariables = 'nvram'"),
            Asks("apply --restart", 0, "volume nvram: new on gamma"),
            Edit("# end", "serial = 'files-seed'\npci = 8\n# end"),
            SAME,
            Edit("'gamma'\n[[guest.nic]]", "'gamma'\n[[guest.nic]]\npci = 3"),
            Asks("apply --restart", 0, "other PCI addresses"),
            Edit("pci = 3", "pci = 3\n[[guest.nic]]\npci = 2"),
            Refused("apply", 1, "in the order of their numbers"),
        ],
        changes: &["files: runs, address 2, store, nvram", "gamma/nvram: '', 1 MiB"],
    },
    Row {
        title: "the image of a volume becomes raw",
        covers: "guest.disk.raw",
        steps: &[Edit("image = 'seed.img'", "image = 'seed.img'\nraw = true"), SAME],
        changes: &[],
    },
    Row {
        title: "the image of a volume becomes a URL, which is not fetched",
        covers: "guest.disk.sha256",
        steps: &[
            Edit("image = 'seed.img'", "image = 'http://127.0.0.1:0/seed.img'\n\
                 sha256 = '9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08'"),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "the URL of a volume's image gets other checksums, and nothing is fetched",
        covers: "guest.disk.sha512, guest.disk.checksum",
        steps: &[
            Edit("image = 'seed.img'", "image = 'http://127.0.0.1:0/seed.img'\nchecksum = 'http://127.0.0.1:0/SUMS'"),
            SAME,
            Edit("checksum =", "sha512 ="),
            SAME,
        ],
        changes: &[],
    },
    Row {
        title: "a group starts by firmware",
        covers: "group.firmware, group.acpi, group.virtio, group.on_poweroff, group.agent, group.cloud",
        steps: &[
            Scripted,
            GROUP,
            Edit("18\nkernel", "18\nacpi = true\nvirtio = 'pci'\non_poweroff = 'restart'\nagent = false\nfirmware"),
            Edit("[[group.nic]]", "[group.cloud]\n[[group.nic]]"),
            Asks("apply --restart", 0, "group app is new"),
            SAME,
        ],
        changes: &["group app: 2 members"],
    },
    Row {
        title: "a guest from an image would get a volume that exists",
        covers: "guest create",
        steps: &[
            Put("gamma", "nas-root", "mine"),
            Refused("guest create nas --image seed.img --firmware kernel --memory 16M", 3, "nas-root (on gamma)"),
        ],
        changes: &["gamma/nas-root: 'mine', 4 MiB"],
    },
];
