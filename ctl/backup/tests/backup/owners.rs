//! Whose backups are whose, and which repository has them.

use cluster_proto::state::types::{BackupRecord, Operation, Wanted};
use hearth_backup::{plan_adopt, plan_prune};
use hearth_client::Code;

use super::*;

const KEEP_ONE: &str = "keep_last = 1\nkeep_daily = 0\nkeep_weekly = 0\nkeep_monthly = 0";

impl Site {
    fn prune_numbers(&mut self, forget: &[&str]) -> Result<Vec<u32>> {
        let plan = plan_prune(&mut self.client, request!("forget": forget))?;
        Ok(plan
            .execute(&mut self.client)?
            .removed
            .iter()
            .map(|it| it.number)
            .collect())
    }

    fn numbers(&self) -> Vec<u32> {
        self.backups("db").iter().map(|it| it.number).collect()
    }

    /// Takes the IDs out of the repository and of the record of `db`, as 0.3.0 has left them.
    fn remove_ids(&mut self) {
        let tags = "restic snapshots --json | grep -o '[a-z]*-id=[0-9a-f]*' | sort -u | paste -sd,";
        self.shell(&format!("restic tag --remove $({tags})"));
        let record = BackupRecord {
            guest_id: None,
            repository_id: 0,
            location: 0,
            ..self.client.view().unwrap().state.backup_record(DB)
        };
        self.rig
            .submit(Operation::RecordBackup { guest: DB, record });
    }
}

/// Two clusters named `home` in one repository, whose guests `db` have the backups 1 and 2, and 3 and 4.
fn two_households() -> (Site, Site) {
    let mut first = Site::with(KEEP_ONE, "");
    let mut second = Site::attach(Rig::real(GUESTS), first.home.clone(), KEEP_ONE);
    for (site, text) in [(&mut first, "first"), (&mut second, "other")] {
        site.write(0, text);
        for _ in 0..2 {
            site.rig.fake.sleep(Duration::from_secs(2));
            site.back_up("db");
        }
    }
    (first, second)
}

#[test]
fn two_clusters_of_one_name_restore_and_prune_only_their_own_backups() {
    let (first, second) = &mut two_households();
    let image = first.home.join("db.img");
    first
        .store()
        .restore_to_files(request!("guest": "db", "to": image))
        .unwrap();
    assert!(fs::read(image).unwrap().starts_with(b"first"));
    assert_eq!(first.prune_numbers(&[]).unwrap(), [1]);
    assert_eq!(first.prune_numbers(&["db"]).unwrap(), [2]);
    assert_eq!(second.numbers(), [3, 4]);
    let refusal = first.restore(request!("guest": "db")).unwrap_err().message;
    assert!(
        refusal.contains(&second.backups("db")[0].cluster_id),
        "{refusal}"
    );
}

#[test]
fn backups_without_ids_find_their_owner_and_doubtful_ones_stay() {
    let (first, second) = &mut two_households();
    first.remove_ids();
    assert_eq!(first.numbers(), [1, 2]);
    let made = first.back_up("db");
    assert_eq!((made.number, made.read_bytes), (5, 0));
    first.shell("restic snapshots --json --tag guest=db | grep -o cluster-id | wc -l | grep -qx 3");
    assert!(first.backups("db").iter().all(|it| it.series == 1));
    assert_eq!(first.prune_numbers(&[]).unwrap(), [1, 2]);
    // Its record has the ID that the repository has lost, so it cannot show that they are its own.
    assert_eq!(second.prune_numbers(&[]).unwrap(), [0; 0]);
    assert_eq!(second.numbers(), [3, 4]);
}

#[test]
fn a_new_cluster_prunes_a_lost_ones_backups_only_once_it_has_adopted_them() {
    let old = &mut Site::new();
    old.back_up("db");
    old.back_up("files");
    let new = &mut Site::attach(Rig::real(""), old.home.clone(), KEEP_ONE);
    let plan = plan_restore(&mut new.client, request!("guest": "db")).unwrap();
    assert!(plan.steps.concat().contains("not known to be this one"));
    plan.execute(&mut new.client).unwrap();
    assert_eq!(new.back_up("db").number, 2);
    assert_eq!(new.prune_numbers(&[]).unwrap(), [0; 0]);
    assert_fails(new.prune_numbers(&["files"]), Code::Conflict);

    let plan = stored(plan_adopt(&mut new.client, request!()));
    assert_eq!(plan.destroys.len(), 1);
    plan.execute(&mut new.client).unwrap();
    assert_fails(plan_adopt(&mut new.client, request!()), Code::NotFound);
    assert_eq!(new.prune_numbers(&["files"]).unwrap(), [1, 1]);
    assert_eq!(new.numbers(), [2]);
}

#[test]
fn a_new_guest_neither_hides_a_deleted_namesakes_backups_nor_loses_its_own_with_them() {
    let site = &mut Site::new();
    site.back_up("db");
    site.rig.want(DB, Wanted::Stopped);
    site.rig.submit(Operation::DeleteGuest { guest: DB });
    site.rig.edit("volume = 'data'", "volume = 'other'");
    apply(&mut site.client, false).unwrap();
    let trial =
        hearth_client::Planned::lossless(hearth_backup::TrialRequest { guest: "db".into() });
    assert_fails(trial.execute(&mut site.client), Code::NotFound);
    site.back_up("db");
    let listed = list(&mut site.client, None).unwrap();
    let backups = listed.backups.iter().filter(|it| it.guest.is_some());
    assert_eq!(
        Vec::from_iter(backups.map(|it| it.guest_id == listed.present["db"])),
        [false, true]
    );
    assert_eq!(site.prune_numbers(&["db"]).unwrap(), [1]);
}

#[test]
fn the_status_shows_no_backup_that_the_repository_lacks() {
    let site = &mut Site::new();
    let made = site.back_up("db").time;
    site.shell("mv repository away");
    let store = Store::of(&mut site.client).unwrap();
    assert_fails(store.init(Creation::UnlessKnown), Code::Conflict);
    assert_fails(store.init(Creation::Never), Code::Unreachable);
    assert!(!site.home.join("repository").exists());

    store.init(Creation::Always).unwrap();
    store.reconcile(&mut site.client).unwrap();
    assert_eq!(site.last_good(), None);
    site.shell("rm -rf repository; mv away repository");
    store.reconcile(&mut site.client).unwrap();
    assert_eq!(site.last_good(), Some(made));

    site.rig.edit("/repository'", "/elsewhere'");
    site.client.reconnect().unwrap();
    assert_eq!(site.last_good(), None);
}
