//! What the checker of `tests/silicon` finds in all workloads, and whether it catches its controls.

use system::silicon::{CONTROLS, RULES, WORKLOADS};

use crate::measure::{Measured, add_details};

/// Counts `violations` and `controls_caught`.
///
/// # Panics
/// If a board does not do what it should.
pub fn all() -> Measured {
    let findings = WORKLOADS.map(|workload| {
        let findings = workload.check();
        eprintln!("{}:\n{}", workload.name, findings.text);
        findings
    });
    let violations: u64 = findings.iter().map(|it| it.violations()).sum();
    // A rule counts only if all of its controls are caught.
    let is_caught = |rule: &&str| {
        let mut controls = CONTROLS.iter().filter(|it| it.rule == *rule).peekable();
        controls.peek().is_some()
            && controls.all(|it| it.run().inspect_err(|report| eprintln!("{report}")).is_ok())
    };
    let caught = RULES.into_iter().filter(is_caught).count();
    let mut measured = Measured::from(vec![
        ("violations", violations as f64),
        ("controls_caught", caught as f64),
    ]);
    let checked = |rule| findings.iter().map(|it| it.of(rule).checked).sum::<u64>();
    add_details(
        &mut measured,
        "checked",
        &RULES.map(|rule| (rule, checked(rule) as f64)),
    );
    measured
}
