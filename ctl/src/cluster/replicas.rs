//! Guests' replicated volumes: which boards have all that was written to them, and which one a guest waits for.

use std::fmt;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::volumes::{ResyncProgress, Resyncs};
use cluster_proto::state::types::{
    self, Phase, Reason, ReplicaObstacle, ReplicaRules, VolumeKind, Wanted,
};
use cluster_proto::wire::codec::whole;
use hearth_common::interrupt::Interrupt;
use hearth_common::progress::Bar;
use hearth_common::report::Failure;
use serde::Serialize;

use super::orders::POLL_INTERVAL;
use super::session::{ClusterView, Session};
use super::silent::ask_owners;
use super::words::listed;

mod waiting;
pub use waiting::before_placement;

/// What the cluster knows of a guest's replicated volumes.
#[derive(Debug, Serialize)]
pub struct ReplicaSetStatus {
    /// The boards that have them, or are to.
    boards: Vec<ReplicaStatus>,
    /// Grows with each change of who is in step.
    generation: u32,
    /// The board from whose copy an operator has the guest go on, until it has.
    forced: Option<String>,
    #[serde(flatten)]
    rules: ReplicaRules,
}

/// A board's copy of a guest's volumes.
#[derive(Debug, Serialize)]
struct ReplicaStatus {
    board: String,
    standing: SyncState,
}

/// How a copy stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum SyncState {
    /// It has everything.
    Current,
    /// It had, and its board was lost or started anew since.
    Interrupted,
    /// It lacks something, or has never had anything.
    Behind,
    /// The cluster does not know: the boards' disks say so when the guest starts.
    Unknown,
}

impl ReplicaSetStatus {
    /// Those of guest `id`, if it has any.
    pub fn of(view: &ClusterView, id: GuestId) -> Option<Self> {
        let known = view.state.replicas(id)?;
        let replica = |board| ReplicaStatus {
            board: view.board_name(board),
            standing: sync_state(view, id, board),
        };
        Some(Self {
            boards: known.boards.iter().map(replica).collect(),
            generation: known.generation,
            forced: known.forced.then(|| view.board_name(known.first)),
            rules: known.rules,
        })
    }

    fn with(&self, standing: SyncState) -> Vec<String> {
        let those = self.boards.iter().filter(|it| it.standing == standing);
        those.map(|it| it.board.clone()).collect()
    }
}

impl fmt::Display for ReplicaSetStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let current = self.with(SyncState::Current);
        if let Some(board) = &self.forced {
            write!(
                f,
                "its volumes are those of {board}, as an operator ordered"
            )
        } else if current.is_empty() {
            let all: Vec<_> = self.boards.iter().map(|it| it.board.clone()).collect();
            write!(f, "its volumes are on {}", listed(&all, "and"))
        } else {
            write!(f, "its volumes are in step on {}", listed(&current, "and"))
        }
    }
}

/// What the cluster state has of a guest's replicated volumes.
///
/// # Errors
/// It has none.
pub fn require(view: &ClusterView, id: GuestId) -> Result<&types::Replicas, Failure> {
    view.state.replicas(id).ok_or_else(|| {
        Failure::Trouble(format!(
            "{} has no volume that is kept in step on several boards (`copies = 2` in its description)",
            view.guest_name(id)
        ))
    })
}

/// How far a copy of a guest's volumes is brought up to date; of two the one that is further behind.
#[derive(Debug, Serialize)]
pub struct Renewing {
    percent: u16,
    /// How long the rest takes at that pace.
    seconds_left: u32,
}

impl fmt::Display for Renewing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (percent, left) = (self.percent, self.seconds_left);
        write!(f, "{percent} % of that are done")?;
        if left > 0 {
            write!(f, ", and {left} s are left")?;
        }
        Ok(())
    }
}

/// The copies that are brought up to date, of guests of the boards that answer and know of it, or of `only` one.
///
/// # Errors
/// The way there is broken.
pub fn ask_resyncs(
    client: &mut Session,
    view: &ClusterView,
    only: Option<BoardId>,
) -> Result<Vec<(GuestId, Renewing)>, Failure> {
    if view.state.guests().all(|it| degraded(view, it.0).is_none()) {
        return Ok(Vec::new());
    }
    ask_owners(
        client,
        view,
        only,
        &ServiceMessage::AskRenewals {},
        |message| {
            let ServiceMessage::Renewals { renewals } = message else {
                return None;
            };
            let renewals = whole::<Resyncs>(renewals).ok()?;
            let shown = |it: &ResyncProgress| Renewing {
                percent: it.done / 10,
                seconds_left: it.left_s,
            };
            Some(renewals.iter().map(|it| (it.guest, shown(it))).collect())
        },
    )
}

fn sync_state(view: &ClusterView, id: GuestId, board: BoardId) -> SyncState {
    let known = view.state.replicas(id);
    let Some(known) = known.filter(|it| !it.in_sync.is_empty()) else {
        return SyncState::Unknown;
    };
    match known.on(board) {
        Some(replica) if view.state.is_intact(replica) => SyncState::Current,
        Some(_) => SyncState::Interrupted,
        None => SyncState::Behind,
    }
}

/// The boards of `set` for which that holds, by name.
fn names(view: &ClusterView, set: BoardSet, predicate: impl Fn(BoardId) -> bool) -> Vec<String> {
    let those = set.iter().filter(|board| predicate(*board));
    those.map(|board| view.board_name(board)).collect()
}

fn is_member(view: &ClusterView, board: BoardId) -> bool {
    let entry = view.state.board(board);
    entry.is_some_and(|it| it.tenure.0 != 0)
}

/// That a guest runs whose volumes were never used, and the board is out whose disk has to say first what is on it.
fn unopened(view: &ClusterView, id: GuestId) -> Option<String> {
    let (known, guest) = (view.state.replicas(id)?, view.state.guest(id)?);
    let away = names(view, known.boards, |board| !is_member(view, board));
    if guest.phase != Phase::Running || !known.in_sync.is_empty() || away.is_empty() {
        return None;
    }
    let (name, here) = (&guest.spec.name, view.board_name(guest.owner));
    let away = listed(&away, "and");
    Some(format!(
        "it waits for its disk: nobody knows whether the volumes of {here} or of {away} count. If {away} is gone for good: `hearth guest stop {name} --wait`, `hearth volume force {name} --board {here}`, `hearth guest start {name}`"
    ))
}

/// That not all boards have all data of a guest that runs which are to, and how the other copies stand.
pub fn degraded(view: &ClusterView, id: GuestId) -> Option<String> {
    if let Some(why) = unopened(view, id) {
        return Some(why);
    }
    let lagging = Some(view.state.lagging(id)).filter(|it| !it.is_empty())?;
    let in_sync = names(view, view.state.in_sync(id), |_| true);
    let describe = |board| {
        let other = view.board_name(board);
        match (view.state.obstacle(id, board), is_member(view, board)) {
            (_, false) => format!("{other}, which is to have it, too, is out of the cluster"),
            (Some(why), true) => {
                format!("{other} cannot keep a copy, since {}", obstacle_text(why))
            }
            (None, true) => format!("{other} is being brought up to date"),
        }
    };
    let others = lagging.iter().map(describe).collect::<Vec<_>>().join("; ");
    let next = view.state.vacancy(id).map(|it| {
        let mut boards = view.state.boards();
        match it.after.0 / 1_000_000 {
            _ if !boards.any(|it| view.state.may_volunteer(id, it.0)) => {
                "; no other board may have one".into()
            }
            0 => "; a board with room on its disk takes that over (`hearth volume list`)".into(),
            seconds => format!(
                "; {seconds} s after that began, a board with room on its disk takes its copy over"
            ),
        }
    });
    let least = view.state.replicas(id)?.rules.min_copies;
    let waits = (in_sync.len() < least.into())
        .then(|| format!(". Until then it waits for its disks (min_copies = {least})"));
    let (next, waits) = (next.unwrap_or_default(), waits.unwrap_or_default());
    let have = if in_sync.len() == 1 { "has" } else { "have" };
    let in_sync = listed(&in_sync, "and");
    Some(format!(
        "only {in_sync} {have} all of its data: {others}{next}{waits}"
    ))
}

fn obstacle_text(why: ReplicaObstacle) -> &'static str {
    match why {
        ReplicaObstacle::NoDisk => "it has no disk with volumes (`hearth volume init`)",
        ReplicaObstacle::NoRoom => "its disk has no room",
        ReplicaObstacle::DiskFailed => "its disk has failed",
        ReplicaObstacle::NameTaken => "it has another volume of that name",
    }
}

/// Waits until a board has all of the data of a guest that runs, and shows how far that is. False: Ctrl-C.
///
/// # Errors
/// It will not come to that as things are.
pub fn wait_in_sync(client: &mut Session, id: GuestId, board: BoardId) -> Result<bool, Failure> {
    let (interrupt, name) = (Interrupt::catch()?, client.board_name(board));
    let bar = Bar::new(format!("{name} is being brought up to date"));
    // Whoever answers may not know of the order yet.
    let mut is_known = false;
    while !interrupt.wait(POLL_INTERVAL) {
        let Ok(view) = client.view() else { continue };
        let known = view.state.replicas(id).filter(|it| it.boards.has(board));
        let guest = view
            .state
            .guest(id)
            .filter(|it| it.wanted == Wanted::Running);
        let why = match (known, guest, view.state.obstacle(id, board)) {
            (Some(_), ..) if view.state.in_sync(id).has(board) => return Ok(true),
            (_, None, _) => "the guest was stopped",
            (None, ..) if is_known => "its copy was given up (`hearth events`)",
            (_, _, Some(why)) => obstacle_text(why),
            _ if !is_member(&view, board) => "it is out of the cluster",
            (_, Some(guest), None) => {
                is_known |= known.is_some();
                let sizes = known.into_iter().flat_map(|it| &it.sizes);
                let bytes: u64 = sizes.map(|mib| u64::from(*mib) << 20).sum();
                let all = ask_resyncs(client, &view, Some(guest.owner))?;
                if let Some((_, it)) = all.iter().find(|it| it.0 == id) {
                    bar.show(it.percent.into(), bytes / 100 * u64::from(it.percent));
                }
                continue;
            }
        };
        return Err(Failure::Trouble(format!(
            "{name} does not get the data: {why}"
        )));
    }
    Ok(false)
}

/// Guests of whose data a board that is in the cluster is getting a copy: each, and who has it till then.
pub fn resyncing(view: &ClusterView) -> Vec<String> {
    let waits = |id| {
        let mut lagging = view.state.lagging(id).iter();
        lagging
            .find(|board| is_member(view, *board) && view.state.obstacle(id, *board).is_none())?;
        Some(format!(
            "guest {}: {}",
            view.guest_name(id),
            degraded(view, id)?
        ))
    };
    view.state.guests().filter_map(|it| waits(it.0)).collect()
}

/// Which board with all its data a guest waits for that should run, and what to do if that is gone for good.
pub fn why_waiting(view: &ClusterView, id: GuestId) -> Option<String> {
    let guest = view.state.guest(id)?;
    if (guest.wanted, guest.phase) != (Wanted::Running, Phase::Unowned) {
        return None;
    }
    if let Some(waits) = before_placement(view, id) {
        return Some(waits);
    }
    let is_new = view
        .state
        .replicas(id)
        .is_none_or(|it| it.in_sync.is_empty());
    if guest.reason == Reason::NoVolume && is_new {
        let volumes = view.state.volumes.iter().flatten();
        let kept = volumes.filter(|it| it.guest == id && it.kind != VolumeKind::Ephemeral);
        let names: Vec<_> = kept.map(|it| it.name.to_string()).collect();
        let board = view.board_name(guest.owner);
        return Some(match &names[..] {
            [name] => format!(
                "it waits for its volume: {board} has no {name}. `hearth volume create {name} --size 8G`, say, makes an empty one where it is to be. If the guest had one before, put its disk back instead"
            ),
            _ => format!(
                "it waits for its volumes: {board} lacks one of {} (`hearth volume list`). `hearth volume create NAME --size 8G`, say, makes it where it is to be",
                listed(&names, "and")
            ),
        });
    }
    let known = view.state.replicas(id)?;
    let with_data = view.state.with_data(id);
    let away = names(view, with_data, |board| !is_member(view, board));
    let others = names(view, known.boards, |board| board != guest.owner);
    let refused = view.board_name(guest.owner);
    let (waits, gone, older) = if away.len() == with_data.len() {
        let away = listed(&away, "or");
        let waits = format!("it waits for {away}: no board that is in has all of its data");
        let older = names(view, known.boards, |board| is_member(view, board));
        // A board that is heard is about to join, and nobody should give up its data.
        let is_joining = with_data.iter().any(|board| view.is_heard(board));
        (
            waits,
            away,
            older.into_iter().next().filter(|_| !is_joining),
        )
    } else if !matches!(guest.reason, Reason::OldVolumes | Reason::NoVolume) {
        return None;
    } else if known.in_sync.is_empty() && known.boards.iter().all(|it| is_member(view, it)) {
        // The guest is tried on each board in turn, so the last one that refused may well have the oldest copy.
        let name = &guest.spec.name;
        return Some(format!(
            "no copy of its volumes is known to be the newest. If disks have changed boards, change them back. \
             Otherwise look at each copy (`hearth volume export VOLUME FILE --board BOARD`), and choose one with \
             `hearth volume force {name} --board BOARD`"
        ));
    } else if known.in_sync.is_empty() {
        let others = listed(&others, "and");
        let waits = format!(
            "it waits for {others}: the copy of its volumes on {refused} is not known to be the newest"
        );
        (waits, others, Some(refused))
    } else {
        let waits = format!(
            "{refused} has another disk than the one with all of its data, or an older state of it"
        );
        (waits, "that".into(), others.into_iter().next())
    };
    let force = older.map(|board| {
        let name = &guest.spec.name;
        format!(
            "; if {gone} is gone for good, `hearth volume force {name} --board {board}` has it go on from what is there"
        )
    });
    Some(waits + &force.unwrap_or_default())
}

/// Whether a guest has replicated volumes, and the copy on `board` is not known to have everything.
pub fn lacks_data(view: &ClusterView, id: GuestId, board: BoardId) -> bool {
    view.state.replicas(id).is_some() && sync_state(view, id, board) != SyncState::Current
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::{Incarnation, Tenure};
    use cluster_proto::state::types::{Observation, Operation};

    use super::super::scene::{ALPHA, BETA, GAMMA, Scene, WEB};
    use super::super::view::ClusterStatus;
    use super::super::why;
    use super::*;

    /// What `hearth why` says of `web`, and what `hearth status` finds wrong with it.
    fn explanations(scene: &mut Scene) -> (String, String) {
        scene.0.leader = Some(BETA);
        let why = why::explain(&scene.0, WEB).expect("a guest").to_string();
        let status = ClusterStatus::of("home", &scene.0);
        (why, status.guests[0].trouble.clone().unwrap_or_default())
    }

    fn come_back(scene: &mut Scene, board: BoardId) {
        let entry = scene.board(board);
        (entry.tenure, entry.incarnation) = (Tenure(99), Incarnation(9));
    }

    #[test]
    fn who_has_all_data_is_told_and_who_is_missing() {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        scene.replicate();
        let why = explanations(&mut scene).0;
        assert!(why.contains("has no copy of the guest's volumes"), "{why}");
        scene.in_sync(&[ALPHA, BETA]);
        let (why, trouble) = explanations(&mut scene);
        assert!(
            why.contains("its volumes are in step on alpha and beta"),
            "{why}"
        );
        let gamma = "does not have all of the guest's data, which alpha and beta have";
        assert!(why.contains(gamma), "{why}");
        assert_eq!(trouble, "");

        scene.in_sync(&[ALPHA]);
        let catches_up = "only alpha has all of its data: beta is being brought up to date";
        let (why, trouble) = explanations(&mut scene);
        assert!(why.contains(catches_up), "{why}");
        assert_eq!(trouble, catches_up);
        let listed = [format!("guest web: {catches_up}")];
        assert_eq!(resyncing(&scene.0), listed);
        let troubles = ClusterStatus::of("lab", &scene.0).troubles;
        assert!(troubles.contains(&listed[0]), "{troubles:?}");
        assert!(lacks_data(&scene.0, WEB, BETA) && !lacks_data(&scene.0, WEB, ALPHA));
        scene.fence(BETA);
        let trouble = explanations(&mut scene).1;
        let out = "only alpha has all of its data: beta, which is to have it, too, is out";
        assert!(trouble.starts_with(out), "{trouble}");
        assert!(resyncing(&scene.0).is_empty());

        // Nobody else has what was written since.
        come_back(&mut scene, BETA);
        scene.fence(ALPHA);
        let joining = "it waits for alpha: no board that is in has all of its data";
        assert_eq!(explanations(&mut scene).1, joining);
        scene.0.reports[ALPHA.at()] = None;
        let (why, trouble) = explanations(&mut scene);
        let waits = "it waits for alpha: no board that is in has all of its data; if alpha is gone for good, `hearth volume force web --board beta`";
        assert!(why.contains(waits), "{why}");
        assert!(trouble.starts_with(waits), "{trouble}");
        let json = serde_json::to_value(ReplicaSetStatus::of(&scene.0, WEB)).unwrap();
        let boards = serde_json::json!([
            { "board": "alpha", "standing": "interrupted" },
            { "board": "beta", "standing": "behind" },
        ]);
        assert_eq!((&json["boards"], &json["generation"]), (&boards, &2.into()));
    }

    #[test]
    fn of_three_copies_each_that_lacks_something_is_told() {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        scene.replicate();
        scene.in_sync(&[ALPHA, BETA]);
        let boards = [ALPHA, BETA, GAMMA].into_iter().collect();
        scene.submit(Operation::Relocate { guest: WEB, boards });
        let two = "only alpha and beta have all of its data: gamma is being brought up to date";
        let (why, trouble) = explanations(&mut scene);
        assert_eq!(trouble, two);
        assert!(why.contains("it is started elsewhere"), "{why}");
        scene.fence(BETA);
        let one = "only alpha has all of its data: beta, which is to have it, too, is out of the cluster; gamma is being";
        let trouble = explanations(&mut scene).1;
        assert!(trouble.starts_with(one), "{trouble}");
    }

    #[test]
    fn after_a_power_cut_either_board_will_do() {
        let mut scene = Scene::new();
        scene.replicate();
        scene.in_sync(&[ALPHA, BETA]);
        scene.fence(BETA);
        scene.fence(ALPHA);
        let why = explanations(&mut scene).0;
        assert!(
            why.contains("it waits for alpha or beta: no board that is in has all"),
            "{why}"
        );
        come_back(&mut scene, BETA);
        assert_eq!(why_waiting(&scene.0, WEB), None);
    }

    #[test]
    fn a_volume_that_is_missing_is_named_with_what_makes_it() {
        let mut scene = Scene::new();
        scene.replicate();
        let reason = Reason::NoVolume;
        scene.observe(WEB, Observation::Gone { reason });
        let text = why_waiting(&scene.0, WEB).expect("it waits");
        let needs = "it waits for its volume: alpha has no data. `hearth volume create data";
        assert!(text.starts_with(needs), "{text}");
    }

    #[test]
    fn a_copy_that_its_board_does_not_take_for_the_newest_is_named() {
        let mut scene = Scene::new();
        scene.replicate();
        let reason = Reason::OldVolumes;
        scene.observe(WEB, Observation::Gone { reason });
        let text = why_waiting(&scene.0, WEB).expect("it waits");
        assert!(
            text.contains("change them back") && text.ends_with("--board BOARD`"),
            "with all boards in, no copy is recommended: {text}"
        );
        scene.fence(BETA);
        let text = why_waiting(&scene.0, WEB).expect("it waits");
        let needs = "it waits for beta: the copy of its volumes on alpha is not known to be the newest; if beta is gone for good, `hearth volume force web --board alpha`";
        assert!(text.starts_with(needs), "{text}");
    }
}
