//! Decides what a site does next about one placement. Nothing is remembered between two calls, so an operator that was
//! killed continues from what the cluster and the placement say.

use std::fmt;

use hearth_client::ids::{GuestState, ManagerId};
use hearth_client::managed::{
    BackupReference, GuestTemplate, ObservedGuest, PlacementStage, ServiceTemplate, SitePlacement,
    SiteReport, Subject, VolumeCopies,
};

use crate::resources::{Intent, Placement};

/// What is to be done about a placement.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// It is carried out, or the cluster is at work.
    Nothing,
    /// The site has had a later order.
    Superseded,
    /// Somebody has to act first, for this reason.
    Blocked(String),
    /// The next step.
    Do(Box<Task>),
}

/// One step of an order.
#[derive(Clone, Debug, PartialEq)]
pub struct Task {
    /// The guest or service.
    pub subject: Subject,
    /// The order, which is recorded first. The step is refused if the site has had a later one.
    pub order: SitePlacement,
    /// The guest's move count, which is recorded with the order; 0 leaves it as it is.
    pub moves: u32,
    /// What is done then.
    pub action: Action,
    /// True if the order is carried out once this step has succeeded.
    pub completes: bool,
}

/// What a step does.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Nothing but recording the order.
    Record,
    /// Takes over a guest that was made at the site.
    Adopt,
    /// Creates or changes the guest.
    Apply {
        /// Its definition.
        template: Box<GuestTemplate>,
        /// The volumes that it has had, which must not be created again.
        had_volumes: Vec<VolumeCopies>,
        /// Whether it is started afterwards.
        start: bool,
    },
    /// Starts the guest as it is.
    Start,
    /// Begins the guest's shutdown, which may take so many seconds.
    ShutDown(Option<u16>),
    /// Backs the guest up.
    BackUp,
    /// Checks that the guest could be created from this template, after a restore of this backup if there is one.
    Check(Box<GuestTemplate>, Option<BackupReference>),
    /// Creates the stopped guest from a backup.
    Restore(BackupReference),
    /// Creates or changes the service, and takes it over if that is `true`.
    ApplyService(ServiceTemplate, bool),
    /// Deletes the stopped guest or the service, and then these volumes.
    Remove {
        /// The volumes.
        volumes: Vec<VolumeCopies>,
        /// Whether those with snapshots stay.
        keep_snapshots: bool,
    },
    /// Leaves the guest or service as it is, and no longer manages it.
    Release,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Record => "recording the order",
            Self::Adopt => "adopting it",
            Self::Apply { .. } | Self::ApplyService(..) => "applying its template",
            Self::Start => "starting it",
            Self::ShutDown(_) => "shutting it down",
            Self::BackUp => "backing it up",
            Self::Check(..) => "checking that it can come here",
            Self::Restore(_) => "restoring it",
            Self::Remove { .. } => "removing it",
            Self::Release => "releasing it",
        })
    }
}

/// Decides the next step for a placement, whose status is the newest that the operator has.
pub fn reconcile(placement: &Placement, site: &SiteReport) -> Decision {
    let (spec, subject) = (&placement.spec, placement.subject());
    let recorded = site.placements.get(subject.key());
    let stage = match spec.intent {
        Intent::Observe if recorded.is_some_and(|it| it.generation > spec.generation) => {
            return Decision::Superseded;
        }
        Intent::Observe => return Decision::Nothing,
        Intent::Run | Intent::BackUp => PlacementStage::Active,
        Intent::HandOver | Intent::Expect | Intent::Receive => PlacementStage::Held,
        Intent::Remove => match recorded.map(|it| (it.generation, it.stage)) {
            Some((generation, stage @ PlacementStage::Departed))
                if generation == spec.generation =>
            {
                stage
            }
            _ => PlacementStage::Leaving,
        },
    };
    let order = SitePlacement {
        key: subject.key(),
        generation: spec.generation,
        revision: spec.revision,
        stage,
    };
    let is_completed = placement.status.completed == spec.generation;
    if spec.intent == Intent::Remove && is_completed && recorded.is_none() {
        return Decision::Nothing;
    }
    if !site.placements.admits(&order) {
        return Decision::Superseded;
    }
    let is_recorded = recorded == Some(&order);
    let context = Context {
        placement,
        site,
        order,
        is_recorded,
        is_completed: is_completed && is_recorded,
    };
    match &subject {
        _ if stage == PlacementStage::Departed => context.finish(Action::Record),
        Subject::Guest(name) => context.guest(name),
        Subject::Service(name) => context.service(name),
    }
}

/// An order that the site admits.
struct Context<'a> {
    placement: &'a Placement,
    site: &'a SiteReport,
    order: SitePlacement,
    /// True if the report was taken after the order was recorded.
    is_recorded: bool,
    is_completed: bool,
}

impl Context<'_> {
    fn task(&self, action: Action, completes: bool) -> Decision {
        // Until the guest may run here, the volumes under its name can still be those of an earlier stay.
        let is_counted = self.order.stage == PlacementStage::Active || self.removes_moved_copy();
        Decision::Do(Box::new(Task {
            subject: self.placement.subject(),
            order: self.order,
            moves: self
                .placement
                .spec
                .moves
                .filter(|_| is_counted)
                .unwrap_or(0),
            action,
            completes,
        }))
    }

    /// True if the order removes a copy that a move has left here. Its volumes may stay, and then need their count.
    fn removes_moved_copy(&self) -> bool {
        let removal = self.placement.spec.removal.as_ref();
        let guest = self.site.guests.get(self.placement.subject().name());
        removal.is_some_and(|it| it.left_by_move)
            && guest.is_some_and(|it| it.manager == ManagerId::Kubernetes)
    }

    /// A step after which the order is looked at again.
    fn step(&self, action: Action) -> Decision {
        self.task(action, false)
    }

    /// The order's last step, unless that is done.
    fn finish(&self, action: Action) -> Decision {
        match self.is_completed {
            true => Decision::Nothing,
            false => self.task(action, true),
        }
    }

    fn apply(&self, template: &GuestTemplate, start: bool) -> Action {
        Action::Apply {
            template: Box::new(template.clone()),
            had_volumes: self.placement.status.volumes().to_vec(),
            start,
        }
    }

    fn shut_down(&self, guest: &ObservedGuest) -> Decision {
        let template = self.placement.spec.guest.as_ref();
        match guest.is_stopping && self.is_recorded {
            true => Decision::Nothing,
            false => self.step(Action::ShutDown(
                template.and_then(|it| it.shutdown_seconds),
            )),
        }
    }

    fn guest(&self, name: &str) -> Decision {
        let (spec, guest) = (&self.placement.spec, self.site.guests.get(name));
        if let Some(foreign) = guest.filter(|it| it.manager != ManagerId::Kubernetes) {
            return self.foreign_guest(name, foreign.manager);
        }
        let is_stopped = |it: &ObservedGuest| it.report.state == GuestState::Stopped;
        let running = guest.filter(|it| !is_stopped(it));
        match (spec.intent, &spec.guest) {
            // The status decides, since a site that has lost its cluster state must start the guest again.
            (Intent::Run, _)
                if spec.backup.is_some() && self.placement.status.completed != spec.generation =>
            {
                self.export(guest, running)
            }
            (Intent::Run, template) => self.run(guest, running, template.as_ref()),
            (Intent::BackUp | Intent::HandOver, _) => self.export(guest, running),
            (Intent::Expect, _) if guest.is_some() => {
                Decision::Blocked(format!("this site has an earlier copy of {name}"))
            }
            (Intent::Expect, Some(template)) => self.finish(Action::Check(
                Box::new(template.clone()),
                spec.backup.clone(),
            )),
            (Intent::Receive, _) if guest.is_some() => self.finish(Action::Record),
            (Intent::Receive, Some(template)) => match &spec.backup {
                Some(backup) => self.task(Action::Restore(backup.clone()), true),
                None => self.task(self.apply(template, false), true),
            },
            (Intent::Remove, _) if guest.is_some() && self.mistakes_it_for_a_copy() => {
                Decision::Blocked(format!(
                    "a restored API server takes {name} for the copy that a move has left, but it has run here since. \
                     Run `hearth guest release {name}` here, and give the manifest this `site` with `adopt: true`"
                ))
            }
            (Intent::Remove, _) => match (self.removal(), running) {
                (Action::Remove { .. }, Some(running)) => self.shut_down(running),
                (Action::Release, _) if guest.is_none() => self.task(Action::Record, true),
                (action, _) => self.task(action, true),
            },
            (Intent::Expect | Intent::Receive | Intent::Observe, _) => no_template(),
        }
    }

    /// True if the order cleans up after a move, and the guest is not held. Only a store of an abandoned timeline
    /// gives such an order, and that goes unnoticed if it was abandoned before the cluster had a marker.
    fn mistakes_it_for_a_copy(&self) -> bool {
        let removal = self.placement.spec.removal.as_ref();
        let recorded = self.site.placements.get(self.order.key);
        removal.is_some_and(|it| it.left_by_move && !it.volumes.is_empty())
            && recorded.is_some_and(|it| it.stage == PlacementStage::Active)
    }

    /// Somebody else manages the guest of that name.
    fn foreign_guest(&self, name: &str, manager: ManagerId) -> Decision {
        let was_ours = self.placement.status.volumes.is_some();
        match self.placement.spec.intent {
            Intent::Remove => self.task(Action::Record, true),
            Intent::Run if self.placement.spec.adopt && !self.is_completed => {
                self.step(Action::Adopt)
            }
            Intent::BackUp | Intent::HandOver if !was_ours => self.finish(Action::Record),
            _ if was_ours => Decision::Blocked(format!(
                "{name} was taken from Kubernetes at the site, and is left alone: `adopt: true` takes it back"
            )),
            _ => Decision::Blocked(format!(
                "the site has a guest {name} already, whose manager is {manager}: `adopt: true` takes it over"
            )),
        }
    }

    /// Once the order is carried out, a start or stop at the site stands, as it does with `hearth apply`.
    fn run(
        &self,
        guest: Option<&ObservedGuest>,
        running: Option<&ObservedGuest>,
        template: Option<&GuestTemplate>,
    ) -> Decision {
        let Some(template) = template else {
            return match guest {
                Some(_) => self.finish(Action::Record),
                None => no_template(),
            };
        };
        match (guest, running) {
            (None, _) if let Some(volume) = self.unclaimed_volume(template) => {
                Decision::Blocked(format!(
                    "the site has a volume {volume} that Kubernetes has not made: `volume: {volume}` in the disk takes \
                     it over, and another name for the disk leaves it alone"
                ))
            }
            (Some(guest), _) if self.is_completed && guest.lacks_image => {
                self.step(self.apply(template, false))
            }
            (Some(_), _) if self.is_completed => Decision::Nothing,
            (_, Some(running)) if !template.runs() => self.shut_down(running),
            // A move that was called off resumes its guest even if the template cannot be applied.
            (Some(guest), _) if self.resumes(guest) => self.step(Action::Start),
            _ => self.task(self.apply(template, template.runs()), true),
        }
    }

    /// A volume that a guest which is new to this site would get only because their names happen to match.
    fn unclaimed_volume(&self, template: &GuestTemplate) -> Option<String> {
        let Placement {
            metadata,
            spec,
            status,
        } = self.placement;
        let is_new = self.site.placements.get(self.order.key).is_none() && status.volumes.is_none();
        let unnamed = template.volumes().filter(|it| it.volume.is_none());
        let mut names = unnamed.map(|it| it.volume_name(&metadata.name));
        names.find(|it| is_new && !spec.adopt && self.site.unused_volumes.contains(it))
    }

    /// True if the guest was stopped for a move from this site, and has not been started again.
    fn resumes(&self, guest: &ObservedGuest) -> bool {
        let (spec, status) = (&self.placement.spec, &self.placement.status);
        spec.guest.as_ref().is_some_and(GuestTemplate::runs)
            && status.backup.is_some()
            && (guest.is_stopping || guest.report.state == GuestState::Stopped)
    }

    fn export(&self, guest: Option<&ObservedGuest>, running: Option<&ObservedGuest>) -> Decision {
        let spec = &self.placement.spec;
        if spec.intent == Intent::HandOver {
            if let Some(running) = running {
                return self.shut_down(running);
            }
            // Only a report that shows it both stopped and held proves that nobody can have started it since.
            if !self.is_recorded {
                return self.step(Action::Record);
            }
        }
        let had_volumes = !self.placement.status.volumes().is_empty();
        let needs_repair = guest.map_or(had_volumes, |it| it.lacks_image && had_volumes);
        match (guest, &spec.guest) {
            _ if self.is_completed => Decision::Nothing,
            (_, Some(template)) if needs_repair => self.step(self.apply(template, false)),
            (_, None) if needs_repair => no_template(),
            (Some(guest), _) if !guest.volumes.is_empty() => self.finish(Action::BackUp),
            _ => self.finish(Action::Record),
        }
    }

    fn removal(&self) -> Action {
        let removal = self.placement.spec.removal.clone().unwrap_or_default();
        match removal.release {
            true => Action::Release,
            false => Action::Remove {
                volumes: removal.volumes,
                keep_snapshots: removal.left_by_move,
            },
        }
    }

    fn service(&self, name: &str) -> Decision {
        let (spec, service) = (&self.placement.spec, self.site.services.get(name));
        let foreign = service.filter(|it| it.manager != ManagerId::Kubernetes);
        match (spec.intent, &spec.service, foreign) {
            (Intent::Remove, _, Some(_)) => self.task(Action::Record, true),
            (Intent::Remove, ..) => self.task(self.removal(), true),
            (_, _, Some(foreign)) if !spec.adopt || self.is_completed => {
                Decision::Blocked(format!(
                    "the site has a service {name} already, whose manager is {}: `adopt: true` takes it over",
                    foreign.manager
                ))
            }
            (_, None, _) => self.finish(Action::Record),
            (_, Some(template), _) => {
                let is_ours = |guest: &&String| {
                    let guest = self.site.guests.get(*guest);
                    guest.is_some_and(|it| it.manager == ManagerId::Kubernetes)
                };
                let backends = template.guests.iter().filter(is_ours).cloned().collect();
                match self.is_completed && service.is_some_and(|it| it.backends == backends) {
                    true => Decision::Nothing,
                    false => self.task(Action::ApplyService(template.clone(), spec.adopt), true),
                }
            }
        }
    }
}

fn no_template() -> Decision {
    Decision::Blocked("the guest has to be created, and the placement has no template".into())
}
