use super::testing::ClockedAgent;
use super::*;

const TODAY_MS: u64 = 1_800_000_000_000;
const POLL_MS: u64 = 250;

struct Scene {
    session: Session,
    agent: ClockedAgent,
    now_ms: u64,
    max_error_ms: u64,
}

impl Scene {
    fn behind_by(lag_ms: u64) -> Self {
        let mut session = Session::default();
        session.set_connected(true);
        session.check_clock();
        let agent = ClockedAgent {
            unix_ms: TODAY_MS - lag_ms,
            ..ClockedAgent::default()
        };
        Self {
            session,
            agent,
            now_ms: 0,
            max_error_ms: 0,
        }
    }

    /// Lets time pass for board and guest, and polls.
    fn wait(&mut self, duration_ms: u64) -> Option<ClockOutcome> {
        self.now_ms += duration_ms;
        self.agent.unix_ms += duration_ms;
        self.session.poll(self.now_ms);
        self.session.poll_clock(RealTime {
            unix_ms: TODAY_MS + self.now_ms,
            max_error_ms: self.max_error_ms,
        })
    }

    /// Has the agent answer this many commands, one by one.
    fn answer(&mut self, count: usize) {
        for _ in 0..count {
            if self.session.output().is_empty() {
                self.wait(POLL_MS);
            }
            self.agent.answer(&mut self.session);
        }
    }

    /// Runs the check to its end.
    fn finish(&mut self) -> Option<ClockOutcome> {
        for _ in 0..100 {
            self.agent.serve(&mut self.session);
            let outcome = self.wait(POLL_MS);
            if !self.session.is_checking_clock() {
                return outcome;
            }
        }
        panic!("the check does not end");
    }

    fn ask(&mut self, request: Request) -> Status {
        self.session.request(request, self.now_ms).status
    }

    /// Repeats a request as a tool does, with polls in between.
    fn complete(&mut self, request: Request) -> Status {
        for _ in 0..3 {
            self.ask(request);
            self.wait(POLL_MS);
            self.agent.serve(&mut self.session);
        }
        self.ask(request)
    }

    fn is_on_time(&self) -> bool {
        self.agent.unix_ms.abs_diff(TODAY_MS + self.now_ms) <= CLOCK_TOLERANCE_MS
    }
}

#[test]
fn an_init_is_told_the_time_only_while_nothing_else_is_going_on() {
    let mut scene = Scene::behind_by(0);
    let time = RealTime {
        unix_ms: u64::MAX,
        max_error_ms: 0,
    };
    assert!(!scene.session.tell_time(time));
    scene.finish();
    assert!(scene.session.tell_time(time));
    scene.agent.answer(&mut scene.session);
    let command = r#"{"execute":"hearth-time","arguments":{"unix_ms":18446744073709551615}}"#;
    assert_eq!(scene.session.output().trim_ascii_end(), command.as_bytes());
    scene.agent.serve(&mut scene.session);
    assert!(!scene.session.poll(scene.now_ms));

    assert!(scene.session.tell_time(time));
    assert_eq!(scene.complete(Request::Freeze(1)), Status::Done);
    assert!(!scene.session.tell_time(time));
}

#[test]
fn only_a_clock_that_is_certainly_behind_is_set() {
    for (lag_ms, max_error_ms, is_set) in [
        (CLOCK_TOLERANCE_MS, 0, false),
        (CLOCK_TOLERANCE_MS + 1, 0, true),
        (60_000, 60_000, false),
        (600_000, 60_000, true),
    ] {
        let mut scene = Scene {
            max_error_ms,
            ..Scene::behind_by(lag_ms)
        };
        assert_eq!(
            scene.finish(),
            is_set.then_some(ClockOutcome::Set { lag_ms })
        );
        assert_eq!(scene.agent.settings, is_set.into());
    }
}

#[test]
fn an_agent_that_refuses_is_not_asked_without_end() {
    let mut scene = Scene::behind_by(60_000);
    scene.agent.is_read_only = true;
    assert_eq!(scene.finish(), Some(ClockOutcome::Refused));
    assert_eq!(scene.agent.settings, CLOCK_ATTEMPTS);

    scene.session.check_clock();
    scene.answer(1);
    scene.session.receive(b"{\"error\": {}}\n");
    assert_eq!(scene.wait(POLL_MS), Some(ClockOutcome::Refused));
}

#[test]
fn the_check_waits_for_an_agent_that_is_absent_or_silent() {
    let mut scene = Scene::behind_by(60_000);
    scene.session.set_connected(false);
    scene.wait(60_000);
    assert!(scene.session.output().is_empty());
    scene.session.set_connected(true);
    for _ in 0..100 {
        assert_eq!(scene.wait(1_000), None);
    }
    assert!(scene.finish().is_some() && scene.is_on_time());
}

#[test]
fn a_time_that_has_waited_in_the_guest_is_corrected() {
    let mut scene = Scene::behind_by(60_000);
    scene.answer(3);
    scene.agent.agent.accept(&mut scene.session, usize::MAX);
    let stale = core::mem::take(&mut scene.agent.agent.input);
    scene.wait(30_000);
    scene.agent.agent.input = stale;
    scene.agent.answer(&mut Session::default());
    assert!(scene.agent.settings == 1 && !scene.is_on_time());
    assert!(scene.finish().is_some() && scene.is_on_time());
}

#[test]
fn a_tool_is_served_at_every_step_of_a_check() {
    for steps in 0..6 {
        let mut scene = Scene::behind_by(60_000);
        scene.agent.agent.interfaces = "[]".into();
        scene.answer(steps);
        assert_eq!(scene.complete(Request::Interfaces), Status::Done);
        let reply = scene.session.request(Request::Interfaces, scene.now_ms);
        assert_eq!(reply.text, b"[]\n", "after {steps} steps");

        let mut scene = Scene::behind_by(60_000);
        scene.answer(steps);
        assert_eq!(scene.complete(Request::Freeze(1)), Status::Done);
        // A frozen agent refuses everything but the thaw.
        scene.wait(PING_INTERVAL_MS);
        assert!(scene.agent.agent.is_frozen && scene.session.output().is_empty());
        assert_eq!(scene.complete(Request::Thaw(1)), Status::Done);
        scene.finish();
        assert!(scene.is_on_time(), "after {steps} steps");
    }
}
