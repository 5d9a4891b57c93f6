//! Makes it impossible to refuse a configuration without saying why.
//!
//! Readers collect all mistakes in one list and go on. One that cannot produce its value returns [`Reported`], which
//! only this module can create, and only for a list that has a mistake in it.

use hearth_common::source::Problem;

/// Proof that a mistake has been reported.
#[derive(Clone, Copy, Debug)]
pub struct Reported(());

/// A value, unless a reported mistake has prevented it.
pub type Checked<T> = Result<T, Reported>;

/// Adds a mistake to the list.
pub fn report(problems: &mut Vec<Problem>, problem: Problem) -> Reported {
    problems.push(problem);
    Reported(())
}

/// The proof for a mistake that is in the list already.
pub fn find(problems: &[Problem], is_meant: impl Fn(&Problem) -> bool) -> Option<Reported> {
    problems.iter().any(is_meant).then_some(Reported(()))
}

/// What was read, or else the mistakes, of which there is at least one.
pub fn conclude<T>(read: Checked<T>, problems: Vec<Problem>) -> Result<T, Vec<Problem>> {
    read.ok().filter(|_| problems.is_empty()).ok_or(problems)
}
