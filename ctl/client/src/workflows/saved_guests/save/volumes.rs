//! Appends a guest's volumes to its saved state, by way of a temporary snapshot on its board.

use std::time::Duration;

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::BoardId;
use cluster_proto::service::volumes::{MAX_REQUEST, VolumeError};
use hearth_common::private::PartialFile;
use storage::VolumeName;

use crate::base::clock::Stopwatch;
use crate::operations::replicas::names_of;
use crate::operations::volumes::cleanup::clean_up;
use crate::operations::volumes::disks::{VolumeCopy, disk, mib, no_disk};
use crate::operations::volumes::fill::abort;
use crate::operations::volumes::job::{Job, Task, job_message, poll_job};
use crate::operations::volumes::read::{Destination, read_volume};
use crate::operations::volumes::trouble::job_error;
use crate::workflows::saved_guests::file::volumes::{first_byte, seal};
use crate::{Client, ClusterView, Code, Error, Result};

/// How often the board is reminded that the snapshot is still wanted.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// One volume into which a board copies all of a guest's volumes, as they are when the save pauses the guest.
pub struct SaveSnapshot {
    board: BoardId,
    name: VolumeName,
    /// The ID of the save, which is also that of the volume job.
    id: u64,
    /// The guest's volumes and their sizes in bytes.
    volumes: Vec<(VolumeName, u64)>,
    last_sent: Stopwatch,
}

impl SaveSnapshot {
    /// Tells the board to take the snapshot during the save `stream`. Returns `None` for a guest without volumes.
    pub fn request(
        client: &mut Client,
        view: &ClusterView,
        board: BoardId,
        stream: StreamId,
    ) -> Result<Option<Self>> {
        let names = names_of(&view.state, stream.guest);
        let Some(first) = names.first() else {
            return Ok(None);
        };
        let disk = disk(client, view, board)?.ok_or_else(|| no_disk(view, board))?;
        let sized = |name: &VolumeName| (name.clone(), disk.volume(name).map_or(0, |it| it.bytes));
        let snapshot = Self {
            board,
            name: disk.unused_name(first, "saving", &[]),
            id: stream.id.0,
            volumes: names.iter().map(sized).collect(),
            last_sent: client.stopwatch(),
        };
        if !disk.has_pool() {
            disk.check_space(snapshot.bytes(), "while the guest's volumes are saved")?;
        }
        let state = poll_job(client, board, &snapshot.job(0).request()?)?;
        match state.ok_or_else(|| no_disk(view, board))?.trouble {
            VolumeError::None => Ok(Some(snapshot)),
            why => Err(job_error(client, board, why)),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.volumes.iter().map(|it| it.1).sum()
    }

    pub fn names(&self) -> Vec<String> {
        self.volumes.iter().map(|it| it.0.to_string()).collect()
    }

    fn job(&self, mib: u32) -> Job<'_> {
        let volumes = self.volumes.iter().map(|it| it.0.clone()).collect();
        let id = self.id;
        Job::new(&self.name, mib, Task::SnapshotOnSave { id, volumes })
    }

    /// Repeats the request when that is due, so that the board does not abort the job.
    pub fn keep_alive(&mut self, client: &mut Client) -> Result<()> {
        if self.last_sent.elapsed() > KEEPALIVE_INTERVAL {
            self.last_sent = client.stopwatch();
            let request = self.job(0).request()?;
            client.send(self.board, &job_message(&request, &mut [0; MAX_REQUEST]))?;
        }
        Ok(())
    }

    /// Waits for the snapshot, and appends it to a file that holds a record of `record_bytes`.
    pub fn append_to(
        &self,
        client: &mut Client,
        view: &ClusterView,
        file: &mut PartialFile,
        record_bytes: u64,
    ) -> Result<()> {
        let (board, bytes) = (self.board, self.bytes());
        self.job(mib(bytes)?).run(client, view, &[board])?;
        // The file would cut such a volume short, and give its end to the next.
        let disk = disk(client, view, board)?.ok_or_else(|| no_disk(view, board))?;
        if disk.volume(&self.name).is_some_and(|it| it.bytes != bytes) {
            return Err(Code::StalePlan
                .error("a volume has grown meanwhile, so no file was written: try again"));
        }
        let (file, path) = file.file()?;
        let to = Destination {
            file,
            path,
            offset: first_byte(record_bytes),
        };
        let copy = VolumeCopy { board, bytes };
        read_volume(client, &self.name, copy, Task::Read, to)?;
        let volumes = Vec::from_iter(self.volumes.iter().map(|it| (it.0.as_str(), it.1)));
        seal(file, record_bytes, &volumes).map_err(|error| Error::file("write", path, error))
    }

    /// Aborts or removes the snapshot.
    pub fn remove(self, client: &mut Client, view: &ClusterView) {
        // A board that misses the abort times the job out.
        let _ = abort(client, self.id, &[self.board]);
        clean_up(client, view, &[self.name], self.board);
    }
}

#[cfg(test)]
mod tests {
    use test_kit::{Disk, Pool};

    use super::*;
    use crate::fake::Fake;

    #[test]
    fn a_volume_that_has_grown_since_the_request_fails_the_save() {
        for (mib, expected) in [(1, None), (2, Some(Code::StalePlan))] {
            let (fake, mut disk) = (Fake::example(), Disk::default());
            disk.pool = Some(Pool::default());
            disk.put("data", vec![0; mib << 20]);
            fake.cluster.lock().boards[0].disk = Some(disk);
            let client = &mut fake.connect();
            let snapshot = SaveSnapshot {
                board: BoardId(0),
                name: VolumeName::new("saving").unwrap(),
                id: 1,
                volumes: vec![(VolumeName::new("data").unwrap(), 1 << 20)],
                last_sent: client.stopwatch(),
            };
            let (view, path) = (client.view().unwrap(), fake.folder.path().join("saved"));
            let mut file = PartialFile::create(&path).unwrap();
            let result = snapshot.append_to(client, &view, &mut file, 0);
            assert_eq!(result.err().map(|it| it.code), expected);
        }
    }
}
