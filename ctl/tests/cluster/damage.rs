//! Damage that boards find on their disks, as an operator sees it.

use cluster_proto::ids::Micros;
use cluster_proto::service::damage::Subject;

use super::boards::Boards;
use super::{NAMES, THREE, named};

const NOW: Micros = Micros(1);

#[test]
fn damage_is_reported_and_fails_the_check_until_it_is_repaired() {
    let disk = "[[guest.disk]]\nvolume = 'data'\ncopies = 2\n[[guest]]\nname = 'db'";
    let boards = Boards::start(&THREE.replace("[[guest]]\nname = 'db'", disk), &NAMES, &[]);
    boards.well();
    // More findings than one page holds.
    let blocks = || (0..20).map(|it| 40 + 2 * it);
    boards.damage("alpha", |log| {
        log.metadata_damaged(NOW, Subject::TableCopy, true);
        blocks().for_each(|block| _ = log.block_damaged(NOW, "data", block));
    });
    let status = boards.eventually(&["status"], |it| {
        named(it, "boards", "alpha")["damage"]["unrepaired"] == 20
    });
    assert_eq!(status["well"], false, "{status:#}");
    let finding = &named(&status, "boards", "alpha")["damage"]["findings"][1];
    assert_eq!(finding["offset"], 163_840, "{finding:#}");
    let found = "alpha found damage to 4 KiB at byte 163840 of volume data (guest web)";
    let text = boards.says(1, &["status", "--check"]);
    assert!(
        text.contains(found) && text.contains("hearth volume check data"),
        "{text}"
    );
    let text = boards.says(0, &["why", "web"]);
    assert!(text.contains(found), "{text}");
    let text = boards.says(0, &["events"]);
    assert!(
        text.contains(&format!("{found}, which is not repaired")),
        "{text}"
    );
    assert!(
        text.contains("one copy of the volume table or of its pool's metadata, and repaired it"),
        "{text}"
    );
    let text = boards.says(0, &["metrics"]);
    assert!(
        text.contains("hearth_board_damage_unrepaired{board=\"alpha\"} 20\n"),
        "{text}"
    );

    boards.damage("alpha", |log| {
        blocks().for_each(|block| _ = log.block_repaired(NOW, "data", block));
    });
    let notes = boards.well()["notes"].to_string();
    assert!(notes.contains("alpha has repaired damage"), "{notes}");
    let text = boards.says(0, &["events"]);
    assert!(
        text.contains(&format!("{found}, and repaired it")),
        "{text}"
    );
    let text = boards.says(0, &["metrics"]);
    assert!(
        text.contains("hearth_board_damage_repaired_total{board=\"alpha\"} 21\n"),
        "{text}"
    );
}
