//! The owner's folder, which is the working directory, and the edits of its `cluster.toml`.

use std::path::{Path, PathBuf};
use std::{env, fs};

use cluster_proto::wire::frame::VERSION;
use test_boards::DISK_KERNEL;
use test_images::Image;
use toml_edit::{DocumentMut, Item, Table, value};

use crate::oracle::{IMAGE_STAMP, sector_with};

/// A file that passes for the image that the rig's boards run.
pub const BOARD_IMAGE: &str = "hearth.img";
pub const APP_VERSIONS: [u8; 2] = [1, 2];
pub const CONFIGURATION: &str = "cluster.toml";
/// The folder beside the owner's with the kernel and the init that the tool gives containers.
pub const CONTAINER_RUNTIME: &str = "container-runtime";
/// The shortened `replace_after` of the file's guests, in seconds.
pub const REPLACE_AFTER_S: u32 = 20;
/// What the owner has kept elsewhere when the folder is lost.
const KEYS: [&str; 3] = ["cluster.key", "cluster.key.former", "backup.key"];

const FIRST_CONFIGURATION: &str = r#"[cluster]
name = "home"
standalone = false
failover_timeout = "1500ms"

[[board]]
name = "alpha"
address = "10.7.0.1/24"
"#;

/// What a new guest's first volume starts from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Empty,
    Image,
    Template,
    Container,
}

pub struct Folder {
    /// Holds the present folder, the lost ones, and the repository of backups.
    root: PathBuf,
    losses: u32,
}

impl Folder {
    /// Creates the first folder below `root`, with the configuration of one board.
    pub fn create(root: &Path, has_backups: bool) -> Self {
        let folder = Self {
            root: root.into(),
            losses: 0,
        };
        folder.enter();
        folder.install_init("the first init");
        write_downloads();
        write(CONFIGURATION, FIRST_CONFIGURATION);
        if has_backups {
            let repository = root.join("repository");
            test_kit::create_repository(&repository);
            write("backup.key", test_kit::REPOSITORY_PASSWORD);
            let keys = "schedule = \"manual\"\ntrial = \"never\"";
            append(&format!(
                "\n[backup]\nrepository = {repository:?}\n{keys}\n"
            ));
        }
        folder
    }

    /// Gives the tool another init for containers, as a new release would.
    pub fn install_init(&self, contents: &str) {
        let runtime = self.root.join(CONTAINER_RUNTIME);
        fs::create_dir_all(&runtime).expect("a new folder");
        fs::write(runtime.join("Image"), DISK_KERNEL).expect("it is writable");
        fs::write(runtime.join("initrd"), contents).expect("it is writable");
    }

    fn path(&self) -> PathBuf {
        self.root.join(format!("folder-{}", self.losses))
    }

    fn enter(&self) {
        fs::create_dir_all(self.path()).expect("a new folder");
        env::set_current_dir(self.path()).expect("it exists");
    }

    /// Continues in a new folder that has only the keys.
    pub fn lose(&mut self) {
        let lost = self.path();
        self.losses += 1;
        self.enter();
        for key in KEYS.iter().filter(|it| lost.join(it).exists()) {
            fs::copy(lost.join(key), key).expect("a key is copied");
        }
    }
}

/// A version of the containers' image.
pub fn app_image(version: u8) -> Image {
    Image::tiny(&format!("v{version}"))
}

pub fn app_archive(version: u8) -> String {
    format!("./app-{version}.tar")
}

/// Writes the files that an owner can download again.
pub fn write_downloads() {
    write("disks", DISK_KERNEL);
    write("idle", "a kernel that idles");
    write("seed.img", sector_with(IMAGE_STAMP));
    for version in APP_VERSIONS {
        app_image(version).write_archive(Path::new(&app_archive(version)));
    }
    fs::create_dir_all("shop").expect("the folder is writable");
    write("shop/compose.yaml", "services: {}");
    let mut image = vec![0; 128];
    image[56..60].copy_from_slice(b"ARM\x64");
    // The ID that the rig's boards report.
    image[64] = 1;
    image[80..85].copy_from_slice(&[b'P', b'R', b'O', b'T', VERSION]);
    write(BOARD_IMAGE, image);
}

pub fn write(name: &str, contents: impl AsRef<[u8]>) {
    fs::write(name, contents).expect("the folder is writable");
}

pub fn configuration() -> String {
    fs::read_to_string(CONFIGURATION).expect("the folder has a configuration")
}

pub fn set_configuration(text: &str) {
    write(CONFIGURATION, text);
}

pub fn append(tables: &str) {
    set_configuration(&(configuration() + tables));
}

/// The table of a guest whose volume is `NAME-data`.
pub fn guest_table(name: &str, source: Source, copies: usize, is_stopped: bool) -> String {
    let wanted = if is_stopped { "stopped" } else { "running" };
    let volume = format!("[[guest.disk]]\nvolume = \"{name}-data\"\nsize = 2");
    let machine = "kernel = \"disks\"\nmemory = 16";
    let (keys, storage) = match source {
        Source::Empty => (machine, volume),
        Source::Image => (machine, volume + "\nimage = \"seed.img\""),
        Source::Template => (machine, volume + "\ntemplate = \"base\""),
        Source::Container => (
            "memory = 128",
            // This costs no draw, and gives both kinds.
            format!(
                "[guest.container]\nimage = \"./app-1.tar\"\nsize = \"32M\"{}",
                if name.ends_with(['0', '3', '6', '9']) {
                    ""
                } else {
                    "\ncompose = []"
                }
            ),
        ),
    };
    let rules = match copies {
        1 => String::new(),
        _ => format!("replace_after = {REPLACE_AFTER_S}\n"),
    };
    format!(
        "\n[[guest]]\nname = \"{name}\"\nwanted = \"{wanted}\"\n{keys}\n[[guest.nic]]\n{storage}\n\
         copies = {copies}\n{rules}"
    )
}

/// Whether the configuration makes this guest a Compose guest.
pub fn is_compose(name: &str) -> bool {
    let document = parse();
    let container =
        position(&document, "guest", name).and_then(|it| document["guest"][it].get("container"));
    container.is_some_and(|it| it.get("compose").is_some())
}

fn parse() -> DocumentMut {
    configuration().parse().expect("the configuration is TOML")
}

fn position(document: &DocumentMut, kind: &str, name: &str) -> Option<usize> {
    let mut tables = document.get(kind)?.as_array_of_tables()?.iter();
    tables.position(|it| it["name"].as_str() == Some(name))
}

/// Whether the file has a `[[guest]]`, or a table of another `kind`, with that name.
pub fn has(kind: &str, name: &str) -> bool {
    position(&parse(), kind, name).is_some()
}

/// The cluster's name.
pub fn cluster_name() -> String {
    parse()["cluster"]["name"].as_str().expect("a name").into()
}

/// Continues with a `released` configuration, but with the present one's settings and backups.
pub fn take_over(released: &str) {
    let (mut settings, mut document) = (
        parse(),
        released.parse::<DocumentMut>().expect("it is TOML"),
    );
    let name = document["cluster"]["name"].clone();
    document.retain(|key, _| !["cluster", "backup", "lab"].contains(&key));
    settings.remove("board");
    settings["cluster"]["name"] = name;
    set_configuration(&format!("{settings}\n{document}"));
}

/// Removes all tables of these kinds.
pub fn remove_all(kinds: &[&str]) {
    let mut document = parse();
    document.retain(|key, _| !kinds.contains(&key));
    set_configuration(&document.to_string());
}

/// The names of the file's guests.
pub fn guest_names() -> Vec<String> {
    let document = parse();
    let tables = document.get("guest").and_then(Item::as_array_of_tables);
    let names = tables
        .into_iter()
        .flatten()
        .filter_map(|it| it["name"].as_str());
    names.map(String::from).collect()
}

/// Removes a table, if the file has it.
pub fn remove(kind: &str, name: &str) {
    let mut document = parse();
    if let Some(at) = position(&document, kind, name) {
        let tables = document[kind].as_array_of_tables_mut();
        tables.expect("it has a position").remove(at);
        set_configuration(&document.to_string());
    }
}

/// Changes a guest's table, if the file has it.
pub fn edit_guest(name: &str, edit: impl FnOnce(&mut Table)) {
    let mut document = parse();
    if let Some(at) = position(&document, "guest", name) {
        let tables = document["guest"].as_array_of_tables_mut();
        edit(tables.and_then(|it| it.get_mut(at)).expect("it exists"));
        set_configuration(&document.to_string());
    }
}

/// The tables that describe a guest's volumes: those of its disks, or of its container.
pub fn volume_tables(guest: &mut Table) -> Vec<&mut Table> {
    let key = match guest.contains_key("container") {
        true => "container",
        false => "disk",
    };
    match &mut guest[key] {
        Item::Table(container) => vec![container],
        Item::ArrayOfTables(disks) => disks.iter_mut().collect(),
        other => panic!("the guest's volumes are described by {other}"),
    }
}

pub fn set_copies(guest: &mut Table, copies: usize) {
    for (index, table) in volume_tables(guest).into_iter().enumerate() {
        table["copies"] = value(copies as i64);
        table.remove("replace_after");
        if index == 0 && copies > 1 {
            table["replace_after"] = value(i64::from(REPLACE_AFTER_S));
        }
    }
}
