//! `hearth why`: where a guest is, why, and what keeps it from being elsewhere. [`services`] explains services and
//! groups.

mod services;

use std::fmt;

use cluster_proto::ids::{BoardId, Epoch, GuestId};
use cluster_proto::placement::{self, Choice, Verdict};
use cluster_proto::state::types::{EventKind, Guest, Phase, Reason, Wanted};
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use serde::Serialize;

use super::addresses::{GuestAddress, Learned};
use super::cards::Card;
use super::events::happened_at;
use super::migrate::stage;
use super::protect::standing::Standing;
use super::reach::Reach;
use super::replicas::{self, Replicas};
use super::service::view::Reports;
use super::session::Look;
use super::survey::quorum;
use super::when::{self, Local};
use super::{
    balance, cards, links, load, lost_images, overlays, scale, silent, table, unstarted, words,
};
use crate::row;

/// Explain where a guest is, and what keeps it from each board; or how a service or group is doing.
#[derive(clap::Args)]
#[command(after_long_help = EXIT_CODES)]
pub struct Arguments {
    /// The guest, service or group.
    name: String,
    #[command(flatten)]
    reach: Reach,
}

/// The explanation.
#[derive(Debug, Serialize)]
pub struct Explained {
    guest: String,
    manager: &'static str,
    group: Option<String>,
    addresses: Vec<GuestAddress>,
    /// The service or group that has the same name.
    #[serde(skip_serializing_if = "Option::is_none")]
    same_name: Option<services::Named>,
    wanted: &'static str,
    phase: &'static str,
    board: Option<String>,
    epoch: u64,
    /// Since when it is there, in UTC, if that is known.
    since: Option<String>,
    /// The same in local time.
    #[serde(skip)]
    came: Option<String>,
    failures: u8,
    /// Why it last changed its place.
    reason: &'static str,
    /// Where it is, and why, in a sentence.
    summary: String,
    /// Where it would go now, if it had no owner.
    would_go: Option<String>,
    /// Whom it would displace there.
    would_displace: Option<String>,
    /// What keeps it from each board.
    boards: Vec<Judged>,
    no_spare_for: Option<String>,
    /// What else there is to know.
    notes: Vec<String>,
    /// What passed its network cards, if its board tells.
    cards: Vec<Card>,
    /// Which boards have its replicated volumes, if it has any.
    replicas: Option<Replicas>,
    /// Whether it goes on when its board is lost, and what that costs.
    protection: Standing,
}

/// A board, and what keeps the guest from it.
#[derive(Debug, Serialize)]
struct Judged {
    board: String,
    fits: bool,
    why: String,
}

/// Explains.
///
/// # Errors
/// Nothing has that name, or nobody answers.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let mut session = arguments.reach.open()?;
    let look = session.look()?;
    let (name, reports) = (&arguments.name, Reports::ask(&mut session, &look)?);
    let named = services::Named::ask(&mut session, &look, &reports, name)?;
    let Ok(id) = look.guest_called(name) else {
        return named
            .map(Answer::from)
            .ok_or_else(|| services::unknown(&look, name));
    };
    let explained = explain(&look, id);
    let mut explained = explained.ok_or_else(|| look.no_guest(name))?;
    explained.same_name = named;
    explained.addresses = reports.learned.addresses(&look, id);
    explained
        .notes
        .extend(services::guest_notes(&look, &reports, id));
    explained.cards = cards::ask(&mut session, &look, id)?;
    let notes = explained.cards.iter().flat_map(Card::notes);
    explained.notes.extend(notes);
    for (board, why) in unstarted::ask(&mut session, &look, id)? {
        let note = format!("{board} could not start it: {why}");
        explained.notes.push(note);
    }
    let loads = load::ask_all(&mut session, &look)?;
    explained.notes.extend(balance::kept(&look, &loads, id));
    explained.notes.extend(balance::limited(&look, &loads, id));
    let owner = look.ledger.guest(id).map(|guest| guest.owner);
    let silent = silent::ask(&mut session, &look, owner)?;
    if let Some((_, seconds)) = silent.iter().find(|it| it.0 == id) {
        let notes = silent::notes(&explained.guest, *seconds);
        explained.notes.extend(notes);
    }
    let full = overlays::ask(&mut session, &look, owner)?;
    let full = full.iter().filter(|it| it.0 == id);
    explained.notes.extend(full.flat_map(|it| it.1.notes()));
    explained
        .notes
        .extend(super::damage::of_guest(&mut session, &look, id)?);
    let renewing = replicas::renewing(&mut session, &look, owner)?;
    let renewing = renewing.iter().filter(|it| it.0 == id);
    (explained.notes).extend(renewing.map(|it| format!("the other copy of its volumes: {}", it.1)));
    let protection = Standing::ask(&mut session, &look, id)?;
    let lacks = protection.lacks.iter();
    explained
        .notes
        .extend(lacks.map(|why| format!("it is not protected yet: {why}")));
    explained.notes.extend(protection.notes(&look, id));
    explained.protection = protection;
    Ok(explained.into())
}

/// What there is to say of guest `id`.
pub fn explain(look: &Look, id: GuestId) -> Option<Explained> {
    let why = placement::why(&look.ledger, id)?;
    let board = |board: BoardId| look.board_name(board);
    let guest = |guest: GuestId| look.guest_name(guest);
    let name = guest(id);
    let reason = match look.is_retiring(id) {
        true => "its group no longer needs it",
        false => words::guest_reason(look.ledger.guest(id)?),
    };
    let summary = match (why.wanted, why.phase, why.owner) {
        (Wanted::Stopped, Phase::Unowned, _) => {
            format!("{name} is stopped, as an operator wants it: `hearth guest start {name}`")
        }
        (_, Phase::Unowned, _) => format!("{name} should run and does not"),
        (_, phase, owner) => {
            let on = owner.map_or_else(|| "nowhere".into(), board);
            let phase = words::phase(phase);
            let steered = matches!(why.reason, Reason::Balanced | Reason::Needed);
            let strain = look.ledger.outfits[id.at()].strain.as_ref();
            let strain = strain.filter(|_| steered);
            match strain.and_then(|strain| balance::strained(look, id, strain)) {
                Some(strain) => format!("{name} is {phase} on {on}: {reason}; {strain}"),
                None if look.has_survived(id) => format!(
                    "{name} is {phase} on {on}, from its backup, since its board was lost: {reason}"
                ),
                None => format!("{name} is {phase} on {on}: {reason}"),
            }
        }
    };
    let (would_go, would_displace) = match why.choice {
        Choice::Board(to) => (Some(board(to)), None),
        Choice::Displace(to, other) => (Some(board(to)), Some(guest(other))),
        Choice::Nowhere => (None, None),
    };
    let judged = look.ledger.boards().filter_map(|(at, _)| {
        let verdict = why.verdicts.get(at.at())?;
        let fits = matches!(verdict, Verdict::Fits { .. });
        let is_unknown =
            (look.ledger.replicas(id)).is_some_and(|it| it.in_sync.is_empty() && !it.forced);
        let mut said = match verdict {
            Verdict::NoReplica(_) if is_unknown => "has no copy of the guest's volumes".into(),
            _ => words::verdict(verdict, &board, &guest),
        };
        if let (true, Some(cores)) = (fits, placement::shares_cores(&look.ledger, id, at)) {
            said += &format!(", but slower: {}", words::shared(cores));
        }
        if let (true, Phase::Running, Verdict::Class(other)) = (
            fits,
            why.phase,
            placement::verdict_live(&look.ledger, id, at),
        ) {
            let other = words::difference(&other);
            said += &format!(", but only afresh, not while it runs: {other}");
        }
        Some(Judged {
            board: board(at),
            fits,
            why: said,
        })
    });
    let came = why.owner.and_then(|owner| came(look, id, owner));
    let mut explained = Explained {
        since: came.map(when::rfc3339),
        came: came.map(|came| Local::now().show(came)),
        guest: name,
        manager: words::manager(look.ledger.manager(id)),
        group: look.ledger.group_of(id).map(|it| look.group_name(it)),
        addresses: Learned::default().addresses(look, id),
        same_name: None,
        wanted: words::wanted(why.wanted),
        phase: words::phase(why.phase),
        board: why.owner.map(board),
        epoch: look.ledger.epoch(id).0,
        failures: why.failures,
        reason,
        summary,
        would_go,
        would_displace,
        boards: judged.collect(),
        no_spare_for: why.no_spare_for.map(board),
        notes: Vec::new(),
        cards: Vec::new(),
        replicas: Replicas::of(look, id),
        protection: Standing::of(look, id),
    };
    explained.notes = notes(&explained, look, id, why.owner);
    let unreached = why.owner.and_then(|owner| links::out_of_reach(look, owner));
    explained.notes.extend(unreached);
    let moves = look.ledger.guest(id).map(|guest| move_notes(look, guest));
    explained.notes.extend(moves.into_iter().flatten());
    if look.is_asleep(id) {
        explained.notes.push(format!(
            "it has put itself to sleep: who speaks with it wakes it, and so does `hearth guest wake {}`",
            explained.guest
        ));
    }
    Some(explained)
}

/// When a guest came to its board, milliseconds since 1970, as far as the cluster state remembers.
fn came(look: &Look, id: GuestId, owner: BoardId) -> Option<u64> {
    let events = look.ledger.events.iter();
    let came = events.filter(|event| {
        let came = matches!(
            event.what,
            EventKind::Owned | EventKind::Handed | EventKind::Continued
        );
        came && (event.guest, event.board) == (Some(id), Some(owner))
    });
    happened_at(look, came.last()?.index)
}

/// What there is to know of its moves.
fn move_notes(look: &Look, guest: &Guest) -> Vec<String> {
    let mut notes = Vec::new();
    let name = &guest.spec.name;
    if let Some(order) = &guest.moving {
        notes.push(format!(
            "it moves to {} while it runs: {} (`hearth migrate {name} --cancel` calls that off)",
            look.board_name(order.to),
            words::migration_reason(order.reason)
        ));
    }
    if let Some(why) = stage::given_up(guest) {
        let which = match guest.stays {
            1 => "its last move was given up".to_string(),
            times => format!("its last {times} moves were given up, the newest one"),
        };
        notes.push(format!("{which}: {}", words::stay(why)));
    }
    notes
}

/// What else there is to know.
fn notes(explained: &Explained, look: &Look, id: GuestId, owner: Option<BoardId>) -> Vec<String> {
    let mut notes = Vec::from_iter(lost_images::trouble(&look.ledger, id));
    let name = &explained.guest;
    if let Some(holder) = placement::pinned_by_volume(&look.ledger, id) {
        notes.push(format!(
            "a local volume of {name} is on {}: it runs there or nowhere, and does not fail over",
            look.board_name(holder)
        ));
    }
    notes.extend(replicas::waits(look, id));
    if explained.failures > 0 {
        notes.push(format!(
            "it failed {} times of late; it is tried again after a pause that grows with each failure, up to 20 s",
            explained.failures
        ));
    }
    let waits_for_volumes = look.leader.is_some() && replicas::before_placement(look, id).is_some();
    if explained.wanted == "running" && owner.is_none() && !waits_for_volumes {
        notes.push(match (&explained.would_go, &explained.would_displace) {
            _ if look.leader.is_none() => {
                "there is no leader, and only a leader places guests: `hearth status`".into()
            }
            (Some(to), None) => format!("it is about to go to {to}"),
            (Some(to), Some(other)) => format!("it waits for {other} to leave {to}"),
            (None, _) => "no board can run it: each one's reason is below".into(),
        });
    }
    if owner.is_some() && look.leader.is_none() {
        notes.push("there is no leader: this is how it was when there was one".into());
    }
    notes.extend(super::troubles::blocked_return(look));
    if let (Some(owner), true) = (owner, explained.phase == "running") {
        let elsewhere = placement::fits_elsewhere(&look.ledger, id, owner);
        let name = look.board_name(owner);
        let votes = look.ledger.seats.storage_id(owner).is_some();
        notes.push(if votes && !quorum(look).survives_one_more_loss {
            format!("if {name} is lost, too few voters are left to have it go on elsewhere: `hearth status`")
        } else if let Some(outlook) = explained.protection.outlook() {
            format!("if {name} is lost, {outlook}")
        } else if elsewhere && !look.ledger.is_copied(id, owner) {
            format!(
                "if {name} is lost, it cannot be started elsewhere yet: an image of it is there only, and another board is to fetch a copy"
            )
        } else if elsewhere && has_one_copy(look, id) {
            format!("if {name} is lost, it waits for that board: no other one has all of its data yet")
        } else if elsewhere {
            format!("if {name} is lost, it is started elsewhere")
        } else {
            format!("if {name} is lost, no other board can run it as things are")
        });
        let board = look.ledger.board(owner);
        if look.ledger.disarmed || board.is_some_and(|board| board.disarmed) {
            notes.push(format!(
                "failover from {name} is off: `hearth arm` turns it on"
            ));
        }
    }
    let copies = explained.replicas.as_ref().map(Replicas::to_string);
    notes.extend(replicas::alone(look, id).or(copies));
    notes.extend(owner.and_then(|owner| sharing(look, id, owner)));
    notes.extend(limited(look, id).filter(|_| owner.is_some()));
    if look.ledger.is_to_stay(id) {
        notes.push(format!(
            "it stays on its board when that is short of cores (`stay` in its description): `hearth migrate {name}` moves it"
        ));
    }
    let guest = look.ledger.guest(id);
    if let Some((owner, guest)) = owner.zip(guest)
        && look.ledger.limits(id).is_none()
        && let Some(short) = scale::short(look, owner, (id, guest.into()))
    {
        let cap = guest.share.cap;
        notes.push(format!(
            "{short}: `hearth scale {name} --cpu-cap {cap}` moves it to a board where it has them, if there is one"
        ));
    }
    if let Some(board) = &explained.no_spare_for {
        notes.push(format!(
            "if {board} is lost, no other board can run all of its guests"
        ));
    }
    notes
}

/// Between what a guest's cap follows its need, if it does.
fn limited(look: &Look, id: GuestId) -> Option<String> {
    let limits = look.ledger.limits(id)?;
    let guest = look.ledger.guest(id)?;
    let (least, most, cap) = (limits.least, limits.most, guest.share.cap);
    Some(format!(
        "its cap follows its need from {least} to {most} %, and is {cap} %"
    ))
}

/// That a guest's own vCPUs share the cores of its board, if they do, and what would help.
fn sharing(look: &Look, id: GuestId, owner: BoardId) -> Option<String> {
    let cores = placement::shares_cores(&look.ledger, id, owner)?;
    let name = look.guest_name(id);
    let has_more = |board| placement::shares_cores(&look.ledger, id, board).is_none();
    let mut boards = look.ledger.boards().map(|it| it.0);
    let better = boards.find(|board| {
        let live = placement::verdict_live(&look.ledger, id, *board);
        has_more(*board) && matches!(live, Verdict::Fits { .. })
    });
    let help = match better.map(|board| look.board_name(board)) {
        Some(to) => format!("{to} has enough: `hearth migrate {name} --to {to}`"),
        None => format!(
            "no board that can take it has enough; room on a larger one would help, or fewer `vcpus` for {name}"
        ),
    };
    let on = look.board_name(owner);
    Some(format!(
        "it shares cores, and is slower for it: {on} {}; {help}",
        words::shared(cores)
    ))
}

impl Explained {
    /// Where it is, and the first thing that there is to know beyond.
    pub fn in_short(&self) -> String {
        match self.notes.first() {
            Some(note) => format!("{}; {note}", self.summary),
            None => self.summary.clone(),
        }
    }
}

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} (epoch {})", self.summary, Epoch(self.epoch))?;
        if let Some(came) = &self.came {
            writeln!(f, "  it is there since {came}")?;
        }
        for address in &self.addresses {
            writeln!(f, "  {address}")?;
        }
        for note in &self.notes {
            writeln!(f, "  {note}")?;
        }
        let rows: Vec<_> = self
            .boards
            .iter()
            .map(|judged| row![format!("  {}", judged.board), judged.why])
            .collect();
        table::write(f, &rows)?;
        self.same_name.iter().try_for_each(|it| write!(f, "\n{it}"))
    }
}

/// Whether the guest's volumes are to be in step on several boards, and are on one at most.
fn has_one_copy(look: &Look, id: GuestId) -> bool {
    let is_replicated = look.ledger.replicas(id).is_some();
    is_replicated && look.ledger.in_sync(id).len() <= 1
}

#[cfg(test)]
mod tests;
