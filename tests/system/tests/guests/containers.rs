//! Container images as guests, from their creation to their update.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Stdio;

use hearth_client::groups::GroupList;
use serde_json::json;
use system::cluster::BOARDS;
use system::replicas::{GUEST, WHOLE};
use system::{Cluster, Package, paths};
use test_images::{Image, Layer, Registry};

const SECRET: &str = "correct-horse-battery";
const HTML: &str = "/usr/share/nginx/html";

fn start(test: &str, memory_mib: u32) -> Cluster {
    Cluster::with_empty_disks(test, Package::default(), &format!("memory = {memory_mib}"))
}

/// Runs a command whose words have no spaces.
#[track_caller]
pub(super) fn hearth(cluster: &Cluster, line: &str) -> String {
    cluster.good(&Vec::from_iter(line.split(' ')))
}

/// Returns all output of a command that must end with `code`.
#[track_caller]
pub(super) fn exits(cluster: &Cluster, code: i32, line: &str) -> String {
    let output = cluster.run(&Vec::from_iter(line.split(' ')));
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}

#[track_caller]
fn shell(cluster: &Cluster, guest: &str, script: &str) -> String {
    cluster.good(&["guest", "exec", guest, "--", "sh", "-ec", script])
}

#[track_caller]
fn wait_for_check(cluster: &Cluster, guest: &str) {
    let why = || String::from_utf8_lossy(&cluster.run(&["why", guest]).stdout).into_owned();
    let is_healthy =
        |text: String| text.contains("says: healthy") && text.contains("passes its check");
    assert!(cluster.until(WHOLE, || is_healthy(why())), "{}", why());
}

pub(super) fn get(cluster: &Cluster, address: &str, path: &str) -> String {
    let (mut connection, mut answer) = (cluster.connect(address), String::new());
    write!(connection, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    connection.read_to_string(&mut answer).unwrap();
    answer
}

#[track_caller]
fn sql(cluster: &Cluster, statement: &str) -> String {
    wait_for_check(cluster, GUEST);
    let psql = [
        "guest", "exec", GUEST, "--", "psql", "-U", "postgres", "-qAt", "shop", "-c", statement,
    ];
    cluster.good(&psql).trim().into()
}

/// Starts PostgreSQL with one row in the table `orders`.
fn postgres(test: &str, registry: &Registry) -> Cluster {
    let image = registry.push_archive(
        "postgres:17",
        &system::uefi::set_up("container-postgres", "containers/postgres.tar"),
    );
    let cluster = start(test, 768);
    fs::write(
        cluster.folder().join("db.env"),
        format!("POSTGRES_PASSWORD={SECRET}\n"),
    )
    .unwrap();
    let options = "--size 256M --env POSTGRES_DB=shop --env-file db.env --address 10.7.0.21/24 --failover-delay 0";
    hearth(
        &cluster,
        &format!("guest create db --container {image} {options} --save --timeout 20m"),
    );
    sql(&cluster, "CREATE TABLE orders AS SELECT 1 AS id");
    cluster.is_in_sync();
    cluster
}

/// Pushes the same image under another digest.
fn push_revision(cluster: &Cluster, registry: &Registry, tag: &str, archive: &str) {
    let script = "mkdir layout; tar -C layout -xf \"$0\"; cd layout; \
        manifest=blobs/$(jq -r '.manifests[0].digest' index.json | tr : /); echo >>$manifest; \
        digest=$(sha256sum <$manifest | cut -c -64); mv $manifest blobs/sha256/$digest; \
        index=$(jq --arg new sha256:$digest '.manifests[0] |= (.digest = $new | .size += 1)' index.json); \
        echo \"$index\" >index.json; tar -cf ../revision.tar *";
    let mut command = std::process::Command::new("sh");
    command
        .args(["-ec", script])
        .arg(paths::material(archive))
        .current_dir(cluster.folder());
    assert!(command.status().unwrap().success());
    registry.push_archive(tag, &cluster.folder().join("revision.tar"));
}

/// An image that destroys PostgreSQL's data, and exits.
pub(super) fn broken_image() -> Image {
    let script =
        "/busybox rm -r /var/lib/postgresql/data/*; echo the conversion has failed; exit 7";
    let busybox = fs::read(paths::material("busybox")).unwrap();
    Image::new()
        .layer(Layer::new().program("busybox", busybox))
        .config(json!({"Cmd": ["/busybox", "sh", "-c", script], "Volumes": {"/var/lib/postgresql/data": {}}}))
}

#[test]
fn nginx_serves_fails_over_with_its_files_and_gets_its_stop_signal() {
    let registry = Registry::start();
    let image = registry.push_archive("nginx:1", &paths::material("containers/nginx.tar"));
    let cluster = &start("container_nginx", 384);
    let options = "--memory 128M --size 64M --address 10.7.0.21/24 --failover-delay 0";
    hearth(
        cluster,
        &format!("guest create www --container {image} --volume {HTML} {options}"),
    );
    drop(registry);
    assert_has(
        &get(cluster, "10.7.0.21:80", "/?first"),
        &["Welcome to nginx"],
    );
    shell(
        cluster,
        "www",
        &format!("echo kept by $(hostname) >{HTML}/note"),
    );
    exits(cluster, 127, "guest exec www -- no-such-program");
    // Opening the device loads its module.
    let fuse = "grep -c fuse /proc/modules || :; exec 3</dev/fuse; grep fuse /proc/modules";
    assert_has(&shell(cluster, "www", fuse), &["0\nfuse "]);

    let (bytes, path) = (
        Vec::from_iter((0..=255).cycle().take(50_000)),
        cluster.folder().join("input"),
    );
    fs::write(&path, &bytes).unwrap();
    let mut cat = cluster.command(&["guest", "exec", "www", "--", "cat"]);
    assert!(
        cat.stdin(File::open(path).unwrap())
            .output()
            .unwrap()
            .stdout
            == bytes
    );

    assert!(cluster.until(WHOLE, || {
        hearth(cluster, "why www").contains("it is started elsewhere")
    }));
    assert_has(&hearth(cluster, "guest logs www"), &["GET /?first"]);
    // The init saves its log once a second.
    shell(cluster, "www", "sleep 2; sync");
    let owner = cluster.owner("www");
    hearth(cluster, &format!("lab kill {owner}"));
    hearth(
        cluster,
        &format!("drill until www --running --led --not-owner {owner}"),
    );
    wait_for_check(cluster, "www");
    assert_has(&get(cluster, "10.7.0.21:80", "/note"), &["kept by www"]);
    let log = hearth(cluster, "guest logs www");
    assert_eq!(log.matches("starting nginx").count(), 2, "{log}");

    hearth(cluster, "guest shutdown www");
    assert_has(
        &hearth(cluster, "why www"),
        &["exited with code 0", "SIGQUIT"],
    );
}

#[test]
fn postgresql_grows_migrates_is_protected_and_keeps_its_secret() {
    let cluster = &postgres("container_moves", &Registry::start());
    shell(
        cluster,
        GUEST,
        "echo \"it is $POSTGRES_PASSWORD\" >/tmp/leak",
    );
    sql(
        cluster,
        "DO $$ BEGIN RAISE LOG '%', pg_read_file('/tmp/leak'); END $$",
    );
    assert!(cluster.until(WHOLE, || {
        hearth(cluster, "guest logs db").contains("it is ***")
    }));

    hearth(cluster, "guest set db --size 512M");
    let size_mib = || {
        shell(cluster, GUEST, "df -Pm $PGDATA | awk 'END { printf $2 }'")
            .parse::<u32>()
            .unwrap()
    };
    assert!(cluster.until(WHOLE, || size_mib() > 400));

    let mut cat = cluster.command(&["guest", "exec", GUEST, "--", "cat"]);
    let mut cat = cat
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(cat.stdout.take().unwrap()).lines();
    let mut echo = |word: &str| {
        writeln!(cat.stdin.as_ref().unwrap(), "{word}").unwrap();
        assert_eq!(lines.next().unwrap().unwrap(), word);
    };
    echo("before");
    cluster.is_in_sync();
    hearth(cluster, "migrate db --wait");
    echo("migrated");
    hearth(cluster, "protect db --on");
    let started = sql(cluster, "SELECT pg_postmaster_start_time()");
    assert!(cat.wait().unwrap().success());
    cluster.fails_over(GUEST);
    assert_eq!(sql(cluster, "SELECT pg_postmaster_start_time()"), started);

    hearth(cluster, "guest shutdown db");
    let answers = [
        "status",
        "events",
        "why db",
        "guest show db",
        "guest logs db",
        "inventory",
    ];
    let answers = answers.map(|it| hearth(cluster, &format!("{it} --json")));
    let files = ["cluster.toml", "cluster.lock"]
        .map(|it| fs::read_to_string(cluster.folder().join(it)).unwrap());
    for text in answers
        .iter()
        .chain(&files)
        .chain(&BOARDS.map(|it| cluster.log(it)))
    {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[test]
fn postgresql_returns_from_a_snapshot_a_power_cut_and_a_backup() {
    let cluster = &postgres("container_returns", &Registry::start());
    cluster.gets_repository("");
    cluster.backs_up(GUEST);
    sql(cluster, "UPDATE orders SET id = 2");
    hearth(cluster, "guest snapshot db two");
    sql(cluster, "DROP TABLE orders");
    hearth(cluster, "guest rollback db two --yes");
    assert_eq!(
        sql(cluster, "UPDATE orders SET id = id + 1 RETURNING id"),
        "3"
    );

    cluster.is_in_sync();
    cluster.power_cycle();
    cluster.settles(GUEST);
    assert_eq!(sql(cluster, "TABLE orders"), "3");

    hearth(cluster, "guest shutdown db");
    hearth(cluster, "guest delete db --volumes --yes");
    fs::remove_file(cluster.folder().join("db.env")).unwrap();
    hearth(cluster, "backup restore db --yes");
    assert_eq!(sql(cluster, "TABLE orders"), "1");
    assert_eq!(shell(cluster, GUEST, "printf $POSTGRES_PASSWORD"), SECRET);
}

#[test]
fn postgresql_is_updated_and_goes_back_with_its_data() {
    let registry = Registry::start();
    let cluster = &postgres("container_update", &registry);
    assert_has(&hearth(cluster, "guest update db"), &["already up to date"]);
    shell(cluster, GUEST, "seq 10000 >/root/notes");

    push_revision(cluster, &registry, "postgres:17", "containers/postgres.tar");
    assert_has(
        &exits(cluster, 0, "guest update db --yes"),
        &["/root/notes", "is healthy"],
    );
    shell(cluster, GUEST, "test ! -e /root/notes");
    assert_eq!(
        sql(cluster, "UPDATE orders SET id = id + 1 RETURNING id"),
        "2"
    );

    let broken = registry.push("postgres:18", &broken_image());
    let failure = exits(
        cluster,
        3,
        &format!("guest update db --container {broken} --yes"),
    );
    assert_has(
        &failure,
        &[
            "is back on its old image",
            "code 7",
            "the conversion has failed",
        ],
    );
    assert_eq!(sql(cluster, "TABLE orders"), "2");

    drop(registry);
    hearth(cluster, "guest update db --back --yes");
    assert_eq!(sql(cluster, "TABLE orders"), "1");
    shell(cluster, GUEST, "test -e /root/notes");
    cluster.is_in_sync();
    assert_has(&hearth(cluster, "apply"), &["matches its configuration"]);
}

#[test]
fn a_container_has_its_files_and_reports_a_full_volume_a_killed_process_and_its_whole_log() {
    let cluster = &start("container_troubles", 384);
    fs::write(cluster.folder().join("app.conf"), "supplied").unwrap();
    let image = paths::material("containers/s6.tar");
    let options = "--memory 128M --size 32M --user abc --volume /new --volume /etc/app.conf --entrypoint sleep";
    let files = "--file /etc/app.conf=app.conf --stop-timeout 0";
    hearth(
        cluster,
        &format!(
            "guest create app --container {} {options} {files} -- 1d",
            image.display()
        ),
    );
    shell(
        cluster,
        "app",
        "echo ' and changed' >>/etc/app.conf; touch /new/mine; seq 30000 >/proc/1/fd/1",
    );
    let trouble = || exits(cluster, 1, "status --check");
    shell(
        cluster,
        "app",
        "tail /dev/zero || cat /dev/zero >/new/large || sync",
    );
    assert_has(
        &trouble(),
        &["its data volume is full", "the process tail was killed"],
    );
    hearth(cluster, "guest set app --size 64M");
    assert!(cluster.until(WHOLE, || !trouble().contains("is full")));

    hearth(cluster, "guest shutdown app");
    assert!(hearth(cluster, "guest logs app").starts_with("1\n2\n"));
    hearth(cluster, "guest start app");
    assert_eq!(
        shell(cluster, "app", "cat /etc/app.conf"),
        "supplied and changed\n"
    );
}

#[test]
fn a_container_keeps_its_closed_files_when_its_lab_goes_down_and_up() {
    let cluster = &start("container_down", 384);
    let image = paths::material("containers/s6.tar");
    let options = "--memory 128M --size 32M --volume /data --entrypoint sleep --stop-timeout 0";
    hearth(
        cluster,
        &format!(
            "guest create app --container {} {options} -- 1d",
            image.display()
        ),
    );
    shell(
        cluster,
        "app",
        "echo first >/data/old; sync; echo second >/data/old; echo photo >/data/new",
    );
    let said = exits(cluster, 0, "down");
    assert!(
        said.contains("is down") && !said.contains("pulled:") && !said.contains("cleanly"),
        "{said}"
    );

    cluster.bring_up();
    let files = shell(cluster, "app", "cat /data/old /data/new");
    assert_eq!(
        Vec::from_iter(files.split_whitespace()),
        ["second", "photo"]
    );

    for board in &BOARDS[1..] {
        cluster.good(&["lab", "kill", board]);
    }
    assert_has(
        &exits(cluster, 0, "down"),
        &["is down", "all plugs were pulled"],
    );
}

#[test]
fn a_group_of_s6_containers_is_rolled_to_a_new_image() {
    let registry = Registry::start();
    let image = registry.push_archive("s6:1", &paths::material("containers/s6.tar"));
    let cluster = &start("container_group", 512);
    let mut file = File::options()
        .append(true)
        .open(cluster.folder().join("cluster.toml"))
        .unwrap();
    writeln!(
        file,
        "[[group]]\nname = 'app'\nsize = 2\nmemory = 128\naddresses = '10.7.0.21-10.7.0.29/24'\n\
         container = {{ image = '{image}', size = '64M' }}\n\
         [[service]]\nname = 'www'\naddress = '10.7.0.50:80'\nto = 'group:app'"
    )
    .unwrap();
    hearth(cluster, "apply --yes");
    let group = || {
        cluster
            .query::<GroupList>(&["group", "app"])
            .groups
            .remove(0)
    };
    assert!(cluster.until(WHOLE, || group().ready == 2));
    assert_has(&get(cluster, "10.7.0.50:80", "/"), &["Supervised by s6"]);
    let digests = || {
        let why = group()
            .members
            .into_iter()
            .map(|it| hearth(cluster, &format!("why {} --json", it.guest)));
        Vec::from_iter(why.map(|it| system::json::field::<String>(it, "/container/digest")))
    };
    let before = digests();

    push_revision(cluster, &registry, "s6:1", "containers/s6.tar");
    hearth(cluster, "guest update app --yes");
    assert!(digests().iter().all(|it| !before.contains(it)));
    let member = group().members.remove(0).guest;
    assert_eq!(
        shell(
            cluster,
            &member,
            "cat /proc/1/comm; stat -c %U /config/starts"
        ),
        "s6-svscan\nabc\n"
    );
    assert_has(&get(cluster, "10.7.0.50:80", "/"), &["Supervised by s6"]);
}
