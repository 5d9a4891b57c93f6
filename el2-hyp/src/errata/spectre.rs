//! What one program learns of another's memory because a core speculates, and what is done against it: by firmware,
//! with the calls SMCCC_ARCH_WORKAROUND_1 to 3 (Arm DEN 0028, section 7, and DEN 0070A), or else by EL2 itself.
//!
//! A board [judges](Leak::judge) each [`Leak`] once, at boot: its cores are [`Free`](Mitigation::Free) of it, it is
//! [`Held`](Mitigation::Held) off, or it is [`Open`](Mitigation::Open). It then [adds](Mitigations::with_own) what EL2
//! can do. Guests are [told](Mitigations::answer) the result.

use core::fmt;

use super::{CORTEX_A57, CORTEX_A72, part_of_arm};

/// A way in which a core's speculation tells of memory.
#[derive(Debug)]
pub struct Leak {
    /// Its number among the Common Vulnerabilities and Exposures.
    pub cve: &'static str,
    /// The function of the firmware's call against it.
    pub call: u32,
    /// MIDR_EL1.PartNum of those of Arm's cores that are free of it, though their ID registers do not say so.
    free: &'static [u16],
    /// The field of an ID register that says how a core stands to it: ID_AA64PFR0_EL1 or ID_AA64PFR1_EL1, the lowest
    /// bit, the least value that says something, and what.
    field: (usize, u32, u64, Mitigation),
}

/// Another program's branches decide where speculation goes: Spectre, variant 2.
pub const BRANCH_TARGET: Leak = Leak {
    cve: "CVE-2017-5715",
    call: 0x8000_8000,
    free: IN_ORDER,
    field: (0, 56, 1, Mitigation::Free), // ID_AA64PFR0_EL1.CSV2
};

/// A load overtakes a store to the same address: variant 4.
pub const STORE_BYPASS: Leak = Leak {
    cve: "CVE-2018-3639",
    call: 0x8000_7fff,
    free: IN_ORDER,
    field: (1, 4, 1, Mitigation::Own), // ID_AA64PFR1_EL1.SSBS
};

/// Another program's branches decide which of a branch's own targets speculation takes: Spectre-BHB.
pub const BRANCH_HISTORY: Leak = Leak {
    cve: "CVE-2022-23960",
    call: 0x8000_3fff,
    free: IN_ORDER,
    field: (0, 56, 3, Mitigation::Free), // ID_AA64PFR0_EL1.CSV2
};

/// Cortex-A35, A53, A55, A510 and A520, which run instructions in order.
const IN_ORDER: &[u16] = &[0xd04, 0xd03, 0xd05, 0xd46, 0xd80];

/// How a board's cores stand to a leak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mitigation {
    /// They do not have it.
    Free,
    /// Each program can hold it off for itself, by PSTATE.SSBS.
    Own,
    /// It is mitigated, by a call of firmware or by EL2 itself.
    Held,
    /// Nothing helps that Hearth knows of, or the operator has turned it off.
    Open,
}

impl Leak {
    /// How cores with this MIDR_EL1 stand to it, whose ID_AA64PFR0_EL1 and ID_AA64PFR1_EL1 are `features`. `firmware`
    /// is asked only where that matters: what SMCCC_ARCH_FEATURES has for the call, if there is firmware that can be
    /// asked.
    pub fn judge(
        &self,
        midr: u64,
        features: [u64; 2],
        firmware: impl FnOnce(u32) -> Option<i32>,
    ) -> Mitigation {
        if part_of_arm(midr).is_some_and(|part| self.free.contains(&part)) {
            return Mitigation::Free;
        }
        let (register, shift, least, standing) = self.field;
        if features[register] >> shift & 15 >= least {
            return standing;
        }
        match firmware(self.call) {
            Some(answer::SUCCESS) => Mitigation::Held,
            // Firmware says that its call is needless wherever the caller can overwrite the history itself.
            Some(answer::NOT_ON_THIS_CORE) if self.call == BRANCH_HISTORY.call => Mitigation::Open,
            Some(answer::NOT_ON_THIS_CORE | answer::NOT_REQUIRED) => Mitigation::Free,
            _ => Mitigation::Open,
        }
    }
}

/// What SMCCC_ARCH_FEATURES answers for these calls.
mod answer {
    /// There is the call, and it is needed.
    pub const SUCCESS: i32 = 0;
    /// There is the call, and this core does not need it.
    pub const NOT_ON_THIS_CORE: i32 = 1;
    /// There is no such call.
    pub const NOT_SUPPORTED: i32 = -1;
    /// There is no such call, for no core needs it. Of [`super::STORE_BYPASS`] alone.
    pub const NOT_REQUIRED: i32 = -2;
}

/// What each exit does before EL2 takes a branch whose prediction a guest may have trained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitAction {
    /// Nothing.
    Nothing,
    /// It makes this call of firmware.
    Call(u32),
    /// It overwrites the branch history, by a loop with so many turns.
    OverwriteHistory(u32),
    /// It turns EL2's MMU off and on, which invalidates the branch target buffer of a Cortex-A57 or A72 (Arm 100095,
    /// section 6.5.6), and then overwrites the history likewise.
    Invalidate(u32),
}

/// The turns of a loop that overwrite a core's branch history, by MIDR_EL1.PartNum.
const fn history_length(part: u16) -> Option<u32> {
    match part {
        CORTEX_A57 | CORTEX_A72 => Some(8),
        0xd0b..=0xd0d => Some(24), // Cortex-A76, Neoverse N1, Cortex-A77
        _ => None,
    }
}

/// How a board stands to each leak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mitigations {
    /// To [`BRANCH_TARGET`].
    pub branch_target: Mitigation,
    /// To [`STORE_BYPASS`].
    pub store_bypass: Mitigation,
    /// To [`BRANCH_HISTORY`].
    pub branch_history: Mitigation,
}

impl Mitigations {
    /// Of cores with this MIDR_EL1, ID_AA64PFR0_EL1 and ID_AA64PFR1_EL1. `firmware` is as for [`Leak::judge`].
    pub fn of(midr: u64, features: [u64; 2], mut firmware: impl FnMut(u32) -> Option<i32>) -> Self {
        let mut judge = |leak: &Leak| leak.judge(midr, features, &mut firmware);
        Self {
            branch_target: judge(&BRANCH_TARGET),
            store_bypass: judge(&STORE_BYPASS),
            branch_history: judge(&BRANCH_HISTORY),
        }
    }

    /// The call that forgets what a guest's branches have taught a core, if one helps. The younger one does what the
    /// older does, and more.
    pub fn call(&self) -> Option<u32> {
        let held = |standing, leak: Leak| (standing == Mitigation::Held).then_some(leak.call);
        held(self.branch_history, BRANCH_HISTORY).or(held(self.branch_target, BRANCH_TARGET))
    }

    /// Adds what EL2 can do about branch prediction on a core with this MIDR_EL1, where firmware leaves something open.
    pub fn with_own(self, midr: u64) -> (Self, ExitAction) {
        use Mitigation::{Free, Held, Open};
        let by_firmware = (
            self,
            self.call().map_or(ExitAction::Nothing, ExitAction::Call),
        );
        let part = part_of_arm(midr);
        let is_open = self.branch_target == Open || self.branch_history == Open;
        let Some(turns) = part.and_then(history_length).filter(|_| is_open) else {
            return by_firmware;
        };
        let (branch_target, action) = match part {
            _ if self.branch_target == Free => (Free, ExitAction::OverwriteHistory(turns)),
            Some(CORTEX_A57 | CORTEX_A72) => (Held, ExitAction::Invalidate(turns)),
            // A clean history is of no use while a guest can choose the targets.
            _ => return by_firmware,
        };
        let held = Self {
            branch_target,
            branch_history: Held,
            ..self
        };
        (held, action)
    }

    /// What remains if the board makes no call of firmware.
    pub fn turned_off(self) -> Self {
        let off = |it| match it {
            Mitigation::Held => Mitigation::Open,
            other => other,
        };
        Self {
            branch_target: off(self.branch_target),
            store_bypass: off(self.store_bypass),
            branch_history: off(self.branch_history),
        }
    }

    /// What a guest that asks SMCCC_ARCH_FEATURES for a function is told; none if it is not one of the calls.
    pub fn answer(&self, function: u32) -> Option<i32> {
        let standing = match function {
            it if it == BRANCH_TARGET.call => self.branch_target,
            it if it == BRANCH_HISTORY.call => self.branch_history,
            // While it is held it is so for all, and guests have nothing to call.
            it if it == STORE_BYPASS.call => {
                return Some(match self.store_bypass {
                    Mitigation::Free | Mitigation::Held => answer::NOT_REQUIRED,
                    Mitigation::Own | Mitigation::Open => answer::NOT_SUPPORTED,
                });
            }
            _ => return None,
        };
        Some(match standing {
            Mitigation::Free => answer::NOT_ON_THIS_CORE,
            Mitigation::Held => answer::SUCCESS,
            Mitigation::Own | Mitigation::Open => answer::NOT_SUPPORTED,
        })
    }
}

impl fmt::Display for Mitigations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |it| match it {
            Mitigation::Free => "not affected",
            Mitigation::Own => "left to each program (SSBS)",
            Mitigation::Held => "mitigated",
            Mitigation::Open => "vulnerable",
        };
        let [v2, bhb, v4] = [self.branch_target, self.branch_history, self.store_bypass].map(text);
        write!(f, "v2 {v2}, BHB {bhb}, v4 {v4}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Mitigation::{Free, Held, Open, Own};

    const A53: u64 = 0x410f_d034;
    const A72: u64 = 0x410f_d083;
    const A76: u64 = 0x414f_d0b1;
    /// A core of another maker with the number of one of Arm's.
    const OTHER: u64 = A53 & !(0xff << 24) | 0x51 << 24;
    const CSV2: u64 = 1 << 56;
    const SSBS: u64 = 1 << 4;

    fn standings(it: Mitigations) -> [Mitigation; 3] {
        [it.branch_target, it.store_bypass, it.branch_history]
    }

    #[test]
    fn each_applies_to_the_cores_that_have_it() {
        let cases = [
            (A53, [0, 0], [Free; 3]),
            (OTHER, [0, 0], [Open; 3]),
            (A72, [0, 0], [Open; 3]),
            (A72, [CSV2, 0], [Free, Open, Open]),
            (A76, [CSV2, SSBS], [Free, Own, Open]),
            (A76, [3 * CSV2, 2 * SSBS], [Free, Own, Free]),
        ];
        for (midr, features, expected) in cases {
            let found = Mitigations::of(midr, features, |_| None);
            assert_eq!(standings(found), expected, "{midr:x} {features:x?}");
            let refused = Mitigations::of(midr, features, |_| Some(-1));
            assert_eq!(refused, found);
        }
    }

    #[test]
    fn firmware_is_asked_only_where_it_matters() {
        let asked = |midr, features| {
            let mut calls = vec![];
            let ask = |call| {
                calls.push(call);
                Some(0)
            };
            (standings(Mitigations::of(midr, features, ask)), calls)
        };
        assert_eq!(asked(A53, [0, 0]), ([Free; 3], vec![]));
        let all = vec![0x8000_8000, 0x8000_7fff, 0x8000_3fff];
        assert_eq!(asked(A72, [0, 0]), ([Held; 3], all));
        let history = vec![0x8000_3fff];
        assert_eq!(asked(A76, [CSV2, SSBS]), ([Free, Own, Held], history));
    }

    #[test]
    fn the_younger_call_is_made_where_there_is_one() {
        let with = |known: &'static [u32]| {
            let ask = move |call| Some(if known.contains(&call) { 0 } else { -1 });
            Mitigations::of(A72, [0, 0], ask).call()
        };
        assert_eq!(with(&[]), None);
        assert_eq!(with(&[0x8000_7fff]), None);
        assert_eq!(with(&[0x8000_8000]), Some(0x8000_8000));
        assert_eq!(with(&[0x8000_8000, 0x8000_3fff]), Some(0x8000_3fff));
    }

    #[test]
    fn el2_does_what_firmware_leaves_open() {
        use ExitAction::{Call, Invalidate, Nothing, OverwriteHistory};
        let (none, old, new): (&[u32], &[u32], &[u32]) =
            (&[], &[0x8000_8000], &[0x8000_8000, 0x8000_3fff]);
        let cases = [
            (A72, 0, none, [Held, Open, Held], Invalidate(8)),
            (A72, 0, old, [Held, Open, Held], Invalidate(8)),
            (A72, 0, new, [Held, Open, Held], Call(0x8000_3fff)),
            (A72, CSV2, none, [Free, Open, Held], OverwriteHistory(8)),
            (A76, CSV2, none, [Free, Open, Held], OverwriteHistory(24)),
            (A76, 0, none, [Open; 3], Nothing),
            (A53, 0, none, [Free; 3], Nothing),
            (OTHER, 0, old, [Held, Open, Open], Call(0x8000_8000)),
        ];
        for (midr, pfr0, calls, expected, action) in cases {
            let firmware = |call| Some(if calls.contains(&call) { 0 } else { -1 });
            let (found, done) = Mitigations::of(midr, [pfr0, 0], firmware).with_own(midr);
            assert_eq!((standings(found), done), (expected, action), "{midr:x}");
        }
    }

    #[test]
    fn el2_overwrites_the_history_where_firmware_needs_no_call() {
        for (midr, turns) in [(A72, 8), (A76, 24)] {
            let (_, action) = Mitigations::of(midr, [CSV2, 0], |_| Some(1)).with_own(midr);
            assert_eq!(action, ExitAction::OverwriteHistory(turns));
        }
    }

    #[test]
    fn a_core_whose_loop_is_unknown_is_not_called_unaffected() {
        const A78: u64 = 0x411f_d411;
        let (board, _) = Mitigations::of(A78, [CSV2, 0], |_| Some(1)).with_own(A78);
        assert_eq!(board.branch_history, Open);
    }

    #[test]
    fn turning_mitigations_off_is_told_to_guests() {
        let off = |midr| Mitigations::of(midr, [0, 0], |_| Some(0)).turned_off();
        assert_eq!(standings(off(A72)), [Open; 3]);
        assert_eq!(off(A72).answer(BRANCH_TARGET.call), Some(-1));
        assert_eq!(standings(off(A53)), [Free; 3]);
    }

    #[test]
    fn guests_are_told_the_same() {
        let told = |answer| {
            let board = Mitigations::of(A72, [0, 0], |_| answer);
            let calls = [0x8000_8000, 0x8000_7fff, 0x8000_3fff];
            calls.map(|call| board.answer(call).unwrap())
        };
        assert_eq!(told(Some(0)), [0, -2, 0]);
        assert_eq!(told(Some(1)), [1, -2, -1]);
        assert_eq!(told(None), [-1; 3]);
        let board = Mitigations::of(A72, [0, 0], |_| Some(0));
        assert_eq!(board.answer(0x8000_0000), None);
    }
}
