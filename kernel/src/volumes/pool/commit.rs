//! Takes one edit of the catalog through the request queue, and makes it durable.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::task::Poll;

use cluster_proto::service::jobs::JobError;
use storage::Pool;
use storage::requests::{Client, Requests};

use super::host::job_error;

/// It is called again whenever it returns `Busy`, and must then skip what it has done.
type Edit = dyn Fn(&mut Pool) -> storage::Result<()> + Send + Sync;

pub struct Commit {
    /// `None` once it has been applied.
    edit: Option<Arc<Edit>>,
    needs_flush: bool,
}

impl Commit {
    pub fn new(edit: impl Fn(&mut Pool) -> storage::Result<()> + Send + Sync + 'static) -> Self {
        Self {
            edit: Some(Arc::new(edit)),
            needs_flush: true,
        }
    }

    /// Leaves it to the pool's next sync to make the edit durable.
    pub fn without_flush(self) -> Self {
        Self {
            needs_flush: false,
            ..self
        }
    }

    pub fn is_applied(&self) -> bool {
        self.edit.is_none()
    }

    /// Takes the next step. The client must have no other requests.
    pub fn poll(&mut self, queue: &mut Requests, client: Client) -> Poll<Result<(), JobError>> {
        if let Some(completion) = queue.take_completion(client) {
            completion.result.map_err(job_error)?;
            if self.edit.take().is_none() || !self.needs_flush {
                return Poll::Ready(Ok(()));
            }
        }
        if queue.outstanding(client) == 0 {
            // If the queue is busy, the next poll comes here again.
            let _ = match self.edit.clone() {
                Some(edit) => queue.change(client, 0, Box::new(move |pool| edit(pool))),
                None => queue.flush(client, 0),
            };
        }
        Poll::Pending
    }
}
