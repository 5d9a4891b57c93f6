//! Brings a changed template to the sites, in waves. A wave begins only when every instance that has the template is
//! up, so the first that is not stops the rollout, and nothing has to be declared a failure.

use std::time::Duration;

use super::choice::some_of;
use super::plan::{Instance, Pass};
use crate::resources::{Intent, PlacementSpec};

const DEFAULT_SETTLE_SECONDS: u32 = 60;
/// By default a wave has this share of the instances, within the following limit.
const DEFAULT_WAVES: usize = 4;
const LARGEST_DEFAULT_WAVE: usize = 10;

impl Pass<'_> {
    /// How long an instance must have been up before the next step relies on it.
    pub(super) fn settle_time(&self) -> Duration {
        let seconds = self.workload.rollout().settle_seconds;
        Duration::from_secs(seconds.unwrap_or(DEFAULT_SETTLE_SECONDS).into())
    }

    /// True if an instance has the present template.
    pub(super) fn is_updated(&self, instance: &Instance<'_>) -> bool {
        let spec = instance.spec();
        (spec.guest.is_some() || spec.service.is_some())
            && spec.revision == self.workload.revision(instance.site)
    }

    pub(super) fn roll_out(&mut self) {
        let mut all = self.with_intent(Intent::Run);
        // The template that is meant for a guest's next site may not suit the present one.
        all.retain(|it| self.is_selected(it));
        let default_size = (all.len() / DEFAULT_WAVES).clamp(1, LARGEST_DEFAULT_WAVE);
        let size = self
            .workload
            .rollout()
            .sites_at_once
            .map_or(default_size, usize::from);
        let (updated, mut outdated): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| self.is_updated(it));
        self.pass_on_adoption(&updated);
        if outdated.is_empty() {
            return;
        }
        let progress = format!(
            "{} of {} sites have the change",
            updated.len(),
            updated.len() + outdated.len()
        );
        let settle = self.settle_time();
        let mut awaited = updated.iter().filter(|it| !it.state.is_cordoned());
        if let Some(down) = awaited.clone().find(|it| it.up_since.is_none()) {
            let reason = match down.placement.is_done() || down.placement.problem().is_some() {
                true => "RolloutStopped",
                false => "Updating",
            };
            let why = down.describe().why;
            return self.conclude(
                reason,
                format!("{progress}, and it is not up at {}: {why}", down.site),
            );
        }
        if !awaited.all(|it| {
            it.up_since
                .is_some_and(|since| self.has_passed(since + settle))
        }) {
            let seconds = settle.as_secs();
            return self.conclude(
                "Updating",
                format!("{progress}; the next follow once it has been up for {seconds} s"),
            );
        }
        let waiting = some_of(&Vec::from_iter(outdated.iter().map(|it| it.site)));
        self.conclude(
            "Updating",
            format!("{progress}; it has yet to reach {waiting}"),
        );
        outdated.retain(|it| it.state.is_reachable());
        // A correction goes first to where the change before has failed.
        outdated.sort_by_key(|it| it.placement.is_up());
        let wave: Vec<_> = outdated.iter().take(size).map(|it| it.site).collect();
        for site in &wave {
            self.send(site, self.workload.order(site, Intent::Run));
        }
        if !wave.is_empty() {
            self.announce(
                "Updating",
                false,
                format!("the change goes to {}", some_of(&wave)),
            );
        }
    }

    /// `adopt` is no part of the template, and concerns only the instances that are blocked.
    fn pass_on_adoption(&mut self, updated: &[Instance<'_>]) {
        let adopt = self.workload.adopts();
        for instance in updated {
            if instance.spec().adopt != adopt && instance.placement.problem().is_some() {
                let order = instance.order(Intent::Run);
                self.send(instance.site, PlacementSpec { adopt, ..order });
            }
        }
    }
}
