//! Guests that are changed by a request, and not through the configuration.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_proto::state::types::Wanted;
use hearth_client::apply::plan_apply;
use hearth_client::edit::{Edited, GuestSettings, plan_edit, show};
use hearth_client::guests::lifecycle;
use hearth_client::{Client, Code, Plan as _, Result, managed};
use serde_json::{Value, json};

use super::firmware::{create, prepared};
use super::rig::*;

/// A guest with comments and PCI, whose keys are in the order of no program.
const WEB: &str = "\
# The shop.
[[guest]]
name = 'web' # as in DNS
# Enough for now.
memory = 16 # MiB
kernel = 'count.elf'
virtio = 'pci'
after = ['db']

[[guest.disk]] # goes soon
volume = 'old'
size = 1
copies = 2
replica_timeout = '20s'

[[guest.nic]]

# The office.
[[guest.nic]]
address = '10.7.0.11/24'

[[guest.disk]] # stays
volume = 'pages'
size = 1
copies = 2

[[service]]
name = 'www'
address = '10.7.0.50:80'
to = ['web'] # only one
";

pub fn edit(client: &mut Client, guest: &str, edit: Value) -> Result<Edited> {
    let plan = plan_edit(client, request!("guest": guest, "edit": edit))?;
    stored(Ok(plan)).execute(client)
}

fn set(client: &mut Client, guest: &str, settings: Value) -> Result<Edited> {
    edit(client, guest, json!({ "set": { "settings": settings } }))
}

fn restart(rig: &Rig, client: &mut Client, guest: &str) {
    rig.settle();
    let request = request!("guest": guest, "action": "restart", "wait": "unlimited");
    lifecycle::plan_power(client, request)
        .unwrap()
        .execute(client)
        .unwrap();
}

fn text(rig: &Rig) -> String {
    fs::read_to_string(rig.path("cluster.toml")).unwrap()
}

/// What `apply` would change, apart from what is pending already.
#[track_caller]
fn unapplied(client: &mut Client) -> Vec<String> {
    let changes = plan_apply(client, request!()).unwrap().report.changes;
    changes.into_iter().map(|it| it.change.into()).collect()
}

/// The MAC addresses and serials, each with its PCI number.
fn identities(guest: &GuestSettings) -> Vec<(String, Option<u8>)> {
    let nics = guest.nics.iter().map(|it| (it.mac.clone(), it.pci));
    nics.chain(guest.disks.iter().map(|it| (it.serial.clone(), it.pci)))
        .collect()
}

fn with_web() -> (Rig, Client) {
    let rig = Rig::start();
    let mut client = rig.connect();
    rig.append(WEB);
    plan_apply(&mut client, request!("wait": false))
        .unwrap()
        .execute(&mut client)
        .unwrap();
    rig.settle();
    (rig, client)
}

#[test]
fn changes_add_up_until_the_next_start_and_can_be_reverted() {
    let (rig, client) = &mut with_web();
    let (before, file) = (stored(show(client, "web")), text(rig));
    let edited = stored(set(client, "web", json!({ "memory_mib": 32 })));
    assert!(
        edited.saved && edited.changes[0].at_next_start,
        "{edited:?}"
    );
    set(client, "web", json!({ "vcpus": 2, "priority": 7 })).unwrap();
    edit(client, "web", json!({ "remove_nic": "1" })).unwrap();
    edit(client, "web", json!({ "remove_disk": "old" })).unwrap();
    let pending = show(client, "web").unwrap().pending;
    assert_eq!(pending[..2], ["memory 16 MiB -> 32 MiB", "vCPUs 1 -> 2"]);
    assert!(
        pending.contains(&"other disks (without web-old)".into()),
        "{pending:?}"
    );
    assert!(
        text(rig).contains("# Enough for now.\nmemory = \"32M\" # MiB\n"),
        "{}",
        text(rig)
    );

    edit(client, "web", json!("revert")).unwrap();
    let after = show(client, "web").unwrap();
    assert_eq!(
        (after.memory_mib, after.priority, after.pending.len()),
        (16, 7, 0)
    );
    assert_eq!(identities(&after), identities(&before));
    assert_eq!(unapplied(client), [""; 0], "{}", text(rig));
    assert_fails(edit(client, "web", json!("revert")), Code::NotFound);
    for comment in file.lines().filter_map(|it| it.split_once('#')) {
        assert_eq!(
            text(rig).contains(comment.1),
            comment.1 != " goes soon",
            "{}",
            text(rig)
        );
    }

    // What changes at once must outlast what was pending before it.
    set(client, "web", json!({ "memory_mib": 24 })).unwrap();
    set(client, "web", json!({ "priority": 9 })).unwrap();
    restart(rig, client, "web");
    let after = show(client, "web").unwrap();
    assert_eq!(
        (after.memory_mib, after.priority, after.pending.len()),
        (24, 9, 0)
    );
    assert_eq!(unapplied(client), [""; 0]);
}

#[test]
fn devices_keep_their_identities_when_others_go_and_the_guest_is_renamed() {
    let (rig, client) = &mut with_web();
    let all = identities(&show(client, "web").unwrap());
    let kept = [all[1].clone(), all[3].clone()];
    assert_eq!(
        (kept[0].1, &kept[1]),
        (Some(2), &("web-pages".into(), Some(9)))
    );
    edit(client, "web", json!({ "remove_nic": all[0].0 })).unwrap();
    edit(client, "web", json!({ "remove_disk": "web-old" })).unwrap();
    edit(client, "web", json!({ "rename": "shop" })).unwrap();
    edit(client, "db", json!({ "rename": "sql" })).unwrap();
    set(client, "shop", json!({ "memory_mib": 24 })).unwrap();
    restart(rig, client, "shop");
    assert_eq!(identities(&show(client, "shop").unwrap()), kept);
    assert_eq!(unapplied(client), [""; 0], "{}", text(rig));
    let file = text(rig);
    assert!(
        file.contains("after = [\"sql\"]") && file.contains("to = [\"shop\"] # only one"),
        "{file}"
    );
    assert!(rig.volumes().iter().any(|it| it.contains("/old:")));

    // New guests with the old names get addresses of their own.
    for name in ["web", "db"] {
        rig.append(&format!(
            "[[guest]]\nname = '{name}'\nmemory = 16\nkernel = 'count.elf'\nnic = [{{}}, {{}}]\n"
        ));
    }
    assert_eq!(unapplied(client), ["guest web is new", "guest db is new"]);

    // Numbers are used again only when there are no others.
    let mut numbers = Vec::new();
    for _ in 0..6 {
        let nics = |client: &mut Client| show(client, "shop").unwrap().nics;
        let before = nics(client);
        edit(client, "shop", json!({ "add_nic": {} })).unwrap();
        numbers.extend(
            nics(client)
                .iter()
                .filter(|it| !before.contains(it))
                .filter_map(|it| it.pci),
        );
        edit(client, "shop", json!({ "remove_nic": before[0].mac })).unwrap();
    }
    assert_eq!(numbers, [3, 4, 5, 6, 7, 1]);
    restart(rig, client, "shop");
    assert_eq!(unapplied(client), ["guest web is new", "guest db is new"]);
}

#[test]
fn a_guest_from_an_image_is_changed_without_a_file_and_can_then_be_pasted_into_it() {
    let (rig, client, request) = &mut prepared();
    (request.save, request.iso) = (false, Some(rig.path("seed.img").display().to_string()));
    create(client, request).unwrap();
    let (file, before) = (text(rig), show(client, "nas").unwrap());
    let uuid = before
        .table
        .lines()
        .find(|it| it.starts_with("uuid"))
        .unwrap();
    // Nothing of the guest is needed on this machine.
    fs::remove_file(rig.path("efi.fd")).unwrap();
    fs::remove_dir_all(rig.path("cluster.firmware")).unwrap();
    assert_eq!(
        set(client, "nas", json!({ "vcpus": 1 })).unwrap().changes,
        []
    );

    edit(
        client,
        "nas",
        json!({ "add_disk": { "name": "data", "size_mib": 2 } }),
    )
    .unwrap();
    edit(
        client,
        "nas",
        json!({ "add_disk": { "template": "debian" } }),
    )
    .unwrap();
    let ejected = edit(client, "nas", json!({ "eject": null })).unwrap();
    assert!(
        ejected
            .done
            .contains("`hearth volume remove nas-root-seed-img`"),
        "{ejected:?}"
    );
    edit(client, "nas", json!({ "remove_disk": "root" })).unwrap();
    edit(client, "nas", json!({ "rename": "vault" })).unwrap();
    restart(rig, client, "vault");
    let after = show(client, "vault").unwrap();
    let disks = [
        ("nas-data".into(), Some(10)),
        ("nas-disk4".into(), Some(11)),
    ];
    assert_eq!(
        identities(&after),
        [&identities(&before)[..1], &disks].concat()
    );
    assert!(
        after.table.contains(uuid) && after.table.contains("variables = \"nas-root-efivars\""),
        "{}",
        after.table
    );
    assert_eq!((text(rig), after.in_file), (file, false));

    rig.append(&after.table);
    assert_eq!(
        unapplied(client),
        ["guest vault: was made by a command, and the file manages it from now on"]
    );
    pack_board(&rig.path("cluster.toml"), "alpha", &rig.path("boot.cpio")).unwrap();
}

#[test]
fn apply_finishes_a_rename_whose_tool_was_killed() {
    let (rig, client) = &mut with_web();
    let before = identities(&show(client, "web").unwrap());
    let rename = |client: &mut Client| edit(client, "web", json!({ "rename": "shop" }));
    rig.at("is called shop", |_| panic!("the tool is killed"));
    catch_unwind(AssertUnwindSafe(|| rename(client))).unwrap_err();

    let client = &mut rig.connect();
    for refused in [
        rename(client),
        set(client, "web", json!({ "memory_mib": 24 })),
    ] {
        let refusal = refused.unwrap_err().to_string();
        assert!(refusal.contains("`hearth apply`"), "{refusal}");
    }
    assert_eq!(unapplied(client), ["guest web: is called shop"]);
    apply(client, false).unwrap();
    assert_eq!(identities(&show(client, "shop").unwrap()), before);
    assert_eq!(unapplied(client), [""; 0], "{}", text(rig));
}

#[test]
fn a_new_guest_can_take_the_name_of_one_that_was_renamed() {
    let (rig, client, request) = &mut prepared();
    create(client, request).unwrap();
    edit(client, "nas", json!({ "rename": "vault" })).unwrap();
    assert_eq!(unapplied(client), [""; 0], "{}", text(rig));
    create(client, request).unwrap();
    let [old, new] = ["vault", "nas"].map(|it| show(client, it).unwrap());
    assert_ne!(old.nics[0].mac, new.nics[0].mac);
    assert_eq!(
        [&old, &new].map(|it| it.disks[0].volume.as_deref()),
        [Some("nas-root"), Some("nas-root-2")]
    );
    assert_eq!(unapplied(client), [""; 0], "{}", text(rig));
}

#[test]
fn the_table_of_a_guest_with_a_kernel_needs_none_of_its_files() {
    let rig = &Rig::start();
    let client = &mut rig.connect();
    let original = text(rig);
    let late = guest_table(
        "late",
        "image = 'seed.img', size = 4, ephemeral = true, overlay = 2",
    );
    rig.append(&format!(
        "{late}initrd = 'seed.img'\nnic = [{{ vlan = 7, macs = 'any' }}]\ncheck = 'tcp:22'\n"
    ));
    apply(client, false).unwrap();
    fs::write(rig.path("cluster.toml"), original).unwrap();
    fs::write(rig.path("other"), [7; 5_000]).unwrap();
    edit(
        client,
        "late",
        json!({ "set": { "kernel": rig.path("other") } }),
    )
    .unwrap();
    fs::remove_file(rig.path("other")).unwrap();
    edit(client, "late", json!({ "add_disk": { "size_mib": 1 } })).unwrap();
    restart(rig, client, "late");
    let table = show(client, "late").unwrap().table;
    let kernel = table.lines().find_map(|it| it.strip_prefix("kernel = \""));
    let (path, comment) = kernel.unwrap().split_once("\" # ").unwrap();
    assert_eq!(comment, "`hearth apply` fetches it from the cluster");
    rig.append(&table);
    assert_eq!(unapplied(client), [""; 0], "{}", text(rig));
    assert!(rig.path(path).exists());
}

#[test]
fn an_edit_changes_only_what_it_names_also_where_the_file_differs() {
    let rig = &Rig::start();
    let client = &mut rig.connect();
    rig.edit("memory = 32", "memory = 40\npriority = 3");
    rig.want(FILES, Wanted::Stopped);
    let edited = set(client, "files", json!({ "vcpus": 2, "priority": 100 })).unwrap();
    assert!(
        !edited.changes[0].at_next_start && !rig.runs(FILES),
        "{edited:?}"
    );
    edit(client, "files", json!({ "add_disk": { "size_mib": 1 } })).unwrap();
    assert!(
        rig.volumes()
            .iter()
            .any(|it| it.starts_with("gamma/files-disk2"))
    );
    assert_eq!(unapplied(client), ["guest files: memory 32 MiB -> 40 MiB"]);
}

#[test]
fn what_is_refused_or_cancelled_changes_nothing() {
    let (rig, client) = &mut with_web();
    managed::adopt(client, "files").unwrap();
    let mac = show(client, "db").unwrap().nics[0].mac.clone();
    let state = |client: &mut Client| (show(client, "web").unwrap(), text(rig), rig.volumes());
    let before = state(client);
    for (guest, change, advice) in [
        (
            "files",
            json!({ "rename": "nas" }),
            "Kubernetes manages files",
        ),
        (
            "web",
            json!({ "rename": "db" }),
            "there is a guest db already",
        ),
        (
            "web",
            json!({ "rename": "Shop" }),
            "cannot be a guest's name",
        ),
        (
            "web",
            json!({ "set": { "settings": { "memory_mib": 60_000 } } }),
            "no board could run guest web",
        ),
        (
            "web",
            json!({ "set": { "settings": { "vcpus": 0 } } }),
            "vcpus",
        ),
        (
            "web",
            json!({ "set": { "settings": { "allowed": ["gamma"] } } }),
            "allow those boards",
        ),
        (
            "web",
            json!({ "add_disk": { "volume": "data" } }),
            "belongs to guest db",
        ),
        (
            "web",
            json!({ "add_disk": { "volume": "typo" } }),
            "no volume typo",
        ),
        (
            "web",
            json!({ "add_disk": { "size_mib": 1, "copies": 3 } }),
            "hearth volume copies",
        ),
        (
            "web",
            json!({ "add_nic": { "mac": mac } }),
            "guest db has the MAC address",
        ),
        (
            "db",
            json!({ "add_nic": { "address": "10.7.0.11/24" } }),
            "10.7.0.11",
        ),
        (
            "web",
            json!({ "remove_disk": "typo" }),
            "it has old and pages",
        ),
        ("web", json!({ "eject": null }), "has no ISO"),
        ("web", json!({ "eject": "old" }), "is no ISO"),
    ] {
        let error = edit(client, guest, change).unwrap_err();
        assert!(error.message.contains(advice), "{error}");
    }
    assert_eq!(state(client), before);
    rig.cancel_at("other disks");
    let request =
        request!("guest": "web", "edit": { "add_disk": { "size_mib": 1 } }, "restart": true);
    assert_fails(
        plan_edit(client, request).unwrap().execute(client),
        Code::Cancelled,
    );
    assert_eq!(state(&mut rig.client()), before);
}

#[test]
fn a_guest_is_deleted_with_its_own_volumes_only() {
    let rig = &Rig::start();
    let client = &mut rig.connect();
    rig.put(GAMMA, "data", "june", 1);
    assert_fails(
        lifecycle::plan_delete_with_volumes(client, "db"),
        Code::Conflict,
    );
    super::snapshots::take(client, "db", "monday").unwrap();
    rig.want(DB, Wanted::Stopped);
    let plan = lifecycle::plan_delete_with_volumes(client, "db").unwrap();
    let destroys = plan.preview().destroys;
    assert_eq!(
        destroys[2],
        "whatever is on volume data of beta is lost (1 MiB); its snapshot monday goes with it"
    );
    plan.execute(client).unwrap();
    assert_eq!(rig.volumes(), ["gamma/data: june", "gamma/store: mail"]);
}
