//! Rule 5: EL2 uses only instructions that the Cortex-A72 of a Raspberry Pi 4 has.
//!
//! That is Armv8.0 with CRC-32. QEMU's Cortex-A72 also has the cryptographic extension and, on a board with a GICv3,
//! its system registers. It refuses all later extensions by itself; the common ones are listed to get a clear report.

use crate::report::{Place, Report, Rule, Violation};

/// An optional part of the instruction set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    name: &'static str,
    fault: &'static str,
    is_on_pi4: bool,
    /// Masks, each with the value that an instruction of this feature has under it (Arm ARM DDI 0487, C4.1).
    encodings: &'static [(u32, u32)],
}

const fn lacking(
    name: &'static str,
    fault: &'static str,
    encodings: &'static [(u32, u32)],
) -> Feature {
    Feature {
        name,
        fault,
        is_on_pi4: false,
        encodings,
    }
}

#[rustfmt::skip]
const FEATURES: [Feature; 8] = [
    Feature { is_on_pi4: true, ..lacking("crc32", "EL2 uses CRC-32 instructions", &[(0x7fe0_e000, 0x1ac0_4000)]) },
    lacking("aes", "EL2 uses AES or a 64-bit PMULL", &[(0xffff_cc00, 0x4e28_4800), (0xbfe0_fc00, 0x0ee0_e000)]),
    lacking("sha", "EL2 uses SHA instructions", &[
        (0xffe0_8c00, 0x5e00_0000), (0xffff_cc00, 0x5e28_0800), (0xff00_0000, 0xce00_0000),
    ]),
    // ICC_PMR_EL1, and CRn 12 with CRm 8 to 15.
    lacking("gicv3", "EL2 uses the system registers of a GICv3", &[
        (0xffdf_ffe0, 0xd518_4600), (0xffd8_f800, 0xd518_c800),
    ]),
    // Memory operations with LDAPR, CAS, and CASP.
    lacking("lse", "EL2 uses the atomics of Armv8.1", &[
        (0x3f20_0c00, 0x3820_0000), (0x3fa0_7c00, 0x08a0_7c00), (0xbfa0_7c00, 0x0820_7c00),
    ]),
    lacking("vhe", "EL2 uses the register aliases of VHE", &[(0xffdf_0000, 0xd51d_0000)]),
    // Those in the hint space do nothing on an older core.
    lacking("pauth", "EL2 uses pointer authentication", &[(0xffff_0000, 0xdac1_0000), (0xfe1f_f800, 0xd61f_0800)]),
    lacking("sve", "EL2 uses SVE", &[(0x1e00_0000, 0x0400_0000)]),
];

impl Feature {
    /// The feature of that name.
    pub fn named(name: &str) -> Option<Self> {
        FEATURES.into_iter().find(|it| it.name == name)
    }

    fn of(word: u32) -> Option<Self> {
        let matches = |&(mask, value): &(u32, u32)| word & mask == value;
        FEATURES
            .into_iter()
            .find(|it| it.encodings.iter().any(matches))
    }
}

/// Checks an instruction of EL2's. `link` is where the link register points, and `lacking` has further features that
/// count as missing.
pub fn check(word: u32, place: Place, link: Place, lacking: &[Feature], report: &mut Report) {
    report.count(Rule::Instructions);
    if let Some(feature) = Feature::of(word).filter(|it| !it.is_on_pi4 || lacking.contains(it)) {
        report.add(Violation {
            rule: Rule::Instructions,
            fault: feature.fault,
            subject: word.into(),
            places: [("last call", link), ("executed", place)],
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_from_an_assembler_have_their_features() {
        let words = [
            (0x9ac2_5c20, "crc32cx w0, w1, x2", "crc32"),
            (0x1ac2_4020, "crc32b w0, w1, w2", "crc32"),
            (0x9ac2_0820, "udiv x0, x1, x2", ""),
            (0x4e28_4820, "aese v0.16b, v1.16b", "aes"),
            (0x4e28_7820, "aesimc v0.16b, v1.16b", "aes"),
            (0x4ee2_e020, "pmull2 v0.1q, v1.2d, v2.2d", "aes"),
            (0x0e22_e020, "pmull v0.8h, v1.8b, v2.8b", ""),
            (0x5e02_4020, "sha256h q0, q1, v2.4s", "sha"),
            (0x5e28_0820, "sha1h s0, s1", "sha"),
            (0xce02_0c20, "eor3 v0.16b, v1.16b, v2.16b, v3.16b", "sha"),
            (0x5e0c_0420, "mov s0, v1.s[1]", ""),
            (0xd538_cc00, "mrs x0, icc_iar1_el1", "gicv3"),
            (0xd518_4600, "msr icc_pmr_el1, x0", "gicv3"),
            (0xd51c_cc00, "msr ich_lr0_el2, x0", "gicv3"),
            (0xd51c_c000, "msr vbar_el2, x0", ""),
            (0xd538_c100, "mrs x0, isr_el1", ""),
            (0xf8e0_0041, "ldaddal x0, x1, [x2]", "lse"),
            (0x88e0_fc41, "casal w0, w1, [x2]", "lse"),
            (0x4820_7c82, "casp x0, x1, x2, x3, [x4]", "lse"),
            (0xf8bf_c020, "ldapr x0, [x1]", "lse"),
            (0xc85f_fc20, "ldaxr x0, [x1]", ""),
            (0xc89f_fc20, "stlr x0, [x1]", ""),
            (0xc87f_0440, "ldxp x0, x1, [x2]", ""),
            (0xf862_6820, "ldr x0, [x1, x2]", ""),
            (0xd53d_1000, "mrs x0, sctlr_el12", "vhe"),
            (0xd65f_0bff, "retaa", "pauth"),
            (0xdac1_0020, "pacia x0, x1", "pauth"),
            (0xd503_233f, "paciasp", ""),
            (0xd65f_03c0, "ret", ""),
            (0x2518_e3e0, "ptrue p0.b", "sve"),
        ];
        for (word, text, feature) in words {
            assert_eq!(
                Feature::of(word).map_or("", |it| it.name),
                feature,
                "{text}"
            );
        }
    }

    #[test]
    fn crc32_is_allowed_unless_a_control_takes_it_away() {
        let crc32 = Feature::named("crc32").unwrap();
        for (lacking, violations) in [(&[][..], 0), (&[crc32], 1)] {
            let mut report = Report::default();
            check(
                0x9ac2_5c20,
                Place::image(4),
                Place::image(8),
                lacking,
                &mut report,
            );
            assert_eq!(report.faults().len(), violations);
        }
    }
}
