//! Who may do what.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};

use super::rig::{Reply, Site, User, eventually, volume_bytes};

/// Every route, by the least role that may use it, and by whether a token for some guests may. This is written down
/// here a second time, so that no route gets its role by accident.
const ROUTES: [(&str, bool, &str); 6] = [
    ("public", true, "openapi sign_in"),
    (
        "viewer",
        true,
        "whoami sign_out status overview list_guests get_guest explain_guest guest_load list_events stream list_tasks \
         get_task get_protection list_snapshots list_guest_volumes list_backups get_container list_projects",
    ),
    (
        "viewer",
        false,
        "explain board_load top inventory metrics board_log get_balance list_volumes list_templates list_services \
         list_groups list_notifications list_all_backups previous_board_log",
    ),
    (
        "operator",
        true,
        "confirm_task cancel_task start_guest stop_guest restart_guest shut_down_guest reboot_guest wake_guest \
         migrate_guest cancel_migration protect_guest take_snapshot delete_snapshot roll_back save_guest console \
         console_output export_volume diff_volume check_volume grow_volume set_copies move_copy list_images \
         download_image delete_image back_up_guest try_restore restore_backup get_guest_settings container_log exec \
         shell send_project get_project project_log restart_project remove_project",
    ),
    (
        "operator",
        false,
        "delete_guest scale_guest restore_guest create_guest create_kernel_guest clone_guest drain_board undrain_board \
         arm disarm set_balance rebalance lab_kill lab_restart lab_cut lab_heal create_volume copy_volume upload_image \
         add_template delete_template create_service delete_service set_group delete_group set_guest_policy \
         change_settings add_disk remove_disk eject_iso add_nic remove_nic rename_guest revert_guest \
         check_image create_container_guest update_container",
    ),
    (
        "admin",
        false,
        "apply upgrade convert_disks reform replace_board renew_key finish_key remove_volume import_volume force_copy \
         fetch_image restore_backup_as adopt_backups list_backup_files download_backup_file \
         prune_backups forget_backups get_settings set_up_backups turn_off_backups set_up_notifications \
         remove_notifications test_notifications list_tokens create_token revoke_token update_container_group",
    ),
];

/// The status of a request whose query is wrong. That is checked after access and before anything else, so 400 means
/// that it would have been let in, and nothing changes.
fn probe(user: &User<'_>, request: &str, headers: &[&str]) -> u16 {
    user.send(&format!("{request}?no-such-parameter=1"), headers, b"")
        .status
}

pub fn operations(document: &Value) -> BTreeMap<String, (String, Value)> {
    let mut all = BTreeMap::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let request = format!("{} {}", method.to_uppercase(), &path["/api/v1".len()..]);
            let id = operation["operationId"].as_str().unwrap();
            assert!(
                all.insert(id.to_string(), (request, operation.clone()))
                    .is_none(),
                "{id}"
            );
        }
    }
    all
}

#[test]
fn every_route_against_every_kind_of_caller() {
    let site = Site::start();
    let ranks = ["public", "viewer", "operator", "admin"];
    let rank = |role: &str| ranks.iter().position(|it| *it == role).unwrap();
    let (nobody, expired) = (
        site.with_secret(""),
        site.user("old", &["--role=admin", "--expires=1s"]),
    );
    let (viewer, operator) = (
        site.user("v", &["--role=viewer"]),
        site.user("o", &["--role=operator"]),
    );
    let tenant = site.user("t", &["--role=operator", "--guest=db"]);
    let admin = site.admin();
    eventually("the token to expire", || {
        site.tokens(&["list"]).contains("expired").then_some(())
    });
    assert_eq!(probe(&expired, "GET /status", &[]), 401);

    let mut documented = operations(&nobody.get("/openapi.json"));
    for (role, is_for_tenants, ids) in ROUTES {
        for id in ids.split_whitespace() {
            let (template, operation) = documented.remove(id).unwrap_or_else(|| panic!("{id}"));
            assert_eq!(
                operation["x-hearth-role"].as_str().unwrap_or("public"),
                role,
                "{id}"
            );
            let named = |guest| {
                template
                    .replace("{guest}", guest)
                    .replace("{task}", "1")
                    .replace(['{', '}'], "")
            };
            let request = named("db");
            for header in [
                "Origin: http://127.0.0.1:8080",
                "Origin: null",
                "Host: rebound.example",
            ] {
                assert_eq!(
                    probe(&admin, &request, &[header]),
                    403,
                    "{id} with {header}"
                );
            }
            if role == "public" {
                continue;
            }
            assert_eq!(probe(&nobody, &request, &[]), 401, "{id} without a token");
            assert!(
                [401, 429].contains(&probe(&expired, &request, &[])),
                "{id} with an expired token"
            );
            let expected = |is_allowed| if is_allowed { 400 } else { 403 };
            for (user, has) in [
                (&viewer, "viewer"),
                (&operator, "operator"),
                (&admin, "admin"),
            ] {
                assert_eq!(
                    probe(user, &request, &[]),
                    expected(rank(has) >= rank(role)),
                    "{id} as {has}"
                );
            }
            assert_eq!(
                probe(&tenant, &request, &[]),
                expected(is_for_tenants),
                "{id} for one guest"
            );
            if template.contains("{guest}") {
                assert_eq!(
                    probe(&tenant, &named("web"), &[]),
                    403,
                    "{id} for another guest"
                );
            }
        }
    }
    assert_eq!(
        Vec::from_iter(documented.keys()),
        [""; 0],
        "these routes have no row"
    );
    assert_eq!(admin.get("/tasks")["tasks"], json!([]));
}

#[test]
fn a_token_follows_its_guest_and_never_reaches_a_namesake() {
    let site = Site::start();
    let admin = site.admin();
    let tenant = site.user("anna", &["--role=operator", "--guest=web"]);
    let session = sign_in(&site, &tenant.secret).expect(200)["session"].clone();
    let session = site.with_secret(session.as_str().unwrap());
    tenant.get("/guests/web");
    for (from, to) in [("web", "shop"), ("db", "web")] {
        admin.does(
            &format!("POST /guests/{from}/rename"),
            json!({ "name": to }),
        );
    }
    for user in [&tenant, &session] {
        user.get("/guests/shop");
        user.change("POST /guests/web/stop", json!({}))
            .refused(403, "limited to these guests: shop");
    }
    admin.confirms("POST /guests/shop/stop", json!({ "force": true }));
    admin.confirms("DELETE /guests/shop", json!({}));
    tenant
        .change("POST /guests/shop/stop", json!({}))
        .refused(403, "limited to these guests: shop (deleted)");
    assert_eq!(tenant.get("/status")["guests"], json!([]));
}

#[test]
fn a_token_for_one_guest_sees_and_reaches_no_other() {
    let site = Site::start();
    let (admin, tenant) = (
        site.admin(),
        site.user("anna", &["--role=operator", "--guest=db"]),
    );
    admin.confirms("POST /guests/files/restart", json!({}));
    site.boards.off("gamma");
    admin.awaits("/status", |it| {
        it["troubles"].to_string().contains("guest files")
    });
    for path in [
        "/status",
        "/overview",
        "/guests",
        "/events",
        "/tasks",
        "/guests/db/volumes",
    ] {
        let answer = tenant.get(path).to_string();
        for stranger in ["files", "\"web\"", "orphan", "store"] {
            assert!(
                !answer.contains(stranger),
                "{path} names {stranger}: {answer}"
            );
        }
    }
    assert!(
        tenant.get("/status")["troubles"]
            .to_string()
            .contains("board gamma is offline")
    );
    let early = site.user("bert", &["--role=operator", "--guest=future"]);
    for refusal in [
        early.send("GET /guests/future/snapshots", &[], b""),
        early.change("POST /guests/future/start", json!({})),
    ] {
        assert_eq!(refusal.expect(404)["trouble"], "there is no guest future");
    }
    tenant
        .send("GET /tasks/1", &[], b"")
        .refused(404, "no task 1");
    tenant
        .change("POST /tasks/1/cancel", json!({}))
        .refused(404, "no task 1");
    tenant
        .change("POST /guests/db/stop", json!({ "guest": "web" }))
        .refused(400, "follows from the path");
    for volume in ["store", "orphan"] {
        let request = format!("POST /volumes/{volume}/export");
        tenant
            .change(&request, json!({}))
            .refused(403, "limited to these guests: db");
    }
    let elsewhere = json!({ "bytes": 2 << 20, "boards": ["gamma"] });
    tenant
        .change("POST /volumes/data/grow", elsewhere)
        .refused(403, "needs the role admin");
}

#[test]
fn trunks_and_volumes_that_are_not_new_need_an_admin() {
    let site = Site::start();
    let (admin, operator) = (site.admin(), site.user("otto", &["--role=operator"]));
    let guest = |user: &User<'_>, name: &str, key: &str, devices: Value| {
        let kernel = user.upload(&[1; 5_000]);
        json!({ "name": name, "kernel": kernel, "memory_mib": 16, "board": "beta", key: devices })
    };
    for (key, devices) in [
        ("nics", json!([{ "trunk": true }])),
        ("disks", json!([{ "volume": "orphan" }])),
        ("disks", json!([{ "volume": "store", "read_only": true }])),
    ] {
        let request = guest(&operator, "spy", key, devices);
        operator
            .change("POST /kernel-guests", request)
            .refused(403, "needs the role admin");
    }
    operator
        .change("POST /volumes/orphan/export", json!({}))
        .refused(403, "no guest's volume");
    let saved = json!({ "name": "nas", "template": "debian", "save": true });
    operator
        .change("POST /guests", saved)
        .refused(403, "changing cluster.toml");

    let own = guest(
        &operator,
        "own",
        "disks",
        json!([{ "volume": "new", "size_mib": 1 }]),
    );
    operator.does("POST /kernel-guests", own);
    operator.does("POST /guests/own/disks", json!({ "size_mib": 1 }));
    for (request, body, why) in [
        (
            "POST /guests/own/disks",
            json!({ "volume": "orphan" }),
            "a disk's volume",
        ),
        (
            "POST /guests/own/nics",
            json!({ "nic": { "trunk": true } }),
            "a trunk",
        ),
        (
            "DELETE /guests/own",
            json!({ "volumes": true }),
            "deleting volumes",
        ),
        (
            "POST /guests/db/rename",
            json!({ "name": "sql" }),
            "a guest of cluster.toml",
        ),
    ] {
        operator.change(request, body).refused(403, why);
    }
    admin.does(
        "POST /kernel-guests",
        guest(&admin, "router", "nics", json!([{ "trunk": true }])),
    );
    operator
        .change("POST /guests/router/clone", json!({ "name": "spy" }))
        .refused(403, "with a trunk");
    operator
        .change("PUT /groups/spies", json!({ "from": "router" }))
        .refused(403, "with a trunk");

    // A copy of the tenant's volume would overwrite somebody's unused one of the same name.
    site.boards.disk("gamma", |disk| {
        disk.volumes.entry("data".into()).or_default().bytes = volume_bytes("theirs")
    });
    let tenant = site.user("anna", &["--role=operator", "--guest=db"]);
    tenant
        .change("POST /guests/db/volumes/move", json!({ "to": "gamma" }))
        .refused(403, "unused volume data");
    tenant
        .change("POST /volumes/data/copies", json!({ "copies": 3 }))
        .refused(409, "unused volume data");
}

#[test]
fn no_request_names_a_file_and_no_answer_has_the_key() {
    let site = Site::start();
    let admin = site.admin();
    fs::write(site.boards.path("secret"), "ssh-ed25519 AAAASECRET").unwrap();
    let path = site.boards.path("cluster.key");
    for key in ["image", "iso", "firmware", "user_data"] {
        for name in [
            path.to_str().unwrap(),
            "http://127.0.0.1:1/x",
            "sha256:../../cluster.key",
        ] {
            admin
                .change("POST /guests", json!({ "name": "spy", key: name }))
                .refused(400, "by its digest");
        }
    }
    let with_key_file = json!({ "name": "spy", "template": "debian", "ssh_keys": ["secret"] });
    admin
        .change("POST /guests", with_key_file)
        .refused(400, "text of a .pub file");
    // A template's name is not looked up in the server's folder, which has a file of that name.
    let template = json!({ "name": "spy", "template": "kernel", "memory_mib": 128 });
    admin
        .change("POST /guests", template)
        .refused(404, "template kernel");
    admin
        .change("POST /guests/db/save", json!({ "file": "/tmp/x" }))
        .refused(400, "unknown field");
    let url = json!({ "url": format!("file://{}", path.display()), "sha256": "0".repeat(64) });
    admin
        .change("POST /downloads", url)
        .refused(400, "must begin with http");

    let key = fs::read_to_string(&path).unwrap();
    let key = key.lines().find(|it| it.len() == 64).unwrap();
    admin.confirms("POST /cluster/key/renew", json!({}));
    let answers = ["/overview", "/tasks", "/events"].map(|it| admin.get(it).to_string());
    assert!(!answers.concat().contains(key) && !site.log().contains(key));
}

fn sign_in(site: &Site, secret: &str) -> Reply {
    site.with_secret("").send(
        "POST /session",
        &[],
        json!({ "token": secret }).to_string().as_bytes(),
    )
}

#[test]
fn a_browser_gets_its_link_from_a_private_file() {
    use std::os::unix::fs::PermissionsExt as _;

    let site = Site::start();
    let (browser, arguments) = (site.boards.path("browser"), site.boards.path("arguments"));
    fs::write(
        &browser,
        "#!/bin/sh\nprintf %s \"$*\" >\"$0.new\" && mv \"$0.new\" \"${0%/*}/arguments\"\n",
    )
    .unwrap();
    fs::set_permissions(&browser, fs::Permissions::from_mode(0o700)).unwrap();
    let mut web = site.boards.command(&["web"]);
    assert!(
        web.env("BROWSER", &browser)
            .output()
            .unwrap()
            .status
            .success()
    );
    let page = (0..3_000).find_map(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        fs::read_to_string(&arguments).ok()
    });
    let page = page.expect("the browser was started");
    assert_eq!(
        fs::metadata(&page).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let text = fs::read_to_string(&page).unwrap();
    let code = text
        .split_once("#login=")
        .unwrap()
        .1
        .split('"')
        .next()
        .unwrap();
    assert!(!page.contains(code));
    sign_in(&site, code).expect(200);
}

#[test]
fn a_link_signs_in_once_and_revoking_ends_sessions() {
    let site = Site::start();
    let link = site.link();
    let code = link.split_once("#login=").unwrap().1;
    assert_eq!(
        probe(&site.with_secret(code), "GET /status", &[]),
        401,
        "a link is no token"
    );
    let session = sign_in(&site, code).expect(200);
    assert_eq!(
        session["user"],
        json!({ "name": "local", "role": "admin", "guests": [] })
    );
    sign_in(&site, code).refused(401, "unknown");
    let local = site.with_secret(session["session"].as_str().unwrap());
    sign_in(&site, &local.secret).refused(401, "unknown");
    local.send("DELETE /session", &[], b"").expect(204);
    assert_eq!(probe(&local, "GET /status", &[]), 401);

    let anna = site.user("anna", &["--role=operator"]);
    let browser = site.with_secret(
        sign_in(&site, &anna.secret).expect(200)["session"]
            .as_str()
            .unwrap(),
    );
    browser.upload(b"hers");
    for entry in fs::read_dir(site.boards.path("cluster.server")).unwrap() {
        let stored = String::from_utf8_lossy(&fs::read(entry.unwrap().path()).unwrap_or_default())
            .into_owned();
        assert!(!stored.contains(&anna.secret[7..]) && !stored.contains(&browser.secret[7..]));
    }
    let stream = browser.open("GET /stream?only=tasks", &[], 0);
    stream.peek(&mut [0]).unwrap();
    assert_eq!(site.tokens(&["revoke", "anna"]), "revoked anna\n");
    assert!(
        Reply::read(stream).body.ends_with(b"0\r\n\r\n"),
        "the stream has ended"
    );
    assert_eq!(
        [&anna, &browser].map(|it| probe(it, "GET /status", &[])),
        [401, 401]
    );
    let namesake = site.user("anna", &["--role=operator"]);
    assert_eq!(namesake.get("/images")["images"], json!([]));
}

#[test]
fn a_token_creates_none_that_outlives_it() {
    let site = Site::start();
    let session = |secret: &str| {
        site.with_secret(
            sign_in(&site, secret).expect(200)["session"]
                .as_str()
                .unwrap(),
        )
    };
    let request = |user: &User<'_>, name: &str, days: Option<u32>| {
        let body =
            json!({ "name": name, "role": "admin", "lifetime_s": days.map(|it| it * 86_400) });
        user.send("POST /tokens", &[], body.to_string().as_bytes())
    };
    let create = |user: &User<'_>, name, days| {
        session(
            request(user, name, days).expect(200)["token"]
                .as_str()
                .unwrap(),
        )
    };
    let local = session(site.link().split_once("#login=").unwrap().1);
    let anna = create(&local, "anna", Some(30));
    let bert = create(&anna, "bert", None);
    let cleo = create(&bert, "cleo", Some(90));
    let dora = create(&local, "dora", None);
    request(&anna, "dora", None).refused(409, "already");
    request(&anna, "..", None).refused(400, "cannot be");

    let tokens = &dora.get("/tokens")["tokens"];
    let expiries = [0, 1, 2, 3].map(|at| tokens[at]["expires_unix_ms"].as_i64());
    assert!(expiries[0].is_some());
    assert_eq!(expiries[1..], [expiries[0], expiries[0], None]);
    dora.send("DELETE /tokens/local", &[], b"").expect(200);
    let answer = dora.send("DELETE /tokens/anna", &[], b"").expect(200);
    assert_eq!(answer["revoked"], json!(["anna", "bert", "cleo"]));
    for user in [local, anna, bert, cleo] {
        assert_eq!(probe(&user, "GET /status", &[]), 401);
    }
    for record in [site.log(), dora.get("/events").to_string()] {
        assert!(record.contains("bert created token cleo with the role admin"));
        assert!(record.contains("dora revoked token cleo") && !record.contains("hearth_"));
    }
}

#[test]
fn mistakes_with_tokens_are_explained() {
    let site = Site::start();
    for (words, complaint) in [
        ("create root --role=viewer", "there is a token root already"),
        ("create local --role=viewer", "stands for the links"),
        ("create a/b --role=viewer", "letters, digits"),
        ("create x --role=boss", "viewer, operator and admin"),
        (
            "create x --role=admin --guest=db",
            "an admin reaches all guests",
        ),
        (
            "create x --role=viewer --guest=No_Guest",
            "cannot be a guest's name",
        ),
        ("create x --role=viewer --expires=90", "with its unit"),
        ("revoke nobody", "there is no token nobody"),
        (
            "list --cluster=typo.toml",
            "there is no configuration typo.toml",
        ),
    ] {
        let said = site.tokens(&words.split(' ').collect::<Vec<_>>());
        assert!(said.contains(complaint), "{words}: {said}");
    }
    let list = site.tokens(&["list"]);
    assert!(
        list.lines().count() == 2 && list.contains("root   admin  all"),
        "{list}"
    );
}
