//! What a container's init and the tool read of each other: messages and settings survive being written again, and the
//! agent answers every line, and can be synchronised after any bytes.
#![no_main]

// The module is private to the init, and uses nothing else of it.
#[path = "../../../ctl/init/src/agent/wire.rs"]
mod wire;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hearth_init_protocol::image::ImageConfig;
use hearth_init_protocol::project::Order;
use hearth_init_protocol::report::Report;
use hearth_init_protocol::settings::Settings;
use hearth_init_protocol::share::Share;
use hearth_init_protocol::stream::{Reply, Request};
use libfuzzer_sys::fuzz_target;

const SYNC: &[u8] = b"\xff{\"execute\":\"guest-sync-delimited\",\"arguments\":{\"id\":7}}\n";

fn check_messages(text: &str) {
    if let Some(request) = Request::decode(text) {
        assert_eq!(Request::decode(&request.encode().unwrap()), Some(request));
    }
    // A long report is shortened when it is encoded.
    if let Some(reply) = Reply::decode(text).filter(|it| !matches!(it, Reply::Report(_))) {
        assert_eq!(Reply::decode(&reply.encode().unwrap()), Some(reply));
    }
}

fn check_compose(bytes: &[u8], text: &str) {
    let _ = text.parse::<Share>();
    if let Ok(order) = Order::decode(bytes) {
        assert!(Order::decode(&order.encode()) == Ok(order));
    }
    let report = serde_json::from_slice::<Report>(bytes).ok();
    if let Some(message) = report.and_then(|it| Reply::Report(it).encode()) {
        assert!(Reply::decode(&message).is_some());
    }
}

fn check_agent(bytes: &[u8]) {
    let mut parser = wire::Parser::default();
    let mut receive = |bytes: &[u8]| parser.receive(bytes, |_, arguments| Ok(arguments.clone()));
    let lines = |bytes: &[u8]| bytes.iter().filter(|it| **it == b'\n').count();
    assert_eq!(lines(&receive(bytes)), lines(bytes));
    assert_eq!(receive(SYNC), b"\xff{\"return\":7}\n");
}

fuzz_target!(|bytes: &[u8]| {
    check_messages(&String::from_utf8_lossy(bytes));
    check_messages(&STANDARD.encode(bytes));
    check_agent(bytes);
    check_compose(bytes, &String::from_utf8_lossy(bytes));
    let _ = serde_json::from_slice::<ImageConfig>(bytes);
    let settings = Settings::from_disk(bytes);
    if let Some(disk) = settings.as_ref().and_then(Settings::to_disk) {
        assert_eq!(Settings::from_disk(&disk), settings);
    }
});
