//! Updates a group by a rolling restart. Its members are disposable, so there is no snapshot.

use std::time::Duration;

use cluster_proto::ids::GroupId;
use cluster_proto::state::types::Operation;

use super::{ImageChange, Prepared, UpdateRequest, Updated, describe};
use crate::cluster::submit::submit;
use crate::operations::containers::{cleanup, status};
use crate::operations::groups::{follow_roll, member_losses};
use crate::operations::load::load_configuration;
use crate::plan::executor::Effects;
use crate::workflows::apply::one_group::require_applied;
use crate::workflows::edit::image::{ImageVersion, swap_group_image};
use crate::workflows::kept_config;
use crate::{Client, ClusterView, Code, Error, Loss, LossKind, Result, Text, Waited};

pub(crate) struct GroupUpdate {
    name: String,
    group: GroupId,
    pub(super) images: ImageChange,
    /// What a failed roll returns to.
    fallback: ImageVersion,
    /// For the whole roll.
    timeout: Duration,
}

impl GroupUpdate {
    pub(super) fn check(
        client: &mut Client,
        view: &ClusterView,
        request: &UpdateRequest,
    ) -> Result<(Effects, Prepared)> {
        let name = request.guest.clone();
        let (id, group) = view.group_named(&name)?;
        kept_config::check_current(client, view)?;
        require_applied(view, &load_configuration(client)?.0, &name)?;
        let images = ImageChange::resolve(
            client,
            view,
            group.template,
            request,
            request.digest.clone(),
        )?;
        // An interrupted update leaves outdated members.
        if images.old == images.new && (group.outdated & group.active()).is_empty() {
            return Ok(images.up_to_date(&name, &Text::default()));
        }
        // After such an update, the template already has an image that has yet to prove itself.
        let proven = group.outdated & view.state.ready_members(id);
        let fallback = match proven.iter().find(|it| view.state.is_container(*it)) {
            Some(member) => ImageVersion::of(client, view, member)?,
            None => images.old.clone(),
        };
        let timeout = request.timeout() * u32::from(group.size.max(1));
        let mut steps = images.steps();
        steps.push(format!(
            "go back to {} if a new member keeps failing, or not all are ready within {} s",
            describe(&fallback),
            timeout.as_secs()
        ));
        let text = format!(
            "the members of {name} are replaced one at a time, and lose all their files, including those in VOLUMEs. \
             Going back also replaces all members, and restores no file"
        );
        let mut losses = vec![Loss::new(LossKind::Group, &name, text)];
        losses.extend(member_losses(client, view, group.active())?);
        let update = Self {
            name,
            group: id,
            images,
            fallback,
            timeout,
        };
        Ok((
            Effects::steps(steps).losing_in(view, losses),
            Prepared::Group(Box::new(update)),
        ))
    }

    pub(super) fn run(&self, client: &mut Client) -> Result<Updated> {
        let (name, before) = (&self.name, client.view()?);
        self.roll_to(client, &self.images.new)?;
        match follow_roll(client, self.group, Some(self.timeout))? {
            Waited::Complete => {
                cleanup::remove_unused(client, &before.state);
                let done = format!("all members of {name} run {}", describe(&self.images.new));
                Ok(self.images.answer(name, done, None))
            }
            Waited::Cancelled(_) => Err(self.abort(client, Code::Cancelled, &"cancelled".into())),
            Waited::TimedOut(pending) => {
                let why = Text::join(&pending, "; ") + &self.last_end(client).unwrap_or_default();
                Err(self.abort(client, Code::Timeout, &why))
            }
        }
    }

    fn roll_to(&self, client: &mut Client, image: &ImageVersion) -> Result<()> {
        let view = client.view()?;
        let template = view.group_named(&self.name)?.1.template;
        if ImageVersion::of(client, &view, template)? != *image {
            swap_group_image(client, &self.name, image)?;
        }
        let roll = Operation::RollGroup {
            group: self.group,
            all: false,
        };
        client
            .uncancellable(|client| submit(client, roll))
            .map(drop)
    }

    fn abort(&self, client: &mut Client, code: Code, why: &Text) -> Error {
        let (name, old) = (&self.name, &self.fallback);
        let outcome = match client.uncancellable(|client| self.roll_to(client, old)) {
            Ok(()) => text!(
                "{name} is rolling to {}: `hearth group {name}` shows how far it is",
                describe(old)
            ),
            Err(error) => text!("{name} could not go back: {error}"),
        };
        code.error(text!("the update has failed, and {outcome}\n{why}"))
    }

    /// Describes how one of the new members has ended.
    fn last_end(&self, client: &mut Client) -> Option<String> {
        let view = client.view().ok()?;
        let group = view.state.group(self.group)?;
        let new = group.active() - group.outdated;
        new.iter().map(|it| view.guest_name(it)).find_map(|member| {
            let end = status(client, &member).ok()?.ended?;
            Some(format!("\nthe container of {member} {end}"))
        })
    }
}
