//! Journals that are put back from an image, lose acknowledged writes, or change boards: the cluster state does not go
//! back, and the cluster comes up by itself. That a mere power cut drops no journal is checked in every run.

use cluster_proto::ids::StorageId;
use cluster_proto::limits::RECOVERY_TIMEOUT;
use cluster_proto::node::Mutation;
use cluster_proto::state::types::{Operation, Reason};
use cluster_proto::timing::Timing;
use cluster_proto::wire::message::Role;
use simulator::campaign::{design, heal, until_healthy};
use simulator::dice::Dice;
use simulator::oracle::Violation;
use simulator::plan::{Act, leader, perform};
use simulator::stats::Stats;
use simulator::world::{ClusterSpec, FAIR, World};

use crate::sample::{campaign, seed};

/// A cluster is whole after this long, in microseconds.
const WITHIN: u64 = 15_000_000;
/// Longer than a voter waits for another that does not answer.
const PAST_TIMEOUT: u64 = RECOVERY_TIMEOUT.0 + 3_000_000;
/// Seeds of each scene.
const SEEDS: u64 = 12;
/// Random runs of a sample, and of the whole campaign.
const RUNS: (u64, u64) = (60, 3_000);
/// The edition that marks the state which must not be lost.
const NEWER: u32 = 9;

type Scene = fn(Trio) -> Result<(), Violation>;

/// Three voters with disks that have no faults of their own.
struct Trio {
    world: World,
    /// Who leads at first.
    first: usize,
    /// Whose disk is tampered with.
    old: usize,
    /// Who misses what the other two agree.
    lagging: usize,
}

/// A world in which every board has a disk, and only the test damages any.
fn world(cast: ClusterSpec, seed: u64) -> World {
    let disks = (1 << cast.boards) - 1;
    let mut world = World::new(ClusterSpec { disks, ..cast }, seed);
    (world.disk_fails, world.disk_damages) = (0, 0);
    (0..world.machines.len()).for_each(|board| world.boot(board));
    world
}

impl Trio {
    fn new(seed: u64, mutation: Option<Mutation>) -> Self {
        let cast = ClusterSpec {
            boards: 3,
            witness: false,
            seatless: false,
            disks: 0,
            slow_disks: false,
            drift_ppm: 200,
            pace: Timing::DEFAULT,
            guests: 2,
            mixed: false,
            mutation,
        };
        let mut world = world(cast, seed);
        until_healthy(&mut world, WITHIN).expect("nothing has gone wrong");
        let first = leader(&world).expect("it is whole");
        Self {
            world,
            first,
            old: (first + 1) % 3,
            lagging: (first + 2) % 3,
        }
    }

    fn wait(&mut self, span: u64) -> Result<(), Violation> {
        self.world.run_to(self.world.now + span)
    }

    /// Goes on until that is so.
    fn until(&mut self, so: impl Fn(&World) -> bool) -> Result<(), Violation> {
        let limit = self.world.now + WITHIN;
        while !so(&self.world) {
            assert!(self.world.now < limit, "the scene does not get there");
            self.world.next_event()?;
        }
        Ok(())
    }

    fn link(&mut self, one: usize, other: usize, cut: bool) {
        (self.world.cut[one][other], self.world.cut[other][one]) = (cut, cut);
    }

    fn memory(&self, board: usize) -> StorageId {
        self.world.machines[board].node.storage_id()
    }

    /// Has the leader commit the mark.
    fn commit_mark(&mut self) -> Result<(), Violation> {
        self.until(|world| leader(world).is_some())?;
        let leads = leader(&self.world).expect("one leads");
        self.world
            .order(leads, Operation::Follow { edition: NEWER })?;
        self.until(|world| world.machines[leads].node.cluster_state().settings.edition == NEWER)
    }

    /// Ends all faults. The cluster becomes whole, and has the mark.
    fn finish(&mut self) -> Result<(), Violation> {
        heal(&mut self.world)?;
        let edition = self.world.machines[0].node.cluster_state().settings.edition;
        demand(edition == NEWER, "the state does not go back")
    }
}

fn demand(holds: bool, property: &'static str) -> Result<(), Violation> {
    let detail = String::new();
    holds.then_some(()).ok_or(Violation { property, detail })
}

/// The scene ends well with every seed, and badly with some seed for each of the deliberate faults.
fn play(scene: Scene, mutations: &[Mutation]) {
    for seed in 1..=SEEDS {
        assert_eq!(scene(Trio::new(seed, None)), Ok(()), "seed {seed}");
    }
    for &mutation in mutations {
        let seen = (1..=4 * SEEDS).find_map(|seed| scene(Trio::new(seed, Some(mutation))).err());
        println!("{mutation:?}: {seen:?}");
        assert!(seen.is_some(), "{mutation:?} was not seen");
    }
}

#[test]
fn a_card_that_is_put_back_while_the_others_run_is_seen() {
    let scene: Scene = |mut trio| {
        let (image, memory) = (trio.world.disk_image(trio.old), trio.memory(trio.old));
        trio.commit_mark()?;
        trio.wait(1_000_000)?;
        trio.world.put_back(trio.old, image);
        trio.finish()?;
        demand(trio.memory(trio.old) != memory, "it joins as a newcomer")
    };
    play(scene, &[Mutation::OldJournalKept]);
}

/// The card lies from some moment on, and is found out after each restart. It is the leader's, too.
#[test]
fn a_card_that_keeps_no_writes_is_seen() {
    let scene: Scene = |mut trio| {
        let memory = trio.memory(trio.first);
        trio.world.set_lying(trio.first, true);
        trio.commit_mark()?;
        trio.wait(1_500_000)?;
        perform(&mut trio.world, &Act::Blackout)?;
        trio.finish()?;
        demand(trio.memory(trio.first) != memory, "it joins as a newcomer")?;
        trio.world.crash(trio.first);
        trio.finish()
    };
    play(
        scene,
        &[Mutation::OldJournalKept, Mutation::AnnouncedUnsaved],
    );
}

/// The lagging voter has heard the old one announce the mark, and has not got the mark itself. All lose their power,
/// and the only board with the mark stays off for long.
#[test]
fn an_old_card_that_would_make_a_majority_with_a_lagging_voter_is_seen() {
    let scene: Scene = |mut trio| {
        let image = trio.world.disk_image(trio.old);
        trio.world.cut[trio.first][trio.lagging] = true;
        trio.commit_mark()?;
        trio.wait(500_000)?;
        trio.world.crash(trio.first);
        trio.world.put_back(trio.old, image);
        trio.wait(1_500_000)?;
        trio.world.crash(trio.lagging);
        trio.world.boot(trio.old);
        trio.world.boot(trio.lagging);
        trio.wait(PAST_TIMEOUT)?;
        trio.finish()
    };
    play(scene, &[Mutation::AnnouncedUnsaved]);
}

/// The same, but the old card is the leader's, and the lagging voter has heard only the third one announce the mark.
#[test]
fn an_election_below_an_announced_index_is_seen() {
    let scene: Scene = |mut trio| {
        let (old, knowing) = (trio.first, trio.old);
        let image = trio.world.disk_image(old);
        trio.link(old, trio.lagging, true);
        trio.commit_mark()?;
        trio.wait(500_000)?;
        trio.world.crash(knowing);
        trio.world.put_back(old, image);
        trio.link(old, trio.lagging, false);
        trio.world.boot(old);
        trio.wait(2 * PAST_TIMEOUT)?;
        trio.finish()
    };
    play(scene, &[Mutation::AnnouncedIgnored]);
}

/// Three of five voters restart. The boards that ran on get their leases back, and are not fenced for the wait.
#[test]
fn survivors_are_not_fenced_for_the_time_without_a_majority() {
    for seed in 1..=SEEDS {
        let cast = Trio::new(seed, None).world.cast;
        let mut world = world(ClusterSpec { boards: 5, ..cast }, seed);
        until_healthy(&mut world, WITHIN).unwrap();
        let leads = leader(&world).expect("it is whole");
        (1..4).for_each(|step| world.crash((leads + step) % 5));
        world.run_to(world.now + 3_000_000).unwrap();
        heal(&mut world).unwrap();
        let mut events = world.machines[leads].node.cluster_state().events.iter();
        assert!(
            events.all(|it| it.reason != Reason::Leaseless),
            "seed {seed}"
        );
    }
}

/// The power fails the moment that the mark is committed, before anybody has announced it. The board that has it boots
/// last, and is slow to stand.
#[test]
fn an_acknowledgement_that_nobody_has_noted_is_seen() {
    let scene: Scene = |mut trio| {
        let image = trio.world.disk_image(trio.old);
        trio.link(trio.first, trio.lagging, true);
        trio.commit_mark()?;
        perform(&mut trio.world, &Act::Blackout)?;
        trio.link(trio.first, trio.lagging, false);
        trio.world.put_back(trio.old, image);
        trio.world.boot(trio.old);
        trio.world.boot(trio.lagging);
        trio.wait(3_000_000)?;
        trio.finish()
    };
    play(scene, &[Mutation::JournalTrusted, Mutation::FloorIgnored]);
}

/// The old voter has voted for a candidate that has not got the vote yet, and that the third voter does not hear.
#[test]
fn a_vote_that_the_card_has_lost_is_seen() {
    let scene: Scene = |mut trio| {
        let rival = trio.first;
        let images = [0, 1, 2].map(|board| trio.world.disk_image(board));
        perform(&mut trio.world, &Act::Isolate(rival))?;
        let stands =
            |world: &World, board: usize| world.machines[board].node.role() == Role::Candidate;
        trio.until(|world| (0..3).any(|board| stands(world, board)))?;
        let (candidate, voter) = match stands(&trio.world, trio.old) {
            true => (trio.old, trio.lagging),
            false => (trio.lagging, trio.old),
        };
        trio.world.cut[voter][candidate] = true;
        trio.wait(30_000)?;
        trio.world.put_back(voter, images[voter].clone());
        trio.wait(1_000_000)?;
        trio.link(voter, candidate, false);
        trio.link(voter, rival, false);
        trio.world.boot(voter);
        trio.wait(2_000_000)?;
        heal(&mut trio.world)
    };
    play(scene, &[Mutation::VoteRepeated]);
}

/// The lagging voter's disk goes into the board whose own had the mark, and the other way round.
#[test]
fn swapped_cards_are_seen() {
    let scene: Scene = |mut trio| {
        let memories = [trio.old, trio.lagging].map(|board| trio.memory(board));
        trio.world.crash(trio.lagging);
        trio.commit_mark()?;
        perform(&mut trio.world, &Act::Blackout)?;
        trio.world.swap_disks(trio.old, trio.lagging);
        trio.world.boot(trio.old);
        trio.world.boot(trio.lagging);
        let is_new = |board| !memories.contains(&trio.memory(board));
        demand(
            is_new(trio.old) && is_new(trio.lagging),
            "both are newcomers",
        )?;
        trio.wait(PAST_TIMEOUT)?;
        trio.finish()
    };
    play(scene, &[Mutation::ForeignJournalTaken]);
}

/// Nobody can notice this one in time: the only board that knows better is off. When it is back, the two histories
/// must not pass for one.
#[test]
fn two_histories_become_one_and_that_is_seen() {
    let scene: Scene = |mut trio| {
        trio.world.is_judged = false;
        perform(&mut trio.world, &Act::Blackout)?;
        let image = trio.world.disk_image(trio.old);
        trio.world.boot(trio.first);
        trio.world.boot(trio.old);
        trio.commit_mark()?;
        trio.wait(2_000_000)?;
        perform(&mut trio.world, &Act::Blackout)?;
        trio.world.put_back(trio.old, image);
        trio.world.boot(trio.old);
        trio.world.boot(trio.lagging);
        trio.wait(PAST_TIMEOUT)?;
        heal(&mut trio.world)?;
        let [a, b, c] =
            [0, 1, 2].map(|board| trio.world.machines[board].node.cluster_state().checksum());
        demand(a == b && b == c, "all have one state")
    };
    play(scene, &[Mutation::TermsUnskipped]);
}

/// An ordinary power cut costs no wait when all voters are back, and a bounded one when a board is dead.
#[test]
fn a_power_cut_keeps_every_journal() {
    let scene: Scene = |mut trio| {
        let memories = [0, 1, 2].map(|board| trio.memory(board));
        trio.commit_mark()?;
        perform(&mut trio.world, &Act::Blackout)?;
        perform(&mut trio.world, &Act::BootAll)?;
        trio.wait(2_000_000)?;
        demand(leader(&trio.world).is_some(), "all go on at once")?;
        perform(&mut trio.world, &Act::Blackout)?;
        trio.world.boot(trio.old);
        trio.world.boot(trio.lagging);
        trio.wait(PAST_TIMEOUT)?;
        demand(leader(&trio.world).is_some(), "a majority goes on")?;
        trio.finish()?;
        let kept = [0, 1, 2].map(|board| trio.memory(board)) == memories;
        demand(kept, "nobody is a newcomer")
    };
    play(scene, &[]);
}

/// A random run with faults of all kinds, in which one card goes back to a random moment. From then on every board is
/// reachable within the time that voters wait.
fn random_run(seed: u64) -> Result<Stats, Violation> {
    let (cast, plan) = design(seed);
    let mut world = world(cast, seed);
    let mut dice = Dice::new(seed ^ 0x01d);
    let boards = world.machines.len();
    let (old, copied_at, lies) = (
        dice.pick(boards),
        dice.pick(plan.len()),
        dice.chance(300_000),
    );
    let mut image = world.disk_image(old);
    for (step, (at, act)) in plan.iter().enumerate() {
        world.run_to((*at).max(world.now))?;
        if step == copied_at {
            image = world.disk_image(old);
        }
        // Wiped disks would be a second loss, and removals may leave no board that knows better.
        if !matches!(
            act,
            Act::ReformWell | Act::Order(_, Operation::Dismiss { .. })
        ) {
            perform(&mut world, act)?;
        }
    }
    if lies {
        heal(&mut world)?;
        world.set_lying(old, true);
        perform(&mut world, &Act::Flood(old))?;
        world.run_to(world.now + dice.between(0, 2_000_000))?;
        world.crash(old);
        world.set_lying(old, false);
    } else {
        world.put_back(old, image);
    }
    if dice.chance(500_000) {
        perform(&mut world, &Act::Blackout)?;
    }
    (world.cut, world.weather) = (Default::default(), FAIR);
    for step in 0..boards {
        world.boot((old + step) % boards);
        world.run_to(world.now + dice.between(0, 500_000))?;
    }
    heal(&mut world)?;
    Ok(world.stats)
}

#[test]
fn random_runs_with_an_old_card_hold_every_property() {
    let mut stats = Stats::default();
    for seed in (seed()..).take(campaign(RUNS.0, RUNS.1) as usize) {
        match random_run(seed) {
            Ok(run) => stats.add(&run),
            Err(violation) => panic!("seed {seed}: {violation:?}"),
        }
    }
    let unseen = stats.never_seen(&["journal_dropped", "writes_lost"]);
    assert_eq!(unseen, Vec::<&str>::new());
}
