//! Backups cost no guest its space, and a restored site needs no more than the lost one.

use cluster_proto::state::types::Wanted;
use hearth_backup::{TrialResult, plan_restore_site};
use hearth_client::Text;
use hearth_client::templates;
use test_boards::Io;

use super::steps::take;
use super::*;

#[test]
fn a_guest_rewrites_its_volume_at_the_cost_of_the_backups_snapshot() {
    let site = &mut Site::new();
    site.write(0, noise(1, DATA_BYTES));
    site.back_up("db");
    for board in [ALPHA, BETA] {
        site.fill(board, 4);
    }
    site.write(0, noise(2, DATA_BYTES));
    assert!(site.snapshots(ALPHA).is_empty() && site.snapshots(BETA).is_empty());
    assert_eq!(site.back_up_and_compare().read_bytes, DATA_BYTES as u64);
}

#[test]
fn a_users_snapshot_stays_in_a_full_pool_and_the_status_names_it() {
    let site = &mut Site::new();
    site.write(0, noise(1, DATA_BYTES));
    take(&mut site.client, "db", "monday").unwrap();
    site.back_up("db");
    for board in [ALPHA, BETA, GAMMA] {
        site.fill(board, 2);
    }
    let drive = site.rig.boards(|it| it.drive("db"));
    let write = |at: u64| drive.start(Io::Write(at * 256, noise(at, 128 << 10)));
    let last = (0..100).map(write).max().unwrap();
    site.rig.fake.sleep(Duration::from_secs(10));
    assert!(last.answer().is_none());
    let owner = site.owner("db");
    assert_eq!(site.snapshots(owner), ["monday"]);
    let notes = site.status().notes.join("\n");
    for command in [
        "`hearth guest snapshot db monday --delete`",
        "`hearth volume remove ballast --board ",
    ] {
        assert!(notes.contains(command), "{notes}");
    }
}

#[test]
fn a_full_pool_deletes_a_trial_without_the_tool() {
    for stage in ["booting trial-db", "waiting for the agent"] {
        let site = &mut Site::with("trial_line = 'ready'\ntrial_timeout = '5s'", "");
        site.write(0, noise(1, DATA_BYTES));
        site.back_up("db");
        site.fill(GAMMA, 2);
        let (boards, (sender, seen)) = (site.rig.handle(), std::sync::mpsc::channel());
        // The tool is held up meanwhile, as if it had been killed.
        site.rig.at(stage, move |_| {
            let has = |name: &str, board| boards.with(|it| it.size(board, name).is_some());
            let board = (ALPHA..=BETA).find(|it| has("trial-db-1", *it)).unwrap();
            boards.with(|it| it.fill(board, 2));
            boards.with(|it| it.write("db", 0, &noise(2, 6 * MIB)));
            if boards.with(|it| it.owner("trial-db").is_some()) {
                let write =
                    boards.with(|it| it.drive("trial-db").start(Io::Write(0, vec![1; 512])));
                boards.with(|it| it.sleep(Duration::from_secs(1)));
                assert!(write.answer().unwrap().is_err());
            }
            let kept = ["trial-db-1", "data@auto-backup-1"].map(|it| has(it, board));
            sender.send(kept).unwrap();
        });
        let tried = site.try_restore("db");
        assert_eq!(seen.try_recv().unwrap(), [false, true], "{stage}");
        assert_eq!(tried.result, TrialResult::Skipped, "{tried:?}");
        assert_eq!(site.client.view().unwrap().state.guests().count(), 2);
        site.wait_until_well();
    }
}

/// A site whose four guests are clones of a template, which takes over a third of each pool.
fn site_of_clones() -> Site {
    let mut site = Site::empty("", "");
    let file = site.rig.path("base.img");
    fs::write(&file, noise(1, 14 * MIB)).unwrap();
    let plan = templates::plan_add(&mut site.client, request!("name": "base", "file": file));
    plan.unwrap().execute(&mut site.client).unwrap();
    for name in ["a", "b", "c", "d"] {
        site.rig.append(&format!(
            "[[guest]]\nname = '{name}'\nmemory = 8\nkernel = 'disks'\nnic = [{{}}]\n\
             disk = [{{ volume = '{name}-root', template = 'base', size = 16, copies = 2 }}]\n"
        ));
    }
    apply(&mut site.client, false).unwrap();
    site.client.reconnect().unwrap();
    site.wait_until_well();
    site
}

#[test]
fn clones_fit_back_on_disks_of_the_same_size() {
    let (old, names) = (&mut site_of_clones(), ["a", "b", "c", "d"]);
    let expected = names.map(|name| {
        old.rig.boards(|it| it.write(name, MIB, name.as_bytes()));
        let owner = old.owner(name);
        old.bytes(owner, &format!("{name}-root"))
    });
    assert!(old.run(&[]).unwrap().failed.is_empty());

    let new = &mut Site::attach(Rig::real(""), old.home.clone(), "");
    let plan = plan_restore_site(&mut new.client, request!()).unwrap();
    let restored = plan.execute(&mut new.client).unwrap();
    assert_eq!((restored.guests.len(), restored.failed), (4, vec![]));
    for (name, expected) in names.iter().zip(expected) {
        let owner = new.owner(name);
        assert!(new.bytes(owner, &format!("{name}-root")) == expected);
    }
    for board in [ALPHA, BETA, GAMMA] {
        let used = new.rig.boards(|it| it.usage(board)).used;
        assert!(used < 17 * MIB as u64, "{used}");
    }
}

#[test]
fn the_plan_of_a_site_says_what_will_not_fit() {
    let old = &mut Site::new();
    old.write(0, noise(1, DATA_BYTES));
    old.run(&[]).unwrap();
    let new = &mut Site::attach(Rig::real(""), old.home.clone(), "");
    for board in [ALPHA, BETA, GAMMA] {
        new.fill(board, 6);
    }
    let plan = plan_restore_site(&mut new.client, request!()).unwrap();
    let is_named = |it: &Text| it.starts_with("db ") && it.contains("free");
    assert!(plan.steps.iter().any(is_named), "{:?}", plan.steps);
    let restored = plan.execute(&mut new.client).unwrap();
    assert_eq!((restored.guests.len(), restored.failed.len()), (1, 1));
}

#[test]
fn apply_keeps_what_was_restored_over_a_factory_volume() {
    // Two such volumes do not fit in one pool.
    let nas = GUESTS.replace("volume = 'store'", "volume = 'store', size = 22");
    let nas = nas.replace("size = 13, ", "");
    let old = &mut Site::empty("", &nas);
    old.rig.boards(|it| it.write("files", 0, b"ours"));
    old.run(&[]).unwrap();

    let new = &mut Site::attach(Rig::real(&nas), old.home.clone(), "");
    let plan = plan_restore_site(&mut new.client, request!()).unwrap();
    assert_eq!(plan.execute(&mut new.client).unwrap().failed, [""; 0]);
    apply(&mut new.client, true).unwrap();
    let files = new.client.view().unwrap().guest_named("files").unwrap();
    new.rig.want(files, Wanted::Stopped);
    new.rig.want(files, Wanted::Running);
    let read = new.rig.boards(|it| it.io("files", Io::Read(0, 512)));
    assert!(read.starts_with(b"ours"));
}

#[test]
fn a_full_repository_is_pruned_with_its_reserve_or_says_what_it_lacks() {
    let site = &mut Site::new();
    site.back_up("db");
    let prune_if = |site: &mut Site, has_space: &str| {
        let hook =
            format!("{has_space} || {{ echo 'write: no space left on device' >&2; exit 1; }}");
        let hook = format!("[ $(tail -n 1 $here/calls) != prune ] || [ $when = after ] || {hook}");
        fs::write(site.home.join("hook"), hook).unwrap();
        let plan = hearth_backup::plan_prune(&mut site.client, request!()).unwrap();
        plan.execute(&mut site.client)
    };
    let reserve = site.home.join("repository/hearth-reserve");
    assert!(reserve.exists());
    // Packs can be rewritten only after a run that has rewritten none.
    let has_space = "{ [ ! -e $here/repository/hearth-reserve ] && \
                     { [ -e $here/freed ] || { grep -q max-repack-size /proc/$$/cmdline && : > $here/freed; }; }; }";
    prune_if(site, has_space).unwrap();
    assert!(reserve.exists());
    let error = prune_if(site, "false").unwrap_err().to_string();
    assert!(
        error.contains("raise the quota") && !error.contains("backup prune"),
        "{error}"
    );
}
