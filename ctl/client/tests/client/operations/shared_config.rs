//! A configuration that an operator's folder shares with the server guest.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use hearth_client::boards::failover::set_armed;
use hearth_client::in_cluster::{Delivery, receive};
use hearth_client::kept_config::{
    PullRequest, follow, is_followed, plan_push, pull, pull_changes, share, unshare,
};
use hearth_client::settings::{Edit, Section, Setting};
use hearth_client::transport::{Transport, Wire};
use hearth_client::{
    Client, ClusterConfig, Code, ConfigSource, Environment, Plan as _, Result, status,
};
use serde_json::json;
use tempfile::TempDir;

use super::edits::edit;
use super::rig::*;

struct Inside(Arc<dyn Transport>);

impl Transport for Inside {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        self.0.open()
    }

    fn is_inside_cluster(&self) -> bool {
        true
    }
}

/// A client of the server guest, whose configuration is at `path`.
pub fn inside(mut environment: Environment, path: &Path) -> Client {
    environment.transport = Arc::new(Inside(environment.transport));
    Client::connect(
        ClusterConfig::load(&ConfigSource::new(path)).unwrap(),
        environment,
    )
    .unwrap()
}

struct Site {
    rig: Rig,
    volume: TempDir,
}

impl Site {
    /// The laptop names a kernel by its absolute path, and has backups with the default password file.
    fn new() -> Self {
        let rig = Rig::start();
        rig.edit(
            "'count.elf'\nnic",
            &format!("'{}'\nnic", rig.path("count.elf").display()),
        );
        rig.append("[backup]\nrepository = 'rest:http://nas/'\nschedule = 'manual'\n");
        fs::write(rig.path("backup.key"), "password").unwrap();
        let laptop = &mut rig.connect();
        share(laptop).unwrap();
        let site = Self {
            rig,
            volume: tempfile::tempdir().unwrap(),
        };
        receive(
            &site.path("cluster.toml"),
            &Delivery::new(laptop).unwrap().to_bytes(),
        )
        .unwrap();
        site.follow();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.volume.path().join(name)
    }

    fn server(&self) -> Client {
        inside(self.rig.environment(), &self.path("cluster.toml"))
    }

    fn follow(&self) -> Vec<String> {
        let server = &mut self.server();
        let merged = follow(server).unwrap();
        assert!(is_followed(&self.path("cluster.toml"), &server.view().unwrap()).unwrap());
        merged.taken
    }

    fn set_on_page(&self, key: &'static str, value: &str) {
        let edit = Edit::Set(Section::Backup, vec![(key, Setting::Text(value.into()))]);
        edit.write(&mut self.server()).unwrap();
    }

    fn apply(&self) -> Result<usize> {
        apply(&mut self.rig.client(), false).map(|it| it.changes.len())
    }

    fn pull_into_new_folder(&self) -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        let request = PullRequest {
            cluster: "home".into(),
            from: self.rig.fake.cluster.addresses(),
            key: self.rig.path("cluster.key"),
            to: folder.path().join("cluster.toml"),
        };
        assert_eq!(
            pull(&request, self.rig.environment()).unwrap().missing,
            [""; 0]
        );
        folder
    }
}

fn read(path: PathBuf) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn an_older_file_is_refused_until_it_has_pulled_and_keeps_its_own_edits() {
    let site = Site::new();
    let (rig, priority) = (&site.rig, || json!({"set": {"settings": {"priority": 7}}}));
    assert_eq!(read(site.path("backup.key")), "password");
    edit(&mut site.server(), "db", priority()).unwrap();
    fs::write(site.path("cluster.secrets/new.key"), "from the page").unwrap();
    site.set_on_page("password_file", "cluster.secrets/new.key");

    rig.edit("memory = 32", "memory = 48 # mine");
    let refusal = site.apply().unwrap_err().message;
    assert!(
        refusal.contains("backup.password_file and guest.db.priority."),
        "{refusal}"
    );
    assert_fails(edit(&mut rig.client(), "files", priority()), Code::Conflict);
    assert_eq!(pull_changes(&mut rig.client()).unwrap().conflicts, [""; 0]);
    let text = read(rig.path("cluster.toml"));
    assert!(
        text.contains("48 # mine") && text.contains("priority = 7") && !text.contains("outside"),
        "{text}"
    );
    assert_eq!(read(rig.path("cluster.secrets/new.key")), "from the page");
    assert_eq!(site.apply().unwrap(), 1);
    assert_eq!(site.follow(), ["guest.files.memory"]);
}

#[test]
fn a_change_that_a_crash_kept_from_the_cluster_is_merged_with_the_laptops() {
    let site = Site::new();
    fs::write(
        site.path("cluster.toml"),
        read(site.path("cluster.toml")) + "keep_last = 9\n",
    )
    .unwrap();
    fs::write(site.rig.path("backup.key"), "changed").unwrap();
    fs::write(site.rig.path("count.elf"), [1; 5_000]).unwrap();
    site.apply().unwrap();
    site.follow();
    assert_eq!(read(site.path("backup.key")), "changed");
    assert_eq!(fs::read(site.path("count.elf")).unwrap(), [1; 5_000]);
    assert_eq!(
        pull_changes(&mut site.rig.client()).unwrap().taken,
        ["backup.keep_last"]
    );
}

/// A network that loses everything for two seconds after every 50 kB.
struct Stalling(Environment);

struct StallingWire {
    environment: Environment,
    wire: Box<dyn Wire + Send>,
    received_bytes: usize,
    deaf_until: Duration,
}

impl Transport for Stalling {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        Ok(Box::new(StallingWire {
            environment: self.0.clone(),
            wire: self.0.transport.open()?,
            received_bytes: 0,
            deaf_until: Duration::ZERO,
        }))
    }
}

impl Wire for StallingWire {
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()> {
        self.wire.send(to, bytes)
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>> {
        let now = self.environment.clock.monotonic();
        let datagram = self
            .wire
            .receive(timeout)?
            .filter(|_| now >= self.deaf_until);
        self.received_bytes += datagram.as_ref().map_or(0, |it| it.1.len());
        if self.received_bytes > 50_000 {
            (self.received_bytes, self.deaf_until) = (0, now + Duration::from_secs(2));
        }
        Ok(datagram)
    }
}

#[test]
fn the_server_downloads_a_kernel_through_many_stalls() {
    let (site, kernel) = (Site::new(), vec![1; 600_000]);
    fs::write(site.rig.path("count.elf"), &kernel).unwrap();
    site.apply().unwrap();
    let environment = Environment {
        transport: Arc::new(Stalling(site.rig.environment())),
        ..site.rig.environment()
    };
    follow(&mut inside(environment, &site.path("cluster.toml"))).unwrap();
    assert!(fs::read(site.path("count.elf")).unwrap() == kernel);
}

#[test]
fn of_two_concurrent_changes_neither_is_lost() {
    let site = Site::new();
    let edit =
        |key, value: &str| Edit::Set(Section::Backup, vec![(key, Setting::Text(value.into()))]);
    let during_upload = |mut client: Client, edit: Edit| {
        site.rig.at("the configuration", move |_| {
            drop(edit.write(&mut client).unwrap())
        });
    };
    during_upload(site.rig.client(), edit("schedule", "04:00"));
    site.set_on_page("trial", "daily");
    assert!(read(site.path("cluster.toml")).contains("04:00"));
    assert_eq!(
        pull_changes(&mut site.rig.client()).unwrap().taken,
        ["backup.trial"]
    );

    during_upload(site.server(), edit("trial", "never"));
    site.rig.append("keep_last = 9\n");
    assert_fails(site.apply(), Code::Conflict);
    pull_changes(&mut site.rig.client()).unwrap();
    site.apply().unwrap();
    assert_eq!(site.follow(), ["backup.keep_last"]);
}

#[test]
fn the_end_of_the_sharing_overwrites_no_concurrent_change() {
    let site = Site::new();
    let mut server = site.server();
    site.rig.at("the configuration", move |_| {
        let settings = vec![("trial", Setting::Text("never".into()))];
        drop(
            Edit::Set(Section::Backup, settings)
                .write(&mut server)
                .unwrap(),
        );
    });
    unshare(&mut site.rig.client());
    let text = fs::read_to_string(site.rig.path("cluster.toml")).unwrap();
    assert!(text.contains("never"), "{text}");
    let pulled = site.pull_into_new_folder();
    assert!(!pulled.path().join("backup.key").exists());
}

#[test]
fn an_upload_does_not_wait_for_a_disarmed_board_that_is_off() {
    let site = Site::new();
    set_armed(
        &mut site.rig.client(),
        request!("board": "gamma", "armed": false),
    )
    .unwrap();
    site.rig.power(GAMMA, false);
    site.rig
        .disk(BETA, |it| it.pool.report.unkept_image_bytes = 5_000);
    site.rig.append("keep_last = 9\n");
    site.rig.at("waiting for the boards", |_| {
        panic!("gamma will not be fenced")
    });
    share(&mut site.rig.client()).unwrap();
    assert_eq!(site.follow(), ["backup.keep_last"]);
}

#[test]
fn an_upload_is_not_stored_while_the_only_pool_is_on_a_disarmed_board_that_is_off() {
    let Site { rig, .. } = Site::new();
    for board in [ALPHA, BETA] {
        rig.fake.cluster.lock().boards[board].disk = None;
    }
    // The boards report their disks every few seconds.
    rig.fake.cluster.sleep(std::time::Duration::from_secs(5));
    let client = &mut rig.connect();
    set_armed(client, request!("board": "gamma", "armed": false)).unwrap();
    rig.power(GAMMA, false);
    rig.append("keep_last = 9\n");
    assert_fails(share(&mut rig.client()), Code::Timeout);
}

#[test]
fn apply_fails_while_no_pool_has_the_configuration() {
    let site = Site::new();
    site.rig.append("keep_last = 9\n");
    for (unkept_bytes, code) in [(5_000, Some(Code::NoSpace)), (0, None)] {
        for board in [ALPHA, BETA, GAMMA] {
            site.rig
                .disk(board, |it| it.pool.report.unkept_image_bytes = unkept_bytes);
        }
        assert_eq!(site.apply().err().map(|it| it.code), code);
    }
}

#[test]
fn apply_waits_for_pools_that_lack_space_only_for_a_larger_image() {
    let site = Site::new();
    site.rig.append("keep_last = 9\n");
    let cluster = site.rig.fake.cluster.clone();
    let set_unkept = move |bytes| {
        for board in &mut cluster.lock().boards {
            board.disk.as_mut().unwrap().pool.report.unkept_image_bytes = bytes;
        }
    };
    set_unkept(5_000);
    site.rig
        .at("waiting for the boards", move |_| set_unkept(0));
    site.apply().unwrap();
}

#[test]
fn the_server_uploads_again_what_a_power_cut_lost_before_its_lock_was_written() {
    let site = Site::new();
    site.rig.settle();
    let folder = fs::read_dir(site.path("cluster.secrets"))
        .unwrap()
        .flatten();
    let paths = folder
        .map(|it| it.path())
        .chain([site.path("cluster.lock")]);
    let earlier = Vec::from_iter(paths.map(|it| (it.clone(), read(it))));
    site.set_on_page("trial", "daily");
    earlier
        .iter()
        .for_each(|(path, text)| fs::write(path, text).unwrap());
    let digest = site.server().view().unwrap().state.configuration.unwrap();
    for board in [ALPHA, BETA, GAMMA] {
        site.rig.fake.cluster.lock().boards[board]
            .images
            .remove(&digest);
    }
    site.rig.settle();
    site.follow();
    assert_eq!(
        pull_changes(&mut site.rig.client()).unwrap().taken,
        ["backup.trial"]
    );
}

#[test]
fn a_conflict_is_reported_and_a_push_discards_only_what_its_plan_names() {
    let site = Site::new();
    site.set_on_page("schedule", "04:00");
    site.rig.edit("'manual'", "'05:00'");
    let laptop = &mut site.rig.client();
    assert_eq!(pull_changes(laptop).unwrap().conflicts, ["backup.schedule"]);
    site.set_on_page("trial", "daily");
    let plan = plan_push(laptop).unwrap();
    assert!(plan.preview().destroys[0].ends_with(": backup.trial"));
    site.set_on_page("trial", "never");
    assert_fails(plan.execute(laptop), Code::StalePlan);
    plan_push(laptop).unwrap().execute(laptop).unwrap();
    site.apply().unwrap();
    assert_eq!(site.follow(), ["backup.schedule", "backup.trial"]);
}

#[test]
fn a_clone_from_version_control_loses_neither_secrets_nor_edits() {
    let site = Site::new();
    let forget_ignored = || fs::remove_dir_all(site.rig.path("cluster.secrets")).unwrap();
    forget_ignored();
    fs::remove_file(site.rig.path("backup.key")).unwrap();
    site.rig.append("keep_last = 9\n");
    site.apply().unwrap();
    assert_eq!(
        read(site.pull_into_new_folder().path().join("backup.key")),
        "password"
    );

    forget_ignored();
    site.follow();
    site.set_on_page("trial", "daily");
    site.rig.append("keep_daily = 1\n");
    assert_fails(site.apply(), Code::Conflict);
    let merged = pull_changes(&mut site.rig.client()).unwrap();
    assert!(read(merged.saved[0].clone()).contains("keep_daily = 1"));
    site.apply().unwrap();

    unshare(&mut site.rig.client());
    assert!(
        !site
            .pull_into_new_folder()
            .path()
            .join("backup.key")
            .exists()
    );
    assert!(!read(site.rig.path("cluster.lock")).contains("kept"));
}

#[test]
fn a_pull_touches_no_file_that_the_operator_has_not_named() {
    let site = Site::new();
    fs::write(site.rig.path("notes"), "mine").unwrap();
    fs::write(site.path("notes"), "the server's").unwrap();
    site.set_on_page("password_file", "notes");
    site.set_on_page("environment_file", "/nowhere/private");
    let merged = pull_changes(&mut site.rig.client()).unwrap();
    assert_eq!(merged.conflicts, ["the file notes"]);
    assert_eq!(read(site.rig.path("notes")), "mine");
    assert!(read(site.rig.path("cluster.toml")).contains("cluster.outside/@/@nowhere/private"));
}

#[test]
fn a_password_from_the_page_survives_losing_a_conflict() {
    let site = Site::new();
    fs::write(site.path("page.key"), "from the page").unwrap();
    site.set_on_page("password_file", "page.key");
    site.rig.append("password_file = 'backup.key'\n");
    let merged = pull_changes(&mut site.rig.client()).unwrap();
    assert_eq!(merged.conflicts, ["backup.password_file"]);
    site.apply().unwrap();
    assert_eq!(
        Vec::from_iter(merged.saved.into_iter().map(read)),
        ["from the page"]
    );
}

#[test]
fn a_folder_that_has_missed_the_servers_removal_shares_no_secrets() {
    let site = Site::new();
    let lock = read(site.rig.path("cluster.lock"));
    unshare(&mut site.rig.client());
    fs::write(site.rig.path("cluster.lock"), lock).unwrap();
    site.apply().unwrap();
    let pulled = site.pull_into_new_folder();
    assert!(!pulled.path().join("backup.key").exists());
}

#[test]
fn a_folder_is_refused_as_the_servers_repository() {
    let site = Site::new();
    site.rig.edit("rest:http://nas/", "backups");
    assert!(site.apply().unwrap_err().message.contains("is a folder"));
}

#[test]
fn the_server_gives_the_boards_no_time() {
    let rig = Rig::start();
    let source_after = |client: &mut Client| {
        rig.settle();
        client.view().unwrap();
        rig.settle();
        json!(status::query(client).unwrap())["clock"]["source"].clone()
    };
    assert_eq!(
        source_after(&mut inside(rig.environment(), &rig.path("cluster.toml"))),
        json!(null)
    );
    assert_eq!(source_after(&mut rig.client()), "tool");
}
