//! The end of `hearth pack --help`.

use hearth_common::report::EXIT_CODES;

/// The configuration's format by example, and the exit codes.
pub fn long_help() -> String {
    format!("{FORMAT}\n\n{EXIT_CODES}")
}

const FORMAT: &str = r#"The configuration, cluster.toml:
  [cluster]
  name = "home"              # a to z, digits, hyphens; up to 63
  console = "focus"          # or "all"; default "focus"
  key = "cluster.key"        # the cluster's key; default cluster.key beside this file
  standalone = false         # makes a single board a cluster that answers this tool; by default it is none
  encrypt = false            # send guests' memory and disks over the network in the clear; default true
  spectre_mitigations = true # false makes exits cheaper, and lets a guest read the board's memory; default true
  ntp = "10.7.0.254"         # optional: the server that boards ask for the time of day
  escape = "^o"              # the escape key of boards' own consoles, Ctrl and a letter; default "^]"
  failover_timeout = "250ms" # how long a board may be silent before its guests fail over; 250ms to 10s
  rejoin_grace = "15s"       # after a time without quorum, how long silent boards have to return; up to 10m
  gateway = "10.7.0.254"     # optional: for guests' NICs with an `address` in its subnet
  dns = ["10.7.0.254"]       # optional: up to 3 name servers for guests' NICs with an `address`

  [[board]]                  # up to 16; none: one board of unknown size
  name = "alpha"
  memory = 2048              # MiB; if given, guests are checked against it
  address = "10.7.0.1/24"    # its own; optional for a single board; then also gateway = "10.7.0.254"
  mac = "02:00:5e:10:20:30"  # optional; otherwise its NIC's own

  [[board.link]]             # optional: it has a second NIC, on a link of the cluster's own; nothing to set

  [[witness]]                # optional: votes from any machine that runs `hearth witness`; two boards need one
  name = "desk"
  address = "10.7.0.9/24"    # optional

  [[guest]]                  # up to 240
  name = "web"
  was = "shop"               # optional: what it was called before, so that it stays the same guest
  vcpus = 2                  # 1 to 8; default 1
  memory = 256               # MiB, even
  kernel = "Image"           # arm64 Image (gzip, zstd, EFI zboot, too), ELF or flat binary; paths start from this file's folder
  initrd = "initramfs.gz"    # optional
  command_line = "console=ttyAMA0 quiet"   # optional, up to 1024 bytes
  firmware = "QEMU_EFI.fd"   # instead of these three: boots its disk by UEFI; default Debian's EDK2, and memory 1G
  container = "postgres:17"  # or runs this container image; as a table: image, env, env_file, volumes, size and more
  acpi = false               # firmware gives it a device tree instead of ACPI; default true
  uuid = "5f0c1c9e-8f4b-4a53-9d52-0b1f6e0a7c11"   # with firmware; default derived, and kept from then on
  variables = "nas-efivars"  # with firmware: the volume of its UEFI variables; default after its first volume
  virtio = "pci"             # or "mmio"; default "pci" with firmware, otherwise "mmio"
  on_poweroff = "stop"       # or "restart"; default "stop" with firmware, otherwise "restart"
  agent = true               # a port for qemu-guest-agent; default only with firmware
  priority = 100             # 0 to 255, the greater runs first; default 100
  board = "alpha"            # whose disk has its volumes; default the first board
  allowed = ["alpha", "beta"]  # where it may run; default everywhere
  apart = 1                  # 1 to 255: guests with the same number never share a board; default 0: no matter
  prefer_apart = 2           # the same, but they share a board if they have to
  after = ["db"]             # it starts when these guests are up, and `hearth shutdown` ends it before them
  wanted = "running"         # or "stopped"; default "running"
  stay = true                # the cluster leaves it on a board that is short of cores; default false
  protect = "memory"         # it resumes on a standby when its board is lost; or "snapshot"; default "none"
  failover_delay = "10s"     # how long it waits for its lost board, to resume there; up to 10m; default 0
  check = "http:8080/health" # it is restarted when this keeps failing; or "tcp:22", or "agent"; default none
  check_startup = "2m"       # failures do not count for so long after a boot; default 2m
  check_interval = "10s"     # between two probes; default 10s
  check_failures = 3         # so many in a row restart it; default 3
  virtio_console = true      # besides its PL011; default false
  entropy = false            # a source of random numbers; default true

  [guest.cloud]              # optional, with firmware: what cloud-init sets up at the first start
  user = "anna"              # default "hearth"
  ssh_keys = ["~/.ssh/id_ed25519.pub"]   # public keys, as files or text
  packages = ["qemu-guest-agent"]
  user_data = "nas.yaml"     # instead of these two: a whole file
  seed = "seed.img"          # instead of all these: a finished seed, as `hearth guest show` names it

  [[guest.nic]]              # up to 4
  mac = "02:00:5e:10:20:31"  # optional; otherwise made from cluster, guest and position
  address = "10.7.0.11/24"   # optional: the board answers its DHCP; also gateway and dns, default the cluster's
  macs = "any"               # other addresses that it sends from, for containers or VRRP; or a list of up to 8
  multicast = 5000           # frames to groups and unknown stations that it may send a second; default 500
  xdp = true                 # its driver can attach XDP programs; default false
  vlan = 20                  # the VLAN that it is in, 1 to 4094; default none
  trunk = true               # or it is in all VLANs, and sees their tags; default false
  pci = 2                    # its PCI device number, 1 to 7; default the next

  [[guest.disk]]             # up to 4
  image = "root.ext4"        # a disk image; a writable disk also needs `volume` or `ephemeral`
  volume = "web-data"        # a volume on the board's disk; if it is missing, it is created from `image`
  ephemeral = true           # instead of a volume: the disk returns to its image at every start
  iso = "installer.iso"      # instead of an image: a read-only volume, which boots while no other disk does
  checksum = "9f86d0..."     # for an http(s) URL: its SHA-256 or SHA-512, or a checksum list's URL; also sha256, sha512
  raw = true                 # the image is taken byte for byte, even if it looks compressed or like qcow2
  template = "debian"        # or it is a clone of what `hearth image add` has stored; needs a pool
  thin = true                # no space is reserved for the volume; default only with a template; needs a pool
  copies = 2                 # on how many boards the volume is kept: 1 to 3; default 2 where possible
  replica_timeout = "10s"    # how long a copy may hold up a write before it leaves the in-sync set
  size = 1024                # MiB; default that of the image or template; a volume with neither starts empty
  overlay = 256              # MiB that can be written over an image; default all of it
  read_only = true           # default false
  name = "root"              # default from the file or volume; makes the serial web-root
  serial = "web-root"        # up to 20 characters; default from the names of guest and disk
  pci = 9                    # its PCI device number, 8 to 15; default the next

  [[group]]                  # up to 8: copies of one guest, called app-1, app-2 and so on
  name = "app"               # and a guest's other keys, [[group.nic]], and [[group.disk]] with an image or template
  size = "2..5"              # it grows and shrinks with its load; or a fixed 3; up to 32
                             # shrinking deletes members' volumes, so with a range their disks need disposable = true
  busy = 70                  # the load at which it grows, percent of the members' vCPUs; default 70
  addresses = "10.7.0.21-10.7.0.29/24"   # optional: for the members' first NICs

  [[service]]                # up to 16: one address for many guests
  name = "www"
  address = "10.7.0.50"      # or with a port: "10.7.0.50:80"
  ports = [80, "443:8443", "53/udp"]     # up to 8: port[:guest's port][/tcp or /udp]
  to = "group:app"           # or guests: ["web", "shop"]
  vlan = 20                  # default none
  sticky = true              # a client's address always gets the same guest; default false
  http = "/health"           # the health check asks for this path; default it only connects
  check_port = 8080          # the guest's port that is checked; default that of the first TCP port

A bare number has the unit that is named above. In quotes, sizes and times take units: "2G", "512 MiB", "8GB" (all
powers of 1024); "250ms", "10s", "1h30m". In a path, ~/ is your home folder.

Every mistake is reported at once, with file, line and column, and nothing is written then."#;
