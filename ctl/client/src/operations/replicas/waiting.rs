//! Explains why a guest is not placed yet although nothing has failed: its volumes or their boards are missing.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::readiness::{Readiness, VolumeWait, keeps_volumes, volume_wait};
use cluster_proto::state::types::{Manager, Volume};

use super::fallback::{boards_with, incomplete_boards};
use super::undecided;
use crate::cluster::words::listed;
use crate::operations::guests::past_runs::has_run;
use crate::{ClusterView, Phrase, Text};

/// The cluster state does not know which boards have a foreign volume in place of a guest's.
static ADOPTION: Phrase = Phrase::new(|| {
    text!(
        "If `hearth volume list` shows a foreign volume of that name, `hearth volume adopt NAME` gives it to the guest"
    )
});

/// What the leader waits for before it places a guest without an owner, by the rule that it uses itself.
pub(crate) fn before_placement(view: &ClusterView, id: GuestId) -> Option<Text> {
    let state = &view.state;
    let boards = state.board_set().iter();
    let holders = boards.filter(|it| keeps_volumes(state, id, *it) && state.has_data_on(id, *it));
    let (inside, outside): (Vec<_>, Vec<_>) = holders.partition(|it| view.is_member(*it));
    if inside.is_empty() {
        let is_new = |board: &BoardId| !view.has_ever_joined(*board);
        let are_new = !outside.is_empty() && outside.iter().all(is_new);
        return are_new.then(|| to_join(view, &outside));
    }
    let wait = |board: &BoardId| volume_wait(state, id, *board, &|it| view.volume_report(it));
    let waits: Vec<_> = inside.iter().map(wait).collect::<Option<_>>()?;
    if let Some(&board) = (inside.iter()).find(|it| incomplete_boards(view, id).has(**it)) {
        return Some(match state.replicas(id) {
            Some(_) => undecided(view, id),
            None => text!(
                "its volumes on {} are an incomplete copy, whose resync did not finish. Put its own disk back, or \
                 restore a backup (`hearth backup list`)",
                view.board_name(board)
            ),
        });
    }
    let mut lacking = Vec::new();
    for wait in waits {
        match wait {
            VolumeWait::Board(board) => return Some(for_board(view, id, board, inside[0])),
            VolumeWait::Volume(board) if lacking.contains(&board) => {}
            VolumeWait::Volume(board) => lacking.push(board),
        }
    }
    let mut why = for_volumes(view, id, &lacking);
    // `apply` starts a guest from an unused copy only if it has never run.
    let set = state.replicas(id).filter(|it| !it.is_decided());
    let have_all_answered = set.is_some_and(|it| view.are_working(it.boards));
    let is_stuck =
        have_all_answered && has_run(state, id) && state.blank_volumes(id).next().is_none();
    let unused = boards_with(view, id, Readiness::Unused).iter();
    let unused = unused.min_by_key(|it| set.is_none_or(|set| set.first != *it));
    if let Some(board) = unused.filter(|_| is_stuck) {
        let (guest, board) = (view.guest_name(id), view.board_name(board));
        why += &text!(
            ". The copy on {board} has never been used. If no other is left, `hearth volume force {guest} --board \
             {board}` starts the guest from it"
        );
    }
    Some(why)
}

fn names(view: &ClusterView, boards: &[BoardId]) -> String {
    let names: Vec<_> = boards.iter().map(|it| view.board_name(*it)).collect();
    listed(&names, "and")
}

fn to_join(view: &ClusterView, boards: &[BoardId]) -> Text {
    text!("it waits for {} to join the cluster", names(view, boards))
}

/// The volumes on `here` are new, and `away` is to have a copy.
fn for_board(view: &ClusterView, id: GuestId, away: BoardId, here: BoardId) -> Text {
    let waits = text!(
        "{}: the first use of its volumes needs every copy",
        to_join(view, &[away])
    );
    if view.is_heard(away) || !view.has_ever_joined(away) {
        return waits;
    }
    text!(
        "{waits}; if {} is gone for good, `hearth volume force {} --board {}` starts it from the copy there",
        view.board_name(away),
        view.guest_name(id),
        view.board_name(here)
    )
}

/// Says that `boards` have yet to create a blank volume, and what that takes.
pub(super) fn for_creation(volume: &Volume, boards: &str) -> Text {
    let template = volume.options.template.as_ref();
    let template = template
        .map(|it| text!(", and the template {it} (`hearth image list`, `hearth image add`)"));
    text!(
        "it waits for {boards} to create its volume {}. That needs a pool with free space and no other volume of that \
         name (`hearth volume list`){}",
        volume.name,
        template.unwrap_or_default()
    )
}

fn for_volumes(view: &ClusterView, id: GuestId, lacking: &[BoardId]) -> Text {
    if view.state.manager(id) == Manager::Trial {
        return text!(
            "it is a trial restore whose volumes a full pool has deleted: `hearth backup run` removes it"
        );
    }
    let mut blank = view.state.volumes_of(id).filter(|it| it.is_blank);
    if let Some(volume) = blank.find(|it| !view.state.boards_creating(it).is_empty()) {
        return for_creation(volume, &names(view, lacking));
    }
    if view.state.is_container(id) && super::restore_advice(view, id).is_none() {
        return text!(
            "it waits for its volumes on {}. That needs a pool with free space, and its image, which \
             `hearth apply` pulls. {ADOPTION}",
            names(view, lacking)
        );
    }
    if view.state.is_new_member(id) {
        let templates = view
            .state
            .volumes_of(id)
            .filter_map(|it| it.options.template.as_ref());
        return text!(
            "it waits for {} to clone {}. That needs a pool with free space and the template (`hearth image list`, \
             `hearth image add`)",
            names(view, lacking),
            listed(
                &templates.map(ToString::to_string).collect::<Vec<_>>(),
                "and"
            )
        );
    }
    if let Some(advice) = super::restore_advice(view, id) {
        return text!(
            "it waits for its volumes, which are missing on {}. {advice}. {ADOPTION}",
            names(view, lacking)
        );
    }
    let volumes = view.state.volumes_of(id);
    let kept = volumes.filter(|it| it.is_stored());
    if let Some(template) = view
        .state
        .volumes_of(id)
        .find_map(|it| it.options.template.as_ref())
    {
        let then = if view.state.group_of(id).is_some() {
            Text::default()
        } else {
            text!(", and then run `hearth apply`")
        };
        return text!(
            "it waits for its volumes on {}: see `hearth image list`, add the template {template} where it is \
             missing{then}. {ADOPTION}",
            names(view, lacking)
        );
    }
    let volumes: Vec<_> = kept.map(|it| it.name.to_string()).collect();
    let which = match &volumes[..] {
        [name] => format!("volume: {name}"),
        _ => format!("volumes: one of {}", listed(&volumes, "and")),
    };
    let create = match &volumes[..] {
        [name] => advice!("hearth volume create {name} --size SIZE"),
        _ => advice!("hearth volume create NAME --size SIZE"),
    };
    text!(
        "it waits for its {which} is not on {} yet. `hearth volume list` shows whether it is being created. If it \
         was lost, put its disk back or restore a backup. Otherwise `hearth apply` creates it as configured (from an \
         image only if the guest has never run), and {create} creates an empty one. {ADOPTION}",
        names(view, lacking)
    )
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::{Incarnation, Tenure};
    use cluster_proto::state::readiness::VolumeReport;
    use cluster_proto::wire::note::Note;

    use super::*;
    use crate::operations::why;
    use crate::queries::status::ClusterStatus;
    use crate::testing::{ALPHA, BETA, Scene, WEB};

    /// A guest with new replicated volumes and no owner, of which alpha and beta report this.
    fn scene(readiness: [Readiness; 2]) -> Scene {
        let mut scene = Scene::new();
        scene.replicate();
        let guest = scene.0.state.guest_mut(WEB).unwrap();
        guest.phase = cluster_proto::state::types::Phase::Unowned;
        scene.pack([1; 3]);
        scene.0.leader = Some(ALPHA);
        for (text, readiness) in scene.0.reports.iter_mut().flatten().zip(readiness) {
            let mut report = VolumeReport::READY;
            report.add(WEB, readiness);
            text.notes
                .extend(report.parts().map(|part| Note::Volumes { part }));
        }
        scene
    }

    /// What `status` says of the guest, which `why` has to say too.
    fn trouble(scene: &Scene) -> Text {
        let trouble = ClusterStatus::of("home", &scene.0).guests[0]
            .trouble
            .clone()
            .unwrap();
        let why = why::explain(&scene.0, WEB).unwrap().sentences();
        assert!(
            why.contains(trouble.as_str()) && !why.contains("about to"),
            "{why}"
        );
        trouble
    }

    #[test]
    fn the_boards_that_lack_the_volume_are_named() {
        use Readiness::{Missing, Ready, Unused};
        for (readiness, boards) in [
            ([Missing, Missing], "alpha and beta"),
            ([Unused, Missing], "beta"),
        ] {
            let text = trouble(&scene(readiness));
            let waits = format!("it waits for its volume: data is not on {boards} yet.");
            assert!(text.starts_with(&waits), "{text}");
            let force = "`hearth volume force web --board alpha`";
            assert_eq!(text.contains(force), readiness[0] == Unused, "{text}");
        }
        for readiness in [[Unused, Unused], [Missing, Ready]] {
            assert_eq!(before_placement(&scene(readiness).0, WEB), None);
        }
    }

    #[test]
    fn force_is_advised_only_for_a_board_that_was_in_and_is_silent() {
        let mut scene = scene([Readiness::Unused; 2]);
        scene.board(BETA).tenure = Tenure(0);
        let joins =
            "it waits for beta to join the cluster: the first use of its volumes needs every copy";
        assert_eq!(trouble(&scene), joins);
        scene.0.reports[BETA.at()] = None;
        assert!(trouble(&scene).contains("`hearth volume force web --board alpha`"));
        scene.board(BETA).incarnation = Incarnation(0);
        assert_eq!(trouble(&scene), joins);
    }
}
