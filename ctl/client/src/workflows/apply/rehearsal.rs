//! Tries a plan on a copy of the cluster state, so that a clash of names, addresses or ports is refused before anything
//! changes. That also orders the plan: a step that needs what a later one frees moves behind it.

use cluster_proto::ids::{GroupId, GuestId, GuestSet};
use cluster_proto::limits::{GROUPS, SERVICE_MEMORY_MIB, SERVICES};
use cluster_proto::placement::lacks_service_memory;
use cluster_proto::state::types::{
    Backends, Definition, Draft, GuestChange, NewGuest, Operation, Phase, Protection, Revision,
    Wanted,
};
use hearth_pack as pack;
use hearth_pack::{AddressMap, Claim, FullClusterState, GuestFiles, has_port};

use super::machine::configured_dependencies;
use super::step::{Change, Step, not_configured};
use super::{groups, services};
use crate::cluster::standalone::find_guest;
use crate::cluster::submit::{rehearse, rehearse_draft};
use crate::operations::guests::addresses::refuse_if_in_use;
use crate::operations::volumes::provision::Handover;
use crate::plan::executor::refusal;
use crate::workflows::create::entry::{GuestEntry, check_addresses, check_name, rehearse_guest};
use crate::{Client, ClusterView, Code, Error, Result, WithCode as _};

/// The changes in an order that works.
pub fn rehearsed(
    client: &mut Client,
    view: &ClusterView,
    plan: &pack::Plan,
    wanted: &FullClusterState,
    found: Vec<Change>,
    handovers: &[Handover],
    restart: bool,
) -> Result<Vec<Change>> {
    let mut rehearsal = Rehearsal {
        state: view.state.clone(),
        plan,
        wanted,
        handovers,
        restart,
    };
    let changes = rehearsal.schedule(found)?;
    check_new_addresses(client, view, &rehearsal.state).map(|()| changes)
}

/// Refuses the fixed addresses that guests gain, if another guest that stays has one by DHCP.
fn check_new_addresses(
    client: &mut Client,
    view: &ClusterView,
    after: &FullClusterState,
) -> Result<()> {
    let before = &view.state;
    let stays =
        |id: GuestId| before.guest(id).map(|it| it.uid()) == after.guest(id).map(|it| it.uid());
    let gone: GuestSet = before
        .guests()
        .map(|it| it.0)
        .filter(|it| !stays(*it))
        .collect();
    for (id, ..) in after.guests().filter(|it| after.group_of(it.0).is_none()) {
        let had = || {
            before
                .definitions_of(id)
                .filter(|_| stays(id))
                .flat_map(Definition::addresses)
        };
        let all = after.definitions_of(id).flat_map(Definition::addresses);
        let gained =
            all.filter(|new| had().all(|old| (old.0.address, old.1) != (new.0.address, new.1)));
        refuse_if_in_use(client, view, gained, gone | GuestSet::of(id))?;
    }
    Ok(())
}

/// The cluster as it would be after some steps.
#[derive(Clone)]
struct Rehearsal<'a> {
    state: Box<FullClusterState>,
    plan: &'a pack::Plan,
    /// The state with which a cluster of that plan begins.
    wanted: &'a FullClusterState,
    handovers: &'a [Handover],
    restart: bool,
}

impl Rehearsal<'_> {
    /// Returns the changes in an order that works, as close to the given one as can be.
    fn schedule(&mut self, mut pending: Vec<Change>) -> Result<Vec<Change>> {
        let mut scheduled = Vec::new();
        while let Some(first) = pending.first() {
            let at = match self.attempt(first, &pending) {
                Ok(()) => 0,
                Err(error) => (1..pending.len())
                    .filter(|at| may_overtake(&pending[*at], &pending[..*at]))
                    .find(|at| self.attempt(&pending[*at], &pending).is_ok())
                    .ok_or_else(|| refused(first, error))?,
            };
            scheduled.push(pending.remove(at));
        }
        // The cluster state does not know the boards' addresses.
        let taken = AddressMap::of(&[], &self.state);
        let mut boards = self.plan.boards.iter().filter_map(Claim::board);
        boards
            .try_for_each(|it| taken.check(&it))
            .map_err(|why| refusal(Code::AlreadyExists, why))?;
        Ok(scheduled)
    }

    /// Makes the whole change or nothing of it. It is one of the `pending` ones.
    fn attempt(&mut self, change: &Change, pending: &[Change]) -> Result<()> {
        self.check_handovers(change, pending)?;
        let mut copy = self.clone();
        copy.make(change)?;
        *self = copy;
        Ok(())
    }

    /// Checks that the guests whose volumes a change takes have given them up. Its guest would restart without them.
    fn check_handovers(&self, change: &Change, pending: &[Change]) -> Result<()> {
        let is_unchanged = |guest| pending.iter().any(|it| changed_guest(it) == Some(guest));
        let mut handovers = self.handovers.iter().filter(|it| it.to == change.name);
        match handovers.find(|it| is_unchanged(it.from)) {
            Some(handover) if matches!(change.step, Step::Replace { .. }) => {
                let from = self.state.guest(handover.from).map_or("", |it| &it.name);
                Err(Code::Conflict.error(format!(
                    "guest {from} still has a volume that it is to get. Swapping volumes takes two steps: remove one \
                     from its guest first"
                )))
            }
            _ => Ok(()),
        }
    }

    fn make(&mut self, Change { step, name, .. }: &Change) -> Result<()> {
        match *step {
            Step::Create => {
                configured_dependencies(&self.state, self.wanted, name)?;
                check_name(&self.state, name).code(Code::AlreadyExists)?;
                let new = self.without_disks(name)?;
                rehearse_guest(&mut self.state, new).map(drop)
            }
            Step::Revise { guest } => {
                let after = configured_dependencies(&self.state, self.wanted, name)?;
                if self.state.dependencies(guest) != after {
                    self.submit(Operation::StartAfter { guest, after })?;
                }
                if find_guest(&self.state, name).is_none() {
                    check_name(&self.state, name).code(Code::AlreadyExists)?;
                }
                if let Some(guest) = &mut self.state.guests[guest.at()].guest {
                    guest.name = name.as_str().try_into().unwrap_or_default();
                }
                Ok(())
            }
            Step::Replace {
                guest, expected, ..
            } => self.replace(guest, expected, name),
            Step::DropPending { guest, expected } => {
                self.submit(Operation::DiscardChange { guest, expected })
            }
            Step::Delete { guest } => self.delete(guest),
            Step::SetGroup {
                group,
                new_template,
            } => self.set_group(name, group, new_template),
            Step::Roll { group } => {
                let outdated = self.state.group(group).map(|it| it.outdated);
                outdated
                    .unwrap_or_default()
                    .iter()
                    .try_for_each(|it| self.delete(it))
            }
            Step::DeleteGroup { group } => self.delete_group(group),
            Step::SetService => self.set_service(name),
            Step::DeleteService { service } => self.submit(Operation::DeleteService { service }),
            Step::Admit { .. }
            | Step::Dismiss { .. }
            | Step::Protect { .. }
            | Step::SetRules { .. }
            | Step::SetPolicy { .. }
            | Step::SetRejoinGrace { .. }
            | Step::Upload { .. }
            | Step::Pack => Ok(()),
        }
    }

    fn submit(&mut self, operation: Operation) -> Result<()> {
        rehearse(&mut self.state, operation).map(drop)
    }

    fn delete(&mut self, guest: GuestId) -> Result<()> {
        self.stop(guest);
        self.submit(Operation::DeleteGuest { guest })
    }

    /// Stands in for the board that would stop a guest.
    fn stop(&mut self, id: GuestId) {
        if let Some(guest) = &mut self.state.guests[id.at()].guest {
            (guest.phase, guest.wanted, guest.moving) = (Phase::Unowned, Wanted::Stopped, None);
        }
    }

    /// A guest or template of the configuration, allowed everywhere: boards that are new are not in this state.
    fn files(&self, slot: Option<GuestId>, name: &str) -> Result<GuestFiles> {
        let mut files = slot
            .and_then(|it| self.plan.files(it.at()))
            .ok_or_else(|| not_configured(name))?;
        files.guest.allowed = 0;
        Ok(files)
    }

    /// A guest of the configuration, whose addresses are free. Disks and protection depend on the boards' disks, which
    /// other checks cover.
    fn without_disks(&self, name: &str) -> Result<NewGuest> {
        let mut files = self.files(find_guest(self.wanted, name).map(|it| it.0), name)?;
        files.guest.disks.clear();
        files.guest.protect = Protection::None;
        check_addresses(&AddressMap::of(&[], &self.state), &files.guest).map_err(address_taken)?;
        GuestEntry::of(&files).build_stopped()
    }

    fn replace(&mut self, guest: GuestId, expected: Revision, name: &str) -> Result<()> {
        let NewGuest {
            replicas,
            definition,
            ..
        } = self.without_disks(name)?;
        if self.restart {
            self.stop(guest);
        }
        let change = GuestChange {
            guest,
            expected,
            replicas,
            definition,
        };
        rehearse_draft(&mut self.state, &Draft::Change { change }).map(drop)
    }

    fn check_address(&self, claim: &Claim) -> Result<()> {
        AddressMap::of(&[], &self.state)
            .check(claim)
            .map_err(address_taken)
    }

    fn set_group(&mut self, name: &str, group: Option<GroupId>, new_template: bool) -> Result<()> {
        let wanted = groups::named(self.wanted, name).ok_or_else(|| not_configured(name))?;
        let files = self.files(Some(wanted.template), name)?;
        if let Some((range, nic)) = wanted.spec.addresses.as_ref().zip(files.guest.nics.first()) {
            self.check_address(&Claim::members(name, range, nic.rules.vlan))?;
        }
        if group.is_none() && self.state.groups().count() == GROUPS {
            return Err(Code::NoSpace.error(text!(
                "a cluster has at most {GROUPS} groups, and `hearth group` lists them"
            )));
        }
        if !new_template {
            return self.submit(groups::update(&wanted.spec, group)?);
        }
        let (spec, template) = (wanted.spec.clone(), GuestEntry::of(&files).build()?);
        rehearse_draft(
            &mut self.state,
            &Draft::Group {
                group,
                spec,
                template,
            },
        )
        .map(drop)
    }

    fn delete_group(&mut self, group: GroupId) -> Result<()> {
        let specs = self.state.services().map(|it| &it.1.spec);
        let users = specs.filter(|it| it.backends == Backends::Group { group });
        if let Some(name) = users.map(|it| &it.name).next() {
            return Err(Code::Conflict.error(text!(
                "service {name} uses it. Keep the group in the file, or run `hearth service \
                 delete {name}` first"
            )));
        }
        let members = self.state.group(group).map(|it| it.members);
        members
            .unwrap_or_default()
            .iter()
            .for_each(|it| self.stop(it));
        self.submit(Operation::DeleteGroup { group })
    }

    fn set_service(&mut self, name: &str) -> Result<()> {
        let spec = services::named(self.wanted, name).ok_or_else(|| not_configured(name))?;
        self.check_address(&Claim::service(name, spec.address.into(), spec.vlan))?;
        let all = self.state.services().map(|it| &it.1.spec);
        let others = Vec::from_iter(all.filter(|it| it.name != name));
        for other in others.iter().filter(|it| it.is_at(spec.address, spec.vlan)) {
            if let Some(port) = spec.ports.iter().find(|it| has_port(&other.ports, it)) {
                let (other, port) = (&other.name, port.port);
                return Err(Code::AlreadyExists.error(text!(
                    "service {other} has port {port} of that address. Use another, or run \
                     `hearth service delete {other}` first"
                )));
            }
        }
        if others.len() == SERVICES {
            return Err(Code::NoSpace.error(text!(
                "a cluster has at most {SERVICES} services, and `hearth service list` lists them"
            )));
        }
        if let Some(board) = lacks_service_memory(&self.state).and_then(|it| self.state.board(it)) {
            return Err(Code::NoSpace.error(format!(
                "services take {SERVICE_MEMORY_MIB} MiB on each board, and {} has less left. \
                 Migrate or stop one of its guests",
                board.name
            )));
        }
        let operation = services::operation(&self.state, self.wanted, name);
        self.submit(operation.ok_or_else(|| Code::NotFound.error("a back end is missing"))?)
    }
}

/// The guest that a change may redefine, stop or remove.
fn changed_guest(change: &Change) -> Option<GuestId> {
    match change.step {
        Step::Replace { guest, .. }
        | Step::DropPending { guest, .. }
        | Step::Revise { guest }
        | Step::Delete { guest } => Some(guest),
        _ => None,
    }
}

/// Whether a change may come before those that are planned `earlier`.
fn may_overtake(change: &Change, earlier: &[Change]) -> bool {
    let is_same = |it: &Change| (it.step.kind(), &it.name) == (change.step.kind(), &change.name);
    match change.step {
        // Its guests and volumes have to leave first.
        Step::Dismiss { .. } => false,
        Step::Delete { .. } | Step::DeleteGroup { .. } => true,
        _ => !earlier.iter().any(is_same),
    }
}

fn address_taken(clash: String) -> Error {
    Code::AlreadyExists.error(format!(
        "{clash}. A running guest gives up its address only with --restart, and \
         swapping two takes two steps"
    ))
}

fn refused(change: &Change, error: Error) -> Error {
    refusal(
        error.code,
        text!("{} {}: {error}", change.step.kind(), change.name),
    )
}
