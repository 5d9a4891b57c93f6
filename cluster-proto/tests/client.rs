//! An operator's tool and three boards, with the real cipher: what is asked of any board is answered once.

use cluster_proto::client::{Client, Question, Reply, Unanswered, gather};
use cluster_proto::ids::{BoardId, BoardSet, GuestId, Incarnation, Micros};
use cluster_proto::node::{Effect, FrameKey, Node, Setup};
use cluster_proto::state::ClusterState;
use cluster_proto::state::page::Cursor;
use cluster_proto::state::types::{
    Board, Capacity, Denied, Draft, EventKind, Membership, NO_NUMBER, NewGuest, Operation, Outcome,
    RequestId,
};
use cluster_proto::wire::auth::ClusterKey;
use cluster_proto::wire::frame::{Party, Recipient};
use cluster_proto::wire::message::{Role, read_echoes};

type TestNode = Node<ClusterKey, 4, 8, 8, 32>;
const KEY: [u8; 32] = [9; 32];
const CLUSTER: u32 = 4;
const BOARDS: usize = 3;

/// Three boards on a perfect network, and the tool; frames take a millisecond.
struct World {
    nodes: Vec<Box<TestNode>>,
    off: [bool; BOARDS],
    /// Whether no board hears another.
    apart: bool,
    /// Which of the next frames to and from the tool are lost, a bit for each, the lowest first.
    losses: u32,
    client: Client<ClusterKey>,
    now: u64,
    mail: Vec<(Option<usize>, Recipient, Vec<u8>)>,
    /// Every frame that a board sent to the tool.
    answers: Vec<Vec<u8>>,
    outcome: Option<Result<(RequestId, Outcome), Unanswered>>,
    copy: Box<ClusterState<4, 8, 8>>,
    next_page: Option<Option<Cursor>>,
    hears: Option<usize>,
}

fn setup(board: usize) -> Setup {
    Setup {
        capacity: Capacity::new(1_024, 4),
        ..Setup::new(
            BoardId(board as u8),
            FrameKey {
                key: KEY,
                cluster: CLUSTER,
            },
            (Incarnation(board as u64 + 1), board as u64 + 50),
        )
    }
}

fn first(state: &mut ClusterState<4, 8, 8>) {
    let mut membership = Membership::NONE;
    for (at, board) in state.boards[..BOARDS].iter_mut().enumerate() {
        let capacity = Capacity::NONE;
        *board = Some(Board {
            capacity,
            ..Board::new(Default::default(), true, false)
        });
        membership.add(BoardId(at as u8));
    }
    state.membership = membership;
}

fn with_command_line(name: &str, length: usize) -> NewGuest {
    let mut guest = crate::scene::stopped_guest(name, 128);
    guest.definition.kernel = [1; 32];
    guest.definition.command_line = "x".repeat(length).as_str().try_into().unwrap();
    guest
}

/// Creates a guest that nearly fills one log entry.
fn guest(name: &str) -> Operation {
    test_kit::create(with_command_line(name, 800))
}

impl World {
    fn new() -> Self {
        let nodes = (0..BOARDS).map(|board| {
            let mut node = Box::new(TestNode::new());
            node.boot(&setup(board), Micros(1), first);
            node
        });
        let client = Client::new(ClusterKey::new(&KEY), &KEY, CLUSTER, BoardSet(7), 77);
        let mut world = Self {
            nodes: nodes.collect(),
            off: [false; BOARDS],
            apart: false,
            losses: 0,
            client,
            now: 0,
            mail: Vec::new(),
            answers: Vec::new(),
            outcome: None,
            copy: Box::new(ClusterState::new()),
            next_page: None,
            hears: None,
        };
        world.run(2_000);
        assert!(world.leader().is_some(), "they found a cluster");
        world
    }

    fn leader(&self) -> Option<usize> {
        (0..BOARDS).find(|&at| !self.off[at] && self.nodes[at].leads())
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now += 1_000;
            let now = Micros(self.now);
            for (from, to, frame) in std::mem::take(&mut self.mail) {
                self.deliver(from, to, &frame);
            }
            for at in (0..BOARDS).filter(|&at| !self.off[at]) {
                if self.nodes[at].deadline() <= now {
                    let mail = &mut self.mail;
                    self.nodes[at].tick(now, &mut post(Some(at), mail));
                }
            }
            let mail = &mut self.mail;
            let ticked = self.client.tick(now, &mut |board, frame| {
                let to = Recipient::One(Party::Board(board));
                mail.push((None, to, frame.to_vec()));
            });
            if ticked.is_err() {
                self.outcome = Some(Err(Unanswered));
            }
        }
    }

    fn deliver(&mut self, from: Option<usize>, to: Recipient, frame: &[u8]) {
        let now = Micros(self.now);
        if from.is_none() || matches!(to, Recipient::One(Party::Operator(_))) {
            let is_lost = self.losses & 1 != 0;
            self.losses >>= 1;
            if is_lost {
                return;
            }
        }
        for at in (0..BOARDS).filter(|&at| Some(at) != from && !self.off[at]) {
            let meant = match to {
                Recipient::All => true,
                Recipient::One(party) => party == Party::Board(BoardId(at as u8)),
            } && !(self.apart && from.is_some());
            if meant {
                self.nodes[at].receive(now, frame, &mut post(Some(at), &mut self.mail));
            }
        }
        if let Recipient::One(Party::Operator(_)) = to {
            self.answers.push(frame.to_vec());
            self.answer(frame);
        }
    }

    fn answer(&mut self, frame: &[u8]) {
        let mail = &mut self.mail;
        let reply = self
            .client
            .receive(Micros(self.now), frame, &mut |board, frame| {
                let to = Recipient::One(Party::Board(board));
                mail.push((None, to, frame.to_vec()));
            });
        match reply {
            Some(Reply::Outcome(id, outcome)) => self.outcome = Some(Ok((id, outcome))),
            Some(Reply::Page(head, page)) => {
                self.next_page = Some(gather(&mut self.copy, &head, page))
            }
            Some(Reply::Peers(_, echoes)) => {
                self.hears = Some(read_echoes(echoes).filter(|echo| echo.heard).count())
            }
            Some(Reply::Parcel(board, _)) => panic!("board {board} sent a parcel unasked"),
            None => {}
        }
    }

    fn ask(&mut self, question: Question) -> RequestId {
        self.outcome = None;
        let mail = &mut self.mail;
        self.client
            .ask(Micros(self.now), question, &mut |board, frame| {
                let to = Recipient::One(Party::Board(board));
                mail.push((None, to, frame.to_vec()));
            })
    }

    fn order(&mut self, operation: Operation) -> Option<Outcome> {
        let id = self.ask(Question::Order(operation));
        for _ in 0..400 {
            self.run(100);
            match self.outcome.take() {
                Some(Ok((answered, outcome))) => {
                    assert_eq!(answered, id);
                    return Some(outcome);
                }
                Some(Err(Unanswered)) => return None,
                None => {}
            }
        }
        None
    }
}

fn post(
    from: Option<usize>,
    mail: &mut Vec<(Option<usize>, Recipient, Vec<u8>)>,
) -> impl FnMut(Effect<'_>) {
    move |effect| {
        if let Effect::Send { to, frame } = effect {
            mail.push((from, to, frame.to_vec()));
        }
    }
}

#[test]
fn any_board_passes_an_order_to_the_leader_and_answers_it() {
    let mut world = World::new();
    let longest = with_command_line("web", 1_024);
    let parts = Draft::Create { guest: longest }.operations(1).unwrap();
    let outcomes: Vec<_> = parts.into_iter().map(|part| world.order(part)).collect();
    assert_eq!(
        outcomes,
        [NO_NUMBER, 0].map(|number| Some(Outcome::Done { number })),
        "a full part fits"
    );
    let taken = Some(Outcome::Refused { why: Denied::Taken });
    assert_eq!(world.order(guest("web")), taken);
    for node in &world.nodes {
        assert!(node.cluster_state().guest(GuestId(0)).is_some());
    }
}

#[test]
fn a_board_that_dies_before_it_answers_is_given_up_and_the_order_is_carried_out_once() {
    let mut world = World::new();
    let asked = world.client.asked().at();
    let id = world.ask(Question::Order(guest("web")));
    world.run(4);
    world.off[asked] = true;
    world.run(3_000);
    assert!(
        matches!(&world.outcome, Some(Ok((answered, Outcome::Done { .. }))) if *answered == id)
    );
    let leader = world.leader();
    assert!(leader.is_some_and(|leader| leader != asked));
    let state = world.nodes[leader.unwrap_or(0)].cluster_state();
    assert_eq!(state.guests().count(), 1);
}

#[test]
fn nobody_answers_when_nobody_lives_and_the_tool_says_so() {
    let mut world = World::new();
    world.off = [true; BOARDS];
    assert_eq!(world.order(guest("web")), None);
    assert!(!world.client.is_waiting());
}

#[test]
fn an_order_that_nobody_could_take_is_refused() {
    let mut world = World::new();
    world.apart = true;
    world.run(2_000);
    let why = Denied::NoLeader;
    let refused = Some(Outcome::Refused { why });
    let asked = world.now;
    assert_eq!(world.order(guest("web")), refused);
    assert!(world.now - asked <= 2_000_000, "{}", world.now - asked);
}

#[test]
fn an_order_that_a_leader_has_in_its_log_is_not_said_to_be_refused() {
    let mut world = World::new();
    let leader = world.leader().expect("there is one");
    let before = world.nodes[leader].log_end();
    world.ask(Question::Order(guest("web")));
    while world.nodes[leader].log_end() == before {
        world.run(1);
    }
    // It told nobody else.
    world.apart = true;
    world.run(40_000);
    assert_eq!(world.nodes[leader].cluster_state().guests().count(), 0);
    assert_eq!(world.outcome, Some(Err(Unanswered)));
}

#[test]
fn the_ledger_is_shown_whole_and_a_board_says_whom_it_hears() {
    let mut world = World::new();
    for name in ["a", "b", "c", "d"] {
        assert!(matches!(
            world.order(guest(name)),
            Some(Outcome::Done { .. })
        ));
    }
    let mut from = Cursor::START;
    for _ in 0..50 {
        world.ask(Question::Show { from });
        world.run(200);
        match world.next_page.take() {
            Some(Some(next)) => from = next,
            Some(None) => break,
            None => panic!("no page came"),
        }
    }
    let at = world.leader().unwrap_or(0);
    assert_eq!(
        world.copy.checksum(),
        world.nodes[at].cluster_state().checksum()
    );
    let joined = |state: &ClusterState<4, 8, 8>| {
        let joins = state.events.iter();
        joins
            .filter(|event| event.what == EventKind::Joined)
            .count()
    };
    assert_eq!(joined(&world.copy), BOARDS);
    world.ask(Question::Peers { board: BoardId(2) });
    world.run(200);
    assert_eq!(world.hears, Some(2));
}

#[test]
fn an_answer_from_a_former_life_is_not_believed() {
    let mut world = World::new();
    assert!(world.order(guest("web")).is_some());
    let asked = world.client.asked();
    // The board reboots; everything that its former life said comes again.
    reboot(&mut world, asked.at(), 1_000);
    world.ask(Question::Order(guest("second")));
    for frame in world.answers.clone() {
        world.answer(&frame);
    }
    assert_eq!(world.outcome, None, "old frames answer nothing");
    world.run(6_000);
    assert!(matches!(
        &world.outcome,
        Some(Ok((_, Outcome::Done { .. })))
    ));
}

/// Asks board 0 whom it hears, while those frames are lost; whether the answer comes.
fn is_answered(world: &mut World, losses: u32) -> bool {
    (world.losses, world.hears) = (losses, None);
    world.ask(Question::Peers { board: BoardId(0) });
    (0..20).any(|_| {
        world.run(50);
        world.hears.is_some()
    })
}

/// Gives a board another life.
fn reboot(world: &mut World, board: usize, incarnation: u64) {
    let mut reborn = setup(board);
    reborn.incarnation = Incarnation(incarnation);
    world.nodes[board].boot(&reborn, Micros(world.now), first);
}

/// Every choice of the first six frames: a greeting and a question take as many.
const LOSSES: std::ops::Range<u32> = 0..1 << 6;

#[test]
fn a_tool_meets_a_board_whichever_frames_are_lost() {
    let mut world = World::new();
    for losses in LOSSES {
        world.client = tool(losses.into());
        assert!(is_answered(&mut world, losses), "{losses:06b}");
    }
}

#[test]
fn a_tool_meets_a_new_life_whichever_frames_are_lost() {
    let mut world = World::new();
    assert!(is_answered(&mut world, 0));
    for losses in LOSSES {
        reboot(&mut world, 0, 1_000 + u64::from(losses));
        assert!(is_answered(&mut world, losses), "{losses:06b}");
    }
}

#[test]
fn a_greeting_lets_no_old_answer_in() {
    let mut world = World::new();
    assert!(is_answered(&mut world, 0));
    let former = world.answers.pop().expect("an answer");
    reboot(&mut world, 0, 1_000);
    assert!(is_answered(&mut world, 0));
    let taken = std::mem::take(&mut world.answers);
    world.answer(&former);
    world.run(10);
    assert_eq!(world.answers.len(), 1, "they have greeted each other again");
    world.hears = None;
    world.ask(Question::Peers { board: BoardId(0) });
    taken.iter().for_each(|frame| world.answer(frame));
    assert_eq!(world.hears, None);
}

#[test]
fn a_reform_is_refused_while_the_cluster_lives() {
    let mut world = World::new();
    let follower = (0..BOARDS).find(|&at| world.nodes[at].role() == Role::Follower);
    let board = BoardId(follower.unwrap_or(0) as u8);
    let lost = BoardSet(0);
    world.ask(Question::Reform { board, lost });
    world.run(500);
    let why = Denied::NotAlone;
    assert!(
        matches!(&world.outcome, Some(Ok((_, Outcome::Refused { why: said }))) if *said == why)
    );
}

/// The byte of a frame's header that is its sender's number.
const SENDER: usize = 8;

fn tool(entropy: u64) -> Client<ClusterKey> {
    Client::new(ClusterKey::new(&KEY), &KEY, CLUSTER, BoardSet(1), entropy)
}

/// Has a tool ask a board whom it hears, on a wire that takes no time; the frames that pass, the tool's first one
/// first.
fn frames(node: &mut TestNode, tool: &mut Client<ClusterKey>, now: Micros) -> Vec<Vec<u8>> {
    let mut passed = Vec::new();
    let mut sent = Vec::new();
    let board = BoardId(0);
    tool.ask(now, Question::Peers { board }, &mut |_, frame| {
        sent.push(frame.to_vec());
    });
    while let Some(frame) = sent.pop() {
        let mut answers = Vec::new();
        node.receive(now, &frame, &mut post(Some(0), &mut answers));
        passed.push(frame);
        for (_, _, answer) in answers {
            tool.receive(now, &answer, &mut |_, frame| sent.push(frame.to_vec()));
            passed.push(answer);
        }
    }
    assert!(!tool.is_waiting(), "it was answered");
    passed
}

/// The first of these tools that has drawn that number.
fn of_number(
    number: u8,
    mut tools: impl Iterator<Item = Client<ClusterKey>>,
) -> Client<ClusterKey> {
    let found = tools.find(|tool| {
        let mut found = false;
        let question = Question::Peers { board: BoardId(0) };
        tool.clone().ask(Micros(0), question, &mut |_, frame| {
            found = frame[SENDER] == number;
        });
        found
    });
    found.expect("there are 127 numbers")
}

#[test]
fn two_tools_of_one_number_are_answered_each_under_its_key() {
    let (key, cluster) = ([8; 32], CLUSTER + 1);
    let mut changing = setup(0);
    changing.former_key = Some(FrameKey { key, cluster });
    let mut node = Box::new(TestNode::new());
    let mut now = Micros(1);
    node.boot(&changing, now, first);
    let mut one = tool(0);
    let number = frames(&mut node, &mut one, now)[0][SENDER];
    let former = |entropy| Client::new(ClusterKey::new(&key), &key, cluster, BoardSet(1), entropy);
    let mut other = of_number(number, (1..10_000).map(former));
    for tool in [&mut other, &mut one] {
        now = now.after(cluster_proto::limits::HELLO_GAP);
        assert!(frames(&mut node, tool, now).len() >= 2);
    }
}

#[test]
fn two_tools_of_one_number_do_not_displace_each_other() {
    let mut world = World::new();
    let node = &mut world.nodes[0];
    let mut now = Micros(world.now);
    let mut one = tool(0);
    let number = frames(node, &mut one, now)[0][SENDER];
    let mut other = of_number(number, (1..10_000).map(tool));
    // A board greets no two at once.
    now = now.after(cluster_proto::limits::HELLO_GAP);
    assert!(frames(node, &mut other, now).len() > 2, "they meet");
    for _ in 0..3 {
        // A question, and its answer.
        assert_eq!(frames(node, &mut one, now).len(), 2);
        assert_eq!(frames(node, &mut other, now).len(), 2);
    }
}

#[test]
fn a_board_that_meets_a_tool_again_takes_none_of_its_old_frames() {
    let mut world = World::new();
    let mut one = tool(0);
    let old = frames(&mut world.nodes[0], &mut one, Micros(world.now));
    reboot(&mut world, 0, 1_000);
    let (node, now) = (&mut world.nodes[0], Micros(world.now));
    assert!(frames(node, &mut one, now).len() > 2, "they meet");
    let mut answers = Vec::new();
    for frame in old.iter().step_by(2) {
        node.receive(now, frame, &mut post(Some(0), &mut answers));
    }
    answers.retain(|(_, to, _)| matches!(to, Recipient::One(Party::Operator(_))));
    assert_eq!(answers.len(), 0);
}

/// Has a tool send a service message, and returns its frame undelivered.
fn message(tool: &mut Client<ClusterKey>) -> Vec<u8> {
    let mut sent = Vec::new();
    assert!(tool.send_service_message(BoardId(0), &[0], &mut |_, frame| sent = frame.to_vec()));
    sent
}

/// Delivers a frame, and the greetings that follow from it; returns whether the frame itself was accepted.
fn deliver(node: &mut TestNode, tool: &mut Client<ClusterKey>, now: Micros, frame: &[u8]) -> bool {
    let (mut answers, mut greetings) = (Vec::new(), Vec::new());
    let accepted = node.receive(now, frame, &mut post(Some(0), &mut answers));
    for (_, _, answer) in answers {
        tool.receive(now, &answer, &mut |_, it| greetings.push(it.to_vec()));
    }
    for greeting in greetings {
        deliver(node, tool, now, &greeting);
    }
    accepted
}

fn lone_node() -> Box<TestNode> {
    let mut node = Box::new(TestNode::new());
    node.boot(&setup(0), Micros(1), first);
    node
}

const fn second(number: u64) -> Micros {
    Micros(number * 1_000_000)
}

#[test]
fn a_frame_that_was_held_back_is_void_when_its_session_has_expired() {
    let (mut node, mut one) = (lone_node(), tool(0));
    frames(&mut node, &mut one, second(1));
    let held: Vec<_> = (0..4).map(|_| message(&mut one)).collect();
    let mut replay = |at, frame: &[u8]| node.receive(second(at), frame, &mut |_: Effect<'_>| {});
    assert!(replay(25, &held[0]) && replay(50, &held[1]));
    assert!(!replay(61, &held[2]), "using a session does not extend it");
    assert!(frames(&mut node, &mut one, second(62)).len() > 2);
    assert!(!deliver(&mut node, &mut one, second(62), &held[3]));
}

#[test]
fn a_busy_tool_loses_no_frame_when_its_session_is_renewed() {
    let (mut node, mut one) = (lone_node(), tool(0));
    frames(&mut node, &mut one, second(1));
    for at in 2..300 {
        let frame = message(&mut one);
        assert!(deliver(&mut node, &mut one, second(at), &frame), "{at}");
    }
}

#[test]
fn recorded_frames_displace_no_session_and_keep_no_tool_out() {
    let mut node = lone_node();
    let mut recorded = Vec::new();
    for at in 1..=8 {
        let passed = frames(&mut node, &mut tool(at), second(at));
        recorded.extend(passed.into_iter().step_by(2));
    }
    let seeds = 100..100 + cluster_proto::limits::OPERATORS as u64;
    let mut live: Vec<_> = seeds.map(tool).collect();
    for (at, tool) in (9..).zip(&mut live) {
        frames(&mut node, tool, second(at));
    }
    let replay_all = |node: &mut TestNode, now| {
        for frame in &recorded {
            assert!(!node.receive(now, frame, &mut |_: Effect<'_>| {}));
        }
    };
    replay_all(&mut node, second(20));
    for tool in &mut live {
        assert_eq!(frames(&mut node, tool, second(20)).len(), 2);
    }
    // The stranger also strikes between a newcomer's challenge and its answer.
    let (mut newcomer, mut greeting, mut challenges) = (tool(200), Vec::new(), Vec::new());
    newcomer.send_service_message(BoardId(0), &[], &mut |_, it| greeting = it.to_vec());
    node.receive(second(21), &greeting, &mut post(Some(0), &mut challenges));
    replay_all(&mut node, second(22));
    newcomer.receive(second(22), &challenges[0].2, &mut |_, it| {
        greeting = it.to_vec();
    });
    assert!(deliver(&mut node, &mut newcomer, second(22), &greeting));
}
