//! The types of the cluster's status.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::Share;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backups::{BackupVerification, LastBackup};
use super::{Links, Quorum};
use crate::base::ids::{
    BoardState, DesiredState, EncryptionId, GuestState, ManagerId, PhaseId, ReasonId, TroubleId,
};
use crate::base::trouble::{SubjectId, Trouble};
use crate::cluster::connection::ClusterTime;
use crate::operations::boards::alerts::Alert;
use crate::operations::boards::damage::BoardDamage;
use crate::operations::boards::health::Throttle;
use crate::operations::boards::storage::BoardStorage;
use crate::operations::groups::{GroupStatus, MemberState};
use crate::operations::guest_agent::ClaimedAddress;
use crate::operations::guests::addresses::GuestAddress;
use crate::operations::guests::health::SymptomId;
use crate::operations::guests::overlays::OverlayUsage;
use crate::operations::migrate::progress::{self, MigrationProgress};
use crate::operations::policy::Policy;
use crate::operations::protection::ProtectionStatus;
use crate::operations::replicas::{ReplicaSetStatus, ResyncStatus};
use crate::operations::services::ServiceStatus;
use crate::{Advice, Text};

/// The status of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The cluster's name.
    pub cluster: String,
    /// Its ID in hexadecimal, once a board has joined. A reform keeps it, and a new founding does not.
    #[serde(default)]
    pub cluster_id: Option<String>,
    /// The name of its emulated network. Absent for real boards.
    pub lab: Option<String>,
    /// The version of the tool or server that gives this answer.
    #[serde(default)]
    pub tool_version: String,
    /// Whether nothing is wrong.
    pub well: bool,
    /// What is wrong, the gravest first.
    pub troubles: Vec<Text>,
    /// The kind of each of the `troubles`, in the same order.
    #[serde(default)]
    pub trouble_ids: Vec<TroubleId>,
    /// Each of the `troubles` with its subject and its advice, in the same order.
    #[serde(default)]
    pub trouble_details: Vec<Trouble>,
    /// What is worth knowing, but not wrong.
    pub notes: Vec<Text>,
    /// The commands that `troubles` and `notes` advise.
    #[serde(default)]
    pub advice: Vec<Advice>,
    /// What crosses the network unencrypted, and because of which boards. These are troubles unless the configuration
    /// has `encrypt = false`.
    #[serde(default)]
    pub in_the_clear: Vec<Text>,
    /// Whether the cluster has formed, which at first takes all voters.
    pub founded: bool,
    /// The leader, if there is one.
    pub leader: Option<String>,
    /// The newest election term.
    pub term: u64,
    /// The board that the cluster state was read from.
    pub told_by: String,
    /// The cluster's time of day, if it was reported.
    pub clock: Option<ClusterTime>,
    /// The number of voters, and how many are present.
    pub quorum: Quorum,
    /// Whether failover is off everywhere.
    pub disarmed: bool,
    /// The first board whose guests would not all fit elsewhere if it were lost.
    pub no_spare_for: Option<String>,
    /// Boards and witnesses.
    pub boards: Vec<BoardStatus>,
    /// The connectivity between boards.
    pub links: Links,
    /// Guests.
    pub guests: Vec<GuestStatus>,
    /// Services.
    #[serde(default)]
    pub services: Vec<ServiceStatus>,
    /// Groups.
    #[serde(default)]
    pub groups: Vec<GroupStatus>,
    /// How far the schedule has read the backups back; `null` before its first attempt.
    #[serde(default)]
    pub backup_verification: Option<BackupVerification>,
}

impl ClusterStatus {
    /// Records a trouble, which makes the cluster not well.
    pub fn add_trouble(&mut self, trouble: Trouble) {
        self.well = false;
        self.trouble_ids.push(trouble.id);
        self.troubles.push(trouble.text.clone());
        Advice::merge(&mut self.advice, trouble.text.advice());
        self.trouble_details.push(trouble.or_explained());
    }

    /// Adds notes, and lists their advice.
    pub(super) fn add_notes(&mut self, notes: impl IntoIterator<Item = Text>) {
        self.notes.extend(notes);
        Advice::merge(&mut self.advice, self.notes.iter().flat_map(Text::advice));
    }

    /// Records a guest's trouble. Its sentence begins with the guest's name.
    pub(super) fn add_guest_trouble(&mut self, guest: &str, mut trouble: Trouble) {
        trouble.text = text!("guest {guest}: {}", trouble.text);
        self.add_trouble(trouble.of(SubjectId::Guest, guest));
    }

    /// Drops the troubles for which `keeps` is false, and all advice but that of the others. It does not change `well`.
    pub fn retain_troubles(&mut self, keeps: impl Fn(&Trouble) -> bool) {
        self.trouble_details.retain(keeps);
        let details = &self.trouble_details;
        (self.trouble_ids, self.troubles) =
            details.iter().map(|it| (it.id, it.text.clone())).unzip();
        self.advice
            .retain(|advice| details.iter().any(|it| it.advice.contains(advice)));
    }

    /// The troubles of services and groups that are worth waiting for, because they do not come from guests that are
    /// stopped on purpose.
    pub fn unready_services(&self) -> Vec<Text> {
        let services = self
            .services
            .iter()
            .filter(|it| it.backends.iter().any(|it| it.expected));
        let groups = self
            .groups
            .iter()
            .filter(|it| it.members.iter().all(|it| it.state != MemberState::Stopped));
        services
            .filter_map(ServiceStatus::trouble)
            .chain(groups.filter_map(GroupStatus::trouble))
            .collect()
    }

    /// The row of the board or witness, if the cluster has it.
    pub(super) fn board_mut(&mut self, name: &str) -> Option<&mut BoardStatus> {
        self.boards.iter_mut().find(|row| row.name == name)
    }

    /// The guest's row, if the cluster has it.
    pub(super) fn guest_mut(&mut self, guest: GuestId) -> Option<&mut GuestStatus> {
        self.guests.iter_mut().find(|row| row.number == guest.0)
    }
}

/// A board or witness.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BoardStatus {
    /// Its name.
    pub name: String,
    /// Whether it only votes.
    pub witness: bool,
    /// Whether it answers this client.
    pub answers: bool,
    /// The version of Hearth that it runs, if it answers.
    pub version: Option<String>,
    /// `in`, `out`, or for a witness `votes` or `out`.
    pub state: BoardState,
    /// Whether it is being drained, or has been.
    pub drained: bool,
    /// Whether failover from it is off.
    pub disarmed: bool,
    /// Whether it has a vote now.
    pub votes: bool,
    /// Whether it leads.
    pub leads: bool,
    /// The incarnation (a random number per boot) that its peers hear, in hexadecimal.
    pub life: Option<String>,
    /// Whether that differs from the incarnation that has joined the cluster.
    pub rebooted: bool,
    /// For how long it has had no lease, in milliseconds.
    pub leaseless_ms: u16,
    /// What it encrypts; `unknown` if nobody hears it.
    #[serde(default)]
    pub encryption: EncryptionId,
    /// The memory that it has for guests.
    pub memory_mib: u32,
    /// The part of that memory which is free.
    pub memory_free_mib: u32,
    /// The number of its cores.
    pub cores: u16,
    /// Its load in percent of all cores, if it reports one.
    pub busy_percent: Option<f64>,
    /// Its chip's temperature, if its firmware reports it.
    pub temperature_c: Option<f64>,
    /// What throttles its cores now.
    pub slowed_by: Vec<String>,
    /// The identifiers of `slowed_by`.
    #[serde(default)]
    pub slowed_by_ids: Vec<Throttle>,
    /// What has throttled them since it booted, and no longer does.
    pub slowed_earlier_by: Vec<String>,
    /// The identifiers of `slowed_earlier_by`.
    #[serde(default)]
    pub slowed_earlier_by_ids: Vec<Throttle>,
    /// The damage that it has found on its disk; nothing if it does not report any.
    pub damage: Option<BoardDamage>,
    /// The space and health of its disk, if it has one and reports them.
    pub storage: Option<BoardStorage>,
    /// What it reports to be wrong with it.
    #[serde(default)]
    pub alerts: Vec<Alert>,
    /// Its guests.
    pub guests: Vec<String>,
}

/// A guest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GuestStatus {
    /// Its name.
    pub name: String,
    /// Its slot in the cluster state.
    pub number: u16,
    /// Who manages it.
    #[serde(default)]
    pub manager: ManagerId,
    /// The group of which it is a member.
    pub group: Option<String>,
    /// Its configured and learned IP addresses.
    #[serde(default)]
    pub addresses: Vec<GuestAddress>,
    /// The addresses that its agent claims, which nothing has verified.
    #[serde(default)]
    pub agent_addresses: Vec<ClaimedAddress>,
    /// Its desired state.
    pub wanted: DesiredState,
    /// Its lifecycle phase in words.
    pub phase: String,
    /// The identifier of `phase`.
    #[serde(default)]
    pub phase_id: PhaseId,
    /// Whether the guest has suspended itself.
    pub suspended: bool,
    /// Its board, if it has one.
    pub board: Option<String>,
    /// Its ownership epoch.
    pub epoch: u64,
    /// The number of its vCPUs.
    pub vcpus: u16,
    /// What it takes of its board's memory: `ram_mib`, its firmware's flash, and its ephemeral disks' overlays.
    pub memory_mib: u32,
    /// The size of its own memory, as configured.
    #[serde(default)]
    pub ram_mib: u32,
    /// Whether it runs a container image.
    #[serde(default)]
    pub container: bool,
    /// Whether it is the server guest, whose volume holds the cluster's key.
    #[serde(default)]
    pub holds_key: bool,
    /// Its placement priority; a higher one wins.
    pub priority: u8,
    /// The number of its recent failures.
    pub failures: u8,
    /// Why its placement last changed.
    pub reason: String,
    /// The identifier of `reason`.
    #[serde(default)]
    pub reason_id: ReasonId,
    /// The destination of its live migration, if one is in flight.
    pub moves_to: Option<String>,
    /// That migration's progress, if its board reports it.
    pub move_progress: Option<MigrationProgress>,
    /// Whether a new configuration takes effect at its next start.
    pub changes_at_next_start: bool,
    /// Why its last migration was aborted, unless another is in flight.
    pub stays_because: Option<String>,
    /// The identifier of `stays_because`.
    pub stays_because_id: Option<ReasonId>,
    /// Its CPU cap in percent of one core; zero for no cap.
    pub cpu_cap: u16,
    /// The scheduling weight of each of its vCPUs.
    pub weight: u16,
    /// Its CPU usage in percent of one core, if its board reports it.
    pub cpu_used_percent: Option<f64>,
    /// The time that its vCPUs wait for a core, summed up, in percent.
    pub cpu_waited_percent: Option<f64>,
    /// What is wrong with it.
    pub trouble: Option<Text>,
    /// The identifier of `trouble`.
    pub trouble_id: Option<TroubleId>,
    /// For how many seconds it has run without a sign of life, if that is too long.
    pub silent_s: Option<u32>,
    /// Why it is dead or seems so, although it runs.
    pub symptom: Option<Text>,
    /// The identifier of `symptom`.
    pub symptom_id: Option<SymptomId>,
    /// The state of the guest's replicated volumes.
    pub replicas: Option<ReplicaSetStatus>,
    /// The progress of a resync of its volumes.
    pub volumes_renewing: Option<ResyncStatus>,
    /// Its protection against the loss of its board.
    pub protection: ProtectionStatus,
    /// Its failover delay and check.
    #[serde(default)]
    pub policy: Policy,
    /// Its last backup and last tried restore; `null` if it neither has backups nor is meant to.
    pub last_backup: Option<LastBackup>,
    /// Disks that are full or nearly so.
    pub full_disks: Vec<OverlayUsage>,
}

impl GuestStatus {
    /// Whether it has reached its desired state.
    pub fn settled(&self) -> bool {
        match self.wanted {
            DesiredState::Running => self.phase_id == PhaseId::Running && !self.is_paused(),
            _ => self.phase_id == PhaseId::Unowned,
        }
    }

    /// Whether it is frozen, because its board is absent or reaches no quorum.
    pub fn is_paused(&self) -> bool {
        self.phase_id != PhaseId::Unowned
            && matches!(
                self.trouble_id,
                Some(
                    TroubleId::BoardSilent
                        | TroubleId::NoLeader
                        | TroubleId::Unplaceable
                        | TroubleId::AwaitingVolumes
                )
            )
    }

    /// Its phase and desired state in one word.
    pub fn state(&self) -> GuestState {
        match self.phase_id {
            _ if self.is_paused() => GuestState::Waiting,
            _ if self.suspended => GuestState::Suspended,
            PhaseId::Unowned if self.wanted == DesiredState::Stopped => GuestState::Stopped,
            PhaseId::Unowned => GuestState::Waiting,
            PhaseId::Starting => GuestState::Starting,
            PhaseId::Running => GuestState::Running,
            PhaseId::Leaving => GuestState::Leaving,
            PhaseId::Unknown => GuestState::Unknown,
        }
    }

    /// The [state](Self::state) in words.
    pub fn state_text(&self) -> &str {
        match self.state() {
            _ if self.is_paused() => "paused",
            GuestState::Unknown => &self.phase,
            other => other.as_str(),
        }
    }

    /// Summarises its troubles, migrations and special settings in one line.
    pub fn note(&self) -> Text {
        let why = text!("`hearth why {}`", self.name);
        let mut all = Vec::from_iter(self.trouble.clone());
        all.extend(self.volumes_renewing.iter().map(|it| it.to_string().into()));
        if self.symptom != self.trouble {
            all.extend(self.symptom.clone());
        }
        let silent = self.silent_s;
        all.extend(silent.map(|it| text!("has run for {it} s without a sign of life: {why}")));
        let full = self.full_disks.iter();
        all.extend(full.map(|disk| text!("{}: {why}", disk.trouble())));
        let moves = self.moves_to.iter().map(|to| text!("migrating to {to}"));
        all.extend(moves.map(|it| progress::with_progress(it, &self.move_progress)));
        let stays = self.stays_because.iter();
        all.extend(stays.map(|why| text!("its last migration was aborted: {why}")));
        if self.changes_at_next_start {
            all.push("has changes that take effect at its next start".into());
        }
        all.extend(self.share());
        Text::join(&all, "; ")
    }

    /// Describes its cap and weight, unless they are the defaults.
    fn share(&self) -> impl Iterator<Item = Text> {
        let cap = (self.cpu_cap > 0).then(|| text!("at most {} % of a core", self.cpu_cap));
        let weight = self.weight;
        let weight = (weight != Share::DEFAULT.weight).then(|| text!("weight {weight}"));
        cap.into_iter().chain(weight)
    }
}

/// All guests.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GuestList {
    /// The guests, by number.
    pub guests: Vec<GuestStatus>,
}
