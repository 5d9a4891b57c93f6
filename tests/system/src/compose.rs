//! A cluster with a Compose guest, and a registry that it can reach. It needs [`in_own_network`].
//!
//! [`in_own_network`]: crate::outside::in_own_network

use std::fs;
use std::process::Command;

use test_images::Registry;

use crate::{Cluster, outside, paths, uefi};

/// The address of the guest `apps`.
pub const ADDRESS: &str = "10.7.0.21";
/// A secret in each project's `.env`.
pub const PASSWORD: &str = "correct-horse-battery";

/// Makes the engine and the images. The first time, that needs this machine's network.
pub fn set_up() {
    uefi::set_up("compose", "containers/hearth-compose.tar");
}

/// A registry with the images of the projects in `tests/guests-material/compose`.
pub fn registry() -> Registry {
    let registry = Registry::start_at(outside::ADDRESS);
    for (name, archive) in [
        ("web:latest", "nginx"),
        ("postgres:17", "postgres"),
        ("redis:7", "redis"),
    ] {
        registry.push_archive(name, &paths::material(&format!("containers/{archive}.tar")));
    }
    registry
}

impl Cluster {
    /// Gives its guests the lab's gateway, which `[lab]` must turn on.
    ///
    /// # Panics
    /// If its configuration cannot be rewritten.
    pub fn use_gateway(&self) {
        let path = self.folder().join("cluster.toml");
        let text = fs::read_to_string(&path).expect("the configuration");
        fs::write(
            path,
            text.replace("[cluster]\n", "[cluster]\ngateway = '10.7.0.254'\n"),
        )
        .expect("a file");
    }

    /// Copies those projects into its folder, with a `.env` each, and writes Docker's settings for the `registry`.
    ///
    /// # Panics
    /// If a file cannot be written.
    pub fn write_projects(&self, registry: &Registry) {
        let (host, folder) = (registry.host(), self.folder());
        let mut copy = Command::new("cp");
        copy.arg("-r")
            .arg(paths::project().join("tests/guests-material/compose/."))
            .arg(folder);
        assert!(copy.status().expect("cp").success());
        for project in ["shop", "films", "idle"] {
            let variables = format!("REGISTRY={host}\nDB_PASSWORD={PASSWORD}\n");
            fs::write(folder.join(project).join(".env"), variables).expect("a file");
        }
        let settings = serde_json::json!({"insecure-registries": [host]});
        fs::write(folder.join("daemon.json"), settings.to_string()).expect("a file");
    }

    /// Creates the guest `apps` with one of them, and waits until its services are up.
    #[track_caller]
    pub fn create_compose_guest(&self, project: &str, options: &[&str]) {
        let line = format!(
            "guest create apps --compose {project} --file /etc/docker/daemon.json=daemon.json --memory 640M --size 1G \
             --address {ADDRESS}/24 --timeout 30m"
        );
        self.good(&Vec::from_iter(
            line.split(' ').chain(options.iter().copied()),
        ));
    }
}
