//! What only the sites of 0.3.0 have. The drills `release-container` and `release-compose` cover its containers.

use std::collections::BTreeMap;

use hearth_client::edit::GuestSettings;
use serde_json::Value;
use system::{Cluster, json};

use super::WITHIN;
use super::site::{Site, are_stopped, items, text};

/// A command that lists things, and what a power cut must not change about each of them.
struct Listing {
    command: &'static str,
    /// The key of the answer's array.
    key: &'static str,
    pointers: &'static [&'static str],
}

const LISTINGS: [Listing; 4] = [
    Listing {
        command: "guest",
        key: "guests",
        pointers: &[
            "/wanted",
            "/weight",
            "/cpu_cap",
            "/manager",
            "/group",
            "/policy",
            "/protection/kind",
            "/replicas/copies",
        ],
    },
    Listing {
        command: "service",
        key: "services",
        pointers: &[
            "/address", "/mac", "/ports", "/check", "/manager", "/healthy",
        ],
    },
    Listing {
        command: "group",
        key: "groups",
        pointers: &["/addresses", "/min", "/max", "/manager", "/ready"],
    },
    Listing {
        command: "image",
        key: "images",
        pointers: &["/id", "/bytes", "/boards"],
    },
];

/// The same for `guest show`, whose values include a guest's pending changes.
const SETTINGS: [&str; 7] = [
    "/memory_mib",
    "/vcpus",
    "/command_line",
    "/disks",
    "/nics",
    "/priority",
    "/on_poweroff",
];

/// The same for each volume of a board.
const VOLUME: [&str; 3] = ["/bytes", "/read_only", "/snapshots"];

fn select<'a>(value: &'a Value, pointers: &[&str]) -> Vec<Option<&'a Value>> {
    pointers.iter().map(|it| value.pointer(it)).collect()
}

/// These values of each element of the array under `key`, by the element's name.
fn by_name<'a>(
    value: &'a Value,
    key: &str,
    pointers: &[&str],
) -> BTreeMap<&'a str, Vec<Option<&'a Value>>> {
    let elements = items(value, key);
    elements
        .map(|it| (text(it, "name"), select(it, pointers)))
        .collect()
}

/// Compares a site of `make-site.sh` with what 0.3.0 printed just before the power cut.
pub fn matches_its_last_answers(site: Site, cluster: &Cluster) {
    let released = |name: &str| json::parse::<Value>(site.answer(&format!("{name}.json")));
    for Listing {
        command,
        key,
        pointers,
    } in LISTINGS
    {
        let (old, new) = (
            released(&format!("{command}-list")),
            cluster.query(&[command, "list"]),
        );
        assert_eq!(by_name(&new, key, pointers), by_name(&old, key, pointers));
    }
    for guest in items(&released("guest-list"), "guests").map(|it| text(it, "name")) {
        has_no_pending_changes(cluster, guest);
        let (old, new) = (
            released(&format!("guest-show-{guest}")),
            cluster.query(&["guest", "show", guest]),
        );
        assert_eq!(select(&new, &SETTINGS), select(&old, &SETTINGS), "{guest}");
    }
    let (old, new): (_, Value) = (released("volume-list"), cluster.query(&["volume", "list"]));
    assert_eq!(items(&new, "boards").len(), items(&old, "boards").len());
    for (new, old) in items(&new, "boards").zip(items(&old, "boards")) {
        assert_eq!(
            by_name(new, "volumes", &VOLUME),
            by_name(old, "volumes", &VOLUME),
            "{}",
            old["board"]
        );
    }
}

/// Changes that were pending at the power cut take effect at the guest's next start.
pub fn has_no_pending_changes(cluster: &Cluster, guest: &str) -> GuestSettings {
    let settings = || cluster.query::<GuestSettings>(&["guest", "show", guest]);
    let is_applied = || settings().pending.is_empty();
    assert!(cluster.until(WITHIN, is_applied), "{:?}", settings());
    settings()
}

/// In the main site, `count` was to get the disk `count-extra` at its next start, and `web` more memory.
pub fn has_all_that_it_held(site: Site, cluster: &Cluster) {
    are_stopped(cluster, &["twin"]);
    has_no_pending_changes(cluster, "count");
    assert!(
        cluster
            .good(&["guest", "show", "count"])
            .contains("count-extra")
    );
    assert_eq!(has_no_pending_changes(cluster, "web").memory_mib, 48);
    site.keeps_its_answers(cluster);
}
