//! The health query and the stream, with an init that echoes each message.

use std::format;
use std::vec::Vec;

use proptest::prelude::*;

use super::health::HEALTH_INTERVAL_MS;
use super::stream::MESSAGE_LEASE_MS;
use super::testing::{FakeAgent, InitCommand};
use super::*;

#[derive(Default)]
struct Scene {
    session: Session,
    agent: FakeAgent,
    health: &'static str,
    now_ms: u64,
}

/// Each token has a text of its own. That of token 0 is as long as possible.
fn message(token: u64) -> Vec<u8> {
    let words = (0..).flat_map(|it| format!("{token}+{it}/").into_bytes());
    words.take(MAX_MESSAGE_BYTES >> (2 * token)).collect()
}

impl Scene {
    fn new() -> Self {
        let mut scene = Self::default();
        scene.session.set_connected(true);
        scene
    }

    /// Sends the pages whose bits are set, the last one first.
    fn send(&mut self, token: u64, pages: u16) {
        let message = message(token);
        for (index, page) in message.chunks(MESSAGE_PAGE_BYTES).enumerate().rev() {
            if pages & 1 << index != 0 {
                self.session
                    .put_page(token, message.len() as u16, index as u8, page, self.now_ms);
            }
        }
    }

    fn ask(&mut self, token: u64) -> Status {
        let reply = self.session.request(Request::Stream(token), self.now_ms);
        assert!(reply.status != Status::Done || reply.text == message(token));
        reply.status
    }

    fn begin(&mut self, token: u64) -> Status {
        self.send(token, u16::MAX);
        self.ask(token)
    }

    fn serve(&mut self) {
        self.agent
            .serve_as_init(&mut self.session, &mut |command| match command {
                InitCommand::Health => Some(self.health.into()),
                InitCommand::Stream(text) => Some(text.into()),
            });
    }

    /// Answers only the synchronisation, and then reads `limit` bytes of the command.
    fn synchronise(&mut self, limit: usize) {
        self.agent.accept(&mut self.session, usize::MAX);
        while let Some(answer) = self.agent.execute() {
            self.session.receive(&answer);
        }
        self.agent.accept(&mut self.session, limit);
    }

    fn complete(&mut self, request: Request) -> Status {
        self.session.request(request, self.now_ms);
        self.serve();
        self.session.request(request, self.now_ms).status
    }

    fn exchange(&mut self, token: u64) -> Status {
        self.begin(token);
        self.serve();
        self.ask(token)
    }
}

#[test]
fn the_verdict_follows_the_init() {
    assert_eq!(Session::default().health(0), Status::Absent);
    let mut scene = Scene::new();
    for (health, verdict) in [
        ("starting", Status::Pending),
        ("unhealthy", Status::Refused),
        ("healthy", Status::Done),
    ] {
        scene.health = health;
        scene.session.health(scene.now_ms);
        scene.serve();
        assert_eq!(scene.session.health(scene.now_ms), verdict);
        assert!(scene.session.output().is_empty());
        scene.now_ms += HEALTH_INTERVAL_MS;
    }
    assert_eq!(scene.session.health(scene.now_ms), Status::Done);
    assert_eq!(
        scene.session.health(scene.now_ms + ANSWER_TIMEOUT_MS),
        Status::Silent
    );
}

#[test]
fn pages_come_in_any_order_and_the_buffer_is_freed_afterwards() {
    let mut scene = Scene::new();
    scene.send(0, 0xaaaa);
    assert_eq!(scene.ask(0), Status::Lost);
    scene.send(0, 0x55ff);
    assert_eq!(scene.ask(0), Status::Pending);
    scene.serve();
    assert_eq!([scene.ask(0), scene.begin(0)], [Status::Done; 2]);
    assert!(scene.session.poll(MESSAGE_LEASE_MS - 1) && !scene.session.poll(MESSAGE_LEASE_MS));
}

#[test]
fn malformed_pages_never_reach_the_guest() {
    let mut scene = Scene::new();
    let full = [b'A'; MESSAGE_PAGE_BYTES];
    for (length, index, page) in [
        (2, 0, &b"A\""[..]),
        (1, 0, b"\n"),
        (1, 0, b"\xff"),
        (2, 0, b"A"),
        (0, 0, b""),
        (1, 255, b"A"),
        (u16::MAX, 0, &full),
    ] {
        scene.session.put_page(1, length, index, page, 0);
        assert!(!scene.session.poll(0));
    }
    scene.session.put_page(1, 1_025, 0, &full, 0);
    scene.session.put_page(1, 2_048, 1, &full, 0);
    assert_eq!(scene.ask(1), Status::Lost);
}

#[test]
fn an_endless_answer_is_refused() {
    let mut scene = Scene::new();
    scene.begin(1);
    scene.synchronise(usize::MAX);
    scene.session.receive(br#"{"return":""#);
    scene.session.receive(&[b'A'; MAX_ANSWER_BYTES]);
    assert_eq!(scene.ask(1), Status::Refused);
}

#[test]
fn tools_take_turns_and_a_health_query_goes_between_them() {
    let mut scene = Scene::new();
    scene.health = "healthy";
    assert_eq!(
        [scene.begin(1), scene.begin(2)],
        [Status::Pending, Status::Busy]
    );
    scene.session.health(0);
    scene.serve();
    assert_eq!([scene.ask(2), scene.ask(1)], [Status::Busy, Status::Done]);
    assert_eq!([scene.begin(3), scene.ask(2)], [Status::Busy, Status::Lost]);
    assert_eq!(scene.exchange(2), Status::Pending);
    assert_eq!(scene.session.health(0), Status::Done);
    assert_eq!([scene.exchange(2), scene.exchange(3)], [Status::Done; 2]);
}

#[test]
fn a_freeze_interrupts_a_message_which_is_repeated_after_the_thaw() {
    for sent in [0, 100, usize::MAX] {
        let mut scene = Scene::new();
        scene.begin(1);
        scene.synchronise(sent);
        assert_eq!(scene.complete(Request::Freeze(7)), Status::Done);
        assert_eq!([scene.ask(1), scene.session.health(0)], [Status::Busy; 2]);
        assert_eq!(scene.complete(Request::Thaw(7)), Status::Done);
        scene.serve();
        assert_eq!(
            [scene.ask(1), scene.exchange(1)],
            [Status::Lost, Status::Done]
        );
    }
}

proptest! {
    #[test]
    fn no_history_mixes_answers_up_or_blocks_the_session(
        steps in prop::collection::vec((0..10, 1..4u64, any::<u16>()), 0..50),
    ) {
        let mut scene = Scene::new();
        for (step, token, number) in steps {
            match step {
                0 => scene.send(token, number),
                1 => _ = scene.begin(token),
                2 => _ = scene.exchange(token),
                3 => scene.synchronise(usize::from(number % 2_000)),
                4 => scene.now_ms += u64::from(number % 2_000),
                5 => _ = scene.session.health(scene.now_ms),
                6 => _ = scene.session.request(Request::Freeze(7), scene.now_ms),
                7 => _ = scene.session.request(Request::Thaw(7), scene.now_ms),
                8 => _ = scene.session.request(Request::Interfaces, scene.now_ms),
                _ => scene.session.set_connected(true),
            }
        }
        scene.now_ms += THAW_RETRY_MS;
        // A thaw and a health query may be due.
        for _ in 0..2 {
            scene.session.poll(scene.now_ms);
            scene.serve();
        }
        prop_assert_eq!((scene.exchange(4), scene.agent.is_frozen), (Status::Done, false));
    }
}
