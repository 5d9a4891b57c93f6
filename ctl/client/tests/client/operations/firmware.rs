//! Guests that start by UEFI.

use std::fs;
use std::sync::mpsc;

use cluster_proto::manifest::MachineOptions;
use hearth_client::clone::plan_clone;
use hearth_client::create::{CreatedFromImage, ImageGuestRequest, plan_from_image};
use hearth_client::guests::login_user;
use hearth_client::snapshots::plan_rollback;
use hearth_client::volumes::plan_remove;
use hearth_client::{Client, Code, Plan as _, Result, templates};

use super::policies::{KEYS, policy};
use super::rig::*;
use super::snapshots::take;

/// A cluster, and a request for a guest from its template `debian`.
pub fn prepared() -> (Rig, Client, ImageGuestRequest) {
    let rig = Rig::start();
    let mut client = rig.connect();
    fs::write(rig.path("efi.fd"), [1; 40_000]).unwrap();
    let add = request!("name": "debian", "file": rig.path("seed.img"));
    templates::plan_add(&mut client, add)
        .unwrap()
        .execute(&mut client)
        .unwrap();
    let request: &ImageGuestRequest = request!(
        "name": "nas", "image": "debian", "memory_mib": 128, "size_mib": 2, "board": "alpha",
        "firmware": rig.path("efi.fd"), "user": "anna", "save": true,
        "ssh_keys": ["ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIN0YS2PLMhB5v0sso6W2CWtCBp1gLb2SbODPFYAB+dt1"]
    );
    (rig, client, request.clone())
}

pub fn create(client: &mut Client, request: &ImageGuestRequest) -> Result<CreatedFromImage> {
    stored(Ok(plan_from_image(client, request)?)).execute(client)
}

/// Applies the configuration, and returns what has changed.
fn applied(client: &mut Client) -> String {
    apply(client, true)
        .unwrap()
        .changes
        .iter()
        .map(|it| format!("{}\n", it.change))
        .collect()
}

fn machine(client: &mut Client, name: &str) -> MachineOptions {
    let view = client.view().unwrap();
    view.state.machine_options(view.guest_named(name).unwrap())
}

#[test]
fn apply_finds_nothing_to_do_whatever_this_machine_has_lost() {
    let (rig, client, request) = &mut prepared();
    request.iso = Some(rig.path("seed.img").display().to_string());
    let table = stored(create(client, request)).table;
    assert!(
        table.contains("thin = true\ncopies = 2") && table.contains("iso = \"seed.img\""),
        "{table}"
    );
    assert_eq!(applied(client), "");
    rig.edit("firmware = \"efi.fd\"", "");
    fs::remove_dir_all(rig.path("cluster.firmware")).unwrap();
    for file in ["efi.fd", "seed.img", "cluster.lock"] {
        fs::remove_file(rig.path(file)).unwrap();
    }
    assert_eq!(applied(client), "");
    rig.edit("[[guest.disk]]\nname = \"iso\"\niso = \"seed.img\"", "");
    assert!(applied(client).contains("volume nas-root-seed-img: guest nas gives it up"));
}

#[test]
fn a_new_guest_gets_a_failover_delay_unless_it_asks_for_another() {
    let (_rig, client, request) = &mut prepared();
    let plan = plan_from_image(client, request).unwrap();
    assert!(
        plan.steps
            .last()
            .unwrap()
            .starts_with("nas gets a `failover_delay` of 10s")
    );
    plan.execute(client).unwrap();
    assert_eq!(policy(client, "nas"), "failover_delay = \"10s\"\n");
    request.name = "box".into();
    request.policy =
        serde_json::from_str(r#"{ "failover_delay_ms": 5000, "check": "tcp:22" }"#).unwrap();
    create(client, request).unwrap();
    assert_eq!(policy(client, "box"), KEYS);
    assert_eq!(applied(client), "");
}

#[test]
fn variables_and_uuid_survive_a_rename_and_a_second_copy() {
    let (rig, client, request) = &mut prepared();
    request.copies = Some(1);
    create(client, request).unwrap();
    rig.write(&[ALPHA], "nas-root-efivars", "vars");
    let before = machine(client, "nas");
    rig.edit("name = \"nas\"", "name = 'box'\nwas = 'nas'");
    rig.edit("copies = 1", "copies = 2");
    assert!(!applied(client).contains("cloud"));
    assert_eq!(machine(client, "box"), before);
    assert!(rig.has("alpha/nas-root-efivars: vars"));
    rig.edit(
        "was = 'nas'",
        "acpi = false\nvirtio = 'mmio'\nagent = false\non_poweroff = 'restart'",
    );
    assert_eq!(
        applied(client),
        "guest box: on_poweroff stop -> restart\n\
         guest box: acpi true -> false; virtio pci -> mmio; agent true -> false\n"
    );
    assert_eq!(applied(client), "");
}

#[test]
fn a_refused_or_cancelled_request_leaves_nothing() {
    let (rig, client, request) = &mut prepared();
    rig.put(GAMMA, "old-root", "mine", 1);
    let inventory = || (rig.volumes(), fs::read(rig.path("cluster.toml")).unwrap());
    let (before, base) = (inventory(), || request.clone());
    for (wrong, code) in [
        (
            ImageGuestRequest {
                name: "old".into(),
                ..base()
            },
            Code::AlreadyExists,
        ),
        (
            ImageGuestRequest {
                memory_mib: Some(60_000),
                ..base()
            },
            Code::NoSpace,
        ),
        (
            ImageGuestRequest {
                image: Some("typo".into()),
                ..base()
            },
            Code::NotFound,
        ),
        (
            ImageGuestRequest {
                image: Some(rig.path("").display().to_string()),
                ..base()
            },
            Code::InvalidRequest,
        ),
    ] {
        assert_fails(create(client, &wrong), code);
    }
    // The firmware's upload is labelled with its path, and follows the volumes.
    rig.cancel_at("label: \"/");
    assert_fails(create(client, request), Code::Cancelled);
    assert_eq!(inventory(), before);
    create(&mut rig.connect(), request).unwrap();
}

#[test]
fn snapshots_and_clones_include_the_variables() {
    let (rig, client, request) = &mut prepared();
    request.iso = Some(rig.path("seed.img").display().to_string());
    create(client, request).unwrap();
    let client = &mut rig.connect();
    rig.write(&[ALPHA], "nas-root-efivars", "vars");
    take(client, "nas", "old").unwrap();
    let plan = plan_clone(
        client,
        request!("guest": "nas", "name": "twin", "snapshot": "old"),
    );
    assert_eq!(
        plan.unwrap().execute(client).unwrap().volumes,
        ["twin-root", "twin-root-seed-img", "twin-root-efivars"]
    );
    assert_ne!(machine(client, "twin").uuid, machine(client, "nas").uuid);
    assert_eq!(login_user(client, "twin").unwrap().as_deref(), Some("anna"));
    rig.write(&[ALPHA], "nas-root-efivars", "news");
    plan_rollback(client, request!("guest": "nas", "snapshot": "old"))
        .unwrap()
        .execute(client)
        .unwrap();
    assert!(rig.has("alpha/nas-root-efivars: vars"));
}

#[test]
fn a_guest_in_no_file_gets_its_lost_images_back() {
    let (rig, client, request) = &mut prepared();
    (request.save, request.stopped) = (false, true);
    create(client, request).unwrap();
    assert_eq!(applied(client), "");
    for board in &mut rig.fake.cluster.lock().boards {
        board.images.retain(|_, it| it.is_packaged);
    }
    for board in [ALPHA, BETA, GAMMA] {
        rig.power(board, false);
        rig.power(board, true);
    }
    assert_eq!(applied(client).matches("is uploaded again").count(), 2);
    assert_eq!(login_user(client, "nas").unwrap().as_deref(), Some("anna"));
}

#[test]
fn members_of_a_group_are_instances_of_their_own() {
    let (rig, client, _) = &mut prepared();
    rig.append(
        "[[group]]\nname = 'app'\nsize = 2\nmemory = 128\nfirmware = 'efi.fd'\ncloud = {}\n",
    );
    rig.append("disk = [{ volume = 'root', template = 'debian' }]\n");
    applied(client);
    assert_ne!(machine(client, "app-1").uuid, machine(client, "app-2").uuid);
    rig.edit("firmware = 'efi.fd'", "");
    fs::remove_file(rig.path("cluster.lock")).unwrap();
    assert_eq!(applied(client), "");
}

#[test]
fn a_compressed_image_is_inspected_before_anything_is_created() {
    let (rig, client, request) = &mut prepared();
    let mut with_loader = |loader: &str| {
        let script = format!(
            "mformat -C -f 1440 -i disk; mmd -i disk EFI EFI/debian; mcopy -i disk efi.fd ::EFI/debian/{loader}
             gzip <disk >{loader}.gz"
        );
        let status = std::process::Command::new("sh")
            .args(["-ec", &script])
            .current_dir(rig.path(""))
            .status();
        assert!(status.unwrap().success());
        request.image = Some(rig.path(&format!("{loader}.gz")).display().to_string());
        request.size_mib = None;
        create(client, request)
    };
    let before = rig.volumes();
    let error = with_loader("grubx64.efi").unwrap_err();
    assert!(error.message.contains("is an image for x86"), "{error}");
    assert_eq!(rig.volumes(), before);

    with_loader("grubaa64.efi").unwrap();
    let volume = |name: &str| rig.disk(ALPHA, |it| it.volumes[name].bytes.clone());
    assert!(volume("nas-root").starts_with(&fs::read(rig.path("disk")).unwrap()));
    assert!(
        volume("nas-root-efivars").starts_with(&hearth_pack::boot::variable_store(
            r"\efi\debian\grubaa64.efi"
        ))
    );
    assert_eq!(applied(client), "");
}

#[test]
fn a_request_waits_for_a_cluster_that_is_starting() {
    let rig = Rig::start();
    fs::write(rig.path("efi.fd"), [1; 4096]).unwrap();
    let request =
        request!("name": "nas", "image": "typo", "memory_mib": 128, "firmware": rig.path("efi.fd"));
    // The image is looked for once a board has been chosen.
    assert_fails(plan_from_image(&mut rig.client(), request), Code::NotFound);
}

#[test]
fn an_adopted_clone_keeps_its_address_and_its_own_iso() {
    let (rig, client, request) = &mut prepared();
    (request.copies, request.iso) = (Some(1), Some(rig.path("seed.img").display().to_string()));
    let table = create(client, request).unwrap().table;
    let client = &mut rig.connect();
    plan_clone(client, request!("guest": "nas", "name": "twin"))
        .unwrap()
        .execute(client)
        .unwrap();
    assert!(rig.has("alpha/twin-root-seed-img: seed"));
    rig.append(&table.replace("\"nas", "\"twin").replace("uuid =", "#"));
    let changes = applied(client);
    assert!(
        ["NICs", "uuid", "new on"]
            .iter()
            .all(|it| !changes.contains(it)),
        "{changes}"
    );
}

#[test]
fn a_guest_that_is_no_longer_wanted_gets_its_button_pressed() {
    let (rig, client, request) = &mut prepared();
    let id = cluster_proto::ids::GuestId(create(client, request).unwrap().created.number);
    let client = &mut rig.connect();
    rig.edit("name = \"nas\"", "name = 'nas'\nwanted = 'stopped'");
    applied(client);
    assert!(!rig.runs(id));
    assert_ne!(rig.fake.cluster.lock().script.presses, 0);
}

#[test]
fn a_guest_that_is_created_again_is_another_machine() {
    let [first, second] = [prepared(), prepared()].map(|(_rig, mut client, request)| {
        create(&mut client, &request).unwrap();
        machine(&mut client, "nas").uuid
    });
    assert_ne!(first, second);
}

/// Receives a message once a progress event contains `text`.
fn watch(rig: &Rig, text: &'static str) -> mpsc::Receiver<()> {
    let (sender, receiver) = mpsc::channel();
    rig.at(text, move |_| sender.send(()).unwrap());
    receiver
}

#[test]
fn a_truncated_image_needs_raw_and_an_oversized_disk_gets_a_note() {
    let (rig, client, request) = &mut prepared();
    let mut image = vec![0; 1 << 20];
    // An extended partition of 32 MiB, which might hold a boot loader.
    (image[450], image[460], image[510], image[511]) = (5, 1, 0x55, 0xaa);
    fs::write(rig.path("cut.img"), image).unwrap();
    request.image = Some(rig.path("cut.img").display().to_string());
    let error = create(client, request).unwrap_err();
    assert!(error.message.contains("cut.img is truncated"), "{error}");
    (request.raw, request.size_mib) = (true, Some(65));
    let note = watch(rig, "nas-root is thin and may grow");
    assert!(
        create(client, request)
            .unwrap()
            .table
            .contains("raw = true")
    );
    note.try_recv().unwrap();
}

#[test]
fn a_deleted_image_is_mentioned_only_if_its_volume_is_missing() {
    let (rig, client, request) = &mut prepared();
    request.iso = Some(rig.path("seed.img").display().to_string());
    create(client, request).unwrap();
    fs::remove_file(rig.path("seed.img")).unwrap();
    let note = watch(rig, "is not there");
    assert!(apply(&mut rig.connect(), false).unwrap().next.is_empty() && note.try_recv().is_err());
    rig.add_guest("one", "volume = 'one', image = 'seed.img'");
    let answer = apply(client, false).unwrap();
    assert!(answer.done.ends_with("except:") && answer.lost_volumes.is_empty());
    assert!(
        answer.next[0].contains("its image is not there"),
        "{answer:?}"
    );
}

#[test]
fn a_removed_iso_is_free_after_a_restart() {
    let (rig, client, request) = &mut prepared();
    request.iso = Some(rig.path("seed.img").display().to_string());
    create(client, request).unwrap();
    let client = &mut rig.connect();
    rig.edit("[[guest.disk]]\nname = \"iso\"\niso = \"seed.img\"", "");
    apply(client, false).unwrap();
    let remove = request!("name": "nas-root-seed-img");
    let error = plan_remove(client, remove).unwrap_err();
    assert!(
        error.message.ends_with("`hearth guest reboot nas`"),
        "{error}"
    );
    applied(client);
    plan_remove(client, remove).unwrap();
}

#[test]
fn a_starting_cluster_gets_the_images_that_are_in_no_package() {
    let (rig, client, request) = &mut prepared();
    create(client, request).unwrap();
    fs::write(rig.path("other"), [3; 6000]).unwrap();
    rig.append("[[guest]]\nname = 'late'\nmemory = 64\nkernel = 'other'\n");
    applied(client);
    for board in &mut rig.fake.cluster.lock().boards {
        board.images.retain(|_, it| it.is_packaged);
    }
    for board in [ALPHA, BETA, GAMMA] {
        rig.power(board, false);
        rig.power(board, true);
    }
    let alarm = watch(rig, "no board has");
    assert_eq!(applied(&mut rig.connect()), "");
    assert!(alarm.try_recv().is_err());
}
