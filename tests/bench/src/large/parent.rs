//! Writes a backup of 500 GB into a repository, without its data: the trees, the list of segments and the index.
//!
//! A backup that builds on it reads nothing else of it. restic itself would take an hour to make it.

use std::fs;
use std::process::Command;

use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value, json};

use super::SEGMENT_BYTES;
use super::site::Site;

const SEGMENTS_PER_FOLDER: u64 = 256;
/// restic's usual sizes.
const BLOBS_PER_PACK: usize = 14;
const PACKS_PER_INDEX: usize = 3_500;
const BLOB_BYTES: u64 = 1_200_000;

/// Writes restic's files with the repository's master key.
struct Writer<'a> {
    site: &'a Site,
    key: Value,
    /// The entries of the index.
    packs: Vec<Value>,
}

fn id_of(bytes: &[u8]) -> String {
    hearth_pack::digest(bytes).to_string()
}

impl Writer<'_> {
    fn openssl(&self, arguments: &str, input: &[u8]) -> Vec<u8> {
        let path = self.site.path("plain");
        fs::write(&path, input).expect("a file");
        let mut command = Command::new("openssl");
        let output = command
            .args(arguments.split(' '))
            .stdin(fs::File::open(path).expect("a file"))
            .output();
        let output = output.expect("openssl");
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    /// AES-256 in counter mode, and Poly1305-AES.
    fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let key = |pointer| {
            let text = self
                .key
                .pointer(pointer)
                .and_then(Value::as_str)
                .expect("a key");
            HEXLOWER.encode(&BASE64.decode(text.as_bytes()).expect("Base64"))
        };
        let nonce = &hearth_pack::digest(plain).0[..16];
        let text = self.openssl(
            &format!(
                "enc -aes-256-ctr -K {} -iv {}",
                key("/encrypt"),
                HEXLOWER.encode(nonce)
            ),
            plain,
        );
        let pad = HEXLOWER.encode(&self.openssl(
            &format!("enc -aes-128-ecb -nopad -K {}", key("/mac/k")),
            nonce,
        ));
        let tag = self.openssl(
            &format!("mac -binary -macopt hexkey:{}{pad} POLY1305", key("/mac/r")),
            &text,
        );
        [nonce, &text, &tag].concat()
    }

    /// Returns the file's ID and size.
    fn file(&self, kind: &str, plain: &[u8]) -> (String, usize) {
        let sealed = self.seal(plain);
        let id = id_of(&sealed);
        fs::write(self.site.path("repository").join(kind).join(&id), &sealed).expect("a file");
        (id, sealed.len())
    }

    /// Stores a blob in a pack of its own, and returns its ID.
    fn blob(&mut self, kind: &str, plain: &[u8]) -> String {
        let ((pack, length), id) = (self.file("data", plain), id_of(plain));
        self.packs.push(
            json!({"id": pack, "blobs": [{"id": id, "type": kind, "offset": 0, "length": length}]}),
        );
        id
    }

    fn tree(&mut self, tree: &Value) -> Value {
        self.blob("tree", format!("{tree}\n").as_bytes()).into()
    }

    fn read_tree(&self, id: &Value) -> Value {
        self.site
            .restic_json(&["cat", "blob", id.as_str().expect("an ID")])
    }
}

fn node<'a>(tree: &'a mut Value, name: &str) -> &'a mut Value {
    let mut nodes = tree["nodes"].as_array_mut().expect("a tree").iter_mut();
    nodes.find(|it| it["name"] == name).expect("a node")
}

/// Replaces the newest backup of `db` by one in which the empty GiB of the volume `data` have distinct segments.
/// Returns the number of its segments.
pub fn fill(site: &Site) -> usize {
    let mut writer = Writer {
        site,
        key: site.restic_json(&["cat", "masterkey"]),
        packs: Vec::new(),
    };
    let listed = site.restic_json(&["snapshots", "--json", "--tag", "guest=db,complete"]);
    let mut all = listed.as_array().expect("a list").iter();
    let mut snapshot = all.next_back().expect("a backup").clone();
    let id = snapshot["id"].as_str().expect("an ID").to_owned();
    let mut contents = site.restic_json(&["dump", &id, "/backup.json"]);
    let mut root = writer.read_tree(&snapshot["tree"]);
    let mut volumes = writer.read_tree(&node(&mut root, "volumes")["subtree"]);
    let mut folders = writer.read_tree(&node(&mut volumes, "data")["subtree"]);
    let model = writer.read_tree(&folders["nodes"][0]["subtree"])["nodes"][0].clone();

    let (volume, mut blobs) = (&mut contents["volumes"][0], Vec::new());
    let count = volume["bytes"].as_u64().expect("a size") / SEGMENT_BYTES;
    let first = volume["segments"].as_object().expect("segments").len() as u64;
    for folder in first.div_ceil(SEGMENTS_PER_FOLDER)..count.div_ceil(SEGMENTS_PER_FOLDER) {
        let mut nodes = Vec::new();
        for number in folder * SEGMENTS_PER_FOLDER..count.min((folder + 1) * SEGMENTS_PER_FOLDER) {
            let content = Vec::from_iter(
                (0..3 + number % 2).map(|it| id_of(format!("{number} {it}").as_bytes())),
            );
            volume["segments"][number.to_string()] = content[0][..32].into();
            volume["versions"][number.to_string()] = 1.into();
            let mut file = model.clone();
            file["name"] = format!("{:03}-v1", number % SEGMENTS_PER_FOLDER).into();
            file["content"] = content.clone().into();
            nodes.push(file);
            blobs.extend(content);
        }
        node(&mut folders, &format!("{folder:05}"))["subtree"] =
            writer.tree(&json!({"nodes": nodes}));
    }
    let segments = volume["segments"].as_object().expect("segments").len();
    let list = serde_json::to_vec_pretty(&contents).expect("JSON");
    let parts = Vec::from_iter(
        list.chunks(BLOB_BYTES as usize)
            .map(|it| writer.blob("data", it)),
    );
    node(&mut root, "backup.json")["content"] = parts.into();
    node(&mut root, "backup.json")["size"] = list.len().into();
    node(&mut volumes, "data")["subtree"] = writer.tree(&folders);
    node(&mut root, "volumes")["subtree"] = writer.tree(&volumes);
    snapshot["tree"] = writer.tree(&root);
    for tag in snapshot["tags"].as_array_mut().expect("tags") {
        if tag.as_str().is_some_and(|it| it.starts_with("bytes=")) {
            *tag = format!("bytes={}", segments as u64 * SEGMENT_BYTES).into();
        }
    }

    for pack in blobs.chunks(BLOBS_PER_PACK) {
        let entry = |(at, id)| json!({"id": id, "type": "data", "offset": at * BLOB_BYTES, "length": BLOB_BYTES});
        let entries = Vec::from_iter((0_u64..).zip(pack).map(entry));
        writer
            .packs
            .push(json!({"id": id_of(pack[0].as_bytes()), "blobs": entries}));
    }
    for packs in writer.packs.chunks(PACKS_PER_INDEX) {
        writer.file("index", json!({"packs": packs}).to_string().as_bytes());
    }
    writer.file("snapshots", snapshot.to_string().as_bytes());
    fs::remove_file(site.path("repository/snapshots").join(id)).expect("the real snapshot");
    segments
}
