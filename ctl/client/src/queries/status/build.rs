//! Derives the cluster's status from a view, without further queries.

use cluster_proto::ids::{BoardId, GuestId, Incarnation, StorageId};
use cluster_proto::placement::{free_mib, missing_spare};
use cluster_proto::state::types::{Board, Guest, Phase};

use super::troubles::{notes, outage_note, troubles, unsteady_notes};
use super::types::{BoardStatus, ClusterStatus, GuestStatus};
use super::{Links, quorum};
use crate::ClusterView;
use crate::base::ids::{BoardState, DesiredState, ManagerId, ReasonId};
use crate::cluster::key_guard::holds_key;
use crate::cluster::words;
use crate::operations::groups::{GroupStatus, Sources};
use crate::operations::guests::addresses::LearnedAddressTable;
use crate::operations::guests::trouble::diagnose_guest;
use crate::operations::migrate::progress::MigrationProgress;
use crate::operations::migrate::stage;
use crate::operations::protection::ProtectionStatus;
use crate::operations::replicas::ReplicaSetStatus;
use crate::operations::services::{ServiceReports, ServiceStatus};

impl ClusterStatus {
    /// The status of the cluster with that name, as far as the view shows it.
    pub fn of(cluster: &str, view: &ClusterView) -> Self {
        let sources = Sources {
            view,
            reports: &ServiceReports::default(),
            loads: &[],
        };
        Self::from_sources(cluster, &sources)
    }

    /// The same, with what boards report about addresses, services and groups.
    pub(super) fn from_sources(cluster: &str, sources: &Sources<'_>) -> Self {
        let Sources { view, reports, .. } = *sources;
        let name = |board| view.board_name(board);
        let links = Links::of(view);
        let guests: Vec<_> = view
            .state
            .guests()
            .filter(|it| !view.state.is_template(it.0))
            .map(|(id, epoch, guest)| guest_status(view, &reports.learned, id, epoch.0, guest))
            .collect();
        let boards: Vec<_> = view
            .state
            .boards()
            .map(|(id, board)| board_status(view, id, board))
            .collect();
        let mut status = Self {
            cluster: cluster.to_string(),
            lab: None,
            tool_version: env!("CARGO_PKG_VERSION").into(),
            well: true,
            trouble_ids: Vec::new(),
            trouble_details: Vec::new(),
            troubles: Vec::new(),
            notes: Vec::new(),
            advice: Vec::new(),
            in_the_clear: Vec::new(),
            cluster_id: view.state.cluster_id.map(|it| format!("{:016x}", it.0)),
            founded: !view.era.is_blank(),
            leader: view.leader.map(name),
            term: view.state.term.0.max(newest_term(view)),
            told_by: name(view.source),
            clock: None,
            quorum: quorum(view),
            disarmed: view.state.disarmed,
            no_spare_for: missing_spare(&view.state).map(name),
            boards,
            links,
            guests,
            services: ServiceStatus::all(view, reports),
            groups: GroupStatus::all(sources),
            backup_verification: None,
        };
        for trouble in troubles(&status, view) {
            status.add_trouble(trouble);
        }
        status.add_notes(notes(&status));
        status.add_notes(unsteady_notes(view));
        status.add_notes(outage_note(view));
        status
    }
}

fn newest_term(view: &ClusterView) -> u64 {
    let reports = view.reports.iter().flatten();
    let terms = reports.map(|report| report.status.term.0);
    terms.max().unwrap_or(0)
}

fn board_status(view: &ClusterView, id: BoardId, board: &Board) -> BoardStatus {
    let reported = view.report(id);
    let echoes = view.reports.iter().flatten().flat_map(|it| &it.echoes);
    let heard = echoes.filter(|echo| echo.board == id && echo.heard);
    let incarnation = heard.map(|echo| echo.incarnation).find(|it| it.0 != 0);
    let inside = board.tenure.0 != 0;
    let memory = view.state.membership.storage_id(id).unwrap_or_default();
    let votes = memory != StorageId(0);
    BoardStatus {
        name: board.name.to_string(),
        witness: board.witness,
        answers: reported.is_some(),
        version: None,
        state: match (board.witness, inside, votes) {
            (false, true, _) => BoardState::In,
            (true, _, true) => BoardState::Votes,
            _ => BoardState::Out,
        },
        drained: board.drained,
        disarmed: board.disarmed,
        votes,
        leads: view.leader == Some(id),
        life: incarnation.map(|incarnation| format!("{:016x}", incarnation.0)),
        rebooted: incarnation.is_some_and(|incarnation| {
            inside && board.incarnation != Incarnation(0) && incarnation != board.incarnation
        }),
        leaseless_ms: reported.map_or(0, |it| it.status.leaseless_ms),
        encryption: super::encryption::of_board(view, id),
        memory_mib: board.capacity.memory_mib,
        memory_free_mib: free_mib(&view.state, id),
        cores: board.capacity.cores,
        busy_percent: None,
        temperature_c: None,
        slowed_by: Vec::new(),
        slowed_earlier_by: Vec::new(),
        slowed_by_ids: Vec::new(),
        slowed_earlier_by_ids: Vec::new(),
        damage: None,
        storage: None,
        alerts: Vec::new(),
        guests: view
            .state
            .owned_by(id)
            .map(|(_, _, guest)| guest.name.to_string())
            .collect(),
    }
}

fn guest_status(
    view: &ClusterView,
    learned: &LearnedAddressTable,
    id: GuestId,
    epoch: u64,
    guest: &Guest,
) -> GuestStatus {
    let trouble = diagnose_guest(view, id, guest);
    let owned = guest.phase != Phase::Unowned;
    GuestStatus {
        name: guest.name.to_string(),
        number: id.0,
        manager: ManagerId::from(view.state.manager(id)),
        group: view.state.group_of(id).map(|it| view.group_name(it)),
        addresses: learned.addresses(view, id),
        agent_addresses: Vec::new(),
        wanted: DesiredState::from(guest.wanted),
        phase: words::phase(guest.phase).into(),
        phase_id: guest.phase.into(),
        suspended: guest.phase == Phase::Running && view.is_asleep(id),
        board: owned.then(|| view.board_name(guest.owner)),
        epoch,
        container: view.state.is_container(id),
        holds_key: holds_key(&view.state, id),
        vcpus: view.state.definition(id).vcpus,
        memory_mib: view.state.definition(id).memory_mib,
        ram_mib: view.ram_mib(id),
        priority: guest.settings.priority,
        policy: view.state.guest_policy(id).into(),
        failures: guest.failures,
        reason: words::guest_reason(guest).into(),
        reason_id: guest.cause().into(),
        moves_to: guest.moving.as_ref().map(|order| view.board_name(order.to)),
        move_progress: MigrationProgress::of(view, id),
        changes_at_next_start: view.state.pending(id).is_some(),
        stays_because: stage::abort_reason(guest).map(|it| words::abort_reason(it).into()),
        stays_because_id: stage::abort_reason(guest).map(ReasonId::from),
        cpu_cap: guest.share.cap,
        weight: guest.share.weight,
        cpu_used_percent: None,
        cpu_waited_percent: None,
        trouble_id: trouble.as_ref().map(|it| it.id),
        trouble: trouble.map(|it| it.text),
        silent_s: None,
        symptom: None,
        symptom_id: None,
        replicas: ReplicaSetStatus::of(view, id),
        volumes_renewing: None,
        protection: ProtectionStatus::of(view, id),
        last_backup: None,
        full_disks: Vec::new(),
    }
}
