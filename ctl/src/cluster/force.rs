//! `hearth volume force`: a guest goes on from an older copy of its replicated volumes, since those with everything are
//! gone for good.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Tenure};
use cluster_proto::state::types::{EventKind, Operation, Phase, Reason, Wanted};
use hearth_common::report::{Answer, EXIT_CODES, Failure};

use super::agreed::{Prompt, confirmed};
use super::events::happened_at;
use super::orders::{Done, submit};
use super::reach::Target;
use super::replicas;
use super::session::{ClusterView, Session};
use super::volumes::{CopyState, copy_state, with_sizes};
use super::when::LocalTime;
use super::words::{self, listed};

const ABOUT: &str = "\
A guest whose volumes are kept in step on several boards starts only on a board that has all of its data, and waits for one if need be. If that is gone for good,
this has the guest go on from the copy on BOARD, whatever others may have. What was written since BOARD was last in step is lost, also on the other
board: that is brought to the state of BOARD when it is back.

The guest must not run: `hearth guest stop` stops it.";

const QUESTION: Prompt = Prompt {
    question: "Go on from there?",
    unattended: "--yes carries it out",
};

/// Have a guest go on from one board's copy of its replicated volumes, even if others have more.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// On whose disk the copy is.
    #[arg(long, value_name = "BOARD")]
    board: String,
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    reach: Target,
}

/// Has the guest go on from that copy.
///
/// # Errors
/// It is refused, nobody answers, or nobody is there to ask.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    arguments.reach.order(|client| force(client, arguments))
}

fn force(client: &mut Session, arguments: &Arguments) -> Result<Answer, Failure> {
    let board = client.board(&arguments.board)?;
    let view = client.view()?;
    let guest = view.guest_named(&arguments.guest)?;
    let holders = replicas::require(&view, guest)?.boards;
    if let Some(why) = obstacle(&view, guest, holders, board) {
        return Err(Failure::Trouble(why));
    }
    let copies = copies(client, &view, guest, holders)?;
    if let Some(why) = unusable(&view, guest, board, &copies) {
        return Err(Failure::Trouble(why));
    }
    let mut plan = losses(&view, guest, board, &copies);
    plan.push(format!(
        "this concerns {}",
        with_sizes(client, &view, guest)?
    ));
    if !confirmed(&plan, QUESTION, arguments.yes)? {
        return Ok(Done::new("nothing was changed").into());
    }
    submit(client, Operation::Force { guest, board })?;
    Ok(Done::new(done(&view, guest, board)).into())
}

/// Why a guest with copies on `keepers` cannot go on from that on `board`, and what to do.
fn obstacle(view: &ClusterView, id: GuestId, holders: BoardSet, board: BoardId) -> Option<String> {
    let guest = view.state.guest(id)?;
    let (name, on) = (&guest.spec.name, view.board_name(board));
    if !holders.has(board) {
        let boards: Vec<_> = holders.iter().map(|it| view.board_name(it)).collect();
        let boards = listed(&boards, "or");
        return Some(format!(
            "{on} has no copy of the volumes of {name}: choose {boards}"
        ));
    }
    (guest.phase != Phase::Unowned).then(|| {
        format!(
            "{name} is {} on {}: `hearth guest stop {name} --wait` first, and start it again afterwards",
            words::phase(guest.phase),
            view.board_name(guest.owner)
        )
    })
}

/// The copies of a guest's volumes, as boards' disks have them: the cluster state does not know of a disk that was
/// exchanged.
type Copies = Vec<(BoardId, CopyState)>;

fn copies(
    client: &mut Session,
    view: &ClusterView,
    id: GuestId,
    holders: BoardSet,
) -> Result<Copies, Failure> {
    let names: Vec<_> = view
        .state
        .replicated(id)
        .map(|it| it.name.to_string())
        .collect();
    let reported = holders
        .iter()
        .map(|board| Ok((board, copy_state(client, view, board, &names)?)));
    reported.collect()
}

fn state_on(copies: &Copies, board: BoardId) -> CopyState {
    let found = copies.iter().find(|it| it.0 == board);
    found.map_or(CopyState::Unknown, |it| it.1)
}

/// Why nothing could come of the copy on `board`, while another board has one.
fn unusable(view: &ClusterView, id: GuestId, board: BoardId, copies: &Copies) -> Option<String> {
    let (name, here) = (view.guest_name(id), view.board_name(board));
    let has_data =
        |it: &&(BoardId, CopyState)| it.0 != board && matches!(it.1, CopyState::Replica(_));
    let other = copies.iter().find(has_data).map(|it| view.board_name(it.0));
    match (state_on(copies, board), other) {
        (CopyState::Missing, _) => Some(format!(
            "the disk of {here} does not have the volumes of {name}: `hearth volume list` shows what there is"
        )),
        (CopyState::New, Some(other)) => Some(format!(
            "the copy on {here} is new or incomplete, and {other} has one that was once in step: choose `--board {other}`"
        )),
        _ => None,
    }
}

/// What may be lost if a guest goes on from the copy on `board`.
fn losses(view: &ClusterView, id: GuestId, board: BoardId, copies: &Copies) -> Vec<String> {
    let (name, on) = (view.guest_name(id), view.board_name(board));
    let events = view.state.events.iter().filter(|event| {
        (event.what, event.guest, event.board) == (EventKind::OutOfStep, Some(id), Some(board))
    });
    let left = events
        .last()
        .and_then(|event| happened_at(view, event.index));
    let left = left.map_or_else(String::new, |at| {
        format!(", at {}", LocalTime::now().show(at))
    });
    // A card that was put back has the name of the member. Only its board's refusal shows that it is behind.
    let was_refused = (view.state.guest(id)).is_some_and(|it| it.reason == Reason::OldVolumes);
    let its = view.state.replicas(id).and_then(|it| it.on(board));
    let its = its.filter(|_| !was_refused);
    let has_all = its.is_some_and(|it| match state_on(copies, board) {
        CopyState::Unknown => true,
        kept => kept == CopyState::Replica(it.name),
    });
    let mut losses = vec![match has_all {
        true => format!("{on} has all data of {name}, as far as the cluster knows"),
        false => format!("whatever {name} wrote since {on} was last in step{left} is lost"),
    }];
    let others = copies.iter().map(|it| it.0);
    losses.extend(others.filter(|it| *it != board).map(|other| {
        let other = view.board_name(other);
        format!("the copy on {other} is overwritten with that on {on} when both boards are in")
    }));
    losses
}

/// What was ordered, and what is still to come.
fn done(view: &ClusterView, id: GuestId, board: BoardId) -> String {
    let (name, on) = (view.guest_name(id), view.board_name(board));
    let entry = view.state.board(board);
    let is_out = entry.is_some_and(|it| it.tenure == Tenure(0));
    let is_stopped = view
        .state
        .guest(id)
        .is_some_and(|it| it.wanted == Wanted::Stopped);
    let next = match (is_stopped, is_out) {
        (true, _) => format!(": `hearth guest start {name}` starts it"),
        (false, true) => format!(", and waits until {on} is in the cluster"),
        (false, false) => String::new(),
    };
    format!("{name} goes on from the copy of its volumes on {on}{next}")
}

#[cfg(test)]
mod tests {
    use super::super::scene::{ALPHA, BETA, GAMMA, Scene, WEB};
    use super::*;

    #[test]
    fn what_may_be_lost_is_said_before() {
        let mut scene = Scene::new();
        let why = |scene: &Scene, board| {
            let holders = scene.0.state.replicas(WEB).expect("copies").boards;
            obstacle(&scene.0, WEB, holders, board).unwrap_or_default()
        };
        let Err(Failure::Trouble(none)) = replicas::require(&scene.0, WEB) else {
            panic!("it has no such volume yet");
        };
        assert!(none.starts_with("web has no volume that is kept in step"));
        scene.replicate();
        assert_eq!(
            why(&scene, GAMMA),
            "gamma has no copy of the volumes of web: choose alpha or beta"
        );
        let runs = "web is running on alpha: `hearth guest stop web --wait` first";
        assert!(why(&scene, BETA).starts_with(runs));
        scene.in_sync(&[ALPHA]);
        scene.fence(ALPHA);
        assert_eq!(why(&scene, BETA), "");
        assert_eq!(
            losses(
                &scene.0,
                WEB,
                BETA,
                &vec![(ALPHA, CopyState::Unknown), (BETA, CopyState::Unknown)]
            ),
            [
                "whatever web wrote since beta was last in step is lost",
                "the copy on alpha is overwritten with that on beta when both boards are in"
            ]
        );
        let copies = |there| vec![(ALPHA, CopyState::Replica(7)), (BETA, there)];
        let why = |there| unusable(&scene.0, WEB, BETA, &copies(there)).unwrap_or_default();
        assert!(why(CopyState::New).ends_with("choose `--board alpha`"));
        assert!(why(CopyState::Missing).starts_with("the disk of beta does not have"));
        assert_eq!(
            (why(CopyState::Replica(6)), why(CopyState::Unknown)),
            Default::default()
        );
        let (guest, board) = (WEB, BETA);
        scene.submit(Operation::Force { guest, board });
        assert_eq!(
            done(&scene.0, WEB, BETA),
            "web goes on from the copy of its volumes on beta"
        );
        scene.fence(BETA);
        assert!(done(&scene.0, WEB, BETA).ends_with("and waits until beta is in the cluster"));
    }
}
