//! Explains why a cluster has no leader, and what an operator can do about it.

use cluster_proto::limits::RECOVERY_TIMEOUT;

use super::{Quorum, quorum};
use crate::cluster::words::{listed, names_are};
use crate::operations::boards::quorum::blocked_return;
use crate::plan::executor::refusal;
use crate::{ClusterView, Code, Result, Text};

/// Refuses a view without a leader. After a power cut, boards show an earlier cluster state until a leader tells them
/// what is committed, so a request may only seem to have nothing to do.
pub(crate) fn require_leader(view: &ClusterView) -> Result<()> {
    match view.leader {
        Some(_) => Ok(()),
        None => Err(refusal(Code::NoLeader, no_leader(view, &quorum(view)))),
    }
}

/// Explains why there is no leader, and which voters must return.
pub(crate) fn no_leader(view: &ClusterView, quorum: &Quorum) -> Text {
    if let Some(blocked) = blocked_return(view) {
        return text!("there is no leader: {blocked}");
    }
    let Quorum {
        voters,
        present,
        needed,
        ..
    } = quorum;
    let membership = &view.state.membership;
    let missing = membership.iter().filter(|it| view.report(it.1).is_none());
    let absent = Vec::from_iter(missing.map(|it| view.board_name(it.1)));
    let missing = listed(&absent, "and");
    if absent.is_empty() {
        return "there is no leader: all voters are online, and are about to elect one".into();
    }
    if present < needed {
        let who = match (absent.len(), needed - present) {
            (1, _) => "it returns".into(),
            (_, 1) => "one of them returns".into(),
            (all, lacking) if lacking >= all => "they return".into(),
            (_, lacking) => format!("{lacking} of them return"),
        };
        return text!(
            "no quorum: {} offline. Guests are paused until {who}",
            names_are(&absent)
        );
    }
    let remember = membership.members().filter(|&(_, board, memory)| {
        view.report(board)
            .is_some_and(|it| (it.status.era, it.status.memory) == (view.era, memory))
    });
    if remember.count() < *needed {
        return text!(
            "there is no leader: too few of the online voters still have the cluster state. Bring {missing} back, or \
             see `hearth reform --help` if that is impossible"
        );
    }
    text!(
        "there is no leader: {present} of {voters} voters are online, which is enough if they can reach each other. \
         After a restart they wait {} s for {missing}, or longer if they know that a newer cluster state is there. If \
         that is lost for good, see `hearth reform --help`",
        RECOVERY_TIMEOUT.0 / 1_000_000
    )
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardId;
    use cluster_proto::wire::note::Note;

    use super::*;
    use crate::operations::why;
    use crate::queries::status::types::ClusterStatus;
    use crate::testing::{BETA, GAMMA, Scene, WEB};

    #[test]
    fn without_a_leader_a_guest_on_a_silent_board_is_not_said_to_run() {
        let mut scene = Scene::new();
        scene.0.leader = None;
        let summary = why::explain(&scene.0, WEB).unwrap().summary;
        assert_eq!(summary, "web was last seen on alpha, which is offline");
    }

    /// What `status` says first when alpha has this note. `why` has to say the same.
    fn reported(unheard: &[BoardId], newer: &[BoardId]) -> Text {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        scene.0.leader = None;
        let [unheard, newer] = [unheard, newer].map(|it| it.iter().copied().collect());
        let alpha = scene.0.reports[0].as_mut().unwrap();
        alpha.notes.push(Note::ReturnBlocked { unheard, newer });
        let trouble = ClusterStatus::of("home", &scene.0).troubles.remove(0);
        let why = why::explain(&scene.0, WEB).unwrap().sentences();
        assert!(
            why.contains(blocked_return(&scene.0).unwrap().as_str()),
            "{why}"
        );
        trouble
    }

    #[test]
    fn a_blocked_return_names_the_boards_and_the_command() {
        let waits = reported(&[GAMMA], &[]);
        assert!(waits.contains("alpha waits to hear gamma"), "{waits}");
        let refused = reported(&[], &[BETA, GAMMA]);
        let older = "on alpha is older than the package of beta and gamma";
        assert!(refused.contains(older), "{refused}");
        assert!(
            [waits, refused]
                .iter()
                .all(|it| it.contains("`hearth reform alpha`"))
        );
    }

    #[test]
    fn a_majority_says_for_whom_it_waits() {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        let membership = &mut scene.0.state.membership;
        for board in (0..3).map(BoardId) {
            assert!(membership.add(board));
            *membership = membership.with(board, cluster_proto::ids::StorageId(1));
        }
        (scene.0.leader, scene.0.reports[GAMMA.at()]) = (None, None);
        let trouble = ClusterStatus::of("home", &scene.0).troubles.remove(0);
        assert!(trouble.contains("they wait 5 s for gamma"), "{trouble}");
    }
}
