//! Works out what a cluster is like from what its boards said.

use cluster_proto::ids::{BoardId, GuestId, Incarnation, StorageId};
use cluster_proto::placement::{free_mib, missing_spare};
use cluster_proto::state::types::{Board, Guest, Phase};

use super::addresses::Learned;
use super::group::view::{GroupView, Sources};
use super::links::Links;
use super::migrate::progress::MoveProgress;
use super::migrate::stage;
use super::protect::standing::Standing;
use super::replicas::Replicas;
use super::service::view::{Reports, ServiceView};
use super::session::Look;
use super::troubles::{guest_trouble, notes, troubles};
use super::view::{BoardView, GuestView, Quorum, View};
use super::words;

impl View {
    /// Of what was seen of `cluster`.
    pub fn of(cluster: &str, look: &Look) -> Self {
        let reports = &Reports::default();
        Self::from_sources(
            cluster,
            &Sources {
                look,
                reports,
                loads: &[],
            },
        )
    }

    /// The same, with what boards report about addresses, services and groups.
    pub fn from_sources(cluster: &str, sources: &Sources<'_>) -> Self {
        let Sources { look, reports, .. } = *sources;
        let name = |board| look.board_name(board);
        let links = Links::of(look);
        let guests: Vec<_> = look
            .ledger
            .guests()
            .filter(|it| !look.ledger.is_successor(it.0) && !look.ledger.is_template(it.0))
            .map(|(id, epoch, guest)| guest_view(look, &reports.learned, id, epoch.0, guest))
            .collect();
        let boards: Vec<_> = look
            .ledger
            .boards()
            .map(|(id, board)| board_view(look, id, board))
            .collect();
        let mut view = Self {
            cluster: cluster.to_string(),
            lab: None,
            well: false,
            troubles: Vec::new(),
            notes: Vec::new(),
            founded: !look.era.is_blank(),
            leader: look.leader.map(name),
            term: look.ledger.term.0.max(newest_term(look)),
            told_by: name(look.source),
            clock: None,
            quorum: quorum(look),
            disarmed: look.ledger.disarmed,
            no_spare_for: missing_spare(&look.ledger).map(name),
            boards,
            links,
            guests,
            services: ServiceView::all(look, reports),
            groups: GroupView::all(sources),
        };
        view.troubles = troubles(&view, look);
        view.notes = notes(&view);
        view.well = view.troubles.is_empty();
        view
    }
}

fn newest_term(look: &Look) -> u64 {
    let reports = look.reports.iter().flatten();
    let terms = reports.map(|report| report.status.term.0);
    terms.max().unwrap_or(0)
}

/// Who votes, and who of them is there.
pub fn quorum(look: &Look) -> Quorum {
    let membership = &look.ledger.seats;
    let voters = membership.iter().count();
    let heard = |board: BoardId| match look.leader.and_then(|leader| look.report(leader)) {
        Some(told) => {
            look.leader == Some(board) || told.echoes.iter().any(|it| it.board == board && it.heard)
        }
        // A leader that is out of this tool's reach may still lead the others.
        None if look.leader.is_some() => look.is_heard(board),
        None => look.report(board).is_some(),
    };
    let blank = look.era.is_blank();
    // Before the founding nobody has taken a voter slot.
    let seated = |memory: StorageId| blank || memory != StorageId(0);
    let present = membership
        .iter()
        .filter(|(_, board, memory)| seated(*memory) && heard(*board))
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

fn board_view(look: &Look, id: BoardId, board: &Board) -> BoardView {
    let told = look.report(id);
    let lives = look.reports.iter().flatten().flat_map(|it| &it.echoes);
    let heard = lives.filter(|echo| echo.board == id && echo.heard);
    let life = heard.map(|echo| echo.incarnation).find(|it| it.0 != 0);
    let inside = board.tenure.0 != 0;
    let memory = look.ledger.seats.storage_id(id).unwrap_or_default();
    let votes = memory != StorageId(0);
    BoardView {
        name: board.name.to_string(),
        witness: board.witness,
        answers: told.is_some(),
        state: match (board.witness, inside, votes) {
            (false, true, _) => "in",
            (true, _, true) => "votes",
            _ => "out",
        },
        drained: board.drained,
        disarmed: board.disarmed,
        votes,
        leads: look.leader == Some(id),
        life: life.map(|life| format!("{:016x}", life.0)),
        rebooted: life.is_some_and(|life| {
            inside && board.incarnation != Incarnation(0) && life != board.incarnation
        }),
        leaseless_ms: told.map_or(0, |it| it.status.leaseless_ms),
        memory_mib: board.capacity.memory_mib,
        memory_free_mib: free_mib(&look.ledger, id),
        cores: board.capacity.cores,
        busy_percent: None,
        temperature_c: None,
        slowed_by: Vec::new(),
        slowed_earlier_by: Vec::new(),
        damage: None,
        alerts: Vec::new(),
        guests: look
            .ledger
            .owned_by(id)
            .map(|(_, _, guest)| guest.spec.name.to_string())
            .collect(),
    }
}

fn guest_view(look: &Look, learned: &Learned, id: GuestId, epoch: u64, guest: &Guest) -> GuestView {
    let owned = guest.phase != Phase::Unowned;
    GuestView {
        name: guest.spec.name.to_string(),
        number: id.0,
        manager: words::manager(look.ledger.manager(id)),
        group: look.ledger.group_of(id).map(|it| look.group_name(it)),
        addresses: learned.addresses(look, id),
        wanted: words::wanted(guest.wanted),
        phase: words::phase(guest.phase),
        suspended: guest.phase == Phase::Running && look.is_asleep(id),
        board: owned.then(|| look.board_name(guest.owner)),
        epoch,
        vcpus: guest.spec.vcpus,
        memory_mib: guest.spec.memory_mib,
        priority: guest.spec.priority,
        failures: guest.failures,
        reason: words::guest_reason(guest),
        moves_to: guest.moving.as_ref().map(|order| look.board_name(order.to)),
        move_progress: MoveProgress::of(look, id),
        changes_at_next_start: look.ledger.successor(id).is_some(),
        stays_because: stage::given_up(guest).map(words::stay),
        cpu_cap: guest.share.cap,
        weight: guest.share.weight,
        cpu_used_percent: None,
        cpu_waited_percent: None,
        trouble: guest_trouble(look, id, guest),
        silent_s: None,
        replicas: Replicas::of(look, id),
        volumes_renewing: None,
        protection: Standing::of(look, id),
        full_disks: Vec::new(),
    }
}
