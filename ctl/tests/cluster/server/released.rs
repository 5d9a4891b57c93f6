//! The server continues from the databases of release 9d2b74e.

use std::fs;

use super::rig::Site;
use crate::boards::Boards;
use crate::upgrade::released::unpacked;
use crate::{NAMES, THREE};

#[test]
fn a_released_token_reads_the_released_history() {
    let (release, boards) = (unpacked(), Boards::start(THREE, &NAMES, &[]));
    fs::rename(
        release.path().join("cluster.server"),
        boards.path("cluster.server"),
    )
    .unwrap();
    let site = Site::serving(boards, &[]);
    let token = fs::read_to_string(release.path().join("reader.token")).unwrap();
    let events = site.with_secret(token.trim()).get("/events?guest=rom");
    assert!(
        events.to_string().contains("rom was given to gamma"),
        "{events}"
    );
    let listed = site.tokens(&["list", "--json"]);
    assert!(listed.contains("1798624682634"), "{listed}");
    site.admin().get("/notifications");
}
