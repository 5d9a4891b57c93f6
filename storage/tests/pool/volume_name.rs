//! Which texts are names of volumes.

use storage::VolumeName;

#[test]
fn names_are_labels() {
    for good in ["a", "web-data", "0", &"x".repeat(63)] {
        assert_eq!(VolumeName::new(good).unwrap().as_str(), good);
    }
    for bad in [
        "",
        "-a",
        "a-",
        "A",
        "a.b",
        "a_b",
        "ä",
        "a\0",
        &"x".repeat(64),
    ] {
        assert!(VolumeName::new(bad).is_none(), "{bad}");
    }
}
