//! Sizes and times with units.

use super::*;

/// A configuration with every key that is a size or a time, one on each line from line 2 on.
fn configuration(values: [&str; 7]) -> String {
    let [failover, board, memory, size, overlay, timeout, replace] = values;
    format!(
        "cluster.name = 'home'
cluster.patience = {failover}
board = [{{ name = 'a', address = '10.7.0.1/24', memory = {board} }}, {{ name = 'b', address = '10.7.0.2/24' }}]
guest = [{{ name = 'web', kernel = 'flat.bin', memory = {memory}, disk = [
  {{ image = 'Root.ext4', size = {size},
    overlay = {overlay} }},
  {{ volume = 'data', copies = 2, patience = {timeout},
    replace_after = {replace} }}] }}]
"
    )
}

const BARE: [&str; 7] = ["1500", "2048", "512", "8192", "6", "30", "5400"];

#[test]
fn the_same_values_give_the_same_package_however_they_are_written() {
    let folder = folder();
    let package = |text: String| {
        let path = folder.path().join("cluster.toml");
        fs::write(&path, text).unwrap();
        // A package has the time of its newest file.
        let file = fs::File::options().write(true).open(&path).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        pack_again(&folder, Some("a")).unwrap();
        package_without_text(&folder)
    };
    let with_units = [
        "'1.5s'",
        "'2G'",
        "'512 MiB'",
        "'8GB'",
        "'6144k'",
        "'30s'",
        "'1h30m'",
    ];
    let expected = package(configuration(BARE));
    assert!(package(configuration(with_units)) == expected);
    assert!(package(with_standard_keys(with_units)) == expected);
}

fn with_standard_keys(values: [&str; 7]) -> String {
    configuration(values)
        .replace("cluster.patience", "cluster.failover_timeout")
        .replace("patience", "replica_timeout")
}

#[test]
fn a_timeout_needs_its_unit_and_has_one_name_at_a_time() {
    let located =
        |text: &str| Vec::from_iter(mistakes(text).into_iter().filter(|it| it.0.is_some()));
    let bare = |line, key| {
        (
            Some(line),
            format!("`{key}` is a time with its unit, in quotes, not an integer"),
        )
    };
    assert_eq!(
        located(&with_standard_keys(BARE)),
        [bare(2, "failover_timeout"), bare(7, "replica_timeout")]
    );
    let both = format!("cluster.failover_timeout = '1s'\n{}", configuration(BARE));
    assert_eq!(
        located(&both),
        [(
            Some(3),
            "`patience` and `failover_timeout` are the same setting".into()
        )]
    );
}

#[test]
fn a_wrong_amount_is_reported_at_its_line() {
    let cases = [
        (0, "'1m'", "`failover_timeout` is out of range"),
        (1, "'2s'", "\"2s\" is not a size"),
        (2, "'3M'", "`memory` is an odd number of MiB"),
        (3, "'1.2G'", "\"1.2G\" is not a whole number of MiB"),
        (4, "'6'", "\"6\" has no unit"),
        (5, "'1500ms'", "\"1500ms\" is not a whole number of seconds"),
        (
            6,
            "1.5",
            "`replace_after` is a whole number of seconds or a text with a unit, not a float",
        ),
    ];
    for (key, value, message) in cases {
        let mut values = BARE;
        values[key] = value;
        let found = mistakes(&configuration(values));
        let expected = (Some(key + 2), message.to_string());
        assert!(found.contains(&expected), "{value}: {found:?}");
    }
}
