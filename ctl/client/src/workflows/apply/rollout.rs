//! The steps for groups and services, and the waits that keep services up while their back ends change.

use cluster_proto::ids::{GroupId, GuestId, ServiceId};
use cluster_proto::state::types::{Draft, Group, Operation};
use hearth_pack::FullClusterState;

use super::runner::{Executor, unfinished};
use super::step::{Step, not_configured};
use super::{groups, services};
use crate::cluster::submit::{commit, submit};
use crate::operations::groups::follow_roll;
use crate::operations::services::Recheck;
use crate::{Code, Result, Text, Waited};

impl Executor<'_> {
    pub(super) fn set_group(
        &mut self,
        name: &str,
        group: Option<GroupId>,
        new_template: bool,
    ) -> Result<()> {
        let wanted = groups::named(self.wanted, name).ok_or_else(|| not_configured(name))?;
        if !new_template {
            return self.submit(groups::update(&wanted.spec, group)?);
        }
        let (spec, template) = (wanted.spec.clone(), self.provide(wanted.template, None)?);
        commit(
            self.client,
            &Draft::Group {
                group,
                spec,
                template,
            },
        )
        .map(drop)
    }

    pub(super) fn roll(&mut self, name: &str, group: GroupId) -> Result<()> {
        submit(self.client, Operation::RollGroup { group, all: false })?;
        match self.follow(group)? {
            Waited::Complete => Ok(()),
            Waited::Cancelled(left) => Err(unfinished(
                Code::Cancelled,
                "interrupted, and the cluster keeps replacing members",
                &left,
            )),
            Waited::TimedOut(left) => Err(Code::Timeout.error(text!(
                "group {name} gets no healthy new member: {}. The old members that are left \
                 keep serving, and the cluster keeps trying (`hearth why {name}`). Correct \
                 the configuration, and apply it again with --restart",
                Text::join(&left, "; ")
            ))),
        }
    }

    /// Follows a rolling replacement for as long as it makes progress within each timeout.
    fn follow(&mut self, group: GroupId) -> Result<Waited> {
        let view = self.client.view()?;
        let mut before = view.state.group(group).map(|it| it.replacing);
        loop {
            let waited = follow_roll(self.client, group, Some(self.timeout))?;
            let Waited::TimedOut(_) = waited else {
                return Ok(waited);
            };
            let view = self.client.view()?;
            let now = view.state.group(group);
            // The cluster ends draining by itself, but that may take longer than the timeout.
            let drains = |it: &Group| {
                view.state
                    .services()
                    .any(|(_, service)| !(service.draining & it.retiring).is_empty())
            };
            if now.map(|it| it.replacing) == before
                && !(view.leader.is_some() && now.is_some_and(drains))
            {
                return Ok(waited);
            }
            before = now.map(|it| it.replacing);
        }
    }

    pub(super) fn delete_group(&mut self, name: &str, group: GroupId) -> Result<()> {
        // A group that was already being deleted may be gone by now, and its slot reused.
        if self.client.view()?.state.group_named(name) == Some(group) {
            submit(self.client, Operation::DeleteGroup { group })?;
        }
        self.wait(|_, view| {
            let left = groups::named(&view.state, name).map(|it| it.members.len());
            Ok(Vec::from_iter(
                left.map(|it| text!("members left in group {name}: {it}")),
            ))
        })
    }

    pub(super) fn set_service(&mut self, name: &str) -> Result<()> {
        let wanted = self.wanted;
        // The board that answers may not know yet of back ends that were just created.
        self.wait(
            |client, view| match services::operation(&view.state, wanted, name) {
                Some(operation) => submit(client, operation).map(|_| Vec::new()),
                None => Ok(vec![text!("service {name} waits for its back ends")]),
            },
        )
    }

    /// Waits until each service whose health check has changed since `before` has a back end that passes it. This comes
    /// after all steps, since only restarted guests or new members may be able to.
    pub(super) fn confirm_checks(&mut self, before: &FullClusterState) -> Result<()> {
        let changed = self.changes.iter().filter(|it| it.step == Step::SetService);
        let specs = changed.filter_map(|it| services::named(self.wanted, &it.name));
        let mut failures = Vec::new();
        for mut recheck in specs.filter_map(|it| Recheck::of(before, &it.name, &it.check)) {
            match recheck.wait(self.client, Some(self.timeout))? {
                Waited::Complete => {}
                Waited::TimedOut(why) => failures.extend(why),
                Waited::Cancelled(_) => {
                    failures.push(text!(
                        "the wait for health checks was interrupted: see `hearth service list`"
                    ));
                    break;
                }
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        let code = match self.client.is_cancelled() {
            true => Code::Cancelled,
            false => Code::Timeout,
        };
        let failures = Text::join(&failures, "\n");
        Err(code.error(text!("the configuration is applied, but {failures}")))
    }

    /// The services in which a guest is healthy, and should be again after a restart because they do not change.
    pub(super) fn served_by(&mut self, guest: GuestId) -> Result<Vec<ServiceId>> {
        let view = self.client.view()?;
        let changes = |name: &str| {
            self.changes
                .iter()
                .any(|it| it.step == Step::SetService && it.name == name)
        };
        let services = view.state.services();
        let served = services.filter(|(_, it)| it.healthy.has(guest) && !changes(&it.spec.name));
        Ok(served.map(|it| it.0).collect())
    }

    /// Waits until a restarted guest is healthy in those of `services` that still check it.
    pub(super) fn wait_healthy(&mut self, guest: GuestId, services: &[ServiceId]) -> Result<()> {
        self.wait(|_, view| {
            let (state, name) = (&view.state, view.guest_name(guest));
            let waiting = state.services().filter(|(id, it)| {
                services.contains(id)
                    && state.backend_nic(*id, guest).is_some()
                    && !it.healthy.has(guest)
            });
            Ok(waiting
                .map(|it| text!("{name} is not healthy in service {} yet", it.1.spec.name))
                .collect())
        })
    }

    /// Waits until a guest that was taken out of services has finished its connections. The cluster limits that.
    pub(super) fn wait_drained(&mut self, guest: GuestId) -> Result<()> {
        self.wait(|_, view| {
            let drains = view.state.services().any(|it| it.1.draining.has(guest));
            Ok(Vec::from_iter(drains.then(|| {
                text!("{} finishes its connections", view.guest_name(guest))
            })))
        })
    }
}
