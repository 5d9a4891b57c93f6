//! PSCI's rules.

use super::*;
use crate::errata::spectre::Mitigation;
use proptest::prelude::*;

const ENTRY: Entry = Entry {
    pc: Ipa(0x4000_0000),
    context: 7,
};

fn power(count: usize) -> Power {
    power_of(count, Version::V3)
}

fn power_of(count: usize, machine: Version) -> Power {
    power_on(count, machine, Mitigation::Open)
}

fn power_on(count: usize, machine: Version, spectre: Mitigation) -> Power {
    let spectre = Mitigations {
        branch_target: spectre,
        store_bypass: spectre,
        branch_history: spectre,
    };
    let mut power = Power::new(count, ENTRY, machine, spectre);
    assert_eq!(power.begin(0), Turn::Begin(ENTRY));
    power
}

fn call(power: &mut Power, x: [u64; 4]) -> Outcome {
    power.call(0, x, |ipa| (0x4000_0000..0x5000_0000).contains(&ipa.0))
}

#[test]
fn a_vcpu_goes_on_and_off() {
    let mut p = power(2);
    let on = [function::CPU_ON_64.into(), 1, 0x4000_1000, 5];
    let info = [function::AFFINITY_INFO_64.into(), 1, 0, 0];
    assert_eq!(call(&mut p, info), Outcome::Return(1));
    assert_eq!(call(&mut p, on), Outcome::TurnedOn { target: 1 });
    assert_eq!(call(&mut p, info), Outcome::Return(2));
    assert_eq!(call(&mut p, on), Outcome::Return(code::ON_PENDING));
    assert_eq!(
        p.begin(1),
        Turn::Begin(Entry {
            pc: Ipa(0x4000_1000),
            context: 5
        })
    );
    assert_eq!(p.begin(1), Turn::GoOn);
    assert_eq!(call(&mut p, on), Outcome::Return(code::ALREADY_ON));
    assert_eq!(call(&mut p, info), Outcome::Return(0));
    assert_eq!(
        p.call(1, [function::CPU_OFF.into(), 0, 0, 0], |_| true),
        Outcome::TurnedOff
    );
    assert_eq!(call(&mut p, info), Outcome::Return(1));
}

#[test]
fn wrong_arguments_are_refused() {
    let mut p = power(2);
    let on = |mpidr, pc| [function::CPU_ON_64.into(), mpidr, pc, 0];
    assert_eq!(
        call(&mut p, on(2, 0x4000_0000)),
        Outcome::Return(code::INVALID_PARAMETERS)
    );
    assert_eq!(
        call(&mut p, on(1 << 32 | 1, 0x4000_0000)),
        Outcome::Return(code::INVALID_PARAMETERS)
    );
    assert_eq!(
        call(&mut p, on(1, 0x900_0000)),
        Outcome::Return(code::INVALID_ADDRESS)
    );
    assert_eq!(
        call(&mut p, on(1, 0x4000_0002)),
        Outcome::Return(code::INVALID_ADDRESS)
    );
    let info = [function::AFFINITY_INFO_64.into(), 1, 1, 0];
    assert_eq!(
        call(&mut p, info),
        Outcome::Return(code::INVALID_PARAMETERS)
    );
}

#[test]
fn a_32_bit_call_has_32_bit_arguments() {
    let mut p = power(2);
    let on = [
        function::CPU_ON_32.into(),
        0xffff_ffff_0000_0001,
        0xdead_beef_4000_0000,
        0,
    ];
    assert_eq!(call(&mut p, on), Outcome::TurnedOn { target: 1 });
    let entry = Entry {
        pc: Ipa(0x4000_0000),
        context: 0,
    };
    assert_eq!(p.begin(1), Turn::Begin(entry));
}

#[test]
fn features_are_those_that_calls_answer() {
    for function in [0x8400_0000u32, 0xc400_0003, 0x8400_0009] {
        assert_eq!(feature(function, Version::V2), 0);
    }
    // MEM_PROTECT, the 64-bit form of a 32-bit call.
    for function in [0x8400_0013u32, 0xc400_0000] {
        assert_eq!(feature(function, Version::V3), code::NOT_SUPPORTED);
    }
}

#[test]
fn workarounds_are_told_of_as_the_board_has_them() {
    let told = |spectre| {
        let mut p = power_on(1, Version::V3, spectre);
        let workaround_1 = 0x8000_8000;
        call(
            &mut p,
            [function::SMCCC_ARCH_FEATURES.into(), workaround_1, 0, 0],
        )
    };
    assert_eq!(told(Mitigation::Open), Outcome::Return(code::NOT_SUPPORTED));
    assert_eq!(told(Mitigation::Held), Outcome::Return(code::SUCCESS));
    assert_eq!(told(Mitigation::Free), Outcome::Return(1));
}

#[test]
fn a_guest_sleeps_and_begins_where_it_said() {
    let sleep = [function::SYSTEM_SUSPEND_64.into(), 0x4000_1000, 5, 0];
    let entry = Entry {
        pc: Ipa(0x4000_1000),
        context: 5,
    };
    let mut p = power(2);
    assert_eq!(p.wake(), None);
    assert_eq!(call(&mut p, sleep), Outcome::SystemSuspend);
    assert!(p.is_asleep());
    assert_eq!(p.begin(0), Turn::Sleep);
    assert_eq!(p.wake(), Some(0));
    assert_eq!((p.is_asleep(), p.wake()), (false, None));
    assert_eq!(p.begin(0), Turn::Begin(entry));
    // By the 32-bit call, whose arguments are the low halves.
    let high = 0xdead_beef_0000_0000;
    let sleep = [
        function::SYSTEM_SUSPEND_32.into(),
        high | entry.pc.0,
        high | entry.context,
        0,
    ];
    assert_eq!(call(&mut p, sleep), Outcome::SystemSuspend);
    assert_eq!(p.state(0), VcpuPower::Asleep(entry));
}

#[test]
fn a_guest_that_may_not_sleep_stays_awake() {
    let sleep = |pc| [function::SYSTEM_SUSPEND_64.into(), pc, 0, 0];
    let (good, outside, odd) = (0x4000_1000, 0x900_0000, 0x4000_1002);
    let mut p = power(2);
    for pc in [outside, odd] {
        let refused = Outcome::Return(code::INVALID_ADDRESS);
        assert_eq!(call(&mut p, sleep(pc)), refused);
    }
    let on = [function::CPU_ON_64.into(), 1, 0x4000_1000, 5];
    assert_eq!(call(&mut p, on), Outcome::TurnedOn { target: 1 });
    let denied = Outcome::Return(code::DENIED);
    assert_eq!(call(&mut p, sleep(good)), denied);
    p.begin(1);
    // Whatever else is wrong with the call.
    assert_eq!(call(&mut p, sleep(outside)), denied);
    assert!(!p.is_asleep());
}

#[test]
fn while_one_sleeps_all_others_are_off() {
    let (on, off, asleep) = (VcpuPower::On, VcpuPower::Off, VcpuPower::Asleep(ENTRY));
    for states in [[off, off], [on, VcpuPower::OnPending(ENTRY)], [off, asleep]] {
        assert!(can_be(states.into_iter()));
    }
    for states in [[on, asleep], [asleep, asleep]] {
        assert!(!can_be(states.into_iter()));
    }
}

#[test]
fn a_machine_of_version_2_never_sleeps() {
    let mut old = power_of(1, Version::V2);
    for function in [function::SYSTEM_SUSPEND_32, function::SYSTEM_SUSPEND_64] {
        assert_eq!(feature(function, Version::V3), code::SUCCESS);
        assert_eq!(feature(function, Version::V2), code::NOT_SUPPORTED);
        let answer = call(&mut old, [function.into(), 0x4000_1000, 0, 0]);
        assert_eq!(answer, Outcome::Return(code::NOT_SUPPORTED));
    }
    assert_eq!(old.state(0), VcpuPower::On);
}

proptest! {
    /// Whatever is called, a function that is not offered changes nothing.
    #[test]
    fn unknown_calls_change_nothing(function: u32, a: u64, b: u64, c: u64) {
        let mut p = power(4);
        prop_assume!(feature(function, Version::V3) != 0 && p.arch_feature(function) != 0);
        prop_assert_eq!(call(&mut p, [function.into(), a, b, c]), Outcome::Return(code::NOT_SUPPORTED));
        prop_assert_eq!(p.state(1), VcpuPower::Off);
    }
}

#[test]
fn what_is_answered_without_the_lock_is_not_implemented() {
    for function in
        (0..=u8::MAX).flat_map(|owner| (0..0x100).map(move |n| u64::from(owner) << 24 | n))
    {
        if !may_be_implemented(function) {
            let outcome = call(&mut power(2), [function, 1, 0x4000_1000, 0]);
            assert_eq!(outcome, Outcome::Return(NOT_SUPPORTED), "{function:#x}");
        }
    }
}
