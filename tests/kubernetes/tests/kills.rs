//! The operators and the placer are killed after every step.

use std::collections::BTreeMap;

use kubernetes::{Fleet, Process, eventually};

use crate::common::*;

/// Runs the controllers until `goal` holds. An operator is killed after its first step, its successor after its second,
/// and so on. The count begins again with each new order, so every step of every order is the last of some operator.
/// Returns how many were killed.
fn survive(fleet: &mut Fleet, what: &str, goal: impl Fn(&Fleet) -> Result<(), String>) -> usize {
    // A successor would otherwise wait for the Lease to run out.
    let release = |fleet: &Fleet, namespace: &str| {
        fleet
            .api
            .kubectl(&format!("delete leases --all --namespace={namespace}"));
    };
    let order = |fleet: &Fleet, site: &str| {
        let placement = fleet.get(&format!("placement db --namespace=hearth-site-{site}"));
        placement.ok().map(|it| it["spec"]["generation"].clone())
    };
    let sites: Vec<_> = fleet.sites.keys().cloned().collect();
    let mut lives: BTreeMap<String, (Process, usize, _)> = BTreeMap::new();
    let (mut placer, mut kills) = (None, 0);
    loop {
        for site in &sites {
            if lives.contains_key(site) && !fleet.bridge(site).is_cut() {
                continue;
            }
            let (ended, now) = (
                lives.remove(site).map(|it| (it.1, it.2)),
                order(fleet, site),
            );
            kills += usize::from(ended.is_some());
            let is_new_order = ended.as_ref().is_none_or(|it| it.1 != now);
            let steps = ended.filter(|_| !is_new_order).map_or(1, |it| it.0 + 1);
            release(fleet, &format!("hearth-site-{site}"));
            fleet.bridge(site).allow(steps);
            lives.insert(site.clone(), (fleet.start_operator(site), steps, now));
            placer.take_if(|_| is_new_order);
        }
        placer.get_or_insert_with(|| {
            release(fleet, "hearth");
            fleet.start_placer(&[])
        });
        let is_reached = eventually(what, || match goal(fleet) {
            Ok(()) => Ok(true),
            Err(_) if sites.iter().any(|it| fleet.bridge(it).is_cut()) => Ok(false),
            Err(seen) => Err(seen),
        });
        if is_reached {
            return kills;
        }
    }
}

#[test]
fn a_guest_is_made_changed_moved_and_deleted_though_no_operator_lives_long() {
    let mut fleet = fleet("kills", &[("bergen", "west"), ("oslo", "east")]);
    let _watchdog = Watchdog::start(&fleet, "db");
    let runs_at = |site: &'static str| {
        move |fleet: &Fleet| {
            let guest = fleet.check("guest db", &format!("True Running: at {site}"))?;
            let instances = guest["status"]["instances"].as_array().map(Vec::len);
            (instances == Some(1))
                .then_some(())
                .ok_or("its old copy stays".into())
        }
    };
    let names = |fleet: &Fleet, site: &str| {
        let cluster = fleet.sites[site].cluster.lock();
        Vec::from_iter(cluster.state().guests().map(|it| it.2.name.to_string()))
    };

    fleet.apply(&database(&fleet, "oslo", "16Mi"));
    let making = survive(&mut fleet, "the guest", runs_at("oslo"));
    assert_eq!(fleet.sites["oslo"].volumes(), ["db-data: seed"; 2]);
    fleet.sites["oslo"].write("db-data", "rows");
    let (_, mac) = machine(&fleet, "oslo", "db");

    fleet.apply(&database(&fleet, "oslo", "32Mi"));
    let changing = survive(&mut fleet, "the change", runs_at("oslo"));
    assert_eq!(
        (machine(&fleet, "oslo", "db"), names(&fleet, "oslo")),
        ((32, mac), vec!["db".into()])
    );
    assert_eq!(fleet.sites["oslo"].volumes(), ["db-data: rows"; 2]);

    let mut moved = database(&fleet, "bergen", "32Mi");
    moved["spec"]["onDelete"] = "DeleteVolumes".into();
    fleet.apply(&moved);
    let has_first_backup = |fleet: &Fleet| {
        fleet
            .get("placement db --namespace=hearth-site-bergen")
            .map(drop)
    };
    let mut moving = survive(&mut fleet, "the first backup", has_first_backup);
    assert!(fleet.sites["oslo"].host("db").is_some());
    fleet.sites["oslo"].write("db-data", "latest");
    moving += survive(&mut fleet, "the move", runs_at("bergen"));
    assert_eq!(
        (machine(&fleet, "bergen", "db"), names(&fleet, "bergen")),
        ((32, mac), vec!["db".into()])
    );
    assert_eq!(fleet.sites["bergen"].volumes(), ["db-data: latest"; 2]);
    assert_eq!(
        (names(&fleet, "oslo"), fleet.sites["oslo"].volumes()),
        (Vec::new(), Vec::new())
    );

    fleet.api.kubectl("delete guest db --wait=false");
    let is_gone = |fleet: &Fleet| {
        fleet
            .get("guest db")
            .err()
            .map(drop)
            .ok_or("it is there".into())
    };
    let deleting = survive(&mut fleet, "the deletion", is_gone);
    assert_eq!(
        (names(&fleet, "bergen"), fleet.sites["bergen"].volumes()),
        (Vec::new(), Vec::new())
    );

    let kills = [making, changing, moving, deleting];
    eprintln!("operators killed while making, changing, moving and deleting: {kills:?}");
    assert!(kills.iter().all(|it| *it >= 3), "{kills:?}");
}
