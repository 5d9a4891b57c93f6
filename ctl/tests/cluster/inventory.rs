//! `hearth inventory`, as the real `ansible-inventory` reads it.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::boards::Boards;
use super::named;
use super::services::{cluster, expect};

/// Runs `ansible-inventory` on the wrapper script that the manual gives. It must not warn about anything.
fn ansible_inventory(boards: &Boards, arguments: &[&str]) -> Value {
    let tool = boards.command(&["inventory"]);
    let words = [tool.get_program()].into_iter().chain(tool.get_args());
    let words: Vec<_> = words.map(|it| format!("'{}'", it.display())).collect();
    let script = boards.path("inventory");
    fs::write(
        &script,
        format!("#!/bin/sh\nexec {} \"$@\"\n", words.join(" ")),
    )
    .unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();

    let mut command = Command::new("ansible-inventory");
    for (name, value) in tool.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    let warnings = boards.path("warnings");
    let output = command
        .current_dir(boards.path(""))
        .env("LC_ALL", "C.UTF-8")
        .env("ANSIBLE_HOME", boards.path("ansible"))
        .env("ANSIBLE_INVENTORY_UNPARSED_FAILED", "true")
        .arg("-i")
        .arg(script)
        .args(arguments)
        .stdin(Stdio::null())
        .stderr(File::create(&warnings).unwrap())
        .output()
        .expect("ansible-inventory, from Debian's ansible-core");
    assert_eq!(fs::read_to_string(warnings).unwrap(), "");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn ansible_reads_the_inventory() {
    let boards = cluster();
    let create = "service create my-shop 10.7.0.50:80 --to one,two --timeout 60";
    expect(&boards, 0, create, "my-shop");
    let status = boards.well();

    let list = ansible_inventory(&boards, &["--list"]);
    let hosts = |group: &str| &list[group]["hosts"];
    assert_eq!(
        hosts("hearth"),
        &json!(["db", "one", "spare", "tagged", "two", "web"])
    );
    assert_eq!(hosts("no_address"), &json!(["db", "spare", "web"]));
    assert_eq!(hosts("service_my_shop"), &json!(["one", "two"]));
    assert_eq!(hosts("state_stopped"), &json!(["spare"]));
    let board = named(&status, "guests", "one")["board"].as_str().unwrap();
    let neighbours = hosts(&format!("board_{board}")).as_array().unwrap();
    assert!(neighbours.contains(&"one".into()), "{list:#}");

    let variables = &list["_meta"]["hostvars"];
    for (guest, address, source) in [
        ("one", "10.7.0.21", "configured"),
        ("two", "10.7.0.22", "learned"),
    ] {
        assert_eq!(variables[guest]["ansible_host"], address);
        assert_eq!(variables[guest]["hearth_address_source"], source);
    }
    assert_eq!(variables["web"].get("ansible_host"), None);

    let one: Value =
        serde_json::from_str(&boards.says(0, &["inventory", "--host", "one"])).unwrap();
    assert_eq!(one, variables["one"]);
    expect(
        &boards,
        3,
        "inventory --host nobody",
        "there is no guest nobody",
    );
    expect(
        &boards,
        2,
        "inventory --list --host one",
        "cannot be used with",
    );
}
