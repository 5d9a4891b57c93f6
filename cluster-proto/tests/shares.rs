//! What guests are sure of beside others on their board.

use cluster_proto::shares::Claim;
use cluster_proto::state::types::Share;
use proptest::prelude::*;

const fn claim(vcpus: u16, weight: u16, cap: u16) -> Claim {
    let share = Share { weight, cap };
    Claim { vcpus, share }
}

/// What each is sure of.
fn sure(cores: u16, all: &[Claim]) -> Vec<u64> {
    all.iter()
        .map(|claim| claim.guaranteed_percent(cores, all))
        .collect()
}

#[test]
fn guests_share_as_their_vcpus_weigh() {
    let plain = claim(1, 100, 0);
    assert_eq!(sure(1, &[plain, plain]), [50, 50]);
    assert_eq!(sure(1, &[claim(1, 300, 0), plain]), [75, 25]);
    assert_eq!(sure(1, &[claim(2, 100, 0), plain]), [66, 33]);
    assert_eq!(sure(4, &[plain; 5]), [80; 5]);
    // Nobody has more than its vCPUs can use, whatever it weighs.
    let heavy = claim(1, 10_000, 0);
    assert_eq!(sure(2, &[heavy, plain, plain]), [100, 50, 50]);
    assert_eq!(sure(4, &[heavy, plain]), [100, 100]);
}

#[test]
fn what_a_cap_leaves_is_the_others() {
    let (capped, plain) = (claim(1, 100, 30), claim(1, 100, 0));
    assert_eq!(sure(1, &[capped, plain]), [30, 70]);
    // A cap above its part gives a guest nothing.
    assert_eq!(sure(1, &[claim(1, 100, 80), plain]), [50, 50]);
    assert_eq!(sure(1, &[claim(1, 400, 80), plain]), [80, 20]);
}

fn any_claim() -> impl Strategy<Value = Claim> {
    (1u16..5, 1u16..=10_000, 0u16..400).prop_map(|(vcpus, weight, cap)| claim(vcpus, weight, cap))
}

proptest! {
    #[test]
    fn all_of_a_board_is_shared_out_and_no_more(cores in 1u16..8, all in prop::collection::vec(any_claim(), 1..12)) {
        let sure: u64 = sure(cores, &all).iter().sum();
        let wanted = all.iter().map(|it| match it.share.cap {
            0 => u64::from(it.vcpus) * 100,
            cap => u64::from(cap.min(it.vcpus * 100)),
        });
        let most = wanted.sum::<u64>().min(u64::from(cores) * 100);
        prop_assert!(sure <= most);
        // Less than a percent of each is lost in the numbers.
        prop_assert!(sure + all.len() as u64 >= most, "{sure} of {most}");
    }

    #[test]
    fn nobody_gains_by_a_neighbour(cores in 1u16..8, all in prop::collection::vec(any_claim(), 2..12)) {
        let fewer = &all[..all.len() - 1];
        let gains = sure(cores, fewer).into_iter().zip(sure(cores, &all));
        for (before, after) in gains {
            prop_assert!(after <= before);
        }
    }
}
