//! One history: a cluster's life from its first board until everything is deleted.

use std::collections::BTreeSet;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::converted;
use crate::coverage::Pairs;
use crate::facts::{self, Facts};
use crate::folder;
use crate::oracle::{Rule, Violation};
use crate::owner::{Outcome, Owner, Step, Stop};
use crate::rack::{self, BOARD_NAMES, Mishap};
use crate::steps::{self, EVENTS, Kind, ephemeral, events, guests};
use crate::terminal::list;

/// One request in so many meets a mishap.
const MISHAP_ODDS: u8 = 4;
/// After one step in so many the owner goes on without waiting for the cluster.
const HASTE_ODDS: u8 = 4;
/// A mishap comes after up to two to the power of this many datagrams.
const MAX_MISHAP_EXPONENT: u32 = 8;
/// One history in so many begins with a cluster of the last release.
const CONVERSION_ODDS: u64 = 8;
/// The boards' counters start at up to ten years.
const MAX_UPTIME_US: u64 = 3_653 * 86_400 * 1_000_000;

/// A step of a history. Its seed decides all that its kind leaves open, so any list of them is a valid history.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Draw {
    pub kind: String,
    pub seed: u64,
}

/// All that a child process needs to live a history, or to replay a part of one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    pub seed: u64,
    pub has_backups: bool,
    /// The steps that it begins with.
    pub replay: Vec<Draw>,
    /// How many more are drawn from the seed.
    pub steps: usize,
}

impl Order {
    fn is_converted(&self) -> bool {
        self.seed % CONVERSION_ODDS == 3
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The steps that were applicable.
    pub steps: Vec<Draw>,
    pub transcript: Vec<String>,
    pub violation: Option<Violation>,
    pub pairs: Pairs,
    pub cpu_seconds: f64,
}

/// Lives a history in a new folder below `root`. A process can do that once, since the rig never frees a board.
pub fn live(order: &Order, root: &Path) -> Report {
    static PANIC: Mutex<String> = Mutex::new(String::new());
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        *PANIC.lock().expect("no hook panics") = info.to_string();
        print(info);
    }));
    let uptime_us = fastrand::Rng::with_seed(!order.seed).u64(..MAX_UPTIME_US);
    let mut history = History {
        owner: Owner::new(
            root,
            order.has_backups,
            order.is_converted(),
            Duration::from_micros(uptime_us),
        ),
        steps: Vec::new(),
    };
    let result = panic::catch_unwind(AssertUnwindSafe(|| history.run(order)));
    if matches!(result, Ok(Err(_))) {
        facts::print_for_diagnosis();
        if let Ok(status) = history.owner.terminal.ask("status") {
            println!("status: {} {}", status["troubles"], status["notes"]);
        }
    }
    let result = result
        .unwrap_or_else(|_| Rule::NothingPanics.broken(&*PANIC.lock().expect("no hook panics")));
    let cpu_time = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).expect("Linux has that clock");
    let report = Report {
        steps: history.steps,
        transcript: std::mem::take(&mut history.owner.terminal.transcript),
        violation: result.err(),
        pairs: std::mem::take(&mut history.owner.pairs),
        cpu_seconds: Duration::from(cpu_time).as_secs_f64(),
    };
    // After a panic the boards may be in any state, so they are not dropped.
    std::mem::forget(history.owner);
    report
}

struct History {
    owner: Owner,
    steps: Vec<Draw>,
}

impl History {
    fn run(&mut self, order: &Order) -> Result<(), Violation> {
        if order.is_converted()
            && let Err(Stop::Violation(violation)) = converted::move_in(&mut self.owner)
        {
            return Err(violation);
        }
        self.owner.settle()?;
        for draw in &order.replay {
            let kind = steps::all().find(|it| it.name == draw.kind);
            self.take(kind.expect("a known kind of step"), draw.seed)?;
        }
        let mut dice = fastrand::Rng::with_seed(order.seed);
        let end = self.steps.len() + order.steps;
        while self.steps.len() < end {
            self.take(draw_kind(&mut dice), dice.u64(..))?;
        }
        self.owner.step = Step::default();
        match self.delete_everything() {
            Err(Stop::Violation(violation)) => Err(violation),
            _ => Ok(()),
        }
    }

    fn take(&mut self, kind: &'static Kind, seed: u64) -> Result<(), Violation> {
        let owner = &mut self.owner;
        let mut dice = fastrand::Rng::with_seed(seed);
        let is_event = EVENTS.iter().any(|it| it.name == kind.name);
        let mishap = [Mishap::CtrlC, Mishap::PowerCut, Mishap::Outage][dice.usize(..3)];
        let exponent = dice.u32(1..=MAX_MISHAP_EXPONENT);
        let mishap = (mishap, dice.u32(..1 << exponent));
        let aftermath = owner.step.leaves;
        owner.step = Step {
            kind: kind.name,
            aftermath,
            mishap: (dice.u8(..MISHAP_ODDS) == 0 && !is_event).then_some(mishap),
            ..Step::default()
        };
        let is_hasty = dice.u8(..HASTE_ODDS) == 0;
        owner.dice = dice;
        let before = Facts::read();
        self.steps.push(Draw {
            kind: kind.name.into(),
            seed,
        });
        match (kind.run)(owner) {
            Err(Stop::Violation(violation)) => return Err(violation),
            Err(Stop::Inapplicable) => {
                owner.step.leaves = aftermath;
                self.steps.pop();
                return Ok(());
            }
            Ok(()) => owner.is_settled = false,
        }
        if let Some(sentence) = owner.terminal.untyped.take() {
            return Rule::AdviceIsTyped.broken(sentence);
        }
        let after = Facts::read();
        for guest in before
            .guests
            .iter()
            .filter(|it| !owner.step.may_delete.contains(&it.mac))
        {
            let exists = after.guests.iter().any(|it| it.mac == guest.mac);
            Rule::FlushedWritesAreKept.ensure(exists, || format!("{} is gone", guest.name))?;
        }
        if is_hasty { Ok(()) } else { owner.settle() }
    }

    /// Deletes all that the tool shows. The pools must then have no volume or template.
    fn delete_everything(&mut self) -> Outcome {
        let owner = &mut self.owner;
        events::end_faults(owner);
        owner.settle()?;
        let facts = Facts::read();
        for service in &facts.services {
            owner.request(&format!("service delete {service}"), true)?;
        }
        folder::remove("group", "pool");
        for guest in &facts.guests {
            guests::delete_with_volumes(owner, guest)?;
        }
        for (name, _) in &facts.ephemeral_guests {
            ephemeral::delete(owner, name)?;
        }
        owner.apply(false, true)?;
        let listing = owner.terminal.ask("volume list").unwrap_or_default();
        for disk in list(&listing["boards"]) {
            let name =
                |it: &serde_json::Value, key: &str| it[key].as_str().unwrap_or_default().to_owned();
            for volume in list(&disk["volumes"]) {
                let (volume, board) = (name(volume, "name"), name(disk, "board"));
                owner.oracle.give_up(&volume);
                owner.request(&format!("volume remove {volume} --board {board}"), true)?;
            }
        }
        let listing = owner.terminal.ask("image list").unwrap_or_default();
        // An old card may have brought another template of the same name back.
        let names = list(&listing["images"]).filter_map(|it| it["name"].as_str());
        for name in BTreeSet::from_iter(names) {
            owner.request(&format!("image delete {name}"), true)?;
        }
        owner.settle()?;
        for board in facts.boards {
            let mut left = rack::with(|it| it.boards.datasets(board));
            // The cluster keeps its configuration as a boot image.
            left.retain(|it| !it.starts_with("boot-image="));
            Rule::NothingIsLeftBehind.ensure(left.is_empty(), || {
                format!("{} has {left:?}", BOARD_NAMES[board])
            })?;
        }
        Ok(())
    }
}

fn draw_kind(dice: &mut fastrand::Rng) -> &'static Kind {
    let mut left = dice.u32(..steps::all().map(|it| it.weight).sum::<u32>());
    let drawn = steps::all().find(|kind| {
        let is_drawn = left < kind.weight;
        left = left.saturating_sub(kind.weight);
        is_drawn
    });
    drawn.expect("the weights add up")
}
