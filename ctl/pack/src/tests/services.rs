//! Addresses, groups and services: what reaches the first cluster state, and where mistakes are reported.

use cluster_proto::guest_from_state::manifest_guest;
use cluster_proto::ids::{GroupId, GuestId, GuestSet, ServiceId};
use cluster_proto::initial_state::initial_state;
use cluster_proto::manifest::HEAD_BYTES;
use cluster_proto::state::types::SERVICE_MAC_PREFIX;

use super::*;

const CLUSTER: &str = "\
[cluster]
name = 'home'
gateway = '10.7.0.254'
dns = '10.7.0.253'
[[board]]
name = 'alpha'
memory = 122
address = '10.7.0.1/24'
[[board]]
name = 'beta'
memory = 122
address = '10.7.0.2/24'
[[guest]]
name = 'db'
memory = 16
kernel = 'flat.bin'
prefer_apart = 2
[[guest.nic]]
address = '10.7.0.11/24'
[[guest.nic]]
vlan = 20
address = '10.20.0.11/24'
dns = []
[[group]]
name = 'web'
size = '2..5'
addresses = '10.7.0.21-10.7.0.29/24'
memory = 32
kernel = 'Image'
[[group.nic]]
gateway = '10.7.0.11'
[[group.disk]]
image = 'initrd'
[[service]]
name = 'www'
address = '10.7.0.50'
ports = ['53/udp', '443:8443', 80]
to = 'group:web'
http = '/health'
[[service]]
name = 'sql'
address = '10.7.0.50:5432'
to = ['db']
sticky = true
";

fn first_state(text: &str) -> Box<FullClusterState> {
    let folder = folder();
    pack(&folder, text, Some("alpha")).unwrap();
    let (plan, _) = whole(&folder.path().join("cluster.toml")).unwrap();
    plan.first_cluster_state().unwrap()
}

#[test]
fn a_cluster_begins_with_its_addresses_members_and_services() {
    let state = first_state(CLUSTER);
    let addresses = |id| {
        let guest = manifest_guest(&state, id, state.definition(id))
            .unwrap()
            .guest;
        let all = guest.nics.iter().flat_map(|it| &it.address);
        all.map(|it| format!("{} {}", guest.name, address_text(it)))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        state
            .guests()
            .flat_map(|it| addresses(it.0))
            .collect::<Vec<_>>(),
        [
            "db 10.7.0.11/24, gateway 10.7.0.254, DNS 10.7.0.253",
            "db 10.20.0.11/24",
            "web-1 10.7.0.21/24, gateway 10.7.0.11, DNS 10.7.0.253",
            "web-2 10.7.0.22/24, gateway 10.7.0.11, DNS 10.7.0.253",
        ]
    );
    assert_eq!(state.prefer_apart(GuestId(0)), 2);
    assert_eq!(
        state.backends(ServiceId(0)),
        state.group(GroupId(0)).unwrap().members
    );
    assert_eq!(state.backends(ServiceId(1)), GuestSet::from_bits(1));
    let [www, sql] = [0, 1].map(|at| state.service(ServiceId(at)).unwrap().spec.mac);
    assert!(www == sql && www.starts_with(&SERVICE_MAC_PREFIX));
}

#[test]
fn groups_and_services_are_listed() {
    let text = pack(&folder(), CLUSTER, Some("beta")).unwrap().to_string();
    for part in [
        "template web-0: 1 vCPU, 32 MiB",
        "VLAN 20, address 10.20.0.11/24\n",
        "group web: copies of web-0, size 2..5, busy 70 %, addresses 10.7.0.21-10.7.0.29/24\n",
        "ports 53/udp, 443:8443, 80; to group:web; health check: GET /health on port 8443\n",
        "ports 5432; to db; sticky; health check: TCP port 5432\n",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn addresses_do_not_clash_across_vlans() {
    for address in [
        "10.7.0.1",
        "10.7.0.11",
        "10.7.0.21",
        "10.7.0.255",
        "10.7.0.50",
    ] {
        let text = CLUSTER.replace("10.7.0.50:5432'", &format!("{address}:80'\nvlan = 20"));
        let state = first_state(&text);
        let [www, sql] = [0, 1].map(|at| state.service(ServiceId(at)).unwrap().spec.mac);
        assert_ne!(www, sql);
    }
}

#[test]
fn a_resealed_manifest_with_any_bit_changed_is_refused_or_usable() {
    let folder = folder();
    pack(&folder, CLUSTER, Some("alpha")).unwrap();
    let sound = manifest(&folder.path().join("cluster.toml"), "alpha").unwrap();
    let (mut state, mut refused) = (Box::new(FullClusterState::new()), 0);
    for bit in HEAD_BYTES * 8..sound.len() * 8 {
        let mut bytes = sound.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let checksum = crc32c(&bytes[HEAD_BYTES..]).to_le_bytes();
        bytes[HEAD_BYTES - 4..HEAD_BYTES].copy_from_slice(&checksum);
        let Ok(view) = ManifestView::parse(&bytes) else {
            refused += 1;
            continue;
        };
        assert!(Balancing::of(&view).to_string().starts_with("group "));
        state.clear();
        if initial_state(&view, &mut state).is_ok() {
            assert_eq!(state.services().count(), view.services().count());
        }
    }
    assert!(refused > 0);
}

/// A text of [`CLUSTER`], what replaces it, and the line and message of the only mistake then.
#[rustfmt::skip]
const MISTAKES: &[(&str, &str, usize, &str)] = &[
    ("'10.7.0.253'", "['1.0.0.1', '1.0.0.2', '1.0.0.3', '1.0.0.4']", 4, "too many name servers"),
    ("'10.7.0.253'", "'router'", 4, "is not an IPv4 address"),
    ("10.7.0.11/24", "10.7.0.11", 19, "has no prefix length"),
    ("10.7.0.11/24", "10.7.0.0/24", 19, "network or broadcast address"),
    ("10.7.0.11/24", "10.7.0.2/24", 19, "is the address of board beta"),
    ("vlan = 20\naddress = '10.20", "address = '10.7", 21, "is the address of guest db"),
    ("dns = []", "gateway = '10.7.0.254'", 23, "cannot be the gateway of 10.20.0.11/24"),
    ("address = '10.20.0.11/24'", "", 23, "cannot have `dns`"),
    ("dns = []", "mac = '06:48:53:00:00:01'", 23, "reserved for services"),
    ("'db'", "'web-3'", 14, "belongs to group web"),
    ("size = '2..5'", "", 24, "has no `size`"),
    ("'2..5'", "'2..10'", 27, "too small for 10 members"),
    ("'2..5'", "6", 7, "need 220 MiB of memory in all, and 194 MiB"),
    ("memory = 32", "memory = 96", 28, "at most 97 MiB are free"),
    ("10.7.0.11/24", "10.7.0.25/24", 27, "10.7.0.25 is the address of guest db"),
    ("10.7.0.29/24", "10.7.0.254/24", 27, "is the gateway of guest db"),
    ("gateway = '10.7.0.11'", "gateway = '10.7.0.29'", 27, "is the members' gateway"),
    ("gateway = '10.7.0.11'", "address = '10.7.0.30/24'", 31, "cannot have `address`"),
    ("gateway = '10.7.0.11'", "mac = '02:00:00:00:00:01'", 31, "cannot have `mac`"),
    ("memory = 32", "memory = 32\nboard = 'beta'", 29, "cannot have `board`"),
    ("'initrd'", "'initrd'\nvolume = 'data'", 34, "cannot have `volume`"),
    ("50:5432", "1:5432", 42, "is the address of board alpha"),
    ("50:5432", "29:5432", 42, "is in the range of group web"),
    ("50:5432", "254:5432", 42, "is the gateway of guest db"),
    ("50:5432", "255:5432", 42, "is the broadcast address of 10.7.0.0/24"),
    ("10.7.0.50:5432'", "10.20.0.0:1'\nvlan = 20", 42, "network address of 10.20.0.0/24 in VLAN 20"),
    ("50:5432", "50:443", 42, "service www has port 443"),
    ("50:5432", "50", 40, "has no port"),
    (", 80]", ", 443]", 37, "given twice"),
    (", 80]", ", 1, 2, 3, 4, 5, 6, 7]", 37, "9 ports"),
    (", '443:8443', 80]", "]", 39, "no TCP port"),
    ("'sql'", "'www'", 41, "another service called"),
    ("['db']", "[]", 40, "no back ends"),
    ("['db']", "['db', 'bd']", 43, "there is no guest called \"bd\""),
    ("['db']", "['web-1']", 43, "there is no [[guest]] called"),
    ("['db']", "['db', 'group:web']", 43, "one of several back ends"),
    ("group:web", "group:db", 38, "there is no group called"),
    ("sticky = true", "vlan = 30", 43, "guest db has no NIC in VLAN 30"),
    ("gateway = '10.7.0.11'", "vlan = 30", 38, "group web has no NIC in the untagged network"),
];

/// The mistakes in the text itself.
fn located(text: &str) -> Vec<(usize, String)> {
    let all = mistakes(text).into_iter();
    all.filter_map(|(line, message)| Some((line?, message)))
        .collect()
}

#[test]
fn each_mistake_is_reported_once_at_its_line() {
    for &(old, new, line, message) in MISTAKES {
        let found = located(&CLUSTER.replace(old, new));
        assert!(
            matches!(&found[..], [only] if only.0 == line && only.1.contains(message)),
            "{new}: {found:?}"
        );
    }
}

#[test]
fn limits_are_reported() {
    let says = |text: String, part: &str| {
        let found = located(&text);
        assert!(
            found.iter().any(|it| it.1.contains(part)),
            "{part}: {found:?}"
        );
    };
    let with = |count, table: &str| {
        (1..=count).fold(CLUSTER.to_string(), |all, n: u8| {
            all + &table.replace('N', &n.to_string())
        })
    };
    let group = "[[group]]\nname = 'gN'\nsize = 30\nmemory = 8\nkernel = 'flat.bin'\n";
    says(with(8, group), "9 groups");
    let guests = with(
        206,
        "[[guest]]\nname = 'nN'\nmemory = 8\nkernel = 'flat.bin'\n",
    );
    says(guests + &group.replace('N', "1"), "at least 241 guests");
    says(
        with(
            15,
            "[[service]]\nname = 'sN'\naddress = '10.7.0.60:N'\nto = 'db'\n",
        ),
        "17 services",
    );
    let lone = CLUSTER.replace(
        "[[board]]\nname = 'beta'\nmemory = 122\naddress = '10.7.0.2/24'\n",
        "",
    );
    says(lone, "a service needs a cluster, and");
}
