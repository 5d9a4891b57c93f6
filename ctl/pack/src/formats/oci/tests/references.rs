//! Parsing alone: nothing here is looked up.

use std::path::Path;

use proptest::proptest;

use crate::oci::{Reference, RegistryReference};

fn in_registry(text: &str) -> RegistryReference {
    match text.parse() {
        Ok(Reference::Registry(reference)) => reference,
        other => panic!("{text}: {other:?}"),
    }
}

#[test]
fn short_names_are_completed_as_docker_does() {
    for (text, full) in [
        ("postgres", "docker.io/library/postgres:latest"),
        (
            "index.docker.io/postgres:17",
            "docker.io/library/postgres:17",
        ),
        ("some-one/a__b.c:V1_2-x", "docker.io/some-one/a__b.c:V1_2-x"),
        ("registry.example/a/b/c", "registry.example/a/b/c:latest"),
        ("localhost/app", "localhost/app:latest"),
        ("nas:5000/app:1", "nas:5000/app:1"),
        ("[::1]:5000/app", "[::1]:5000/app:latest"),
        ("dir:etc", "docker.io/library/dir:etc"),
    ] {
        assert_eq!(
            in_registry(text).skopeo_name(None),
            format!("docker://{full}")
        );
        assert_eq!(text.parse::<Reference>().unwrap().to_string(), text);
    }
}

#[test]
fn paths_are_recognised_by_their_start_or_end() {
    for (text, path) in [
        ("./app", "/site/app"),
        ("../app", "/site/../app"),
        ("/my images/app", "/my images/app"),
        ("images/app.tar.zst", "/site/images/app.tar.zst"),
    ] {
        let reference = text
            .parse::<Reference>()
            .unwrap()
            .relative_to(Path::new("/site"));
        assert_eq!(reference.path().and_then(Path::to_str), Some(path));
        assert_eq!(reference.short_name(), "app");
    }
}

#[test]
fn options_transports_and_malformed_names_are_refused() {
    let names = "|--debug|-a.b/c|dir:/etc|docker-daemon:a:1|docker://a|https://a.example/b.tar|Postgres|a b|a:|\
                 a:-1|a//b|a/../b|a@sha256:12|me:password@a.example/b|a:99999/b|./a\nb";
    for text in names.split('|').chain([&*"a".repeat(513)]) {
        assert!(text.parse::<Reference>().is_err(), "{text}");
    }
}

#[test]
fn only_loopback_hosts_may_go_without_tls() {
    let is_loopback = |host| in_registry(&format!("{host}/app")).is_loopback();
    assert_eq!(
        ["localhost", "127.0.0.2:5000", "[::1]"].map(is_loopback),
        [true; 3]
    );
    assert_eq!(
        ["localhost.example", "127.0.0.1.example", "192.0.2.1:5000"].map(is_loopback),
        [false; 3]
    );
}

proptest! {
    #[test]
    fn a_completed_name_parses_to_the_same_image(text in "([ab1]{1,2}[-_./:@ é]?){1,5}") {
        if let Ok(Reference::Registry(reference)) = text.parse() {
            let name = reference.skopeo_name(None);
            assert_eq!(in_registry(name.strip_prefix("docker://").unwrap()).skopeo_name(None), name);
        }
    }
}
