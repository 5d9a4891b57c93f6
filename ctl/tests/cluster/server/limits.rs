//! Where the server listens, and what it refuses.

use std::net::TcpStream;
use std::process::Command;

use serde_json::json;

use super::rig::{CLUSTER, Reply, Site, eventually};

#[test]
fn it_listens_on_a_network_only_with_tls_or_a_proxy() {
    let site = Site::start();
    let refusal = site
        .boards
        .says(3, &["serve", "--state=other", "--listen=0.0.0.0:0"]);
    assert!(
        refusal.contains("tokens would cross the network in the clear"),
        "{refusal}"
    );
    let refusal = site.boards.says(3, &["serve", "--listen=127.0.0.1:0"]);
    assert!(
        refusal.contains(&format!("runs already, at http://{}", site.address)),
        "{refusal}"
    );
    let refusal = site.boards.says(
        3,
        &[
            "serve",
            "--state=other",
            "--tls-cert=kernel",
            "--tls-key=kernel",
        ],
    );
    assert!(
        refusal.contains("cannot read a certificate as PEM from kernel"),
        "{refusal}"
    );
}

#[test]
fn curl_reaches_it_by_tls() {
    let folder = tempfile::tempdir().unwrap();
    let [certificate, key] =
        ["cert.pem", "key.pem"].map(|it| folder.path().join(it).display().to_string());
    let mut openssl = Command::new("openssl");
    openssl.args(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=hearth".split(' '),
    );
    openssl.args([
        "-addext",
        "subjectAltName=IP:127.0.0.1",
        "-out",
        &certificate,
        "-keyout",
        &key,
    ]);
    assert!(openssl.output().unwrap().status.success());
    let site = Site::of(CLUSTER, &["--tls-cert", &certificate, "--tls-key", &key]);
    let get = |scheme: &str, origin: &str| {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--cacert",
            &certificate,
            "--oauth2-bearer",
            &site.admin().secret,
        ]);
        curl.args(["--header", &format!("Origin: {origin}://{}", site.address)]);
        curl.arg(format!("{scheme}://{}/api/v1/session", site.address));
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    assert!(get("https", "https").contains("\"role\":\"admin\""));
    assert!(get("https", "http").contains("another site's page"));
    assert_eq!(get("http", "http"), "");
}

#[test]
fn bodies_are_bounded_and_their_mistakes_named() {
    let site = Site::start();
    let admin = site.admin();
    // The refusal comes before any of the body is sent.
    Reply::read(admin.open("POST /guests", &[], 1 << 30)).refused(413, "at most 65536 bytes");
    let chunked = format!("20000\r\n{}\r\n0\r\n\r\n", " ".repeat(0x20000));
    admin
        .send(
            "POST /guests",
            &["Transfer-Encoding: chunked"],
            chunked.as_bytes(),
        )
        .expect(413);
    admin
        .send("POST /guests", &[], b"[1]")
        .refused(400, "not a JSON object");
    admin
        .send("POST /guests", &[], "[".repeat(60_000).as_bytes())
        .expect(400);
    let nested = json!({ "size": { "min": 1, "max": "many" } });
    admin
        .change("PUT /groups/app", nested)
        .refused(400, "size.max: invalid type");
    admin
        .send("GET /guests/%ff", &[], b"")
        .refused(404, "nothing can have the name");
    admin
        .send("GET /nothing", &[], b"")
        .refused(404, "openapi.json lists the routes");
    admin
        .send("PATCH /status", &[], b"")
        .refused(405, "openapi.json lists the routes");
    let head = admin.send("GET /status", &[], b"").head;
    for header in [
        "content-security-policy: default-src 'none'",
        "cache-control: no-store",
        "nosniff",
    ] {
        assert!(head.contains(header), "{head}");
    }
}

#[test]
fn failed_sign_ins_are_limited_and_valid_tokens_go_on() {
    let site = Site::start();
    let guess = || {
        site.with_secret("hearth_guess")
            .send("GET /status", &[], b"")
    };
    let mut failures = 0;
    let refusal = eventually("a refusal", || {
        Some(guess()).filter(|it| it.status != 401).or_else(|| {
            failures += 1;
            None
        })
    });
    assert!(
        refusal.status == 429 && refusal.head.contains("retry-after: 60"),
        "{refusal:?}"
    );
    assert_eq!(failures, 10);
    assert_eq!(
        site.log().matches("failed sign-in from 127.0.0.1").count(),
        10
    );
    site.admin().get("/session");
}

#[test]
fn streams_uploads_and_tasks_are_limited() {
    let site = Site::start();
    let (admin, otto) = (site.admin(), site.user("otto", &["--role=operator"]));
    let open = |request: &str, headers: &[&str], length| {
        let connection = admin.open(request, headers, length);
        connection.peek(&mut [0]).unwrap();
        connection
    };
    let streams: Vec<_> = (0..32)
        .map(|_| open("GET /stream?only=tasks", &[], 0))
        .collect();
    admin
        .send("GET /stream", &[], b"")
        .refused(429, "32 streams");
    drop(streams);
    let _uploads = [(); 4].map(|()| open("POST /images", &["Expect: 100-continue"], 10));
    admin
        .send("POST /images", &[], b"x")
        .refused(429, "4 uploads");

    for _ in 0..6 {
        otto.plans("POST /cluster/disarm?review=true", json!({}));
    }
    otto.change("POST /cluster/arm", json!({}))
        .refused(429, "6 tasks of this token");
    admin.does("POST /cluster/arm", json!({}));
}

#[test]
fn a_connection_too_many_is_told_so() {
    let site = Site::start();
    let mut idle = Vec::new();
    // Idle connections time out, so they are topped up until the limit is seen.
    let refusal = eventually("a refusal", || {
        // Only 64 refused connections are answered at a time, so those beyond the limit must leave room for this one.
        let more = if idle.len() < 512 { 64 } else { 8 };
        idle.extend((0..more).map(|_| TcpStream::connect(&site.address).unwrap()));
        Some(site.admin().send("GET /session", &[], b"")).filter(|it| it.status != 200)
    });
    refusal.refused(429, "too many connections");
    assert!(idle.len() >= 512);
    drop(idle);
    site.admin().awaits("/session", |it| it["name"] == "root");
}
