//! The ACPI tables, as ACPICA's compiler understands them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use super::{GUEST, c_string, files, little_endian};
use crate::tables::Description;
use crate::vgic::Version;

fn sum(bytes: &[u8]) -> u8 {
    bytes.iter().fold(0, |sum, byte| sum.wrapping_add(*byte))
}

/// Runs the loader script, and returns the tables that the root pointer leads to, by signature.
fn load(guest: &Description<'_>) -> BTreeMap<String, Vec<u8>> {
    let files = files(guest);
    // No file lands at address 0, where a missing relocation would go unnoticed.
    let (mut ram, mut bases) = (vec![0; 0x1234], BTreeMap::new());
    for command in files["etc/table-loader"].chunks(128) {
        let word = |at: usize| little_endian(&command[at..at + 4]);
        let name = c_string(&command[4..]);
        match word(0) {
            1 => {
                ram.resize(ram.len().next_multiple_of(word(60)), 0);
                bases.insert(name.clone(), ram.len());
                ram.extend(&files[&name]);
            }
            2 => {
                let pointer = &mut ram[bases[&name] + word(116)..][..command[120].into()];
                let address = little_endian(pointer) + bases[&c_string(&command[60..])];
                pointer.copy_from_slice(&address.to_le_bytes());
            }
            3 => {
                let file = &mut ram[bases[&name]..];
                file[word(60)] = sum(&file[word(64)..][..word(68)]).wrapping_neg();
            }
            other => panic!("command {other}"),
        }
    }
    let follow = |pointer: &[u8]| {
        let rest = &ram[little_endian(pointer)..];
        let table = &rest[..little_endian(&rest[4..8])];
        assert_eq!(sum(table), 0);
        (
            String::from_utf8(table[..4].to_vec()).unwrap(),
            table.to_vec(),
        )
    };
    let rsdp = &ram[bases["etc/acpi/rsdp"]..];
    assert_eq!((sum(&rsdp[..20]), sum(&rsdp[..36])), (0, 0));
    let xsdt = follow(&rsdp[24..32]);
    let mut tables: BTreeMap<_, _> = xsdt.1[36..].chunks(8).map(follow).collect();
    let dsdt = follow(&tables["FACP"][140..148]);
    tables.extend([xsdt, dsdt]);
    tables
}

fn run(folder: &Path, program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program)
        .args(arguments)
        .current_dir(folder)
        .output();
    let output = output.expect("acpica-tools should be installed: run scripts/setup");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");
    text
}

/// Debian 13's iasl knows only the newest SPCR and GICC, and calls a table that ends with an older one truncated. If
/// that follows the last field of our revision, this returns the source before it, which cannot be recompiled.
fn without_later_fields(source: &str) -> Option<&str> {
    let (fields, _) = source.split_once("/**** ACPI table terminates")?;
    let last = fields.lines().last()?;
    (last.contains("Uart Clock Freq") || last.contains("SPE Overflow Interrupt")).then_some(fields)
}

/// Disassembles and recompiles each table. Returns all sources, without `//` comments and with single spaces.
fn recompile(guest: &Description<'_>) -> String {
    let folder = tempfile::tempdir().unwrap();
    let (folder, mut sources) = (folder.path(), String::new());
    for table in load(guest).values() {
        fs::write(folder.join("table.dat"), table).unwrap();
        let messages = run(folder, "iasl", &["-d", "table.dat"]);
        let source = fs::read_to_string(folder.join("table.dsl")).unwrap();
        let older_revision = without_later_fields(&source);
        let source = older_revision.unwrap_or(&source);
        for complaint in ["Warning", "Error", "Incorrect", "Invalid", "****"] {
            assert!(
                !messages.contains(complaint) && !source.contains(complaint),
                "{messages}{source}"
            );
        }
        if older_revision.is_none() {
            let messages = run(folder, "iasl", &["table.dsl"]);
            assert!(messages.contains(" 0 Errors, 0 Warnings"), "{messages}");
        }
        sources += source;
    }
    let code = sources.lines().filter_map(|line| line.split("//").next());
    code.flat_map(str::split_whitespace)
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn iasl_takes_every_variant_without_a_warning() {
    for (gic, vcpus, has_pci) in [
        (Version::V2, 1, false),
        (Version::V2, 8, true),
        (Version::V3, 8, false),
        (Version::V3, 1, true),
    ] {
        let mut guest = Description {
            gic,
            vcpus,
            ..GUEST
        };
        guest.profile.has_pci = has_pci;
        let source = recompile(&guest);
        for (text, count) in [
            ("Must use HVC for PSCI : 1", 1),
            ("Hardware Reduced (V5) : 1", 1),
            ("\"ACPI0007\"", vcpus),
            ("Processor Enabled : 1", vcpus),
            ("ARM MPIDR : 0000000000000007", vcpus / 8),
            (
                "Base Address : 0000000008010000",
                vcpus * u8::from(gic == Version::V2),
            ),
            (
                "Base Address : 00000000080A0000",
                (gic == Version::V3).into(),
            ),
            ("Virtual Timer Interrupt : 0000001B", 1),
            ("Control Frame Address : 0000000009051000", 1),
            ("Timer Interrupt : 00000022", 1),
            ("Address : 0000000009000000", 1),
            ("Interrupt : 00000021", 1),
            ("Base Address : 000000003F000000", has_pci.into()),
            ("{ 0x000AFFFF, Zero, Zero, 0x32 }", has_pci.into()),
            ("33db4d5b-1ff7-401c-9657-7441c03dd766", has_pci.into()),
            ("ReadWrite, 0x0A000400, 0x00000200,", (!has_pci).into()),
            ("If ((Arg0 == 0x25)) { Notify (\\_SB.PWRB, 0x80)", 1),
            ("If ((Arg0 == 0x23)) { Notify (\\_SB.VGEN, 0x80)", 1),
        ] {
            assert_eq!(
                source.matches(text).count(),
                usize::from(count),
                "{text} in {source}"
            );
        }
    }
}

#[test]
fn iasl_takes_an_empty_pci_bus() {
    assert!(
        !recompile(&Description {
            devices: &[],
            boot_order: &[],
            ..GUEST
        })
        .contains("_PRT")
    );
}
