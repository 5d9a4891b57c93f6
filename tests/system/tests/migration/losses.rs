//! What is lost while a guest moves: at each step of the engine its source or its destination is killed or cut off. The
//! move is held at the step by a debugging order at a board's console (docs/reference/console.md); a client outside
//! asks all the time, and judges.

use std::time::{Duration, Instant};

use system::campaign::some;
use system::cluster::next;
use system::{Cluster, Guest, Package, json, saw};

/// An end of a move.
#[derive(Clone, Copy)]
enum End {
    Source,
    Destination,
}

impl End {
    /// Which board it is, of a move from a board to the next.
    fn board(self, from: &str) -> &str {
        match self {
            Self::Source => from,
            Self::Destination => next(from),
        }
    }
}

/// How a board is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Killed,
    Cut,
}

/// A step of a move that a board can hold.
struct Step {
    name: &'static str,
    /// The key that names it.
    key: char,
    /// Who holds it.
    holder: End,
}

const fn source(name: &'static str, key: char) -> Step {
    Step {
        name,
        key,
        holder: End::Source,
    }
}

const fn destination(name: &'static str, key: char) -> Step {
    Step {
        name,
        key,
        holder: End::Destination,
    }
}

/// The engine's steps, in their order.
const STEPS: [Step; 11] = [
    source("ordered", 'o'),
    source("knock", 'k'),
    destination("comes", 'n'),
    source("let in", 'l'),
    source("first round", '1'),
    source("later round", '2'),
    source("stopped", 's'),
    source("rest sent", 'e'),
    destination("whole", 'w'),
    source("complete", 'c'),
    destination("goes on", 'g'),
];

/// So many of them are a sample.
const SAMPLE: usize = 2;

/// What becomes of the guest when this end is lost at that step: whether another board than the source has it, if that
/// is sure, and how often it boots anew, at the least and at the most.
fn outcome(step: &Step, lost: End) -> (Option<bool>, usize, usize) {
    match (lost, step.key) {
        // It is the destination's already.
        (End::Source, 'g') => (Some(true), 0, 0),
        (End::Destination, 'g') => (None, 1, 1),
        // It is lost with its board, and another starts it.
        (End::Source, _) => (Some(true), 1, 1),
        // All is there, and the source may know: it may be handed over to a board that dies before anybody notices, and
        // start anew.
        (End::Destination, 'e' | 'c') => (None, 0, 1),
        (End::Destination, _) => (Some(false), 0, 0),
    }
}

/// Later steps cannot be held, only be noticed: the source has asked for the hand-over, the guest goes on at the
/// destination.
const ASKED: &str = "guest web is at board";
const GOES_ON: &str = "guest 0 has arrived and resumes here";

/// How long a cable is cut: longer than a source waits for a destination that is silent, 3 s, so that no move goes on
/// behind it.
const CUT: Duration = Duration::from_millis(3_500);
/// How long a copy that may not go on is given to show that it does.
const SETTLE: Duration = Duration::from_secs(1);

/// A small guest whose memory is full; a client outside asks, and it writes with each answer. That is so much that one
/// round is never enough, and always to the same 2 MiB, so that its move ends however slowly the machine copies: they
/// take less than the 300 ms for which a guest may stop.
fn asked(test: &str, gic: &str) -> Cluster {
    let web = Guest::bare_metal("answer", 1).named("web").memory(32);
    let package = Package::of([web
        .with("ip=10.7.0.11 fill=1 busy_kib=256 set_kib=2048")
        .nic()]);
    let options = ["--smp=1", "--memory=256", "--gic", gic];
    let cluster = Cluster::up(test, package, "web", &options);
    cluster.good(&["drill", "watch", "web", "--service", "10.7.0.11:7007"]);
    cluster
}

/// The place where a board's console ends now.
#[track_caller]
fn end(cluster: &Cluster, board: &str) -> String {
    let said = cluster.good(&["lab", "log", board, "--lines=0", "--json"]);
    json::field::<u64>(said, "/at").to_string()
}

/// Waits until a board has said this behind `from`.
#[track_caller]
fn says(cluster: &Cluster, board: &str, from: &str, text: &str) {
    let wait = ["lab", "wait", board, "--for", text, "--after", from];
    cluster.good(&[&wait[..], &["--timeout=30s"]].concat());
}

/// Orders the guest's move to the next board.
fn order(cluster: &Cluster, from: &str) {
    cluster.good(&["migrate", "web", "--to", next(from)]);
}

/// An end of the move from `at` is lost, and comes back.
fn lose(cluster: &Cluster, at: &str, (lost, how): (End, Loss), held_by: Option<&str>) {
    let struck = lost.board(at);
    match how {
        Loss::Killed => cluster.good(&["lab", "kill", struck]),
        Loss::Cut => cluster.good(&["lab", "faults", struck, "--cut=on"]),
    };
    if let Some(board) = held_by.filter(|board| how == Loss::Cut || *board != struck) {
        cluster.good(&["lab", "type", board, r"\x1dh."]);
    }
    match how {
        Loss::Killed => {
            cluster.sleep(SETTLE);
            cluster.good(&["lab", "restart", struck]);
        }
        Loss::Cut => {
            cluster.sleep(CUT);
            cluster.good(&["lab", "heal", struck]);
        }
    }
    cluster.settles("web");
}

/// At each held step this end is lost, or at a sample of them.
fn at_each_step(test: &str, gic: &str, lost: End, how: Loss) {
    let cluster = asked(test, gic);
    let begun = Instant::now();
    let (mut least, mut most) = (1, 1);
    let steps: Vec<&Step> = some(&STEPS, SAMPLE).collect();
    for step in &steps {
        let at = cluster.owner("web");
        let holder = step.holder.board(at);
        let from = end(&cluster, holder);
        cluster.good(&["lab", "type", holder, &format!(r"\x1dh{}", step.key)]);
        says(
            &cluster,
            holder,
            &from,
            "hold: the next migration waits before",
        );
        order(&cluster, at);
        says(&cluster, holder, &from, "hold: guest web waits before");
        lose(&cluster, at, (lost, how), Some(holder));
        let (leaves, fewest, more) = outcome(step, lost);
        if let Some(leaves) = leaves {
            let has_left = cluster.owner("web") != at;
            assert_eq!(has_left, leaves, "lost at step {}", step.name);
        }
        (least, most) = (least + fewest, most + more);
    }
    let (took, names) = (
        begun.elapsed().as_secs(),
        steps.iter().map(|step| step.name),
    );
    let names: Vec<_> = names.collect();
    saw!(
        test,
        "losses at these steps in {took} s: {}",
        names.join(", ")
    );
    judge(&cluster, test, (least, most));
}

/// What the client saw: never two copies, and so many boots at the least and at the most.
#[track_caller]
fn judge(cluster: &Cluster, test: &str, (least, most): (usize, usize)) {
    // The last boot is to be heard.
    cluster.sleep(SETTLE);
    let said = cluster.run(&["drill", "judge", "--stall", "8s", "--json"]);
    let text = String::from_utf8_lossy(&said.stdout);
    assert!(said.status.success(), "{text}");
    let boots = json::field::<Vec<serde_json::Value>>(&said.stdout, "/boots").len();
    let stall: u64 = json::field(&said.stdout, "/stall/length_us");
    saw!(test, "{boots} boots, the longest stall {stall} us");
    assert!((least..=most).contains(&boots), "{boots} boots: {text}");
}

#[test]
fn a_guest_boots_once_more_when_its_board_is_killed_at_a_step_of_its_move() {
    at_each_step("losses_source", "2", End::Source, Loss::Killed);
}

#[test]
fn a_guest_boots_once_more_when_its_board_is_cut_off_at_a_step_of_its_move() {
    at_each_step("losses_source_cable", "3", End::Source, Loss::Cut);
}

#[test]
fn a_guest_goes_on_when_the_destination_is_killed_at_a_step_of_its_move() {
    at_each_step("losses_destination", "2", End::Destination, Loss::Killed);
}

#[test]
fn a_guest_goes_on_when_the_destination_is_cut_off_at_a_step_of_its_move() {
    at_each_step("losses_cable", "3", End::Destination, Loss::Cut);
}

/// At the last steps, which nobody can hold, but `teller` says this; how often the guest boots for each loss at the
/// most.
fn at_the_end(test: &str, teller: End, text: &str, losses: &[(End, Loss, usize)]) {
    let cluster = asked(test, "3");
    let mut boots = 1;
    for &(lost, how, more) in losses {
        let at = cluster.owner("web");
        let teller = teller.board(at);
        let from = end(&cluster, teller);
        order(&cluster, at);
        says(&cluster, teller, &from, text);
        lose(&cluster, at, (lost, how), None);
        boots += more;
    }
    judge(&cluster, test, (1, boots));
}

#[test]
fn a_guest_is_never_twice_when_a_board_is_lost_as_the_cluster_decides() {
    // Whoever owns it when the board dies: one boot more at the most.
    let losses = [
        (End::Source, Loss::Killed, 1),
        (End::Destination, Loss::Killed, 1),
        (End::Destination, Loss::Cut, 1),
    ];
    at_the_end("losses_asked", End::Source, ASKED, &losses);
}

#[test]
fn a_guest_that_has_arrived_needs_its_source_no_more() {
    let losses = [(End::Source, Loss::Killed, 0)];
    at_the_end("losses_arrived", End::Destination, GOES_ON, &losses);
}
