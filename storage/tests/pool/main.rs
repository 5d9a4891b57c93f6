//! The pool on a simulated disk, against a map as its model.

mod any_requests;
mod card;
mod costs;
mod damage;
mod dataset_info;
mod disk;
mod forgery;
mod golden;
mod growth;
mod histories;
mod host;
mod hostile;
mod inline_syncs;
mod model;
mod operations;
mod races;
mod requests;
mod salvage;
mod scrub;
mod self_checksummed;
mod sharing;
mod space;
mod staged_cache;
mod unverified;
mod volume_name;
mod walks;

/// The seeds of a test: `usual` many, or twenty times that in a long run.
fn seeds(usual: u64) -> impl Iterator<Item = u64> {
    let first = std::env::var("HEARTH_SEED").map_or(1, |it| it.parse().expect("a number"));
    let factor = std::env::var("HEARTH_LONG").map_or(1, |_| 20);
    (first..first + usual * factor).inspect(|seed| println!("seed {seed}"))
}
