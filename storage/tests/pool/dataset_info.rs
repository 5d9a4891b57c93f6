//! The names and metadata of datasets, which are part of the disk's format.

use storage::dataset_info::{ImportProgress, Metadata, Role};

#[test]
fn a_name_has_one_role() {
    for (name, role) in [
        ("a-1", Role::Volume("a-1")),
        (
            "a@b",
            Role::Snapshot {
                volume: "a",
                name: "b",
            },
        ),
        ("@b", Role::Template("b")),
        ("+a", Role::IncompleteVolume("a")),
        ("+@b", Role::IncompleteTemplate("b")),
        (
            "a#3",
            Role::Part {
                volume: "a",
                index: 3,
            },
        ),
        ("~1f", Role::Temporary(31)),
    ] {
        assert_eq!(
            (role.name().as_str(), Role::parse(name)),
            (name, Some(role))
        );
    }
    for name in [
        "",
        "@",
        "a@",
        "a@b@c",
        "a+b",
        "A",
        "é",
        "a#x",
        &"a".repeat(64),
    ] {
        assert_eq!(Role::parse(name), None, "{name}");
    }
    assert_eq!(
        Role::Volume("a@b").name(),
        "",
        "a label must not reach another dataset"
    );
}

#[test]
fn metadata_keeps_its_layout() {
    let progress = ImportProgress {
        offset: 4,
        digest: [5; _],
    };
    let metadata = Metadata {
        is_read_only: true,
        time: 2,
        id: 3,
        ..progress.into()
    };
    let bytes = metadata.encode();
    assert_eq!(
        [0, 1, 8, 16, 24, 55, 56].map(|at| bytes[at]),
        [1, 2, 3, 4, 5, 5, 0]
    );
    assert_eq!(
        (Metadata::decode(&bytes), metadata.into()),
        (metadata, progress)
    );
}
