//! The one way in which a change is planned and carried out. `docs/internals/client.md` has the design.

use super::loss::Loss;
use super::planned::Planned;
use crate::cluster::pools::wait_for_uploads;
use crate::{Client, ClusterView, Code, Environment, Error, Plan, Preview, Result, Text};

/// The `Scope` of this crate's own requests.
pub(crate) struct BuiltIn;

/// Something that a caller can ask of the cluster.
///
/// `Scope` is any private type of the implementing crate. It makes the implementation private, so that `Found` can be.
#[expect(private_interfaces, reason = "other crates name a scope of their own")]
pub trait Request<Scope = BuiltIn> {
    /// What the check has found out, and the change relies on.
    type Found;
    /// The answer.
    type Output;

    /// Makes every check that is possible beforehand, and changes nothing.
    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)>;

    /// Makes the change. If that has stages between which more can come to be lost, it rechecks the request
    /// or [authorises](authorize) a stage against `approved`.
    fn run(
        &self,
        client: &mut Client,
        found: Self::Found,
        approved: &Effects,
    ) -> Result<Self::Output>;

    /// Writes into a new plan's request those findings that its execution has to keep to.
    fn pin(&mut self, _: &Client, _: &Self::Found) {}

    /// Does what is too slow or too exclusive for planning. The result is kept until the execution ends.
    fn before_execution(&self, _: &mut Client) -> Result<impl Sized + use<Self, Scope>> {
        Ok(())
    }

    /// The answer if the execution is cancelled before it has changed anything.
    fn cancelled(&self, _: &mut Client, _: Self::Found) -> Result<Self::Output> {
        Err(refusal(Code::Cancelled, "cancelled"))
    }
}

/// What a request would do.
#[derive(Default)]
pub struct Effects {
    /// The changes, in order.
    pub steps: Vec<Text>,
    /// What would be lost for good.
    pub losses: Vec<Loss>,
}

impl Effects {
    /// A single step that destroys nothing.
    pub fn step(text: impl Into<Text>) -> Self {
        Self::steps([text])
    }

    /// Steps that destroy nothing.
    pub fn steps(steps: impl IntoIterator<Item: Into<Text>>) -> Self {
        Self {
            steps: steps.into_iter().map(Into::into).collect(),
            ..Self::default()
        }
    }

    /// Sets losses that identify their subjects by themselves, as those of files, templates and backups do.
    pub fn losing(self, losses: impl IntoIterator<Item = Loss>) -> Self {
        Self {
            losses: Vec::from_iter(losses),
            ..self
        }
    }

    /// Sets the losses, whose guests, groups and services are those of `view`.
    pub fn losing_in(self, view: &ClusterView, losses: impl IntoIterator<Item = Loss>) -> Self {
        let mut effects = self.losing(losses);
        effects.losses.iter_mut().for_each(|it| it.identify(view));
        effects
    }

    /// The plan that shows these effects.
    pub fn into_plan<R>(self, request: R) -> Planned<R> {
        Planned {
            request,
            steps: self.steps,
            destroys: self.losses,
        }
    }

    /// Fails unless whoever has approved these effects has agreed to the `actual` ones.
    fn cover(&self, client: &Environment, actual: &Self) -> Result<()> {
        authorize(client, &self.losses, &actual.losses)?;
        match actual
            .losses
            .iter()
            .find(|it| it.has_other_subject(&self.losses))
        {
            Some(loss) => Err(stale_plan(format!(
                "{} may have been replaced",
                loss.subject
            ))),
            None => Ok(()),
        }
    }
}

/// Checks a request, and returns its plan.
pub fn plan<S, R: Request<S>>(client: &mut Client, mut request: R) -> Result<Planned<R>> {
    let (effects, found) = request.check(client)?;
    request.pin(client, &found);
    Ok(effects.into_plan(request))
}

/// Checks a plan's request again, and runs it if the plan covers all that would now be lost.
pub fn execute<S, R: Request<S>>(client: &mut Client, plan: Planned<R>) -> Result<R::Output> {
    execute_with(client, plan, |error| error)
}

/// The same for a plan that is known to have passed the check, since callers cannot build it. Its subject did exist.
pub(crate) fn execute_checked<R: Request>(
    client: &mut Client,
    plan: Planned<R>,
) -> Result<R::Output> {
    execute_with(client, plan, |error| match error.code {
        Code::NotFound => stale_plan(error),
        _ => error,
    })
}

fn execute_with<S, R: Request<S>>(
    client: &mut Client,
    plan: Planned<R>,
    explain: fn(Error) -> Error,
) -> Result<R::Output> {
    let (request, approved) = (
        plan.request,
        Effects::steps(plan.steps).losing(plan.destroys),
    );
    let _held = request.before_execution(client)?;
    let (actual, found) = request.check(client).map_err(explain)?;
    if client.is_cancelled() {
        return request.cancelled(client, found);
    }
    approved.cover(client, &actual)?;
    let output = request.run(client, found, &approved)?;
    wait_for_uploads(client).map(|()| output)
}

/// Repeats the check in the middle of an execution.
pub(crate) fn recheck<R: Request>(
    client: &mut Client,
    request: &R,
    approved: &Effects,
) -> Result<R::Found> {
    let (actual, found) = request.check(client)?;
    approved.cover(client, &actual).map(|()| found)
}

/// Makes `Planned<Self>` a [`Plan`]. Another crate could not implement that trait for it directly.
pub trait Executable: Sized {
    /// The answer of the execution.
    type Output;

    /// See [`Plan::preview`].
    fn preview(plan: &Planned<Self>) -> Preview {
        plan.to_preview()
    }

    /// See [`Plan::execute`].
    fn execute(plan: Planned<Self>, client: &mut Client) -> Result<Self::Output>;
}

impl<R: Executable> Plan for Planned<R> {
    type Output = R::Output;

    fn preview(&self) -> Preview {
        R::preview(self)
    }

    fn execute(self, client: &mut Client) -> Result<R::Output> {
        R::execute(self, client)
    }
}

/// Implements [`Plan`] for `Planned<REQUEST>`, or for a struct whose only field is a `Planned`.
#[macro_export]
macro_rules! impl_plan {
    (Planned<$request:ty> => $output:ty) => {
        impl $crate::executor::Executable for $request {
            type Output = $output;

            fn execute(
                plan: $crate::Planned<Self>,
                client: &mut $crate::Client,
            ) -> $crate::Result<$output> {
                $crate::executor::execute(client, plan)
            }
        }
    };
    ($plan:ident => $output:ty) => {
        impl $crate::Plan for $plan {
            type Output = $output;

            fn preview(&self) -> $crate::Preview {
                self.0.to_preview()
            }

            fn execute(self, client: &mut $crate::Client) -> $crate::Result<$output> {
                $crate::plan::executor::execute_checked(client, self.0)
            }
        }
    };
}
pub(crate) use impl_plan;

/// Fails if the execution has been cancelled, or the `planned` losses do not cover all `actual` ones.
pub fn authorize(client: &Environment, planned: &[Loss], actual: &[Loss]) -> Result<()> {
    refuse_if_cancelled(client)?;
    match actual
        .iter()
        .find(|loss| !planned.iter().any(|it| it.covers(loss)))
    {
        Some(loss) => Err(stale_plan(loss)),
        None => Ok(()),
    }
}

/// Fails if the execution has been cancelled. Only for one that has changed nothing yet.
pub(crate) fn refuse_if_cancelled(client: &Environment) -> Result<()> {
    match client.is_cancelled() {
        true => Err(refusal(Code::Cancelled, "cancelled")),
        false => Ok(()),
    }
}

/// The error for a plan that did not announce `effect`.
pub(crate) fn stale_plan(effect: impl Into<Text>) -> Error {
    let effect = effect.into();
    Code::StalePlan.error(text!(
        "the plan is out of date, and does not cover this: {effect}. Repeat the \
         command for a new plan"
    ))
}

/// The error for a request that is refused before anything has changed.
pub fn refusal(code: Code, why: impl Into<Text>) -> Error {
    code.error(why.into() + ". Nothing was changed")
}
