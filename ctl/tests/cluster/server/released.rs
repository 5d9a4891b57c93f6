//! The server continues from the databases of each release that had one.

use std::fs;

use super::rig::Site;
use crate::boards::Boards;
use crate::upgrade::released::releases;
use crate::{NAMES, THREE};

#[test]
fn a_released_token_reads_the_released_history() {
    for release in releases() {
        let (folder, boards) = (release.unpacked(), Boards::start(THREE, &NAMES, &[]));
        fs::rename(
            folder.path().join("cluster.server"),
            boards.path("cluster.server"),
        )
        .unwrap();
        let site = Site::serving(boards, &[]);
        let token = fs::read_to_string(folder.path().join("reader.token")).unwrap();
        let events = site.with_secret(token.trim()).get("/events?guest=rom");
        if let Some(event) = release.event {
            assert!(events.to_string().contains(event), "{events}");
        }
        let listed = site.tokens(&["list", "--json"]);
        assert!(listed.contains(release.token_created), "{listed}");
        site.admin().get("/notifications");
    }
}
