//! The site of release 9d2b74e comes up after its power cut.

use super::site::Site;

const SITE: Site = Site {
    commit: "9d2b74e",
    count: 53..=53,
    local: 53..=53,
    stopped: &["twin", "late"],
};

#[test]
fn its_site_comes_up_with_all_that_it_held() {
    let cluster = &SITE.comes_up("released_site");
    SITE.keeps_its_answers(cluster);
    SITE.restores_its_saved_guest(cluster);
}
