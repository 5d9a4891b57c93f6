//! `hearth scale`: what a guest has of its board's cores, and a board that can give it as much.

use std::cmp::Reverse;

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::WEIGHT_MAX;
use cluster_proto::placement::{Verdict, verdict_live};
use cluster_proto::shares::Claim;
use cluster_proto::state::types::{CapLimits, Guest, Operation, Phase, Share};
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};

use super::migrate;
use super::orders::{Done, submit};
use super::reach::Target;
use super::session::{ClusterView, Session};

const ABOUT: &str = "\
A cap is in percent of one core: a guest with two vCPUs has up to 200. It is the most that the guest has, over ten milliseconds, whether its board has other things to do or not. It is a
promise, too: the guest can have as much when all guests on its board are busy.

A weight counts when guests want more than there is: each vCPU of a guest with weight 300 gets three times as much as one of a guest with 100, which is what they have
if nobody says otherwise.

If its board cannot give the guest that, because others would have their part, or would have less of what their own caps promise, the guest moves to a board that can, while it runs, and
has it there. If none can, nothing is changed, and each board's reason is told.

A guest that does not run has both when it starts.

With --auto the cap follows the guest's need, never below and never above what you say: up within seconds, down after five quiet minutes. If its board has not as much for a
minute, the guest moves to one that has. `hearth why` says who keeps it from more, and another --cpu-cap ends it.";

/// Give a guest more or less of its board's cores, and move it while it runs if its board has none left.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// So many percent of one core, all its vCPUs together, and no more; `none` for as much as there is.
    #[arg(long, value_name = "PERCENT", group = "what", value_parser = cap)]
    cpu_cap: Option<u16>,
    /// How much each of its vCPUs counts beside others, 1 to 10,000; 100 unless told.
    #[arg(long, value_name = "WEIGHT", group = "what",
        value_parser = clap::value_parser!(u16).range(1..=i64::from(WEIGHT_MAX)))]
    weight: Option<u16>,
    /// Have its cap follow its need between these, as in 50..200; `none` leaves it where it is.
    #[arg(long, value_name = "LEAST..MOST", group = "what", conflicts_with = "cpu_cap", value_parser = limits)]
    auto: Option<Auto>,
    #[command(flatten)]
    reach: Target,
}

/// What `--auto` says: between what a cap follows its guest's need, or that it no longer does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Auto(Option<CapLimits>);

fn limits(text: &str) -> Result<Auto, String> {
    let percent = |text: &str| text.trim_end_matches('%').parse().ok();
    if text == "none" {
        return Ok(Auto(None));
    }
    let limits = text.split_once("..").and_then(|(least, most)| {
        Some(CapLimits {
            least: percent(least)?,
            most: percent(most)?,
        })
    });
    let limits = limits.filter(|it| it.least > 0 && it.least <= it.most);
    let limits = limits.ok_or("two numbers of percent, as in 50..200, or `none`")?;
    Ok(Auto(Some(limits)))
}

fn cap(text: &str) -> Result<u16, String> {
    match text.trim_end_matches('%').parse() {
        _ if text == "none" => Ok(0),
        Ok(percent @ 1..) => Ok(percent),
        _ => Err("a number of percent, or `none`".into()),
    }
}

/// Gives a guest another share of the cores.
///
/// # Errors
/// It is refused, no board can give it as much, the guest could not be moved to one, or nobody answers.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments.reach.order(|client| scale(client, arguments))
}

fn scale(client: &mut Session, arguments: &Arguments) -> Result<Answer, Failure> {
    let view = client.view()?;
    let id = view.guest_named(&arguments.guest)?;
    let name = &arguments.guest;
    let (cap, weight) = (arguments.cpu_cap, arguments.weight);
    let followed = arguments.auto.map(|auto| follow(client, &view, id, auto));
    let followed = followed.transpose()?;
    if let (Some(followed), None) = (&followed, weight) {
        return Ok(Done::new(format!("{name} {followed}")).into());
    }
    let moves = match place(&view, id, (cap, weight)).map_err(Failure::Trouble)? {
        Placement::Here => String::new(),
        Placement::Move { to, why } => move_there(client, &view, id, to, &why)?,
    };
    let guest = id;
    submit(client, Operation::Scale { guest, weight, cap })?;
    let cap = cap.map(|cap| match cap {
        0 => "has as much of its board as there is".to_owned(),
        cap => format!("has at most {cap} % of a core"),
    });
    let weight = weight.map(|weight| format!("counts {weight} beside others"));
    let text: Vec<_> = cap.into_iter().chain(followed).chain(weight).collect();
    Ok(Done::new(format!("{name} {}{moves}", text.join(", and "))).into())
}

/// Has a guest's cap follow its need, or no longer. What is to be said of it.
fn follow(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
    Auto(limits): Auto,
) -> Result<String, Failure> {
    if let (Some(limits), Some(known)) = (limits, view.state.guest(guest)) {
        check_use(known, limits.most).map_err(Failure::Trouble)?;
    }
    submit(client, Operation::Limit { guest, limits })?;
    Ok(match limits {
        Some(CapLimits { least, most }) => {
            format!("has what it needs of the cores, from {least} to {most} % of one")
        }
        None => "keeps the cap that it has".to_owned(),
    })
}

/// What is to be done before a guest has its share.
#[derive(Debug, PartialEq, Eq)]
enum Placement {
    /// Nothing.
    Here,
    /// It is to be moved there; why it cannot have its share where it is, in words.
    Move { to: BoardId, why: String },
}

/// Who would be short of a board's cores if guest `id` were there with that claim, in words: itself, if it were not
/// sure of its cap, or another with a cap, if that were sure of less than now. Nobody, if the board can give as much.
pub(super) fn shortfall(
    view: &ClusterView,
    board: BoardId,
    (id, claim): (GuestId, Claim),
) -> Option<String> {
    let cores = view.state.board(board)?.capacity.cores;
    let there = view.state.bound_to(board);
    let there: Vec<_> = there
        .map(|(id, _, guest)| (id, Claim::from(guest)))
        .collect();
    let now: Vec<_> = there.iter().map(|it| it.1).collect();
    let others = there.iter().copied().filter(|it| it.0 != id);
    let then: Vec<_> = others.clone().map(|it| it.1).chain([claim]).collect();
    let own = (id, claim, claim.share.cap.into());
    let theirs = others.map(|(other, claim)| (other, claim, claim.guaranteed_percent(cores, &now)));
    [own]
        .into_iter()
        .chain(theirs)
        .find_map(|(who, claim, due)| {
            let (guaranteed, cap) = (claim.guaranteed_percent(cores, &then), claim.share.cap);
            let (on, name) = (view.board_name(board), view.guest_name(who));
            (cap != 0 && guaranteed < due).then(|| {
                format!(
                    "on {on} {name} would have {guaranteed} of its {cap} % when all guests are busy"
                )
            })
        })
}

/// Whether a guest can use so many percent of a core.
///
/// # Errors
/// How many it can.
fn check_use(guest: &Guest, percent: u16) -> Result<(), String> {
    let (name, most) = (&guest.spec.name, u32::from(guest.spec.vcpus) * 100);
    if u32::from(percent) <= most {
        return Ok(());
    }
    Err(format!(
        "{name} has vCPUs for {most} % of a core, and cannot use more"
    ))
}

/// Where the guest can have that share.
///
/// # Errors
/// Why it cannot, and what to do.
fn place(
    view: &ClusterView,
    id: GuestId,
    (cap, weight): (Option<u16>, Option<u16>),
) -> Result<Placement, String> {
    let Some(guest) = view.state.guest(id) else {
        return Ok(Placement::Here);
    };
    let (name, vcpus) = (&guest.spec.name, guest.spec.vcpus);
    let share = Share {
        weight: weight.unwrap_or(guest.share.weight),
        cap: cap.unwrap_or(guest.share.cap),
    };
    check_use(guest, share.cap)?;
    let own = (id, Claim { vcpus, share });
    if guest.phase == Phase::Unowned {
        return Ok(Placement::Here);
    }
    let Some(why) = shortfall(view, guest.owner, own) else {
        return Ok(Placement::Here);
    };
    let mut best = None;
    let mut reasons = vec![why.clone()];
    let others = view.state.boards();
    let others = others.filter(|(board, entry)| *board != guest.owner && !entry.witness);
    for (board, _) in others {
        match (
            verdict_live(&view.state, id, board),
            shortfall(view, board, own),
        ) {
            (Verdict::Fits { left }, None) => best = best.max(Some((left, Reverse(board)))),
            (Verdict::Fits { .. }, Some(short)) => reasons.push(short),
            (verdict, _) => reasons.push(view.verdict_text(board, &verdict)),
        }
    }
    match best {
        Some((_, Reverse(to))) => Ok(Placement::Move { to, why }),
        None => Err(format!(
            "no board can give {name} as much: {}. Less may fit, or less for another guest",
            reasons.join("; ")
        )),
    }
}

/// Moves a guest to a board that can give it more. What is to be said of it.
fn move_there(
    client: &mut Session,
    view: &ClusterView,
    id: GuestId,
    to: BoardId,
    why: &str,
) -> Result<String, Failure> {
    let interrupt = Interrupt::catch()?;
    let order = migrate::Order {
        guest: id,
        to: Some(to),
        downtime: None,
    };
    migrate::follow(client, view, order, (&interrupt, None))?;
    let now = client.view()?;
    let there = now.state.guest(id);
    if there.is_none_or(|guest| guest.owner != to) {
        return Err(Failure::Trouble(
            "it has not moved yet, so nothing else is changed: try again".into(),
        ));
    }
    let to = view.board_name(to);
    Ok(format!(", on {to}: {why}, so it has moved"))
}

#[cfg(test)]
mod tests {
    use super::super::scene::{ALPHA, BETA, GAMMA, Scene, WEB};
    use super::*;

    /// Boards of one core, and on the first of them `web` beside a guest of which nobody has said anything.
    fn shared() -> Scene {
        let mut scene = Scene::new();
        for board in [ALPHA, BETA, GAMMA] {
            scene.board(board).capacity.cores = 1;
        }
        let busy = scene.create("busy", 64);
        scene.place(busy, ALPHA);
        scene
    }

    fn add(scene: &mut Scene, name: &str, board: BoardId, cap: u16) -> GuestId {
        let guest = scene.create(name, 64);
        scene.place(guest, board);
        let cap = Some(cap);
        let weight = None;
        scene.submit(Operation::Scale { guest, weight, cap });
        guest
    }

    fn drain(scene: &mut Scene, board: BoardId) {
        scene.submit(Operation::Drain {
            board,
            on: true,
            downtime: None,
        });
    }

    #[test]
    fn a_guest_moves_from_a_board_that_others_use_too() {
        let mut scene = shared();
        assert_eq!(place(&scene.0, WEB, (Some(50), None)), Ok(Placement::Here));
        let why = "on alpha web would have 50 of its 80 % when all guests are busy".to_owned();
        // Gamma has more memory.
        let moves = Placement::Move { to: GAMMA, why };
        assert_eq!(place(&scene.0, WEB, (Some(80), None)), Ok(moves));
        // With four times the weight it has as much where it is.
        assert_eq!(
            place(&scene.0, WEB, (Some(80), Some(400))),
            Ok(Placement::Here)
        );
        // On gamma it would have to share, too.
        add(&mut scene, "db", GAMMA, 0);
        let moves = place(&scene.0, WEB, (Some(80), None));
        assert!(
            matches!(moves, Ok(Placement::Move { to: BETA, .. })),
            "{moves:?}"
        );
    }

    #[test]
    fn what_others_were_promised_is_theirs() {
        let mut scene = shared();
        add(&mut scene, "db", ALPHA, 30);
        assert_eq!(place(&scene.0, WEB, (None, Some(100))), Ok(Placement::Here));
        // A greater weight would take of it, and so does the guest move for that.
        let moves = place(&scene.0, WEB, (None, Some(300)));
        let why = "on alpha db would have 20 of its 30 % when all guests are busy".to_owned();
        assert_eq!(moves, Ok(Placement::Move { to: GAMMA, why }));
        // Who has too little already is no reason against less for another.
        add(&mut scene, "log", ALPHA, 90);
        assert_eq!(place(&scene.0, WEB, (None, Some(50))), Ok(Placement::Here));
        assert_eq!(place(&scene.0, WEB, (Some(10), None)), Ok(Placement::Here));
    }

    #[test]
    fn nothing_is_changed_if_no_board_has_as_much() {
        let mut scene = shared();
        add(&mut scene, "db", BETA, 60);
        drain(&mut scene, GAMMA);
        let why = place(&scene.0, WEB, (Some(80), None)).unwrap_err();
        assert_eq!(
            why,
            "no board can give web as much: on alpha web would have 50 of its 80 % when all guests are busy; on beta web would have 50 of its 80 % when all guests are busy; gamma is drained (`hearth undrain` takes that back). Less may fit, or less for another guest"
        );
        assert_eq!(place(&scene.0, WEB, (Some(0), None)), Ok(Placement::Here));
    }

    #[test]
    fn a_guest_cannot_have_more_than_it_can_use() {
        let scene = Scene::new();
        let why = place(&scene.0, WEB, (Some(60_000), None)).unwrap_err();
        assert!(why.contains("cannot use more"), "{why}");
    }

    #[test]
    fn limits_are_read() {
        let between = |least, most| Ok(Auto(Some(CapLimits { least, most })));
        assert_eq!(limits("50..200"), between(50, 200));
        assert_eq!(limits("50%..50%"), between(50, 50));
        assert_eq!(limits("none"), Ok(Auto(None)));
        for wrong in ["", "50", "0..50", "60..50", "50..", "50...90", "-1..5"] {
            assert!(limits(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn caps_are_read() {
        assert_eq!(cap("none"), Ok(0));
        assert_eq!((cap("150"), cap("30%")), (Ok(150), Ok(30)));
        for wrong in ["0", "", "-1", "many", "70000"] {
            assert!(cap(wrong).is_err(), "{wrong}");
        }
    }
}
