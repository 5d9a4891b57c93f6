//! The statics that hold the board's parts. Those that wrap a driver are next to it.

use cluster_proto::agent::images::StreamRings;
use cluster_proto::bulk::Chunk;
use kernel::agent::Member;
use kernel::guests::Guests;
use kernel::migration::Migrations;
use kernel::protection::Protections;
use kernel::standalone::Standalone;
use kernel::stream::Streams;
use kernel::tasks::StreamTasks;
use spin::mutex::{SpinMutex, SpinMutexGuard};

pub static GUESTS: Guests = Guests::new();
pub static STREAMS: Streams = Streams::new();
pub static MIGRATIONS: Migrations = Migrations::new();
pub static PROTECTIONS: Protections = Protections::new();
pub static TASKS: StreamTasks = StreamTasks::new();
pub static MEMBER: Member = Member::new();
pub static STANDALONE: Standalone = Standalone::new();

/// Hands out the memory of the agent's image streams for good.
///
/// # Panics
/// If it has been called before.
pub fn take_image_rings() -> &'static mut StreamRings {
    static RINGS: SpinMutex<StreamRings> = SpinMutex::new([Chunk::EMPTY; _]);
    SpinMutexGuard::leak(RINGS.try_lock().expect("there is one agent"))
}
