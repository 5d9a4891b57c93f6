//! An API server with the chart, a placer, and fake sites.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::process::{Process, eventually, project, results};
use crate::{Bridge, ControlPlane, FakeSite, ImageServer};

/// What a test's site is like.
pub struct SiteOptions<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its labels.
    pub labels: Value,
    /// The number of its boards, up to 4.
    pub boards: usize,
}

/// Everything that a test needs. No operator or placer runs until it is started.
pub struct Fleet {
    /// The test's files and logs.
    pub folder: PathBuf,
    /// The API server.
    pub api: ControlPlane,
    /// Serves the guests' images.
    pub images: ImageServer,
    /// The sites, by name.
    pub sites: BTreeMap<String, FakeSite>,
    /// The chart's values.
    pub values: Value,
    /// What every operator and placer is started with.
    pub arguments: Vec<String>,
    bridges: BTreeMap<String, Bridge>,
}

impl Fleet {
    /// Founds the sites, which share a backup repository, and installs the chart.
    pub fn new(test: &str, sites: &[SiteOptions<'_>]) -> Self {
        let folder = results(test);
        test_kit::create_repository(&folder.join("backups"));
        std::fs::write(folder.join("backup.key"), test_kit::REPOSITORY_PASSWORD)
            .expect("the password");
        let backup = "[backup]\nrepository = '../backups'\npassword_file = '../backup.key'\nschedule = 'manual'\n";
        let found = |it: &SiteOptions<'_>| {
            FakeSite::found(it.name, &folder.join(it.name), it.boards, backup)
        };
        let values = sites
            .iter()
            .map(|it| (it.name.to_string(), json!({ "labels": it.labels })));
        let fleet = Self {
            api: ControlPlane::new(&folder),
            images: ImageServer::start(),
            sites: sites.iter().map(|it| (it.name.into(), found(it))).collect(),
            values: json!({ "sites": Value::from_iter(values) }),
            arguments: Vec::new(),
            bridges: BTreeMap::new(),
            folder,
        };
        fleet.install();
        fleet
    }

    /// Installs the chart, and gives each account a new token.
    pub fn install(&self) {
        self.api.install(&self.values);
        self.api
            .write_kubeconfig("placer", &self.folder.join("kubeconfig"));
        for (name, site) in &self.sites {
            self.api
                .write_kubeconfig(&format!("site {name}"), &site.folder.join("kubeconfig"));
        }
    }

    /// `hearth-operator` with the credentials in that folder.
    pub fn program(&self, folder: &std::path::Path) -> Command {
        let built = std::env::var_os("HEARTH_OPERATOR");
        let mut command = Command::new(
            built.map_or_else(|| project().join("target/hearth-operator"), PathBuf::from),
        );
        command
            .current_dir(folder)
            .env("XDG_CACHE_HOME", folder.join("cache"));
        command.arg("--kubeconfig=kubeconfig").args(&self.arguments);
        command
    }

    /// Starts a placer with further options.
    pub fn start_placer(&self, options: &[&str]) -> Process {
        let mut command = self.program(&self.folder);
        Process::start(
            command.arg("placer").args(options),
            &self.folder.join("placer.log"),
        )
    }

    /// The network of a site. From the first call on, its time passes by itself.
    pub fn bridge(&mut self, site: &str) -> &Bridge {
        self.bridges
            .entry(site.into())
            .or_insert_with(|| Bridge::start(&self.sites[site]))
    }

    /// Starts an operator for a site.
    pub fn start_operator(&mut self, site: &str) -> Process {
        let mut command = self.program(&self.sites[site].folder);
        command
            .args(["site", site])
            .args(&self.bridge(site).arguments);
        Process::start(&mut command, &self.folder.join(format!("{site}.log")))
    }

    /// A guest of 16 MiB that starts from a kernel. `spec` and `template` add keys or replace them.
    pub fn guest(&self, name: &str, spec: &Value, template: &Value) -> Value {
        let kernel = self.images.add("kernel", &[0x14; 4_096]);
        let mut guest = manifest("Guest", name, spec);
        guest["spec"]["template"] = json!({ "memory": "16Mi", "kernel": kernel });
        for (key, value) in template.as_object().into_iter().flatten() {
            guest["spec"]["template"][key] = value.clone();
        }
        guest
    }

    /// A service.
    pub fn service(&self, name: &str, spec: &Value) -> Value {
        manifest("GuestService", name, spec)
    }

    /// Runs `kubectl apply`.
    ///
    /// # Errors
    /// Its complaint.
    pub fn try_apply(&self, manifest: &Value) -> Result<String, String> {
        self.api
            .try_kubectl(&["apply", "--filename=-"], &manifest.to_string())
    }

    /// The same for a manifest that must be accepted.
    #[track_caller]
    pub fn apply(&self, manifest: &Value) {
        self.try_apply(manifest).unwrap();
    }

    /// An object, named as `kubectl get` takes it.
    ///
    /// # Errors
    /// The complaint of `kubectl`.
    pub fn get(&self, object: &str) -> Result<Value, String> {
        let arguments: Vec<_> = ["get", "--output=json"]
            .into_iter()
            .chain(object.split(' '))
            .collect();
        Ok(serde_json::from_str(&self.api.try_kubectl(&arguments, "")?).expect("JSON"))
    }

    /// Checks that an object's present spec has been judged, and that its condition Ready reads like `expected`: as
    /// "STATUS REASON: MESSAGE", with `*` for any text. Returns the object.
    ///
    /// # Errors
    /// How it reads instead.
    pub fn check(&self, object: &str, expected: &str) -> Result<Value, String> {
        let found = self.get(object)?;
        let mut conditions = found["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let ready = conditions
            .find(|it| it["type"] == "Ready")
            .ok_or("no condition")?;
        let [status, reason, message] =
            ["status", "reason", "message"].map(|it| ready[it].as_str().unwrap_or(""));
        let text = format!("{status} {reason}: {message}");
        let judged = &ready["observedGeneration"];
        let is_current = judged.is_null() || *judged == found["metadata"]["generation"];
        let mut parts = expected.split('*');
        let rest = text.strip_prefix(parts.next().unwrap_or_default());
        let rest =
            rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)));
        match is_current && rest.is_some() {
            true => Ok(found),
            false => Err(text),
        }
    }

    /// Waits until [`Self::check`] succeeds.
    #[track_caller]
    pub fn expect(&self, object: &str, expected: &str) -> Value {
        eventually(&format!("{object} to be {expected:?}"), || {
            self.check(object, expected)
        })
    }
}

fn manifest(kind: &str, name: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": "hearth.internal/v1alpha1",
        "kind": kind,
        "metadata": { "name": name, "namespace": "hearth" },
        "spec": spec,
    })
}
