//! Seeded histories in which manifests change, watches lag, controllers die and any copy of the store returns.

use fastrand::Rng;
use hearth_fleet::resources::Kind;
use serde_json::{Value, json};

use crate::world::{World, with_volume};

const SITES: [&str; 3] = ["a", "b", "c"];
const STEPS: usize = 6_000;
/// Enough seconds without a fault for a move or a deletion.
const QUIET_STEPS: usize = 20;

/// What happens in a history besides edits, kills and lagging watches.
#[derive(Clone, Copy, Default)]
struct Faults {
    deletes: bool,
    restores: bool,
    /// Sites keep the volumes that a move has left, and people remove those of a deleted guest.
    discards: bool,
}

fn manifest(rng: &mut Rng) -> Value {
    let mut template = with_volume();
    template["priority"] = rng.u8(..2).into();
    let mut spec = json!({ "rollout": { "settleSeconds": rng.u8(..3) }, "template": template });
    match rng.usize(..=SITES.len()) {
        0 => spec["siteSelector"] = json!({}),
        site => spec["site"] = SITES[site - 1].into(),
    }
    spec
}

/// The guest runs at one site at most, and the newest data of each volume is at some site. The model itself fails a
/// guest that runs on older data.
fn check(world: &World, faults: Faults) {
    assert!(world.running("db").len() <= 1, "it runs twice");
    for (origin, newest) in world.outside.newest.iter().enumerate() {
        let mut copies = world
            .sites
            .values()
            .flat_map(|it| it.cluster.volumes.values());
        let is_kept = copies.any(|it| (it.origin, it.writes) == (origin, *newest));
        assert!(
            is_kept || *newest == 0 || faults.discards,
            "a volume is lost"
        );
    }
    let written = world.outside.newest.iter().filter(|it| **it > 0);
    assert!(
        faults.deletes || written.count() <= 1,
        "it has begun with an empty volume"
    );
    let clusters = || world.sites.values().map(|it| &it.cluster);
    for running in clusters().filter(|it| it.runs("db")) {
        let mut others = clusters().filter(|it| it.name != running.name);
        assert!(
            others.all(|it| it.moves("db") < running.moves("db")),
            "it runs without the highest move count"
        );
    }
}

/// Of two backups with move counts, the one with the higher count never has the older data.
fn check_backups(world: &World) {
    let counted = || world.outside.backups.iter().filter(|it| it.moves > 0);
    for backup in counted() {
        let mut lower = counted().filter(|it| it.moves < backup.moves);
        assert!(
            lower.all(|it| !backup.is_older_than(it)),
            "an older backup has a higher move count"
        );
    }
}

/// A person removes the volumes of a deleted guest at the site where it ran last.
fn discard_newest(world: &mut World) {
    let is_gone = world.store.objects().all(|it| it.kind() == Kind::Site);
    let clusters = world.sites.values_mut().map(|it| &mut it.cluster);
    let last = clusters.max_by_key(|it| it.moves("db"));
    if let Some(cluster) = last.filter(|it| is_gone && it.state.guests.is_empty()) {
        cluster.volumes.remove("db-data");
    }
}

fn history(seed: u64, faults: Faults) {
    let Faults {
        deletes,
        restores,
        discards,
    } = faults;
    let mut rng = Rng::with_seed(seed);
    let mut world = World::new(&SITES.map(|it| (it, "east")));
    for site in SITES {
        world.cluster(site).has_snapshots = discards;
    }
    let mut copies = vec![world.store.clone()];
    world.apply("db", manifest(&mut rng));
    // Its operator falls behind, so that its orders are overtaken by what happens at the other sites.
    let mut stalled = None;
    for _ in 0..STEPS {
        let site = SITES[rng.usize(..SITES.len())];
        match rng.u32(..1_000) {
            0..3 => world.apply("db", manifest(&mut rng)),
            3 if deletes => world.delete("db"),
            4..6 => world.stop_operator(site),
            6..10 => world.start_operator(site),
            10..13 => world.restart_placer(),
            13..16 => world.step_stale_placer(),
            16..19 => copies.push(world.store.clone()),
            // A site that is silent while the store is restored could hide a guest: see the reference.
            19 if restores => {
                SITES.iter().for_each(|it| world.start_operator(it));
                world.restore(copies[rng.usize(..copies.len())].clone());
                world.second();
                world.second();
            }
            20..22 => world.resume("db"),
            22..25 => drop(world.cluster(site).start("db")),
            25 => stalled = rng.bool().then_some(site),
            27 if discards => {
                (0..QUIET_STEPS).for_each(|_| world.second());
                world.delete("db");
                (0..QUIET_STEPS).for_each(|_| world.second());
                discard_newest(&mut world);
            }
            26..60 => world.tick(),
            60..220 => world.watch(Kind::ALL[rng.usize(..Kind::ALL.len())], rng.usize(1..6)),
            220..400 => drop(world.step_placer()),
            _ if stalled == Some(site) => {}
            _ => world.step_operator(site, rng.usize(..4)),
        }
        check(&world, faults);
    }

    for site in SITES {
        if !world.has_operator(site) {
            world.start_operator(site);
        }
    }
    world.settle();
    world.apply("db", json!({ "site": "a", "template": with_volume() }));
    world.settle();
    world.resume("db");
    world.settle();
    check_backups(&world);
    // A person would look for the newest data, and move the guest from there.
    let is_unclear = ["False Ambiguous", "False DataElsewhere"]
        .iter()
        .any(|it| world.ready("db").starts_with(it));
    if is_unclear && (deletes || restores) {
        return;
    }
    world.expect("db", "True Running", &["a"]);
    check(&world, faults);
}

fn campaign(faults: Faults) {
    let number = |name| {
        std::env::var(name)
            .ok()
            .and_then(|it| it.parse::<u64>().ok())
    };
    let first = number("HEARTH_SEED").unwrap_or(0);
    let count = if number("HEARTH_LONG").is_some() {
        300
    } else {
        20
    };
    for seed in first..first + count {
        eprintln!("HEARTH_SEED={seed}");
        history(seed, faults);
    }
}

#[test]
fn kills_and_edits_never_double_a_guest_or_lose_its_data() {
    campaign(Faults::default());
}

#[test]
fn deletions_never_double_a_guest_or_lose_its_data() {
    campaign(Faults {
        deletes: true,
        ..Faults::default()
    });
}

#[test]
fn an_older_store_never_doubles_a_guest_or_loses_its_data() {
    campaign(Faults {
        restores: true,
        ..Faults::default()
    });
}

#[test]
fn all_faults_together_never_double_a_guest_or_lose_its_data() {
    campaign(Faults {
        deletes: true,
        restores: true,
        ..Faults::default()
    });
}

#[test]
fn an_old_copy_never_starts_after_the_newest_was_removed() {
    campaign(Faults {
        deletes: true,
        restores: true,
        discards: true,
    });
}
