//! A Compose project in the shape of the popular ones, on booted boards.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use hearth_client::compose::{ComposeStateId, ComposeStatus};
use system::compose::{ADDRESS, PASSWORD, registry, set_up};
use system::outside::in_own_network;
use system::{Cluster, Package, paths};

use super::containers::{assert_has, broken_image, exits, get, hearth};

/// Docker needs minutes on an emulated board.
const TIMEOUT: Duration = Duration::from_mins(30);

fn start(test: &str, boards: &'static [&'static str]) -> Cluster {
    // An earlier run has left its disks.
    let _ = fs::remove_dir_all(paths::results().join(test));
    let lab = "smp = 1\nmemory = 1400\ndisk_size = '8G'\ncache = 'unsafe'\ngateway = true\n";
    let package = Package::default().on(boards).in_lab(lab);
    let cluster = Cluster::new(test, &package);
    // A single board would otherwise be standalone, and answer no tool.
    let text = package.configuration();
    let text = text.replace("[cluster]\n", "[cluster]\nstandalone = false\n");
    fs::write(cluster.folder().join("cluster.toml"), text).unwrap();
    cluster.use_gateway();
    cluster.bring_up();
    cluster
}

fn states(cluster: &Cluster) -> Vec<ComposeStateId> {
    let output = cluster.run(&["compose", "apps", "ps", "--json"]);
    let status = serde_json::from_slice::<ComposeStatus>(&output.stdout).ok();
    let services = status
        .into_iter()
        .flat_map(|it| it.projects)
        .flat_map(|it| it.services);
    services.map(|it| it.state).collect()
}

#[track_caller]
fn wait_until_up(cluster: &Cluster, services: usize) {
    let is_up =
        |it: &ComposeStateId| matches!(it, ComposeStateId::Running | ComposeStateId::Healthy);
    let are_up = || {
        cluster.sleep(Duration::from_secs(2));
        states(cluster).iter().filter(|it| is_up(it)).count() == services
    };
    assert!(
        cluster.until(TIMEOUT, are_up),
        "{}",
        hearth(cluster, "why apps")
    );
}

#[track_caller]
fn shell(cluster: &Cluster, service: &str, script: &str) -> String {
    cluster
        .good(&[
            "compose", "apps", "exec", service, "--", "sh", "-ec", script,
        ])
        .trim()
        .into()
}

/// Commits another row, and returns how many there are then.
#[track_caller]
fn add_order(cluster: &Cluster) -> String {
    let statements = "CREATE TABLE IF NOT EXISTS orders (); INSERT INTO orders DEFAULT VALUES; SELECT count(*) FROM orders";
    shell(
        cluster,
        "db",
        &format!("psql -U postgres -qAt shop -c '{statements}'"),
    )
}

fn revise_site(project: &Path) {
    let configuration = fs::read_to_string(project.join("site.conf")).unwrap();
    let revised = configuration.replace("return 200;", "return 200 revised;");
    fs::write(project.join("site.conf"), revised).unwrap();
}

/// Redis is the first to run, long before the trial ends. Whenever it answers, that must have ended.
fn assert_ports_are_closed_during_the_trial(cluster: &Cluster) {
    let is_on_trial = || {
        String::from_utf8_lossy(&cluster.run(&["compose", "apps", "ps"]).stdout)
            .contains("are closed")
    };
    assert!(cluster.until(TIMEOUT, is_on_trial));
    let answers = || {
        let mut redis = cluster
            .connect(&format!("{ADDRESS}:6379"))
            .with_timeout(Duration::from_secs(3));
        redis
            .write_all(b"PING\r\n")
            .and_then(|()| redis.read_exact(&mut [0; 5]))
            .is_ok()
    };
    assert!(cluster.until(TIMEOUT, answers));
    assert_has(
        &hearth(cluster, "guest logs apps"),
        &["the update has passed"],
    );
}

#[test]
fn a_project_keeps_its_rows_through_a_lost_board_and_updates_and_its_connections_if_protected() {
    in_own_network(set_up, || {
        let (registry, cluster) = (
            registry(),
            &start("compose_failover", &system::cluster::BOARDS),
        );
        cluster.write_projects(&registry);
        cluster.create_compose_guest("shop", &["--failover-delay=0", "--save"]);
        let page = |path| get(cluster, &format!("{ADDRESS}:8080"), path);
        assert_has(&page("/"), &["The shop is open."]);
        // The services find each other by name, and share a folder.
        assert_has(
            &shell(
                cluster,
                "web",
                "echo PING | nc -w 20 cache 6379 | head -n 1",
            ),
            &["PONG"],
        );
        shell(
            cluster,
            "db",
            "psql -U postgres -c \"SELECT '$POSTGRES_PASSWORD'::int\" || echo written >/public/index.html; sync",
        );
        assert_has(
            &hearth(cluster, "compose apps logs db"),
            &["integer: \"***\""],
        );
        assert_eq!(add_order(cluster), "1");

        let file = cluster.folder().join("shop/compose.yaml");
        let good = fs::read_to_string(&file).unwrap();
        fs::write(&file, good.replace("    ports:", "    portz:")).unwrap();
        assert_has(
            &exits(cluster, 3, "compose apps up shop --yes"),
            &["portz", "nothing has changed"],
        );
        fs::write(&file, good).unwrap();

        let owner = cluster.owner("apps");
        hearth(cluster, &format!("lab kill {owner}"));
        hearth(
            cluster,
            &format!("drill until apps --running --led --not-owner {owner}"),
        );
        hearth(cluster, &format!("lab restart {owner}"));
        wait_until_up(cluster, 3);
        assert_eq!(add_order(cluster), "2");
        cluster.settles("apps");

        registry.push("postgres:17", &broken_image());
        let failure = exits(cluster, 3, "guest update apps --yes --timeout 30m");
        assert_has(
            &failure,
            &[
                "ports closed",
                "is back on its old image and data",
                "shop/db",
            ],
        );
        assert_has(
            &hearth(cluster, "guest logs apps --snapshot failed-update"),
            &["db | the conversion has failed"],
        );
        wait_until_up(cluster, 3);
        assert_eq!(add_order(cluster), "3");

        registry.push_archive("postgres:17", &paths::material("containers/postgres.tar"));
        revise_site(&cluster.folder().join("shop"));
        fs::write(
            cluster.folder().join("shop/public/index.html"),
            "sent again",
        )
        .unwrap();
        let mut update = cluster.command(&[
            "guest",
            "update",
            "apps",
            "--compose=shop",
            "--yes",
            "--timeout=30m",
        ]);
        let update = update.stdout(Stdio::null()).spawn().unwrap();
        assert_ports_are_closed_during_the_trial(cluster);
        assert!(update.wait_with_output().unwrap().status.success());
        assert_has(
            &[page("/health"), page("/")].concat(),
            &["revised", "written"],
        );
        assert_has(&hearth(cluster, "apply"), &["matches its configuration"]);

        hearth(cluster, "protect apps --on --timeout 30m");
        let mut redis = cluster.connect(&format!("{ADDRESS}:6379"));
        let mut count = || {
            let mut answer = [0; 4];
            redis
                .write_all(b"INCR visits\r\n")
                .and_then(|()| redis.read_exact(&mut answer))
                .unwrap();
            answer
        };
        assert_eq!(&count(), b":1\r\n");
        cluster.fails_over("apps");
        assert_eq!(&count(), b":2\r\n");
        assert_eq!(add_order(cluster), "4");
        for line in [
            "status",
            "why apps",
            "guest show apps",
            "guest logs apps",
            "compose apps ps",
            "events",
        ] {
            assert!(
                !hearth(cluster, &format!("{line} --json")).contains(PASSWORD),
                "{line}"
            );
        }
    });
}

#[test]
fn a_project_keeps_its_images_and_data_while_it_is_down() {
    in_own_network(set_up, || {
        let (registry, cluster) = (registry(), &start("compose_down", &["alpha"]));
        cluster.write_projects(&registry);
        let folder = cluster.folder().join("notes");
        fs::create_dir_all(folder.join("data")).unwrap();
        fs::write(folder.join("data/key"), "sent").unwrap();
        // The image has the VOLUME /data.
        registry.push_archive("redis:latest", &paths::material("containers/redis.tar"));
        let image = format!("{}/redis", registry.host());
        let write = |image: &str, mounts: &str, volumes: &str| {
            let text = format!(
                "services:\n  cache:\n    image: {image}\n    restart: always\n    volumes: [{mounts}]\n\
                 volumes: {{{volumes}}}\n"
            );
            fs::write(folder.join("compose.yaml"), text).unwrap();
        };
        write(
            &image,
            "'./data:/keys', 'kept:/kept', 'dropped:/dropped'",
            "kept: {}, dropped: {}",
        );
        cluster.create_compose_guest("notes", &[]);
        shell(cluster, "cache", "echo written >/data/note");
        let docker = |words: &str| hearth(cluster, &format!("guest exec apps -- docker {words}"));

        hearth(cluster, "compose apps down notes --yes");
        registry.push("redis:latest", &broken_image());
        docker(&format!("pull --quiet {image}"));
        hearth(cluster, "guest reboot apps --wait --timeout 30m");
        let is_ready = || {
            cluster
                .run(&["guest", "exec", "apps", "--", "hearth-compose", "check"])
                .status
                .success()
        };
        assert!(cluster.until(TIMEOUT, is_ready));
        assert_eq!(docker("ps --quiet"), "");

        fs::remove_dir_all(folder.join("data")).unwrap();
        hearth(cluster, "compose apps up notes --timeout 30m");
        assert_eq!(
            shell(cluster, "cache", "cat /data/note /keys/key"),
            "written\nsent"
        );
        assert_has(
            &docker("inspect --format={{.HostConfig.RestartPolicy.Name}} notes-cache-1"),
            &["always"],
        );

        // The service outlives containerd, which comes back.
        let succeeds = |script| {
            let words = ["guest", "exec", "apps", "--", "sh", "-c", script];
            cluster.run(&words).status.success()
        };
        let started_at = || docker("inspect --format={{.State.StartedAt}} notes-cache-1");
        let before = started_at();
        assert!(succeeds(
            "kill -9 $(grep -lx containerd /proc/[0-9]*/comm | cut -d/ -f3)"
        ));
        assert!(cluster.until(TIMEOUT, || succeeds("docker exec notes-cache-1 true")));
        assert_eq!(started_at(), before);

        // The tag is respelled, and a volume that the project has created becomes external and unused. Docker itself
        // would spare the anonymous volume once a new container has inherited it.
        hearth(cluster, "compose apps down notes --yes");
        write(
            &format!("{image}:latest"),
            "'./data:/keys'",
            "kept: {external: true, name: notes_kept}",
        );
        hearth(cluster, "compose apps up notes --yes --timeout 30m");
        assert_eq!(shell(cluster, "cache", "cat /data/note"), "written");
        hearth(cluster, "compose apps down notes --yes");
        hearth(cluster, "compose apps down notes --volumes --yes");
        assert_eq!(docker("volume ls --quiet").trim(), "notes_kept");
        for list in ["ps --all", "network ls --filter=type=custom", "image ls"] {
            assert_eq!(docker(&format!("{list} --quiet")), "", "{list}");
        }
    });
}

#[test]
fn a_project_waits_for_its_nas_and_both_projects_return_on_a_new_cluster_without_the_registry() {
    in_own_network(set_up, || {
        let (registry, cluster) = (registry(), start("compose_nas", &["alpha", "beta"]));
        cluster.write_projects(&registry);
        fs::write(
            cluster.folder().join("nas.env"),
            "NAS_PASSWORD=with,a-comma\n",
        )
        .unwrap();
        let samba = paths::material("containers/samba.tar");
        let options = "--size 64M --copies 1 --board beta --address 10.7.0.22/24 --env-file nas.env --stopped";
        hearth(
            &cluster,
            &format!("guest create nas --container {} {options}", samba.display()),
        );
        let share = "--share=/mnt/nas=smb://abc@10.7.0.22/media?password_env=NAS_PASSWORD";
        cluster.create_compose_guest(
            "shop",
            &[share, "--env-file=nas.env", "--copies=1", "--board=alpha"],
        );
        assert_eq!(add_order(&cluster), "1");

        assert_has(
            &exits(&cluster, 3, "compose apps up films"),
            &["starts once its share is mounted"],
        );
        let troubles = [
            "10.7.0.22 does not answer on port 445",
            "films/player waits for a share",
        ];
        assert_has(&exits(&cluster, 1, "status --check"), &troubles);
        hearth(&cluster, "guest start nas");
        wait_until_up(&cluster, 4);
        assert_eq!(
            hearth(&cluster, "guest exec nas -- cat /media/starts"),
            "started\n"
        );

        cluster.gets_repository("");
        cluster.backs_up("apps");
        let repository = cluster.folder().join("repository");
        drop((registry, cluster));
        let new = &start("compose_restored", &["alpha", "beta"]);
        new.uses_repository(&repository.display().to_string(), "", "");
        hearth(new, "backup restore apps --yes");
        // Docker itself would start `films`, which always restarts. Its NAS is not in this cluster.
        wait_until_up(new, 3);
        assert_eq!(add_order(new), "2");
        assert!(new.until(TIMEOUT, || states(new)[0] == ComposeStateId::Waiting));
        assert_eq!(hearth(new, "guest exec apps -- ls /mnt/nas"), "");
    });
}
