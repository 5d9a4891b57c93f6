//! Plays a board of 0.3.0, whose code cannot be linked beside today's. `tests/system` boots the real one.
//!
//! It has that release's frames, shows the state in its journal's snapshot, and writes its SD card in the same order.
//! It has no random seed, so that its frames are in the clear.

use std::time::Duration;

use cluster_proto::ids::{BoardId, Era, Incarnation, Index, Micros, Term};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::node::FrameKey;
use cluster_proto::service::alerts::AlertPage;
use cluster_proto::service::sd_card::{CardState, CardStep, Trouble};
use cluster_proto::service::{PIECE, ServiceMessage, WINDOW, pieces};
use cluster_proto::state::types::Digest;
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey};
use cluster_proto::wire::codec::{Reader, Wire, Writer};
use cluster_proto::wire::frame::view_of_version;
use cluster_proto::wire::message::{Role, Status};
use disk_layout::slots::BootChoice;

use super::card::{Card, EARLIER_SLOT, SLOT_SECTORS};

const FRAME_VERSION: u8 = 5;
const ERA: Era = Era {
    generation: 1,
    nonce: 1,
};
/// The place of the shutdown's record in the pages.
const SHUTDOWN_ITEM: u16 = 0x802c;
/// How long the guests take to shut down.
const GUESTS_TIME: Duration = Duration::from_millis(700);

/// What the boards of 0.3.0 have agreed on.
#[derive(Default)]
pub struct EarlierCluster {
    pub leader: Option<BoardId>,
    /// When the last guest of a shutdown ends, and for how long the boards then idle.
    pub shutdown: Option<(Duration, Duration)>,
    /// How many shutdowns were ordered.
    pub shutdowns: usize,
    /// The start of every board's report on its disk: its format, and any obstacle to a conversion.
    pub disk: (u8, Option<u8>),
    /// The pools have no image.
    pub lacks_images: bool,
}

impl EarlierCluster {
    pub fn have_guests_ended(&self, now: Duration) -> bool {
        self.shutdown.is_some_and(|it| it.0 <= now)
    }
}

/// One boot of a board or a witness.
pub struct EarlierBoard {
    id: BoardId,
    key: FrameKey,
    card: Card,
    pub booted_at: Duration,
    sequence: u64,
    upload: Option<(Digest, u32, Vec<u8>)>,
    checked: u32,
    /// How often it has written its card since the test last looked.
    pub writes: usize,
    pub restarts_on_trial: bool,
}

fn encode(value: &impl Wire) -> Vec<u8> {
    let mut buffer = [0; MAX_FRAME];
    let mut to = Writer::new(&mut buffer);
    value.put(&mut to).unwrap();
    to.bytes().into()
}

impl EarlierBoard {
    pub fn boot(id: BoardId, key: FrameKey, card: Card, now: Duration) -> Self {
        Self {
            id,
            key,
            card,
            booted_at: now,
            sequence: 1 << 60,
            upload: None,
            checked: 0,
            writes: 0,
            restarts_on_trial: false,
        }
    }

    /// Returns the answer to a datagram, if it has one.
    pub fn receive(
        &mut self,
        cluster: &mut EarlierCluster,
        now: Duration,
        datagram: &[u8],
    ) -> Option<Vec<u8>> {
        let view = view_of_version(FRAME_VERSION, datagram, self.key.cluster).ok()?;
        let (auth, tool) = (ClusterKey::new(&self.key.key), view.sender.number());
        assert!(auth.check(&auth.life(tool, view.incarnation), view.covered, view.tag));
        let (kind, body) = match (view.kind, view.body) {
            (1, hello) => (1, [&[0; 8], &hello[..8]].concat()),
            (15, [0, order @ ..]) => (14, cluster_order(cluster, now, order)),
            (15, [3]) => (17, [vec![9], encode(&self.status(cluster))].concat()),
            (15, [5, 9, 0, page, 0]) => (16, self.page(cluster, now, *page)),
            (18, message) => (
                18,
                self.answer(cluster, ServiceMessage::get(message).unwrap())?,
            ),
            other => panic!("an upgrade does not need {other:?}"),
        };
        let incarnation = Incarnation(1 + self.booted_at.as_micros() as u64);
        self.sequence += 1;
        let mut frame = [
            &b"He"[..],
            &[FRAME_VERSION, kind],
            &self.key.cluster.to_le_bytes(),
            &[self.id.0, tool],
            &(body.len() as u16).to_le_bytes(),
            &incarnation.0.to_le_bytes(),
            &self.sequence.to_le_bytes(),
            &body,
        ]
        .concat();
        frame.extend(auth.tag(&auth.life(self.id.0, incarnation), &frame));
        Some(frame)
    }

    fn status(&self, cluster: &EarlierCluster) -> Status {
        Status {
            era: ERA,
            role: if cluster.leader == Some(self.id) {
                Role::Leader
            } else {
                Role::Follower
            },
            leader: cluster.leader,
            votes: true,
            ..Status::get(&mut Reader::new(&[0; 128])).unwrap()
        }
    }

    /// A tool only passes a cursor back, so here it is the page's number.
    fn page(&self, cluster: &EarlierCluster, now: Duration, number: u8) -> Vec<u8> {
        let pages = &self.card.pages;
        let index = Index::get(&mut Reader::new(&pages[0][5..])).unwrap();
        let (next, page) = match pages.get(usize::from(number)) {
            Some(page) => ([0, number + 1, 0], page.clone()),
            None => {
                let stage = u8::from(cluster.have_guests_ended(now));
                let record = [encode(&index), vec![stage, 120, 0, 0]].concat();
                let head = [
                    vec![0],
                    encode(&SHUTDOWN_ITEM),
                    encode(&(record.len() as u16)),
                ];
                (
                    [7, 0, 0],
                    cluster
                        .shutdown
                        .map(|_| [head.concat(), record].concat())
                        .unwrap_or_default(),
                )
            }
        };
        let head = [encode(&ERA), encode(&Term(1)), encode(&index)].concat();
        [&head[..], &[0, number, 0], &next, &[0; 8], &page].concat()
    }

    fn answer(&mut self, cluster: &EarlierCluster, message: ServiceMessage<'_>) -> Option<Vec<u8>> {
        let bytes;
        let reply = match message {
            ServiceMessage::AskImage { tool, .. } => ServiceMessage::Image { id: 3, tool },
            ServiceMessage::AskSuspended {} => ServiceMessage::Suspended {
                guests: Default::default(),
            },
            ServiceMessage::AskArchived { digest } => ServiceMessage::Archived {
                digest,
                is_stored: !cluster.lacks_images,
            },
            ServiceMessage::Ask { digest, .. } => ServiceMessage::NotHere { digest },
            ServiceMessage::AskDisk {} => {
                let (format, obstacle) = cluster.disk;
                bytes = [
                    vec![format],
                    vec![0; 32],
                    encode(&obstacle),
                    encode(&(45_u64 << 20)),
                ]
                .concat();
                ServiceMessage::Disk { report: &bytes }
            }
            ServiceMessage::AskAlert { index } => {
                bytes = encode(&AlertPage {
                    now: Micros(0),
                    alert: None,
                });
                ServiceMessage::Alert {
                    index,
                    page: &bytes,
                }
            }
            ServiceMessage::Offer { digest, length } => {
                self.upload.take_if(|it| it.0 != digest);
                self.upload.get_or_insert((digest, length, Vec::new()));
                self.continue_upload()
            }
            ServiceMessage::Piece { number, bytes, .. } => {
                let (_, length, data) = self.upload.as_mut()?;
                if number as usize * PIECE != data.len() {
                    return None;
                }
                data.extend(bytes);
                let ends_window =
                    (number + 1).is_multiple_of(WINDOW) || number + 1 == pieces(*length);
                ends_window.then(|| self.continue_upload())?
            }
            ServiceMessage::Card { step, seal, .. } => {
                let trouble = self.card_step(step, |key, data| seal.apply_cipher(key, 0, data));
                let state = CardState {
                    sectors: SLOT_SECTORS as u32,
                    can_try: true,
                    busy: self.restarts_on_trial,
                    checked: self.checked,
                    trouble,
                    ..CardState::NONE
                };
                ServiceMessage::CardIs { state }
            }
            other => panic!("an upgrade does not need {other:?}"),
        };
        let mut buffer = [0; MAX_FRAME];
        let mut to = Writer::new(&mut buffer);
        reply.put(&mut to).unwrap();
        Some(to.bytes().into())
    }

    fn continue_upload(&self) -> ServiceMessage<'static> {
        let (digest, length, data) = self.upload.as_ref().unwrap();
        match data.len() == *length as usize {
            true => ServiceMessage::Have {
                digest: *digest,
                bytes: *length,
            },
            false => ServiceMessage::Ask {
                digest: *digest,
                first: (data.len() / PIECE) as u32,
                wanted: u16::MAX,
            },
        }
    }

    fn card_step(&mut self, step: CardStep, decrypt: impl Fn(&FrameKey, &mut [u8])) -> Trouble {
        match step {
            _ if self.restarts_on_trial => {}
            CardStep::Write => {
                let Some((_, length, mut data)) = self.upload.clone() else {
                    return Trouble::NotHere;
                };
                decrypt(&self.key, &mut data);
                self.card.write_spare(&data);
                self.checked = length;
                self.writes += 1;
            }
            CardStep::Try if self.checked == 0 => return Trouble::NotHere,
            CardStep::Try => {
                self.card.choose(BootChoice::Trial(EARLIER_SLOT));
                self.restarts_on_trial = true;
                self.writes += 1;
            }
            CardStep::GoBack => {
                self.card.write_spare(&[0; 512]);
                self.checked = 0;
            }
            CardStep::Look => {}
            CardStep::Keep | CardStep::Install => panic!("{step:?} is not for 0.3.0"),
        }
        Trouble::None
    }
}

/// Carries out an order, and returns its ID and outcome.
fn cluster_order(cluster: &mut EarlierCluster, now: Duration, order: &[u8]) -> Vec<u8> {
    const DONE: &[u8] = &[0, 0xff, 0xff];
    const NO_LEADER: &[u8] = &[1, 5];
    const SHUTTING_DOWN: &[u8] = &[1, 23];
    let (id, operation) = order.split_at(16);
    let outcome = match operation {
        _ if cluster.leader.is_none() => NO_LEADER,
        _ if cluster.have_guests_ended(now) => SHUTTING_DOWN,
        [48, _, _, 1, wake_after_s, 0, 0, 0] => {
            cluster.shutdown = Some((
                now + GUESTS_TIME,
                Duration::from_secs((*wake_after_s).into()),
            ));
            cluster.shutdowns += 1;
            DONE
        }
        [49] => {
            cluster.shutdown = None;
            DONE
        }
        other => panic!("an upgrade does not need the operation {other:?}"),
    };
    [id, outcome].concat()
}
