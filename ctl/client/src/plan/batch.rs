//! Several operations for the cluster's log that are checked together.

use cluster_proto::state::types::Operation;

use super::loss::Loss;
use crate::cluster::submit::{rehearse, submit};
use crate::{Client, ClusterView, Result, Text};

/// Operations that the cluster is expected to accept.
#[derive(Debug, PartialEq)]
pub(crate) struct Batch {
    /// What to tell the user once they are applied.
    pub summary: Text,
    /// What they destroy.
    pub destroys: Vec<Loss>,
    /// The operations, in order.
    pub operations: Vec<Operation>,
}

impl Batch {
    /// An empty batch.
    pub fn new(summary: impl Into<Text>) -> Self {
        Self {
            summary: summary.into(),
            destroys: Vec::new(),
            operations: Vec::new(),
        }
    }

    /// A batch whose operations have succeeded on a copy of the cluster state.
    ///
    /// # Errors
    /// The cluster would refuse one of them.
    pub fn checked(
        view: &ClusterView,
        summary: impl Into<Text>,
        operations: Vec<Operation>,
    ) -> Result<Self> {
        let mut state = view.state.clone();
        for operation in &operations {
            rehearse(&mut state, operation.clone())?;
        }
        Ok(Self {
            operations,
            ..Self::new(summary)
        })
    }

    /// Submits the operations in order, and returns the summary.
    pub fn execute(self, client: &mut Client) -> Result<Text> {
        for operation in self.operations {
            submit(client, operation)?;
        }
        Ok(self.summary)
    }
}
