//! Whatever fails at whichever stage of a backup, what is listed is complete, and the next backup is sound.

use std::io;
use std::net::SocketAddrV4;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use hearth_client::transport::{Transport, Wire};
use hearth_client::{CancelToken, ClusterConfig, Code, ConfigSource, Environment};

use super::*;

/// At so many evenly spaced datagrams of the tool a fault is tried.
const POINTS: usize = 6;
/// A backup calls restic so often: snapshots, dump, backup, check, tag and snapshots.
const CALLS: usize = 6;

type Action = Box<dyn FnOnce() + Send>;

/// A network that counts the tool's datagrams, and runs an action at one of them. Once the file `killed` exists, the
/// tool reaches neither boards nor repository, which is all that they notice of its death.
#[derive(Clone)]
struct Tripwire {
    inner: Arc<dyn Transport>,
    sent: Arc<AtomicUsize>,
    action: Arc<Mutex<Option<(usize, Action)>>>,
    killed: PathBuf,
}

struct TrippedWire(Box<dyn Wire + Send>, Tripwire);

impl Transport for Tripwire {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        Ok(Box::new(TrippedWire(self.inner.open()?, self.clone())))
    }
}

impl Wire for TrippedWire {
    fn send(&mut self, to: SocketAddrV4, bytes: &[u8]) -> io::Result<()> {
        let count = self.1.sent.fetch_add(1, Ordering::Relaxed);
        if let Some((_, action)) = self.1.action.lock().unwrap().take_if(|it| it.0 <= count) {
            action();
        }
        match self.1.killed.exists() {
            true => Err(io::Error::other("killed")),
            false => self.0.send(to, bytes),
        }
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Option<(SocketAddrV4, Vec<u8>)>> {
        self.0.receive(timeout)
    }
}

/// A site whose `db` has a backup, and what each of its backups must hold, by number.
struct Campaign {
    site: Site,
    expected: Vec<Vec<u8>>,
    /// What the volume holds now.
    present: Vec<u8>,
    /// The datagrams of a backup without faults.
    datagrams: usize,
    round: usize,
}

impl Campaign {
    fn new() -> Self {
        let mut site = Site::new();
        site.back_up("db");
        let present = site.bytes(ALPHA, "data");
        let mut campaign = Self {
            site,
            expected: vec![present.clone()],
            present,
            datagrams: 0,
            round: 0,
        };
        campaign.datagrams = campaign.attempt("", None).1;
        campaign
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.site.write(offset, bytes);
        self.present[offset..][..bytes.len()].copy_from_slice(bytes);
    }

    /// Changes the volume, and backs it up with a hook for restic and an action at a datagram. Checks what is listed
    /// afterwards, and returns whether the tool has reported success and how many datagrams it has sent.
    fn attempt(&mut self, hook: &str, action: Option<(usize, Action)>) -> (bool, usize) {
        self.round += 1;
        self.write(SEGMENT, format!("round {}", self.round).as_bytes());
        let site = &mut self.site;
        let (home, environment) = (site.home.clone(), site.rig.environment());
        fs::write(home.join("calls"), "").unwrap();
        fs::write(
            home.join("hook"),
            format!("[ ! -e \"$here/killed\" ] || exit 1\n{hook}\n"),
        )
        .unwrap();
        let tripwire = Tripwire {
            inner: environment.transport.clone(),
            sent: Arc::default(),
            action: Arc::new(Mutex::new(action)),
            killed: home.join("killed"),
        };
        let config =
            ClusterConfig::load(&ConfigSource::new(site.rig.path("cluster.toml"))).unwrap();
        let environment = Environment {
            transport: Arc::new(tripwire.clone()),
            ..environment
        };
        let client = &mut Client::connect(config, environment).unwrap();
        let answer =
            plan_backup(client, request!("guests": ["db"])).and_then(|it| it.execute(client));
        let has_succeeded = answer.is_ok_and(|it| it.guests.len() == 1);
        for file in ["hook", "killed"] {
            let _ = fs::remove_file(home.join(file));
        }
        let listed = site.backups("db");
        if let Some(new) = listed.get(self.expected.len()) {
            self.expected.push(self.present.clone());
            assert!(
                site.by_restic(new) == *self.expected.last().unwrap(),
                "round {}",
                self.round
            );
        } else {
            assert!(!has_succeeded, "round {}", self.round);
        }
        assert_eq!(listed.len(), self.expected.len(), "round {}", self.round);
        (has_succeeded, tripwire.sent.load(Ordering::Relaxed))
    }

    fn points(&self) -> Vec<usize> {
        (1..=POINTS)
            .map(|it| it * self.datagrams / (POINTS + 1))
            .collect()
    }

    /// The next backup works, the earlier ones are untouched, and one snapshot is left.
    fn finish(mut self) {
        assert!(self.attempt("", None).0);
        assert_eq!(
            self.site.snapshots(ALPHA).len() + self.site.snapshots(BETA).len(),
            2
        );
        assert!(self.site.by_restic(&self.site.backups("db")[0]) == self.expected[0]);
        self.site.shell("restic check --read-data");
    }
}

/// A hook that runs `command` before or after each of restic's calls in turn.
fn at_each_call(command: &str) -> impl Iterator<Item = String> {
    let hook = move |call, when| format!("[ $calls$when != {call}{when} ] || {{ {command}; }}");
    (1..=CALLS).flat_map(move |call| [hook(call, "before"), hook(call, "after")])
}

#[test]
fn the_tool_is_killed() {
    let mut campaign = Campaign::new();
    for hook in at_each_call("touch \"$here/killed\"; exit 1") {
        assert!(!campaign.attempt(&hook, None).0, "{hook}");
    }
    for point in campaign.points() {
        let killed = campaign.site.home.join("killed");
        campaign.attempt(
            "",
            Some((point, Box::new(move || fs::write(killed, "").unwrap()))),
        );
    }
    campaign.finish();
}

#[test]
fn the_repository_is_full_or_unreachable() {
    let mut campaign = Campaign::new();
    let causes = [
        "write data/1: no space left on device",
        "Fatal: unable to open repo",
    ];
    let hooks = causes.map(|it| Vec::from_iter(at_each_call(&format!("echo '{it}' >&2; exit 1"))));
    for at in 0..2 * CALLS {
        let hook = &hooks[at / 2 % 2][at];
        assert!(!campaign.attempt(hook, None).0, "{hook}");
        let view = campaign.site.client.view().unwrap();
        assert_ne!(view.state.backup_record(DB).failed_at, 0, "{hook}");
        assert_eq!(campaign.site.snapshots(ALPHA).len(), 1, "{hook}");
    }
    // restic exits with 0 if it cannot write a tag.
    assert!(!campaign.attempt("[ $calls != 5 ] || exit 0", None).0);
    campaign.finish();
}

#[test]
fn a_board_is_lost() {
    let mut campaign = Campaign::new();
    for (at, point) in campaign.points().into_iter().enumerate() {
        let owner = campaign.site.owner("db");
        let (board, boards) = ([1 - owner, owner][at % 2], campaign.site.rig.handle());
        let turn_off = move || boards.with(|it| it.turn_off(board));
        campaign.attempt("", Some((point, Box::new(turn_off))));
        campaign.site.rig.power(board, true);
        campaign.site.wait_until_well();
    }
    campaign.finish();
}

#[test]
fn a_block_is_damaged() {
    let (mut campaign, block) = (Campaign::new(), SEGMENT + MIB);
    let replica = 1 - campaign.site.owner("db");
    campaign.write(block, b"one copy rots");
    let rig = &campaign.site.rig;
    rig.boards(|it| it.rot(replica, b"one copy rots"));
    assert!(campaign.attempt("", None).0);

    let block = block + MIB;
    campaign.write(block, b"both copies rot");
    for board in [ALPHA, BETA] {
        let rig = &campaign.site.rig;
        rig.boards(|it| it.rot(board, b"both copies rot"));
    }
    assert!(!campaign.attempt("", None).0);
    assert_eq!(
        campaign.site.run(&["db"]).unwrap().failed["db"].code,
        Code::Damaged
    );
    campaign.write(block, &[1; 4096]);
    campaign.finish();
}

/// restic then reads the placeholders, and would store zeros in place of the data.
#[test]
fn the_parent_vanishes_before_restic_compares_with_it() {
    let mut campaign = Campaign::new();
    campaign.site.turn_off_fuse();
    let touch = "[ $calls$when != 3before ] || find . -type f -exec touch {} +";
    assert!(campaign.attempt(touch, None).0);
    campaign.finish();
}

#[test]
fn through_fuse_a_file_that_restic_does_not_take_from_the_parent_has_its_real_bytes() {
    let mut campaign = Campaign::new();
    let wrapper = WRAPPER.replace(
        "\nrestic \"$@\"",
        "\n[ $1 != backup ] || set -- \"$@\" --force\nrestic \"$@\"",
    );
    fs::write(campaign.site.home.join("restic"), wrapper).unwrap();
    assert_eq!(
        campaign.site.back_up_and_compare().read_bytes,
        9 * MIB as u64
    );
}

#[test]
fn a_repository_that_has_lost_data_is_found_out_and_filled_again() {
    let site = &mut Site::new();
    site.back_up("db");
    site.write(SEGMENT, "more");
    let before = site.shell("find repository/data -type f");
    site.back_up("db");
    // Only the first backup's packs of data rot. Those of trees are the ones in the cache.
    let packs = String::from_utf8(before).unwrap().replace('\n', " ");
    let each_pack = |command| {
        format!("for it in {packs}; do [ -e cache/*/data/*/${{it##*/}} ] || {command}; done")
    };
    site.shell(&each_pack(
        "{ chmod u+w $it; dd if=/dev/zero of=$it bs=1024 count=64 conv=notrunc; }",
    ));
    let verified = site.store().verify(request!()).unwrap();
    assert!(
        verified
            .problems
            .iter()
            .any(|it| it.starts_with("backup 2 of db")),
        "{verified:?}"
    );
    assert!(
        site.store()
            .restore_to_files(request!("guest": "db", "to": site.home.join("db.img")))
            .is_err()
    );
    assert!(!site.home.join("db.img").exists());

    site.shell(&(each_pack("rm $it") + "; restic rebuild-index"));
    assert_eq!(site.back_up_and_compare().read_bytes, 9 * MIB as u64);
}

#[test]
fn cancelling_leaves_no_snapshot_and_a_second_backup_waits_its_turn() {
    let site = &mut Site::new();
    let has_failed = |site: &Site| {
        site.rig
            .boards(|it| it.state(|state| state.backup_record(DB).failed_at != 0))
    };
    site.rig.at("backing up db", CancelToken::interrupt);
    assert_fails(site.run(&[]), Code::Cancelled);
    site.client.cancel_token().reset();
    site.rig.settle();
    assert!(!has_failed(site), "an interrupted backup stays due");

    let mut other = site.rig.client();
    site.rig.at("reading db", move |cancel| {
        let second = plan_backup(&mut other, request!())
            .unwrap()
            .execute(&mut other);
        assert_fails(second, Code::Busy);
        cancel.cancel();
    });
    assert_fails(site.run(&[]), Code::Cancelled);
    site.client.cancel_token().reset();
    assert!(site.snapshots(ALPHA).is_empty() && site.backups("db").is_empty());
    assert!(has_failed(site));
}

#[test]
fn secrets_stay_out_of_errors() {
    let site = &mut Site::new();
    let variables = fs::read_to_string(site.home.join("env")).unwrap();
    fs::write(
        site.home.join("env"),
        format!("{variables}export AWS_SECRET_ACCESS_KEY='hunter2hunter2'"),
    )
    .unwrap();
    fs::write(
        site.home.join("hook"),
        "echo \"bad key $AWS_SECRET_ACCESS_KEY\" >&2; exit 1",
    )
    .unwrap();
    assert!(
        site.store()
            .list(None)
            .unwrap_err()
            .message
            .ends_with("(bad key ***)")
    );
    fs::write(site.home.join("env"), "hunter2").unwrap();
    assert!(
        !site
            .store()
            .list(None)
            .unwrap_err()
            .message
            .contains("hunter2")
    );
}
