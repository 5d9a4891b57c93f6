//! The text of `hearth why`.

use cluster_proto::state::types::{Operation, Reason};
use hearth_client::testing::{ALPHA, BETA, GAMMA, Scene, WEB};
use hearth_client::why;

use crate::render;

fn explained(scene: &Scene) -> String {
    render::text(&why::explain(&scene.0, WEB).expect("a guest"))
}

#[test]
fn a_move_is_explained_and_so_is_why_there_was_none() {
    let mut scene = Scene::new();
    scene.migrate(GAMMA);
    let text = explained(&scene);
    assert!(
        text.contains("it is migrating to gamma: requested by an operator"),
        "{text}"
    );
    scene.abort_migration(Reason::NotConverged);
    let text = explained(&scene);
    assert!(
        text.contains("its last migration was aborted: it wrote to its memory faster"),
        "{text}"
    );
    // An operator's request resets the count of aborted migrations.
    scene.migrate(GAMMA);
    scene.abort_migration(Reason::CannotMove);
    let text = explained(&scene);
    assert!(
        text.contains("its last migration was aborted: its board cannot"),
        "{text}"
    );
}

#[test]
fn an_image_that_only_one_board_has_keeps_a_guest_there() {
    let mut scene = Scene::new();
    let digest = [1; 32];
    scene.definition().kernel = digest;
    let hold = |board| Operation::HoldImage {
        digest,
        size: 1,
        board,
        holds: true,
    };
    scene.submit(hold(ALPHA));
    let text = explained(&scene);
    assert!(
        text.contains("if alpha is lost, it cannot be started elsewhere yet"),
        "{text}"
    );
    scene.submit(hold(BETA));
    let text = explained(&scene);
    assert!(
        text.contains("if alpha is lost, it is started elsewhere"),
        "{text}"
    );
}

#[test]
fn a_cap_that_cannot_be_kept_is_told() {
    let mut scene = Scene::new();
    scene.board(ALPHA).capacity.cores = 1;
    let (guest, weight, cap) = (WEB, None, Some(80));
    scene.submit(Operation::Scale { guest, weight, cap });
    assert!(!explained(&scene).contains("of its 80 %"));
    // As a failover does that finds no better board.
    let busy = scene.create("busy", 64);
    scene.place(busy, ALPHA);
    let text = explained(&scene);
    assert!(
        text.contains(
            "on alpha web would have 50 of its 80 % when all guests are busy: `hearth scale web \
             --cpu-cap 80`"
        ),
        "{text}"
    );
}

#[test]
fn a_guest_that_is_to_stay_says_so_and_who_moves_it() {
    let mut scene = Scene::new();
    assert!(!explained(&scene).contains("stays on its board"));
    scene.0.state.guest_mut(WEB).unwrap().settings.stay = true;
    let text = explained(&scene);
    let note = "it stays on its board even if that is overloaded (`stay` in its configuration). `hearth migrate web` \
                moves it";
    assert!(text.contains(note), "{text}");
}

#[test]
fn a_guest_that_shares_cores_is_told_what_would_help() {
    let mut scene = Scene::new();
    scene.definition().vcpus = 4;
    scene.board(ALPHA).capacity.cores = 1;
    scene.board(BETA).capacity.cores = 2;
    let text = explained(&scene);
    assert!(
        text.contains(
            "its vCPUs share cores, which slows it down: alpha has 1 core for its 4 vCPUs; gamma has enough: `hearth \
             migrate web --to gamma`"
        ),
        "{text}"
    );
    assert!(
        text.contains(
            "beta   fits, with 600 MiB to spare, but slower: has 2 cores for its 4 vCPUs"
        ),
        "{text}"
    );
    scene.board(GAMMA).capacity.cores = 2;
    let text = explained(&scene);
    assert!(text.contains("or fewer `vcpus` for web"), "{text}");
}

#[test]
fn a_board_of_another_class_takes_a_guest_that_runs_only_afresh() {
    let mut scene = Scene::new();
    scene.board(GAMMA).capacity.class.features = 2;
    let text = explained(&scene);
    assert!(
            text.contains("gamma  fits, with 1600 MiB to spare, but only by a restart, not by live migration: its processor has other features"),
            "{text}"
        );
}
