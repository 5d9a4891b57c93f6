//! Reads a container's log: from its init, or from its data volume or a snapshot of that if it does not run.

use cluster_proto::service::jobs::ExportMode;

use crate::operations::containers::{ContainerLog, LogReader, LogRequest, MAX_LOG_READ_BYTES};
use crate::operations::guest_files::read_folder;
use crate::operations::snapshots::copies::GuestVolumes;
use crate::operations::volumes::disks::VolumeCopy;
use crate::operations::volumes::download::{Dataset, Download};
use crate::{Client, Code, Result};

/// The init's folder on the data volume. It has a file for each segment of the log, named by its number.
const LOG_FOLDER: &str = "log";
const SEGMENT_BYTES: u64 = 64 << 10;

/// Returns a container's output. That of one which does not run is read from its data volume, which needs e2fsprogs and
/// FUSE. Without those, its last lines are returned.
///
/// # Errors
/// There is no such guest or snapshot, it is not a container, or its board or init does not answer.
pub fn read_log(client: &mut Client, request: &LogRequest) -> Result<ContainerLog> {
    let mut reader = LogReader::open(client, request)?;
    if request.snapshot.is_some() {
        return Ok(ContainerLog {
            guest: request.guest.clone(),
            text: read_stored(client, request)?,
            offset: None,
            notices: Vec::new(),
        });
    }
    let mut log = reader.read(client)?;
    match reader.outage {
        Some(error) if !matches!(error.code, Code::Conflict | Code::Busy) => return Err(error),
        // One that follows the log gets the rest when the container runs again.
        Some(_) if !reader.has_read && request.offset.is_none() => match read_stored(client, request) {
            Ok(text) => log.text = text,
            Err(error) if error.code == Code::Cancelled => return Err(error),
            Err(why) => log.notices.push(text!(
                "only its last lines can be read now: {why}. If it keeps restarting, `hearth guest shutdown {}` helps",
                request.guest
            )),
        },
        _ => {}
    }
    Ok(log)
}

fn read_stored(client: &mut Client, request: &LogRequest) -> Result<String> {
    let (start, log) = read_segments(client, &request.guest, request.snapshot.as_deref())?;
    let skipped = match (request.offset, request.tail) {
        (None, Some(count)) => {
            let lines = log
                .split_inclusive(|it| *it == b'\n')
                .rev()
                .take(count as usize);
            log.len() - lines.map(<[u8]>::len).sum::<usize>()
        }
        (offset, _) => offset
            .unwrap_or(0)
            .saturating_sub(start)
            .min(log.len() as u64) as usize,
    };
    Ok(String::from_utf8_lossy(&log[skipped..]).into_owned())
}

/// Returns the offset at which the kept log begins, and that log.
fn read_segments(
    client: &mut Client,
    guest: &str,
    snapshot: Option<&str>,
) -> Result<(u64, Vec<u8>)> {
    let volumes = GuestVolumes::query(client, guest)?;
    let board = volumes.current(snapshot)?.primary;
    let no_volume = || Code::NotFound.error(format!("no board has the data volume of {guest}"));
    let (name, volume) = volumes
        .volumes
        .first()
        .zip(volumes.on(board).next())
        .ok_or_else(no_volume)?;
    let (dataset, bytes) = match snapshot {
        Some(snapshot) => {
            let id = volumes.find(board, snapshot)?.id;
            (
                Dataset::Snapshot(id),
                volume.snapshot(id).ok_or_else(no_volume)?.bytes,
            )
        }
        None => (Dataset::Volume, volume.bytes),
    };
    let download = Download {
        name,
        copy: VolumeCopy { board, bytes },
        dataset,
        base: None,
        mode: ExportMode::Verified,
    };
    let mut read = |offset, buffer: &mut [u8]| download.read_part(client, offset, buffer);
    let files = read_folder(bytes, &mut read, LOG_FOLDER, MAX_LOG_READ_BYTES as u64)?;
    Ok(join(files))
}

/// As the init does, this drops what precedes a gap, and what a crash has turned into NUL bytes.
fn join(files: Vec<(Vec<u8>, Vec<u8>)>) -> (u64, Vec<u8>) {
    let numbered = files.into_iter().filter_map(|(name, bytes)| {
        let number: u32 = str::from_utf8(&name).ok()?.parse().ok()?;
        Some((u64::from(number) * SEGMENT_BYTES, bytes))
    });
    let mut segments = Vec::from_iter(numbered);
    segments.sort_unstable();
    let (mut start, mut log) = (0, Vec::new());
    for (offset, bytes) in segments {
        let sound = bytes.split(|it| *it == 0).next().unwrap_or_default();
        if !sound.is_empty() && offset != start + log.len() as u64 {
            (start, log) = (offset, Vec::new());
        }
        log.extend(sound);
    }
    (start, log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_joined_by_number_from_the_last_gap_on() {
        let full = |byte| vec![byte; SEGMENT_BYTES as usize];
        let files = [
            ("10", b"end\0\0".to_vec()),
            ("9", full(b'b')),
            ("7", full(b'a')),
            ("x", full(b'x')),
        ];
        let (start, log) = join(files.map(|it| (it.0.into(), it.1)).into());
        assert_eq!(
            (start, log),
            (9 * SEGMENT_BYTES, [full(b'b'), b"end".into()].concat())
        );
    }
}
