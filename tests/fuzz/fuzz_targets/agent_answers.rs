//! Any bytes as a guest agent's answer, or as a container's last output. What comes out is bounded and printable.
#![no_main]

use hearth_client::containers::ContainerEnd;
use hearth_client::guest_agent::answers::{
    MAX_ADDRESSES, MAX_MESSAGE, MAX_NAME, parse_addresses, parse_frozen_count,
};
use libfuzzer_sys::fuzz_target;

/// What goes before and after the input, so that it also reaches the fields.
const FRAMES: [[&str; 2]; 4] = [
    ["", ""],
    [r#"{"error":{"desc":""#, r#""}}"#],
    [
        r#"[{"ip-addresses":[{"ip-address":"::2"}],"name":""#,
        r#""}"#,
    ],
    [r#"[{"ip-addresses":[{"ip-address":""#, r#""}]}"#],
];

fn assert_printable(text: &str, limit: usize) {
    assert!(text.len() <= limit && text.bytes().all(|it| it == b' ' || it.is_ascii_graphic()));
}

fuzz_target!(|data: &[u8]| {
    let end = ContainerEnd::from_console(data).to_string();
    assert!(!end.contains(|it: char| it.is_control() && it != '\n'));
    for [before, after] in FRAMES {
        let answer = [before.as_bytes(), data, after.as_bytes()].concat();
        let claims = parse_addresses(&answer, &[[2; 6]]);
        assert!(claims.len() <= MAX_ADDRESSES);
        for claim in claims {
            assert_printable(&claim.interface, MAX_NAME);
        }
        if let Err(message) = parse_frozen_count(&answer) {
            assert_printable(&message, MAX_MESSAGE);
        }
    }
});
