//! Services and groups: the campaign, the deliberate faults that it must find, and sequences too rare for chance.

use cluster_proto::ids::{GuestSet, ServiceId};
use cluster_proto::node::Mutation;
use cluster_proto::state::types::{Group, GroupSpec, Operation};
use simulator::campaign::{heal, run};
use simulator::oracle::Violation;
use simulator::plan::leader;
use simulator::services::plan::{GROUP, MEMBERS, ORIGINAL, drop_anti_affinity, group, service};
use simulator::services::{RARE, design, run_seed, settle};
use simulator::stats::Stats;
use simulator::steps::three_boards;
use simulator::world::{Workload, World};

use crate::sample::{campaign, seed};

const SECOND: u64 = 1_000_000;
const SERVICE: ServiceId = ServiceId(0);
const ROLL: Operation = Operation::RollGroup {
    group: GROUP,
    all: true,
};

#[test]
fn services_and_groups_hold_every_property_under_faults() {
    let mut stats = Stats::default();
    let first = seed();
    while stats.steps < campaign(1_000_000, 40_000_000) {
        let (run, failure) = run_seed(first + stats.seeds);
        assert!(failure.is_none(), "{failure:#?}");
        stats.add(&run);
    }
    println!("{stats:#?}");
    let untested = campaign(Vec::new(), stats.never_seen(RARE));
    assert!(untested.is_empty(), "never seen: {untested:?}");
}

/// In these runs a group loses its last health check while its roll waits for a board.
#[test]
fn a_removed_check_costs_no_serving_member() {
    for seed in [45, 344] {
        let (_, failure) = run_seed(seed);
        assert!(failure.is_none(), "{failure:#?}");
    }
}

/// In this run a roll waits for a member that no board can run, and then the template becomes one that fits.
#[test]
fn a_corrected_template_lets_a_roll_finish() {
    let (_, failure) = run_seed(4829);
    assert!(failure.is_none(), "{failure:#?}");
}

/// In this run a displaced member turns out to have no power button, and the entry that ends it lets a roll retire it.
#[test]
fn a_roll_may_retire_a_member_whose_plug_is_pulled() {
    let (_, failure) = run_seed(370);
    assert!(failure.is_none(), "{failure:#?}");
}

#[test]
fn a_protected_member_fails_over_during_a_roll() {
    for (seed, case) in [(7, "stopping_at_takeover"), (441, "draining_at_takeover")] {
        let (stats, failure) = run_seed(seed);
        assert!(failure.is_none(), "{failure:#?}");
        assert!(stats.seen.contains_key(case), "seed {seed} misses {case}");
    }
}

#[test]
fn a_second_announcer_is_seen() {
    for mutation in [Mutation::AnnounceWithoutLease, Mutation::ReleaseUnconfirmed] {
        let found = (1..=100).find_map(|seed| {
            let (mut cast, plan) = design(seed);
            cast.mutation = Some(mutation);
            run(seed, &cast, &plan).1.err()
        });
        assert_eq!(
            found.map(|it| it.property),
            Some("one announcer"),
            "{mutation:?}"
        );
    }
}

/// Three boards with an idle group behind a service.
struct Cluster(World);

impl Cluster {
    fn new(seed: u64, spec: GroupSpec) -> Result<Self, Violation> {
        let mut cluster = Self(three_boards(seed, None)?.0);
        cluster.set_demand(0);
        cluster.order(drop_anti_affinity())?;
        cluster.order(Operation::CreateGroup {
            spec,
            original: ORIGINAL,
        })?;
        cluster.order(Operation::CreateService {
            spec: service(0, 50, MEMBERS),
        })?;
        cluster.wait(10)?;
        Ok(cluster)
    }

    fn leader(&self) -> usize {
        leader(&self.0).expect("a leader")
    }

    fn group(&self) -> &Group {
        self.0.machines[self.leader()]
            .node
            .cluster_state()
            .group(GROUP)
            .expect("the group")
    }

    fn healthy(&self) -> GuestSet {
        self.0.machines[self.leader()]
            .node
            .cluster_state()
            .service(SERVICE)
            .expect("the service")
            .healthy
    }

    fn set_demand(&mut self, demand: u64) {
        self.0.set_workload(Workload {
            demand,
            ..Workload::default()
        });
    }

    fn wait(&mut self, seconds: u64) -> Result<(), Violation> {
        self.0.run_to(self.0.now + seconds * SECOND)
    }

    fn order(&mut self, operation: Operation) -> Result<(), Violation> {
        self.0.order(self.leader(), operation)?;
        self.wait(1)
    }

    fn resize(&mut self, size: u8) -> Result<(), Violation> {
        self.order(Operation::UpdateGroup {
            group: GROUP,
            spec: group(size, size),
            original: None,
        })
    }

    fn reboot_leader(&mut self) -> Result<(), Violation> {
        self.0.crash(self.leader());
        self.wait(2)?;
        heal(&mut self.0)
    }
}

#[test]
fn a_group_grows_within_fifteen_seconds_and_shrinks_after_a_minute() -> Result<(), Violation> {
    let mut cluster = Cluster::new(1, group(1, 3))?;
    cluster.set_demand(9_000);
    cluster.wait(15)?;
    assert_eq!(cluster.group().size, 2);
    cluster.wait(60)?;
    assert_eq!(cluster.healthy().len(), 3);
    cluster.set_demand(0);
    cluster.wait(59)?;
    assert_eq!(cluster.group().size, 3);
    cluster.wait(11)?;
    assert!(cluster.group().size < 3);
    cluster.wait(70)?;
    assert_eq!(cluster.group().members.len(), 1);
    Ok(())
}

#[test]
fn a_steady_load_never_shrinks_a_group_whose_leaders_die() -> Result<(), Violation> {
    for demand in (700..=2_100).step_by(campaign(700, 25)) {
        let mut cluster = Cluster::new(demand, group(1, 3))?;
        cluster.set_demand(demand);
        for _ in 0..4 {
            cluster.wait(80)?;
            cluster.reboot_leader()?;
        }
        assert_eq!(cluster.0.stats.seen.get("group_shrank"), None, "{demand}");
        assert!(u64::from(cluster.group().size) * 770 >= demand, "{demand}");
    }
    Ok(())
}

#[test]
fn a_roll_ends_whenever_it_is_disturbed() -> Result<(), Violation> {
    let disturbances = [
        Cluster::reboot_leader,
        |it: &mut Cluster| it.resize(1),
        |it: &mut Cluster| it.resize(3),
        |it: &mut Cluster| it.order(ROLL),
    ];
    for second in (0..13).step_by(campaign(2, 1)) {
        for disturb in disturbances {
            let mut cluster = Cluster::new(second, group(2, 2))?;
            cluster.order(ROLL)?;
            cluster.wait(second)?;
            disturb(&mut cluster)?;
            cluster.wait(30)?;
            assert!(
                !cluster.group().is_rolling(),
                "{second}: {:?}",
                cluster.group()
            );
            assert_eq!(cluster.healthy().len(), usize::from(cluster.group().size));
        }
    }
    Ok(())
}

#[test]
fn a_new_member_that_fails_its_check_costs_no_old_one() -> Result<(), Violation> {
    let mut cluster = Cluster::new(1, group(2, 2))?;
    let old = cluster.group().members;
    cluster.0.set_workload(Workload {
        failing: GuestSet::ALL - old,
        ..Workload::default()
    });
    cluster.order(ROLL)?;
    cluster.wait(90)?;
    assert_eq!(cluster.healthy(), old);
    cluster.resize(1)?;
    cluster.wait(10)?;
    assert_eq!((cluster.healthy() & old).len(), 1);
    settle(&mut cluster.0)?;
    assert_eq!((cluster.healthy() - old).len(), 1);
    Ok(())
}

#[test]
fn open_connections_keep_a_retiring_member_for_a_minute() -> Result<(), Violation> {
    let mut cluster = Cluster::new(1, group(2, 2))?;
    cluster.0.set_workload(Workload {
        lingers: true,
        ..Workload::default()
    });
    cluster.resize(1)?;
    cluster.wait(57)?;
    assert_eq!(cluster.group().members.len(), 2);
    cluster.wait(3)?;
    assert_eq!(cluster.group().members.len(), 1);
    Ok(())
}
