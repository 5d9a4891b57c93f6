use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::time::Duration;

use hearth_init_protocol::project::{Bundle, Entry, FileChanges, Files, NOTHING_NEW, Order};
use hearth_init_protocol::report::ServiceState;
use hearth_init_protocol::stream::Health;
use proptest::prelude::*;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::docker::{Container, Run};
use super::fake_docker::{FakeDocker, World};
use super::files::Folder;
use super::update::Verdict;
use super::*;
use crate::support::lock;

mod data;
mod resources;

struct Guest {
    folder: TempDir,
    docker: FakeDocker,
    engine: Engine<FakeDocker>,
}

impl Guest {
    /// It lies in memory, because the store flushes the whole file system.
    fn new() -> Self {
        let (folder, docker) = (
            tempfile::tempdir_in("/dev/shm").unwrap(),
            FakeDocker::default(),
        );
        fs::create_dir(folder.path().join("projects")).unwrap();
        let engine = Self::engine(folder.path(), &docker, None);
        let guest = Self {
            folder,
            docker,
            engine,
        };
        guest.publish("web", "web-1");
        guest.publish("db", "db-1");
        guest
    }

    fn engine(folder: &Path, docker: &FakeDocker, update: Option<&str>) -> Engine<FakeDocker> {
        let shared = folder.join("run");
        crate::storage::tree::remove(&shared).unwrap();
        fs::create_dir(&shared).unwrap();
        fs::write(
            shared.join(INSTRUCTIONS_FILE),
            json!({"update": update, "secrets": []}).to_string(),
        )
        .unwrap();
        Engine::open(docker.clone(), &folder.join("projects"), &shared).unwrap()
    }

    /// Does what the daemon does after a boot with this `update` in the settings.
    fn boot(&mut self, update: Option<&str>) {
        self.world(|it| {
            it.containers
                .iter_mut()
                .for_each(|it| it.0.run = Run::Exited { has_failed: true })
        });
        self.engine = Self::engine(self.folder.path(), &self.docker, update);
        self.engine.begin().unwrap();
        self.engine.start_projects(false, || {}).unwrap();
    }

    fn world<T>(&self, look: impl FnOnce(&mut World) -> T) -> T {
        look(&mut lock(&self.docker.0))
    }

    fn publish(&self, reference: &str, id: &str) {
        self.world(|it| it.registry.insert(reference.into(), id.into()));
    }

    fn obey(&self, order: Order) -> Result<(u8, String), String> {
        let mut printed = Vec::new();
        let code = self
            .engine
            .obey(order, &mut printed)
            .map_err(|it| it.to_string())?;
        Ok((code, String::from_utf8(printed).unwrap()))
    }

    fn up(&self, services: Value, more: &[(&str, &str)]) -> Result<(), String> {
        self.send(project(services, more))
    }

    fn preview(&self, bundle: &Bundle) -> FileChanges {
        serde_json::from_str(&self.obey(Order::Preview(bundle.digested())).unwrap().1).unwrap()
    }

    /// Approves whatever the bundle costs.
    fn send(&self, bundle: Bundle) -> Result<(), String> {
        let changes = self.preview(&bundle);
        self.obey(Order::Change(bundle, changes)).map(drop)
    }

    fn down(&self, with_data: bool) -> Result<(), String> {
        self.obey(Order::Down {
            project: "shop".into(),
            with_data,
        })
        .map(drop)
    }

    fn stage(&self, bundles: Vec<Bundle>) -> Result<(u8, String), String> {
        self.obey(Order::Stage {
            id: "one".into(),
            timeout_s: 9,
            bundles,
        })
    }

    fn verdict(&self) -> Verdict {
        self.engine
            .judge(&self.engine.trial().unwrap().unwrap())
            .unwrap()
    }

    fn path(&self, path: &str) -> PathBuf {
        self.engine.store.folder("shop").join(path)
    }

    /// The images of the containers that run.
    fn running(&self) -> Vec<String> {
        let all = self.docker.containers().unwrap().into_iter();
        let mut images = Vec::from_iter(
            all.filter(|it| matches!(it.run, Run::Running(_)))
                .map(|it| it.image_id),
        );
        images.sort();
        images
    }
}

fn files(texts: &[(&str, &str)]) -> Files {
    let entry = |text: &str| Entry {
        mode: 0o644,
        contents: Some(text.into()),
    };
    texts.iter().map(|it| (it.0.into(), entry(it.1))).collect()
}

fn project(services: Value, more: &[(&str, &str)]) -> Bundle {
    let compose = json!({"services": services}).to_string();
    Bundle {
        name: "shop".into(),
        files: files(&[&[("compose.yaml", compose.as_str())], more].concat()),
        ..Bundle::default()
    }
}

fn shop() -> Value {
    json!({"db": {"image": "db"}, "web": {"image": "web", "mounts": ["site.conf"]}})
}

#[test]
fn a_bad_file_or_a_missing_image_changes_nothing() {
    let guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    let before = (
        guest.docker.containers().unwrap(),
        fs::read(guest.path("compose.yaml")).unwrap(),
    );
    let mut broken = project(shop(), &[]);
    broken.files = files(&[("compose.yaml", "{")]);
    for (bundle, why) in [
        (broken, "EOF"),
        (
            project(json!({"web": {"image": "none"}}), &[]),
            "manifest unknown",
        ),
    ] {
        let error = guest.send(bundle).unwrap_err();
        assert!(
            error.contains(why) && error.contains("nothing has changed"),
            "{error}"
        );
        assert_eq!(
            before,
            (
                guest.docker.containers().unwrap(),
                fs::read(guest.path("compose.yaml")).unwrap()
            )
        );
    }
}

#[test]
fn a_project_that_does_not_start_goes_back_unless_a_new_image_has_run() {
    let guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    let mut services = shop();
    services["web"]["fails"] = true.into();
    assert_eq!(
        guest.up(services.clone(), &[]),
        Err("no such device\nshop runs with its earlier files".into())
    );
    assert_eq!(guest.running(), ["db-1", "web-1"]);

    guest.publish("db:2", "db-2");
    services["db"]["image"] = "db:2".into();
    assert!(
        guest
            .up(services, &[])
            .unwrap_err()
            .contains("a new image has run")
    );
    assert_eq!(guest.running(), ["db-2"]);
    assert_eq!(
        guest.engine.publish().unwrap().projects[0]
            .failure
            .as_deref(),
        Some("no such device")
    );
}

#[test]
fn sending_again_restarts_only_what_mounts_a_changed_file_and_pulls_nothing() {
    let guest = Guest::new();
    guest.up(shop(), &[("site.conf", "one")]).unwrap();
    guest.publish("web", "web-2");
    for (text, restarted) in [("one", &[][..]), ("two", &["web"])] {
        guest.up(shop(), &[("site.conf", text)]).unwrap();
        assert_eq!(guest.world(|it| it.restarted.clone()), restarted);
    }
    assert_eq!(guest.running(), ["db-1", "web-1"]);
}

#[test]
fn what_the_app_has_written_is_kept_unless_it_is_replaced_by_name() {
    let guest = Guest::new();
    guest
        .up(
            shop(),
            &[
                ("kept", "sent"),
                ("dropped", "sent"),
                ("consumed", "sent"),
                ("data/a", "sent"),
            ],
        )
        .unwrap();
    let outside = guest.folder.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(guest.path("kept"), "the app's").unwrap();
    fs::remove_file(guest.path("consumed")).unwrap();
    fs::remove_dir_all(guest.path("data")).unwrap();
    symlink(&outside, guest.path("data")).unwrap();

    let mut bundle = project(
        shop(),
        &[("kept", "new"), ("consumed", "sent"), ("data/a", "new")],
    );
    guest.send(bundle.clone()).unwrap();
    assert_eq!(fs::read_to_string(guest.path("kept")).unwrap(), "the app's");
    assert!(
        !guest.path("dropped").exists()
            && !guest.path("consumed").exists()
            && !outside.join("a").exists()
    );
    bundle.replace.insert("kept".into());
    guest.send(bundle).unwrap();
    assert_eq!(fs::read_to_string(guest.path("kept")).unwrap(), "new");
}

#[test]
fn an_order_that_was_killed_is_finished_and_a_boot_needs_no_registry() {
    let mut guest = Guest::new();
    let (summary, bundle) = guest.engine.prepare(project(shop(), &[])).unwrap();
    guest
        .engine
        .store
        .put(store::Stage::Pending, &summary, &bundle)
        .unwrap();
    guest.world(|it| it.registry.clear());
    for _ in 0..2 {
        guest.boot(None);
        assert_eq!(
            (guest.running(), guest.world(|it| it.created)),
            (vec!["db-1".into(), "web-1".into()], 2)
        );
    }
}

#[test]
fn a_project_that_is_down_stays_so_and_keeps_its_files_until_they_are_deleted() {
    let mut guest = Guest::new();
    guest.up(shop(), &[("a", "12345")]).unwrap();
    guest.down(false).unwrap();
    guest.boot(None);
    assert!(
        guest.running().is_empty()
            && guest.world(|it| it.images.len()) == 2
            && guest.path("a").exists()
    );
    let bytes = fs::metadata(guest.path("compose.yaml")).unwrap().len() + 5;
    assert_eq!(
        guest.obey(Order::Measure("shop".into())).unwrap().1,
        format!("{bytes}\n")
    );
    guest.down(true).unwrap();
    assert!(guest.world(|it| it.images.is_empty() && it.containers.is_empty()));
    assert!(!guest.path("").exists() && guest.down(true).unwrap_err().contains("no project shop"));
}

#[test]
fn a_removal_that_was_killed_is_finished() {
    let guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    fs::write(guest.engine.store.private("leaving"), r#"["shop", false]"#).unwrap();
    guest.engine.start_projects(false, || {}).unwrap();
    assert!(guest.running().is_empty() && guest.engine.publish().unwrap().projects.is_empty());
}

#[test]
fn files_that_were_half_written_go_back_too() {
    let guest = Guest::new();
    guest.up(shop(), &[("a", "old")]).unwrap();
    fs::create_dir_all(guest.path("z/data")).unwrap();
    let mut bundle = project(shop(), &[("a", "new"), ("z", "")]);
    bundle.replace.insert("z".into());
    assert!(
        guest
            .send(bundle)
            .unwrap_err()
            .contains("runs with its earlier files")
    );
    assert_eq!(fs::read_to_string(guest.path("a")).unwrap(), "old");
}

#[test]
fn an_accepted_update_reaches_the_containers_also_after_a_boot() {
    let mut guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    guest.publish("db", "db-2");
    guest.stage(Vec::new()).unwrap();
    guest.engine = Guest::engine(guest.folder.path(), &guest.docker, Some("one"));
    guest.engine.accept().unwrap();
    guest.boot(Some("one"));
    assert!(guest.engine.trial().unwrap().is_none());
    assert_eq!(guest.running(), ["db-2", "web-1"]);
}

#[test]
fn two_projects_cannot_have_one_name_in_compose() {
    let guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    for (folder, name, why) in [
        ("copy", "shop", "another `name:`"),
        ("shop", "renamed", "Write `name: shop`"),
    ] {
        let text = json!({"name": name, "services": shop()}).to_string();
        let bundle = Bundle {
            name: folder.into(),
            files: files(&[("compose.yaml", &text)]),
            ..Bundle::default()
        };
        assert!(guest.send(bundle).unwrap_err().contains(why));
    }
}

#[test]
fn a_staged_update_changes_nothing_unless_the_settings_name_it() {
    let mut guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    assert_eq!(guest.stage(Vec::new()), Ok((NOTHING_NEW, String::new())));
    guest.publish("web", "web-2");
    let staged = guest.stage(vec![project(shop(), &[("new", "")])]);
    assert_eq!(
        staged,
        Ok((0, "a new image for shop/web\nnew files for shop\n".into()))
    );
    assert_eq!(guest.world(|it| it.tags["web"].clone()), "web-1");
    // This is also how the guest returns to its snapshot.
    guest.boot(Some("an earlier one"));
    assert_eq!(guest.running(), ["db-1", "web-1"]);
    assert!(!guest.path("new").exists() && guest.world(|it| it.images.len()) == 2);
}

#[test]
fn a_trial_outlives_a_reboot_and_passes_only_with_all_that_was_up() {
    for (image, has_passed) in [("web-2", true), ("bad", false)] {
        let mut guest = Guest::new();
        guest.up(shop(), &[]).unwrap();
        guest.publish("web", image);
        guest.stage(vec![project(shop(), &[("new", "")])]).unwrap();
        for _ in 0..2 {
            guest.boot(Some("one"));
            assert!(
                guest.path("new").exists()
                    && guest.up(shop(), &[]).unwrap_err().contains("being tried")
            );
            match guest.verdict() {
                Verdict::Failed(obstacle) => assert!(!has_passed && obstacle.service == "web"),
                verdict => assert!(has_passed && verdict == Verdict::Passed),
            }
        }
    }
}

#[test]
fn a_failed_trial_blames_the_dependency_and_not_what_waits_for_it() {
    let mut guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    guest.stage(Vec::new()).unwrap();
    guest.boot(Some("one"));
    let verdict = |restarts| {
        guest.world(|it| {
            (it.containers[0].0.run, it.containers[1].0.run) = (Run::Created, Run::Restarting);
            it.containers[1].0.restarts = restarts;
        });
        guest.verdict()
    };
    assert!(matches!(verdict(3), Verdict::Undecided(it) if it.service == "web"));
    assert!(matches!(verdict(8), Verdict::Failed(it) if it.service == "web"));
}

#[test]
fn a_service_that_was_down_before_does_not_fail_a_trial() {
    let mut guest = Guest::new();
    guest.publish("web", "bad");
    guest.up(shop(), &[]).unwrap();
    guest.publish("db", "db-2");
    guest.stage(Vec::new()).unwrap();
    guest.boot(Some("one"));
    assert_eq!(
        (guest.verdict(), guest.running()),
        (Verdict::Passed, vec!["db-2".into()])
    );
}

#[test]
fn a_pull_that_fails_half_way_leaves_no_tag_moved() {
    let guest = Guest::new();
    guest.up(shop(), &[]).unwrap();
    guest.publish("db", "db-2");
    guest.world(|it| it.registry.remove("web"));
    assert!(
        guest
            .stage(Vec::new())
            .unwrap_err()
            .contains("manifest unknown")
    );
    assert_eq!(
        guest.world(|it| (it.tags["db"].clone(), it.images.len())),
        ("db-1".into(), 2)
    );
}

#[test]
fn secrets_are_masked_in_logs_and_only_named_in_the_source() {
    let mut guest = Guest::new();
    let variables = "\u{feff}# a comment\r\nexport PASSWORD = \"correct-horse\" # mine\r\nLIMIT=10000\r\nAPP=site.conf\n";
    guest.up(shop(), &[(".env", variables)]).unwrap();
    guest.boot(None);
    let logs = Order::Logs {
        project: "shop".into(),
        service: None,
        tail: None,
        follow: false,
    };
    assert_eq!(
        guest.obey(logs).unwrap().1,
        "the password is ***, and the limit 10000\n"
    );
    assert!(
        guest
            .obey(Order::Show("shop".into()))
            .unwrap()
            .1
            .ends_with(r#"["PASSWORD","LIMIT","APP"]}"#)
    );
    assert_eq!(
        guest.engine.store.projects().unwrap()[0].secrets,
        ["correct-horse"]
    );
}

#[test]
fn a_container_is_judged_by_what_docker_says() {
    let state = |status: &str, health: Value, restarts: u64, age_s: u64| {
        let details = json!({
            "State": {"Status": status, "ExitCode": restarts, "Error": "", "Pid": 7, "Health": {"Status": health}},
            "RestartCount": restarts,
            "Mounts": [{"Source": "/"}, {"Source": "/mnt/nas/films"}],
            "NetworkSettings": {"Ports": {"80/tcp": [{"HostPort": "8080"}, {"HostPort": "8080"}], "53/udp": null}},
        });
        let container = Container::parse(&details, |_| Some(Duration::from_secs(age_s)));
        assert_eq!(container.ports, ["8080:80/tcp"]);
        [&["/mnt/other"], &["/mnt/nas"]]
            .map(|it| services::state_of(&container, false, &it.map(PathBuf::from)))
    };
    use ServiceState::*;
    assert_eq!(state("running", Value::Null, 0, 9), [Starting; 2]);
    assert_eq!(state("running", Value::Null, 0, 10), [Running; 2]);
    assert_eq!(state("running", Value::Null, 3, 30), [Restarting; 2]);
    assert_eq!(
        state("running", json!(Health::Unhealthy), 0, 99),
        [Unhealthy; 2]
    );
    assert_eq!(state("exited", Value::Null, 0, 0), [Completed, Waiting]);
    assert_eq!(state("exited", Value::Null, 1, 0), [Failed, Waiting]);
}

#[test]
fn docker_never_listens_on_the_network_and_limits_its_logs() {
    let own = br#"{"hosts": ["tcp://0.0.0.0:2375"], "mtu": 1400}"#;
    let settings = daemon::docker_settings(Some(own)).unwrap();
    assert_eq!(settings["hosts"], json!(["unix:///run/docker.sock"]));
    assert_eq!(
        [&settings["mtu"], &settings["log-opts"]["max-file"]],
        [&json!(1400), &json!("3")]
    );
}

#[test]
fn a_log_that_a_crash_has_torn_ends_with_its_last_whole_line() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("id/id-json.log");
    fs::create_dir(folder.path().join("id")).unwrap();
    for torn in ["{}\n", "{}\n{\"lo", "{}\n\0\0\0{}\n"] {
        fs::write(&log, torn).unwrap();
        daemon::repair_logs(folder.path()).unwrap();
        assert_eq!(fs::read_to_string(&log).unwrap(), "{}\n");
    }
}

fn any_texts() -> impl Strategy<Value = BTreeMap<String, String>> {
    let texts = proptest::collection::btree_map("[ab](/[ab])?", "[xy]", 0..4);
    texts.prop_filter("a file has no children", |all| {
        all.keys()
            .all(|it| it.len() == 1 || !all.contains_key(&it[..1]))
    })
}

proptest! {
    #[test]
    fn an_untouched_folder_gets_exactly_the_new_files_also_when_that_is_repeated(old in any_texts(), new in any_texts()) {
        let [old, new] = [old, new].map(|it| files(&Vec::from_iter(it.iter().map(|it| (&**it.0, &**it.1)))));
        let place = tempfile::tempdir_in("/dev/shm").unwrap();
        let folder = Folder::create(place.path()).unwrap();
        let bundle = |files: &Files| Bundle { files: files.clone(), ..Bundle::default() };
        folder.install(&Files::new(), &bundle(&old)).unwrap();
        let changes = folder.changes(&old, &bundle(&new).digested()).unwrap();
        for (path, entry) in &old {
            prop_assert_eq!(changes.deleted.contains_key(path), !new.contains_key(path));
            prop_assert_eq!(changes.replaced.contains_key(path), new.get(path).is_some_and(|it| it != entry));
        }
        for _ in 0..2 {
            prop_assert_eq!(folder.install(&old, &bundle(&new)).unwrap(), Vec::<String>::new());
        }
        for path in old.keys().chain(new.keys()) {
            prop_assert_eq!(fs::read(place.path().join(path)).ok(), new.get(path).and_then(|it| it.contents.clone()));
        }
    }

    #[test]
    fn any_environment_file_is_read(text in "[a=\"'\\\\#é \n]{0,20}") {
        let all = files(&[(".env", &text)]);
        prop_assert!(variables::secrets(&all).is_empty() || !variables::names(&all).is_empty());
    }
}
