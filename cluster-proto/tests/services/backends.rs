//! Health, draining, and the memory that services take.

use cluster_proto::placement::{free_mib, lacks_service_memory};

use super::*;
use crate::scene::{DESTINATION, GUEST, SOURCE};

fn serving() -> Cluster {
    let mut cluster = Cluster::without_guests();
    cluster.running("web", 64, SOURCE);
    cluster.serve(service("www", 50, &[GUEST]));
    assert!(
        cluster.www().candidates().is_empty(),
        "it has not been checked yet"
    );
    cluster.report(GUEST, BackendChange::Healthy);
    assert!(cluster.www().healthy.has(GUEST));
    cluster
}

#[test]
fn a_guest_that_ends_is_out_at_once_and_late_reports_are_ignored() {
    let ends: [fn(&mut Cluster); 3] = [
        |it| it.end(GUEST),
        |it| it.fence(SOURCE),
        |it| _ = it.done(Operation::Restart { guest: GUEST }),
    ];
    for end in ends {
        let mut cluster = serving();
        let late = cluster.finding(GUEST, BackendChange::Healthy);
        end(&mut cluster);
        assert!(cluster.www().candidates().is_empty());
        cluster.end(GUEST);
        cluster.run(GUEST, DESTINATION);
        cluster.change(late);
        assert!(cluster.0.probed(WWW).has(GUEST) && cluster.www().candidates().is_empty());
    }
}

#[test]
fn a_guest_stays_healthy_through_a_migration_and_a_failover_to_its_standby() {
    let mut cluster = serving();
    cluster.migrate(Some(DESTINATION));
    cluster.hand(cluster.epoch(), cluster.moving());
    cluster.observe(GUEST, Observation::Running {});
    assert_eq!(cluster.guest().owner, DESTINATION);
    cluster.done(Operation::Protect {
        guest: GUEST,
        wanted: Protection::Memory,
    });
    cluster.apply(Command::Back {
        guest: GUEST,
        epoch: cluster.epoch(),
        to: SOURCE,
        tenure: cluster.0.tenure(SOURCE),
    });
    cluster.observe(
        GUEST,
        Observation::Backed {
            id: MigrationId(cluster.0.index.0),
        },
    );
    cluster.fence(DESTINATION);
    assert_eq!(cluster.guest().owner, SOURCE);
    assert!(cluster.www().healthy.has(GUEST));
}

#[test]
fn a_back_end_that_is_taken_out_drains() {
    let mut cluster = serving();
    let state = |it: &Cluster| [it.www().healthy.has(GUEST), it.www().draining.has(GUEST)];
    cluster.report(GUEST, BackendChange::Unhealthy);
    assert_eq!(state(&cluster), [false, true]);
    cluster.report(GUEST, BackendChange::Healthy);
    cluster.report(GUEST, BackendChange::Drained);
    assert_eq!(state(&cluster), [true, false]);
    cluster.done(Operation::UpdateService {
        service: WWW,
        spec: service("www", 50, &[]),
    });
    cluster.report(GUEST, BackendChange::Healthy);
    assert_eq!(state(&cluster), [false, true]);
    cluster.report(GUEST, BackendChange::Drained);
    assert_eq!(state(&cluster), [false, false]);
}

#[test]
fn a_reused_slot_gets_neither_the_reports_nor_the_events_of_a_deleted_service() {
    let mut cluster = serving();
    let late = cluster.finding(GUEST, BackendChange::Healthy);
    cluster.done(Operation::DeleteService { service: WWW });
    assert_eq!(cluster.serve(service("api", 51, &[GUEST])), WWW);
    cluster.change(late);
    assert!(cluster.www().healthy.is_empty());
    cluster.settle();
    let events = cluster
        .0
        .events
        .iter()
        .filter(|it| it.what == EventKind::Healthy);
    let named: Vec<_> = events
        .map(|it| format!("{} in {}", it.name, cluster.0.service_name_of(it).unwrap()))
        .collect();
    assert_eq!(named, ["web in www", "web in api"]);
}

#[test]
fn boards_give_memory_only_while_there_is_a_service() {
    let mut cluster = serving();
    assert_eq!(free_mib(&cluster.0, DESTINATION), 1_016);
    cluster.done(Operation::DeleteService { service: WWW });
    assert_eq!(free_mib(&cluster.0, DESTINATION), 1_024);
    cluster.running("large", 1_018, DESTINATION);
    assert_eq!(lacks_service_memory(&cluster.0), Some(DESTINATION));
    cluster.refuses(
        Operation::CreateService {
            spec: service("www", 50, &[]),
        },
        Denied::NoMemory,
    );
}

#[test]
fn a_back_end_that_clients_cannot_reach_is_out_although_it_passes_its_check() {
    let mut cluster = serving();
    for boards in [BoardSet::of(SOURCE), BoardSet(0)] {
        cluster.change(ServiceChange::Unreachable { boards });
        cluster.report(GUEST, BackendChange::Healthy);
        assert_eq!(cluster.www().healthy.has(GUEST), boards.is_empty());
    }
}
