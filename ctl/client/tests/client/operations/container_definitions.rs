//! Container guests are created, changed and deleted, on boards with the real pool.

use std::fs;

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{EventKind, Reason};
use hearth_client::apply::plan_apply;
use hearth_client::containers::ContainerSettings;
use hearth_client::create::{ContainerGuestRequest, plan_from_container};
use hearth_client::edit::{plan_edit, show};
use hearth_client::guests::lifecycle;
use hearth_client::{Client, Code, Plan as _, Wait, clone, snapshots, status, templates};
use hearth_pack::container::{EMPTY_TEMPLATE, template_name};
use hearth_pack::{FirmwareStore, Lock};
use serde_json::json;
use test_images::Image;

use super::edits::edit;
use super::real_boards::RealBoards;
use super::rig::*;

const SECRET: &str = "hunter2-hunter2";
/// Stands in for Debian's kernel and the init.
const RUNTIME: &str = "memory = 128\nkernel = 'count.elf'\ninitrd = 'seed.img'\n";

/// Writes an image's archive, and returns its digest.
fn publish(rig: &Rig<impl World>, file: &str, version: &str) -> String {
    let image = Image::tiny(version);
    image.write_archive(&rig.path(file));
    image.digest()
}

/// Writes `app.tar` and `app.env`, and asks for a guest with these.
pub fn new_container(rig: &Rig<impl World>, name: &str) -> ContainerGuestRequest {
    publish(rig, "app.tar", "v1");
    fs::write(rig.path("app.env"), format!("PASSWORD={SECRET}\r\n")).unwrap();
    let mut request = ContainerGuestRequest::new(name, rig.path("app.tar").display().to_string());
    (request.kernel, request.initrd) = (Some(rig.path("count.elf")), Some(rig.path("seed.img")));
    (request.memory_mib, request.size_mib) = (Some(128), Some(32));
    (request.env_file, request.wait) = (Some(rig.path("app.env")), Some(Wait::Seconds(60)));
    request
}

pub fn create(client: &mut Client, request: &ContainerGuestRequest) {
    let plan = stored(plan_from_container(client, request));
    let created = plan.clone().execute(client).unwrap();
    assert_eq!(created.created.complete, Some(true), "{created:?}");
    assert!(!format!("{plan:?} {created:?}").contains(SECRET));
}

fn with_saved_guest() -> (Rig<RealBoards>, Client) {
    let rig = Rig::real("");
    let (mut client, mut request) = (rig.connect(), new_container(&rig, "app"));
    request.save = true;
    create(&mut client, &request);
    (rig, client)
}

fn settings(client: &mut Client, guest: &str) -> ContainerSettings {
    let shown = stored(show(client, guest));
    assert!(!format!("{shown:?}").contains(SECRET));
    shown.container.unwrap()
}

pub fn template_names(client: &mut Client) -> Vec<String> {
    templates::list(client)
        .unwrap()
        .images
        .into_iter()
        .map(|it| it.info.name)
        .collect()
}

fn delete(client: &mut Client, guest: &str) {
    lifecycle::plan_power(
        client,
        request!("guest": guest, "action": "stop", "wait": "unlimited"),
    )
    .unwrap()
    .execute(client)
    .unwrap();
    lifecycle::plan_delete(client, guest)
        .unwrap()
        .execute(client)
        .unwrap();
}

/// The guests that have powered off after their button was pressed, in order.
pub fn orderly_stops(client: &mut Client) -> Vec<String> {
    let state = client.view().unwrap().state;
    let events = state.events.iter();
    let stops = events.filter(|it| (it.what, it.reason) == (EventKind::Left, Reason::ShutDown));
    stops.map(|it| it.name.to_string()).collect()
}

/// Checks that the file describes the cluster.
#[track_caller]
fn assert_applied(client: &mut Client) {
    assert_eq!(plan_apply(client, request!()).unwrap().report.changes, []);
}

fn password(rig: &Rig<RealBoards>, guest: &str) -> String {
    let path = rig.path("cluster.toml");
    let pins = Lock::read(&path).unwrap().unwrap().containers();
    let settings = FirmwareStore::beside(&path)
        .container_settings(&pins[guest][0].settings)
        .unwrap();
    for file in ["cluster.toml", "cluster.lock"] {
        let text = fs::read_to_string(rig.path(file)).unwrap();
        assert!(
            !text.contains(&settings.salt) && !text.contains(&settings.secrets.0["PASSWORD"]),
            "{text}"
        );
    }
    settings.secrets.0["PASSWORD"].clone()
}

#[test]
fn guests_share_a_template_until_the_last_is_deleted() {
    let (rig, client) = &mut with_saved_guest();
    let (mut second, digest) = (new_container(rig, "second"), settings(client, "app").digest);
    second.digest = Some(digest.clone());
    fs::remove_file(rig.path("app.tar")).unwrap();
    create(&mut rig.client(), &second);

    delete(client, "app");
    assert_eq!(template_names(client), [template_name(&digest)]);
    assert_eq!(
        rig.volumes()
            .iter()
            .filter(|it| it.ends_with(": hsqs"))
            .count(),
        2
    );
    delete(client, "second");
    assert_eq!(template_names(client), [""; 0]);
    let left = rig.volumes();
    assert!(
        left.len() == 4 && left.iter().all(|it| it.contains("-data:")),
        "{left:?}"
    );
}

#[test]
fn lost_files_and_a_moved_tag_change_nothing() {
    let (rig, client) = &mut with_saved_guest();
    publish(rig, "app.tar", "v2");
    rig.edit("kernel = \"count.elf\"\ninitrd = \"seed.img\"\n", "");
    assert_applied(client);
    fs::remove_dir_all(rig.path("cluster.firmware")).unwrap();
    for file in ["cluster.lock", "app.env", "app.tar"] {
        fs::remove_file(rig.path(file)).unwrap();
    }
    assert_applied(client);
    assert_eq!(password(rig, "app"), SECRET);
    pack_board(&rig.path("cluster.toml"), "alpha", &rig.path("boot.cpio")).unwrap();
}

#[test]
fn a_clone_with_secrets_or_a_writable_share_starts_only_on_request() {
    let rig = Rig::real("");
    let (client, mut request) = (&mut rig.connect(), new_container(&rig, "app"));
    for (name, share, has_secrets, inherited) in [
        ("keys", "nfs://nas/films?ro", true, Some("the secrets")),
        (
            "writer",
            "nfs://nas/films",
            false,
            Some("the writable shares"),
        ),
        ("reader", "nfs://nas/films?ro", false, None),
    ] {
        request.name = name.into();
        request.stopped = true;
        request.shares.insert("/films".into(), share.into());
        request.env_file = has_secrets.then(|| rig.path("app.env"));
        plan_from_container(client, &request)
            .unwrap()
            .execute(client)
            .unwrap();
        let copy = format!("{name}-copy");
        let asked = clone::plan_clone(client, request!("guest": name, "name": copy, "start": true));
        assert!(
            !asked
                .unwrap()
                .preview()
                .steps
                .concat()
                .contains("stays stopped")
        );
        let plan = clone::plan_clone(client, request!("guest": name, "name": copy)).unwrap();
        let created = plan.execute(client).unwrap().created;
        rig.settle();
        if let Some(inherited) = inherited {
            let advice = format!("{inherited} of {name}: `hearth guest start {copy}`");
            assert!(created.done.contains(&advice), "{}", created.done);
            assert_never_started(client, &copy);
        } else {
            assert!(client.view().unwrap().is_owned(GuestId(created.number)));
        }
    }
}

fn delete_snapshot_of_update(client: &mut Client) {
    let all = snapshots::list(client, "app").unwrap().snapshots;
    let taken = all.iter().find(|it| it.name.starts_with("pre-update-"));
    let request = request!("guest": "app", "snapshot": taken.unwrap().name);
    let plan = snapshots::plan_delete(client, request).unwrap();
    plan.execute(client).unwrap();
}

#[test]
fn apply_swaps_the_image_and_keeps_the_old_one_for_a_snapshot() {
    let (rig, client) = &mut with_saved_guest();
    rig.settle();
    snapshots::plan_take(client, request!("guest": "app", "snapshot": "old"))
        .unwrap()
        .execute(client)
        .unwrap();
    let digest = publish(rig, "next.tar", "v2");
    rig.edit("app.tar", "next.tar");
    let applied = format!("{:?}", apply(client, true).unwrap());
    assert!(applied.contains("is updated to ./next.tar"), "{applied}");
    delete_snapshot_of_update(client);
    assert_eq!(settings(client, "app").digest, digest);
    assert_eq!(template_names(client).len(), 2);
    rig.settle();

    let request = request!("guest": "app", "name": "copy", "snapshot": "old", "stopped": true);
    clone::plan_clone(client, request)
        .unwrap()
        .execute(client)
        .unwrap();
    assert!(
        rig.volumes()
            .iter()
            .any(|it| it.contains("copy-data-oci-") && it.ends_with(": hsqs"))
    );
    assert_eq!(settings(client, "copy").secrets, ["PASSWORD"]);
    snapshots::plan_rollback(client, request!("guest": "app", "snapshot": "old"))
        .unwrap()
        .execute(client)
        .unwrap();
    rig.settle();
    snapshots::plan_delete(client, request!("guest": "app", "snapshot": "old"))
        .unwrap()
        .execute(client)
        .unwrap();
    assert_eq!(template_names(client), [template_name(&digest)]);
    assert_applied(client);
}

#[test]
fn edits_of_a_guest_reach_its_table_and_secrets_do_not() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    new_container(&rig, "app");
    rig.append(&format!(
        "[[guest]]\nname = 'app'\n{RUNTIME}container = './app.tar' # the shop\nwanted = 'stopped'\n"
    ));
    apply(client, false).unwrap();
    let container =
        json!({ "env": { "A": "1" }, "volumes": ["/srv"], "command": ["serve"], "size_mib": 4100 });
    for change in [
        json!({ "set": { "settings": { "address": "10.7.0.21/24", "policy": { "check": "none" } } } }),
        json!({ "set": { "settings": { "container": container }, "env_file": rig.path("app.env") } }),
        json!({ "rename": "shop" }),
    ] {
        edit(client, "app", change).unwrap();
        assert_applied(client);
    }
    assert_eq!(password(&rig, "shop"), SECRET);

    let change = json!({ "set": { "settings": { "container": { "secrets": { "PASSWORD": "swordfish" }, "unset": ["A"] } } } });
    let plan = plan_edit(client, request!("guest": "shop", "edit": change)).unwrap();
    assert!(!format!("{plan:?} {}", json!(plan)).contains("swordfish"));
    plan.execute(client).unwrap();
    edit(client, "shop", json!({ "remove_nic": "1" })).unwrap();
    assert_applied(client);
    assert_eq!(password(&rig, "shop"), "swordfish");
    let shown = settings(client, "shop");
    assert!(
        shown.env.is_empty() && shown.volume == "app-data" && shown.volumes == ["/srv"],
        "{shown:?}"
    );
    assert!(
        fs::read_to_string(rig.path("cluster.toml"))
            .unwrap()
            .contains("# the shop")
    );
    let smaller = json!({ "set": { "settings": { "container": { "size_mib": 4098 } } } });
    assert_fails(edit(client, "shop", smaller), Code::InvalidRequest);
}

#[test]
fn the_table_of_an_unsaved_guest_describes_it() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    create(client, &new_container(&rig, "app"));
    fs::remove_file(rig.path("app.env")).unwrap();
    fs::remove_dir_all(rig.path("cluster.firmware")).unwrap();
    edit(
        client,
        "app",
        json!({ "set": { "settings": { "container": { "user": "www" } } } }),
    )
    .unwrap();
    assert_eq!(
        show(client, "app").unwrap().pending,
        ["other container settings"]
    );
    edit(client, "app", json!("revert")).unwrap();
    rig.append(&show(client, "app").unwrap().table);
    let changes = apply(client, false).unwrap().changes;
    assert!(
        changes.len() == 1 && !changes[0].at_next_start,
        "{changes:?}"
    );
    assert_eq!(password(&rig, "app"), SECRET);
}

#[test]
fn a_new_cluster_pulls_its_images_and_a_group_rolls_to_another() {
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().join("app.tar");
    Image::tiny("v1").write_archive(&archive);
    let keys =
        format!("{RUNTIME}check = 'none'\ncontainer = {{ image = {archive:?}, size = 32 }}\n");
    let member_keys = keys.replace("memory = 128", "memory = 16");
    let rig = Rig::real(&format!(
        "[[guest]]\nname = 'app'\n{keys}[[group]]\nname = 'web'\nsize = 2\n{member_keys}"
    ));
    let client = &mut rig.connect();
    assert_applied(client);
    assert_eq!(rig.volumes().len(), 3 * 2 * 2);

    let digest = publish(&rig, "next.tar", "v2");
    rig.edit(archive.to_str().unwrap(), "next.tar");
    apply(client, true).unwrap();
    assert_eq!(orderly_stops(client), ["web-2", "web-1", "app"]);
    delete_snapshot_of_update(client);
    let state = client.view().unwrap().state;
    for (.., guest) in state.guests().filter(|it| !state.is_template(it.0)) {
        assert_eq!(settings(client, &guest.name).digest, digest);
    }
    assert_eq!(
        template_names(client),
        [EMPTY_TEMPLATE, &template_name(&digest)]
    );
}

#[test]
fn mistakes_are_refused() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    publish(&rig, "app.tar", "v1");
    fs::write(rig.path("bad.env"), format!("export A={SECRET}")).unwrap();
    let cluster = fs::read_to_string(rig.path("cluster.toml")).unwrap();
    let guest = format!("[[guest]]\nname = 'app'\n{RUNTIME}container.image = 'app.tar'\n");
    for (text, reason) in [
        (
            format!("{cluster}{guest}container.env_file = 'bad.env'"),
            "line 1 has an invalid name",
        ),
        (
            format!("{cluster}{guest}container.env_file = 'none.env'"),
            "cannot read",
        ),
        (
            format!("{cluster}{guest}container.secrets = ['A={SECRET}']"),
            "is not known",
        ),
        (
            format!("{cluster}{guest}container.volumes = ['./data:/data']"),
            "names a source",
        ),
        (
            format!("{cluster}{guest}container.volumes = ['/srv/..']"),
            "cannot be a volume",
        ),
        (
            format!("{cluster}{guest}container.volume = 'db-oci-0123456789ab'"),
            "an image's volume",
        ),
        (
            format!("{cluster}{guest}disk = [{{ volume = 'more' }}]"),
            "cannot have `disk`",
        ),
        (
            format!("{cluster}{}size = '1..2'", guest.replace("guest", "group")),
            "shrinks by itself",
        ),
        (
            format!("cluster.name = 'home'\n{guest}"),
            "a container needs a cluster",
        ),
    ] {
        fs::write(rig.path("cluster.toml"), text).unwrap();
        let error = plan_apply(client, request!()).unwrap_err();
        assert!(
            error.problems.len() == 1 && error.problems[0].message.contains(reason),
            "{error}"
        );
        assert!(!format!("{error} {}", json!(error)).contains(SECRET));
    }
}

#[test]
fn a_container_without_a_check_is_still_shut_down_cleanly() {
    let rig = Rig::real("");
    let (client, mut request) = (&mut rig.connect(), new_container(&rig, "app"));
    request.policy.check = Some("none".into());
    create(client, &request);
    let view = client.view().unwrap();
    let guest = view.guest_named("app").unwrap();
    assert!(view.state.guest_check(guest).is_none());
    fs::write(rig.path("app.env"), "PASSWORD='quoted'").unwrap();
    let change = json!({ "set": { "settings": {}, "env_file": rig.path("app.env") } });
    let plan = plan_edit(
        client,
        request!("guest": "app", "edit": change, "restart": true),
    );
    let done = plan.unwrap().execute(client).unwrap().done;
    assert!(done.contains("Check PASSWORD in"), "{done}");
    assert_eq!(orderly_stops(client), ["app"]);
}

#[test]
fn a_cancelled_creation_leaves_no_template() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    let plan = plan_from_container(client, &new_container(&rig, "app")).unwrap();
    rig.cancel_at("count.elf");
    assert_fails(plan.execute(client), Code::Cancelled);
    assert_eq!(
        [template_names(&mut rig.client()), rig.volumes()].concat(),
        [""; 0]
    );
}

#[test]
fn a_board_that_is_off_is_passed_over_or_gets_its_copy_later() {
    let (rig, mut client) = with_saved_guest();
    rig.power(GAMMA, false);
    let mut request = new_container(&rig, "other");
    (request.board, request.copies) = (Some("beta".into()), Some(2));
    let steps = plan_from_container(&mut client, &request)
        .unwrap()
        .preview()
        .steps;
    assert!(
        steps
            .iter()
            .any(|it| it.contains("other-data: new on alpha and beta")),
        "{steps:?}"
    );
    request.copies = Some(3);
    let plan = plan_from_container(&mut client, &request).unwrap();
    plan.execute(&mut client).unwrap();
    rig.power(GAMMA, true);
    rig.boards(|it| it.sleep(std::time::Duration::from_secs(20)));
    let view = client.view().unwrap();
    let guest = view.guest_named("other").unwrap();
    assert_eq!(view.state.in_sync(guest).len(), 3);
}

#[test]
fn a_clusters_first_container_is_created_while_a_board_is_off() {
    for off in [ALPHA, GAMMA] {
        let rig = Rig::real("");
        let client = &mut rig.connect();
        rig.power(off, false);
        assert_eq!(template_names(client), [""; 0]);
        create(client, &new_container(&rig, "app"));
        let view = client.view().unwrap();
        let guest = view.guest_named("app").unwrap();
        assert!(rig.runs(guest));
        assert_eq!(view.state.in_sync(guest).len(), 2);

        rig.power(off, true);
        // This waits until the cluster is well.
        rig.connect();
    }
}

#[test]
fn status_does_not_report_a_container_template_as_missing() {
    let (rig, mut client) = with_saved_guest();
    rig.power(GAMMA, false);
    let mut request = new_container(&rig, "other");
    (request.board, request.copies) = (Some("beta".into()), Some(1));
    publish(&rig, "app.tar", "v2");
    create(&mut client, &request);
    rig.power(GAMMA, true);
    let client = &mut rig.connect();
    let images = stored(templates::list(client)).images;
    assert!(images.iter().any(|it| it.missing == ["gamma"]));
    let notes = status::query(client).unwrap().notes.join("\n");
    assert!(!notes.contains("is missing on"), "{notes}");
}

/// A board takes a guest's disks from its package if that has the guest, and otherwise from the cluster state.
#[test]
fn packages_and_the_cluster_state_agree_on_the_sizes_of_a_containers_disks() {
    let (rig, _) = super::container_streams::start();
    let observer: std::sync::Arc<dyn hearth_pack::Observer> = std::sync::Arc::new(());
    let (plan, _) = hearth_pack::load(&rig.path("cluster.toml"), &observer).unwrap();
    let sizes = plan.guests[0]
        .guest
        .disks
        .iter()
        .filter_map(|it| match it.backing {
            cluster_proto::manifest::Backing::Ephemeral { size, .. } => Some(size.sectors()),
            _ => None,
        });
    assert_eq!(Vec::from_iter(sizes), [2048; 2]);
}
