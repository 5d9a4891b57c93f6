//! A container guest's backup has all that it needs.

use hearth_backup::{TrialRequest, TrialResult};
use hearth_client::Planned;
use hearth_client::edit::show;
use hearth_client::update::plan_update;
use test_images::Image;

use super::steps::{create, new_container};
use super::*;

#[test]
fn a_container_comes_back_on_a_new_cluster_without_its_image_or_secrets_at_hand() {
    let old = &mut Site::empty("", "");
    create(&mut old.client, &new_container(&old.rig, "app"));
    old.rig.settle();
    old.back_up("app");
    let trial = Planned::lossless(TrialRequest {
        guest: "app".into(),
    });
    let tried = trial.execute(&mut old.client).unwrap();
    assert_eq!(tried.result, TrialResult::Passed, "{tried:?}");
    assert!(old.restore(request!("guest": "app")).unwrap().guests[0].running);

    // In its place, a backup from before an update keeps the present image and settings, and can be undone.
    let backed_up = show(&mut old.client, "app").unwrap().container;
    old.rig.settle();
    Image::tiny("v2").write_archive(&old.rig.path("app.tar"));
    old.rig
        .append(&show(&mut old.client, "app").unwrap().table.replace(
            "[[guest]]",
            "[[guest]]\nkernel = 'count.elf'\ninitrd = 'seed.img'",
        ));
    let update = plan_update(&mut old.client, request!("guest": "app")).unwrap();
    update.execute(&mut old.client).unwrap();
    let updated = show(&mut old.client, "app").unwrap().container;
    let restored = old
        .restore(request!("guest": "app"))
        .unwrap()
        .guests
        .remove(0);
    assert!(
        restored.running && restored.kept == ["snapshot before-restore-2"],
        "{restored:?}"
    );
    assert_eq!(show(&mut old.client, "app").unwrap().container, updated);
    assert_ne!(updated, backed_up);

    let new = &mut Site::attach(Rig::real(""), old.home.clone(), "");
    assert!(new.restore(request!("guest": "app")).unwrap().guests[0].running);
    assert!(new.rig.volumes().iter().any(|it| it.ends_with(": hsqs")));
    let shown = show(&mut new.client, "app").unwrap();
    assert_eq!(shown.container, backed_up);
    new.rig.append(&shown.table);
    let changes = apply(&mut new.client, false).unwrap().changes;
    assert!(
        changes.len() == 1 && !changes[0].at_next_start,
        "{changes:?}"
    );
}
