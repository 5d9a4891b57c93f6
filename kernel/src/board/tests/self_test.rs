//! The faults that the self-test must find in a core, and its turns for several tools. The client tests it whole.

use cluster_proto::service::diagnostics::{Check, CheckState};

use super::cluster::Cluster;
use crate::board::rig::hardware::Interrupt;
use crate::self_test::text;

const CORE: Check = Check::Core { core: 0 };

fn request(cluster: &Cluster, id: u64, check: Check) -> CheckState {
    cluster.boards[0].parts.member.request_check(id, check)
}

fn finish(cluster: &mut Cluster, id: u64, check: Check) -> CheckState {
    cluster.run_until("the check ends", |it| {
        !matches!(request(it, id, check), CheckState::Running { .. })
    });
    request(cluster, id, check)
}

#[test]
fn each_interrupt_that_a_core_lacks_is_named() {
    let mut cluster = Cluster::start(2, &[]);
    let faults = [
        (Interrupt::Kick, "inter-processor interrupt"),
        (Interrupt::Timer, "interrupt from the hypervisor's timer"),
        (Interrupt::VirtualTimer, "interrupt from the guests' timer"),
    ];
    for (id, (interrupt, name)) in (1..).zip(faults) {
        cluster.boards[0].lose_interrupt(interrupt);
        let reason = text(&format_args!("it gets no {name}"));
        assert_eq!(
            finish(&mut cluster, id, CORE),
            CheckState::Failed { reason }
        );
        assert!(!cluster.boards[0].parts.cores[0].is_under_test());
    }
}

#[test]
fn a_second_tool_waits_until_the_first_has_its_result_or_is_gone() {
    let mut cluster = Cluster::start(2, &[]);
    request(&cluster, 1, CORE);
    assert_eq!(request(&cluster, 2, CORE), CheckState::Busy {});
    cluster.run_ms(1_000);
    assert_eq!(request(&cluster, 2, CORE), CheckState::Busy {});
    assert!(matches!(
        request(&cluster, 1, CORE),
        CheckState::Core { .. }
    ));
    assert_eq!(
        request(&cluster, 2, CORE),
        CheckState::Running { percent: 0 }
    );
    cluster.run_ms(3_100);
    assert!(matches!(
        finish(&mut cluster, 3, CORE),
        CheckState::Core { .. }
    ));
}

#[test]
fn checks_of_what_a_board_lacks_end_without_harm() {
    let mut cluster = Cluster::start(2, &[]);
    for (id, check) in [(1, Check::Core { core: 200 }), (2, Check::Disk {})] {
        assert!(matches!(
            finish(&mut cluster, id, check),
            CheckState::Skipped { .. }
        ));
    }
    for peer in [0, 9, 63].map(cluster_proto::ids::BoardId) {
        let state = finish(&mut cluster, peer.0.into(), Check::Link { peer });
        assert!(matches!(state, CheckState::Link { returned, .. } if returned.amount == 0));
    }
}
