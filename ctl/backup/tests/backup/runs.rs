//! What a backup reads and holds, and what pruning keeps.

use std::sync::Arc;

use hearth_backup::{TimeZone, plan_prune};
use hearth_client::Code;
use hearth_client::backup_schedule;
use hearth_client::snapshots::plan_rollback;
use hearth_client::transport::{Transport, Wire};
use hearth_client::volumes::plan_grow;
use hearth_client::{ClusterConfig, ConfigSource};

use super::steps::take;
use super::*;

#[test]
fn only_changed_segments_leave_the_replica_also_after_a_failover() {
    let site = &mut Site::new();
    let exported = |site: &Site, board| site.rig.boards(|it| it.take_sent_bytes(board) / MIB);
    site.write(MIB, noise(1, 2 * MIB));
    let owner = site.owner("db");
    let first = site.back_up_and_compare();
    assert_eq!((first.number, first.read_bytes), (1, 5 * MIB as u64));
    assert!(exported(site, owner) == 0 && exported(site, 1 - owner) >= 2);

    assert_eq!(site.back_up("db").read_bytes, 0);
    assert_eq!(exported(site, 1 - owner), 0);
    site.write(SEGMENT + 5, "more");
    site.rig.power(owner, false);
    assert_eq!(site.back_up_and_compare().read_bytes, SEGMENT as u64);
    assert_eq!(site.snapshots(1 - owner).len(), 1);
    site.shell("restic check --read-data");
}

#[test]
fn a_backup_follows_a_discard_a_rollback_and_growth() {
    let site = &mut Site::new();
    take(&mut site.client, "db", "old").unwrap();
    site.write(0, "\0\0\0\0");
    site.write(2 * SEGMENT, "news");
    site.back_up_and_compare();
    site.write(2 * SEGMENT, "\0\0\0\0");
    assert_eq!(site.back_up_and_compare().data_bytes / MIB as u64, 1);

    let client = &mut site.client;
    plan_rollback(client, request!("guest": "db", "snapshot": "old"))
        .unwrap()
        .execute(client)
        .unwrap();
    plan_grow(client, request!("name": "data", "bytes": 21 * MIB))
        .unwrap()
        .execute(client)
        .unwrap();
    site.rig.settle();
    site.write(5 * SEGMENT, "grown");
    assert_eq!(site.back_up_and_compare().read_bytes, 13 * MIB as u64);
    assert_fails(
        take(&mut site.client, "db", "auto-backup-9"),
        Code::InvalidRequest,
    );
}

#[test]
fn a_guest_has_its_own_settings_or_none() {
    let other = guest_table("logs", "image = 'seed.img', ephemeral = true") + "backup = false\n";
    let site = &mut Site::with("schedule = 'every 6h'", &other);
    let due = |site: &mut Site| {
        let (state, now) = (
            site.client.view().unwrap().state,
            site.client.unix_ms() / 1000,
        );
        let due = backup_schedule::due(&state, &site.client.outline.backup, now, &TimeZone::UTC);
        (due.backups.join(" "), due.trials.join(" "))
    };
    assert_eq!(due(site), ("db files".into(), String::new()));
    assert_fails(site.run(&["logs"]), Code::Configuration);
    assert_fails(site.run(&["typo"]), Code::NotFound);
    let answer = site.run(&[]).unwrap();
    assert!(
        answer.guests.len() == 2 && answer.failed.is_empty(),
        "{answer:?}"
    );
    assert_eq!(due(site), (String::new(), "db files".into()));
}

#[test]
fn pruning_keeps_the_newest_and_what_an_earlier_guest_has_left() {
    let site = &mut Site::with(
        "keep_last = 2\nkeep_daily = 0\nkeep_weekly = 0\nkeep_monthly = 0",
        "",
    );
    site.back_up("db");
    // Another guest takes the name, and another volume.
    site.rig.edit("name = 'db'", "name = 'gone'");
    site.rig.edit("volume = 'data'", "volume = 'other'");
    apply(&mut site.client, true).unwrap();
    site.rig.edit("name = 'gone'", "name = 'db'\nwas = 'gone'");
    apply(&mut site.client, true).unwrap();
    for _ in 0..3 {
        site.rig.fake.sleep(Duration::from_secs(2));
        site.back_up("db");
    }
    let numbers =
        |site: &Site| Vec::from_iter(site.backups("db").iter().map(|it| (it.number, it.series)));
    assert_eq!(numbers(site), [(1, 1), (2, 2), (3, 2), (4, 2)]);
    let plan = stored(plan_prune(&mut site.client, request!()));
    assert!(plan.destroys.len() == 1 && plan.destroys[0].text.starts_with("backup 2 of db"));
    site.back_up("db");
    assert_fails(plan.execute(&mut site.client), Code::StalePlan);
    stored(plan_prune(&mut site.client, request!()))
        .execute(&mut site.client)
        .unwrap();
    assert_eq!(numbers(site), [(1, 1), (4, 2), (5, 2)]);
    assert_eq!(
        stored(site.store().verify(request!("all": true))).problems,
        [""; 0]
    );

    // The name means the earlier guest for as long as that has backups.
    for left in [vec![(4, 2), (5, 2)], vec![]] {
        let plan = plan_prune(&mut site.client, request!("forget": ["db"])).unwrap();
        plan.execute(&mut site.client).unwrap();
        assert_eq!(numbers(site), left);
    }
}

#[test]
fn a_guests_own_retention_outlives_its_table() {
    let none = "keep_last = 1\nkeep_daily = 0\nkeep_weekly = 0\nkeep_monthly = 0";
    let site = &mut Site::with(
        none,
        &guest_table("logs", "image = 'seed.img', ephemeral = true"),
    );
    site.rig
        .edit("name = 'logs'", "name = 'logs'\nbackup.keep_last = 2");
    site.client.reconnect().unwrap();
    for _ in 0..3 {
        assert_eq!(site.back_up("logs").ephemeral_disks, ["logs-seed"]);
    }
    assert_eq!(site.back_up("db").ephemeral_disks, [""; 0]);
    site.rig.edit("backup.keep_last = 2", "");
    site.client.reconnect().unwrap();
    assert_eq!(
        plan_prune(&mut site.client, request!())
            .unwrap()
            .destroys
            .len(),
        1
    );
}

#[test]
fn init_makes_a_password_once_and_never_for_a_repository_that_exists() {
    let site = &mut Site::new();
    let password = site.home.join("password");
    assert!(
        site.store()
            .init(Creation::UnlessKnown)
            .unwrap()
            .done
            .contains("opens it")
    );
    fs::write(&password, "another").unwrap();
    assert_fails(site.store().init(Creation::UnlessKnown), Code::Refused);
    fs::remove_file(&password).unwrap();
    assert!(
        site.store()
            .init(Creation::UnlessKnown)
            .unwrap_err()
            .message
            .contains("put its password into")
            && !password.exists()
    );

    fs::remove_dir_all(site.home.join("repository")).unwrap();
    assert!(
        site.store()
            .init(Creation::UnlessKnown)
            .unwrap()
            .done
            .starts_with("created")
    );
    assert_eq!(
        fs::metadata(&password).unwrap().permissions().mode() & 0o777,
        0o600
    );
    assert!(site.backups("db").is_empty());
}

#[test]
fn a_guest_that_has_never_run_is_backed_up_while_its_first_copy_is_away() {
    let site = &mut Site::empty("", "");
    site.rig
        .add_guest("db", "image = 'rows.img', volume = 'data', copies = 2");
    site.rig.append("board = 'alpha'\nwanted = 'stopped'\n");
    apply(&mut site.client, false).unwrap();
    site.rig.power(ALPHA, false);
    site.back_up("db");
    site.shell("restic dump --tag guest=db latest / | grep -qa rows");
}

#[test]
fn a_backup_of_the_site_names_the_volumes_that_it_leaves_out() {
    let group = "[[group]]\nname = 'web'\nsize = 1\nmemory = 16\nkernel = 'disks'\n\
                 disk = [{ volume = 'root', template = 'base' }]\n";
    let site = &mut Site::with("", group);
    site.rig.boards(|it| it.put(GAMMA, "spare", b"kept", 1));
    let left_out = stored(site.run(&[])).left_out;
    let guests = Vec::from_iter(left_out.iter().map(|it| it.guest.as_deref()));
    assert_eq!(guests, [None, Some("web-1")], "{left_out:?}");
    assert!(left_out[0].volume == "spare" && left_out[1].volume.starts_with("web-1-root"));
    assert_eq!(stored(site.run(&["db"])).left_out, []);
}

/// The network as the server guest has it.
struct Inside(Arc<dyn Transport>);

impl Transport for Inside {
    fn open(&self) -> Result<Box<dyn Wire + Send>> {
        self.0.open()
    }

    fn is_inside_cluster(&self) -> bool {
        true
    }
}

#[test]
fn the_server_guest_opens_no_repository_in_a_folder() {
    let site = Site::new();
    let mut environment = site.rig.environment();
    environment.transport = Arc::new(Inside(environment.transport));
    let config = ClusterConfig::load(&ConfigSource::new(site.rig.path("cluster.toml"))).unwrap();
    let mut server = Client::connect(config, environment).unwrap();
    assert!(
        list(&mut server, None)
            .unwrap_err()
            .message
            .contains("is a folder")
    );
}
