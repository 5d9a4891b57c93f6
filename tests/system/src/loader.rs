//! A card's loader, played for boards of a lab that boot from one: it reads the card as a Raspberry Pi's does, and says
//! in the device tree which partition it took.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::card::SdCard;
use crate::cluster::Cluster;

/// Tokens of a device tree (Devicetree Specification 0.4, section 5.4.1).
const BEGIN_NODE: u32 = 1;
const END_NODE: u32 = 2;
const PROPERTY: u32 = 3;
/// Where the header has all bytes, the offsets of structure and strings, and the lengths of strings and structure.
const TOTAL: usize = 4;
const STRUCTURE: usize = 8;
const STRINGS: usize = 12;
const STRINGS_LENGTH: usize = 32;
const STRUCTURE_LENGTH: usize = 36;
/// How `/chosen` begins.
const CHOSEN: &[u8] = b"\0\0\0\x01chosen\0\0";
/// What the loader says of itself, with these values: the partition, and that it can try another.
const NAMES: [&str; 2] = ["partition", "capabilities"];
const TRYBOOT_A_B: u32 = 1 << 2;

/// The loader of one board.
pub struct Loader<'a> {
    /// In whose folder the card is, `BOARD.img`.
    pub cluster: &'a Cluster,
    /// Which board.
    pub board: &'a str,
}

impl Loader<'_> {
    fn file(&self, kind: &str) -> PathBuf {
        let name = format!("{}.{kind}", self.board);
        self.cluster.folder().join(name)
    }

    /// More words for the board's QEMU: it takes the tree that [`set_boot_partition`](Self::set_boot_partition) leaves,
    /// and ends instead of starting anew by itself.
    pub fn qemu_arguments(&self) -> [String; 3] {
        let tree = self.file("dtb").display().to_string();
        ["-dtb".into(), tree, "-no-reboot".into()]
    }

    /// The card.
    ///
    /// # Panics
    /// If it cannot be read.
    pub fn sd_card(&self) -> SdCard {
        SdCard::open(&self.file("img"))
    }

    /// Says from which partition the board boots.
    ///
    /// # Panics
    /// If QEMU does not give its device tree.
    pub fn set_boot_partition(&self, partition: usize) {
        let plain = self.file("plain.dtb");
        let machine = format!(
            "virt,virtualization=on,gic-version=3,dumpdtb={}",
            plain.display()
        );
        let made = Command::new("qemu-system-aarch64")
            .args(["-M", &machine, "-cpu", "cortex-a72", "-smp", "1"])
            .args(["-nic", "none", "-display", "none"])
            .output()
            .expect("QEMU started");
        assert!(made.status.success(), "{made:?}");
        let tree = fs::read(plain).expect("a device tree");
        let partition = u32::try_from(partition).expect("a small number");
        let told = with_node(&tree, [partition, TRYBOOT_A_B]);
        fs::write(self.file("dtb"), told).expect("a device tree");
    }

    /// Starts the board from its card: from the usual partition, or from the one that it is to try. Which it was.
    ///
    /// # Panics
    /// If something is missing on the card.
    pub fn boot(&self, tries: bool) -> usize {
        let card = self.sd_card();
        let boots = card.boots(tries);
        let config = card.config(boots);
        self.set_boot_partition(boots);
        let load = |file: &str, kind| {
            let copy = self.file(kind);
            fs::write(&copy, card.file(boots, file)).expect("a file of the card");
            copy.display().to_string()
        };
        let kernel = load(&config.kernel, "kernel");
        let package = load(&config.initramfs, "package");
        let restart = ["lab", "restart", self.board, "--image", &kernel];
        self.cluster
            .good(&[&restart[..], &["--package", &package]].concat());
        boots
    }
}

/// A device tree with `/chosen/bootloader` in it.
fn with_node(tree: &[u8], values: [u32; 2]) -> Vec<u8> {
    in_chosen(tree, |names| {
        let mut node = BEGIN_NODE.to_be_bytes().to_vec();
        node.extend(b"bootloader\0\0");
        for (name, value) in NAMES.iter().zip(values) {
            node.extend(property(names, name, &value.to_be_bytes()));
        }
        node.extend(END_NODE.to_be_bytes());
        node
    })
}

/// A device tree with random bytes for one boot, as a Raspberry Pi's firmware adds them: here they are all made of
/// `seed`.
pub fn with_seed(tree: &[u8], seed: u32) -> Vec<u8> {
    let bytes = seed.to_be_bytes().repeat(16);
    in_chosen(tree, |names| property(names, "rng-seed", &bytes))
}

/// A device tree with the power manager's status, as a Raspberry Pi's boot loader found it.
pub fn with_reset_status(tree: &[u8], status: u32) -> Vec<u8> {
    in_chosen(tree, |names| {
        let [begin, end] = [BEGIN_NODE, END_NODE].map(u32::to_be_bytes);
        let status = property(names, "rsts", &status.to_be_bytes());
        [&begin[..], b"bootloader\0\0", &status, &end].concat()
    })
}

/// A device tree that names a framebuffer of 16 bits per pixel, as a Raspberry Pi's firmware does.
pub fn with_framebuffer(tree: &[u8], address: u32, [width, height]: [u32; 2]) -> Vec<u8> {
    let cells = |values: &[u32]| Vec::from_iter(values.iter().flat_map(|it| it.to_be_bytes()));
    in_chosen(tree, |names| {
        let mut property = |name: &str, value: &[u8]| property(names, name, value);
        [
            property("#address-cells", &cells(&[1])),
            property("#size-cells", &cells(&[1])),
            property("ranges", &[]),
            cells(&[BEGIN_NODE]),
            b"framebuffer\0".to_vec(),
            property("compatible", b"simple-framebuffer\0"),
            property("reg", &cells(&[address, 2 * width * height])),
            property("width", &cells(&[width])),
            property("height", &cells(&[height])),
            property("stride", &cells(&[2 * width])),
            property("format", b"r5g6b5\0"),
            cells(&[END_NODE]),
        ]
        .concat()
    })
}

/// A property, whose name is added to `names`.
fn property(names: &mut Vec<u8>, name: &str, value: &[u8]) -> Vec<u8> {
    let head = [PROPERTY, value.len() as u32, names.len() as u32];
    names.extend(name.bytes().chain([0]));
    let head = head.into_iter().flat_map(u32::to_be_bytes);
    let mut made: Vec<u8> = head.chain(value.iter().copied()).collect();
    made.resize(made.len().next_multiple_of(4), 0);
    made
}

/// A device tree with what `make` makes behind the properties of `/chosen`. It may add names of properties.
fn in_chosen(tree: &[u8], make: impl FnOnce(&mut Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    let word = |at: usize| u32::from_be_bytes(tree[at..][..4].try_into().expect("four bytes"));
    let part = |start: usize, length: usize| &tree[word(start) as usize..][..word(length) as usize];
    let (structure, strings) = (
        part(STRUCTURE, STRUCTURE_LENGTH),
        part(STRINGS, STRINGS_LENGTH),
    );
    let chosen = structure.windows(CHOSEN.len());
    let mut chosen = chosen.enumerate().filter(|it| it.0 % 4 == 0);
    let chosen = chosen.find(|it| it.1 == CHOSEN).expect("/chosen").0;
    // A node's nodes come behind its properties.
    let mut at = chosen + CHOSEN.len();
    let of_structure =
        |at: usize| u32::from_be_bytes(structure[at..][..4].try_into().expect("four bytes"));
    while of_structure(at) == PROPERTY {
        at += 12 + of_structure(at + 4).next_multiple_of(4) as usize;
    }

    let mut names = strings.to_vec();
    let added = make(&mut names);
    let structure = [&structure[..at], &added, &structure[at..]].concat();

    // Both go to the end, behind what the header and the reservations have.
    let mut made = tree[..word(STRUCTURE).min(word(STRINGS)) as usize].to_vec();
    let mut put = |at: usize, value: usize| {
        made[at..at + 4].copy_from_slice(&(value as u32).to_be_bytes());
    };
    let start = word(STRUCTURE).min(word(STRINGS)) as usize;
    put(STRUCTURE, start);
    put(STRUCTURE_LENGTH, structure.len());
    put(STRINGS, start + structure.len());
    put(STRINGS_LENGTH, names.len());
    put(TOTAL, start + structure.len() + names.len());
    made.extend(structure);
    made.extend(names);
    made
}
