//! Names the disks that are much slower than their peers. `docs/internals/disk-failures.md` explains the rules.

use cluster_proto::service::disk_activity::LATENCY_SAMPLES;

use super::{BoardStatus, ClusterStatus};
use crate::operations::boards::disk_io::{DiskIo, DiskLatency, milliseconds};

/// A disk is judged only by a full set of samples that are at most this old.
const MAX_AGE_S: u32 = 600;
/// A peer needs so many samples, of any age.
const MIN_PEER_SAMPLES: u8 = 8;

/// What a disk's fast requests have to reach.
struct Threshold {
    /// A multiple of what is usual among its peers.
    factor: u32,
    floor_us: u32,
    requests: &'static [Request],
}

const SLOW: Threshold = Threshold {
    factor: 5,
    floor_us: 5_000,
    requests: &[Request::Write, Request::Flush, Request::Read],
};
/// A loaded host delays an emulated board by milliseconds, and its flushes by any time.
const SLOW_IN_LAB: Threshold = Threshold {
    floor_us: 50_000,
    requests: &[Request::Write, Request::Read],
    ..SLOW
};
const CARD_BESIDE_SSDS: Threshold = Threshold {
    factor: 2,
    floor_us: 0,
    ..SLOW
};

#[derive(Clone, Copy)]
enum Request {
    Read,
    Write,
    Flush,
}

impl Request {
    fn of(self, disk: &DiskIo) -> (&'static str, Option<DiskLatency>) {
        match self {
            Self::Read => ("read", disk.read),
            Self::Write => ("write", disk.write),
            Self::Flush => ("flush", disk.flush),
        }
    }

    /// What a peer takes for the same. One disk makes data durable in the write, and another in the flush.
    fn usual_us(self, peer: &DiskIo) -> Option<u32> {
        let (transfer, flush) = match self {
            Self::Read => (peer.read?, None),
            Self::Write | Self::Flush => (peer.write?, peer.flush),
        };
        let flush_us = flush.map_or(0, |it| it.median_us);
        (transfer.samples >= MIN_PEER_SAMPLES).then(|| transfer.median_us.saturating_add(flush_us))
    }
}

impl Threshold {
    /// Describes the first kind of request for which `disk` reaches the threshold.
    fn compare(&self, disk: &DiskIo, peers: &[&DiskIo]) -> Option<String> {
        self.requests.iter().find_map(|request| {
            let (name, own) = request.of(disk);
            let own = own
                .filter(|it| usize::from(it.samples) >= LATENCY_SAMPLES && it.age_s <= MAX_AGE_S)?;
            let mut usual = Vec::from_iter(peers.iter().filter_map(|it| request.usual_us(it)));
            usual.sort_unstable();
            // The lower median keeps two slow disks of three from excusing each other.
            let usual_us = usual[usual.len().checked_sub(1)? / 2];
            (own.fast_us >= usual_us.saturating_mul(self.factor).max(self.floor_us)).then(|| {
                format!(
                    "a small {name} takes {own}, against {}",
                    milliseconds(usual_us)
                )
            })
        })
    }
}

#[derive(Debug, PartialEq)]
enum Finding {
    Slow(String),
    CardBesideSsds(String),
}

fn judge<'a>(
    disk: &DiskIo,
    others: impl Iterator<Item = &'a DiskIo>,
    is_lab: bool,
) -> Option<Finding> {
    let (peers, ssds): (Vec<_>, Vec<_>) = others.partition(|it| it.sd_card || !disk.sd_card);
    let (slow, beside_ssds) = match is_lab {
        true => (SLOW_IN_LAB, SLOW_IN_LAB),
        false => (SLOW, CARD_BESIDE_SSDS),
    };
    let finding = slow.compare(disk, &peers).map(Finding::Slow);
    finding.or_else(|| {
        beside_ssds
            .compare(disk, &ssds)
            .map(Finding::CardBesideSsds)
    })
}

impl BoardStatus {
    /// What it has measured on its disk, if it reports that.
    pub fn disk_io(&self) -> Option<&DiskIo> {
        self.storage.as_ref()?.io.as_ref()
    }
}

impl ClusterStatus {
    /// Marks the slow disks, and adds a note for each.
    pub(super) fn add_slow_disks(&mut self) {
        let findings = Vec::from_iter(self.boards.iter().map(|board| {
            let others = self.boards.iter().filter(|it| it.name != board.name);
            judge(
                board.disk_io()?,
                others.filter_map(BoardStatus::disk_io),
                self.lab.is_some(),
            )
        }));
        for (BoardStatus { name, storage, .. }, finding) in self.boards.iter_mut().zip(findings) {
            let Some((io, finding)) = storage.as_mut().and_then(|it| it.io.as_mut()).zip(finding)
            else {
                continue;
            };
            io.slow = matches!(finding, Finding::Slow(_));
            self.notes.push(match finding {
                Finding::Slow(figures) => text!(
                    "the disk of {name} is much slower than its peers: {figures}. Guests with a copy there wait for \
                     it, so replace it. Until then, `hearth drain {name}` and `hearth volume move GUEST --from {name}` \
                     take a guest off it"
                ),
                Finding::CardBesideSsds(figures) => text!(
                    "{name} has an SD card beside faster disks: {figures}. Guests with a copy there run at its pace. \
                     To change that, attach an SSD and see `hearth board use-disk --help`"
                ),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steady(us: u32) -> DiskLatency {
        DiskLatency {
            median_us: us,
            fast_us: us,
            samples: 16,
            age_s: 48,
        }
    }

    fn card(write: DiskLatency) -> DiskIo {
        DiskIo {
            sd_card: true,
            write: Some(write),
            ..DiskIo::new(&Default::default())
        }
    }

    fn ssd(write_us: u32, flush_us: u32) -> DiskIo {
        DiskIo {
            sd_card: false,
            flush: Some(steady(flush_us)),
            ..card(steady(write_us))
        }
    }

    fn slow(figures: &str) -> Option<Finding> {
        Some(Finding::Slow(format!("a small {figures}")))
    }

    #[test]
    fn a_disk_is_slow_only_beside_a_faster_peer_with_enough_samples() {
        let worn = card(steady(40_000));
        let beside = |peers: &[DiskLatency]| {
            judge(
                &worn,
                Vec::from_iter(peers.iter().copied().map(card)).iter(),
                false,
            )
        };
        let idle = DiskLatency {
            age_s: 90_000,
            ..steady(2_000)
        };
        assert_eq!(
            beside(&[steady(40_000), idle]),
            slow("write takes 40 ms, against 2.0 ms")
        );
        assert_eq!(beside(&[]), None);
        assert_eq!(beside(&[DiskLatency { samples: 7, ..idle }]), None);
        assert_eq!(beside(&[idle, steady(9_000), steady(u32::MAX)]), None);
    }

    #[test]
    fn stalls_idleness_and_small_differences_are_not_slowness() {
        let worn = steady(40_000);
        for own in [
            DiskLatency {
                fast_us: 2_000,
                ..worn
            },
            DiskLatency {
                samples: 15,
                ..worn
            },
            DiskLatency { age_s: 601, ..worn },
            steady(4_900),
        ] {
            assert_eq!(
                judge(&card(own), [card(steady(500))].iter(), false),
                None,
                "{own:?}"
            );
        }
    }

    #[test]
    fn a_write_cache_neither_hides_slowness_nor_sets_the_standard() {
        let peers = [ssd(100, 3_000)];
        assert_eq!(judge(&ssd(6_000, 100), peers.iter(), false), None);
        assert_eq!(
            judge(&ssd(100, 90_000), peers.iter(), false),
            slow("flush takes 90 ms, against 3.1 ms")
        );
    }

    #[test]
    fn a_card_beside_ssds_gets_the_milder_note() {
        let finding = judge(&card(steady(6_000)), [ssd(100, 200)].iter(), false);
        assert!(matches!(finding, Some(Finding::CardBesideSsds(_))));
    }

    #[test]
    fn a_loaded_host_does_not_make_an_emulated_disk_slow() {
        let in_lab = |disk| judge(&disk, [ssd(100, 200)].iter(), true);
        assert_eq!(in_lab(ssd(30_000, 2_000_000)), None);
        assert_eq!(in_lab(card(steady(30_000))), None);
        assert_eq!(
            in_lab(ssd(100_000, 200)),
            slow("write takes 100 ms, against 0.30 ms")
        );
    }
}
