//! Keeps a restore from choosing the backup of a guest that has since moved to another cluster.

use std::collections::BTreeSet;

use hearth_client::words::listed;
use hearth_client::{Code, Result};

use super::{Backup, Catalog, Selection};

impl Backup {
    /// True if the move counts show that the guest has run on after `other`.
    fn has_more_moves_than(&self, other: &Self) -> bool {
        other.moves > 0 && self.moves > other.moves
    }
}

impl Catalog {
    /// Refuses to choose a backup unasked if another cluster has one with a higher move count. That of the guest which
    /// the cluster has now is always allowed.
    pub fn refuse_moved_on(&self, chosen: &Backup) -> Result<()> {
        let succeeded_at = self.succeeded_at(chosen.guest.as_deref());
        let later = self.foreign.iter();
        let later = later.filter(|it| it.guest == chosen.guest && it.has_more_moves_than(chosen));
        let newest = later.max_by_key(|it| it.moves);
        let Some(newest) = newest.filter(|_| !chosen.is_recorded_as(succeeded_at)) else {
            return Ok(());
        };
        let (name, site) = (chosen.guest.as_deref().unwrap_or_default(), &newest.cluster);
        // A placer that has lost the counts begins them again.
        let doubt = match newest.time < chosen.time {
            true => ", if its move counts are right: by the clocks, this backup is the later one",
            false => ", and may still be running there",
        };
        Err(Code::Conflict.error(text!(
            "{name} has run at {site} since {chosen}{doubt}. `hearth backup restore {name} --from-cluster {site}` \
             restores its newest backup, and `hearth backup restore {name} --from-cluster {} --number {}` this one",
            chosen.cluster, chosen.number
        )))
    }

    /// Like [`Self::refuse_moved_on`], unless `selection` asks for the backup. Where move counts do not decide, clocks
    /// do: the backup with which a guest has left its cluster is refused if another cluster has a newer one.
    pub fn refuse_outdated(&self, chosen: &Backup, selection: &Selection) -> Result<()> {
        if *selection != Selection::default() {
            return Ok(());
        }
        self.refuse_moved_on(chosen)?;
        let has_left =
            chosen.held && !chosen.is_recorded_as(self.succeeded_at(chosen.guest.as_deref()));
        let later = self.foreign.iter();
        let later = later.filter(|it| {
            it.guest == chosen.guest && it.cluster != chosen.cluster && it.time > chosen.time
        });
        // Some may be of other replicas, so only a person can choose.
        let clusters = Vec::from_iter(BTreeSet::from_iter(later.map(|it| it.cluster.clone())));
        if !has_left || clusters.is_empty() {
            return Ok(());
        }
        let (name, own) = (chosen.guest.as_deref().unwrap_or_default(), &chosen.cluster);
        Err(Code::Conflict.error(text!(
            "{chosen} was made when it moved away from {own}, and there are newer ones of that name from {}. \
             `hearth backup restore {name} --from-cluster SITE` restores that of the site where it ran later, and \
             `hearth backup restore {name} --from-cluster {own} --number {}` this one",
            listed(&clusters, "and"),
            chosen.number
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::{PresentGuest, Snapshot};

    fn backup(cluster: &str, moves: u32, time: u64, held: bool) -> Backup {
        Backup {
            guest: Some("db".into()),
            number: 1,
            cluster: cluster.into(),
            moves,
            time,
            held,
            ..Backup::default()
        }
    }

    /// Why `chosen` is not restored by default, if other clusters have the `foreign` backups.
    fn refusal(chosen: &Backup, foreign: &[Backup], succeeded_at: u32) -> Option<String> {
        let catalog = Catalog {
            foreign: foreign.to_vec(),
            present: [(
                "db".into(),
                PresentGuest {
                    succeeded_at,
                    ..PresentGuest::default()
                },
            )]
            .into(),
            ..Catalog::default()
        };
        let result = catalog.refuse_outdated(chosen, &Selection::default());
        result.err().map(|it| it.to_string())
    }

    #[test]
    fn a_lower_move_count_is_refused_whatever_the_clocks_say() {
        let all = [
            backup("oslo", 1, 30, false),
            backup("bergen", 2, 20, true),
            backup("bodo", 3, 10, true),
        ];
        for older in &all[..2] {
            let message = refusal(older, &all, 0).unwrap();
            assert!(
                message.contains("--from-cluster bodo` restores"),
                "{message}"
            );
        }
        // The guest left with this backup, so one that is later by the clocks needs a person.
        assert!(refusal(&all[2], &all, 0).is_some_and(|it| it.contains("moved away")));
    }

    #[test]
    fn a_lower_move_count_is_allowed_by_number_or_for_the_guest_that_made_it() {
        let (chosen, foreign) = (
            backup("oslo", 1, 30, false),
            vec![backup("bergen", 2, 20, false)],
        );
        assert_eq!(refusal(&chosen, &foreign, 30), None);
        let catalog = Catalog {
            foreign,
            ..Catalog::default()
        };
        let selection = Selection {
            number: Some(1),
            before: None,
        };
        catalog.refuse_outdated(&chosen, &selection).unwrap();
    }

    #[test]
    fn clocks_decide_between_missing_or_equal_move_counts() {
        for (own, other) in [(0, 0), (0, 2), (2, 0), (2, 2)] {
            for (held, time, is_refused) in
                [(true, 30, true), (true, 10, false), (false, 30, false)]
            {
                let foreign = [backup("bergen", other, time, false)];
                let message = refusal(&backup("oslo", own, 20, held), &foreign, 0);
                assert_eq!(message.is_some(), is_refused, "{own} {other} {held} {time}");
            }
        }
    }

    #[test]
    fn the_move_count_is_read_back_from_the_tags() {
        for moves in [0, 7] {
            let arguments = backup("oslo", moves, 0, false).arguments();
            let tags = arguments[1].strip_prefix("--tag=").unwrap();
            let snapshot = Snapshot {
                id: "ab".into(),
                time: "1970-01-01T00:00:00Z".into(),
                hostname: "oslo".into(),
                tags: tags.split(',').map(String::from).collect(),
            };
            assert_eq!(snapshot.value("moves").is_some(), moves > 0);
            assert_eq!(snapshot.to_backup("").unwrap().moves, moves);
        }
    }
}
