//! Appends a guest's volumes to its saved state, by way of a temporary snapshot on its board.

use std::time::Duration;

use cluster_proto::bulk::frame::StreamId;
use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::{ExportMode, JobStatus, JobTask};
use hearth_common::private::PartialFile;
use storage::VolumeName;

use crate::base::clock::Stopwatch;
use crate::operations::replicas::names_of;
use crate::operations::volumes::cleanup::clean_up;
use crate::operations::volumes::disks::{VolumeCopy, disk, no_disk};
use crate::operations::volumes::download::{Dataset, Destination, Download};
use crate::operations::volumes::task::{BoardJob, await_jobs, wire_name};
use crate::operations::volumes::trouble::task_error;
use crate::workflows::saved_guests::file::volumes::{first_byte, seal};
use crate::{Client, ClusterView, Code, Error, Result, Wait};

/// How often the board is reminded that the snapshot is still wanted.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// One volume into which a board copies all of a guest's volumes, as they are when the save pauses the guest.
pub struct SaveSnapshot {
    job: BoardJob,
    name: VolumeName,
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
        let name = disk.unused_name(first, "saving", &[]);
        let snapshot = Self::new(
            client,
            (board, stream.id.0),
            name,
            names.iter().map(sized).collect(),
        );
        match snapshot.job.poll(client)? {
            JobStatus::Failed { error } => Err(task_error(client, board, error)),
            _ => Ok(Some(snapshot)),
        }
    }

    /// The job has the ID of the `save`, by which the board relates the two.
    fn new(
        client: &Client,
        (board, save): (BoardId, u64),
        name: VolumeName,
        volumes: Vec<(VolumeName, u64)>,
    ) -> Self {
        let task = JobTask::SnapshotOnSave {
            name: wire_name(&name),
            volumes: volumes.iter().map(|it| wire_name(&it.0)).collect(),
        };
        Self {
            job: BoardJob::with_id(board, save, task),
            name,
            volumes,
            last_sent: client.stopwatch(),
        }
    }

    pub fn bytes(&self) -> u64 {
        self.volumes.iter().map(|it| it.1).sum()
    }

    pub fn names(&self) -> Vec<String> {
        self.volumes.iter().map(|it| it.0.to_string()).collect()
    }

    /// Repeats the request when that is due, so that the board does not abort the job.
    pub fn keep_alive(&mut self, client: &mut Client) -> Result<()> {
        if self.last_sent.elapsed() > KEEPALIVE_INTERVAL {
            self.last_sent = client.stopwatch();
            self.job.keep_alive(client)?;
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
        let (board, bytes) = (self.job.board, self.bytes());
        await_jobs(client, vec![&self.job], Wait::Unlimited)?;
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
        let download = Download {
            name: &self.name,
            copy: VolumeCopy { board, bytes },
            dataset: Dataset::Volume,
            base: None,
            mode: ExportMode::Verified,
        };
        download.run(client, Some(&to))?;
        let volumes = Vec::from_iter(self.volumes.iter().map(|it| (it.0.as_str(), it.1)));
        seal(file, record_bytes, &volumes).map_err(|error| Error::file("write", path, error))
    }

    /// Aborts or removes the snapshot.
    pub fn remove(self, client: &mut Client, view: &ClusterView) {
        self.job.cancel(client);
        clean_up(client, view, &[self.name], self.job.board);
    }
}

#[cfg(test)]
mod tests {
    use test_kit::Disk;

    use super::*;
    use crate::fake::Fake;

    #[test]
    fn a_volume_that_has_grown_since_the_request_fails_the_save() {
        for (mib, expected) in [(1, None), (2, Some(Code::StalePlan))] {
            let (fake, mut disk) = (Fake::example(), Disk::default());
            disk.put("data", vec![0; mib << 20]);
            fake.cluster.lock().boards[0].disk = Some(disk);
            let client = &mut fake.connect();
            let [name, volume] = ["saving", "data"].map(|it| VolumeName::new(it).unwrap());
            let snapshot =
                SaveSnapshot::new(client, (BoardId(0), 1), name, vec![(volume, 1 << 20)]);
            let (view, path) = (client.view().unwrap(), fake.folder.path().join("saved"));
            let mut file = PartialFile::create(&path).unwrap();
            let result = snapshot.append_to(client, &view, &mut file, 0);
            assert_eq!(result.err().map(|it| it.code), expected);
        }
    }
}
