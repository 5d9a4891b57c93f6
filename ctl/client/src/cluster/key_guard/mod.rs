//! Keeps the cluster's key inside the server guest (`docs/internals/server-guest.md`).
//!
//! The volume that holds the key has a reserved name, which marks it and its guest. A [`Client`] checks every
//! operation and service message against that mark before sending it, so no plan or route can forget to. This file has
//! the mark and who may do what, and `rules` says what each operation and message does.

mod rules;

use cluster_proto::ids::{BoardId, Era, GuestId, GuestSet, Index};
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Definition, Digest, Draft, Operation};
use cluster_proto::wire::message::Role;
use hearth_pack::{FullClusterState, secret};

use crate::{Client, ClusterView, Code, Result, WithCode as _};

const NAME_PREFIX: &str = "hearth-key-";
/// The hexadecimal digits of a `u64`, which follow the prefix.
const NAME_DIGITS: usize = 16;

/// Whom a client acts for. Each includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Authority {
    /// Somebody who may not see what containers print.
    Viewer,
    /// Somebody who may run any guest but the server.
    Operator,
    /// The key's holder, or somebody who is trusted as much.
    #[default]
    Admin,
}

/// What is done with the server guest or one of its volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Reading or changing it where it is, which needs an admin.
    Reach,
    /// Stopping it, even for a while. The server itself could not finish that.
    Stop,
    /// Copying it, or replacing it with a copy, which nobody may.
    Copy,
}

/// Makes a random name for the key's volume.
///
/// # Errors
/// This machine has no random numbers.
pub fn new_key_volume() -> Result<String> {
    let number: u64 = secret::random_number().code(Code::Failed)?;
    Ok(format!("{NAME_PREFIX}{number:0NAME_DIGITS$x}"))
}

/// Whether a name has the form that [`new_key_volume`] makes.
pub fn is_key_volume(name: &str) -> bool {
    name.strip_prefix(NAME_PREFIX)
        .is_some_and(|it| it.len() == NAME_DIGITS && it.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Also true for names that are derived from a key volume's, such as that of the volume with the server's next image.
fn is_reserved(name: &str) -> bool {
    name.get(..NAME_PREFIX.len() + NAME_DIGITS)
        .is_some_and(is_key_volume)
}

/// The name of the key's volume, if this guest has it.
pub fn key_volume(state: &FullClusterState, guest: GuestId) -> Option<&str> {
    // An ephemeral disk's name is derived from names that any operator can choose.
    let stored = state.definitions_of(guest).flat_map(Definition::stored);
    stored
        .map(|it| it.name.as_str())
        .find(|it| is_key_volume(it))
}

/// Whether a guest has the key's volume, or gets it at its next start.
pub fn holds_key(state: &FullClusterState, guest: GuestId) -> bool {
    key_volume(state, guest).is_some()
}

/// The server guest, whatever it is called now.
pub fn server_guest(state: &FullClusterState) -> Option<GuestId> {
    state
        .guests()
        .map(|it| it.0)
        .find(|it| holds_key(state, *it))
}

/// What belongs to the server guest in one cluster state.
#[derive(Clone, Default)]
struct Marks {
    server: Option<GuestId>,
    /// The guests that have the key's volume.
    guests: GuestSet,
    volumes: Vec<String>,
    templates: Vec<String>,
    /// The kept configuration, which has the server's other secrets.
    configuration: Option<Digest>,
}

impl Marks {
    fn of(state: &FullClusterState) -> Self {
        let guests = state.guests().map(|it| it.0);
        let guests: GuestSet = guests.filter(|it| holds_key(state, *it)).collect();
        let volumes = || {
            let all = guests.iter().flat_map(|it| state.definitions_of(it));
            all.flat_map(Definition::stored)
        };
        Self {
            server: server_guest(state),
            guests,
            volumes: volumes().map(|it| it.name.to_string()).collect(),
            templates: volumes()
                .filter_map(|it| Some(it.options.template.as_ref()?.to_string()))
                .collect(),
            configuration: state.configuration().copied(),
        }
    }

    fn has_volume(&self, name: &str) -> bool {
        self.volumes.iter().any(|it| it == name)
    }
}

/// A client's rights, and the marks of the last cluster state that it has read.
#[derive(Clone, Default)]
pub(crate) struct KeyGuard {
    authority: Authority,
    /// Set during [`Client::with_key_volume`].
    is_unlocked: bool,
    marks: Marks,
    /// The board that the marks were read from, and the log position up to which they hold; `None` until then.
    source: Option<(BoardId, Era, Index)>,
}

impl KeyGuard {
    pub fn observe(&mut self, board: BoardId, era: Era, state: &FullClusterState) {
        (self.source, self.marks) = (Some((board, era, state.index)), Marks::of(state));
    }

    /// Counts the log entry of an operation that the cluster has accepted from this client. Only an admin can give
    /// anything to the server guest, so the marks hold for as long as the log has nobody else's entries.
    pub fn count_own_entry(&mut self, operation: &Operation) {
        if let Some((.., index)) = &mut self.source
            && self.authority < Authority::Admin
            && !matches!(
                operation,
                Operation::KeepConfiguration { .. } | Operation::ReplaceConfiguration { .. }
            )
        {
            *index = index.next();
        }
    }

    /// The same rights for another client, which reads its own marks.
    pub fn inherited(&self) -> Self {
        Self {
            authority: self.authority,
            is_unlocked: self.is_unlocked,
            ..Self::default()
        }
    }
}

impl Client {
    /// Has this client act for somebody with less authority than the key gives. It cannot be raised again, and siblings
    /// inherit it.
    pub fn restrict(&mut self, authority: Authority) {
        self.guard.authority = self.guard.authority.min(authority);
    }

    /// Runs a step that may create, attach or read the key's volume: an installation, or the repair of a copy.
    pub fn with_key_volume<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        let was_unlocked = std::mem::replace(&mut self.guard.is_unlocked, true);
        let result = step(self);
        self.guard.is_unlocked = was_unlocked;
        result
    }

    /// Lets a plan refuse at once what the guard would refuse in the middle of its execution.
    ///
    /// # Errors
    /// `guest` is the server guest: [`Code::Forbidden`] unless the client acts for an admin, and [`Code::Refused`] if
    /// an admin cannot do this either.
    pub fn permit(&self, view: &ClusterView, guest: GuestId, usage: Use) -> Result<()> {
        Policy {
            client: self,
            marks: &Marks::of(&view.state),
        }
        .guest(guest, usage)
    }

    /// Like [`permit`](Self::permit) for a volume, by the last view that this client has taken.
    ///
    /// # Errors
    /// Those of [`permit`](Self::permit).
    pub fn permit_volume(&self, name: &str, usage: Use) -> Result<()> {
        self.policy().volume(name, usage)
    }

    /// The same for a volume that is to be created.
    pub(crate) fn permit_new_volume(&self, name: &str) -> Result<()> {
        self.policy().new_volume(name)
    }

    /// Whether an answer may quote what a guest has printed.
    pub fn may_read_output(&self, view: &ClusterView, guest: GuestId) -> bool {
        self.guard.authority > Authority::Viewer && self.permit(view, guest, Use::Reach).is_ok()
    }

    /// Whether it may contact a registry or open a file that only a settings disk names. Operators can forge those.
    pub(crate) fn may_follow_references(&self) -> bool {
        self.guard.authority == Authority::Admin
    }

    pub(super) fn guard_operation(&mut self, operation: &Operation) -> Result<()> {
        self.refresh_marks()?;
        self.policy().operation(operation)
    }

    pub(super) fn guard_draft(&mut self, draft: &Draft) -> Result<()> {
        self.refresh_marks()?;
        self.policy().draft(draft)
    }

    /// Asks the leader for its commit index, and reads the cluster state only if the marks do not hold up to that.
    /// A task may have run for hours since its last view, and the server may have got its guest's number meanwhile.
    fn refresh_marks(&mut self) -> Result<()> {
        if self.guard.authority == Authority::Admin {
            return Ok(());
        }
        // A board that no longer leads may be cut off, with a state that never changes.
        if let Some((board, era, index)) = self.guard.source
            && let Some(report) = self.peers(board)?
            && report.status.role == Role::Leader
        {
            if (report.status.era, report.status.commit) != (era, index) {
                self.read_state(board)?;
            }
            return Ok(());
        }
        self.view().map(drop)
    }

    pub(super) fn guard_message(&mut self, message: &ServiceMessage<'_>) -> Result<()> {
        if rules::is_harmless(message) {
            return Ok(());
        }
        if self.guard.authority < Authority::Admin && self.guard.source.is_none() {
            self.view()?;
        }
        self.policy().message(message)
    }

    fn policy(&self) -> Policy<'_> {
        Policy {
            client: self,
            marks: &self.guard.marks,
        }
    }
}

/// Decides what one client may do with what is marked.
struct Policy<'a> {
    client: &'a Client,
    marks: &'a Marks,
}

impl Policy<'_> {
    fn require_admin(&self, reason: &str) -> Result<()> {
        match self.client.guard.authority {
            Authority::Admin => Ok(()),
            _ => Err(Code::Forbidden.error(format!("{reason}, so this needs the role admin"))),
        }
    }

    fn guest(&self, guest: GuestId, usage: Use) -> Result<()> {
        if !self.marks.guests.has(guest) {
            return Ok(());
        }
        self.require_admin("the server guest holds the cluster's key")?;
        match usage {
            Use::Stop if self.marks.server == Some(guest) => self.require_outside(),
            Use::Reach | Use::Stop => Ok(()),
            Use::Copy => Err(Code::Refused.error(
                "the server guest holds the cluster's key, so it is never backed up, saved, restored, cloned or \
                 adopted. If it is lost, install it again",
            )),
        }
    }

    fn volume(&self, name: &str, usage: Use) -> Result<()> {
        if !is_reserved(name) && !self.marks.has_volume(name) {
            return Ok(());
        }
        self.require_admin(&format!("volume {name} is reserved for the server guest"))?;
        match usage {
            Use::Stop => self.require_outside(),
            Use::Copy if is_key_volume(name) && !self.client.guard.is_unlocked => Err(Code::Refused.error(format!(
                "volume {name} is reserved for the cluster's key, so it cannot be copied, created, filled or attached"
            ))),
            Use::Reach | Use::Copy => Ok(()),
        }
    }

    /// The server's new definitions and its further replicas get the volumes that it has already.
    fn new_volume(&self, name: &str) -> Result<()> {
        match self.marks.has_volume(name) {
            true => self.volume(name, Use::Reach),
            false => self.volume(name, Use::Copy),
        }
    }

    fn template(&self, name: &str) -> Result<()> {
        match self.marks.templates.iter().any(|it| it == name) {
            true => self.require_admin(&format!("the server guest boots from template {name}")),
            false => Ok(()),
        }
    }

    fn image(&self, digest: &Digest) -> Result<()> {
        match self.marks.configuration.as_ref() == Some(digest) {
            true => self.require_admin("that image is the cluster's configuration"),
            false => Ok(()),
        }
    }

    fn require_outside(&self) -> Result<()> {
        match self.client.is_inside_cluster() {
            true => Err(Code::Refused.error(
                "the server cannot stop, delete, roll back or update its own guest. Use the hearth command on a \
                 machine that has the cluster's key",
            )),
            false => Ok(()),
        }
    }
}
