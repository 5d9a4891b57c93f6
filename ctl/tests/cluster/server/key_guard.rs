//! What each role can do to the guest that holds the cluster's key.

use std::fs;

use serde_json::{Value, json};

use super::access::operations;
use super::rig::{CLUSTER, Site, volume_bytes};
use super::watching::Console;
use crate::NAMES;

pub const KEY: &str = "hearth-key-0123456789abcdef";
/// The routes for one guest that tell only its status, names and sizes.
const STATUS_ROUTES: [&str; 8] = [
    "get_guest",
    "explain_guest",
    "guest_load",
    "get_protection",
    "get_container",
    "list_snapshots",
    "list_guest_volumes",
    "list_backups",
];

pub fn server_guest_table() -> String {
    format!(
        "[[guest]]\nname = 'hub'\nmemory = 16\nkernel = 'kernel'\nnic = [{{ address = '10.7.0.230/24' }}]\n\
         disk = [{{ volume = '{KEY}', size = 1, copies = 3 }}]\n"
    )
}

/// The usual site, and the guest `hub` with the key's volume. Like an installed server, it is not in the file.
fn site_with_server_guest() -> Site {
    let site = Site::of(&[CLUSTER, &server_guest_table()].concat(), &[]);
    for board in NAMES {
        site.boards.disk(board, |it| it.put(KEY, volume_bytes(KEY)));
    }
    fs::write(site.boards.path("cluster.toml"), CLUSTER).unwrap();
    site.well();
    site
}

/// A valid body for a route below `/volumes/{name}`.
fn volume_body(route: &str) -> Value {
    match route {
        "diff_volume" => json!({ "from": "a", "to": "b" }),
        "grow_volume" => json!({ "bytes": 2 << 20 }),
        "copy_volume" => json!({ "snapshot": "copy" }),
        "set_copies" => json!({ "copies": 2 }),
        _ => json!({}),
    }
}

#[test]
fn every_route_that_names_the_server_or_its_volume_needs_an_admin() {
    let site = site_with_server_guest();
    let admin = site.admin();
    admin.does("POST /guests/hub/rename", json!({ "name": "main" }));
    let users = [
        site.user("v", &["--role=viewer"]),
        site.user("o", &["--role=operator"]),
        site.user("t", &["--role=operator", "--guest=main"]),
    ];
    for (id, (template, _)) in operations(&admin.get("/openapi.json")) {
        let request = template
            .replace("{guest}", "main")
            .replace("/volumes/{name}", &format!("/volumes/{KEY}"));
        for user in users.iter().filter(|_| request != template) {
            let reply = match request.starts_with("GET") {
                true => user.send(&request, &[], b""),
                false => user.change(&request.replace(['{', '}'], ""), volume_body(&id)),
            };
            assert_eq!(
                reply.status == 403,
                !STATUS_ROUTES.contains(&id.as_str()),
                "{id}: {}",
                reply.json
            );
        }
    }
    assert_eq!(users[0].get("/guests/main")["holds_key"], true);
    admin.get("/guests/main/output");
    admin.does("POST /guests/main/snapshots", json!({ "snapshot": "now" }));
    admin
        .change(
            &format!("POST /volumes/{KEY}/export"),
            json!({ "snapshot": "now" }),
        )
        .refused(409, "cannot be copied");
}

#[test]
fn an_operator_has_no_indirect_way_to_the_server() {
    let site = site_with_server_guest();
    let (admin, operator) = (site.admin(), site.user("o", &["--role=operator"]));
    let image = operator.upload(&[1; 5_000]);
    let guest = |key: &str, device: Value| json!({ "name": "spy", "kernel": image, "memory_mib": 16, key: [device] });
    let ports = json!([{ "protocol": "tcp", "port": 443, "guest_port": 443 }]);
    let service =
        |address, to| json!({ "name": "spy", "address": address, "ports": ports, "to": [to] });
    let next_image = format!("{KEY}-oci-0123456789ab");
    for (request, body) in [
        (
            "POST /kernel-guests",
            guest("disks", json!({ "volume": KEY })),
        ),
        (
            "POST /volumes",
            json!({ "name": next_image, "image": image, "copies": 1 }),
        ),
        (
            "POST /volumes/data/snapshot",
            json!({ "snapshot": next_image }),
        ),
        (
            "POST /templates",
            json!({ "name": format!("oci-{:032x}", 1), "image": image }),
        ),
        ("PUT /groups/spies", json!({ "from": "hub" })),
        ("POST /services", service("10.7.0.50", "hub")),
    ] {
        operator
            .change(request, body)
            .refused(403, "needs the role admin");
    }
    for (request, body) in [
        (
            "POST /kernel-guests",
            guest("nics", json!({ "address": "10.7.0.230/24" })),
        ),
        ("POST /services", service("10.7.0.230", "web")),
    ] {
        operator.change(request, body).refused(409, "10.7.0.230");
    }

    let mut console = Console::open(&operator, "web");
    admin.confirms("POST /guests/web/stop", json!({}));
    admin.does("POST /guests/web/rename", json!({ "name": "old" }));
    admin.does("POST /guests/hub/rename", json!({ "name": "web" }));
    console.shows("needs the role admin");
}
