//! Service messages: the requests and answers that boards and tools exchange outside the consensus protocol.
//!
//! They decide nothing about the cluster. They travel in the protocol's frames ([`crate::node::Effect::Parcel`]), so
//! their sender is authenticated. They may get lost, and the requester then asks again.
//!
//! - Images: a board [`fetch`]es one by pieces, or as an [`image_stream`]. A tool offers an image, and is then asked
//!   for it like a board.
//! - Consoles and a board's [`log`] are read from a byte position on, so a lost answer loses nothing. Console [`input`]
//!   is acknowledged.
//! - Saves: only the request and a refusal are service messages. The guest travels in a [bulk stream](crate::bulk).
//! - Guests: migration [`progress`], [`checkpoints`], counters of [`nics`], [`silent`] guests, full [`overlays`],
//!   [`guest_health`] and the [`balancing`] of services. Requests to a [`guest_agent`] are relayed by its board.
//! - Disks: a pool's [`datasets`] and [`jobs`], its [`damage`], and [`resyncs`]. Imports and exports
//!   travel in a [`volume_stream`].
//! - Boards: [`load`], [`health`], [`alerts`], the [`time`] of day, and upgrades of the [`sd_card`] under a [`seal`].
//!   Their self-test is among the [`diagnostics`], and their attached disks are [`media`].

pub mod alerts;
pub mod balancing;
pub mod checkpoints;
pub mod damage;
pub mod datasets;
pub mod diagnostics;
pub mod disk_activity;
pub mod fetch;
pub mod guest_agent;
pub mod guest_health;
pub mod health;
pub mod image_stream;
pub mod input;
pub mod jobs;
pub mod load;
pub mod log;
pub mod media;
pub mod nics;
pub mod overlays;
pub mod progress;
pub mod resyncs;
pub mod sd_card;
pub mod seal;
pub mod silent;
#[cfg(test)]
mod tests;
pub mod time;
pub mod volume_stream;

use crate::encryption::is_sealed;
use crate::ids::{Epoch, GuestId, GuestSet, Incarnation, MigrationId, ServiceId};
use crate::limits::{MAX_FRAME, PATH_FRAME};
use crate::package::PackageOutline;
use crate::replication::comparison::Comparison;
use crate::state::types::Digest;
use crate::wire::codec::{choice, tagged};
use crate::wire::frame::{HEADER, MAX_BODY, is_service_message};
use health::BoardHealth;
use progress::Progress;
use sd_card::{CardState, CardStep};
use seal::Seal;
use time::TimeOfDay;

/// Bytes of an image in one piece; the last of an image may be shorter.
pub const PIECE: usize = 1_280;
/// Pieces that are asked for at once: few enough that a heartbeat that they overtake is still inside of a session's
/// window of sequence numbers.
pub const WINDOW: u32 = 16;
/// The longest image, bytes.
pub const IMAGE_MAX: u32 = 1 << 30;
/// Why a board could not start a guest, as its console says it; what is longer is cut.
pub type StartError = heapless::String<240>;
/// Bytes of a console in one service message.
pub const CONSOLE_BYTES: usize = 1_024;
/// How much of its console a board keeps when a container guest has ended.
pub const LAST_OUTPUT_BYTES: usize = 4 * CONSOLE_BYTES;

const _: () = assert!(1 + 32 + 4 + PIECE <= MAX_BODY && 1 + 2 + 8 + CONSOLE_BYTES <= MAX_BODY);
const _: () = assert!(
    1 + 32 + 4 + PIECE + MAX_FRAME - MAX_BODY <= PATH_FRAME && CONSOLE_BYTES < PIECE,
    "pieces and consoles pass a tunnel"
);
const _: () = assert!(WINDOW <= u16::BITS);

choice! {
    /// Why a board does not take an image.
    ImageRefusal {
        /// It has no memory for it.
        NoRoom = 0,
        /// It is empty, or longer than [`IMAGE_MAX`].
        Length = 1,
        /// What it got is not what the digest names.
        Digest = 2,
        /// It is taking another one, from somebody else; again later.
        Busy = 3,
        /// The one who offered it does not answer any more.
        Silent = 4,
    }
}

choice! {
    /// Why a board does not save a guest.
    SaveRefusal {
        /// It does not run there, in that epoch; or it has left.
        NotHere = 0,
        /// It is being moved or saved, or too many others are; again later.
        Busy = 1,
        /// The board has no memory for what it takes.
        NoRoom = 2,
        /// It wrote to its memory faster than that could be sent.
        TooFast = 3,
        /// The tool did not answer, or called it off.
        Silent = 4,
        /// A disk of it is the board's own.
        Pinned = 5,
        /// It is frozen: the board has no lease.
        Frozen = 6,
    }
}

/// The first byte of an [`Ask`](ServiceMessage::Ask).
const ASK: u8 = 0;

/// Whether a frame that has just come looks to ask for pieces of an image.
#[must_use]
pub fn is_image_request(frame: &[u8]) -> bool {
    is_service_message(frame) && !is_sealed(frame) && frame.get(HEADER) == Some(&ASK)
}

tagged! {
    /// A service message's contents.
    ServiceMessage<'a> {
        /// Asks for pieces of an image.
        0 => Ask {
            /// Of which.
            digest: Digest,
            /// The number of the first.
            first: u32,
            /// Which of those from the first on, a bit each.
            wanted: u16,
        },
        /// One piece.
        1 => Piece {
            /// Of which image.
            digest: Digest,
            /// Which.
            number: u32,
            /// Its bytes.
            bytes: &'a [u8] where len <= PIECE,
        },
        /// Answers [`Ask`](Self::Ask): that image is not here, or not whole.
        2 => NotHere {
            /// Which.
            digest: Digest,
        },
        /// From a tool: it has this image to give.
        3 => Offer {
            /// Which.
            digest: Digest,
            /// Its bytes.
            length: u32,
        },
        /// Answers [`Offer`](Self::Offer): so much is here. When that is all of it, the image is here whole and
        /// checked.
        4 => Have {
            /// Which.
            digest: Digest,
            /// Bytes.
            bytes: u32,
        },
        /// Answers [`Offer`](Self::Offer): no.
        5 => Refuse {
            /// Which.
            digest: Digest,
            /// Why.
            why: ImageRefusal,
        },
        /// From a tool: what did the guest's console say from this position on?
        6 => Listen {
            /// Which guest's.
            guest: GuestId,
            /// From where.
            from: u64,
        },
        /// Answers [`Listen`](Self::Listen); no bytes: nothing since.
        7 => Said {
            /// Which guest's.
            guest: GuestId,
            /// The position of the first byte: later than was asked for if what was before is no longer kept.
            from: u64,
            /// What was said.
            bytes: &'a [u8] where len <= CONSOLE_BYTES,
        },
        /// Answers [`Listen`](Self::Listen) and [`Wake`](Self::Wake): the guest does not run on this
        /// board.
        9 => Elsewhere {
            /// Which.
            guest: GuestId,
        },
        /// From a tool: how does the guest's newest move go of which this board is an end?
        12 => Follow {
            /// Which guest's.
            guest: GuestId,
        },
        /// Answers [`Follow`](Self::Follow).
        13 => Goes {
            /// Which guest's.
            guest: GuestId,
            /// How it goes; none if the board knows of no move.
            progress: Option<Progress>,
        },
        /// From a tool: it is to be sent a running guest, by a bulk stream of this name. Repeated, it asks how that
        /// goes.
        10 => Save {
            /// Which.
            guest: GuestId,
            /// In which ownership epoch.
            epoch: Epoch,
            /// The name that the tool chose.
            id: MigrationId,
        },
        /// Answers [`Save`](Self::Save): no, or not any more.
        11 => NotSaved {
            /// Which.
            guest: GuestId,
            /// The name that the tool chose.
            id: MigrationId,
            /// Why.
            why: SaveRefusal,
        },
        /// How late it is, told unasked, or to who [asks](Self::AskTime).
        14 => Time {
            /// As the sender knows it; none if it does not.
            time: Option<TimeOfDay>,
        },
        /// How late is it?
        15 => AskTime {},
        /// From a tool: what has passed a guest's network cards?
        18 => AskCards {
            /// Which guest's.
            guest: GuestId,
        },
        /// Answers [`AskCards`](Self::AskCards).
        19 => Counted {
            /// Which guest's.
            guest: GuestId,
            /// Its [`GuestNicCounters`](nics::GuestNicCounters), encoded; nothing if it does not run on this board.
            cards: &'a [u8],
        },
        /// From a tool: which guests are suspended on this board?
        90 => AskSuspended {},
        /// Answers [`AskSuspended`](Self::AskSuspended).
        91 => Suspended {
            /// The suspended guests on this board.
            guests: GuestSet,
        },
        /// From a tool: a guest is to wake if it sleeps.
        22 => Wake {
            /// Which.
            guest: GuestId,
        },
        /// Answers [`Wake`](Self::Wake), unless the guest is [`Elsewhere`](Self::Elsewhere): it is awake.
        23 => Awake {
            /// Which.
            guest: GuestId,
        },
        /// From a tool: which of the board's guests run without a sign of life?
        24 => AskSilent {},
        /// Answers [`AskSilent`](Self::AskSilent).
        25 => Silent {
            /// [`SilentGuests`](silent::SilentGuests), encoded.
            guests: &'a [u8],
        },
        /// From a tool: how busy is the board?
        26 => AskLoad {},
        /// Answers [`AskLoad`](Self::AskLoad), and is sent to the leader unasked.
        27 => Load {
            /// A [`BoardLoad`](load::BoardLoad), encoded; nothing if the board has not looked yet.
            load: &'a [u8],
        },
        /// From a tool: how busy has the board been over the last minutes?
        28 => AskCourses {},
        /// Answers [`AskCourses`](Self::AskCourses).
        29 => Courses {
            /// [`LoadHistories`](load::LoadHistories), encoded.
            courses: &'a [u8],
        },
        /// From a tool: what was counted?
        30 => AskCounts {
            /// Of which guest; none: of the board.
            guest: Option<GuestId>,
        },
        /// Answers [`AskCounts`](Self::AskCounts).
        31 => Counts {
            /// Of which guest, or of the board.
            guest: Option<GuestId>,
            /// [`Counts`](load::Counts), encoded; nothing if the guest is not here.
            counts: &'a [u8],
        },
        /// From a tool: which image does the board run? One that upgrades boards says so, for as long as it may be
        /// silent.
        32 => AskImage {
            /// The tool's number; 0 for one that only asks.
            tool: u64,
            /// For so many seconds no other tool is to upgrade boards; 0: it has done.
            seconds: u8,
        },
        /// Answers [`AskImage`](Self::AskImage).
        33 => Image {
            /// The beginning of its digest; 0 if there is none.
            id: u64,
            /// The number of the tool that upgrades boards; 0 if none does.
            tool: u64,
        },
        /// From a tool: a board that boots from a card is to take a step of its upgrade.
        34 => Card {
            /// Which.
            step: CardStep,
            /// The image that it is about.
            digest: Digest,
            /// How that is opened.
            seal: Seal,
        },
        /// Answers [`Card`](Self::Card).
        35 => CardIs {
            /// How far it is.
            state: CardState,
        },
        /// From a tool: which disks of the board's guests are full, or nearly so?
        36 => AskFull {},
        /// Answers [`AskFull`](Self::AskFull).
        37 => Full {
            /// [`FullDisks`](overlays::FullDisks), encoded.
            disks: &'a [u8],
        },
        /// From a tool: which copies of its guests' volumes does the board bring up to date?
        42 => AskRenewals {},
        /// Answers [`AskRenewals`](Self::AskRenewals).
        43 => Renewals {
            /// [`Resyncs`](resyncs::Resyncs), encoded.
            renewals: &'a [u8],
        },
        /// From a tool: both copies of a guest's volumes are to be compared. Repeated, it asks how that goes.
        46 => Compare {
            /// Whose.
            guest: GuestId,
            /// A random number. A board begins once for it, however often it comes.
            id: u64,
            /// What differs is to be as on the board that runs the guest.
            mends: bool,
        },
        /// Answers [`Compare`](Self::Compare).
        47 => Compared {
            /// For which number.
            id: u64,
            /// How far it is; none if the guest does not run there, or has no two copies in step.
            state: Option<Comparison>,
        },
        /// From a tool: why could the board not start a guest?
        48 => AskUnstarted {
            /// Which.
            guest: GuestId,
        },
        /// Answers [`AskUnstarted`](Self::AskUnstarted).
        49 => Unstarted {
            /// Which.
            guest: GuestId,
            /// In [words](StartError), for an operator; none if it could when it last tried, or never did.
            why: &'a [u8],
        },
        /// From a tool: how warm is the board?
        50 => AskHealth {},
        /// Answers [`AskHealth`](Self::AskHealth).
        51 => Health {
            /// How it is; none if its firmware does not tell.
            health: Option<BoardHealth>,
        },
        /// From a tool: how are the standbys of the board's guests kept up to date?
        52 => AskCheckpoints {},
        /// Answers [`AskCheckpoints`](Self::AskCheckpoints).
        53 => Checkpoints {
            /// [`BoardCheckpoints`](checkpoints::BoardCheckpoints), encoded.
            guests: &'a [u8],
        },
        /// From a tool: what damage has the board found on its disk?
        54 => AskDamage {
            /// The lowest number of a finding that is wanted.
            from: u32,
        },
        /// Answers [`AskDamage`](Self::AskDamage).
        55 => Damage {
            /// As in the request.
            from: u32,
            /// A [`DamagePage`](damage::DamagePage), encoded.
            page: &'a [u8],
        },
        /// From a tool: [`input`] for a guest's console.
        64 => Input {
            /// Which guest's.
            guest: GuestId,
            /// A random number that the tool chose.
            stream: u64,
            /// The position of the first byte in that stream.
            from: u64,
            /// The bytes; none to ask how far the stream has come.
            bytes: &'a [u8] where len <= CONSOLE_BYTES,
        },
        /// Answers [`Input`](Self::Input).
        65 => InputAck {
            /// As in the request.
            stream: u64,
            /// The position of the first byte that the guest has not taken.
            next: u64,
        },
        /// From a tool: what is in the board's [`log`]?
        66 => AskLog {
            /// From this position on.
            from: u64,
        },
        /// Answers [`AskLog`](Self::AskLog).
        67 => Log {
            /// The boot of the board that positions belong to.
            incarnation: Incarnation,
            /// The position of the first byte.
            from: u64,
            /// The position at which the whole log ends now.
            end: u64,
            /// The text.
            bytes: &'a [u8] where len <= CONSOLE_BYTES,
        },
        /// From a tool: a request for one of the board's [`alerts`].
        68 => AskAlert {
            /// Which, from 0 on.
            index: u8,
        },
        /// Answers [`AskAlert`](Self::AskAlert).
        69 => Alert {
            /// As in the request.
            index: u8,
            /// An [`AlertPage`](alerts::AlertPage), encoded.
            page: &'a [u8],
        },
        /// From a tool: what does the board know of a service?
        70 => AskService {
            /// The service.
            service: ServiceId,
        },
        /// Answers [`AskService`](Self::AskService).
        71 => Service {
            /// As in the request.
            service: ServiceId,
            /// A [`ServiceReport`](balancing::ServiceReport), encoded.
            report: &'a [u8],
        },
        /// From a tool: which addresses has a guest been seen to use?
        72 => AskAddresses {
            /// The guest.
            guest: GuestId,
        },
        /// Answers [`AskAddresses`](Self::AskAddresses).
        73 => Addresses {
            /// As in the request.
            guest: GuestId,
            /// [`LearnedAddresses`](balancing::LearnedAddresses), encoded.
            addresses: &'a [u8],
        },
        /// From a tool: a request to a guest's `qemu-guest-agent`.
        100 => AskGuestAgent {
            /// The guest.
            guest: GuestId,
            /// The request.
            request: guest_agent::GuestAgentRequest,
        },
        /// Answers [`AskGuestAgent`](Self::AskGuestAgent) with a [`GuestAgentReply`](guest_agent::GuestAgentReply).
        101 => GuestAgent {
            /// As in the request.
            request: guest_agent::GuestAgentRequest,
            /// How far it is.
            status: guest_agent::GuestAgentStatus,
            /// The same for all pages of one answer.
            serial: u32,
            /// A part of what the agent has said.
            page: &'a [u8] where len <= guest_agent::PAGE_BYTES,
        },
        /// From a board: asks for an image as a stream. The only answer is the stream itself.
        74 => AskStream {
            /// The image, and the stream's parameters.
            request: image_stream::StreamRequest,
        },
        /// From a tool: what is the state of the board's disk?
        80 => AskDisk {},
        /// Answers [`AskDisk`](Self::AskDisk).
        81 => Disk {
            /// A [`DiskReport`](datasets::DiskReport), encoded.
            report: &'a [u8],
        },
        /// From a tool: which volumes, snapshots and templates does the board's pool have?
        82 => AskDatasets {
            /// Where the page starts: 0, or what the previous page has named.
            from: u16,
        },
        /// Answers [`AskDatasets`](Self::AskDatasets).
        83 => Datasets {
            /// As in the request.
            from: u16,
            /// A [`DatasetPage`](datasets::DatasetPage), encoded.
            page: &'a [u8],
        },
        /// From a tool: starts a job on the board's disk. Repeated, it asks for the status.
        84 => Job {
            /// The only boot of the board that may run it, if that matters. A later one has forgotten its jobs.
            incarnation: Option<Incarnation>,
            /// A [`JobRequest`](jobs::JobRequest), encoded.
            request: &'a [u8],
        },
        /// Answers [`Job`](Self::Job) and [`CancelJob`](Self::CancelJob).
        85 => JobIs {
            /// The job.
            id: u64,
            /// How far it is.
            status: jobs::JobStatus,
        },
        /// From a tool: ends a job that depends on it, and deletes what it has written.
        86 => CancelJob {
            /// The job.
            id: u64,
        },
        /// From a tool: which of the board's guests are dead, or seem so?
        87 => AskGuestHealth {},
        /// Answers [`AskGuestHealth`](Self::AskGuestHealth). Unless it is empty, other boards get it with each load
        /// report.
        88 => GuestHealth {
            /// A [`GuestHealthList`](guest_health::GuestHealthList), encoded.
            guests: &'a [u8],
        },
        /// From a tool: the board's boot package has been replaced, and no other is left. Its heartbeats then show the
        /// new one.
        120 => Repacked {
            /// The new package.
            package: PackageOutline,
        },
        /// From a tool: a request for [`diagnostics`].
        121 => Diagnose {
            /// A [`Request`](diagnostics::Request), encoded.
            request: &'a [u8],
        },
        /// Answers [`Diagnose`](Self::Diagnose).
        122 => Diagnosis {
            /// The boot of the board that answers.
            incarnation: Incarnation,
            /// A [`Reply`](diagnostics::Reply), encoded; nothing if the board does not know the request.
            reply: &'a [u8],
        },
        /// From a tool: a request about the attached disks.
        125 => AskMedia {
            /// The request.
            request: media::Request,
        },
        /// Answers [`AskMedia`](Self::AskMedia).
        126 => Media {
            /// That of the request.
            id: u64,
            /// A [`Reply`](media::Reply), encoded; nothing from a witness.
            reply: &'a [u8],
        },
        /// From a board that tests its link to this one.
        123 => AskEcho {
            /// Any number.
            token: u64,
            /// Up to [`PIECE`] bytes.
            padding: &'a [u8] where len <= PIECE,
        },
        /// Answers [`AskEcho`](Self::AskEcho).
        124 => Echo {
            /// As in the request.
            token: u64,
            /// As in the request.
            padding: &'a [u8] where len <= PIECE,
        },
        /// From a tool: a page of a message to a container's init. [`AskGuestAgent`](Self::AskGuestAgent) gets the
        /// answer.
        102 => TellInit {
            /// The guest.
            guest: GuestId,
            /// Its ownership epoch, so that the message reaches no other guest in that slot.
            epoch: Epoch,
            /// Where the page belongs.
            part: guest_agent::MessagePart,
            /// Base64 text.
            page: &'a [u8] where len <= guest_agent::PAGE_BYTES,
        },
        /// From a tool: what did a container guest print before it last ended on this board?
        103 => AskLastOutput {
            /// The guest.
            guest: GuestId,
            /// The first byte that is wanted.
            offset: u16,
        },
        /// Answers [`AskLastOutput`](Self::AskLastOutput).
        104 => LastOutput {
            /// As in the request.
            guest: GuestId,
            /// As in the request.
            offset: u16,
            /// The ownership epoch in which it ended; `None` if the board has kept nothing.
            epoch: Option<Epoch>,
            /// Fewer than [`CONSOLE_BYTES`] at the end.
            bytes: &'a [u8] where len <= CONSOLE_BYTES,
        },
        /// From a tool: would this image outlast a power cut of the board?
        105 => AskArchived {
            /// The image.
            digest: Digest,
        },
        /// Answers [`AskArchived`](Self::AskArchived).
        106 => Archived {
            /// As in the request.
            digest: Digest,
            /// The board's pool has the whole image, and has flushed it.
            is_stored: bool,
        },
    }
}

/// How many pieces an image of so many bytes has.
#[must_use]
pub fn pieces(length: u32) -> u32 {
    length.div_ceil(PIECE as u32)
}

/// The bytes of piece `number` of an image of `length` bytes: from where, and how many. None behind the last.
#[must_use]
pub fn piece_range(number: u32, length: u32) -> Option<(u32, usize)> {
    let from = number.checked_mul(PIECE as u32)?;
    let left = length.checked_sub(from).filter(|&left| left > 0)?;
    Some((from, (left as usize).min(PIECE)))
}
