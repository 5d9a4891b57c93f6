//! etcd and `kube-apiserver` on loopback, without nodes or controllers.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Process, eventually, output, project};

/// An API server with its store.
pub struct ControlPlane {
    logs: PathBuf,
    /// The running API server and etcd. They end before their folder goes.
    processes: Option<(Process, Process)>,
    folder: TempDir,
    /// The ports of the API server, of etcd's clients, and of its peers.
    ports: [u16; 3],
}

impl ControlPlane {
    /// Starts an empty one, whose logs go to that folder.
    pub fn new(logs: &Path) -> Self {
        let listeners =
            [(); 3].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port"));
        let mut plane = Self {
            logs: logs.into(),
            processes: None,
            folder: TempDir::new().expect("a folder"),
            ports: listeners.map(|it| it.local_addr().expect("its address").port()),
        };
        let key = output(Command::new("openssl").args(["genrsa", "2048"]), "").expect("a key");
        let token = hearth_pack::secret::random_number()
            .expect("a token")
            .to_string();
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{ "name": "test", "cluster": {
                "server": format!("https://127.0.0.1:{}", plane.ports[0]),
                "certificate-authority": plane.path("certificates/apiserver.crt"),
            }}],
            "users": [{ "name": "admin", "user": { "token": token } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "admin" } }],
            "current-context": "test",
        });
        for (name, text) in [
            ("accounts.key", key),
            (
                "tokens.csv",
                format!("{token},admin,admin,system:masters\n"),
            ),
            ("kubeconfig", kubeconfig.to_string()),
        ] {
            fs::write(plane.path(name), text).expect("a file");
        }
        plane.start();
        plane
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.path("kubeconfig")
    }

    /// Starts both programs, and waits until they answer.
    pub fn start(&mut self) {
        let [port, client_port, peer_port] = self.ports;
        let [clients, peers] = [client_port, peer_port].map(|it| format!("http://127.0.0.1:{it}"));
        let mut etcd = Command::new("etcd");
        etcd.current_dir(&self.folder).args([
            "--data-dir=store".into(),
            format!("--listen-client-urls={clients}"),
            format!("--advertise-client-urls={clients}"),
            format!("--listen-peer-urls={peers}"),
            format!("--initial-advertise-peer-urls={peers}"),
            format!("--initial-cluster=default={peers}"),
        ]);
        let mut server = Command::new("kube-apiserver");
        server
            .current_dir(&self.folder)
            .args([
                format!("--etcd-servers={clients}"),
                format!("--secure-port={port}"),
            ])
            .args([
                "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1",
                "--endpoint-reconciler-type=none",
                "--cert-dir=certificates",
                "--service-account-key-file=accounts.key",
                "--service-account-signing-key-file=accounts.key",
                "--service-account-issuer=https://127.0.0.1",
                "--token-auth-file=tokens.csv",
                "--authorization-mode=RBAC",
            ]);
        let etcd = Process::start(&mut etcd, &self.logs.join("etcd.log"));
        self.processes = Some((
            Process::start(&mut server, &self.logs.join("apiserver.log")),
            etcd,
        ));
        eventually("the API server", || {
            self.try_kubectl(&["get", "--raw", "/readyz"], "")
        });
    }

    /// Kills both programs.
    pub fn stop(&mut self) {
        self.processes = None;
    }

    /// The API server and etcd, which must be running.
    pub fn processes(&self) -> &(Process, Process) {
        self.processes.as_ref().expect("it runs")
    }

    /// Copies the store as a power cut would leave it, while the API server keeps running.
    pub fn back_up(&self, name: &str) {
        self.processes().1.signal("STOP");
        self.copy("store", name);
        self.processes().1.signal("CONT");
    }

    /// Starts again from such a copy, or with `None` from an empty store.
    pub fn restore(&mut self, name: Option<&str>) {
        self.stop();
        fs::remove_dir_all(self.path("store")).expect("the store");
        name.inspect(|it| self.copy(it, "store"));
        self.start();
    }

    fn copy(&self, from: &str, to: &str) {
        output(
            Command::new("cp")
                .current_dir(&self.folder)
                .args(["-a", from, to]),
            "",
        )
        .expect("a copy");
    }

    /// A program that uses the administrator's kubeconfig, and keeps its caches here.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .env("KUBECONFIG", self.kubeconfig())
            .env("HOME", self.folder.path());
        command
    }

    /// Runs `kubectl` in the fleet's namespace, unless the arguments name another.
    ///
    /// # Errors
    /// What it has printed, if it fails.
    pub fn try_kubectl(&self, arguments: &[&str], input: &str) -> Result<String, String> {
        output(
            self.command("kubectl")
                .arg("--namespace=hearth")
                .args(arguments),
            input,
        )
    }

    /// The same for a line of words that must succeed.
    #[track_caller]
    pub fn kubectl(&self, line: &str) -> String {
        let arguments: Vec<_> = line.split_whitespace().collect();
        self.try_kubectl(&arguments, "")
            .unwrap_or_else(|why| panic!("kubectl {line}: {why}"))
    }

    /// Installs or upgrades the chart.
    #[track_caller]
    pub fn install(&self, values: &Value) {
        let mut helm = self.command("helm");
        helm.args([
            "upgrade",
            "--install",
            "hearth",
            "--namespace=hearth",
            "--create-namespace",
            "--values=-",
        ]);
        output(
            helm.arg(project().join("ctl/kubernetes/chart")),
            &values.to_string(),
        )
        .unwrap();
    }

    /// Writes the kubeconfig of an account of the chart. `account` is `placer`, or `site NAME`.
    pub fn write_kubeconfig(&self, account: &str, to: &Path) {
        let mut script = self.command(project().join("ctl/kubernetes/kubeconfig"));
        fs::write(to, output(script.args(account.split(' ')), "").unwrap()).expect("a kubeconfig");
    }

    /// How many requests have written to anything but Leases, by the API server's own count. Its checks of rights and
    /// tokens store nothing.
    pub fn writes(&self) -> u64 {
        let metrics = self.kubectl("get --raw /metrics");
        let is_write = |line: &&str| {
            let has = |verb| line.contains(&format!("verb=\"{verb}\""));
            line.starts_with("apiserver_request_total{")
                && ["POST", "PUT", "PATCH", "APPLY", "DELETE"]
                    .into_iter()
                    .any(has)
                && !line.contains("resource=\"leases\"")
        };
        let counts = metrics
            .lines()
            .filter(is_write)
            .filter_map(|it| it.rsplit(' ').next());
        counts.flat_map(str::parse::<f64>).sum::<f64>() as u64
    }
}
