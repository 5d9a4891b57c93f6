//! Runs the cluster's balancer on the present loads, to predict and explain what it does.

use std::cmp::Reverse;

use cluster_proto::balance::{BUSY, Balancer, COOLDOWN, SHORTAGE_DURATION, WAITS, is_calm};
use cluster_proto::ids::{BoardId, GuestId, GuestSet, Micros, Span};
use cluster_proto::limits::{BOARDS, GUESTS};
use cluster_proto::service::load::{BoardLoad, PERIOD};
use cluster_proto::state::types::{EventKind, Overload, Phase};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::base::ids::identifiers;
use crate::cluster::words;
use crate::operations::boards::links::Links;
use crate::operations::boards::quorum::quorum;
use crate::operations::events::happened_at;
use crate::{ClusterView, Phrase, Text};

identifiers! {
    /// Why the balancer moves no guest.
    HoldReason {
        /// The cluster is recovering or under maintenance.
        Unsettled = "unsettled",
    }
}

/// The state of automatic balancing.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BalanceStatus {
    /// Whether it is on.
    pub on: bool,
    /// The migration that would help most now, if any would.
    pub would_move: Option<SuggestedMigration>,
    /// Why the balancer is suspended, if it is.
    pub held_back: Option<Text>,
    /// The identifier of `held_back`.
    pub held_back_id: Option<HoldReason>,
}

/// A migration that would relieve a busy board.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SuggestedMigration {
    /// The guest's name.
    pub guest: String,
    /// Its present board.
    pub from: String,
    /// The destination.
    pub to: String,
    /// The load on its present board, in words.
    pub why: String,
}

/// The conditions under which the balancer is suspended.
static HELD_BACK: Phrase = Phrase::new(|| {
    text!(
        "a board or voter is away, drained, disarmed or without a lease, two boards do not hear each \
 other, a volume is not in sync, or a guest is starting, stopping or migrating (`hearth \
 status`)"
    )
});

/// The assumed length of an overload, for judging whether a migration would ever pay off.
const LONG_OVERLOAD: Span = Span::millis(3_600_000);

impl BalanceStatus {
    /// Predicts what the balancer would do if these loads lasted.
    pub(crate) fn of(
        view: &ClusterView,
        loads: &[(BoardId, BoardLoad)],
        unresponsive: GuestSet,
    ) -> Self {
        let calm = is_settled(view);
        Self {
            on: view.state.settings.balances,
            would_move: advise(view, loads, unresponsive, SHORTAGE_DURATION).filter(|_| calm),
            held_back: (!calm).then(|| Text::from(&HELD_BACK)),
            held_back_id: (!calm).then_some(HoldReason::Unsettled),
        }
    }
}

/// Whether no failure, maintenance or migration takes precedence over balancing.
fn is_settled(view: &ClusterView) -> bool {
    let quorum = quorum(view);
    let mut reported = view.reports.iter().flatten().map(|it| &it.status);
    is_calm(&view.state)
        && quorum.present == quorum.voters
        && reported.all(|it| it.tenure.0 == 0 || it.leaseless_ms == 0)
        && Links::of(view).faults.is_empty()
}

/// Feeds the present loads to a new balancer as if they had `lasted` that long. Returns it with its time.
fn replay_loads(
    loads: &[(BoardId, BoardLoad)],
    lasted: Span,
) -> (Box<Balancer<BOARDS, GUESTS>>, Micros) {
    let mut balancer = Box::new(Balancer::NEW);
    let mut now = Micros(0);
    while now.0 <= lasted.0 + PERIOD.0 {
        now = now.after(PERIOD);
        for (board, load) in loads {
            balancer.observe(now, *board, load);
        }
    }
    (balancer, now)
}

/// The migration that would help most if the present loads had `lasted` that long.
fn advise(
    view: &ClusterView,
    loads: &[(BoardId, BoardLoad)],
    unresponsive: GuestSet,
    lasted: Span,
) -> Option<SuggestedMigration> {
    let (mut balancer, now) = replay_loads(loads, lasted);
    balancer.set_unresponsive(unresponsive);
    let relief = balancer.best_migration(now, &view.state)?;
    let from = view.state.guest(relief.guest)?.owner;
    Some(SuggestedMigration {
        guest: view.guest_name(relief.guest),
        from: view.board_name(from),
        to: view.board_name(relief.to),
        why: strain_text(view, relief.guest, &balancer.overload(from, relief.guest))?,
    })
}

/// Explains why a guest that waits for CPU time is not migrated; `None` if it does not wait, or is configured to stay.
pub(crate) fn why_not_moved(
    view: &ClusterView,
    loads: &[(BoardId, BoardLoad)],
    unresponsive: GuestSet,
    id: GuestId,
) -> Option<Text> {
    let guest = view.state.guest(id)?;
    let load = &loads.iter().find(|it| it.0 == guest.owner)?.1;
    let waited = load.guest(id)?.waited;
    let busy = load.busy();
    let waits = guest.phase == Phase::Running && busy >= BUSY && waited >= WAITS;
    if !waits || guest.moving.is_some() || view.state.is_to_stay(id) {
        return None;
    }
    let strain = Overload {
        board: guest.owner,
        busy,
        waited,
    };
    let would_move = |lasted| advise(view, loads, unresponsive, lasted);
    let rest = cooldown(view, id);
    let unless = match rest {
        Cooldown::Undated => {
            ". Its last migration has no date: it is left alone for half an hour after that"
        }
        Cooldown::Active | Cooldown::Over => "",
    };
    let why = if unresponsive.has(id) {
        "the balancer does not migrate a guest that seems dead".into()
    } else if view.state.is_protected(id) {
        text!(
            "the balancer leaves it alone, since a migration would interrupt its protection: `hearth migrate` moves \
         it"
        )
    } else if !view.state.settings.balances {
        text!("automatic balancing is off: `hearth balance --on` turns it on")
    } else if !is_settled(view) {
        text!("no guest is migrated now: {HELD_BACK}")
    } else if rest == Cooldown::Active {
        "its last migration began less than half an hour ago, so it is left alone for now".into()
    } else if let Some(SuggestedMigration { guest, to, .. }) = would_move(SHORTAGE_DURATION) {
        text!("if that lasts for a minute, {guest} migrates to {to}{unless}")
    } else if let Some(SuggestedMigration { guest, to, .. }) = would_move(LONG_OVERLOAD) {
        text!(
            "if that lasts for longer, {guest} migrates to {to}: its memory takes time to copy{unless}"
        )
    } else {
        "no migration would help: no board that can take a guest from there has cores to spare"
            .into()
    };
    Some(text!("{}; {why}", strain_text(view, id, &strain)?))
}

/// Explains which guests keep an automatic cap from growing on its board.
pub(crate) fn why_capped(
    view: &ClusterView,
    loads: &[(BoardId, BoardLoad)],
    id: GuestId,
) -> Option<Text> {
    let (guest, limits) = (view.state.guest(id)?, view.state.limits(id)?);
    if guest.phase != Phase::Running {
        return None;
    }
    let (cap, owner) = (guest.share.cap, guest.owner);
    let load = &loads.iter().find(|it| it.0 == owner)?.1;
    let (balancer, now) = replay_loads(loads, PERIOD);
    let more = limits.most.min(cap + cap.div_ceil(2));
    if more <= cap || balancer.has_headroom(now, &view.state, (id, more), owner) {
        return None;
    }
    let others = view.state.bound_to(owner).filter(|other| other.0 != id);
    let others = others.map(|(other, _, guest)| {
        let used = load.guest(other).map_or(0, |it| it.used.div_ceil(10));
        // A guest's guaranteed share is reserved, whether it is used or not.
        let promised = match view.state.limits(other) {
            Some(limits) => limits.least,
            None => guest.share.cap,
        };
        (used.max(promised), promised > used, &guest.name)
    });
    let mut others: Vec<_> = others.filter(|it| it.0 > 0).collect();
    others.sort_unstable_by_key(|it| (Reverse(it.0), it.2));
    let others = others.iter().map(|(percent, is_promised, name)| {
        let how = if *is_promised { "is promised" } else { "uses" };
        format!("{name} {how} {percent} %")
    });
    let others: Vec<_> = others.collect();
    let board = view.board_name(owner);
    Some(match load.cores {
        cores if !others.is_empty() => text!(
            "{board} has no CPU time to spare: of {}, {}",
            words::cores(cores),
            words::listed(&others, "and")
        ),
        cores => text!("{board} has only {}", words::cores(cores)),
    })
}

/// Whether a guest's last migration, even an aborted one, is so recent that the balancer leaves it alone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cooldown {
    Active,
    /// It is long enough ago, or there was none.
    Over,
    /// The event has no time of day. The leader uses its monotonic clock, which it does not report.
    Undated,
}

fn cooldown(view: &ClusterView, id: GuestId) -> Cooldown {
    let events = view.state.events.iter();
    let moves = events.filter(|it| it.guest == Some(id) && it.what == EventKind::Moving);
    match moves.last().map(|it| happened_at(view, it.index)) {
        Some(Some(at)) if view.unix_ms.saturating_sub(at) < COOLDOWN.0 / 1_000 => Cooldown::Active,
        Some(None) => Cooldown::Undated,
        Some(Some(_)) | None => Cooldown::Over,
    }
}

/// Describes an overload as it has affected a guest.
pub(crate) fn strain_text(view: &ClusterView, id: GuestId, strain: &Overload) -> Option<String> {
    let guest = view.state.guest(id)?;
    Some(words::strain(
        strain,
        &view.board_name(strain.board),
        &guest.name,
        view.state.definition(id).vcpus,
    ))
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::load::GuestLoad;
    use cluster_proto::state::types::{CapLimits, Command, Operation, Reason};

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    const JOB: GuestId = GuestId(1);

    /// Boards of one core. `web` and `job` share the first one's, and the others have nothing to do.
    fn scene() -> (Scene, [(BoardId, BoardLoad); 3]) {
        let mut scene = Scene::new();
        assert_eq!(scene.create("job", 200), JOB);
        scene.place(JOB, ALPHA);
        for board in [ALPHA, BETA, GAMMA] {
            scene.board(board).capacity.cores = 1;
        }
        let of = |guest| GuestLoad {
            guest,
            used: 500,
            waited: 500,
        };
        let busy = BoardLoad {
            cores: 1,
            used: 1_000,
            memory_free_mib: 0,
            guests: [of(WEB), of(JOB)].into_iter().collect(),
        };
        let idle = BoardLoad {
            used: 0,
            guests: Default::default(),
            ..busy.clone()
        };
        let loads = [(ALPHA, busy), (BETA, idle.clone()), (GAMMA, idle)];
        (scene, loads)
    }

    #[test]
    fn a_guest_that_waits_and_is_not_moved_says_why() {
        let (mut scene, loads) = scene();
        let why = |scene: &Scene| {
            let text = why_not_moved(&scene.0, &loads, GuestSet::EMPTY, WEB).expect("it waits");
            let how = "alpha was 100 % busy, and web waited for a core 50 % of the time; ";
            text.strip_prefix(how).expect("how it is").to_owned()
        };
        assert_eq!(
            why(&scene),
            "automatic balancing is off: `hearth balance --on` turns it on"
        );
        scene.submit(Operation::Balance { on: true });
        assert_eq!(
            why(&scene),
            "if that lasts for a minute, job migrates to beta"
        );
        scene.0.state.guest_mut(JOB).unwrap().settings.stay = true;
        assert_eq!(
            why(&scene),
            "if that lasts for a minute, web migrates to beta"
        );
        for board in [BETA, GAMMA] {
            scene.board(board).capacity.memory_mib = 100;
        }
        assert!(why(&scene).starts_with("no migration would help"));
        scene.board(GAMMA).drained = true;
        assert!(why(&scene).starts_with("no guest is migrated now"));
        assert_eq!(
            why_not_moved(&scene.0, &loads[1..], GuestSet::EMPTY, WEB),
            None,
            "nobody knows"
        );
        assert_eq!(
            why_not_moved(&scene.0, &loads, GuestSet::EMPTY, JOB),
            None,
            "it is to stay"
        );
    }

    #[test]
    fn a_move_is_followed_by_a_rest_whether_it_has_a_date_or_not() {
        let now = Scene::new().0.unix_ms;
        let half_hour = COOLDOWN.0 / 1_000;
        for (at, end) in [
            (0, "it is left alone for half an hour after that"),
            (now, "so it is left alone for now"),
            (now - half_hour, "job migrates to beta"),
        ] {
            let (mut scene, loads) = scene();
            scene.submit(Operation::Balance { on: true });
            scene.migrate(GAMMA);
            scene.abort_migration(Reason::DestinationLost);
            scene.apply(Command::Clock { at });
            let text = why_not_moved(&scene.0, &loads, GuestSet::EMPTY, WEB).expect("it waits");
            assert!(text.ends_with(end), "{text}");
            scene.submit(Operation::Balance { on: false });
            let text = why_not_moved(&scene.0, &loads, GuestSet::EMPTY, WEB).expect("it waits");
            assert!(
                text.ends_with("`hearth balance --on` turns it on"),
                "{text}"
            );
        }
    }

    #[test]
    fn a_guest_that_cannot_have_more_says_who_has_the_rest() {
        let (mut scene, loads) = scene();
        let text = |scene: &Scene, loads: &[_]| why_capped(&scene.0, loads, WEB);
        assert_eq!(text(&scene, &loads), None, "its cap follows nothing");
        let (least, most) = (50, 100);
        let limits = Some(CapLimits { least, most });
        scene.submit(Operation::Limit { guest: WEB, limits });
        assert_eq!(
            text(&scene, &loads).as_deref(),
            Some("alpha has no CPU time to spare: of 1 core, job uses 50 %")
        );
        // An idle guest limits no other, unless it has a guaranteed share.
        let mut idle = loads.clone();
        idle[0].1.guests[1] = GuestLoad {
            guest: JOB,
            used: 10,
            waited: 0,
        };
        assert_eq!(text(&scene, &idle), None);
        let (guest, weight, cap) = (JOB, None, Some(60));
        scene.submit(Operation::Scale { guest, weight, cap });
        assert_eq!(
            text(&scene, &idle).as_deref(),
            Some("alpha has no CPU time to spare: of 1 core, job is promised 60 %")
        );
        assert_eq!(text(&scene, &loads[1..]), None, "nobody knows");
    }

    #[test]
    fn the_neighbour_of_a_dead_guest_is_migrated_instead() {
        let ((scene, loads), dead) = (scene(), GuestSet::of(JOB));
        assert_eq!(
            BalanceStatus::of(&scene.0, &loads, dead)
                .would_move
                .unwrap()
                .guest,
            "web"
        );
        assert!(
            why_not_moved(&scene.0, &loads, dead, JOB)
                .unwrap()
                .ends_with("seems dead")
        );
    }

    #[test]
    fn the_guest_is_named_whose_move_would_help() {
        let (mut scene, loads) = scene();
        let before = BalanceStatus::of(&scene.0, &loads, GuestSet::EMPTY);
        assert!(!before.on);
        let SuggestedMigration { guest, to, why, .. } = before.would_move.unwrap();
        assert_eq!([guest, to], ["job", "beta"]);
        assert_eq!(
            why,
            "alpha was 100 % busy, and job waited for a core 50 % of the time"
        );
        scene.submit(Operation::Balance { on: true });
        let calm = BalanceStatus::of(&scene.0, &loads[1..], GuestSet::EMPTY);
        assert!(calm.on && calm.would_move.is_none() && calm.held_back.is_none());
        scene.board(GAMMA).drained = true;
        let balance = BalanceStatus::of(&scene.0, &loads, GuestSet::EMPTY);
        assert!(balance.would_move.is_none() && balance.held_back.is_some());
    }
}
