//! Updates one guest, or returns it to the state before its last update.
//!
//! The snapshot precedes the new image, and the rollback precedes the old one. So wherever the tool is killed, the old
//! image never meets data that the new one has converted.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Operation, Wanted};
use storage::dataset_info::MAX_SNAPSHOTS;

use super::snapshots::{self, EarlierSnapshots, FAILED};
use super::{ImageChange, Prepared, UpdateRequest, Updated, describe, losses, projects};
use crate::cluster::key_guard::Use;
use crate::cluster::submit::submit;
use crate::operations::containers::definition::settings_of;
use crate::operations::containers::{cleanup, wait_for_healthcheck, wait_healthy};
use crate::operations::guests::checks;
use crate::operations::guests::lifecycle::{RUN_TIMEOUT, is_stopped, wait_running};
use crate::operations::guests::stopping;
use crate::operations::snapshots::copies::GuestVolumes;
use crate::operations::snapshots::{RollbackRequest, TakeSnapshotRequest, plan_rollback};
use crate::plan::executor::{Effects, refusal, refuse_if_cancelled};
use crate::workflows::compose::order;
use crate::workflows::edit::image::{StoredImage, check_swap, swap_image};
use crate::workflows::edit::refuse_unfinished_rename;
use crate::{Client, ClusterView, Code, Error, Loss, LossKind, Plan as _, Planned, Result, Text};

pub(crate) struct GuestUpdate {
    request: UpdateRequest,
    guest: GuestId,
    pub(super) images: ImageChange,
    /// The snapshot that is taken, or returned to.
    snapshot: String,
    earlier: EarlierSnapshots,
    should_run: bool,
    is_compose: bool,
    /// It is a Compose guest whose Docker answers, so its projects are updated too.
    has_projects: bool,
    has_shares: bool,
}

/// An update of projects that their guest has prepared.
pub(super) struct Staged {
    trial: String,
    has_news: bool,
}

impl GuestUpdate {
    pub(super) fn check(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        request: &UpdateRequest,
    ) -> Result<(Effects, Prepared)> {
        let name = &request.guest;
        client.permit(view, guest, Use::Stop)?;
        if !request.is_from_file {
            refuse_unfinished_rename(client, name)?;
        }
        if let Some(group) = view.state.group_of(guest).map(|it| view.group_name(it)) {
            let why = text!(
                "{name} is a member of a group: `hearth guest update {group}` updates all members"
            );
            return Err(refusal(Code::Conflict, why));
        }
        let settings = settings_of(client, view, guest)?.unwrap_or_default();
        let earlier = EarlierSnapshots::list(client, name)?;
        let digest = match request.back {
            true => Some(earlier.previous_digest().ok_or_else(|| {
                let why = text!(
                    "{name} has no update to undo: it has had none that succeeded, or that snapshot was deleted. If \
                     you have backups, `hearth backup restore {name}` returns to one"
                );
                let accept = text!(". `hearth guest exec {name} -- hearth-compose accept` ends a trial of an update");
                refusal(Code::NotFound, why + if settings.is_compose { accept } else { Text::default() })
            })?),
            false => request.digest.clone(),
        };
        let images = ImageChange::resolve(client, view, guest, request, digest)?;
        let kept = if request.back {
            &images.new
        } else {
            &images.old
        };
        let mut engine =
            (settings.is_compose && !request.back).then(|| order::ask_engine(client, view, guest));
        if engine == Some(None) && images.old == images.new && !is_stopped(view, guest) {
            engine = Some(Some(order::wait_for_engine(client, name)?));
        }
        let update = Self {
            is_compose: settings.is_compose,
            has_projects: !request.init_only && engine.iter().flatten().any(|it| !it.is_on_trial),
            has_shares: !settings.shares.is_empty(),
            request: request.clone(),
            guest,
            snapshot: snapshots::name_for(&kept.digest)?,
            images,
            earlier,
            should_run: view
                .state
                .guest(guest)
                .is_some_and(|it| it.wanted == Wanted::Running),
        };
        let is_unchanged = !request.back && update.images.old == update.images.new;
        let is_on_trial = engine.iter().flatten().any(|it| it.is_on_trial);
        // A new engine may be the cure for a Docker that does not start.
        if engine.is_some()
            && !update.has_projects
            && (is_unchanged && !request.init_only || is_on_trial || !request.compose.is_empty())
        {
            return Err(refusal(
                Code::Conflict,
                update.why_projects_must_wait(is_on_trial),
            ));
        }
        if is_unchanged && !update.has_projects {
            return Ok(update
                .images
                .up_to_date(name, &update.unfinished_work(view)));
        }
        view.refuse_if_waiting(guest)?;
        update.require_old_image(client, view)?;
        check_swap(client, name, &update.images.new)?;
        let effects =
            Effects::steps(update.steps(view)).losing_in(view, update.losses(client, view)?);
        Ok((effects, Prepared::Guest(Box::new(update))))
    }

    /// Going back must not find the image missing once the data is rolled back.
    fn require_old_image(&self, client: &mut Client, view: &ClusterView) -> Result<()> {
        let (name, image) = (&self.request.guest, &self.images.new);
        if self.request.back
            && self.request.container.is_none()
            && image.digest != self.images.old.digest
            && StoredImage::find(client, view, self.guest, &image.digest)?.is_missing()
        {
            let why = text!(
                "no board that answers has the earlier image, {}. `hearth guest update {name} --back --container \
                 IMAGE` pulls that digest again",
                describe(image)
            );
            return Err(refusal(Code::NotFound, why));
        }
        Ok(())
    }

    fn why_projects_must_wait(&self, is_on_trial: bool) -> Text {
        let name = &self.request.guest;
        let way_out = match self.earlier.previous_digest() {
            Some(_) => self.way_back(),
            None => text!(
                "its snapshot is gone: `hearth guest exec {name} -- hearth-compose accept` keeps the update"
            ),
        };
        match (self.should_run, is_on_trial) {
            (false, _) => text!(
                "{name} is stopped, and pulls its images itself: `hearth guest start {name}` starts it"
            ),
            (true, true) => text!(
                "{name} is still trying its last update, and opens its ports if that passes\n{way_out}"
            ),
            (true, false) => text!("Docker does not run in {name} yet: see `hearth why {name}`"),
        }
    }

    /// What an interrupted update may have left to do.
    fn unfinished_work(&self, view: &ClusterView) -> Text {
        let name = &self.request.guest;
        let state = match checks::trouble(view, self.guest) {
            _ if !self.should_run => {
                text!(". It is stopped: `hearth guest start {name}` starts it")
            }
            Some(trouble) => text!(", but {trouble}"),
            None => return Text::default(),
        };
        match self.earlier.previous_digest() {
            Some(_) => text!("{state}\n{}", self.way_back()),
            None => state,
        }
    }

    fn way_back(&self) -> Text {
        let name = &self.request.guest;
        text!(
            "`hearth guest update {name} --back` returns to the image and the data from before the update"
        )
    }

    fn steps(&self, view: &ClusterView) -> Vec<String> {
        let (name, mut steps) = (&self.request.guest, self.images.steps());
        if self.has_projects {
            steps.extend(projects::steps(
                &self.request,
                self.images.old != self.images.new,
            ));
        }
        steps.push(match self.request.back {
            true => format!("roll {name} back to snapshot {}", self.snapshot),
            false => format!(
                "keep the present data of {name} as snapshot {}",
                self.snapshot
            ),
        });
        if view.state.pending(self.guest).is_some() {
            steps.push("apply its pending changes too, which going back does not undo".into());
        }
        match (self.should_run, self.request.back) {
            (false, _) => steps.push("leave it stopped, so the image is not tried".into()),
            (true, true) => steps.push("start it again".into()),
            (true, false) if self.has_projects => steps.extend(projects::trial_steps(&self.request)),
            (true, false) => steps.push(format!(
                "go back to the old image and that snapshot if the new container exits, or is not healthy within {} s",
                self.request.timeout().as_secs()
            )),
        }
        if self.should_run && !self.request.back {
            let clients = if self.has_projects {
                "clients of a tunnel"
            } else {
                "its clients"
            };
            steps.push(format!(
                "going back also undoes what {clients} have written during the trial, and keeps that as snapshot \
                 {FAILED}"
            ));
        }
        if self.has_shares {
            steps.push("what is written to its shares on a NAS does not go back".into());
        }
        steps
    }

    fn losses(&self, client: &mut Client, view: &ClusterView) -> Result<Vec<Loss>> {
        let name = &self.request.guest;
        let restart = match self.has_projects {
            true => format!(
                "{name} is shut down with all its projects once the images are stored, and started again. A service \
                 with a new image loses the files outside its mounts"
            ),
            false if self.request.back => format!("{name} is shut down for that"),
            false => format!("{name} is shut down once the image is stored, and started again"),
        };
        let mut all = Vec::from_iter(
            self.should_run
                .then(|| Loss::new(LossKind::Memory, name, restart)),
        );
        if self.request.back {
            let rollback = plan_rollback(client, &self.rollback(None))?
                .destroys
                .into_iter();
            all.extend(rollback.filter(|it| it.kind == LossKind::Rollback));
        } else {
            self.check_snapshot_space(client)?;
            // An engine keeps all its files.
            if !self.is_compose {
                all.extend(losses::of_new_image(
                    client,
                    view,
                    self.guest,
                    &self.images,
                )?);
            }
            all.extend(self.earlier.losses(client, name));
        }
        Ok(all)
    }

    /// Going back takes a second snapshot, and must not fail for lack of one.
    fn check_snapshot_space(&self, client: &mut Client) -> Result<()> {
        let name = &self.request.guest;
        let volumes = GuestVolumes::query(client, name)?;
        let counts = volumes.on(volumes.current(None)?.primary).map(|volume| {
            volume
                .snapshots
                .iter()
                .filter(|it| it.name != self.snapshot && it.name != FAILED)
                .count()
        });
        if counts.max().unwrap_or(0) + 2 > MAX_SNAPSHOTS {
            let why = text!(
                "an update needs two of a guest's {MAX_SNAPSHOTS} snapshots: delete some of those in `hearth guest \
                 snapshot {name} --list`"
            );
            return Err(refusal(Code::NoSpace, why));
        }
        Ok(())
    }

    /// Deletes an earlier update's snapshot of that name, if there is one.
    fn free_name(&self, client: &mut Client, snapshot: &str) -> Result<()> {
        match self.earlier.names().any(|it| it == snapshot) {
            true => snapshots::delete(client, &self.request.guest, snapshot),
            false => Ok(()),
        }
    }

    /// Has a Compose guest pull its projects' images.
    pub(super) fn stage(&self, client: &mut Client) -> Result<Option<Staged>> {
        if !self.has_projects {
            return Ok(None);
        }
        let trial = projects::new_trial()?;
        let has_news = projects::stage(client, &self.request, &trial)?;
        Ok(Some(Staged { trial, has_news }))
    }

    pub(super) fn run(mut self, client: &mut Client, staged: Option<Staged>) -> Result<Updated> {
        if let Some(Staged { trial, has_news }) = staged {
            if !has_news && self.images.old == self.images.new {
                return Ok(self.images.unchanged(&self.request.guest, &Text::default()));
            }
            self.images.new.trial = Some(trial);
        }
        let before = client.view()?;
        let (snapshot, remark) = match self.request.back {
            true => self.run_back(client)?,
            false => self.run_forward(client)?,
        };
        cleanup::remove_unused(client, &before.state);
        let (name, image) = (&self.request.guest, describe(&self.images.new));
        projects::record_folders(client, &self.request)?;
        let done = match self.should_run {
            true if self.is_compose && self.request.back => {
                text!("{name} has gone back\n{remark}")
            }
            true if self.is_compose => {
                text!("{name} is updated, and its ports are open\n{remark}")
            }
            true => text!("{name} runs {image}, and is healthy\n{remark}"),
            false => text!(
                "{name} has {image}. It is stopped: `hearth guest start {name}` starts it\n{remark}"
            ),
        };
        Ok(self.images.answer(name, done, Some(snapshot)))
    }

    /// Returns the snapshot with the earlier data, and a sentence about it.
    fn run_forward(&self, client: &mut Client) -> Result<(String, Text)> {
        let name = &self.request.guest;
        self.shut_down(client)
            .and_then(|()| self.take_snapshot(client))
            .and_then(|()| self.record_current_copy(client))
            .inspect_err(|_| self.resume(client))?;
        client.step(format!("giving {name} its new image"));
        swap_image(client, name, &self.images.new).map_err(|why| self.abort(client, why, false))?;
        self.start_and_wait(client)
            .map_err(|why| self.abort(client, why, true))?;
        for earlier in self.earlier.names().filter(|it| *it != self.snapshot) {
            snapshots::discard(client, name, earlier);
        }
        Ok((self.snapshot.clone(), self.way_back()))
    }

    /// Returns the snapshot with the later data, and a sentence about it.
    fn run_back(&self, client: &mut Client) -> Result<(String, Text)> {
        let name = &self.request.guest;
        self.shut_down(client)
            .inspect_err(|_| self.resume(client))?;
        let restored = client.uncancellable(|client| {
            let kept = plan_rollback(client, &self.rollback(None))?
                .execute(client)?
                .kept;
            swap_image(client, name, &self.images.new).map(|()| kept)
        });
        let kept = restored.map_err(|it| {
            it.map_message(|why| text!("{why}. {name} is stopped: repeat the command"))
        })?;
        self.start_and_wait(client)
            .map_err(|it| it.map_message(|why| text!("{name} has gone back, but: {why}")))?;
        let remark = text!("what it has written since the update is kept as snapshot {kept}");
        Ok((kept, remark))
    }

    fn take_snapshot(&self, client: &mut Client) -> Result<()> {
        let guest = self.request.guest.clone();
        self.free_name(client, &self.snapshot)?;
        client.step(format!("taking a snapshot of {guest}"));
        let request = TakeSnapshotRequest {
            guest,
            snapshot: self.snapshot.clone(),
            no_freeze: true,
        };
        Planned::lossless(request).execute(client).map(drop)
    }

    /// A guest that never opens its volumes could not be rolled back unless the cluster knows which copy counts.
    fn record_current_copy(&self, client: &mut Client) -> Result<()> {
        let volumes = GuestVolumes::query(client, &self.request.guest)?;
        let (guest, current) = (volumes.guest, volumes.current(Some(&self.snapshot))?);
        if volumes.view.state.replicas(guest).is_some() {
            volumes.check_forceable(current)?;
            let board = current.primary;
            submit(client, Operation::Force { guest, board })?;
        }
        Ok(())
    }

    /// Goes back after a failure, and adds the outcome to its error. The data has changed only if the guest `has_run`.
    fn abort(&self, client: &mut Client, error: Error, has_run: bool) -> Error {
        let name = &self.request.guest;
        client.step(format!("going back to the old image of {name}"));
        let restored = client.uncancellable(|client| {
            let failed = client.view()?;
            if has_run {
                self.stop(client)?;
                self.free_name(client, FAILED)?;
                plan_rollback(client, &self.rollback(Some(FAILED)))?.execute(client)?;
            }
            swap_image(client, name, &self.images.old)?;
            snapshots::discard(client, name, &self.snapshot);
            self.resume(client);
            cleanup::remove_unused(client, &failed.state);
            Ok::<_, Error>(())
        });
        let outcome = match restored {
            Ok(()) if has_run => text!(
                "{name} is back on its old image and data. Snapshot {FAILED} keeps what the new container wrote, and \
                 `hearth guest logs {name} --snapshot {FAILED}` shows its log"
            ),
            Ok(()) => text!("{name} keeps its old image and data"),
            Err(why) => text!("{name} could not go back: {why}. {}", self.way_back()),
        };
        error.map_message(|why| text!("the update has failed, and {outcome}\n{why}"))
    }

    fn rollback(&self, keep_as: Option<&str>) -> RollbackRequest {
        RollbackRequest {
            guest: self.request.guest.clone(),
            snapshot: self.snapshot.clone(),
            keep_as: keep_as.map(String::from),
            stopped: true,
        }
    }

    fn want(&self, wanted: Wanted) -> Operation {
        Operation::Want {
            guest: self.guest,
            wanted,
        }
    }

    /// A shutdown cannot be taken back once the container has its signal, so cancelling takes effect after it.
    fn shut_down(&self, client: &mut Client) -> Result<()> {
        let view = client.view()?;
        if !is_stopped(&view, self.guest) {
            client.uncancellable(|client| self.stop(client))?;
        }
        refuse_if_cancelled(client)
    }

    fn stop(&self, client: &mut Client) -> Result<()> {
        let name = &self.request.guest;
        // The guest's number may have passed to another one.
        if client.view()?.guest_named(name)? != self.guest {
            return Err(Code::StalePlan.error(format!("{name} was replaced meanwhile")));
        }
        let waited = stopping::stop(client, self.guest)?;
        waited.code().map_or(Ok(()), |code| {
            Err(code.error(text!("{name} does not stop: see `hearth why {name}`")))
        })
    }

    fn start_and_wait(&self, client: &mut Client) -> Result<()> {
        if !self.should_run {
            return Ok(());
        }
        client.uncancellable(|client| submit(client, self.want(Wanted::Running)))?;
        match self.is_compose {
            // The guest keeps the time itself, so that it never opens its ports after this has given up.
            true => wait_for_healthcheck(
                client,
                &self.request.guest,
                self.request.timeout() + order::ENGINE_TIMEOUT,
            ),
            false => wait_healthy(client, &self.request.guest, self.request.timeout()),
        }
    }

    /// Starts the guest again after a failure, if it ran before.
    fn resume(&self, client: &mut Client) {
        let start = |client: &mut Client| {
            submit(client, self.want(Wanted::Running))?;
            wait_running(client, self.guest, Some(RUN_TIMEOUT))
        };
        if self.should_run && !client.uncancellable(start).unwrap_or(false) {
            let name = &self.request.guest;
            client.note(text!(
                "{name} does not run again yet: see `hearth why {name}`"
            ));
        }
    }
}
