//! The clients against a server in the same process: each fault must show in the verdict.

use std::time::Duration;

use smoltcp::socket::AnySocket as _;
use smoltcp::socket::tcp::{Socket, SocketBuffer, State};

use super::verdict::{ConnectionLimits, ConnectionVerdict};
use super::*;
use crate::drill::trace::Record;
use crate::protocol::KILLED;

const SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 7, 0, 50), 7007);
const HELD: usize = 8;
const TICK_MS: u64 = 10;

struct Rig {
    clients: Clients,
    server: Stack,
    sockets: SocketSet<'static>,
    boot: &'static str,
    is_cut: bool,
    now: Timestamp,
    records: Vec<Record>,
}

impl Rig {
    /// All held connections are open.
    fn running() -> Self {
        let mut rig = Self {
            clients: Clients::new(SERVICE, HELD as u16, 0),
            server: Stack::new([2, 0, 0, 0, 0, 1], *SERVICE.ip(), 0),
            sockets: SocketSet::new(Vec::new()),
            boot: "first",
            is_cut: false,
            now: 0,
            records: Vec::new(),
        };
        rig.forget_connections();
        rig.run(2000);
        rig
    }

    fn forget_connections(&mut self) {
        let buffer = || SocketBuffer::new(vec![0; 128]);
        self.sockets = SocketSet::new(Vec::new());
        for _ in 0..4 * HELD {
            self.sockets.add(Socket::new(buffer(), buffer()));
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / TICK_MS {
            self.clients.tick(self.now);
            // Enough round trips for a whole connection.
            (0..8).for_each(|_| self.exchange());
            let at = self.now;
            self.records
                .extend(self.clients.seen().map(|what| Record { at, what }));
            self.now += TICK_MS * 1000;
        }
    }

    fn exchange(&mut self) {
        for socket in self
            .sockets
            .iter_mut()
            .filter_map(|it| Socket::downcast_mut(it.1))
        {
            let mut line = [0; 32];
            if let Ok(length @ 1..) = socket.recv_slice(&mut line) {
                let answer = [self.boot.as_bytes(), b" 1 ", &line[..length]].concat();
                socket.send_slice(&answer).unwrap();
            }
            match socket.state() {
                State::Closed => socket.listen(SERVICE.port()).unwrap(),
                State::CloseWait => socket.close(),
                _ => {}
            }
        }
        let Stack { interface, nic } = &mut self.server;
        self.clients
            .frames()
            .filter(|_| !self.is_cut)
            .for_each(|frame| nic.push(&frame));
        interface.poll(instant(self.now), nic, &mut self.sockets);
        while let Some(frame) = nic.pop() {
            self.clients.receive(self.now, &frame);
        }
    }

    fn cut(&mut self, ms: u64) {
        self.is_cut = true;
        self.run(ms);
        self.is_cut = false;
        self.run(2000);
    }

    fn kill(&mut self) {
        let what = Observation::Lab {
            what: format!("board alpha {KILLED}"),
        };
        self.records.push(Record { at: self.now, what });
    }

    fn verdict(mut self) -> ConnectionVerdict {
        while !self.clients.close() {
            self.run(TICK_MS);
        }
        ConnectionVerdict::of(&self.records).unwrap()
    }
}

fn violations(verdict: &ConnectionVerdict, failover_ms: u64, lost: usize) -> usize {
    let failover = Some(Duration::from_millis(failover_ms));
    verdict
        .violations(
            &ConnectionLimits {
                failover,
                failed: None,
                lost,
            },
            None,
        )
        .len()
}

#[test]
fn an_outage_is_measured_by_first_syns_and_breaks_nothing() {
    let mut rig = Rig::running();
    for ms in [300, 0, 710] {
        rig.kill();
        rig.cut(ms);
    }
    let verdict = rig.verdict();
    assert_eq!(verdict.failover_ms, [300, 0, 710]);
    assert_eq!((verdict.failed, verdict.survived), (101, HELD));
    assert_eq!(
        [700, 710].map(|limit| violations(&verdict, limit, 0)),
        [1, 0]
    );
    assert_eq!(
        verdict
            .violations(&ConnectionLimits::default(), Some(700_000))
            .len(),
        1
    );
}

#[test]
fn a_failure_without_a_kill_is_a_violation() {
    let mut rig = Rig::running();
    rig.cut(TICK_MS);
    assert_eq!(violations(&rig.verdict(), 700, 0), 1);
}

#[test]
fn connections_may_end_only_with_their_back_end() {
    for (boot, broken, lost) in [("first", HELD, 0), ("second", 0, HELD)] {
        let mut rig = Rig::running();
        rig.forget_connections();
        rig.boot = boot;
        rig.run(1000);
        let verdict = rig.verdict();
        assert_eq!(
            (verdict.broken, verdict.lost, verdict.survived),
            (broken, lost, HELD)
        );
        assert_eq!(violations(&verdict, 700, 0), 1);
        assert_eq!(violations(&verdict, 700, 1), usize::from(broken > 0));
    }
}

#[test]
fn an_answer_from_another_back_end_breaks_a_connection() {
    let mut rig = Rig::running();
    rig.boot = "second";
    assert_eq!(rig.verdict().broken, HELD);
}

#[test]
fn connections_that_hang_at_the_very_end_are_noticed() {
    let mut rig = Rig::running();
    rig.is_cut = true;
    let verdict = rig.verdict();
    assert_eq!((verdict.hung, verdict.survived), (HELD, 0));
}
