//! Restores in place, beside, to files and of a whole site, and trials.

use cluster_proto::manifest::NicRules;
use cluster_proto::state::types::{Operation, TrialOutcome, Wanted};
use hearth_backup::{TrialRequest, TrialResult, Tried, plan_restore_site};
use hearth_client::edit::show;
use hearth_client::policy::Policy;
use hearth_client::{Code, LossKind, Planned};

use super::steps::take;
use super::*;

/// A policy, as [`policy`] prints it.
const KEYS: &str = "failover_delay = \"5s\"\ncheck = \"tcp:22\"\ncheck_startup = \"120s\"\n\
                    check_interval = \"10s\"\ncheck_failures = 3\n";

fn policy(client: &mut Client, guest: &str) -> String {
    let view = client.view().unwrap();
    Policy::from(view.state.guest_policy(view.guest_named(guest).unwrap())).to_toml()
}

impl Site {
    pub(super) fn try_restore(&mut self, guest: &str) -> Tried {
        let request = TrialRequest {
            guest: guest.into(),
        };
        stored(Planned::lossless(request).execute(&mut self.client))
    }

    fn mac(&mut self, guest: &str) -> [u8; 6] {
        let view = self.client.view().unwrap();
        let definition = view.state.definition(view.guest_named(guest).unwrap());
        definition.macs().next().unwrap()
    }
}

/// A site in which `db` has written "news" since its backup, and what that backup holds.
fn changed_since_backup() -> (Site, Vec<u8>) {
    let mut site = Site::new();
    site.back_up("db");
    let then = site.bytes(ALPHA, "data");
    site.write(0, "news");
    (site, then)
}

#[test]
fn in_its_place_the_present_state_stays_as_a_snapshot() {
    let (site, then) = &mut changed_since_backup();
    let plan = stored(plan_restore(&mut site.client, request!("guest": "db")));
    let kinds: Vec<_> = plan.destroys.iter().map(|it| it.kind).collect();
    assert_eq!(kinds, [LossKind::Memory, LossKind::Rollback]);
    // The plan has named the first backup.
    site.back_up("db");
    let restored = stored(plan.execute(&mut site.client)).guests.remove(0);
    assert!(
        restored.running && restored.number == 1 && restored.kept == ["snapshot before-restore-1"]
    );
    let owner = site.owner("db");
    assert!(site.bytes(owner, "data") == *then);
    assert!(
        site.bytes(owner, "data@before-restore-1")
            .starts_with(b"news")
    );
    assert_eq!(site.rig.volumes().len(), VOLUMES.len());
    assert_eq!(site.back_up_and_compare().read_bytes, SEGMENT as u64);
}

#[test]
fn a_restore_that_fails_or_is_cancelled_changes_nothing() {
    let (site, _) = &mut changed_since_backup();
    let before = site.rig.volumes();
    site.rig.cancel_at("stopping db");
    assert_fails(site.restore(request!("guest": "db")), Code::Cancelled);
    site.client.cancel_token().reset();
    assert!(site.rig.volumes() == before && site.rig.runs(DB));

    // Another operator takes the name of the snapshot that was to keep the present state.
    let mut other = site.rig.client();
    site.rig.at("stopping db", move |_| {
        take(&mut other, "db", "before-restore-1").unwrap();
    });
    assert_fails(site.restore(request!("guest": "db")), Code::AlreadyExists);
    fs::write(
        site.home.join("hook"),
        "case \"$4\" in /volumes/*) exit 1; esac",
    )
    .unwrap();
    fs::write(
        site.home.join("restic"),
        WRAPPER.replace("\nhook\n", "\nhook \"$@\"\n"),
    )
    .unwrap();
    assert_fails(
        site.restore(request!("guest": "db", "name": "copy")),
        Code::Failed,
    );
    assert_fails(
        site.restore(request!("guest": "db", "backup": { "number": 7 })),
        Code::NotFound,
    );
    assert_fails(
        site.restore(request!("guest": "db", "name": "files")),
        Code::AlreadyExists,
    );
    assert!(site.rig.volumes() == before && site.rig.runs(DB));
}

#[test]
fn beside_the_original_it_has_its_own_volumes_and_addresses() {
    let (site, then) = &mut changed_since_backup();
    assert!(
        site.restore(request!("guest": "db", "name": "old", "start": true))
            .unwrap()
            .guests[0]
            .running
    );
    let owner = site.owner("old");
    assert!(site.bytes(owner, "old-data") == *then && site.rig.has("alpha/data: news"));
    assert_ne!(site.mac("old"), site.mac("db"));
    assert!(apply(&mut site.client, false).unwrap().changes.is_empty());
}

#[test]
fn beside_the_original_it_never_runs_unasked() {
    let (site, _) = &mut changed_since_backup();
    let plan = plan_restore(&mut site.client, request!("guest": "db", "name": "old")).unwrap();
    assert!(
        plan.preview()
            .steps
            .concat()
            .contains("`hearth guest start old`")
    );
    let copy = &plan.execute(&mut site.client).unwrap().guests[0];
    assert!(!copy.running && !copy.pending);
    apply(&mut site.client, true).unwrap();
    site.rig.settle();
    assert_never_started(&mut site.client, "old");
}

#[test]
fn a_deleted_guest_comes_back_and_the_volumes_that_it_left_are_kept() {
    let (site, _) = &mut changed_since_backup();
    let mac = site.mac("db");
    site.rig.want(DB, Wanted::Stopped);
    site.rig.submit(Operation::DeleteGuest { guest: DB });
    let restored = site
        .restore(request!("guest": "db"))
        .unwrap()
        .guests
        .remove(0);
    assert!(restored.running && restored.kept == ["volume data-before-1"] && site.mac("db") == mac);
    for volume in [
        "alpha/data: rows",
        "beta/data: rows",
        "beta/data-before-1: news",
    ] {
        assert!(site.rig.has(volume), "{volume}");
    }
    site.back_up("db");
    assert!(site.backups("db").iter().all(|it| it.series == 1));
}

#[test]
fn a_guest_whose_only_board_is_dead_is_restored_on_another() {
    let site = &mut Site::new();
    site.rig
        .edit("board = 'gamma'", "board = 'gamma'\nallowed = ['gamma']");
    site.rig
        .edit("name = 'db'", "name = 'db'\nafter = ['files']");
    site.rig
        .edit("name = 'files'", &format!("name = 'files'\n{KEYS}"));
    apply(&mut site.client, true).unwrap();
    site.back_up("files");
    site.rig.power(GAMMA, false);
    assert!(site.restore(request!("guest": "files")).unwrap().guests[0].running);
    let owner = site.owner("files");
    assert!(owner != GAMMA && site.bytes(owner, "store").starts_with(b"mail"));
    let view = site.client.view().unwrap();
    let files = view.guest_named("files").unwrap();
    assert!(view.state.dependencies(DB).iter().eq([files]));
    assert_eq!(policy(&mut site.client, "files"), KEYS);
}

#[test]
fn files_need_no_cluster() {
    let (site, then) = &mut changed_since_backup();
    let write = |to: &str| {
        site.store()
            .restore_to_files(request!("guest": "db", "to": site.home.join(to)))
    };
    stored(write("db.img"));
    assert!(fs::read(site.home.join("db.img")).unwrap() == *then);
    assert_fails(write("db.img"), Code::AlreadyExists);
    write("db.qcow2").unwrap();
    site.shell("qemu-img compare -f raw -F qcow2 db.img db.qcow2; mkdir all");
    assert_eq!(write("all").unwrap().files.len(), 4);
    assert_eq!(
        fs::read(site.home.join("all/cluster.toml")).unwrap(),
        fs::read(site.rig.path("cluster.toml")).unwrap()
    );
}

const WEB: &str = "\
[[group]]
name = 'web'
size = 1
memory = 16
kernel = 'count.elf'
nic = [{}]
addresses = '10.7.0.21-10.7.0.29/24'
[[guest]]
name = 'shop'
memory = 16
kernel = 'count.elf'
nic = [{ address = '10.7.0.11/24' }]
priority = 9
after = ['db']
[[service]]
name = 'www'
address = '10.7.0.50:80'
to = 'group:web'
[[service]]
name = 'till'
address = '10.7.0.50:81'
to = ['shop']
";

#[test]
fn a_site_comes_back_on_a_cluster_with_another_key() {
    let old = &mut Site::with("", WEB);
    assert!(old.run(&[]).unwrap().failed.is_empty());
    let (data, macs) = (old.bytes(ALPHA, "data"), [old.mac("db"), old.mac("shop")]);
    // The new boards were packed with two of the guests, which have begun afresh and have been backed up already.
    let new = &mut Site::attach(Rig::real(GUESTS), old.home.clone(), "");
    assert_ne!(new.client.config().key, old.client.config().key);
    let old_id = old.status().cluster_id.unwrap();
    new.rig.settle();
    new.rig.boards(|it| it.write("files", 0, b"anew"));
    new.back_up("files");
    let plan = plan_restore_site(&mut new.client, request!()).unwrap();
    assert!(
        plan.steps
            .last()
            .unwrap()
            .contains(&format!("Choose them with --from-cluster {old_id}")),
        "{:?}",
        plan.steps
    );

    let plan = stored(plan_restore_site(
        &mut new.client,
        request!("from_cluster": old_id),
    ));
    let restored = stored(plan.clone().execute(&mut new.client));
    assert_eq!(restored.failed, [""; 0]);
    assert_eq!(
        restored.others,
        ["group web", "service www", "service till"]
    );
    assert!(restored.guests.len() == 3 && restored.guests.iter().all(|it| it.running));
    let owner = new.owner("db");
    assert!(new.bytes(owner, "data") == data && new.rig.has("gamma/store: mail"));
    assert_eq!([new.mac("db"), new.mac("shop")], macs);
    let view = new.client.view().unwrap();
    let (state, id) = (&view.state, |name| view.guest_named(name).unwrap());
    assert!(state.dependencies(id("shop")).iter().eq([id("db")]));
    let position = |name| restored.guests.iter().position(|it| it.guest == name);
    assert!(position("db") < position("shop"));
    let addresses: Vec<_> = state
        .guests()
        .filter_map(|it| Some(state.nic_address(it.0, 0)?.address[3]))
        .collect();
    assert!(
        addresses.contains(&11) && addresses.contains(&21),
        "{addresses:?}"
    );
    assert!(apply(&mut new.client, false).unwrap().changes.is_empty());
    // The guest that it has replaced has the newer backup, which is not its own.
    let plan = plan_restore(&mut new.client, request!("guest": "files")).unwrap();
    assert_eq!(plan.request.backup.number, Some(1));
}

#[test]
fn a_site_is_backed_up_and_restored_without_its_server_guest() {
    let old = &mut Site::new();
    steps::install_server(&mut old.client);
    assert_fails(old.run(&["hub"]), Code::Refused);
    let backed_up = old.run(&[]).unwrap();
    assert_eq!((backed_up.guests.len(), backed_up.failed.len()), (2, 0));
    assert!(!old.status().trouble_ids.contains(&TroubleId::BackupOverdue));

    let new = &mut Site::attach(Rig::real(""), old.home.clone(), "");
    let plan = plan_restore_site(&mut new.client, request!()).unwrap();
    assert_eq!(plan.execute(&mut new.client).unwrap().failed, [""; 0]);
    assert_eq!(new.status().guests.len(), 2);
}

#[test]
fn repeating_the_restore_of_a_site_leaves_its_guests_alone() {
    let (site, _) = &mut changed_since_backup();
    let plan = plan_restore_site(&mut site.client, request!()).unwrap();
    assert_eq!(plan.execute(&mut site.client).unwrap(), Restored::default());
    assert!(site.rig.has("alpha/data: news"));
}

#[test]
fn backups_follow_a_renamed_guest_and_not_its_name() {
    let old = &mut Site::new();
    let rename = |site: &mut Site, guest, name| {
        steps::rename(&mut site.client, guest, name);
    };
    let numbers = |site: &Site, guest| {
        Vec::from_iter(site.backups(guest).iter().map(|it| (it.number, it.series)))
    };
    let (data, mac) = (old.bytes(ALPHA, "data"), old.mac("db"));
    old.run(&[]).unwrap();
    rename(old, "db", "sql");
    rename(old, "sql", "base");
    rename(old, "files", "db");
    old.back_up("db");
    assert_eq!(
        [numbers(old, "base"), numbers(old, "db")],
        [vec![(1, 1)], vec![(1, 1), (2, 1)]]
    );
    old.rig.boards(|it| it.write("base", 0, b"news"));
    old.restore(request!("guest": "base")).unwrap();
    let owner = old.owner("base");
    assert!(old.bytes(owner, "data") == data);

    // The site's newest backup has the former name.
    rename(old, "base", "rows");
    let new = &mut Site::attach(Rig::real(""), old.home.clone(), "");
    let restored = plan_restore_site(&mut new.client, request!())
        .unwrap()
        .execute(&mut new.client);
    assert_eq!(restored.unwrap().failed, [""; 0]);
    assert_eq!(new.mac("rows"), mac);
    assert_eq!(
        show(&mut new.client, "rows").unwrap().disks[0].serial,
        "db-rows"
    );
}

#[test]
fn a_guest_that_has_had_a_deleted_guests_name_leaves_its_backups() {
    let site = &mut Site::new();
    site.run(&[]).unwrap();
    site.rig
        .want(DB, cluster_proto::state::types::Wanted::Stopped);
    let plan = hearth_client::guests::lifecycle::plan_delete(&mut site.client, "db");
    plan.unwrap().execute(&mut site.client).unwrap();
    site.rig.edit("name = 'db'", "name = 'gone'");
    for (guest, name) in [("files", "db"), ("db", "mail")] {
        steps::rename(&mut site.client, guest, name);
    }
    assert_eq!(["db", "mail"].map(|it| site.backups(it).len()), [1, 1]);
}

#[test]
fn a_site_that_is_restored_in_place_is_not_rolled_back_a_second_time() {
    let old = &mut Site::new();
    old.run(&[]).unwrap();
    // The cluster was founded again from the same files, with new volumes.
    let site = &mut Site::attach(Rig::real(GUESTS), old.home.clone(), "");
    for guest in ["db", "files"] {
        site.rig.boards(|it| it.write(guest, 0, b"anew"));
    }
    for expected in [2, 0] {
        let plan = plan_restore_site(&mut site.client, request!()).unwrap();
        let restored = plan.execute(&mut site.client).unwrap();
        assert_eq!(restored.guests.len(), expected, "{restored:?}");
    }
    assert!(site.rig.has("gamma/store: mail"));
}

#[test]
fn repeating_the_restore_from_another_cluster_rolls_nothing_back() {
    let old = &mut Site::new();
    old.run(&[]).unwrap();
    let new = &mut Site::attach(Rig::real_named("away", ""), old.home.clone(), "");
    for expected in [2, 0] {
        let plan = plan_restore_site(&mut new.client, request!("from_cluster": "home"));
        let restored = plan.unwrap().execute(&mut new.client).unwrap();
        assert_eq!(restored.guests.len(), expected, "{restored:?}");
        new.run(&[]).unwrap();
    }
}

#[test]
fn a_new_cluster_advises_a_restore_and_records_only_its_own_backups() {
    // Without a volume, no snapshot's ID tells the two clusters' backups apart.
    const DISKLESS: &str = "[[guest]]\nname = 'web'\nmemory = 16\nkernel = 'count.elf'\n";
    let old = &mut Site::empty("", DISKLESS);
    old.back_up("web");
    let new = &mut Site::attach(Rig::real_named("away", DISKLESS), old.home.clone(), "");
    let next_second = old.client.unix_ms() + 1_000;
    while new.client.unix_ms() < next_second {
        new.rig.settle();
    }
    let advice = "`hearth backup restore --all`";
    assert!(new.status().notes.concat().contains(advice));

    let started = new.client.unix_ms() / 1_000;
    new.back_up("web");
    let status = new.status();
    assert!(status.guests[0].last_backup.as_ref().unwrap().time >= Some(started));
    assert!(!status.notes.concat().contains(advice));
}

#[test]
fn a_guest_that_the_site_no_longer_has_is_named() {
    let site = &mut Site::new();
    site.run(&[]).unwrap();
    site.rig.want(FILES, Wanted::Stopped);
    site.rig.submit(Operation::DeleteGuest { guest: FILES });
    site.back_up("db");
    let steps = plan_restore_site(&mut site.client, request!())
        .unwrap()
        .steps;
    assert!(steps[1].starts_with("files is left out"), "{steps:?}");
}

#[test]
fn what_a_killed_restore_has_left_is_named_and_removed() {
    let (site, _) = &mut changed_since_backup();
    let owner = site.owner("db");
    site.rig
        .boards(|it| it.put(owner, "data-restoring-1", b"rows", 15));
    let plan = plan_restore(&mut site.client, request!("guest": "db")).unwrap();
    assert!(plan.destroys[0].text.contains("an interrupted restore"));
    plan.execute(&mut site.client).unwrap();
    assert_eq!(site.rig.volumes().len(), VOLUMES.len());
}

#[test]
fn a_volume_that_somebody_creates_meanwhile_is_not_removed() {
    let (site, _) = &mut changed_since_backup();
    let boards = site.rig.handle();
    site.rig.at("restoring backup", move |_| {
        for board in [ALPHA, BETA, GAMMA] {
            boards.with(|it| it.put(board, "old-data", b"mine", 1));
        }
    });
    assert_fails(
        site.restore(request!("guest": "db", "name": "old")),
        Code::AlreadyExists,
    );
    assert!(site.rig.has("alpha/old-data: mine") && site.rig.has("beta/old-data: mine"));
}

#[test]
fn a_trial_boots_without_a_network_and_leaves_nothing() {
    let (site, then) = &mut changed_since_backup();
    let (before, boards, then) = (site.rig.volumes(), site.rig.handle(), then.clone());
    let (sender, seen) = std::sync::mpsc::channel();
    site.rig.at("booting trial-db", move |_| {
        let vlans = boards.with(|it| {
            it.state(|state| {
                let guests = state.guests();
                Vec::from_iter(guests.filter_map(|it| state.nics(it.0).next()?.vlan))
            })
        });
        let read = |board| boards.with(|it| it.read(board, "trial-db-1", usize::MAX));
        let is_whole = (ALPHA..=GAMMA).any(|board| read(board).is_ok_and(|it| it == then));
        sender.send((vlans, is_whole)).unwrap();
    });
    let tried = site.try_restore("db");
    assert_eq!(tried.result, TrialResult::Passed, "{tried:?}");
    assert_eq!(seen.try_recv().unwrap(), (vec![NicRules::NOWHERE], true));
    let state = site.client.view().unwrap().state;
    assert_eq!((state.guests().count(), site.rig.volumes()), (2, before));
    assert_eq!(state.backup_record(DB).trial, TrialOutcome::Passed);
}

#[test]
fn a_trial_fails_without_its_line_and_is_skipped_without_room() {
    let site = &mut Site::with("trial_line = 'ready'\ntrial_timeout = '20s'", "");
    site.back_up("db");
    let tried = site.try_restore("db");
    assert!(
        tried.result == TrialResult::Failed && tried.reason.contains("\"login:\""),
        "{tried:?}"
    );
    for board in [ALPHA, BETA, GAMMA] {
        site.fill(board, 1);
    }
    let tried = site.try_restore("db");
    assert!(
        tried.result == TrialResult::Skipped && tried.reason.contains("free space"),
        "{tried:?}"
    );
    assert_eq!(
        site.client.view().unwrap().state.backup_record(DB).trial,
        TrialOutcome::Failed
    );
}

#[test]
fn a_trial_is_skipped_while_the_cluster_shuts_down() {
    let site = &mut Site::new();
    site.back_up("db");
    let plan = hearth_client::power::plan_shutdown(&mut site.client, request!("wait": "no"));
    plan.unwrap().execute(&mut site.client).unwrap();
    let tried = site.try_restore("db");
    assert!(
        tried.result == TrialResult::Skipped && tried.reason.contains("shutting down"),
        "{tried:?}"
    );
}

#[test]
fn the_schedule_does_not_hide_a_guests_backups_behind_a_namesakes() {
    let old = &mut Site::new();
    old.back_up("db");
    old.back_up("files");
    let new = &mut Site::attach(Rig::real(GUESTS), old.home.clone(), "");
    let scheduled = |site: &mut Site, guest: &str| {
        let plan = hearth_backup::plan_scheduled_backups(&mut site.client, vec![guest.into()]);
        plan.unwrap().execute(&mut site.client).unwrap()
    };
    let refused = format!("{:?}", scheduled(new, "db").failed);
    assert!(refused.contains("`hearth backup run db`"), "{refused}");
    assert_eq!(new.backups("db").len(), 1);
    new.back_up("db");
    assert!(scheduled(new, "db").failed.is_empty());
    assert_eq!(new.backups("db").len(), 2);
    // That the cluster has made backups of its own says nothing about a guest of its boot package.
    assert_eq!(scheduled(new, "files").failed.len(), 1);
}

#[test]
fn a_rename_that_would_leave_backups_behind_is_refused() {
    let site = &mut Site::new();
    site.back_up("db");
    let request = request!("guest": "db", "edit": { "rename": "sql" });
    let plan = hearth_client::edit::plan_edit(&mut site.client, request);
    assert_fails(plan, hearth_client::Code::Unsupported);
}
