//! Runs the client library's plans from the command line.

use hearth_client::{Cancellable, Client, Plan, Preview, Result, Wait};
use serde::Serialize;

use super::confirm::{Prompt, confirmed};
use super::output::Output;
use crate::render::Render;

const UNCHANGED: &str = "nothing was changed";

/// Executes a plan, with Ctrl-C cancelling it.
pub fn run_plan<P: Plan>(client: &mut Client, plan: P) -> Result<P::Output> {
    super::waiting::execute(client, plan, Wait::Unlimited)
}

/// Shows what a plan destroys and asks `question`, unless it destroys nothing. Returns true to go ahead.
pub fn accepts_losses(plan: &impl Plan, question: &'static str, yes: bool) -> Result<bool> {
    let Preview { steps, destroys } = plan.preview();
    let prompt = Prompt {
        question,
        unattended: "--yes carries it out",
    };
    Ok(destroys.is_empty() || confirmed(&[steps, destroys].concat(), prompt, yes)?)
}

/// Executes a plan if the user [accepts its losses](accepts_losses), and passes its answer to `output`.
pub fn confirm_and_run<P: Plan>(
    client: &mut Client,
    plan: P,
    question: &'static str,
    yes: bool,
    output: impl FnOnce(&P::Output) -> Output,
) -> Result<Output> {
    match accepts_losses(&plan, question, yes)? {
        true => Ok(output(&run_plan(client, plan)?)),
        false => Ok(declined()),
    }
}

/// The output of a command whose plan the user has declined.
pub fn declined() -> Output {
    Output::message(UNCHANGED)
}

/// The output of a dry run whose plan was shown on standard error. Its JSON has the plan too.
pub fn dry_run(plan: Preview) -> Output {
    #[derive(Serialize)]
    struct DryRun {
        done: &'static str,
        #[serde(flatten)]
        plan: Preview,
    }
    let done = UNCHANGED;
    Output::worded(done.to_owned(), &DryRun { done, plan })
}

/// The output of an operation that ends with exit code 1 when it is cancelled.
pub fn unless_cancelled<T: Render + Serialize>(answer: Cancellable<T>) -> Output {
    match answer {
        Cancellable::Complete(answer) => Output::of(&answer),
        Cancellable::Cancelled(done) => Output::done(&done),
    }
}
