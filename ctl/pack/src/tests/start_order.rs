//! `after` in `[[guest]]`.

use cluster_proto::ids::{GuestId, GuestSet};

use super::*;

/// Two boards, and the guests `web`, `app` and `db` with these values of `after`, in lines 7, 12 and 17.
fn cluster(after: [&str; 3]) -> String {
    let boards = "board = [{ name = 'alpha', address = '10.7.0.1/24' }, { name = 'beta', address = '10.7.0.2/24' }]";
    let guests = ["web", "app", "db"].iter().zip(after).map(|(name, after)| {
        format!("[[guest]]\nname = '{name}'\nmemory = 16\nkernel = 'flat.bin'\nafter = {after}\n")
    });
    format!(
        "cluster.name = 'home'\n{boards}\n{}",
        String::from_iter(guests)
    )
}

#[test]
fn the_order_reaches_the_first_cluster_state() {
    let folder = folder();
    let text = cluster(["['app', 'db']", "['db']", "[]"]);
    pack(&folder, &text, Some("alpha")).unwrap();
    let (plan, _) = whole(&folder.path().join("cluster.toml")).unwrap();
    let state = plan.first_cluster_state().unwrap();
    assert_eq!(
        [0, 1, 2].map(|it| state.dependencies(GuestId(it))),
        [0b110, 0b100, 0].map(GuestSet::from_bits)
    );
}

#[test]
fn cycles_and_unknown_names_are_refused_with_their_line() {
    for (after, line, message) in [
        (["['bd']", "[]", "[]"], 7, "there is no guest called \"bd\""),
        (
            ["[]", "['app']", "[]"],
            12,
            "`after` has a cycle: app after app",
        ),
        (
            ["['app']", "['db']", "['web']"],
            17,
            "`after` has a cycle: db after web after app after db",
        ),
    ] {
        let mut found = mistakes(&cluster(after));
        // The other mistake is that no board was chosen.
        found.retain(|it| it.0.is_some());
        assert_eq!(found, [(Some(line), message.to_string())]);
    }
    assert_eq!(
        guest_mistake("memory = 16\nkernel = 'flat.bin'\nafter = ['web']"),
        (
            6,
            "`after` needs a cluster, and this board is standalone".into()
        )
    );
}
