//! Debian's PostgreSQL on a volume that two boards have: whatever board is lost, every commit of which a client was
//! told is there.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use system::client::Connection;
use system::cluster::BOARDS;
use system::cluster_disks::Disks;
use system::postgres::Session;
use system::programs::{fsck, hearth};
use system::replicas::{GUEST, WHOLE};
use system::{Board, Cluster, Guest, Machine, Package, campaign, paths, saw, seed};

/// For so many losses of the owner both boards are lost once; all boards are half as often.
const BOTH_EVERY: usize = 5;
/// How often the owner of a guest that is protected is lost: a sample, and the whole campaign.
const PROTECTED: (usize, usize) = (1, 3);
/// The client has been told of so many commits before the next failure, and up to so many more.
const COMMITS: [u64; 2] = [50, 50];

/// It takes sessions, and its own benchmark is at work.
const WORKS: &str = "hearth-guest: pgbench begins";
/// What the server says when it has found all that it had flushed.
const RECOVERED: &str = "redo done at";
/// What nobody says when all is well.
const WRONG: [&str; 10] = [
    "FAILED",
    "I/O error",
    "EXT4-fs error",
    "Kernel panic",
    "PANIC: ",
    "FATAL: ",
    "ERROR: ",
    "WARNING: ",
    "invalid page",
    "pgbench: error",
];

/// With what the client gives each row besides its number.
const WORDS: &str = "repeat(md5(n::text), 8)";
/// Settings on which it depends that a commit is on the disk.
const SETTINGS: [&str; 4] = [
    "fsync",
    "synchronous_commit",
    "full_page_writes",
    "data_checksums",
];
/// What pgbench has moved, by each of its tables' accounts, in one snapshot; and how often.
const SUMS: &str = "select (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers), \
    (select sum(bbalance) from pgbench_branches), coalesce(sum(delta), 0), count(*) from pgbench_history";
/// Each index of the tables leads to every row, and nowhere else.
const INDEXES: &str = "create extension if not exists amcheck; \
    select bt_index_parent_check(indexrelid, true) from pg_index join pg_class on pg_class.oid = indrelid \
    where relnamespace = 'public'::regnamespace";

/// What a client knows of its database.
#[derive(Default)]
struct Told {
    /// The number of the last row that it has sent.
    sent: u64,
    /// Those of which it was told that they are committed.
    acknowledged: BTreeSet<u64>,
    /// What pgbench had done when it was seen last: a read is a promise, too.
    transactions: u64,
}

impl Told {
    /// Commits a row; false if the connection breaks.
    fn commit(&mut self, session: &mut Session) -> bool {
        self.sent += 1;
        let n = self.sent;
        let row = format!("insert into kept select n, {WORDS} from (values ({n})) as it (n)");
        match session.ask(&row) {
            Ok(_) => self.acknowledged.insert(n),
            Err(error) if error.kind() == std::io::ErrorKind::Other => panic!("{n}: {error}"),
            Err(_) => false,
        }
    }

    /// Commits row after row until the connection breaks, and counts them.
    fn commits(&mut self, session: &mut Session, count: &AtomicU64) {
        while self.commit(session) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// All of which it was told is there, and nothing else.
    fn finds_all(&mut self, session: &mut Session) {
        let mut ask = |question: &str| {
            let rows = session.ask(question);
            rows.unwrap_or_else(|error| panic!("{question}: {error}"))
        };
        let rows = ask("select n from kept order by n");
        let number = |row: &Vec<String>| row[0].parse::<u64>().expect("a number");
        let found: BTreeSet<u64> = rows.iter().map(number).collect();
        assert_eq!(found.len(), rows.len(), "a row is there twice");
        let lost: Vec<_> = self.acknowledged.difference(&found).collect();
        assert!(lost.is_empty(), "acknowledged, and lost: {lost:?}");
        let last = found.last().copied().unwrap_or(0);
        assert!(
            last <= self.sent,
            "{last} is there, and {} was sent last",
            self.sent
        );
        let other = ask(&format!("select n from kept where words <> {WORDS}"));
        assert!(other.is_empty(), "other words: {other:?}");
        // What came and was not acknowledged has been seen now.
        self.acknowledged = found;

        let sums = ask(SUMS).concat();
        let [accounts, tellers, branches, moved, transactions] = &sums[..] else {
            panic!("{sums:?}");
        };
        let is_same = [tellers, branches, moved].iter().all(|it| *it == accounts);
        assert!(is_same, "pgbench's sums: {sums:?}");
        let transactions = transactions.parse().expect("a number");
        assert!(
            transactions >= self.transactions,
            "pgbench had done {}, and {transactions} are there",
            self.transactions
        );
        self.transactions = transactions;
    }
}

/// An image of a volume with a new database. It is made once for each version of the guests' programs, by a board that
/// has nothing else to do: it takes longer than all else here.
fn database() -> PathBuf {
    let file = |kind| paths::results().join("database").with_extension(kind);
    let [image, disk, stamp] = ["img", "disk", "stamp"].map(file);
    // Another test may be making it.
    let turn = fs::File::create(file("lock")).expect("a file");
    turn.lock().expect("its lock");
    let programs = fs::read(paths::material("disks-stamp")).expect("what they are");
    if image.exists() && fs::read(&stamp).is_ok_and(|it| it == programs) {
        return image;
    }
    let [image_name, disk_name] = [&image, &disk].map(|it| it.display().to_string());
    // One of an earlier run is made anew.
    let _ = fs::remove_file(&disk);
    hearth(&["volume", "init", &disk_name, "--size", "160M"]);
    hearth(&["volume", "create", &disk_name, "data", "--size", "80M"]);
    let guest = Guest::debian_on("postgres.ext4", GUEST, "postgres-new");
    let guest = guest.quick().volume("data");
    let package = Package::of([guest]).pack("database");
    let drive = format!("if=none,id=disk,format=raw,file={disk_name}");
    let mut arguments = vec!["-global", "virtio-mmio.force-legacy=false"];
    arguments.extend(["-drive", &drive, "-device", "virtio-blk-device,drive=disk"]);
    let arguments: Vec<_> = arguments.into_iter().map(String::from).collect();
    let mut board = Board::boot_with("database", Machine::virt(1), Some(&package), &arguments);
    board.expect("hearth-guest: pgbench is ready", WHOLE);
    board.expect("guest db has stopped: it turned itself off", WHOLE);
    board.power_off();
    hearth(&[
        "volume",
        "export",
        &disk_name,
        "data",
        &image_name,
        "--force",
    ]);
    fs::remove_file(disk)
        .and(fs::write(stamp, programs))
        .expect("a stamp");
    image
}

/// Which boards lose their power while the client commits.
#[derive(Clone, Copy)]
enum Loss {
    /// The owner's.
    Owner,
    /// First that with the other copy, and the owner's while the other is brought up to date, or soon after.
    Both,
    /// All at once. They are started again in this order.
    All([&'static str; 3]),
}

/// A connection of which the other end will be gone, and never close it. Dropping this ends who reads from it; what has
/// come until then counts.
struct Broken(Connection);

impl Drop for Broken {
    fn drop(&mut self) {
        self.0.close();
    }
}

struct Scene {
    cluster: Cluster,
    client: Told,
    /// How often the server has started.
    starts: usize,
    /// Sectors that boards had written and not flushed, and lost.
    lost: usize,
    seed: u64,
    /// What the lab says of the way to the server.
    forward: String,
}

impl Scene {
    fn new(test: &str) -> Self {
        let guest = Guest::debian_on("postgres.ext4", GUEST, "postgres");
        let guest = guest.quick().with("hearth.ip=10.7.0.11/24").nic();
        let cluster = Cluster::with_replicas_of(test, guest, 768, &database());
        let forward = cluster.good(&["lab", "forward", "127.0.0.1:0", "10.7.0.11:5432"]);
        let mut scene = Self {
            forward,
            cluster,
            client: Told::default(),
            starts: 0,
            lost: 0,
            seed: seed(),
        };
        let mut session = scene.starts();
        for setting in SETTINGS {
            let is = session.ask(&format!("show {setting}"));
            assert_eq!(is.expect(setting), [["on"]], "{setting}");
        }
        let table = session.ask("create table kept (n bigint primary key, words text not null)");
        table.expect("a table");
        scene
    }

    fn log(&self) -> String {
        BOARDS.map(|board| self.cluster.log(board)).concat()
    }

    /// Waits until the server has started once more; a session with it.
    #[track_caller]
    fn starts(&mut self) -> Session {
        self.starts += 1;
        let is_back = self
            .cluster
            .until(WHOLE, || self.log().matches(WORKS).count() >= self.starts);
        assert!(is_back, "{}", self.cluster.good(&["why", GUEST]));
        Session::new(self.connects()).expect("a session")
    }

    fn connects(&self) -> Connection {
        self.cluster.time().through(&self.forward)
    }

    /// Boards lose their power while the client commits. When the guest is back the client finds all.
    #[track_caller]
    fn outlives(&mut self, loss: Loss) {
        let owner = self.cluster.owner(GUEST);
        let boards = match loss {
            Loss::Owner | Loss::Both => vec![owner],
            Loss::All(boards) => boards.to_vec(),
        };
        let other = BOARDS[usize::from(owner == BOARDS[0])];
        let first = matches!(loss, Loss::Both).then_some(other);
        self.loses_power(first, &boards);
        let restart = |cluster: &Cluster| {
            for board in &boards {
                cluster.good(&["lab", "restart", board]);
            }
        };
        // The guest has another board to go to, and is back before this one.
        let has_moved = matches!(loss, Loss::Owner);
        if !has_moved {
            restart(&self.cluster);
        }
        let mut session = self.starts();
        self.client.finds_all(&mut session);
        let log = self.log();
        for wrong in WRONG {
            assert!(!log.contains(wrong), "{wrong} in:\n{log}");
        }
        assert_eq!(log.matches(RECOVERED).count(), self.starts - 1, "{log}");
        self.cluster.has_sound_disks(0);
        if has_moved {
            restart(&self.cluster);
        }
        self.cluster.is_in_sync();
    }

    /// Ends the cluster: indexes, file system and both copies are as they should be. How many indexes there are.
    fn ends_sound(&self) -> usize {
        let checked = Session::new(self.connects()).and_then(|mut session| session.ask(INDEXES));
        let indexes = checked.expect("sound indexes").len();
        let copy = self.cluster.ends_with_equal_copies();
        // What the file system's journal holds is put in its place, as a mount does; then nothing at all may be wrong.
        let (code, said) = fsck(&["-f", "-p"], &copy);
        assert!(code <= 1, "{code}: {said}");
        let (code, said) = fsck(&["-f", "-n"], &copy);
        assert_eq!(code, 0, "{said}");
        fs::remove_file(copy).expect("it was made");
        indexes
    }

    /// The client commits until `boards` lose their power; one may have lost it `first`, and is back by then.
    #[track_caller]
    fn loses_power(&mut self, first: Option<&str>, boards: &[&str]) {
        let seed = self.seed + self.client.sent;
        let commits = COMMITS[0] + seed % COMMITS[1];
        let stream = self.connects();
        let mut session = Session::new(stream.share()).expect("a session");
        let (client, cluster) = (&mut self.client, &self.cluster);
        let count = AtomicU64::new(0);
        self.lost += thread::scope(|scope| {
            let _broken = Broken(stream);
            let writer = scope.spawn(|| client.commits(&mut session, &count));
            let goes_on = |commits: u64| {
                let wanted = count.load(Ordering::Relaxed) + commits;
                let is_far = || writer.is_finished() || count.load(Ordering::Relaxed) >= wanted;
                assert!(cluster.until(WHOLE, is_far), "it commits no more");
                assert!(!writer.is_finished(), "the connection broke by itself");
            };
            goes_on(commits);
            let mut lost = 0;
            if let Some(board) = first {
                lost += cluster.loses_power(&[board], seed + 1);
                goes_on(commits);
                cluster.good(&["lab", "restart", board]);
                goes_on(seed % COMMITS[0]);
            }
            lost + cluster.loses_power(boards, seed)
        });
    }
}

#[test]
fn what_postgresql_has_committed_outlives_its_boards() {
    let name = "postgres";
    let kills = campaign::kills(1);
    let both = kills / BOTH_EVERY;
    let power_cuts = both.div_ceil(2) as u64;
    let mut scene = Scene::new(name);
    scene.cluster.is_in_sync();
    for _ in 0..kills {
        scene.outlives(Loss::Owner);
    }
    for _ in 0..both {
        scene.outlives(Loss::Both);
    }
    for n in 0..power_cuts {
        let mut boards = BOARDS;
        boards.rotate_left((scene.seed + n) as usize % BOARDS.len());
        scene.outlives(Loss::All(boards));
    }
    let indexes = scene.ends_sound();
    let Told {
        sent,
        acknowledged,
        transactions,
        ..
    } = &scene.client;
    saw!(
        name,
        "power lost by {kills} owners, {both} times by both boards with a copy, and {power_cuts} times by all: {} of {sent} commits were acknowledged, and all are there, with {transactions} of pgbench and {indexes} sound indexes; {} sectors that were not flushed were lost, and both copies are the same",
        acknowledged.len(),
        scene.lost
    );
}

/// One session lasts through all kills. Then the standby is lost with the owner, and the guest boots from what its
/// lives have written.
#[test]
fn the_clients_of_a_protected_postgresql_notice_a_pause_and_no_more() {
    let name = "postgres_protected";
    let kills = campaign(PROTECTED.0, PROTECTED.1);
    let mut scene = Scene::new(name);
    let mut session = Session::new(scene.connects()).expect("a session");
    let (cluster, client, seed) = (&scene.cluster, &mut scene.client, scene.seed);
    cluster.good(&["protect", GUEST, "--on", "--no-wait"]);
    let round = |_| assert!(client.commit(&mut session), "the connection broke");
    cluster.under(round, WHOLE, kills, |time| {
        cluster.fails_over_by(GUEST, |owner| {
            _ = cluster.loses_power(&[owner], seed + time as u64)
        });
    });
    client.finds_all(&mut session);
    cluster.has_booted(GUEST, 1);
    cluster.standby(GUEST);
    scene.outlives(Loss::All(BOARDS));
    let events = scene.cluster.good(&["events"]);
    assert!(events.contains("has lost its memory"), "{events}");
    scene.ends_sound();
    let commits = scene.client.acknowledged.len();
    saw!(
        name,
        "{kills} kills under one session, then a power cut: all {commits} commits are there"
    );
}

/// A snapshot keeps what PostgreSQL overwrites, and other volumes leave no space for that.
#[test]
fn postgresql_waits_on_full_pools_and_loses_nothing() {
    let mut scene = Scene::new("postgres_full");
    let mut session = Session::new(scene.connects()).expect("a session");
    let (cluster, client) = (&scene.cluster, &mut scene.client);
    cluster.is_in_sync();
    assert!(client.commit(&mut session), "the connection broke");
    cluster.good(&["guest", "snapshot", GUEST, "before"]);
    for board in &BOARDS[..2] {
        cluster.nearly_fills_pool(board);
    }
    thread::scope(|scope| {
        let rewrite = scope.spawn(|| {
            session.ask("update pgbench_accounts set filler = 'x' where aid <= 20000; checkpoint")
        });
        let is_waiting = || {
            String::from_utf8_lossy(&cluster.run(&["status", "--json"]).stdout)
                .contains("waits_for_space")
        };
        assert!(
            cluster.until(WHOLE, is_waiting),
            "{}",
            cluster.good(&["volume", "list"])
        );
        cluster.good(&["guest", "snapshot", GUEST, "before", "--delete", "--yes"]);
        rewrite
            .join()
            .expect("no panic")
            .expect("the update succeeds");
    });
    client.finds_all(&mut session);
    cluster.has_booted(GUEST, 1);
    cluster.is_in_sync();
    scene.outlives(Loss::Owner);
    scene.ends_sound();
}

#[test]
fn postgresql_is_backed_up_under_load_and_comes_up_on_a_new_cluster() {
    let mut scene = Scene::new("postgres_backup");
    let mut session = Session::new(scene.connects()).expect("a session");
    scene.cluster.is_in_sync();
    scene.cluster.gets_repository("");
    // The second backup is incremental.
    for _ in 0..2 {
        assert!(
            (0..COMMITS[0]).all(|_| scene.client.commit(&mut session)),
            "the connection broke"
        );
        scene.client.finds_all(&mut session);
        scene.cluster.backs_up(GUEST);
    }
    let repository = scene.cluster.folder().join("repository");
    let Scene {
        cluster,
        client: mut told,
        ..
    } = scene;
    drop((session, cluster));

    let disks = Disks::holding(96);
    let new = Cluster::on_disks(
        "postgres_restored",
        &Package::default().on(&BOARDS),
        768,
        disks,
    );
    let key = |folder: &std::path::Path| fs::read(folder.join("cluster.key")).expect("a key");
    assert_ne!(
        key(new.folder()),
        key(repository.parent().expect("a folder"))
    );
    new.uses_repository(&repository.display().to_string(), "", "");
    assert!(new.until(WHOLE, || new.run(&["status", "--check"]).status.success()));
    new.good(&["backup", "restore", "--all"]);
    new.wait_for_line(new.owner(GUEST), WORKS);
    let mut session = Session::new(new.connect("10.7.0.11:5432")).expect("a session");
    told.finds_all(&mut session);
    session.ask(INDEXES).expect("sound indexes");
    new.is_in_sync();
    let (commits, transactions) = (told.acknowledged.len(), told.transactions);
    saw!(
        "postgres_backup",
        "all {commits} commits are on the new cluster, with {transactions} of pgbench"
    );
}

#[test]
fn what_postgresql_has_committed_to_usb_disks_outlives_its_boards() {
    system::disk::on_usb(what_postgresql_has_committed_outlives_its_boards);
}
