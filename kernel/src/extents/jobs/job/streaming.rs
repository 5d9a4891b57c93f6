//! Lets a stream fill or read an extent, a whole chunk at a time.

use cluster_proto::service::contents::{CHUNK, CHUNK_PIECE};
use cluster_proto::service::volume_stream::Record;
use cluster_proto::service::volumes::VolumeTask;
use el2_hyp::arch::timer;

use super::{Job, Step};
use crate::disk::DiskDriver;
use crate::volumes::jobs::STALL_TIMEOUT;

impl<D: DiskDriver> Job<D> {
    /// True while it waits for records.
    pub fn is_receiving(&self) -> bool {
        self.step == Step::Fill && self.tool_transfer.as_ref().is_some_and(|it| !it.has_ended)
    }

    /// True if it imports a volume of this name.
    pub fn imports(&self, name: &str) -> bool {
        self.order.task == VolumeTask::Fill && self.order.name == name
    }

    pub fn is_stalled(&self) -> bool {
        timer::now().saturating_sub(self.last_heard_at) >= timer::ticks(STALL_TIMEOUT.0)
    }

    /// See [`Jobs::accept`](crate::volumes::Jobs::accept). A record that does not fit cancels the job.
    pub fn accept(&mut self, record: &Record, data: &[u8]) -> bool {
        let has_room = |job: &Self| {
            job.tool_transfer
                .as_ref()
                .is_some_and(|it| it.gathered.has_room)
        };
        match *record {
            _ if !self.is_receiving() || self.is_cancelled => return false,
            Record::Data { .. } if !has_room(self) => return false,
            Record::Data { chunk } => {
                for (fragment, bytes) in (0..).zip(data.chunks(CHUNK_PIECE)) {
                    self.receive_fragment(chunk, fragment, bytes);
                }
                self.is_cancelled = has_room(self);
            }
            Record::End { .. } => self.receive_fragment(0, 0, &[]),
            Record::Position { .. } | Record::Resume { .. } => {}
            Record::Changed { .. } | Record::Failed { .. } | Record::Version { .. } => {
                self.is_cancelled = true
            }
        }
        true
    }

    /// See [`Jobs::produce`](crate::volumes::Jobs::produce). The next chunk is read while this one is sent.
    pub fn produce(&mut self, emit: &mut dyn FnMut(&Record, &[u8])) {
        match (self.step, &mut self.tool_transfer) {
            (Step::Seek(Some(chunk)), _) => emit(&Record::Position { chunk }, &[]),
            (Step::Seek(None), Some(transfer)) => match transfer.gathered.chunk {
                _ if !transfer.gathered.has_room => self.seek(0),
                u32::MAX => emit(&Record::End { digest: [0; _] }, &[]),
                chunk => {
                    emit(&Record::Data { chunk }, transfer.buffer.bytes(CHUNK));
                    self.seek(chunk + 1);
                }
            },
            _ => {}
        }
    }
}
