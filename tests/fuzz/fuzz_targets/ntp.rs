//! Replies of a time server that says anything: a time of this century or none, and never a request too early.
#![no_main]

use cluster_proto::ids::{Micros, Span};
use cluster_proto::ntp::{Client, FIRST_GAP, PACKET, Response, answer};
use cluster_proto::service::time::is_time;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let mut client = Client::new();
    let (mut now, mut rest) = (Micros(1), data);
    while let [pause, keeps, length, tail @ ..] = rest {
        let (reply, tail) = tail.split_at(usize::from(*length).min(tail.len()));
        rest = tail;
        let asked = client.poll_request(now, u64::from(*pause) << 8 | 1);
        if asked.is_some() {
            assert!(client.deadline() >= now.after(FIRST_GAP));
        }
        now = now.after(Span(u64::from(*pause) * 8_000));
        let mut packet = reply.to_vec();
        if let Some(request) = asked
            && packet.len() >= PACKET
            && keeps & 1 != 0
        {
            // As from somebody who has seen the request.
            packet[24..32].copy_from_slice(&request[40..]);
            packet[0] = packet[0] & !7 | 4;
        }
        if let Response::Time(unix_ms) = client.on_reply(now, &packet) {
            assert!(is_time(unix_ms));
        }
        let _ = answer(&packet, core::time::Duration::from_secs(u64::from(*keeps)));
        now = client.deadline().max(now).min(Micros(u64::MAX / 2));
    }
});
