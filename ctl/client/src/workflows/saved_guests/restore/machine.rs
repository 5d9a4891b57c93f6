//! Keeps a guest of machine version 4 away from boards of an earlier release, which would refuse its file only after
//! the guest had been stopped for it.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::{Verdict, verdict_in_class};
use cluster_proto::state::types::Class;
use cluster_proto::wire::frame::SERVICES_SINCE;
use el2_hyp::machine::Version;

use crate::operations::volumes::disks::hosts;
use crate::plan::executor::refusal;
use crate::{ClusterView, Code, Result};

/// Checks the board `to`. If there is none, and the cluster might choose one that is too old, chooses one instead.
pub fn destination(
    view: &ClusterView,
    id: GuestId,
    machine: Version,
    class: &Class,
    to: Option<BoardId>,
) -> Result<Option<BoardId>> {
    // Machine 4 came with the same release as services.
    let speaks = |board| view.report(board).map(|it| it.status.speaks);
    let is_too_old =
        |board| machine >= Version::V4 && speaks(board).is_some_and(|it| it < SERVICES_SINCE);
    let candidates = to.map_or_else(|| hosts(view), |to| vec![to]);
    let Some(&old) = candidates.iter().find(|it| is_too_old(**it)) else {
        return Ok(to);
    };
    let fits = |board| {
        matches!(
            verdict_in_class(&view.state, id, class, board),
            Verdict::Fits { .. }
        )
    };
    let found = candidates
        .into_iter()
        .find(|it| view.supports(*it, SERVICES_SINCE) && fits(*it));
    found.map(Some).ok_or_else(|| {
        let why = format!(
            "{} was saved with guest machine {}, which the earlier release on {} cannot run: run `hearth upgrade`, \
             or name a newer board with `--to`",
            view.guest_name(id), machine as u16, view.board_name(old)
        );
        refusal(Code::Unsupported, why)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{BETA, Scene, WEB};

    #[test]
    fn machine_4_is_not_sent_to_an_earlier_release() {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        let choose =
            |scene: &Scene, machine, to| destination(&scene.0, WEB, machine, &Class::NONE, to).ok();
        assert_eq!(choose(&scene, Version::V4, None), Some(None));
        scene.0.reports[BETA.at()].as_mut().unwrap().status.speaks = SERVICES_SINCE - 1;
        assert_eq!(choose(&scene, Version::V3, Some(BETA)), Some(Some(BETA)));
        assert_eq!(choose(&scene, Version::V4, Some(BETA)), None);
        assert!(
            choose(&scene, Version::V4, None)
                .flatten()
                .is_some_and(|it| it != BETA)
        );
    }
}
