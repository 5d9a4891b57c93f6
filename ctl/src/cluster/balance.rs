//! `hearth balance`: whether guests leave busy boards by themselves, and which would do so now.

use std::cmp::Reverse;
use std::fmt;

use cluster_proto::balance::{
    BUSY, Balancer, COOLDOWN, Rebalancing, SHORTAGE_DURATION, WAITS, is_calm,
};
use cluster_proto::ids::{BoardId, GuestId, Micros, Span};
use cluster_proto::limits::{BOARDS, GUESTS};
use cluster_proto::service::load::{BoardLoad, PERIOD};
use cluster_proto::state::types::{EventKind, Operation, Overload, Phase};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use serde::Serialize;

use super::clock::own_ms;
use super::events::happened_at;
use super::links::Links;
use super::orders::{Done, submit};
use super::reach::Target;
use super::session::{ClusterView, Session};
use super::survey::quorum;
use super::{load, migrate, words};

const ABOUT: &str = "\
A guest leaves a board, while it runs, when that has been busy to more than 85 % for a minute, the guest has waited for a core, and another board has one for it. One guest moves at a
time, and is left alone for half an hour then. Nothing moves while a board is away or drained. A guest with `stay = true` in cluster.toml is left where it is.

New clusters do so from the beginning. One that a release founded which did not know of it does so from --on on.";

/// Have guests leave busy boards by themselves, or not; without an option, tell whether they do.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(group(clap::ArgGroup::new("what")))]
pub struct Arguments {
    /// From now on.
    #[arg(long, group = "what")]
    on: bool,
    /// No longer.
    #[arg(long, group = "what")]
    off: bool,
    /// Move the guest now, without waiting for a minute, whose move would help most.
    #[arg(long, group = "what")]
    now: bool,
    /// Say which guest that would be, and move nobody.
    #[arg(long, group = "what")]
    dry_run: bool,
    #[command(flatten)]
    reach: Target,
}

/// What there is to say of it.
#[derive(Debug, Serialize)]
struct BalanceStatus {
    /// Whether guests leave busy boards by themselves.
    on: bool,
    /// Whose move would help most now, if one would.
    would_move: Option<SuggestedMigration>,
    /// Why nobody would be moved, if it is not that nobody waits.
    held_back: Option<&'static str>,
}

/// A move that would help.
#[derive(Debug, Serialize)]
struct SuggestedMigration {
    guest: String,
    from: String,
    to: String,
    /// How things are there, in words.
    why: String,
    #[serde(skip)]
    relief: Rebalancing,
}

impl fmt::Display for BalanceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.on {
            true => writeln!(f, "guests leave busy boards by themselves")?,
            false => writeln!(f, "guests stay where they are: `hearth balance --on`")?,
        }
        match (&self.would_move, self.held_back) {
            (_, Some(why)) => writeln!(f, "  none would be moved now: {why}"),
            (Some(SuggestedMigration { guest, to, why, .. }), _) => {
                writeln!(f, "  it would help now to move {guest} to {to}: {why}")
            }
            (None, None) => writeln!(f, "  no move would help now"),
        }
    }
}

/// Turns balancing on or off, tells of it, or does it now.
///
/// # Errors
/// It is refused, the guest could not be moved, or nobody answers.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    if arguments.on || arguments.off {
        let on = arguments.on;
        return arguments.reach.order(|client| {
            submit(client, Operation::Balance { on })?;
            let done = match on {
                true => "guests leave busy boards by themselves from now on",
                false => "guests stay where they are from now on",
            };
            Ok(Done::new(done).into())
        });
    }
    if arguments.now {
        return arguments.reach.order(balance_now);
    }
    let mut client = arguments.reach.connect()?;
    let view = client.view()?;
    let loads = load::ask_all(&mut client, &view)?;
    Ok(BalanceStatus::of(&view, &loads).into())
}

fn balance_now(client: &mut Session) -> Result<Answer, Failure> {
    let view = client.view()?;
    let loads = load::ask_all(client, &view)?;
    let balance = BalanceStatus::of(&view, &loads);
    let Some(SuggestedMigration { relief, .. }) = balance.would_move else {
        let why = balance.held_back.unwrap_or("no move would help");
        return Ok(Done::new(format!("nobody is moved: {why}")).into());
    };
    let interrupt = Interrupt::catch()?;
    let order = migrate::Order {
        guest: relief.guest,
        to: Some(relief.to),
        downtime: None,
    };
    migrate::follow(client, &view, order, (&interrupt, None))
}

/// Why nothing is moved by itself while the cluster has other things to do.
const HELD_BACK: &str = "a board or voter is away, drained, disarmed or without a lease, two boards do not hear each other, a volume is not in step, or a guest is on its way (`hearth status`)";
/// For so long a shortage is taken to last when it is asked whether a move would ever pay.
const LONG_OVERLOAD: Span = Span::millis(3_600_000);

impl BalanceStatus {
    fn of(view: &ClusterView, loads: &[(BoardId, BoardLoad)]) -> Self {
        let calm = is_settled(view);
        Self {
            on: view.state.terms.balances,
            would_move: advise(view, loads, SHORTAGE_DURATION).filter(|_| calm),
            held_back: (!calm).then_some(HELD_BACK),
        }
    }
}

/// Whether the cluster has nothing more important to do.
fn is_settled(view: &ClusterView) -> bool {
    let quorum = quorum(view);
    let mut reported = view.reports.iter().flatten().map(|it| &it.status);
    is_calm(&view.state)
        && quorum.present == quorum.voters
        && reported.all(|it| it.tenure.0 == 0 || it.leaseless_ms == 0)
        && Links::of(view).faults.is_empty()
}

/// What is known if things had been for so long as they are now, and when that is.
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

/// The move that would help most if things had been for so long as they are now.
fn advise(
    view: &ClusterView,
    loads: &[(BoardId, BoardLoad)],
    lasted: Span,
) -> Option<SuggestedMigration> {
    let (balancer, now) = replay_loads(loads, lasted);
    let relief = balancer.best_migration(now, &view.state)?;
    let from = view.state.guest(relief.guest)?.owner;
    Some(SuggestedMigration {
        guest: view.guest_name(relief.guest),
        from: view.board_name(from),
        to: view.board_name(relief.to),
        why: strain_text(view, relief.guest, &balancer.overload(from, relief.guest))?,
        relief,
    })
}

/// Why a guest is left on its board although it waits for a core there; nothing if it does not wait there, or is to
/// stay.
pub(super) fn why_not_moved(
    view: &ClusterView,
    loads: &[(BoardId, BoardLoad)],
    id: GuestId,
) -> Option<String> {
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
    let would_move = |lasted| advise(view, loads, lasted);
    let rest = cooldown(view, id);
    let unless = match rest {
        Cooldown::Undated => {
            ". Its last move has no date: it is left alone for half an hour after that"
        }
        Cooldown::Active | Cooldown::Over => "",
    };
    let why = if view.state.is_protected(id) {
        "it is to be protected, and is not during a move: `hearth migrate` moves it".into()
    } else if !view.state.terms.balances {
        "guests stay where they are: `hearth balance --on`".into()
    } else if !is_settled(view) {
        format!("nobody is moved now: {HELD_BACK}")
    } else if rest == Cooldown::Active {
        "it was moved or was to be less than half an hour ago, and is left alone for so long".into()
    } else if let Some(SuggestedMigration { guest, to, .. }) = would_move(SHORTAGE_DURATION) {
        format!("if that lasts for a minute, {guest} moves to {to}{unless}")
    } else if let Some(SuggestedMigration { guest, to, .. }) = would_move(LONG_OVERLOAD) {
        format!(
            "if that lasts for longer, {guest} moves to {to}: its memory takes time to copy{unless}"
        )
    } else {
        "no move would help: no board that can take a guest from there has cores to spare".into()
    };
    Some(format!("{}; {why}", strain_text(view, id, &strain)?))
}

/// Who has the rest of its board's cores, if the cap of a guest follows its need and cannot grow there.
pub(super) fn why_capped(
    view: &ClusterView,
    loads: &[(BoardId, BoardLoad)],
    id: GuestId,
) -> Option<String> {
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
        // What an operator promised one guest is no other's, whether it is used or not.
        let promised = match view.state.limits(other) {
            Some(limits) => limits.least,
            None => guest.share.cap,
        };
        (used.max(promised), promised > used, &guest.spec.name)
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
        cores if !others.is_empty() => format!(
            "{board} has no more for it: of {}, {}",
            words::cores(cores),
            words::listed(&others, "and")
        ),
        cores => format!("{board} has no more for it than {}", words::cores(cores)),
    })
}

/// Whether a guest was moved, or was to be, so lately that the cluster leaves it alone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cooldown {
    Active,
    /// Or it never moved.
    Over,
    /// Nobody had told the boards the time then. The leader counts by its own clock, which it does not tell.
    Undated,
}

fn cooldown(view: &ClusterView, id: GuestId) -> Cooldown {
    let events = view.state.events.iter();
    let moves = events.filter(|it| it.guest == Some(id) && it.what == EventKind::Moving);
    match moves.last().map(|it| happened_at(view, it.index)) {
        Some(Some(at)) if own_ms().saturating_sub(at) < COOLDOWN.0 / 1_000 => Cooldown::Active,
        Some(None) => Cooldown::Undated,
        Some(Some(_)) | None => Cooldown::Over,
    }
}

/// How things were for a guest, in words.
pub(super) fn strain_text(view: &ClusterView, id: GuestId, strain: &Overload) -> Option<String> {
    let guest = view.state.guest(id)?;
    Some(words::strain(
        strain,
        &view.board_name(strain.board),
        (&guest.spec.name, guest.spec.vcpus),
    ))
}

#[cfg(test)]
mod tests {
    use cluster_proto::service::load::GuestLoad;
    use cluster_proto::state::types::{CapLimits, Command, Reason};

    use super::super::scene::{ALPHA, BETA, GAMMA, Scene, WEB};
    use super::*;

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
            let text = why_not_moved(&scene.0, &loads, WEB).expect("it waits");
            let how = "alpha was 100 % busy, and web waited for a core 50 % of the time; ";
            text.strip_prefix(how).expect("how it is").to_owned()
        };
        assert_eq!(
            why(&scene),
            "guests stay where they are: `hearth balance --on`"
        );
        scene.submit(Operation::Balance { on: true });
        assert_eq!(why(&scene), "if that lasts for a minute, job moves to beta");
        scene.0.state.outfits[JOB.at()].stay = true;
        assert_eq!(why(&scene), "if that lasts for a minute, web moves to beta");
        for board in [BETA, GAMMA] {
            scene.board(board).capacity.memory_mib = 100;
        }
        assert!(why(&scene).starts_with("no move would help"));
        scene.board(GAMMA).drained = true;
        assert!(why(&scene).starts_with("nobody is moved now"));
        assert_eq!(
            why_not_moved(&scene.0, &loads[1..], WEB),
            None,
            "nobody knows"
        );
        assert_eq!(why_not_moved(&scene.0, &loads, JOB), None, "it is to stay");
    }

    #[test]
    fn a_move_is_followed_by_a_rest_whether_it_has_a_date_or_not() {
        let half_hour = COOLDOWN.0 / 1_000;
        for (at, end) in [
            (0, "it is left alone for half an hour after that"),
            (own_ms(), "and is left alone for so long"),
            (own_ms() - half_hour, "job moves to beta"),
        ] {
            let (mut scene, loads) = scene();
            scene.submit(Operation::Balance { on: true });
            scene.migrate(GAMMA);
            scene.abort_migration(Reason::DestinationLost);
            scene.apply(Command::Clock { at });
            let text = why_not_moved(&scene.0, &loads, WEB).expect("it waits");
            assert!(text.ends_with(end), "{text}");
            scene.submit(Operation::Balance { on: false });
            let text = why_not_moved(&scene.0, &loads, WEB).expect("it waits");
            assert!(text.ends_with("`hearth balance --on`"), "{text}");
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
            Some("alpha has no more for it: of 1 core, job uses 50 %")
        );
        // One that wants nothing is in nobody's way, unless it was promised something.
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
            Some("alpha has no more for it: of 1 core, job is promised 60 %")
        );
        assert_eq!(text(&scene, &loads[1..]), None, "nobody knows");
    }

    #[test]
    fn the_guest_is_named_whose_move_would_help() {
        let (mut scene, loads) = scene();
        let text = BalanceStatus::of(&scene.0, &loads).to_string();
        assert_eq!(
            text,
            "guests stay where they are: `hearth balance --on`\n  it would help now to move job to beta: alpha was 100 % busy, and job waited for a core 50 % of the time\n"
        );
        scene.submit(Operation::Balance { on: true });
        let calm = BalanceStatus::of(&scene.0, &loads[1..]).to_string();
        assert_eq!(
            calm,
            "guests leave busy boards by themselves\n  no move would help now\n"
        );
        scene.board(GAMMA).drained = true;
        let balance = BalanceStatus::of(&scene.0, &loads);
        assert!(balance.would_move.is_none() && balance.held_back.is_some());
    }
}
