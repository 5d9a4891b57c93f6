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
use hearth_pack::{Size, print_notes, secret};
use lab_clock::Instant;
use serde::Serialize;

use super::agreed::{Prompt, confirmed};
use super::fitting::{check_matches, check_placeable, class, refusal};
use super::orders::{Done, Waited, share_cores, submit, wait_until};
use super::reach::Target;
use super::saved::devices::Disk;
use super::saved::{Contents, inspect};
use super::session::{ClusterView, Session};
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

const QUESTION: Prompt = Prompt {
    question: "Restore it?",
    unattended: "--yes carries it out",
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
    reach: Target,
}

/// What became of it.
#[derive(Debug, Serialize)]
struct Restored {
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

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.done)
    }
}

/// Why a guest does not go on.
enum StartError {
    /// Ctrl-C.
    Cancelled,
    /// The board does not take it.
    Refused(Refusal),
    /// The board does not answer.
    Unresponsive,
    /// It left the board before it ran.
    Left(Reason),
    /// It does not run yet, after all that time.
    TimedOut,
    /// Nobody can be asked, or the file cannot be read any more.
    Trouble(Failure),
}

impl From<Failure> for StartError {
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
    let target = &arguments.reach;
    target.order(|client| restore(client, arguments, &contents))
}

fn restore(
    client: &mut Session,
    arguments: &Arguments,
    contents: &Contents,
) -> Result<Answer, Failure> {
    let (guest, path) = (&arguments.guest, &arguments.from);
    let to = arguments.to.as_deref();
    let to = to.map(|name| client.board(name)).transpose()?;
    let view = client.view()?;
    let id = view.guest_named(guest)?;
    let disks = check_matches(client, &view, id, (contents, path))?;
    let saved_addresses = &contents.devices.addresses;
    let mut changes = addresses::plan(&view, id, saved_addresses)?;
    let takes_addresses = !changes.is_empty();
    let (stored, class) = ((id, &contents.volumes[..]), class(&contents.header));
    let planned = Return::plan(client, &view, stored, (&class, to))?;
    check_placeable(&view, id, (class, to))?;
    changes.extend(planned.iter().flat_map(|it| it.changes(&view)));
    // One that may not be stopped is refused below.
    let is_asked = !changes.is_empty() && (arguments.force || is_stopped(&view, id));
    if view.is_owned(id) {
        changes.insert(
            0,
            format!("guest {guest} is stopped, and what it has in memory is lost"),
        );
    }
    if is_asked && !confirmed(&changes, QUESTION, arguments.yes)? {
        return Ok(Done::new("nothing was changed").into());
    }
    let interrupt = Interrupt::catch()?;
    be_stopped(client, id, arguments, &interrupt)?;
    let begun = Instant::now();
    // Until it had stopped its copies could fall out of step.
    let (view, to) = (client.view()?, planned.map(|it| it.board).or(to));
    let volumes = Return::plan(client, &view, stored, (&class, to))?;
    if let Some(volumes) = &volumes {
        volumes.carry_out(client, &view, path)?;
    }
    let kept = volumes.as_ref().map(Return::kept).unwrap_or_default();
    if !kept.is_empty() {
        // Now, in case this program is killed before it has finished.
        let kept = listed(&kept, "and");
        print_notes([format!(
            "the volumes of {guest} are those of the file; what they held before is there as {kept}"
        )]);
    }
    let target = RestoreTarget {
        id,
        to,
        arguments,
        contents,
        interrupt: &interrupt,
    };
    let started =
        addresses::set(client, id, saved_addresses).and_then(|()| target.start(client, disks));
    let (name, stream) = started.inspect_err(|_| target.undo(client, &view, volumes.as_ref()))?;
    if takes_addresses {
        addresses::pin(&arguments.reach.cluster, &client.view()?, id)?;
    }
    if view.state.nic_addresses(id).iter().any(Option::is_some) {
        print_notes([format!(
            "{guest} has the DHCP lease that it was saved with; if its `address` has changed since, restart it"
        )]);
    }
    let (epoch, seconds) = (Epoch(stream.epoch.0 + 1), begun.elapsed().as_secs_f64());
    Ok(Restored {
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
struct RestoreTarget<'a> {
    id: GuestId,
    to: Option<BoardId>,
    arguments: &'a Arguments,
    contents: &'a Contents,
    interrupt: &'a Interrupt,
}

impl RestoreTarget<'_> {
    /// Has a board take the file, and waits until the guest runs. Returns the board's name and the stream's.
    fn start(
        &self,
        client: &mut Session,
        mut disks: Vec<Disk>,
    ) -> Result<(String, StreamId), Failure> {
        let (id, guest) = (self.id, &self.arguments.guest);
        loop {
            let (board, stream) = assign_owner(client, id, self.contents, self.to)?;
            let name = client.board_name(board);
            let Err(why) = self.send(client, (board, stream), &disks) else {
                return Ok((name, stream));
            };
            // A disk over an image has the image's exact size only while the guest is as it was packed. After a rename
            // the board builds it from the cluster state, which has whole MiB.
            let tries_again = matches!(why, StartError::Refused(Refusal::Other))
                && disks.iter().any(|it| it.sectors % UNIT_SECTORS != 0);
            let failure = give_up(client, (guest, id), stream, &name, why);
            if !tries_again || wait_stopped(client, id, self.interrupt)? != Waited::Complete {
                return Err(failure);
            }
            for disk in &mut disks {
                disk.sectors = disk.sectors.next_multiple_of(UNIT_SECTORS);
            }
        }
    }

    fn send(
        &self,
        client: &mut Session,
        (board, stream): (BoardId, StreamId),
        disks: &[Disk],
    ) -> Result<(), StartError> {
        let record = (self.arguments.from.as_path(), self.contents.bytes);
        let mut bringing = Bringing::open(client, (board, stream), record, disks)?;
        match bringing.go(&self.arguments.guest, self.interrupt) {
            Ok(()) => wait_running(client, self.id, stream, self.interrupt),
            // The stream ends when the guest starts, and its last word may be lost.
            Err(StartError::Unresponsive) if has_started(client, stream) => Ok(()),
            Err(why) => Err(why),
        }
    }

    /// After a failure, gives the guest the volumes and addresses that it had `before`, and says how that went.
    fn undo(&self, client: &mut Session, before: &ClusterView, volumes: Option<&Return>) {
        let (id, guest) = (self.id, &self.arguments.guest);
        let volumes = volumes.filter(|it| !it.kept().is_empty());
        let former = apply::lock::addresses(&before.state, id);
        if volumes.is_none() && addresses::has(before, id, &self.contents.devices.addresses) {
            return;
        }
        self.interrupt.forget();
        let undone = wait_stopped(client, id, self.interrupt).and_then(|waited| {
            let view = client.view()?;
            let mut since = view
                .state
                .events
                .iter()
                .filter(|it| it.index > before.state.index);
            // A guest that has run may have written what is nowhere else.
            if waited != Waited::Complete
                || since.any(|it| (it.what, it.guest) == (EventKind::Ran, Some(id)))
            {
                return Err(Failure::Trouble("it may have run since".into()));
            }
            volumes.iter().try_for_each(|it| it.undo(client, &view))?;
            addresses::set(client, id, &former)
        });
        print_notes([match undone {
            Err(Failure::Trouble(why)) => {
                format!("{guest} keeps the volumes and addresses of the file: {why}")
            }
            _ => format!("{guest} has the volumes and addresses that it had before the restore"),
        }]);
    }
}

fn wait_stopped(
    client: &mut Session,
    id: GuestId,
    interrupt: &Interrupt,
) -> Result<Waited, Failure> {
    wait_until(client, interrupt, Some(RUN_TIMEOUT), &mut |view| {
        let waits = why::explain(view, id).filter(|_| !is_stopped(view, id));
        waits.map(|why| why.in_short()).into_iter().collect()
    })
}

fn is_stopped(view: &ClusterView, id: GuestId) -> bool {
    let guest = view.state.guest(id);
    guest.is_some_and(|it| (it.wanted, it.phase) == (Wanted::Stopped, Phase::Unowned))
}

/// Sees to it that the guest is stopped, if it may.
fn be_stopped(
    client: &mut Session,
    id: GuestId,
    arguments: &Arguments,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    let name = &arguments.guest;
    let view = client.view()?;
    if is_stopped(&view, id) {
        return Ok(());
    }
    if !arguments.force {
        let guest = view.state.guest(id);
        let is = guest.map_or("not there", |guest| match guest.phase {
            Phase::Unowned => "to run",
            phase => words::phase(phase),
        });
        return Err(Failure::Trouble(format!(
            "{name} is {is}, and only a stopped guest is restored: `hearth guest stop {name} --wait` stops it, or --force; what it has in memory is lost then"
        )));
    }
    let wanted = Wanted::Stopped;
    submit(client, Operation::Want { guest: id, wanted })?;
    match wait_stopped(client, id, interrupt)? {
        Waited::Complete => Ok(()),
        Waited::Cancelled(_) => Err(called_off(name)),
        Waited::TimedOut(_) => Err(Failure::Trouble(format!(
            "{name} is to stop, and has not yet: `hearth why {name}`; restore it then"
        ))),
    }
}

/// Has the cluster name the guest's owner, who waits for the file: where it is, and the stream's name.
fn assign_owner(
    client: &mut Session,
    guest: GuestId,
    contents: &Contents,
    to: Option<BoardId>,
) -> Result<(BoardId, StreamId), Failure> {
    let random = secret::random_number().map_err(Failure::Trouble)?;
    let id = MigrationId::of_file(random);
    let class = class(&contents.header);
    let view = client.view()?;
    share_cores(client, &view, guest, (to, Some(&class)))?;
    let outcome = client.propose(Operation::Restore {
        guest,
        id,
        class,
        to,
    })?;
    if let Outcome::Refused { why } = outcome {
        let view = client.view()?;
        return Err(Failure::Trouble(refusal(&view, guest, (class, to), why)));
    }
    let started = Instant::now();
    loop {
        let view = client.view()?;
        // Whoever answered may not know of it yet.
        if let Some(known) = view.state.guest(guest)
            && known.origin == (Origin::Restored { id })
        {
            let epoch = Epoch(view.state.epoch(guest).0 - 1);
            return Ok((known.owner, StreamId { guest, epoch, id }));
        }
        if started.elapsed() > RUN_TIMEOUT {
            return Err(Failure::Trouble(
                "the guest was given to a board and left it again: `hearth events` tells".into(),
            ));
        }
    }
}

/// Whether the guest is in the epoch for which this stream brings it.
fn is_in_epoch(view: &ClusterView, stream: StreamId) -> bool {
    view.state.epoch(stream.guest).0 == stream.epoch.0 + 1
}

/// Whether the cluster state says that what this stream has brought runs.
fn has_started(client: &mut Session, stream: StreamId) -> bool {
    client.view().is_ok_and(|view| {
        let guest = view.state.guest(stream.guest);
        is_in_epoch(&view, stream) && guest.is_some_and(|guest| guest.phase == Phase::Running)
    })
}

/// Waits until the cluster state says that the guest runs.
fn wait_running(
    client: &mut Session,
    id: GuestId,
    stream: StreamId,
    interrupt: &Interrupt,
) -> Result<(), StartError> {
    let started = Instant::now();
    loop {
        if let Ok(view) = client.view() {
            let epoch = view.state.epoch(id);
            let guest = view.state.guest(id);
            let guest = guest.filter(|_| is_in_epoch(&view, stream));
            match guest.map(|guest| (guest.phase, guest.reason)) {
                Some((Phase::Running, _)) => return Ok(()),
                Some((Phase::Starting, _)) => {}
                Some((_, reason)) => return Err(StartError::Left(reason)),
                // Whoever answered may not know of it yet.
                None if epoch <= stream.epoch => {}
                None => return Err(StartError::Left(Reason::None)),
            }
        }
        if started.elapsed() > RUN_TIMEOUT {
            return Err(StartError::TimedOut);
        }
        if interrupt.wait(Duration::from_millis(50)) {
            return Err(StartError::Cancelled);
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
    client: &mut Session,
    (name, guest): (&str, GuestId),
    stream: StreamId,
    board: &str,
    why: StartError,
) -> Failure {
    let mut is_stopped = false;
    if let Ok(view) = client.view() {
        let known = view.state.guest(guest);
        let phase = known.map_or(Phase::Unowned, |known| known.phase);
        let wanted = Wanted::Stopped;
        is_stopped = match (is_in_epoch(&view, stream), phase) {
            (true, Phase::Starting | Phase::Running) => {
                submit(client, Operation::Want { guest, wanted }).is_ok()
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
        StartError::Cancelled if is_stopped => return called_off(name),
        StartError::Cancelled => format!("called off; {stands}"),
        StartError::Refused(why) => format!("{board} does not take {name}: {why}; {stands}"),
        StartError::Unresponsive => format!("{board} does not answer any more; {stands}"),
        StartError::Left(why) => format!(
            "{name} does not go on on {board}: {}; {stands}",
            words::reason(why)
        ),
        StartError::TimedOut => format!("{name} does not run on {board} yet; {stands}"),
        StartError::Trouble(Failure::Trouble(trouble)) => format!("{trouble}; {stands}"),
        StartError::Trouble(other) => return other,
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
        scene.submit(Operation::Want { guest: WEB, wanted });
        let reason = Reason::Operator;
        scene.observe(WEB, Observation::Gone { reason });
        scene.submit(Operation::Restore {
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
            scene.0.board_name(scene.0.state.guest(WEB).unwrap().owner),
            "gamma"
        );
    }
}
