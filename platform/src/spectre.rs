//! What firmware does against leaks by speculation (Arm DEN 0028, section 7).

use smccc::{Smc, arch, psci};

use crate::tree::{Conduit, Psci, PsciVersion};

/// Firmware that has calls of this kind.
#[derive(Clone, Copy, Debug)]
pub struct Firmware(());

impl Firmware {
    /// The board's, if it has them: they came with SMCCC 1.1, which only PSCI 1.0 can tell of. By SMC alone, since an
    /// HVC of EL2 ends in EL2.
    pub fn find(firmware: Option<Psci>) -> Option<Self> {
        let psci = firmware?;
        let can_tell = psci.conduit == Conduit::Smc && psci.version != PsciVersion::V0_1;
        if !can_tell || psci::psci_features::<Smc>(arch::SMCCC_VERSION).is_err() {
            return None;
        }
        let version = arch::version::<Smc>().ok()?;
        (version >= arch::Version { major: 1, minor: 1 }).then_some(Self(()))
    }

    /// What SMCCC_ARCH_FEATURES answers for a function.
    pub fn feature(self, function: u32) -> i32 {
        match arch::features::<Smc>(function) {
            Ok(answer) => answer as i32,
            Err(error) => error.into(),
        }
    }
}

/// Has loads of this core wait for stores before them, for good.
pub fn hold_store_bypass() {
    // It answers nothing (DEN 0028, section 7.6).
    let _ = arch::arch_workaround_2::<Smc>(true);
}
