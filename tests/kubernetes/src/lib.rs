//! The harness for `scripts/test kubernetes` and `scripts/bench fleet`.
//!
//! A [`Fleet`] is a real etcd and `kube-apiserver` ([`ControlPlane`]) with the chart installed by Helm, the real
//! placer, and [`FakeSite`]s: the test kit's boards behind the real client library. All listen on loopback alone.
//! Functions panic where a test should fail, and each program's output is in the fleet's folder under
//! `target/kubernetes-tests`.

mod bridge;
mod control_plane;
mod fleet;
mod images;
mod process;
#[path = "../../../ctl/client/tests/client/simulation.rs"]
mod simulation;
mod site;

pub use bridge::Bridge;
pub use control_plane::ControlPlane;
pub use fleet::{Fleet, SiteOptions};
pub use images::ImageServer;
pub use process::{Process, eventually, output, project, results};
pub use site::FakeSite;
