//! What a description wants otherwise than the cluster is: worked out from two ledgers, the one that runs and the one with which a cluster of that description would begin.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::ledger::types::{
    Gear, Guest, GuestSpec, Protection, ReplicaRules, Volume, VolumeKind, Wanted,
};
use hearth_pack::{FullLedger, protect, written};

use crate::cluster::protect::against;

/// One thing to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A board or witness is new, or has another name.
    Admit { board: BoardId, witness: bool },
    /// A board or witness is not described any more.
    Dismiss { board: BoardId },
    /// A guest is new.
    Create,
    /// What can be otherwise while the guest runs.
    Revise { guest: GuestId },
    /// Another protection, while the guest runs.
    Protect { guest: GuestId, wanted: Protection },
    /// Other rules for its replicated volumes, while it runs.
    SetRules { guest: GuestId, rules: ReplicaRules },
    /// What the guest has to start anew for.
    Replace {
        guest: GuestId,
        /// The guest that is described as it should be, and waits already.
        by: Option<GuestId>,
    },
    /// A change that waited for the guest's next start is not wanted any more.
    Forget { guest: GuestId, by: GuestId },
    /// A guest is not described any more.
    Delete { guest: GuestId },
    /// What follows the boards' packages.
    Pack,
}

impl Step {
    /// Whether boards are to be packed anew for it.
    pub fn concerns_packages(&self) -> bool {
        matches!(self, Self::Admit { .. } | Self::Dismiss { .. } | Self::Pack)
    }
}

/// A step, of what it is, and what it means in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub step: Step,
    /// The board's or guest's name in the description, or in the cluster where that names it no more.
    pub name: String,
    pub text: String,
}

/// What the description wants.
pub struct Goal<'a> {
    /// The ledger with which it begins.
    pub ledger: &'a FullLedger,
    /// Of each of its guests what it was called before, and what it has beyond its description in the ledger.
    pub guests: Vec<(Option<String>, Gear)>,
}

/// All changes, in the order in which they are made. `geared` says what a guest of the cluster has beyond its description, where the ledger does not.
pub fn changes(
    now: &FullLedger,
    goal: &Goal<'_>,
    geared: &dyn Fn(GuestId) -> Option<Gear>,
) -> Vec<Change> {
    let left = now.boards().filter(|it| goal.ledger.board(it.0).is_none());
    let left = left.map(|(board, it)| Change {
        step: Step::Dismiss { board },
        name: it.name.to_string(),
        text: match it.witness {
            true => format!("witness {} is removed", it.name),
            false => format!("board {} is removed, once its guests have left it", it.name),
        },
    });
    // Another board takes its name, which has to be free for that.
    let is_replaced = |gone: &Change| {
        goal.ledger
            .boards()
            .any(|it| it.1.name == gone.name.as_str())
    };
    let (mut all, left): (Vec<_>, Vec<_>) = left.partition(is_replaced);
    all.extend(new_boards(now, goal.ledger));
    let mut kept = Vec::new();
    for ((id, _, wanted), (former, gear)) in goal.ledger.guests().zip(&goal.guests) {
        let names = [Some(wanted.spec.name.as_str()), former.as_deref()];
        let known = names.into_iter().flatten().find_map(|name| find(now, name));
        let Some((guest, has)) = known else {
            all.push(Change {
                step: Step::Create,
                name: wanted.spec.name.to_string(),
                text: format!("guest {} is new", wanted.spec.name),
            });
            continue;
        };
        kept.push(guest);
        let stay = (now.is_to_stay(guest), goal.ledger.is_to_stay(id));
        all.extend(at_once(now, (guest, has), (wanted, stay)));
        let gear_now = now.gear(guest).cloned().or_else(|| geared(guest));
        let gear_now = gear_now.unwrap_or_else(|| gear.clone());
        let kind = goal.ledger.shelter(id).wanted;
        let mut protection = protection(now, (guest, &wanted.spec.name), kind);
        // It follows the guest's new volumes if its present ones do not allow it.
        let allows = |id| against(now, id, kind).is_none();
        all.extend(
            protection.take_if(|_| allows(guest) && now.successor(guest).is_none_or(allows)),
        );
        let rules = goal.ledger.replicas(id).map(|it| it.rules);
        all.extend(rules.and_then(|rules| other_rules(now, (guest, &wanted.spec.name), rules)));
        let goal = (goal.ledger, id, wanted, gear);
        all.extend(at_next_start(now, (guest, has, &gear_now), goal));
        all.extend(protection);
    }
    let gone = now
        .guests()
        .filter(|it| !kept.contains(&it.0) && !now.is_successor(it.0));
    // Whoever gives a guest another name and forgets `was` loses it.
    let new = all.iter().find(|it| it.step == Step::Create);
    let new = new.map(|it| it.name.clone());
    all.extend(gone.map(|(guest, _, it)| {
        let name = it.spec.name.to_string();
        let hint = new.as_ref().map_or_else(String::new, |new| {
            format!(" (if it is called {new} now, write `was = \"{name}\"` there)")
        });
        Change {
            step: Step::Delete { guest },
            text: format!("guest {name} is stopped and removed{hint}"),
            name,
        }
    }));
    all.extend(left);
    let lease_ms = (now.terms.lease_ms, goal.ledger.terms.lease_ms);
    all.extend(differ("patience", lease_ms).map(|patience| Change {
        step: Step::Pack,
        name: "cluster".into(),
        text: format!("{patience} ms, once all boards are packed anew"),
    }));
    all
}

fn new_boards(now: &FullLedger, goal: &FullLedger) -> Vec<Change> {
    let mut all = Vec::new();
    for (board, wanted) in goal.boards() {
        let (name, role) = (
            &wanted.name,
            if wanted.witness { "witness" } else { "board" },
        );
        let text = match now.board(board) {
            None => format!("{role} {name} is new"),
            Some(known) if known.name != *name => format!("{role} {} is called {name}", known.name),
            Some(_) => continue,
        };
        all.push(Change {
            step: Step::Admit {
                board,
                witness: wanted.witness,
            },
            name: name.to_string(),
            text,
        });
    }
    all
}

/// The guest of that name, unless it waits to take another's place.
pub fn find<'a>(ledger: &'a FullLedger, name: &str) -> Option<(GuestId, &'a Guest)> {
    let mut guests = ledger.guests().filter(|it| !ledger.is_successor(it.0));
    let found = guests.find(|it| it.2.spec.name == name)?;
    Some((found.0, found.2))
}

/// `what: before -> after`, where they differ.
fn differ<T: PartialEq + std::fmt::Display>(what: &str, (now, wanted): (T, T)) -> Option<String> {
    (now != wanted).then(|| format!("{what} {now} -> {wanted}"))
}

/// " (what a -> b)" for each value of `now` whose place another one takes; empty if there is none.
fn replaced(what: &str, now: Vec<String>, wanted: Vec<String>) -> String {
    let pairs = now.into_iter().zip(wanted);
    let differences = pairs.filter_map(|pair| differ(what, pair));
    differences.map(|it| format!(" ({it})")).collect()
}

fn protection(
    now: &FullLedger,
    (guest, name): (GuestId, &str),
    wanted: Protection,
) -> Option<Change> {
    let has = now.shelter(guest).wanted;
    let says = differ("protect", (protect::name(has), protect::name(wanted)))?;
    Some(Change {
        step: Step::Protect { guest, wanted },
        name: name.into(),
        text: format!("guest {name}: {says}"),
    })
}

fn other_rules(
    now: &FullLedger,
    (guest, name): (GuestId, &str),
    rules: ReplicaRules,
) -> Option<Change> {
    let has = now.replicas(guest)?.rules;
    let says = [
        differ("copies", (has.copies, rules.copies)),
        differ("min_copies", (has.min_copies, rules.min_copies)),
        differ("patience", (has.patience_s, rules.patience_s)),
        differ(
            "replace_after",
            (has.replace_after_s, rules.replace_after_s),
        ),
    ];
    let says: Vec<_> = says.into_iter().flatten().collect();
    (!says.is_empty()).then(|| Change {
        step: Step::SetRules { guest, rules },
        name: name.into(),
        text: format!("guest {name}: its volumes' {}", says.join("; ")),
    })
}

fn at_once(
    now: &FullLedger,
    (guest, has): (GuestId, &Guest),
    (wanted, stay): (&Guest, (bool, bool)),
) -> Option<Change> {
    let (old, new) = (&has.spec, &wanted.spec);
    let boards = |spec: &GuestSpec| match spec.allowed.is_empty() {
        true => "everywhere".to_string(),
        false => {
            let names = now.boards().filter(|it| spec.allowed.has(it.0));
            let names: Vec<_> = names.map(|it| it.1.name.to_string()).collect();
            let unknown = spec.allowed.len() > names.len();
            format!(
                "{}{}",
                names.join(", "),
                if unknown { " and new ones" } else { "" }
            )
        }
    };
    let state = |wanted: Wanted| match wanted {
        Wanted::Running => "running",
        Wanted::Stopped => "stopped",
    };
    let name = (old.name != new.name).then(|| format!("is called {}", new.name));
    let allowed = (old.allowed != new.allowed)
        .then(|| format!("may run on: {} -> {}", boards(old), boards(new)));
    let wanted = new.wanted != old.wanted && new.wanted != has.wanted;
    let says = [
        name,
        differ("priority", (old.priority, new.priority)),
        differ("apart", (old.apart, new.apart)),
        allowed,
        differ("stay", stay),
        // Whoever stopped or started it by hand did so after that was described.
        wanted.then(|| format!("is to be {}", state(new.wanted))),
    ];
    let says: Vec<_> = says.into_iter().flatten().collect();
    (!says.is_empty()).then(|| Change {
        step: Step::Revise { guest },
        name: new.name.to_string(),
        text: format!("guest {}: {}", old.name, says.join("; ")),
    })
}

/// What of a volume makes it another. `home` says where those are that are described on a board.
fn volumes(ledger: &FullLedger, guest: GuestId, home: &dyn Fn(BoardId) -> BoardId) -> Vec<Volume> {
    let its = ledger
        .volumes
        .iter()
        .flatten()
        .filter(|it| it.guest == guest);
    its.map(|it| Volume {
        guest: GuestId(0),
        // A local one stays where it is. Where the copies of a replicated one are was settled when it was made.
        board: match it.kind {
            VolumeKind::Local => home(it.board),
            VolumeKind::Ephemeral | VolumeKind::Replicated => BoardId(0),
        },
        ..it.clone()
    })
    .collect()
}

fn at_next_start(
    now: &FullLedger,
    (guest, has, gear_now): (GuestId, &Guest, &Gear),
    (goal, id, wanted, gear): (&FullLedger, GuestId, &Guest, &Gear),
) -> Option<Change> {
    let mib = |spec: &GuestSpec| format!("{} MiB", spec.memory_mib);
    let what = |of: GuestId, old: &GuestSpec, old_gear: &Gear| {
        let new = &wanted.spec;
        let another = |differs: bool, what: &str| differs.then(|| what.to_string());
        let cards = (old.mac, &old_gear.cards) != (new.mac, &gear.cards);
        let rules = old_gear.rules != gear.rules;
        let home = |board| now.present_home(guest, board);
        let disks =
            volumes(now, of, &home) != volumes(goal, id, &home) || old_gear.disks != gear.disks;
        // A guest's network and its mounts may depend on these, so the plan names them.
        let addresses = |spec: &GuestSpec, gear: &Gear| -> Vec<String> {
            let all = [&spec.mac].into_iter().chain(&gear.cards);
            all.filter(|it| **it != [0; 6]).map(written).collect()
        };
        let serials = |gear: &Gear| gear.disks.iter().map(|it| it.serial.to_string()).collect();
        let addresses = replaced("address", addresses(old, old_gear), addresses(new, gear));
        let serials = replaced("serial", serials(old_gear), serials(gear));
        let says = [
            differ("memory", (mib(old), mib(new))),
            differ("vCPUs", (old.vcpus, new.vcpus)),
            another(old.kernel != new.kernel, "another kernel"),
            another(old.initrd != new.initrd, "another initrd"),
            another(old.command_line != new.command_line, "another command line"),
            another(cards, &format!("other network cards{addresses}")),
            another(rules && !cards, "other rules for its network cards"),
            another(disks, &format!("other disks{serials}")),
            differ(
                "virtio console",
                (old_gear.virtio_console, gear.virtio_console),
            ),
            differ("random numbers", (old_gear.entropy, gear.entropy)),
        ];
        says.into_iter().flatten().collect::<Vec<_>>()
    };
    let says = what(guest, &has.spec, gear_now);
    let name = wanted.spec.name.to_string();
    let waits = now.successor(guest);
    if says.is_empty() {
        return waits.map(|by| Change {
            step: Step::Forget { guest, by },
            text: format!("guest {name}: stays as it is, also when it starts next"),
            name,
        });
    }
    let same = |by: &GuestId| {
        let heir = now.guest(*by).zip(now.gear(*by));
        heir.is_some_and(|(heir, geared)| what(*by, &heir.spec, geared).is_empty())
    };
    Some(Change {
        step: Step::Replace {
            guest,
            by: waits.filter(same),
        },
        text: format!("guest {name}: {}", says.join("; ")),
        name,
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardSet;
    use cluster_proto::ledger::types::Board;

    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// What there is to do so that `now` is as `goal`, in words.
    fn said(now: &Scene, goal: &Scene, former: Option<&str>) -> Vec<String> {
        let guests = goal.0.ledger.guests();
        let guests = guests
            .map(|_| (former.map(String::from), Gear::PLAIN))
            .collect();
        let ledger = &goal.0.ledger;
        let all = changes(&now.0.ledger, &Goal { ledger, guests }, &|_| {
            Some(Gear::PLAIN)
        });
        all.into_iter().map(|change| change.text).collect()
    }

    fn spec(scene: &mut Scene) -> &mut GuestSpec {
        let guest = scene.0.ledger.guests[WEB.at()].guest.as_mut();
        &mut guest.expect("it is there").spec
    }

    #[test]
    fn a_cluster_that_is_as_described_needs_nothing() {
        assert_eq!(said(&Scene::new(), &Scene::new(), None), [""; 0]);
    }

    #[test]
    fn boards_and_guests_come_and_go() {
        let (mut now, mut goal) = (Scene::new(), Scene::new());
        now.create("old", 100);
        goal.0.ledger.boards[GAMMA.at()] = None;
        goal.0.ledger.boards[5] = Some(Board {
            name: "delta".try_into().unwrap(),
            ..goal.board(ALPHA).clone()
        });
        goal.board(BETA).name = "bert".try_into().unwrap();
        goal.create("db", 100);
        assert_eq!(
            said(&now, &goal, None),
            [
                "board beta is called bert",
                "board delta is new",
                "guest db is new",
                "guest old is stopped and removed (if it is called db now, write `was = \"old\"` there)",
                "board gamma is removed, once its guests have left it"
            ]
        );
    }

    #[test]
    fn what_waits_for_a_start_is_told_from_what_does_not() {
        let (now, mut goal) = (Scene::new(), Scene::new());
        let wanted = spec(&mut goal);
        (wanted.priority, wanted.allowed) = (9, BoardSet(0b11));
        (wanted.memory_mib, wanted.vcpus) = (500, 2);
        wanted.command_line = "quiet".try_into().unwrap();
        goal.0.ledger.outfits[WEB.at()].stay = true;
        assert_eq!(
            said(&now, &goal, None),
            [
                "guest web: priority 1 -> 9; may run on: everywhere -> alpha, beta; stay false -> true",
                "guest web: memory 400 MiB -> 500 MiB; vCPUs 1 -> 2; another command line"
            ]
        );
    }

    #[test]
    fn a_guest_that_says_what_it_was_is_the_same() {
        let (now, mut goal) = (Scene::new(), Scene::new());
        spec(&mut goal).name = "shop".try_into().unwrap();
        assert_eq!(
            said(&now, &goal, Some("web")),
            ["guest web: is called shop"]
        );
        let apart = said(&now, &goal, None);
        let removed = "guest web is stopped and removed (if it is called shop now, write `was = \"web\"` there)";
        assert_eq!(apart, ["guest shop is new", removed]);
    }
}
