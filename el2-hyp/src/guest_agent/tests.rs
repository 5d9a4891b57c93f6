use std::collections::VecDeque;

use proptest::prelude::*;

use super::Request::{Freeze, Interfaces, Thaw};
use super::testing::FakeAgent;
use super::*;

#[derive(Default)]
struct Scene {
    session: Session,
    agent: FakeAgent,
    now_ms: u64,
}

impl Scene {
    fn connected() -> Self {
        let mut scene = Self::default();
        scene.session.set_connected(true);
        scene
    }

    /// The tool with token 1 holds a freeze.
    fn frozen() -> Self {
        let mut scene = Self::connected();
        assert_eq!(scene.ask(Freeze(1)), Status::Pending);
        assert!(scene.serve());
        assert_eq!(scene.ask(Freeze(1)), Status::Done);
        scene
    }

    fn ask(&mut self, request: Request) -> Status {
        self.session.request(request, self.now_ms).status
    }

    /// Lets the agent work, and returns whether the file systems are frozen.
    fn serve(&mut self) -> bool {
        self.agent.serve(&mut self.session);
        self.agent.is_frozen
    }

    /// Returns whether the session needs further polls.
    fn wait(&mut self, duration_ms: u64) -> bool {
        self.now_ms += duration_ms;
        self.session.poll(self.now_ms)
    }

    fn ping_after(&mut self, duration_ms: u64) -> Status {
        self.wait(duration_ms);
        self.session.ping(self.now_ms)
    }

    fn migrate(&mut self) {
        let mut bytes = [0; 6];
        self.session.to_record(&mut Encoder::new(&mut bytes));
        self.session = Session::from_record(&mut Decoder::new(&bytes)).unwrap();
        self.wait(0);
    }
}

#[test]
fn without_an_agent_nothing_is_sent_or_waited_for() {
    let mut scene = Scene::default();
    assert_eq!(
        [scene.ask(Interfaces), scene.ask(Freeze(1))],
        [Status::Absent; 2]
    );
    assert!(scene.session.output().is_empty() && !scene.wait(0));
}

#[test]
fn pings_tell_whether_the_agent_answers() {
    let mut scene = Scene::connected();
    assert_eq!(scene.ping_after(0), Status::Pending);
    scene.serve();
    assert_eq!(scene.ping_after(PING_INTERVAL_MS - 1), Status::Done);
    assert!(scene.session.output().is_empty());
    assert_eq!(scene.ping_after(1), Status::Done);
    assert_eq!(scene.ping_after(ANSWER_TIMEOUT_MS), Status::Silent);
    assert_eq!(scene.ping_after(PING_INTERVAL_MS), Status::Silent);
    scene.serve();
    assert_eq!(scene.session.liveness(), Status::Done);
    scene.session.set_connected(false);
    assert_eq!(scene.ping_after(PING_INTERVAL_MS), Status::Absent);
    assert!(scene.session.output().is_empty());
}

#[test]
fn pings_and_a_slow_freeze_do_not_disturb_each_other() {
    for ping_bytes_sent in [0, 10, usize::MAX] {
        let mut scene = Scene::connected();
        scene.ping_after(0);
        scene.agent.accept(&mut scene.session, ping_bytes_sent);
        scene.ask(Freeze(1));
        scene.agent.accept(&mut scene.session, usize::MAX);
        while let Some(answer) = scene.agent.execute() {
            scene.session.receive(&answer);
        }
        assert_eq!(scene.ping_after(2 * PING_INTERVAL_MS), Status::Busy);
        assert!(scene.serve());
        assert_eq!(scene.ping_after(0), Status::Done);
        assert!(scene.serve());
        assert_eq!(scene.ask(Freeze(1)), Status::Done);
    }
}

#[test]
fn a_silent_agent_is_never_told_to_freeze() {
    for request in [Interfaces, Freeze(1)] {
        let mut scene = Scene::connected();
        scene.ask(request);
        scene.agent.accept(&mut scene.session, usize::MAX);
        assert!(!scene.wait(ANSWER_TIMEOUT_MS));
        assert_eq!(scene.ask(request), Status::Silent);
        assert!(!scene.serve());
    }
}

#[test]
fn two_tools_take_turns_and_repeated_requests_change_nothing() {
    let mut scene = Scene::frozen();
    assert_eq!(
        [scene.ask(Freeze(2)), scene.ask(Interfaces)],
        [Status::Busy; 2]
    );
    assert_eq!(scene.ask(Thaw(2)), Status::Lost);
    assert!(scene.serve());
    assert_eq!(scene.ask(Thaw(1)), Status::Pending);
    assert!(!scene.serve());
    assert_eq!(scene.ask(Freeze(1)), Status::Lost);
    assert_eq!(scene.ask(Freeze(2)), Status::Pending);
    assert!(scene.serve());
    assert_eq!(scene.ask(Thaw(1)), Status::Done);
    assert!(scene.serve());
}

#[test]
fn a_freeze_that_ends_early_is_thawed_and_its_tool_is_told() {
    let causes: [fn(&mut Scene); 3] = [
        |scene| assert!(scene.wait(FREEZE_LEASE_MS)),
        Scene::migrate,
        |scene| {
            scene.session.set_connected(false);
            scene.session.set_connected(true);
        },
    ];
    for cause in causes {
        let mut scene = Scene::frozen();
        cause(&mut scene);
        assert!(!scene.serve() && !scene.wait(0));
        assert_eq!(scene.ask(Thaw(1)), Status::Lost);
    }
}

#[test]
fn a_late_answer_to_the_freeze_is_not_taken_for_the_thaws() {
    let mut scene = Scene::connected();
    scene.ask(Freeze(1));
    scene.session.receive(b"\xff{\"return\": 1}\n");
    scene.agent.accept(&mut scene.session, usize::MAX);
    assert_eq!(scene.ask(Thaw(1)), Status::Lost);
    scene.wait(ANSWER_TIMEOUT_MS);
    assert_eq!(scene.ask(Freeze(2)), Status::Silent);
    scene.session.receive(&scene.agent.execute().unwrap());
    assert!(scene.agent.is_frozen && scene.session.owes_thaw());
    assert!(!scene.serve());
}

#[test]
fn a_lost_or_failed_thaw_is_repeated() {
    let mut scene = Scene::frozen();
    scene.ask(Thaw(1));
    FakeAgent::default().accept(&mut scene.session, usize::MAX);
    scene.wait(THAW_RETRY_MS);
    scene.agent.failures = THAW_ATTEMPTS - 1;
    for _ in 1..THAW_ATTEMPTS {
        assert!(scene.serve() && scene.wait(ANSWER_TIMEOUT_MS));
    }
    assert!(!scene.serve() && !scene.wait(0));
}

#[test]
fn an_agent_that_may_not_freeze_is_left_in_peace() {
    let mut scene = Scene::connected();
    scene.agent.failures = u8::MAX;
    scene.ask(Freeze(1));
    assert!(!scene.serve() && !scene.wait(0));
    let reply = scene.session.request(Freeze(1), 0);
    assert!(reply.status == Status::Refused && reply.text.starts_with(b"{\"error\""));
}

#[test]
fn interfaces_are_cut_short_and_reused_for_a_while() {
    let mut scene = Scene::connected();
    for (length, kept) in [(3 * MAX_INTERFACES_BYTES, MAX_INTERFACES_BYTES), (9, 10)] {
        scene.agent.interfaces = "x".repeat(length);
        assert_eq!(scene.ask(Interfaces), Status::Pending);
        scene.serve();
        scene.wait(INTERFACES_LIFETIME_MS - 1);
        let reply = scene.session.request(Interfaces, scene.now_ms);
        assert_eq!((reply.status, reply.text.len()), (Status::Done, kept));
        scene.wait(1);
    }
}

proptest! {
    #[test]
    fn in_any_order_a_reported_freeze_is_real_and_is_thawed(steps in prop::collection::vec((0..40, 0..100_usize), 0..400)) {
        let (mut scene, mut answers) = (Scene::connected(), VecDeque::new());
        for (kind, amount) in steps {
            let token = amount as u64 % 3;
            match kind {
                0 => scene.migrate(),
                1 => {
                    scene.agent.input.clear();
                    scene.session.set_connected(true);
                }
                2 => _ = scene.wait(amount as u64 * 200),
                3 => _ = scene.ask(Interfaces),
                4 => _ = scene.ask(Thaw(token)),
                5..10 => assert!(scene.ask(Freeze(token)) != Status::Done || scene.agent.is_frozen),
                10..20 => scene.agent.accept(&mut scene.session, amount),
                20..30 => answers.extend(scene.agent.execute().unwrap_or_default()),
                _ => scene.session.receive(&Vec::from_iter(answers.drain(..amount.min(answers.len())))),
            }
            assert!(!scene.agent.is_frozen || scene.session.owes_thaw());
        }
        scene.session.receive(answers.make_contiguous());
        scene.wait(FREEZE_LEASE_MS);
        assert!(!scene.serve() && !scene.wait(0));
    }
}

#[test]
fn a_shutdown_is_sent_after_a_synchronisation_and_never_interrupts_a_freeze() {
    let mut frozen = Scene::frozen();
    frozen.session.shut_down(false, frozen.now_ms);
    assert_eq!(frozen.session.output(), b"");

    let Scene {
        mut session,
        mut agent,
        now_ms,
    } = Scene::connected();
    session.shut_down(true, now_ms);
    assert_eq!(session.output(), b"", "the button gets its chance first");
    session.shut_down(true, now_ms);
    agent.accept(&mut session, usize::MAX);
    while let Some(answer) = agent.execute() {
        session.receive(&answer);
    }
    assert_eq!(session.output(), b"{\"execute\":\"guest-shutdown\"}\n");
    assert!(!session.poll(now_ms), "no answer is awaited");
    session.set_connected(false);
    assert!(session.has_had_agent() && !Session::default().has_had_agent());
}
