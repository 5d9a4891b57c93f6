//! Uploads, downloads, and who can use them.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener};
use std::os::unix::fs::MetadataExt as _;

use nix::sys::signal::Signal;
use serde_json::json;

use super::rig::{Reply, Site, eventually, volume_bytes};

const HELLO_SHA256: &str = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";

fn stored_files(site: &Site) -> Vec<fs::Metadata> {
    let (mut folders, mut files) = (vec![site.boards.path("cluster.server/images")], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(file) if file.is_file() => files.push(file),
                _ => folders.push(entry.path()),
            }
        }
    }
    files
}

#[test]
fn an_upload_comes_back_whole_and_its_zeros_take_no_space() {
    let site = Site::start();
    let admin = site.admin();
    let mut bytes = vec![0; 8 << 20];
    for at in [0, 4_095, 4_096, 100_001, 5 << 20] {
        bytes[at] = 0xa5;
    }
    let digest = admin.upload(&bytes);
    let download = admin.send(&format!("GET /images/{digest}"), &[], b"");
    assert!(download.body == bytes && download.head.contains("attachment; filename=\"disk.img\""));
    assert!(stored_files(&site)[0].blocks() * 512 < 1 << 20);
}

#[test]
fn a_bad_upload_leaves_nothing() {
    let site = Site::start();
    let admin = site.admin();
    admin
        .send("POST /images", &[], b"")
        .refused(400, "the upload is empty");
    let checked = format!("POST /images?digest=sha256:{HELLO_SHA256}");
    admin
        .send(&checked, &[], b"hellO")
        .refused(422, "it was not kept");
    Reply::read(admin.open("POST /images", &[], 2 << 40)).refused(413, "an image has at most");

    let mut broken_off = admin.open("POST /images", &[], 1 << 20);
    broken_off.write_all(&[1; 1_000]).unwrap();
    eventually("the upload to begin", || stored_files(&site).pop());
    broken_off.shutdown(Shutdown::Both).unwrap();
    eventually("its file to go", || {
        stored_files(&site).is_empty().then_some(())
    });
    assert_eq!(admin.get("/images")["images"], json!([]));
    assert_eq!(admin.send(&checked, &[], b"hello").expect(200)["bytes"], 5);
}

#[test]
fn an_image_belongs_to_whoever_added_it() {
    let site = Site::start();
    let (anna, otto) = (
        site.user("anna", &["--role=operator"]),
        site.user("otto", &["--role=operator"]),
    );
    let digest = anna.upload(&volume_bytes("hers"));
    otto.send(&format!("GET /images/{digest}"), &[], b"")
        .refused(404, "has no image");
    otto.change(
        "POST /templates",
        json!({ "name": "stolen", "image": digest }),
    )
    .refused(404, "has no image");
    otto.upload(&volume_bytes("hers"));
    anna.confirms(&format!("DELETE /images/{digest}"), json!({}));
    assert_eq!(otto.get("/images")["images"][0]["digest"], digest);
    assert_eq!(stored_files(&site).len(), 1);
    site.admin()
        .confirms(&format!("DELETE /images/{digest}"), json!({}));
    assert!(stored_files(&site).is_empty());
}

#[test]
fn a_web_page_replaces_no_volume() {
    let site = Site::start();
    let admin = site.admin();
    let image = admin.upload(b"<html>404</html>");
    admin
        .change("POST /volumes/orphan/import", json!({ "image": image }))
        .refused(400, "disk.img is a web page. If you meant");
    admin.plans(
        "POST /volumes/orphan/import",
        json!({ "image": image, "raw": true }),
    );
}

/// Makes `good.zip` with a disk that boots, its `SHA512SUMS`, and `bad.zip` without a disk.
fn publish(site: &Site) {
    let script =
        "mkdir -p EFI/BOOT; echo x >EFI/BOOT/BOOTAA64.EFI; mformat -C -i disk -T 2048 -h 1 -s 32
         mcopy -s -i disk EFI ::; zip -q good.zip disk; zip -qr bad.zip EFI; sha512sum *.zip >SHA512SUMS";
    let mut shell = std::process::Command::new("sh");
    shell
        .args(["-ec", script])
        .current_dir(site.boards.path(""));
    assert!(shell.status().unwrap().success());
}

#[test]
fn the_server_and_a_command_fetch_an_archive_by_its_checksum_list() {
    let site = Site::start();
    publish(&site);
    let (mirror, folder) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        site.boards.path(""),
    );
    let [url, list] = ["good.zip", "SHA512SUMS"]
        .map(|it| format!("http://{}/{it}", mirror.local_addr().unwrap()));
    std::thread::spawn(move || {
        for mut connection in mirror.incoming().flatten() {
            let mut request = [0; 4_096];
            let _ = connection.read(&mut request);
            let name = if request.starts_with(b"GET /good") {
                "good.zip"
            } else {
                "SHA512SUMS"
            };
            let file = fs::read(folder.join(name)).unwrap();
            let _ = connection.write_all(&[b"HTTP/1.0 200 OK\r\n\r\n", &*file].concat());
        }
    });
    let request = json!({ "url": url, "checksum": list });
    assert_eq!(
        site.admin().does("POST /downloads", request)["name"],
        "good.zip"
    );

    let create = format!(
        "guest create nas --image {url} --checksum {list} --firmware kernel --memory 128M --stopped --save"
    );
    let mut command = site.boards.command(&Vec::from_iter(create.split(' ')));
    let output = command
        .env("XDG_CACHE_HOME", site.boards.path("cache"))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && said.contains("the disk in it is used"),
        "{said}"
    );
    let configuration = fs::read_to_string(site.boards.path("cluster.toml")).unwrap();
    assert!(configuration.contains(&format!("checksum = \"{list}\"")));
}

#[test]
fn an_upload_is_checked_before_any_guest_is_made_of_it() {
    let site = Site::start();
    let admin = site.admin();
    publish(&site);
    let check = |name| {
        let digest = admin.upload(&fs::read(site.boards.path(name)).unwrap());
        format!("POST /images/{digest}/check")
    };
    let answer = admin.does(&check("good.zip"), json!({}));
    assert_eq!(
        (&answer["bytes"], &answer["is_iso"]),
        (&json!(1 << 20), &json!(false))
    );
    admin
        .change(&check("bad.zip"), json!({}))
        .refused(400, "disk.img is a zip archive without a boot disk");
}

#[test]
fn deleting_an_old_backup_leaves_a_newer_one_with_the_same_bytes() {
    let site = Site::start();
    let admin = site.admin();
    let export = || admin.does("POST /volumes/orphan/export", json!({}))["image"]["digest"].clone();
    let (old, new) = (export(), export());
    assert_eq!(old, new);
    let path = format!("/images/{}", old.as_str().unwrap());
    let (delete, download) = (format!("DELETE {path}"), format!("GET {path}"));
    let twice = &admin.plans(&delete, json!({}))["id"];
    admin.confirms(&delete, json!({}));
    admin
        .change(&format!("POST /tasks/{twice}/confirm"), json!({}))
        .refused(409, "since the plan was made");
    assert!(admin.send(&download, &[], b"").body == volume_bytes("orphan"));
    admin.confirms(&delete, json!({}));
    admin.send(&download, &[], b"").expect(404);
}

#[test]
fn an_error_names_an_image_and_not_the_servers_path() {
    let site = Site::start();
    let request = json!({ "name": "nas", "image": site.admin().upload(&volume_bytes("no loader")), "memory_mib": 128 });
    let error = site
        .admin()
        .change("POST /guests", request)
        .expect(400)
        .to_string();
    assert!(
        error.contains("disk.img") && !error.contains("cluster.server"),
        "{error}"
    );
}

#[test]
fn an_admin_has_the_server_fetch_a_url() {
    let site = Site::start();
    let mirror = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/hello.img", mirror.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut connection, _) = mirror.accept().unwrap();
        let _ = connection.read(&mut [0; 4_096]);
        connection
            .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello")
            .unwrap();
    });
    let image = site.admin().does(
        "POST /downloads",
        json!({ "url": url, "sha256": HELLO_SHA256 }),
    );
    assert_eq!(
        (&image["name"], &image["digest"]),
        (
            &json!("hello.img"),
            &json!(format!("sha256:{HELLO_SHA256}"))
        )
    );
}

#[test]
fn an_image_outlasts_the_loss_of_the_database() {
    let mut site = Site::start();
    let digest = site.admin().upload(b"a saved guest");
    site.stop(Signal::SIGTERM);
    fs::write(
        site.boards.path("cluster.server/history.db"),
        "rot".repeat(2_000),
    )
    .unwrap();
    for journal in ["wal", "shm"] {
        let _ = fs::remove_file(
            site.boards
                .path(&format!("cluster.server/history.db-{journal}")),
        );
    }
    let refusal = site.boards.says(3, &["serve", "--listen=127.0.0.1:0"]);
    assert!(
        refusal.contains("history.db") && refusal.contains("move it away"),
        "{refusal}"
    );
    fs::remove_file(site.boards.path("cluster.server/history.db")).unwrap();
    site.resume();
    assert_eq!(
        site.admin()
            .send(&format!("GET /images/{digest}"), &[], b"")
            .body,
        b"a saved guest"
    );
}
