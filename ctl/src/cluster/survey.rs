//! Works out what a cluster is like from what its boards said.

use cluster_proto::ids::{BoardId, GuestId, Incarnation, StorageId};
use cluster_proto::placement::{free_mib, missing_spare};
use cluster_proto::state::types::{Board, Guest, Phase};

use super::addresses::LearnedAddressTable;
use super::group::view::{GroupStatus, Sources};
use super::links::Links;
use super::migrate::progress::MigrationProgress;
use super::migrate::stage;
use super::protect::standing::ProtectionStatus;
use super::replicas::ReplicaSetStatus;
use super::service::view::{ServiceReports, ServiceStatus};
use super::session::ClusterView;
use super::troubles::{guest_trouble, notes, troubles};
use super::view::{BoardStatus, ClusterStatus, GuestStatus, Quorum};
use super::words;

impl ClusterStatus {
    /// Of what was seen of `cluster`.
    pub fn of(cluster: &str, view: &ClusterView) -> Self {
        let reports = &ServiceReports::default();
        Self::from_sources(
            cluster,
            &Sources {
                view,
                reports,
                loads: &[],
            },
        )
    }

    /// The same, with what boards report about addresses, services and groups.
    pub fn from_sources(cluster: &str, sources: &Sources<'_>) -> Self {
        let Sources {
            view: look,
            reports,
            ..
        } = *sources;
        let name = |board| look.board_name(board);
        let links = Links::of(look);
        let guests: Vec<_> = look
            .state
            .guests()
            .filter(|it| !look.state.is_successor(it.0) && !look.state.is_template(it.0))
            .map(|(id, epoch, guest)| guest_status(look, &reports.learned, id, epoch.0, guest))
            .collect();
        let boards: Vec<_> = look
            .state
            .boards()
            .map(|(id, board)| board_status(look, id, board))
            .collect();
        let mut status = Self {
            cluster: cluster.to_string(),
            lab: None,
            well: false,
            troubles: Vec::new(),
            notes: Vec::new(),
            founded: !look.era.is_blank(),
            leader: look.leader.map(name),
            term: look.state.term.0.max(newest_term(look)),
            told_by: name(look.source),
            clock: None,
            quorum: quorum(look),
            disarmed: look.state.disarmed,
            no_spare_for: missing_spare(&look.state).map(name),
            boards,
            links,
            guests,
            services: ServiceStatus::all(look, reports),
            groups: GroupStatus::all(sources),
        };
        status.troubles = troubles(&status, look);
        status.notes = notes(&status);
        status.well = status.troubles.is_empty();
        status
    }
}

fn newest_term(view: &ClusterView) -> u64 {
    let reports = view.reports.iter().flatten();
    let terms = reports.map(|report| report.status.term.0);
    terms.max().unwrap_or(0)
}

/// Who votes, and who of them is there.
pub fn quorum(view: &ClusterView) -> Quorum {
    let membership = &view.state.seats;
    let voters = membership.iter().count();
    let heard = |board: BoardId| match view.leader.and_then(|leader| view.report(leader)) {
        Some(reported) => {
            view.leader == Some(board)
                || reported
                    .echoes
                    .iter()
                    .any(|it| it.board == board && it.heard)
        }
        // A leader that is out of this tool's reach may still lead the others.
        None if view.leader.is_some() => view.is_heard(board),
        None => view.report(board).is_some(),
    };
    let blank = view.era.is_blank();
    // Before the founding nobody has taken a voter slot.
    let is_assigned = |memory: StorageId| blank || memory != StorageId(0);
    let present = membership
        .iter()
        .filter(|(_, board, memory)| is_assigned(*memory) && heard(*board))
        .count();
    // A voter slot that is empty for a moment counts for no majority.
    let taken = if blank { voters } else { membership.taken() };
    let needed = taken / 2 + 1;
    Quorum {
        voters,
        present,
        needed,
        survives_one_more_loss: present > needed,
    }
}

fn board_status(view: &ClusterView, id: BoardId, board: &Board) -> BoardStatus {
    let reported = view.report(id);
    let echoes = view.reports.iter().flatten().flat_map(|it| &it.echoes);
    let heard = echoes.filter(|echo| echo.board == id && echo.heard);
    let incarnation = heard.map(|echo| echo.incarnation).find(|it| it.0 != 0);
    let inside = board.tenure.0 != 0;
    let memory = view.state.seats.storage_id(id).unwrap_or_default();
    let votes = memory != StorageId(0);
    BoardStatus {
        name: board.name.to_string(),
        witness: board.witness,
        answers: reported.is_some(),
        state: match (board.witness, inside, votes) {
            (false, true, _) => "in",
            (true, _, true) => "votes",
            _ => "out",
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
        memory_mib: board.capacity.memory_mib,
        memory_free_mib: free_mib(&view.state, id),
        cores: board.capacity.cores,
        busy_percent: None,
        temperature_c: None,
        slowed_by: Vec::new(),
        slowed_earlier_by: Vec::new(),
        damage: None,
        alerts: Vec::new(),
        guests: view
            .state
            .owned_by(id)
            .map(|(_, _, guest)| guest.spec.name.to_string())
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
    let owned = guest.phase != Phase::Unowned;
    GuestStatus {
        name: guest.spec.name.to_string(),
        number: id.0,
        manager: words::manager(view.state.manager(id)),
        group: view.state.group_of(id).map(|it| view.group_name(it)),
        addresses: learned.addresses(view, id),
        wanted: words::wanted(guest.wanted),
        phase: words::phase(guest.phase),
        suspended: guest.phase == Phase::Running && view.is_asleep(id),
        board: owned.then(|| view.board_name(guest.owner)),
        epoch,
        vcpus: guest.spec.vcpus,
        memory_mib: guest.spec.memory_mib,
        priority: guest.spec.priority,
        failures: guest.failures,
        reason: words::guest_reason(guest),
        moves_to: guest.moving.as_ref().map(|order| view.board_name(order.to)),
        move_progress: MigrationProgress::of(view, id),
        changes_at_next_start: view.state.successor(id).is_some(),
        stays_because: stage::abort_reason(guest).map(words::abort_reason),
        cpu_cap: guest.share.cap,
        weight: guest.share.weight,
        cpu_used_percent: None,
        cpu_waited_percent: None,
        trouble: guest_trouble(view, id, guest),
        silent_s: None,
        replicas: ReplicaSetStatus::of(view, id),
        volumes_renewing: None,
        protection: ProtectionStatus::of(view, id),
        full_disks: Vec::new(),
    }
}
