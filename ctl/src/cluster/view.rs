//! What a cluster is like: the answer of `hearth status`.

use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{Phase, Share};
use serde::Serialize;

use super::addresses::GuestAddress;
use super::alerts::Alert;
use super::clock::ClusterTime;
use super::damage::BoardDamage;
use super::group::view::{GroupStatus, MemberState};
use super::links::Links;
use super::migrate::progress::{self, MigrationProgress};
use super::overlays::OverlayUsage;
use super::protect::standing::ProtectionStatus;
use super::replicas::{Renewing, ReplicaSetStatus};
use super::service::view::ServiceStatus;
use super::words;

/// A cluster.
#[derive(Debug, Serialize)]
pub struct ClusterStatus {
    /// Its name.
    pub cluster: String,
    /// In which lab it is; nothing for one on this machine's network.
    pub lab: Option<String>,
    /// Whether nothing is wrong.
    pub well: bool,
    /// What is wrong, the gravest first.
    pub troubles: Vec<String>,
    /// What is not wrong and yet good to know.
    pub notes: Vec<String>,
    /// Whether there is a history yet.
    pub founded: bool,
    /// Who leads.
    pub leader: Option<String>,
    /// In which term.
    pub term: u64,
    /// Whose account of the agreed state this is.
    pub told_by: String,
    /// What the cluster takes the time of day for; nothing if it did not say.
    pub clock: Option<ClusterTime>,
    /// Who votes.
    pub quorum: Quorum,
    /// Whether failover is off everywhere.
    pub disarmed: bool,
    /// The first board whose guests would find no room if it were lost.
    pub no_spare_for: Option<String>,
    /// Boards and witnesses.
    pub boards: Vec<BoardStatus>,
    /// Who hears whom.
    pub links: Links,
    /// Guests.
    pub guests: Vec<GuestStatus>,
    /// Services.
    pub services: Vec<ServiceStatus>,
    /// Groups.
    pub groups: Vec<GroupStatus>,
}

impl ClusterStatus {
    /// The troubles of services and groups.
    pub fn service_troubles(&self) -> Vec<String> {
        let services = self.services.iter().filter_map(ServiceStatus::trouble);
        services
            .chain(self.groups.iter().filter_map(GroupStatus::trouble))
            .collect()
    }

    /// Those of them that are worth waiting for, because they do not come from guests that are stopped on purpose.
    pub fn unready_services(&self) -> Vec<String> {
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

    /// The guest's row, if the cluster has it.
    pub fn guest_mut(&mut self, guest: GuestId) -> Option<&mut GuestStatus> {
        self.guests.iter_mut().find(|row| row.number == guest.0)
    }
}

/// Who votes.
#[derive(Debug, Serialize)]
pub struct Quorum {
    /// Voter slots.
    pub voters: usize,
    /// Voters that the leader hears, itself among them; without a leader, those that answer this tool.
    pub present: usize,
    /// How many must be there for anything to be agreed.
    pub needed: usize,
    /// Whether there would still be so many without one of them.
    pub survives_one_more_loss: bool,
}

/// A board or witness.
#[derive(Debug, Serialize)]
pub struct BoardStatus {
    /// Its name.
    pub name: String,
    /// Whether it only votes.
    pub witness: bool,
    /// Whether it answers this tool.
    pub answers: bool,
    /// `in`, `out`, or for a witness `votes` or `out`.
    pub state: &'static str,
    /// Whether guests are to leave it.
    pub drained: bool,
    /// Whether nobody takes its guests over.
    pub disarmed: bool,
    /// Whether it has a vote now.
    pub votes: bool,
    /// Whether it leads.
    pub leads: bool,
    /// Which life of it others hear; none if nobody does.
    pub life: Option<String>,
    /// Whether that is another life than the one that was let in.
    pub rebooted: bool,
    /// For how long it has had no lease, in milliseconds.
    pub leaseless_ms: u16,
    /// What it has for guests.
    pub memory_mib: u32,
    /// What is left of it.
    pub memory_free_mib: u32,
    /// Its cores.
    pub cores: u16,
    /// How busy they are, all together; nothing if it does not say.
    pub busy_percent: Option<f64>,
    /// How warm it is, degrees Celsius; nothing if its firmware does not tell.
    pub temperature_c: Option<f64>,
    /// What holds its cores back now.
    pub slowed_by: Vec<&'static str>,
    /// What did since it was switched on, and does no more.
    pub slowed_earlier_by: Vec<&'static str>,
    /// The damage that it has found on its disk; nothing if it does not report any.
    pub damage: Option<BoardDamage>,
    /// What it reports to be wrong with it.
    pub alerts: Vec<Alert>,
    /// Its guests.
    pub guests: Vec<String>,
}

/// A guest.
#[derive(Debug, Serialize)]
pub struct GuestStatus {
    /// Its name.
    pub name: String,
    /// Its place in the cluster state.
    pub number: u16,
    /// Who manages it.
    pub manager: &'static str,
    /// The group of which it is a member.
    pub group: Option<String>,
    /// Its configured and learned IP addresses.
    pub addresses: Vec<GuestAddress>,
    /// What the operator wants of it.
    pub wanted: &'static str,
    /// How far it is.
    pub phase: &'static str,
    /// Whether it has put itself to sleep.
    pub suspended: bool,
    /// On whose board.
    pub board: Option<String>,
    /// Its ownership epoch.
    pub epoch: u64,
    /// Its vCPUs.
    pub vcpus: u16,
    /// Its memory.
    pub memory_mib: u32,
    /// Who goes first.
    pub priority: u8,
    /// How often it failed of late.
    pub failures: u8,
    /// Why it last changed its place.
    pub reason: &'static str,
    /// To which board it moves while it runs.
    pub moves_to: Option<String>,
    /// How that goes, if its board tells.
    pub move_progress: Option<MigrationProgress>,
    /// Whether it is described anew, for when it starts next.
    pub changes_at_next_start: bool,
    /// Why its last move was given up, if it was and no other is under way.
    pub stays_because: Option<&'static str>,
    /// Percent of one core that it has at the most; zero for as much as there is.
    pub cpu_cap: u16,
    /// How much each of its vCPUs counts beside others.
    pub weight: u16,
    /// Percent of one core that it has now; nothing if its board does not say.
    pub cpu_used_percent: Option<f64>,
    /// Percent of the time that its vCPUs, all together, wait for a core while others run.
    pub cpu_waited_percent: Option<f64>,
    /// What is wrong with it.
    pub trouble: Option<String>,
    /// For how many seconds it has run without a sign of life, if that is too long.
    pub silent_s: Option<u32>,
    /// Which boards have its replicated volumes, if it has any.
    pub replicas: Option<ReplicaSetStatus>,
    /// How far the other copy of them is brought up to date, while it is.
    pub volumes_renewing: Option<Renewing>,
    /// Whether it goes on when its board is lost, and what that costs.
    pub protection: ProtectionStatus,
    /// Disks that are full or nearly so.
    pub full_disks: Vec<OverlayUsage>,
}

impl GuestStatus {
    /// Whether it is as it is wanted.
    pub fn settled(&self) -> bool {
        match self.wanted {
            "running" => self.phase == words::phase(Phase::Running),
            _ => self.phase == words::phase(Phase::Unowned),
        }
    }

    /// How it is, in a word.
    pub fn state(&self) -> &'static str {
        match (self.wanted, self.phase) {
            _ if self.suspended => "suspended",
            ("stopped", phase) if phase == words::phase(Phase::Unowned) => "stopped",
            (_, phase) => phase,
        }
    }

    /// What is wrong with it, and what there is to know of its moves.
    pub fn note(&self) -> String {
        let moves = self.moves_to.iter();
        let moves =
            moves.map(|to| progress::with_progress(format!("moves to {to}"), &self.move_progress));
        let stays = self.stays_because.iter();
        let stays = stays.map(|why| format!("its last move was given up: {why}"));
        let silent = self.silent_s.iter();
        let silent = silent.map(|seconds| {
            let why = format!("`hearth why {}`", self.name);
            format!("has run for {seconds} s without a sign of life: {why}")
        });
        let full = self.full_disks.iter();
        let full = full.map(|disk| format!("{}: `hearth why {}`", disk.trouble(), self.name));
        let next = self.changes_at_next_start;
        let next = next.then(|| "was described anew, for when it starts next".to_string());
        let all: Vec<_> = self
            .trouble
            .iter()
            .cloned()
            .chain(self.volumes_renewing.iter().map(Renewing::to_string))
            .chain(silent)
            .chain(full)
            .chain(moves)
            .chain(stays)
            .chain(next)
            .chain(self.share())
            .collect();
        all.join("; ")
    }

    /// What it has of its board's cores, where the operator has said something.
    fn share(&self) -> impl Iterator<Item = String> {
        let cap = (self.cpu_cap > 0).then(|| format!("at most {} % of a core", self.cpu_cap));
        let weight = self.weight;
        let weight = (weight != Share::DEFAULT.weight).then(|| format!("weight {weight}"));
        cap.into_iter().chain(weight)
    }
}
