//! Gives the backups of a lost cluster to the one that has replaced it.

use std::collections::BTreeMap;

use hearth_client::backup_lock::exclude_others;
use hearth_client::executor::{self, Effects, Request};
use hearth_client::{Client, Code, Done, Loss, LossKind, Planned, Result, SnapshotName, impl_plan};
use hearth_common::plural::counted;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::catalog::ownership::{ClusterIdentity, ambiguity, describe_clusters};
use super::catalog::{Backup, CLUSTER_ID_TAG, Catalog, GUEST_ID_TAG};
use super::restic::{ID_BATCH, Restic};
use super::store::Store;
use crate::Scope;

/// Asks to take over another cluster's backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptRequest {
    /// That cluster's name or ID. The default is this cluster's name.
    pub from_cluster: Option<String>,
}

/// Plans to take backups over.
///
/// # Errors
/// A repository cannot be read, or not exactly one cluster is meant.
pub fn plan_adopt(client: &mut Client, request: &AdoptRequest) -> Result<Planned<AdoptRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<AdoptRequest> => Done);

impl Request<Scope> for AdoptRequest {
    type Found = Vec<Backup>;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Vec<Backup>)> {
        let store = Store::of(client)?;
        let mut catalog = store.read(&store.repositories()?)?;
        let wanted = self
            .from_cluster
            .clone()
            .unwrap_or(client.outline.cluster.to_string());
        catalog.complete.retain(|it| !it.is_own());
        let is_meant =
            |it: &&Backup| !it.is_own() && [&it.cluster, &it.cluster_id].contains(&&wanted);
        let complete = Vec::from_iter(catalog.complete.iter().filter(is_meant));
        let cluster = match &describe_clusters(complete.iter().copied())[..] {
            [cluster] => cluster.clone(),
            [] => {
                let others = describe_clusters(catalog.complete.iter());
                return Err(match others.is_empty() {
                    true => Code::NotFound.error("all backups are this cluster's already"),
                    false => ambiguity(
                        &format!("no backups to adopt from {wanted}, but some"),
                        &others,
                    ),
                });
            }
            several => return Err(ambiguity("backups", several)),
        };
        let backups = counted(complete.len(), "backup");
        let text = format!(
            "{backups} of cluster {cluster} come under this cluster's retention, and its next pruning removes those \
             that it does not keep. If that cluster still exists, it loses them"
        );
        let name = |it: &&Backup| SnapshotName {
            name: it.id.clone(),
            id: it.source,
        };
        let loss = Loss {
            snapshots: complete.iter().map(name).collect(),
            ..Loss::new(LossKind::Backup, &wanted, text)
        };
        let effects = Effects::step(format!("{backups} get this cluster's ID")).losing([loss]);
        let passes = catalog
            .partial
            .iter()
            .filter(|it| is_meant(it) && it.cluster_id == complete[0].cluster_id);
        Ok((
            effects,
            complete.iter().copied().chain(passes).cloned().collect(),
        ))
    }

    fn before_execution(&self, client: &mut Client) -> Result<impl Sized + use<>> {
        exclude_others(client)
    }

    fn run(&self, client: &mut Client, backups: Vec<Backup>, _: &Effects) -> Result<Done> {
        let (store, cluster) = (Store::of(client)?, ClusterIdentity::of(client)?);
        for config in store.repositories()? {
            client.step(format!("marking the backups in {}", config.location));
            let here = backups.iter().filter(|it| it.repository == config.location);
            mark(&store.restic(&config.location)?, here, &cluster)?;
        }
        Ok(Done::new(format!(
            "the backups of cluster {} are this cluster's now",
            backups[0].origin()
        )))
    }
}

/// Marks backups as those of `cluster`, and returns what the repository holds then.
pub fn mark<'a>(
    restic: &Restic,
    backups: impl Iterator<Item = &'a Backup>,
    cluster: &ClusterIdentity,
) -> Result<Catalog> {
    let (cluster_id, mut changes) = (cluster.id()?, BTreeMap::<_, Vec<&str>>::new());
    for backup in backups {
        let change = match backup.is_marked {
            true => [
                format!("--remove={CLUSTER_ID_TAG}={}", backup.cluster_id),
                format!("--add={CLUSTER_ID_TAG}={cluster_id}"),
            ],
            false => [
                format!("--add={GUEST_ID_TAG}={}", backup.guest_id),
                format!("--add={CLUSTER_ID_TAG}={cluster_id}"),
            ],
        };
        changes.entry(change).or_default().push(&backup.id);
    }
    for ([first, second], ids) in &changes {
        for batch in ids.chunks(ID_BATCH) {
            restic.run(&[&["tag", first, second], batch].concat())?;
        }
    }
    // restic reports success even if it could not write a tagged snapshot, or remove the former one.
    let mut catalog = Catalog::default();
    catalog.read(restic)?;
    if catalog
        .all()
        .any(|backup| changes.values().any(|it| it.contains(&backup.id.as_str())))
    {
        return Err(Code::Failed.error(format!(
            "restic could not mark all backups in {}: the repository must allow writing and deleting",
            restic.config.location
        )));
    }
    catalog.attribute(Some(cluster));
    Ok(catalog)
}
