//! Any requests, with the disk's answers in any order: each completes once, and no buffer is lost. The fuzzer runs this
//! too.

use storage::requests::{MAX_TRANSFER_BYTES, OnFailure, Requests, Sectors};
use storage::{DiskError, Error, Kind};

use crate::host::{Host, SMALL};

/// Four bytes make one step. Returns how many requests have succeeded.
pub fn exercise(steps: &[u8]) -> usize {
    let mut host = Host::new(SMALL, 1, true);
    let datasets = ["a", "b"].map(|name| host.create(name, Kind::Thin, 48).unwrap());
    let (mut queue, mut disk) = (Requests::new(host.pool), host.io.disk);
    let mut clients =
        [OnFailure::Continue, OnFailure::Stop].map(|it| queue.open_client(it).unwrap());
    let (mut in_flight, mut has_failed, mut succeeded) = (Vec::new(), false, 0);
    let mut collect = |queue: &mut Requests, client, may_be_damaged: bool| {
        while let Some(done) = queue.take_completion(client) {
            assert!(done.result != Err(Error::Busy) && (may_be_damaged || done.bad == 0));
            succeeded += usize::from(done.result.is_ok());
        }
    };
    for &[action, who, first, count] in steps.as_chunks().0 {
        let index = usize::from(who % 2);
        let (client, first) = (clients[index], u64::from(first));
        let at = Sectors {
            dataset: datasets[index],
            first: if who > 250 { !first } else { first },
            count: u32::from(count) % 132,
        };
        match action {
            0..32 => _ = queue.read(client, 0, at),
            32..64 => _ = queue.write(client, 0, at, 1, &vec![who; at.bytes()]),
            64..76 => {
                _ = queue.discard(
                    client,
                    0,
                    Sectors {
                        count: at.count << (who / 8),
                        ..at
                    },
                    1,
                )
            }
            76..84 => _ = queue.flush(client, 0),
            84..90 => queue.resume(client),
            90 => {
                if let Some(new) = queue.open_client(OnFailure::Stop) {
                    queue.close_client(std::mem::replace(&mut clients[index], new));
                }
            }
            91 if who < 16 => {
                has_failed = true;
                in_flight.clear();
                queue.lose_disk();
            }
            91..128 => collect(&mut queue, client, has_failed),
            128.. => {
                queue.poll();
                in_flight.extend(std::iter::from_fn(|| queue.next_command()));
                let Some(chosen) = usize::from(who).checked_rem(in_flight.len()) else {
                    continue;
                };
                let command = in_flight.swap_remove(chosen);
                let fails = action == u8::MAX || action > 200 && steps[0] > 160;
                has_failed |= fails;
                match fails {
                    true => queue.complete(command.tag, Err(DiskError)),
                    false => queue.execute(command, &mut disk),
                }
            }
        }
    }
    in_flight
        .into_iter()
        .for_each(|it| queue.execute(it, &mut disk));
    queue.run(&mut disk);
    for client in clients {
        collect(&mut queue, client, has_failed);
        assert_eq!(queue.outstanding(client), 0);
    }
    let chunk = Sectors::of_blocks(datasets[0], 0..16);
    let share = std::iter::from_fn(|| queue.read(clients[0], 0, chunk).ok()).count();
    assert!(share * MAX_TRANSFER_BYTES >= 512 << 10);
    succeeded
}
