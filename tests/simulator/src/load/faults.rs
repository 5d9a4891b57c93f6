//! What does not go well in a week, and who does not tell the truth.

use cluster_proto::ids::{BoardId, GuestId, Incarnation, Micros};
use cluster_proto::placement::{Choice, choose, choose_live};
use cluster_proto::service::load::BoardLoad;
use cluster_proto::state::types::{CapLimits, Command, Operation, Phase, Reason, RequestId};

use super::live::WeekRun;
use super::{HOUR, STEP};
use crate::dice::Dice;

/// Steps in a minute.
const MINUTE: usize = 60 / STEP;

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// An operator drains a board.
    Drained(BoardId),
    /// A board is lost, and comes back.
    Away(BoardId),
    /// A board does not tell how busy it is.
    Silent(BoardId),
    /// An operator turns balancing off.
    Off,
    /// Moves fail.
    Failing,
    /// A witness is away.
    Voteless,
    /// An operator moves a guest, or another board leads: that is over at once.
    Past,
}

/// The troubles of a week, one after the other.
pub(super) struct Faults {
    dice: Dice,
    now: Fault,
    /// At which step it ends, and the next begins.
    ends: usize,
    begins: usize,
}

impl Faults {
    /// Those that follow from the week's seed. Some of its guests are to stay, have caps, or have what they need.
    pub fn new(seed: u64, living: &mut WeekRun<'_>) -> Self {
        let guests: Vec<_> = living.places.guests().map(|it| it.0).collect();
        for guest in guests {
            let all = living.places.definition(guest).vcpus * 100;
            let place = living.places.guest_mut(guest).expect("a guest");
            match guest.at() % 8 {
                0 => place.settings.stay = true,
                1 | 2 => place.share.cap = all / 2,
                3 => {
                    let (least, most) = (50, all);
                    place.share.cap = least;
                    place.limits = Some(CapLimits { least, most });
                }
                _ => {}
            }
        }
        Self {
            dice: Dice::new(seed ^ 0x7261_6765),
            now: Fault::Past,
            ends: 0,
            begins: HOUR,
        }
    }

    /// Whether moves fail now.
    pub fn migrations_fail(&self) -> bool {
        self.now == Fault::Failing
    }

    /// Whether a voter is missing now.
    pub fn is_voter_missing(&self) -> bool {
        self.now == Fault::Voteless
    }

    /// Whether a board does not tell now how busy it is.
    pub fn silences(&self, board: BoardId) -> bool {
        self.now == Fault::Silent(board)
    }

    /// Ends the present trouble or begins the next, if it is time, and does what follows from it.
    pub fn poll(&mut self, living: &mut WeekRun<'_>, now: Micros, step: usize) {
        if step == self.ends {
            end(living, self.now);
            self.now = match self.now {
                // What it said before it was lost is all that anybody has heard of it for a while.
                Fault::Away(board) => {
                    self.ends = step + MINUTE * 10;
                    Fault::Silent(board)
                }
                _ => Fault::Past,
            };
        }
        if step == self.begins {
            self.ends = step + MINUTE * (1 + self.dice.pick(40));
            // Nobody remembers the last one any more.
            self.begins = self.ends + MINUTE * (31 + self.dice.pick(90));
            self.now = self.begin(living, now);
        }
        if let Fault::Drained(board) = self.now {
            leave(living, now, board);
        }
    }

    fn begin(&mut self, living: &mut WeekRun<'_>, now: Micros) -> Fault {
        let boards = living.places.boards().count();
        let board = BoardId(self.dice.pick(boards) as u8);
        match self.dice.pick(9) {
            0 => {
                let (on, downtime) = (true, None);
                order(
                    living,
                    Operation::Drain {
                        board,
                        on,
                        downtime,
                    },
                );
                Fault::Drained(board)
            }
            1 => {
                let (tenure, reason) = (living.places.tenure(board), Reason::Silent);
                living.apply(Command::Fence {
                    board,
                    tenure,
                    reason,
                });
                place_all(living);
                Fault::Away(board)
            }
            2 => Fault::Silent(board),
            3 => {
                order(living, Operation::Balance { on: false });
                Fault::Off
            }
            4 => Fault::Failing,
            5 => Fault::Voteless,
            6 => {
                living.lead(now);
                Fault::Past
            }
            _ => {
                let guests = living.places.guests().count();
                let guest = GuestId(self.dice.pick(guests) as u16);
                migrate(living, now, (guest, board));
                Fault::Past
            }
        }
    }
}

fn end(living: &mut WeekRun<'_>, trouble: Fault) {
    match trouble {
        Fault::Drained(board) => {
            let (on, downtime) = (false, None);
            order(
                living,
                Operation::Drain {
                    board,
                    on,
                    downtime,
                },
            );
        }
        Fault::Away(board) => {
            let entry = living.places.board(board).expect("a board");
            let join = Command::Join {
                board,
                incarnation: Incarnation(entry.incarnation.0 + 1),
                after: living.places.index,
                capacity: entry.capacity.clone(),
            };
            living.apply(join);
            place_all(living);
        }
        Fault::Off => order(living, Operation::Balance { on: true }),
        Fault::Silent(_) | Fault::Failing | Fault::Voteless | Fault::Past => {}
    }
}

fn order(living: &mut WeekRun<'_>, operation: Operation) {
    let id = RequestId {
        operator: 1,
        request: living.places.index.0,
    };
    living.apply(Command::Operate { id, operation });
}

/// An operator moves a guest, if it can be moved.
fn migrate(living: &mut WeekRun<'_>, now: Micros, (guest, to): (GuestId, BoardId)) {
    let moves = |living: &WeekRun<'_>| {
        living
            .places
            .guest(guest)
            .is_some_and(|it| it.moving.is_some())
    };
    if moves(living) {
        return;
    }
    let (to, downtime) = (Some(to), None);
    order(
        living,
        Operation::Migrate {
            guest,
            to,
            downtime,
        },
    );
    if moves(living) {
        living.judge.moved(now, guest, Reason::Operator);
    }
}

/// Has the next guest leave a drained board.
fn leave(living: &mut WeekRun<'_>, now: Micros, board: BoardId) {
    let places = &living.places;
    if places.guests().any(|it| it.2.moving.is_some()) {
        return;
    }
    let next = places
        .owned_by(board)
        .find_map(|it| Some((it.0, choose_live(places, it.0)?)));
    let Some((guest, to)) = next else {
        return;
    };
    let reason = Reason::Drained;
    living.apply(Command::Send {
        guest,
        epoch: living.places.epoch(guest),
        to,
        tenure: living.places.tenure(to),
        reason,
    });
    living.judge.moved(now, guest, reason);
}

/// Starts guests that have no board.
fn place_all(living: &mut WeekRun<'_>) {
    let waiting = living.places.guests();
    let waiting = waiting.filter(|it| it.2.phase == Phase::Unowned);
    let waiting: Vec<_> = waiting.map(|it| it.0).collect();
    for guest in waiting {
        let Choice::Board(board) = choose(&living.places, guest) else {
            continue;
        };
        living.apply(Command::Place {
            guest,
            epoch: living.places.epoch(guest),
            board,
            tenure: living.places.tenure(board),
            reason: Reason::Placed,
        });
        living.runs(guest);
    }
}

/// A board that says what it likes.
pub(super) struct Liar {
    dice: Dice,
    way: usize,
}

impl Liar {
    /// Its ways follow from the week's seed.
    pub fn new(seed: u64) -> Self {
        let dice = Dice::new(seed ^ 0x6c69_6172);
        Self { dice, way: 0 }
    }

    /// Makes of what is true what it says.
    pub fn twist(&mut self, step: usize, load: &mut BoardLoad) {
        if step.is_multiple_of(HOUR) {
            self.way = self.dice.pick(7);
        }
        let all = load.cores * 1_000;
        let (used, its, waited) = match self.way {
            // Nothing to do; everything, and everybody waits; one or the other; busy without a guest that is; idle
            // guests that wait; beyond all bounds.
            0 => (0, 0, 0),
            1 => (all, 1_000, 1_000),
            2 => [(0, 0, 0), (all, 2_000, 4_000)][self.dice.pick(2)],
            3 => (all, 0, 0),
            4 => (0, 0, 1_000),
            5 => (u16::MAX, u16::MAX, u16::MAX),
            _ => return,
        };
        load.used = used;
        for guest in &mut load.guests {
            (guest.used, guest.waited) = (its, waited);
        }
    }
}
