//! What the commands say about a guest that its board finds dead.

use cluster_proto::service::guest_health::Symptom;

use super::{Boards, NAMES, THREE, named};

#[test]
fn only_a_certain_death_fails_the_check_and_none_blocks_a_drain() {
    let boards = Boards::start(THREE, &NAMES, &[]);
    let status = boards.well();
    for (symptom, code, fact) in [
        (
            Symptom::PanicOutput,
            0,
            "its last console output is a kernel panic",
        ),
        (Symptom::FirmwareStall, 0, "it hangs in its firmware"),
        (Symptom::AgentSilent, 0, "its agent has stopped answering"),
        (
            Symptom::FirmwareCrash,
            1,
            "its firmware or boot loader has crashed",
        ),
        (Symptom::KernelPanic, 1, "its kernel has panicked"),
    ] {
        boards.set_symptom(Some(symptom));
        for text in [
            boards.says(code, &["status", "--check"]),
            boards.says(0, &["why", "web"]),
        ] {
            assert!(text.contains(fact), "{text}");
        }
    }
    boards.says(
        0,
        &[
            "drain",
            named(&status, "guests", "web")["board"].as_str().unwrap(),
            "--wait",
        ],
    );
    boards.set_symptom(None);
    assert!(named(&boards.well(), "guests", "web")["symptom_id"].is_null());
}
