//! Runs the placer.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use hearth_fleet::placer::{Job, Outcome, Placer, Settings};
use hearth_fleet::resources::Kind;
use hearth_fleet::{Now, Write};

use crate::api::{ApiServer, Error, Written};
use crate::election::{Candidate, Election, PLACER_LEASE, Session};
use crate::watch::{Change, Watches};

/// How many guests are written to at once.
const JOBS_AT_ONCE: usize = 16;
const TICK: Duration = Duration::from_millis(250);

/// Places guests whenever this process leads, until `stop` completes.
pub async fn run(api: ApiServer, settings: Settings, candidate: Candidate, stop: impl Future) {
    let election = Election::new(&api, &settings.namespace, PLACER_LEASE, candidate);
    tokio::select! {
        never = election.lead(async |session| place(&api, &settings, session).await) => match never {},
        _ = stop => {}
    }
    election.release().await;
}

async fn place(
    api: &ApiServer,
    settings: &Settings,
    session: &Session,
) -> Result<Infallible, Error> {
    let (mut placer, mut watches) = (Placer::new(settings.clone()), Watches::new(api));
    watches.follow(Kind::Guest, Some(&settings.namespace));
    watches.follow(Kind::GuestService, Some(&settings.namespace));
    watches.follow(Kind::Site, None);
    watches.follow(Kind::Placement, None);
    watches.follow_leases();
    while !watches.has_listed() {
        take_in(&mut placer, watches.next().await?, session.now());
    }
    let mut ticked_at = Duration::ZERO;
    loop {
        while let Some(change) = watches.try_next()? {
            take_in(&mut placer, change, session.now());
        }
        let now = session.now();
        if now.elapsed >= ticked_at + TICK {
            placer.tick(now);
            ticked_at = now.elapsed;
        }
        let jobs = placer.jobs(JOBS_AT_ONCE, now);
        if jobs.is_empty() {
            if let Ok(change) = tokio::time::timeout(TICK, watches.next()).await {
                take_in(&mut placer, change?, session.now());
            }
            continue;
        }
        let results = join_all(jobs.iter().map(|it| carry_out(api, it))).await;
        for (job, (written, result)) in jobs.into_iter().zip(results) {
            let now = session.now();
            for change in written {
                match change {
                    Written::Put(object) => placer.put(object, now),
                    Written::Removed(object) => placer.remove(&object, now),
                    Written::Nothing => {}
                }
            }
            let outcome = match result {
                Ok(()) => Outcome::Done,
                Err(Error::Conflict) => Outcome::Conflict,
                Err(Error::Refused(why)) => {
                    tracing::warn!("the API server refuses: {why}");
                    Outcome::Refused(why)
                }
                Err(error @ Error::Broken(_)) => return Err(error),
            };
            if let Some(subject) = job.subject {
                placer.finish(subject, outcome, now);
            }
        }
    }
}

fn take_in(placer: &mut Placer, change: Change, now: Now) {
    match change {
        Change::Put(object) => placer.put(object, now),
        Change::Removed(object) => placer.remove(&object, now),
        Change::Lease(namespace, lease) => placer.put_lease(&namespace, lease, now),
        Change::Listed => {}
    }
}

/// Makes a job's writes, up to the first that fails.
async fn carry_out(api: &ApiServer, job: &Job) -> (Vec<Written>, Result<(), Error>) {
    let mut written = Vec::new();
    for write in &job.writes {
        if let Write::Event(event) = write {
            tracing::info!("{}: {}", event.regarding.name, event.message);
        }
        match api.write(write).await {
            Ok(change) => written.push(change),
            Err(error) => return (written, Err(error)),
        }
    }
    (written, Ok(()))
}
