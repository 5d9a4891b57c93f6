//! Compose guests, shares, supplied files and what an init reports, through real boards and a scripted engine.

use std::fs;
use std::os::unix::fs::symlink;

use cluster_proto::state::types::Wanted;
use hearth_client::apply::{ApplyRequest, plan_apply};
use hearth_client::compose::{
    self, ComposeProject, ComposeTarget, DownRequest, ProjectStarted, UpRequest,
};
use hearth_client::create::{ContainerGuestRequest, plan_from_container};
use hearth_client::edit::{self, plan_edit};
use hearth_client::update::{UpdateRequest, plan_update};
use hearth_client::{Client, Code, Plan as _, Result, Text, containers, status, why};
use hearth_init_protocol::project::MAX_PROJECT_BYTES;
use hearth_init_protocol::report::Report;
use test_boards::Io;
use test_images::Image;

use super::container_streams::{APP, MINUTE, start};
use super::real_boards::RealBoards;
use super::rig::*;

const GUEST: &str = "[[guest]]\nname = 'app'\nmemory = 128\nkernel = 'disks'\ninitrd = 'seed.img'\n\
                     [guest.container]\ncompose = ['./shop']\nsize = 32\n";

fn write_project(rig: &Rig<RealBoards>, name: &str, text: &str) {
    fs::create_dir_all(rig.path(name)).unwrap();
    fs::write(rig.path(name).join("compose.yaml"), text).unwrap();
    fs::write(rig.path(name).join(".env"), "PASSWORD=swordfish").unwrap();
}

fn start_compose() -> (Rig<RealBoards>, Client) {
    let rig = Rig::real("");
    let mut client = rig.connect();
    Image::tiny("engine").write_archive(&rig.path("hearth-compose.tar"));
    write_project(&rig, "shop", "first");
    rig.append(GUEST);
    apply(&mut client, false).unwrap();
    let client = rig.connect();
    (rig, client)
}

fn up(rig: &Rig<RealBoards>, client: &mut Client, name: &str) -> Result<ProjectStarted> {
    let request = UpRequest::new("app", ComposeProject::read(client, &rig.path(name))?);
    let plan = compose::plan_up(client, &request)?;
    assert!(!format!("{plan:?}{}", serde_json::to_string(&plan).unwrap()).contains("swordfish"));
    plan.execute(client)
}

fn planned(client: &mut Client) -> Vec<Text> {
    plan_apply(client, &ApplyRequest::default())
        .unwrap()
        .preview()
        .steps
}

fn configuration(rig: &Rig<RealBoards>) -> String {
    fs::read_to_string(rig.path("cluster.toml")).unwrap()
}

#[test]
fn the_configuration_and_the_commands_keep_one_list_of_projects() {
    let (rig, client) = &mut start_compose();
    assert_eq!(
        compose::source(client, "app", "shop").unwrap().text,
        "first"
    );
    assert_eq!(planned(client), [""; 0]);
    write_project(rig, "shop", "second");
    assert_eq!(
        planned(client),
        ["guest app: gets the files of the project shop"]
    );
    apply(client, false).unwrap();
    assert_eq!(
        compose::source(client, "app", "shop").unwrap().text,
        "second"
    );

    write_project(rig, "My Films", "invalid");
    assert!(
        up(rig, client, "My Films")
            .unwrap_err()
            .message
            .contains("did not find expected key")
    );
    assert!(!configuration(rig).contains("Films"));
    write_project(rig, "My Films", "sick");
    assert_eq!(up(rig, client, "My Films").unwrap().complete, Some(false));
    assert!(configuration(rig).contains(r#"['./shop', "./My Films"]"#));
    assert_eq!(planned(client), [""; 0]);
    let trouble = status::query(client).unwrap().troubles.remove(0);
    assert!(
        trouble.contains("myfilms/web fails its health check"),
        "{trouble}"
    );
    let ambiguous = ComposeTarget::find(client, "app", Some("web"), true).unwrap_err();
    assert!(
        ambiguous.message.ends_with("myfilms/web or shop/web"),
        "{ambiguous}"
    );

    let mut request = DownRequest::new("app", "myfilms");
    request.volumes = true;
    let plan = stored(compose::plan_down(client, &request));
    assert!(plan.destroys[1].text.ends_with("with 3 MiB of files"));
    plan.execute(client).unwrap();
    assert!(
        !configuration(rig).contains("Films") && status::query(client).unwrap().troubles.is_empty()
    );

    // Another machine has the configuration without the folders, and a stopped guest cannot be asked.
    fs::remove_dir_all(rig.path("shop")).unwrap();
    assert_eq!(planned(client), [""; 0]);
    rig.want(APP, Wanted::Stopped);
    assert!(
        up(rig, client, "My Films")
            .unwrap_err()
            .message
            .contains("hearth guest start app")
    );
    let refusal = plan_update(client, &UpdateRequest::new("app")).unwrap_err();
    assert!(
        refusal.message.contains("hearth guest start app"),
        "{refusal}"
    );
}

#[test]
fn a_plan_names_the_files_that_it_deletes_or_replaces_and_covers_no_others() {
    let (rig, client) = &mut start_compose();
    let plan_files = |client: &mut Client, text: &str, partial| {
        let files = [("compose.yaml".into(), text.into())].into();
        let project = ComposeProject::from_texts("shop", files, partial).unwrap();
        compose::plan_up(client, &UpRequest::new("app", project)).unwrap()
    };
    let unchanged = plan_files(client, "first", true);
    assert_eq!(unchanged.destroys, []);
    let lost = plan_files(client, "pasted", false).preview().destroys;
    assert!(
        lost.len() == 2
            && lost[0].contains("deletes 1 file of it: .env (")
            && lost[1].contains("replaces 1 file of it: compose.yaml ("),
        "{lost:?}"
    );

    write_project(rig, "shop", "second");
    let applying = stored(plan_apply(client, &ApplyRequest::default()));
    assert_eq!(applying.preview().destroys, lost[1..]);
    let mut updating = UpdateRequest::new("app");
    updating
        .compose
        .push(ComposeProject::read(client, &rig.path("shop")).unwrap());
    assert!(
        plan_update(client, &updating)
            .unwrap()
            .preview()
            .destroys
            .contains(&lost[1])
    );

    // Somebody else sends a further file meanwhile.
    let replacing = plan_files(client, "third", true);
    let files = [
        ("compose.yaml".into(), "other".into()),
        ("key".into(), "secret".into()),
    ]
    .into();
    let other = UpRequest::new(
        "app",
        ComposeProject::from_texts("shop", files, true).unwrap(),
    );
    compose::plan_up(client, &other)
        .unwrap()
        .execute(client)
        .unwrap();
    assert_fails(unchanged.execute(client), Code::StalePlan);
    assert_fails(applying.execute(client), Code::StalePlan);
    replacing.execute(client).unwrap();
    assert_eq!(
        compose::source(client, "app", "shop").unwrap().text,
        "third"
    );
}

#[test]
fn an_older_init_gets_no_order_that_would_delete_data() {
    let (rig, client) = &mut start_compose();
    rig.boards(|it| it.init.compose.has_older_init = true);
    let advice = "`hearth guest update app --init-only`";
    assert!(compose::status(client, "app").unwrap().older_init);
    assert!(
        status::query(client)
            .unwrap()
            .notes
            .concat()
            .contains(advice)
    );
    up(rig, client, "shop").unwrap();
    write_project(rig, "films", "new");
    up(rig, client, "films").unwrap();

    write_project(rig, "shop", "second");
    let mut updating = UpdateRequest::new("app");
    updating
        .compose
        .push(ComposeProject::read(client, &rig.path("shop")).unwrap());
    let mut down = DownRequest::new("app", "shop");
    for refusal in [
        up(rig, client, "shop").unwrap_err(),
        plan_apply(client, &ApplyRequest::default()).unwrap_err(),
        plan_update(client, &updating).unwrap_err(),
        compose::plan_down(client, &down).unwrap_err(),
    ] {
        assert!(refusal.message.contains(advice), "{refusal}");
    }
    let own_init = plan_update(client, request!("guest": "app", "init_only": true)).unwrap_err();
    assert!(
        own_init.message.contains("Remove its `kernel`"),
        "{own_init}"
    );
    // Deleting on request stays possible, since it is the way out of a full volume.
    down.volumes = true;
    compose::plan_down(client, &down)
        .unwrap()
        .execute(client)
        .unwrap();
}

#[test]
fn only_files_inside_a_folder_of_bounded_size_are_sent() {
    let rig = Rig::real("");
    let client = &rig.connect();
    let refusal = |folder: &str| {
        ComposeProject::read(client, &rig.path(folder))
            .unwrap_err()
            .message
    };
    write_project(&rig, "shop", "");
    symlink(".env", rig.path("shop/inner")).unwrap();
    assert_eq!(
        ComposeProject::read(client, &rig.path("shop/compose.yaml"))
            .unwrap()
            .name(),
        "shop"
    );
    for target in ["../cluster.key", "..", ".", "nowhere"] {
        symlink(target, rig.path("shop/link")).unwrap();
        assert!(refusal("shop").contains("link is a link"), "{target}");
        fs::remove_file(rig.path("shop/link")).unwrap();
    }
    fs::File::create(rig.path("shop/film"))
        .unwrap()
        .set_len(1_000 * MAX_PROJECT_BYTES as u64)
        .unwrap();
    assert!(refusal("shop").contains("film does not fit"));
    write_project(&rig, "", "");
    assert!(refusal("").contains("its key must not reach a guest"));
}

#[test]
fn an_update_of_projects_takes_a_snapshot_only_for_news_and_goes_back_if_its_trial_fails() {
    let (rig, client) = &mut start_compose();
    let update = |client: &mut Client| {
        let plan = stored(plan_update(client, &UpdateRequest::new("app")));
        assert!(
            plan.steps.iter().any(|it| it.contains("ports closed")),
            "{plan:?}"
        );
        plan.execute(client)
    };
    let data = |client: &mut Client| {
        containers::wait_started(client, "app", MINUTE).unwrap();
        rig.boards(|it| it.io("app", Io::Read(0, 512)))[0]
    };
    rig.boards(|it| it.write("app", 0, b"1"));
    assert!(!update(client).unwrap().changed);

    rig.boards(|it| it.init.compose.new_images_work = Some(false));
    let failure = update(client).unwrap_err().message;
    assert!(
        failure.contains("is back on its old image and data"),
        "{failure}"
    );
    assert_eq!(data(client), b'1');

    rig.boards(|it| it.init.compose.new_images_work = Some(true));
    assert!(update(client).unwrap().snapshot.is_some());
    assert_eq!(planned(client), [""; 0]);
    rig.boards(|it| it.write("app", 0, b"2"));
    rig.want(APP, Wanted::Stopped);
    let back = stored(plan_update(client, request!("guest": "app", "back": true)));
    back.execute(client).unwrap();
    // If the settings still named the update, the guest would try that again, and now fail.
    rig.boards(|it| it.init.compose.new_images_work = Some(false));
    rig.want(APP, Wanted::Running);
    assert_eq!(data(client), b'1');
}

#[test]
fn a_full_volume_a_killed_process_and_a_missing_share_are_troubles() {
    let (rig, client) = &mut start();
    containers::wait_healthy(client, "app", MINUTE).unwrap();
    let mut told = |change: fn(&mut Report)| {
        let mut report = Report::default();
        change(&mut report);
        rig.boards(|it| it.init.reports.insert("app".into(), report));
        let status = status::query(client).unwrap();
        let why = serde_json::to_string(&why::query(client, "app").unwrap()).unwrap();
        assert!(
            status
                .troubles
                .iter()
                .all(|it| why.contains(&it["guest app: ".len()..])),
            "{why}"
        );
        (status.troubles.concat(), status.notes.concat())
    };
    assert!(
        told(|it| it.is_full = true)
            .0
            .contains("is full. `hearth guest set app --size")
    );
    assert!(
        told(|it| it.last_killed = Some(("post\x1b[2Jgres".into(), 5)))
            .0
            .contains("postgres was killed")
    );
    assert!(
        told(|it| it.missing_shares.push(("/films".into(), "off".into())))
            .0
            .contains("share /films: off")
    );
    let (troubles, notes) =
        told(|it| (it.used_percent, it.last_killed) = (95, Some(("java".into(), 7_200))));
    assert!(
        troubles.is_empty() && notes.contains("95 % full") && notes.contains("java was killed"),
        "{notes}"
    );
}

#[test]
fn shares_and_files_are_changed_by_command_and_kept_in_the_configuration() {
    let (rig, client) = &mut start();
    let set = |client: &mut Client, container: serde_json::Value| {
        let request = serde_json::json!({"guest": "app", "edit": {"set": {"settings": {"container": container}}}});
        plan_edit(client, &serde_json::from_value(request).unwrap())?.execute(client)
    };
    for (url, why) in [
        ("smb://anna@nas/photos", "SHARE_PASSWORD="),
        ("smb://anna:swordfish@nas/x", "has a password"),
    ] {
        let refusal = set(client, serde_json::json!({"shares": {"/photos": url}}))
            .unwrap_err()
            .message;
        assert!(
            refusal.contains(why) && !refusal.contains("swordfish"),
            "{refusal}"
        );
    }
    let change = serde_json::json!({"shares": {"/films/": "nfs://nas/films"}, "files": {"/etc/app.conf": "swordfish"}});
    set(client, change).unwrap();
    let shown = edit::show(client, "app").unwrap();
    assert!(
        !serde_json::to_string(&shown)
            .unwrap()
            .contains("hearth extras")
    );
    let container = shown.container.unwrap();
    assert_eq!(
        (container.shares["/films"].as_str(), container.files),
        ("nfs://nas/films", vec!["/etc/app.conf".into()])
    );
    assert!(
        configuration(rig).contains("nfs://nas/films") && !configuration(rig).contains("swordfish")
    );
    apply(client, true).unwrap();
    assert_eq!(planned(client), [""; 0]);

    set(
        client,
        serde_json::json!({"remove": ["/films", "/etc/app.conf"]}),
    )
    .unwrap();
    assert!(!configuration(rig).contains("films"));
    assert_eq!(
        set(client, serde_json::json!({"remove": ["/films"]}))
            .unwrap_err()
            .code,
        Code::NotFound
    );
}

#[test]
fn a_plan_warns_of_open_ports_and_of_an_image_without_volumes() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    Image::tiny("v1").write_archive(&rig.path("app.tar"));
    let mut request = ContainerGuestRequest::new("app", rig.path("app.tar").display().to_string());
    (request.kernel, request.initrd) = (Some(rig.path("disks")), Some(rig.path("seed.img")));
    (request.memory_mib, request.size_mib) = (Some(128), Some(32));
    for (volumes, is_warned) in [(Vec::new(), true), (vec!["/data".into()], false)] {
        request.volumes = volumes;
        let steps = plan_from_container(client, &request)
            .unwrap()
            .steps
            .concat();
        assert!(steps.contains("all of its ports are open"));
        assert_eq!(steps.contains("would keep none of its files"), is_warned);
    }
}
