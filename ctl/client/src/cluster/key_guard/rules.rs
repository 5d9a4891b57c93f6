//! What each operation and service message does to guests and volumes. One that is not listed needs an admin.

use cluster_proto::ids::GuestId;
use cluster_proto::service::ServiceMessage as Message;
use cluster_proto::service::guest_agent::GuestAgentCommand;
use cluster_proto::service::jobs::{ExportMode, ImportTarget, JobRequest, JobTask, Origin};
use cluster_proto::state::types::{
    Backends, Definition, Draft, Manager, Name, Operation, PowerOffAction, Wanted,
};
use cluster_proto::wire::codec::whole;

use super::{Policy, Use};
use crate::{Code, Result};

const UNLISTED: &str = "the request concerns the whole cluster";

/// True for questions about status, and for the parts of a transfer whose start has been checked.
pub(super) fn is_harmless(message: &Message<'_>) -> bool {
    if let Message::AskGuestAgent { request, .. } = message {
        return request.command == GuestAgentCommand::Interfaces;
    }
    matches!(
        message,
        Message::Ask { .. }
            | Message::AskAddresses { .. }
            | Message::AskAlert { .. }
            | Message::AskCards { .. }
            | Message::AskCheckpoints {}
            | Message::AskArchived { .. }
            | Message::AskCounts { .. }
            | Message::AskCourses {}
            | Message::AskDamage { .. }
            | Message::AskDatasets { .. }
            | Message::AskDisk {}
            | Message::AskFull {}
            | Message::AskGuestHealth {}
            | Message::AskHealth {}
            | Message::AskImage { tool: 0, .. }
            | Message::AskLoad {}
            | Message::AskLog { .. }
            | Message::AskRenewals {}
            | Message::AskService { .. }
            | Message::AskSilent {}
            | Message::AskSuspended {}
            | Message::AskTime {}
            | Message::AskUnstarted { .. }
            | Message::CancelJob { .. }
            | Message::Diagnose { .. }
            | Message::Follow { .. }
            | Message::Offer { .. }
            | Message::Piece { .. }
            | Message::Time { .. }
    )
}

impl Policy<'_> {
    pub(super) fn operation(&self, operation: &Operation) -> Result<()> {
        use Operation::*;
        match *operation {
            Restore { guest, .. }
            | SetManager {
                guest,
                manager: Manager::Kubernetes | Manager::Trial,
            }
            | CreateGroup {
                original: guest, ..
            }
            | UpdateGroup {
                original: Some(guest),
                ..
            } => self.guest(guest, Use::Copy),
            DeleteGuest { guest }
            | Want {
                guest,
                wanted: Wanted::Stopped,
            }
            | Shutdown {
                guest,
                then: PowerOffAction::Stop,
                ..
            }
            | Stop {
                guest,
                then: PowerOffAction::Stop,
                ..
            } => self.guest(guest, Use::Stop),
            Want { guest, .. }
            | Shutdown { guest, .. }
            | Stop { guest, .. }
            | SetStopTimeout { guest, .. }
            | Restart { guest }
            | Scale { guest, .. }
            | DiscardChange { guest, .. }
            | Limit { guest, .. }
            | Force { guest, .. }
            | ForceFormer { guest, .. }
            | Relocate { guest, .. }
            | MoveReplica { guest, .. }
            | Protect { guest, .. }
            | SetRules { guest, .. }
            | Replicate { guest, .. }
            | Localize { guest }
            | ReplicateStopped { guest, .. }
            | LocalizeStopped { guest, .. }
            | GrowVolume { guest, .. }
            | Revise { guest, .. }
            | SetManager { guest, .. }
            | SetVolumeOptions { guest, .. }
            | PlaceReplicas { guest, .. }
            | SetPowerOffAction { guest, .. }
            | RecordBackup { guest, .. }
            | StartAfter { guest, .. }
            | SetPolicy { guest, .. }
            | DescribeHome { guest, .. } => self.guest(guest, Use::Reach),
            RecordVolume { ref volume } => self.volume(&volume.name, Use::Reach),
            DeleteVolume { ref name, .. } => self.volume(name, Use::Reach),
            CreateService { ref spec } | UpdateService { ref spec, .. } => match spec.backends {
                Backends::Guests { guests } => self.reach(guests.iter()),
                Backends::Group { .. } => Ok(()),
            },
            // Whoever drains or balances boards moves the server along with the other guests.
            Migrate { .. }
            | CancelMove { .. }
            | Drain { .. }
            | Balance { .. }
            | Disarm { .. }
            | DisarmAll { .. }
            | Follow { .. }
            | DeleteService { .. }
            | UpdateGroup { .. }
            | RollGroup { .. }
            | DeleteGroup { .. }
            | KeepConfiguration { .. }
            | ReplaceConfiguration { .. }
            | RecordMove { .. }
            | RecordBackupDamage { .. }
            | RecordVerification { .. } => Ok(()),
            _ => self.require_admin(UNLISTED),
        }
    }

    /// A draft is checked whole. Its `Stage` and `Commit` are opaque, so only an admin may submit those directly.
    pub(super) fn draft(&self, draft: &Draft) -> Result<()> {
        match draft {
            Draft::Create { guest } => {
                let is_copy = matches!(guest.manager, Manager::Kubernetes | Manager::Trial);
                self.definition(&guest.definition, is_copy)
            }
            Draft::Change { change } => {
                self.guest(change.guest, Use::Reach)?;
                self.definition(&change.definition, false)
            }
            Draft::Group { template, .. } => self.definition(&template.definition, true),
        }
    }

    fn definition(&self, definition: &Definition, is_copy: bool) -> Result<()> {
        definition.images().try_for_each(|it| self.image(it))?;
        definition.stored().try_for_each(|it| match is_copy {
            true => self.volume(&it.name, Use::Copy),
            false => self.new_volume(&it.name),
        })
    }

    pub(super) fn message(&self, message: &Message<'_>) -> Result<()> {
        let malformed = |_| Code::InvalidRequest.error("a request for a volume is malformed");
        match *message {
            Message::Save { guest, .. } => self.guest(guest, Use::Copy),
            Message::Listen { guest, .. }
            | Message::Input { guest, .. }
            | Message::AskGuestAgent { guest, .. }
            | Message::TellInit { guest, .. }
            | Message::AskLastOutput { guest, .. }
            | Message::Wake { guest }
            | Message::Compare { guest, .. } => self.guest(guest, Use::Reach),
            Message::Job { request, .. } => {
                self.job(&whole::<JobRequest>(request).map_err(malformed)?.task)
            }
            _ => self.require_admin(UNLISTED),
        }
    }

    fn job(&self, task: &JobTask) -> Result<()> {
        use JobTask::*;
        match task {
            Create {
                name,
                origin: Some(base),
                ..
            }
            | CreateReplica {
                name,
                origin: Some(base),
                ..
            }
            | ImportOver { name, base, .. } => {
                self.new_volume(name).and(self.origin(base, Use::Copy))
            }
            DeleteTemplate { name }
            | Import {
                name,
                target: ImportTarget::Template { .. },
                ..
            } => self.template(name),
            Patch { name, volume, .. } => self.new_volume(name).and(self.volume(volume, Use::Copy)),
            Create { name, .. } | CreateReplica { name, .. } | Import { name, .. } => {
                self.new_volume(name)
            }
            Repair { origin, .. }
            | Export {
                origin,
                mode: ExportMode::Ranges,
                ..
            } => self.origin(origin, Use::Reach),
            Export { origin, .. } => self.origin(origin, Use::Copy),
            Snapshot { volumes, .. } | DeleteSnapshot { volumes, .. } => {
                self.volumes(volumes, Use::Reach)
            }
            Rollback { volumes, .. } => self.volumes(volumes, Use::Stop),
            Grow { name, .. } | Remove { name, .. } | Mark { name, .. } => {
                self.volume(name, Use::Reach)
            }
            Exchange {
                name,
                replacement,
                keep_as,
            } => [name, replacement, keep_as]
                .into_iter()
                .try_for_each(|it| self.volume(it, Use::Copy)),
            SnapshotOnSave { name, volumes } => self
                .volumes(volumes, Use::Copy)
                .and(self.volume(name, Use::Copy)),
            Scrub { .. } | Measure {} | Refresh {} => Ok(()),
            GrowPool {} => self.require_admin(UNLISTED),
        }
    }

    fn origin(&self, origin: &Origin, usage: Use) -> Result<()> {
        match origin {
            Origin::Volume { name } | Origin::Snapshot { volume: name, .. } => {
                self.volume(name, usage)
            }
            Origin::Template { .. } => Ok(()),
        }
    }

    fn volumes(&self, names: &[Name], usage: Use) -> Result<()> {
        names.iter().try_for_each(|it| self.volume(it, usage))
    }

    fn reach(&self, guests: impl IntoIterator<Item = GuestId>) -> Result<()> {
        guests
            .into_iter()
            .try_for_each(|it| self.guest(it, Use::Reach))
    }
}
