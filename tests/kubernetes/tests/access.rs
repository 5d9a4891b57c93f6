//! What a site's credentials allow.

use hearth_operator::ApiServer;
use kubernetes::output;
use serde_json::{Value, json};

use crate::common::*;

#[test]
fn a_site_can_neither_read_nor_change_what_is_not_its_own() {
    let mut fleet = fleet("access", &[("bergen", "west"), ("oslo", "east")]);
    let running = start_all(&mut fleet);
    fleet.apply(&fleet.guest("web", &json!({ "everySite": true }), &json!({})));
    fleet.expect("guest web", "True Running: it is up at 2 sites");
    drop(running);
    let kubeconfig = fleet.sites["oslo"].folder.join("kubeconfig");
    let as_oslo = |line: &str, input: &str| {
        let mut kubectl = fleet.api.command("kubectl");
        output(
            kubectl.env("KUBECONFIG", &kubeconfig).args(line.split(' ')),
            input,
        )
    };
    let [own, other] = ["oslo", "bergen"]
        .map(|it| format!("/apis/hearth.internal/v1alpha1/namespaces/hearth-site-{it}"));
    let stored = |path: &str| fleet.api.kubectl(&format!("get --raw {path}"));
    let replace = |path: String| {
        as_oslo(
            &format!("replace --raw {path} --filename=-"),
            &stored(&path),
        )
    };

    assert!(as_oslo("get placements", "").unwrap().contains("web"));
    replace(format!("{own}/placements/web/status")).unwrap();
    let lease = "/apis/coordination.k8s.io/v1/namespaces/hearth-site-bergen/leases/hearth-operator";
    let reads = [
        "get placements --namespace=hearth-site-bergen",
        "get sites --namespace=hearth-site-bergen",
        "get events --namespace=hearth-site-bergen",
        "get lease hearth-operator --namespace=hearth-site-bergen",
        "get placements --all-namespaces",
        "get sites --all-namespaces",
        "get guests --namespace=hearth",
        "get secrets",
        "create token hearth-operator",
        "delete placement web",
        "delete placement web --namespace=hearth-site-bergen",
    ];
    let writes = [
        format!("{other}/placements/web"),
        format!("{other}/placements/web/status"),
        format!("{other}/sites/bergen/status"),
        format!("{own}/placements/web"),
        format!("{own}/sites/oslo"),
        "/apis/hearth.internal/v1alpha1/namespaces/hearth/guests/web/status".into(),
        lease.into(),
    ];
    for result in reads
        .map(|it| as_oslo(it, ""))
        .into_iter()
        .chain(writes.map(replace))
    {
        let refusal = result.unwrap_err();
        assert!(refusal.contains("forbidden"), "{refusal}");
    }

    // Its labels decide which guests it gets, so they must not come along with its status.
    let relabelled = stored(&format!("{own}/sites/oslo")).replace("east", "west");
    as_oslo(
        &format!("replace --raw {own}/sites/oslo/status --filename=-"),
        &relabelled,
    )
    .unwrap();
    assert_eq!(
        fleet.get(&site("oslo")).unwrap()["metadata"]["labels"]["region"],
        "east"
    );

    let mut impostor = fleet.program(&fleet.sites["oslo"].folder);
    let refusal = output(
        impostor.args(["site", "oslo", "--cluster=../bergen/cluster.toml"]),
        "",
    )
    .unwrap_err();
    assert!(
        refusal.contains("describes the cluster bergen"),
        "{refusal}"
    );

    let key = std::fs::read_to_string(fleet.sites["oslo"].folder.join("cluster.key")).unwrap();
    let everything = fleet
        .api
        .kubectl("get hearth,events,leases,secrets --all-namespaces --output=yaml");
    assert!(!everything.contains(key.trim()));
}

#[test]
fn what_one_site_writes_cannot_stop_the_placer() {
    let mut fleet = fleet("hostile", &[("bergen", "west"), ("oslo", "east")]);
    let mut running = start_all(&mut fleet);
    let web = |memory: &str| {
        fleet.guest(
            "web",
            &json!({ "site": "oslo" }),
            &json!({ "memory": memory }),
        )
    };
    fleet.apply(&web("16Mi"));
    fleet.expect("guest web", "True Running");
    drop(running.remove(1));
    let replace = |path: &str, change: &dyn Fn(&mut Value)| {
        let mut object =
            serde_json::from_str(&fleet.api.kubectl(&format!("get --raw {path}"))).unwrap();
        change(&mut object);
        let arguments = ["replace", "--raw", path, "--filename=-"];
        fleet
            .api
            .try_kubectl(&arguments, &object.to_string())
            .unwrap();
    };
    replace(
        "/apis/hearth.internal/v1alpha1/namespaces/hearth-site-oslo/placements/web/status",
        &|it| it["status"]["progress"] = "x".repeat(900_000).into(),
    );
    replace(
        "/apis/coordination.k8s.io/v1/namespaces/hearth-site-oslo/leases/hearth-operator",
        &|it| {
            it["spec"]["renewTime"] = "9999-12-31T23:59:59.000000Z".into();
            it["metadata"]["managedFields"][0]["time"] = "9999-12-31T23:59:59Z".into();
        },
    );
    fleet.apply(&web("32Mi"));
    fleet.apply(&fleet.guest("other", &json!({ "site": "bergen" }), &json!({})));
    fleet.expect("guest other", "True Running");
    let log = std::fs::read_to_string(fleet.folder.join("placer.log")).unwrap();
    assert!(
        !log.contains("cannot be read") && !log.contains("too large"),
        "{log}"
    );
}

/// `https_proxy` and a kubeconfig's `proxy-url` end in the same setting. Nothing is sent to either address.
#[test]
fn a_proxy_does_not_keep_the_operator_from_starting() {
    let cluster = json!({
        "server": "https://127.0.0.1:1",
        "proxy-url": "http://127.0.0.1:2",
        "insecure-skip-tls-verify": true,
    });
    let kubeconfig = json!({
        "current-context": "fleet",
        "contexts": [{ "name": "fleet", "context": { "cluster": "fleet", "user": "site" } }],
        "clusters": [{ "name": "fleet", "cluster": cluster }],
        "users": [{ "name": "site", "user": {} }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), kubeconfig.to_string()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime
        .block_on(ApiServer::connect(Some(file.path())))
        .unwrap();
}
