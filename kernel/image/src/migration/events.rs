//! How moves go, for who decides over them: the agent, or [`standalone`](crate::standalone) where no cluster decides.

use core::sync::atomic::{AtomicBool, Ordering};

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::node::Local;
use cluster_proto::state::types::Reason;
use el2_hyp::lock::Mutex;
use heapless::Deque;

use crate::percore;
use crate::run_queue::MAX_BOARD_GUESTS;

/// What [`publish`] was told and nobody has heard yet.
static NEWS: Mutex<Deque<Local, { 4 * MAX_BOARD_GUESTS }>> = Mutex::new(Deque::new());
static HAS_NEWS: AtomicBool = AtomicBool::new(false);

/// Whether [`take_event`] has something.
pub fn has_events() -> bool {
    HAS_NEWS.load(Ordering::Acquire)
}

/// Tells how a move goes.
pub fn publish(news: Local) {
    let told = NEWS.lock().push_back(news);
    assert!(told.is_ok(), "a move has few ends");
    HAS_NEWS.store(true, Ordering::Release);
    percore::reschedule(0);
}

/// Tells that a guest's standby is to be given up.
pub fn standby_lost(StreamId { guest, epoch, id }: StreamId, reason: Reason) {
    publish(Local::Unbacked {
        guest,
        epoch,
        id,
        reason,
    });
}

/// The next of what [`publish`] was told.
pub fn take_event() -> Option<Local> {
    if !has_events() {
        return None;
    }
    let news = &mut *NEWS.lock();
    let next = news.pop_front();
    HAS_NEWS.store(!news.is_empty(), Ordering::Release);
    next
}
