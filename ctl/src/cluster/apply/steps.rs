//! The changes, made one by one. Each may be made already: whoever was interrupted begins anew.

use std::cmp::Ordering;
use std::io::Write as _;
use std::time::Duration;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{Manager, Operation, ReplicaRules, Wanted};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::Failure;
use hearth_pack::{FullClusterState, Plan};
use lab_clock::Instant;

use super::changes::{Change, Step, find_guest};
use super::{images, starting};
use crate::cluster::create::{Purpose, upload_and_create};
use crate::cluster::maintain::remaining_guests;
use crate::cluster::orders::{Waited, submit, wait_for};
use crate::cluster::relocate;
use crate::cluster::session::{ClusterView, Session};
use crate::cluster::volumes::grow;
use crate::cluster::volumes::provision::Growth;

/// What a guest is called that waits to take another's place. No guest of a description has a dot in its name.
pub const SUCCESSOR_SUFFIX: &str = ".next";
/// The longest name that the cluster state holds, bytes.
const NAME_BYTES: usize = 63;

/// Changes under way.
pub struct Executor<'a> {
    pub client: &'a mut Session,
    pub plan: &'a Plan,
    /// The cluster state with which a cluster of that plan begins.
    pub wanted: &'a FullClusterState,
    pub edition: u32,
    pub restart: bool,
    pub changes: &'a [Change],
    /// A wait ends when nothing has changed for so long.
    pub timeout: Duration,
    pub interrupt: &'a Interrupt,
}

impl Executor<'_> {
    /// Makes all of them.
    ///
    /// # Errors
    /// The cluster refuses one, nobody answers, or Ctrl-C.
    pub fn run(&mut self, small: &[Growth]) -> Result<(), Failure> {
        let edition = self.edition;
        submit(self.client, Operation::Follow { edition })?;
        small.iter().try_for_each(|growth| self.grow(growth))?;
        for change in self.changes {
            // Nobody may be reading.
            let _ = writeln!(std::io::stderr(), "{}", change.text);
            self.run_step(change)?;
        }
        Ok(())
    }

    fn run_step(&mut self, Change { step, name, .. }: &Change) -> Result<(), Failure> {
        match *step {
            Step::Admit { board, witness } => {
                let admit = Operation::Admit {
                    board,
                    name: name.as_str().try_into().unwrap_or_default(),
                    witness,
                    edition: self.edition,
                };
                submit(self.client, admit).map(|_| ())
            }
            Step::Dismiss { board } => self.dismiss(board, name),
            Step::Upload { machine, digest } => {
                let files = self
                    .plan
                    .files(machine)
                    .ok_or_else(|| not_configured(name))?;
                images::upload(self.client, files, &digest)
            }
            Step::Create => {
                let guest = self.create(self.configured_slot(name)?, Purpose::Stopped)?;
                // So the cluster state knows what its description wants.
                self.revise(guest, name)
            }
            Step::Revise { guest } => self.revise(guest, name),
            Step::Protect { guest, wanted } => {
                submit(self.client, Operation::Protect { guest, wanted }).map(|_| ())
            }
            Step::SetRules { guest, rules } => self.set_rules(guest, rules),
            Step::Replace { guest, by } => self.replace(guest, by, name),
            Step::DropPending { by, .. } => {
                submit(self.client, Operation::DeleteGuest { guest: by }).map(|_| ())
            }
            Step::Delete { guest } => self.delete(guest, name),
            Step::SetGroup {
                group,
                new_template,
            } => self.set_group(name, group, new_template),
            Step::Roll { group } => self.roll(name, group),
            Step::DeleteGroup { group } => self.delete_group(name, group),
            Step::SetService => self.set_service(name),
            Step::DeleteService { service } => {
                submit(self.client, Operation::DeleteService { service }).map(drop)
            }
            Step::Pack => Ok(()),
        }
    }

    /// Waits until nothing is left of what keeps the next step from being made, as long as anything changes.
    pub(super) fn wait<F>(&mut self, mut left: F) -> Result<(), Failure>
    where
        F: FnMut(&mut Session, &ClusterView) -> Result<Vec<String>, Failure>,
    {
        let (mut before, mut since) = (Vec::new(), Instant::now());
        let waited = wait_for(self.interrupt, None, &mut || {
            let now = match self.client.view() {
                Ok(view) => left(self.client, &view)?,
                Err(Failure::Trouble(trouble)) => vec![trouble],
                Err(other) => return Err(other),
            };
            if now != before {
                (before, since) = (now.clone(), Instant::now());
            } else if !now.is_empty() && since.elapsed() > self.timeout {
                return Err(unfinished("nothing changes any more", &now));
            }
            Ok(now)
        });
        match waited? {
            Waited::Complete => Ok(()),
            Waited::Cancelled(left) | Waited::TimedOut(left) => {
                Err(unfinished("interrupted", &left))
            }
        }
    }

    /// The position of the guest called so in the configuration.
    fn configured_slot(&self, name: &str) -> Result<GuestId, Failure> {
        Ok(find_guest(self.wanted, name)
            .ok_or_else(|| not_configured(name))?
            .0)
    }

    /// Creates the guest or template at that position of the configuration.
    pub(super) fn create(&mut self, slot: GuestId, purpose: Purpose) -> Result<GuestId, Failure> {
        let files = self.plan.files(slot.at());
        let files = files.ok_or_else(|| Failure::Trouble(format!("guest {slot} has no files")))?;
        let view = self.client.view()?;
        upload_and_create(self.client, &view, &files, purpose)
    }

    /// A third copy of volumes that were used comes and goes as by `hearth volume copies`.
    fn set_rules(&mut self, guest: GuestId, rules: ReplicaRules) -> Result<(), Failure> {
        let view = self.client.view()?;
        let used = view.state.replicas(guest).filter(|it| it.generation != 0);
        match used.map(|it| it.rules.copies.cmp(&rules.copies)) {
            Some(Ordering::Less) => relocate::add(self.client, &view, (guest, None))?,
            Some(Ordering::Greater) => {
                _ = relocate::take_away(self.client, &view, (guest, None), true)?
            }
            _ => {}
        }
        submit(self.client, Operation::SetRules { guest, rules }).map(|_| ())
    }

    fn revise(&mut self, guest: GuestId, name: &str) -> Result<(), Failure> {
        let (slot, configured) =
            find_guest(self.wanted, name).ok_or_else(|| not_configured(name))?;
        // Only where they differ: these operations shut out boards of earlier releases.
        let now = self.client.view()?.state;
        let (set, manager) = (self.wanted.prefer_apart(slot), Manager::File);
        if now.prefer_apart(guest) != set {
            submit(self.client, Operation::PreferApart { guest, set })?;
        }
        if now.manager(guest) != manager {
            submit(self.client, Operation::SetManager { guest, manager })?;
        }
        let stay = self.wanted.is_to_stay(slot);
        let revise = Operation::revise(guest, configured.spec.clone(), stay);
        submit(self.client, revise).map(|_| ())
    }

    fn replace(&mut self, guest: GuestId, by: Option<GuestId>, name: &str) -> Result<(), Failure> {
        let now = self.restart;
        let by = match by {
            Some(_) if !now => return Ok(()),
            Some(by) => by,
            None => self.successor(guest, name)?,
        };
        let served = self.served_by(guest)?;
        submit(self.client, Operation::Replace { guest, by, now })?;
        if !now {
            return Ok(());
        }
        // One after another: guests that serve the same clients are not all away at once.
        starting::wait(self, guest, name)?;
        self.wait_healthy(guest, &served)
    }

    /// A guest as the description has it, which waits. One that an interrupted order left behind is removed first.
    fn successor(&mut self, of: GuestId, name: &str) -> Result<GuestId, Failure> {
        let next = successor_name(name);
        let view = self.client.view()?;
        let left = view
            .state
            .guests()
            .find(|it| it.2.spec.name == next.as_str());
        if let Some((guest, _, _)) = left {
            submit(self.client, Operation::DeleteGuest { guest })?;
        }
        self.create(self.configured_slot(name)?, Purpose::Successor(of))
    }

    /// Grows a volume. Its guest is stopped for that, and started again even if growing fails or is interrupted.
    fn grow(&mut self, growth: &Growth) -> Result<(), Failure> {
        let view = self.client.view()?;
        let Some(guest) = growth.guest else {
            return grow::to_size(self.client, growth);
        };
        let name = view.guest_name(guest);
        let wanted = view.state.guest(guest).map(|it| it.wanted);
        let stopped = self.stop(guest, &name);
        let grown = stopped.and_then(|()| grow::to_size(self.client, growth));
        if let Some(wanted @ Wanted::Running) = wanted {
            submit(self.client, Operation::Want { guest, wanted })?;
        }
        grown.and_then(|()| starting::wait(self, guest, &name))
    }

    fn stop(&mut self, guest: GuestId, name: &str) -> Result<(), Failure> {
        let wanted = Wanted::Stopped;
        submit(self.client, Operation::Want { guest, wanted })?;
        self.wait(|_, view| {
            let wait = view.is_owned(guest).then(|| format!("{name} is stopping"));
            Ok(wait.into_iter().collect())
        })
    }

    fn delete(&mut self, guest: GuestId, name: &str) -> Result<(), Failure> {
        self.wait_drained(guest)?;
        self.stop(guest, name)?;
        submit(self.client, Operation::DeleteGuest { guest }).map(|_| ())
    }

    fn dismiss(&mut self, board: BoardId, name: &str) -> Result<(), Failure> {
        let drain = Operation::Drain {
            board,
            on: true,
            downtime: None,
        };
        submit(self.client, drain)?;
        self.wait(|_, view| Ok(remaining_guests(view, board)))?;
        submit(self.client, Operation::Dismiss { board }).map_err(|failure| match failure {
            Failure::Trouble(why) => Failure::Trouble(format!("{name} is not removed: {why}")),
            other => other,
        })?;
        Ok(())
    }
}

/// The name of the guest that waits to take the place of the guest called `name`.
pub fn successor_name(name: &str) -> String {
    let kept = name.len().min(NAME_BYTES - SUCCESSOR_SUFFIX.len());
    format!("{}{SUCCESSOR_SUFFIX}", &name[..kept])
}

pub fn not_configured(name: &str) -> Failure {
    Failure::Trouble(format!("{name} is not in the configuration"))
}

pub fn unfinished(why: &str, left: &[String]) -> Failure {
    Failure::Trouble(format!(
        "{why}; what was changed stays so, and `hearth apply` does the rest. It waited for: {}",
        left.join("; ")
    ))
}
