//! Boards under the QEMU plugin of `tests/silicon`, which checks caches, TLBs and instructions: see
//! `docs/internals/silicon-checker.md`.

mod workloads;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::paths;

pub use workloads::*;

/// The rules, in order, as reports name them.
pub const RULES: [&str; 5] = ["uncached", "dma", "code", "stage2", "instructions"];

/// Something that boards do under the checker.
#[derive(Clone, Copy)]
pub struct Workload {
    /// Its name.
    pub name: &'static str,
    /// The rules to which it must give something to check.
    rules: &'static [&'static str],
    run: fn(&Run),
}

impl Workload {
    /// Runs it under all rules.
    ///
    /// # Panics
    /// If a board fails, or one of the workload's rules has checked nothing.
    pub fn check(&self) -> Findings {
        let findings = self.run_as(self.name, None);
        for rule in self.rules {
            assert!(
                findings.of(rule).checked > 0,
                "{} gives the rule {rule} nothing to check",
                self.name
            );
        }
        findings
    }

    fn run_as(&self, name: &str, control: Option<&'static str>) -> Findings {
        let name = format!("silicon_{name}");
        let reports = paths::results().join(&name).with_extension("reports");
        // An earlier run has left its reports.
        let _ = fs::remove_dir_all(&reports);
        fs::create_dir(&reports).expect("a folder");
        let run = Run {
            name,
            reports,
            control,
        };
        (self.run)(&run);
        run.findings()
    }
}

/// A run in which the checker ignores something that the image does right, so that a rule must report it.
pub struct Control {
    /// The rule.
    pub rule: &'static str,
    /// The plugin's argument.
    argument: &'static str,
    workload: Workload,
    /// A part of the symbolised report, which shows that the right thing was found.
    evidence: &'static [&'static str],
}

/// The controls. Rule 2 has one for each direction of each device.
pub const CONTROLS: [Control; 12] = {
    const NOT_CLEANED: &[&str] = &["not cleaned before the doorbell", "platform/src/"];
    const NOT_INVALIDATED: &[&str] = &["not invalidated before it is accessed", "platform/src/"];
    const fn control(
        rule: &'static str,
        argument: &'static str,
        workload: Workload,
        evidence: &'static [&'static str],
    ) -> Control {
        Control {
            rule,
            argument,
            workload,
            evidence,
        }
    }
    [
        control(
            "uncached",
            "ignore=dc-civac",
            LIFECYCLE,
            &["accessed at guest ", "el2-hyp/src/"],
        ),
        control("dma", "ignore=dc-cvac", SD_POOL, NOT_CLEANED),
        control("dma", "ignore=dc-ivac", SD_POOL, NOT_INVALIDATED),
        control("dma", "ignore=dc-cvac", USB_POOL, NOT_CLEANED),
        control("dma", "ignore=dc-ivac", USB_POOL, NOT_INVALIDATED),
        control("dma", "ignore=dc-cvac", GENET, NOT_CLEANED),
        control("dma", "ignore=dc-ivac", GENET, NOT_INVALIDATED),
        control("dma", "ignore=dc-cvac", RASPI4B, NOT_CLEANED),
        control("dma", "ignore=dc-ivac", RASPI4B, NOT_INVALIDATED),
        control(
            "code",
            "ignore=ic-ialluis",
            LIFECYCLE,
            &["stale in an instruction cache", "run at guest "],
        ),
        control(
            "stage2",
            "ignore=tlbi-ipas2e1is",
            LIFECYCLE,
            &["made before", "not invalidated", "stage2/dirty.rs"],
        ),
        control(
            "instructions",
            "lacks=crc32",
            LIFECYCLE,
            &["CRC-32", "checksum"],
        ),
    ]
};

impl Control {
    /// Its name, which is unique.
    pub fn name(&self) -> String {
        format!(
            "{}_{}",
            self.workload.name,
            self.argument.replace(['=', '-'], "_")
        )
    }

    /// Runs it, and returns the number of violations that its rule reports.
    ///
    /// # Errors
    /// The report, if that lacks what the control should provoke.
    ///
    /// # Panics
    /// If a board fails.
    pub fn run(&self) -> Result<u64, String> {
        let findings = self.workload.run_as(&self.name(), Some(self.argument));
        let violations = findings.of(self.rule).violations;
        let described = findings.described_by(self.rule);
        match violations > 0 && self.evidence.iter().all(|it| described.contains(it)) {
            true => Ok(violations),
            false => Err(format!("{} is not caught:\n{}", self.name(), findings.text)),
        }
    }
}

/// What one rule has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Accesses that it checked.
    pub checked: u64,
    /// Those that break it.
    pub violations: u64,
}

/// The reports of a run's boards.
#[derive(Debug)]
pub struct Findings {
    /// Their text, with functions, files and lines.
    pub text: String,
}

impl Findings {
    /// A rule's sums over all boards.
    ///
    /// # Panics
    /// If a report is malformed.
    pub fn of(&self, rule: &str) -> Tally {
        let head = format!("rule {rule}: ");
        let mut tally = Tally::default();
        for line in self.text.lines().filter_map(|it| it.strip_prefix(&head)) {
            let mut numbers = line.split(' ').filter_map(|it| it.parse::<u64>().ok());
            let mut next = || numbers.next().expect("two numbers for each rule");
            tally.checked += next();
            tally.violations += next();
        }
        tally
    }

    /// The lines in which one rule describes its violations.
    fn described_by(&self, rule: &str) -> String {
        let text = format!("\n{}", self.text);
        let sections = text.split("\nrule ");
        sections.filter(|it| it.starts_with(rule)).collect()
    }

    /// The violations of all rules.
    pub fn violations(&self) -> u64 {
        RULES.iter().map(|rule| self.of(rule).violations).sum()
    }
}

/// One run of a workload.
struct Run {
    name: String,
    reports: PathBuf,
    control: Option<&'static str>,
}

impl Run {
    /// QEMU's arguments for the plugin. `device` names one whose DMA is not coherent, with its registers' address.
    fn arguments(&self, device: Option<(&str, u64)>) -> Vec<String> {
        let (plugin, reports) = (paths::silicon_checker(), self.reports.display());
        let mut words = vec![plugin.display().to_string(), format!("reports={reports}")];
        words.extend(device.map(|(kind, base)| format!("{kind}={base:#x}")));
        words.extend(self.control.map(String::from));
        let escaped: Vec<_> = words.iter().map(|it| it.replace(',', ",,")).collect();
        vec!["-plugin".into(), escaped.join(",")]
    }

    fn findings(&self) -> Findings {
        let files = fs::read_dir(&self.reports).expect("the reports' folder");
        let files = files.map(|it| it.expect("a report").path());
        let reports = files.filter(|it| it.extension().is_some_and(|it| it == "report"));
        let mut text: String = reports
            .map(|it| fs::read_to_string(it).expect("a report"))
            .collect();
        assert!(!text.is_empty(), "{} has left no report", self.name);
        let all = self.reports.with_extension("txt");
        fs::write(&all, &text).expect("the reports written");
        if text.contains("image+") {
            let mut tool = Command::new(paths::tool());
            let output = tool
                .arg("symbolize")
                .arg(paths::image_elf())
                .arg(&all)
                .output();
            let output = output.expect("hearth symbolize started");
            assert!(output.status.success(), "{output:?}");
            text = String::from_utf8_lossy(&output.stdout).into_owned();
            fs::write(&all, &text).expect("the reports written");
        }
        Findings { text }
    }
}
