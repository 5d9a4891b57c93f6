//! `hearth guest restore`: a stopped guest goes on from a file. [`stream`] sends the file, and [`addresses`] gives the
//! guest the Ethernet addresses that it was saved with.

mod addresses;
mod stream;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use cluster_proto::bulk::Refusal;
use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::{BoardId, Epoch, GuestId, MigrationId};
use cluster_proto::state::types::{EventKind, Operation, Origin, Outcome, Phase, Reason, Wanted};
use el2_hyp::volume::table::UNIT_SECTORS;
use hearth_common::interrupt::Interrupt;
use hearth_common::report::{Answer, EXIT_CODES, Failure};
use hearth_pack::{Size, secret, tell};
use lab_clock::Instant;
use serde::Serialize;

use super::agreed::{Question, confirmed};
use super::fitting::{class, fits, has_board, refusal};
use super::orders::{Done, Waited, order, share_cores, wait_until};
use super::reach::Reach;
use super::saved::devices::Disk;
use super::saved::{Contents, inspect};
use super::session::{Look, Session};
use super::volumes::saved::Return;
use super::words::listed;
use super::{apply, why, words};
use stream::Bringing;

/// How long a guest that is to stop first, and one that has come, is waited for.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);

const ABOUT: &str = "\
The guest goes on from what `hearth guest save` wrote: with its memory, processors and devices, what its disks had beyond their images, and what its console had shown; its clock
goes on from that moment, too, and connections that it had then are over. It must be known to the cluster as it was when it was saved (vCPUs, memory, devices, images, volumes), and be
stopped: `hearth guest stop`, or --force. It goes to the board that suits it best, of the class of the one that it was saved on.

It may have another name by now, or be in a new cluster: it then takes the Ethernet addresses that it was saved with, and cluster.lock keeps them.

Its volumes go back to that moment, too, since old memory on newer disks destroys a file system. That is asked first, and what they hold now is kept as other volumes.

All of the file is checked before anything is sent, and again by the board. Until the board has all of it nothing runs; if that comes to nothing, also by Ctrl-C, the guest stays stopped, and its volumes are put back.
A file can be restored any number of times; each time the guest is the same, down to the random numbers that its kernel will draw next.";

const QUESTION: Question = Question {
    asks: "Restore it?",
    nobody: "--yes carries it out",
};

/// Have a stopped guest go on from a file.
#[derive(clap::Args)]
#[command(after_long_help = format!("{ABOUT}\n\n{EXIT_CODES}"))]
pub struct Arguments {
    /// The guest.
    guest: String,
    /// The file that `hearth guest save` wrote.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// Where; otherwise on the board that suits it best.
    #[arg(long, value_name = "BOARD")]
    to: Option<String>,
    /// Stop the guest first if it runs: what it has in memory is lost.
    #[arg(long)]
    force: bool,
    /// Do not ask before its volumes are rolled back. The plan is printed all the same.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    reach: Reach,
}

/// What became of it.
#[derive(Debug, Serialize)]
struct Told {
    /// In words.
    done: String,
    guest: String,
    board: String,
    epoch: u64,
    bytes: u64,
    /// The volumes that hold what its own did before.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kept: Vec<String>,
    seconds: f64,
}

impl fmt::Display for Told {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

/// Why a guest does not go on.
enum Fails {
    /// Ctrl-C.
    CalledOff,
    /// The board does not take it.
    Refused(Refusal),
    /// The board does not answer.
    Silent,
    /// It left the board before it ran.
    Left(Reason),
    /// It does not run yet, after all that time.
    Late,
    /// Nobody can be asked, or the file cannot be read any more.
    Trouble(Failure),
}

impl From<Failure> for Fails {
    fn from(failure: Failure) -> Self {
        Self::Trouble(failure)
    }
}

/// Has a saved guest go on in the cluster.
///
/// # Errors
/// The file is none, it is refused, nobody answers, or Ctrl-C.
pub fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let contents = inspect(&arguments.from)?;
    let reach = &arguments.reach;
    reach.order(|session| restore(session, arguments, &contents))
}

fn restore(
    session: &mut Session,
    arguments: &Arguments,
    contents: &Contents,
) -> Result<Answer, Failure> {
    let (guest, path) = (&arguments.guest, &arguments.from);
    let to = arguments.to.as_deref();
    let to = to.map(|name| session.board(name)).transpose()?;
    let look = session.look()?;
    let id = look.guest_called(guest)?;
    let disks = fits(session, &look, id, (contents, path))?;
    let saved_addresses = &contents.devices.addresses;
    let mut changes = addresses::plan(&look, id, saved_addresses)?;
    let takes_addresses = !changes.is_empty();
    let (stored, class) = ((id, &contents.volumes[..]), class(&contents.header));
    let planned = Return::plan(session, &look, stored, (&class, to))?;
    has_board(&look, id, (class, to))?;
    changes.extend(planned.iter().flat_map(|it| it.changes(&look)));
    // One that may not be stopped is refused below.
    let is_asked = !changes.is_empty() && (arguments.force || is_stopped(&look, id));
    if look.is_owned(id) {
        changes.insert(
            0,
            format!("guest {guest} is stopped, and what it has in memory is lost"),
        );
    }
    if is_asked && !confirmed(&changes, QUESTION, arguments.yes)? {
        return Ok(Done::new("nothing was changed").into());
    }
    let interrupt = Interrupt::catch()?;
    be_stopped(session, id, arguments, &interrupt)?;
    let begun = Instant::now();
    // Until it had stopped its copies could fall out of step.
    let (look, to) = (session.look()?, planned.map(|it| it.board).or(to));
    let volumes = Return::plan(session, &look, stored, (&class, to))?;
    if let Some(volumes) = &volumes {
        volumes.carry_out(session, &look, path)?;
    }
    let kept = volumes.as_ref().map(Return::kept).unwrap_or_default();
    if !kept.is_empty() {
        // Now, in case this program is killed before it has finished.
        let kept = listed(&kept, "and");
        tell([format!(
            "the volumes of {guest} are those of the file; what they held before is there as {kept}"
        )]);
    }
    let target = Target {
        id,
        to,
        arguments,
        contents,
        interrupt: &interrupt,
    };
    let started =
        addresses::set(session, id, saved_addresses).and_then(|()| target.start(session, disks));
    let (name, stream) = started.inspect_err(|_| target.undo(session, &look, volumes.as_ref()))?;
    if takes_addresses {
        addresses::pin(&arguments.reach.cluster, &session.look()?, id)?;
    }
    if look.ledger.nic_addresses(id).iter().any(Option::is_some) {
        tell([format!(
            "{guest} has the DHCP lease that it was saved with; if its `address` has changed since, restart it"
        )]);
    }
    let (epoch, seconds) = (Epoch(stream.epoch.0 + 1), begun.elapsed().as_secs_f64());
    Ok(Told {
        done: format!(
            "{guest} goes on on {name} from {}: {} in {seconds:.1} s, epoch {epoch}",
            path.display(),
            Size(contents.bytes)
        ),
        guest: guest.clone(),
        board: name,
        epoch: epoch.0,
        bytes: contents.bytes,
        kept,
        seconds: (seconds * 10.0).round() / 10.0,
    }
    .into())
}

/// A stopped guest, and the file that it is to go on from.
struct Target<'a> {
    id: GuestId,
    to: Option<BoardId>,
    arguments: &'a Arguments,
    contents: &'a Contents,
    interrupt: &'a Interrupt,
}

impl Target<'_> {
    /// Has a board take the file, and waits until the guest runs. Returns the board's name and the stream's.
    fn start(
        &self,
        session: &mut Session,
        mut disks: Vec<Disk>,
    ) -> Result<(String, StreamId), Failure> {
        let (id, guest) = (self.id, &self.arguments.guest);
        loop {
            let (board, stream) = give_owner(session, id, self.contents, self.to)?;
            let name = session.name(board);
            let Err(why) = self.send(session, (board, stream), &disks) else {
                return Ok((name, stream));
            };
            // A disk over an image has the image's exact size only while the guest is as it was packed. After a rename
            // the board builds it from the cluster state, which has whole MiB.
            let tries_again = matches!(why, Fails::Refused(Refusal::Other))
                && disks.iter().any(|it| it.sectors % UNIT_SECTORS != 0);
            let failure = give_up(session, (guest, id), stream, &name, why);
            if !tries_again || wait_stopped(session, id, self.interrupt)? != Waited::Complete {
                return Err(failure);
            }
            for disk in &mut disks {
                disk.sectors = disk.sectors.next_multiple_of(UNIT_SECTORS);
            }
        }
    }

    fn send(
        &self,
        session: &mut Session,
        (board, stream): (BoardId, StreamId),
        disks: &[Disk],
    ) -> Result<(), Fails> {
        let record = (self.arguments.from.as_path(), self.contents.bytes);
        let mut bringing = Bringing::open(session, (board, stream), record, disks)?;
        match bringing.go(&self.arguments.guest, self.interrupt) {
            Ok(()) => until_it_runs(session, self.id, stream, self.interrupt),
            // The stream ends when the guest starts, and its last word may be lost.
            Err(Fails::Silent) if has_started(session, stream) => Ok(()),
            Err(why) => Err(why),
        }
    }

    /// After a failure, gives the guest the volumes and addresses that it had `before`, and says how that went.
    fn undo(&self, session: &mut Session, before: &Look, volumes: Option<&Return>) {
        let (id, guest) = (self.id, &self.arguments.guest);
        let volumes = volumes.filter(|it| !it.kept().is_empty());
        let former = apply::lock::addresses(&before.ledger, id);
        if volumes.is_none() && addresses::has(before, id, &self.contents.devices.addresses) {
            return;
        }
        self.interrupt.forget();
        let undone = wait_stopped(session, id, self.interrupt).and_then(|waited| {
            let look = session.look()?;
            let mut since = look
                .ledger
                .events
                .iter()
                .filter(|it| it.index > before.ledger.index);
            // A guest that has run may have written what is nowhere else.
            if waited != Waited::Complete
                || since.any(|it| (it.what, it.guest) == (EventKind::Ran, Some(id)))
            {
                return Err(Failure::Trouble("it may have run since".into()));
            }
            volumes.iter().try_for_each(|it| it.undo(session, &look))?;
            addresses::set(session, id, &former)
        });
        tell([match undone {
            Err(Failure::Trouble(why)) => {
                format!("{guest} keeps the volumes and addresses of the file: {why}")
            }
            _ => format!("{guest} has the volumes and addresses that it had before the restore"),
        }]);
    }
}

fn wait_stopped(
    session: &mut Session,
    id: GuestId,
    interrupt: &Interrupt,
) -> Result<Waited, Failure> {
    wait_until(session, interrupt, Some(RUN_TIMEOUT), &mut |look| {
        let waits = why::explain(look, id).filter(|_| !is_stopped(look, id));
        waits.map(|why| why.in_short()).into_iter().collect()
    })
}

fn is_stopped(look: &Look, id: GuestId) -> bool {
    let guest = look.ledger.guest(id);
    guest.is_some_and(|it| (it.wanted, it.phase) == (Wanted::Stopped, Phase::Unowned))
}

/// Sees to it that the guest is stopped, if it may.
fn be_stopped(
    session: &mut Session,
    id: GuestId,
    arguments: &Arguments,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let name = &arguments.guest;
    let look = session.look()?;
    if is_stopped(&look, id) {
        return Ok(());
    }
    if !arguments.force {
        let guest = look.ledger.guest(id);
        let is = guest.map_or("not there", |guest| match guest.phase {
            Phase::Unowned => "to run",
            phase => words::phase(phase),
        });
        return Err(Failure::Trouble(format!(
            "{name} is {is}, and only a stopped guest is restored: `hearth guest stop {name} --wait` stops it, or --force; what it has in memory is lost then"
        )));
    }
    let wanted = Wanted::Stopped;
    order(session, Operation::Want { guest: id, wanted })?;
    match wait_stopped(session, id, interrupt)? {
        Waited::Complete => Ok(()),
        Waited::Interrupted(_) => Err(called_off(name)),
        Waited::TooLong(_) => Err(Failure::Trouble(format!(
            "{name} is to stop, and has not yet: `hearth why {name}`; restore it then"
        ))),
    }
}

/// Has the cluster name the guest's owner, who waits for the file: where it is, and the stream's name.
fn give_owner(
    session: &mut Session,
    guest: GuestId,
    contents: &Contents,
    to: Option<BoardId>,
) -> Result<(BoardId, StreamId), Failure> {
    let random = secret::random_number().map_err(Failure::Trouble)?;
    let id = MigrationId::of_file(random);
    let class = class(&contents.header);
    let look = session.look()?;
    share_cores(session, &look, guest, (to, Some(&class)))?;
    let outcome = session.order(Operation::Restore {
        guest,
        id,
        class,
        to,
    })?;
    if let Outcome::Refused { why } = outcome {
        let look = session.look()?;
        return Err(Failure::Trouble(refusal(&look, guest, (class, to), why)));
    }
    let begun = Instant::now();
    loop {
        let look = session.look()?;
        // Whoever answered may not know of it yet.
        if let Some(known) = look.ledger.guest(guest)
            && known.origin == (Origin::Restored { id })
        {
            let epoch = Epoch(look.ledger.epoch(guest).0 - 1);
            return Ok((known.owner, StreamId { guest, epoch, id }));
        }
        if begun.elapsed() > RUN_TIMEOUT {
            return Err(Failure::Trouble(
                "the guest was given to a board and left it again: `hearth events` tells".into(),
            ));
        }
    }
}

/// Whether the guest is in the epoch for which this stream brings it.
fn is_in_epoch(look: &Look, stream: StreamId) -> bool {
    look.ledger.epoch(stream.guest).0 == stream.epoch.0 + 1
}

/// Whether the cluster state says that what this stream has brought runs.
fn has_started(session: &mut Session, stream: StreamId) -> bool {
    session.look().is_ok_and(|look| {
        let guest = look.ledger.guest(stream.guest);
        is_in_epoch(&look, stream) && guest.is_some_and(|guest| guest.phase == Phase::Running)
    })
}

/// Waits until the cluster state says that the guest runs.
fn until_it_runs(
    session: &mut Session,
    id: GuestId,
    stream: StreamId,
    interrupt: &Interrupt,
) -> Result<(), Fails> {
    let begun = Instant::now();
    loop {
        if let Ok(look) = session.look() {
            let epoch = look.ledger.epoch(id);
            let guest = look.ledger.guest(id);
            let guest = guest.filter(|_| is_in_epoch(&look, stream));
            match guest.map(|guest| (guest.phase, guest.reason)) {
                Some((Phase::Running, _)) => return Ok(()),
                Some((Phase::Starting, _)) => {}
                Some((_, reason)) => return Err(Fails::Left(reason)),
                // Whoever answered may not know of it yet.
                None if epoch <= stream.epoch => {}
                None => return Err(Fails::Left(Reason::None)),
            }
        }
        if begun.elapsed() > RUN_TIMEOUT {
            return Err(Fails::Late);
        }
        if interrupt.wait(Duration::from_millis(50)) {
            return Err(Fails::CalledOff);
        }
    }
}

fn called_off(guest: &str) -> Failure {
    let done = format!("called off: {guest} is stopped");
    let complete = Some(false);
    let done = Done {
        complete,
        ..Done::new(done)
    };
    Failure::Found(done.into())
}

/// A guest does not go on: what waits for it is told to stop, unless it has by itself. What is told.
fn give_up(
    session: &mut Session,
    (name, guest): (&str, GuestId),
    stream: StreamId,
    board: &str,
    why: Fails,
) -> Failure {
    let mut is_stopped = false;
    if let Ok(look) = session.look() {
        let known = look.ledger.guest(guest);
        let phase = known.map_or(Phase::Unowned, |known| known.phase);
        let wanted = Wanted::Stopped;
        is_stopped = match (is_in_epoch(&look, stream), phase) {
            (true, Phase::Starting | Phase::Running) => {
                order(session, Operation::Want { guest, wanted }).is_ok()
            }
            (true, Phase::Unowned | Phase::Leaving) => true,
            (false, _) => false,
        };
    }
    let stands = match is_stopped {
        true => format!("{name} is stopped"),
        false => format!("`hearth why {name}` says how it stands"),
    };
    Failure::Trouble(match why {
        Fails::CalledOff if is_stopped => return called_off(name),
        Fails::CalledOff => format!("called off; {stands}"),
        Fails::Refused(why) => format!("{board} does not take {name}: {why}; {stands}"),
        Fails::Silent => format!("{board} does not answer any more; {stands}"),
        Fails::Left(why) => format!(
            "{name} does not go on on {board}: {}; {stands}",
            words::reason(why)
        ),
        Fails::Late => format!("{name} does not run on {board} yet; {stands}"),
        Fails::Trouble(Failure::Trouble(trouble)) => format!("{trouble}; {stands}"),
        Fails::Trouble(other) => return other,
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{Class, Observation};

    use super::super::scene::{Scene, WEB};
    use super::*;

    #[test]
    fn a_guest_that_is_restored_is_told_of_as_that() {
        let mut scene = Scene::new();
        let wanted = Wanted::Stopped;
        scene.order(Operation::Want { guest: WEB, wanted });
        let reason = Reason::Operator;
        scene.observe(WEB, Observation::Gone { reason });
        scene.order(Operation::Restore {
            guest: WEB,
            id: MigrationId::of_file(7),
            class: Class::NONE,
            to: None,
        });
        let explained = why::explain(&scene.0, WEB).expect("a guest");
        assert_eq!(
            explained.in_short().split(';').next(),
            Some("web is starting on gamma: an operator had it go on from a file")
        );
        assert_eq!(
            scene.0.board_name(scene.0.ledger.guest(WEB).unwrap().owner),
            "gamma"
        );
    }
}
